//! The order in which the logs of a batch are opened: first those that somebody waits for.

use super::opening::Place;
use millrace_model::PartitionId;
use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The jobs that have not begun.
#[derive(Debug)]
pub(super) struct OpeningQueue<T> {
    wanted: VecDeque<T>,
    others: BTreeMap<Place, T>,
}

/// Returns all places of a topic.
pub(super) fn places_of(topic: &str) -> RangeInclusive<Place> {
    let topic = Arc::<str>::from(topic);
    (Arc::clone(&topic), PartitionId::new(0))..=(topic, PartitionId::new(i32::MAX))
}

impl<T> OpeningQueue<T> {
    pub(super) fn new(jobs: impl Iterator<Item = (Place, T)>) -> Self {
        Self { wanted: VecDeque::new(), others: jobs.collect() }
    }

    /// Lets a partition be the next one. The others of its topic come before those that nobody has asked for.
    pub(super) fn hurry(&mut self, topic: &str, partition: PartitionId) {
        if let Some(job) = self.others.remove(&(topic.into(), partition)) {
            self.wanted.push_front(job);
        }
        self.wanted.extend(self.others.extract_if(places_of(topic), |_, _| true).map(|(_, job)| job));
    }

    pub(super) fn next(&mut self) -> Option<T> {
        self.wanted.pop_front().or_else(|| self.others.pop_first().map(|(_, job)| job))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wanted_partition_is_next_and_then_its_topic() {
        let places = ["a", "b", "c"].into_iter().flat_map(|topic| (0..2).map(move |index| (topic, index)));
        let mut queue = OpeningQueue::new(places.map(|it| ((it.0.into(), PartitionId::new(it.1)), it)));
        queue.hurry("c", PartitionId::new(1));
        queue.hurry("unknown", PartitionId::new(0));
        let order = Vec::from_iter(std::iter::from_fn(|| queue.next()));
        assert_eq!(order, [("c", 1), ("c", 0), ("a", 0), ("a", 1), ("b", 0), ("b", 1)]);
    }
}
