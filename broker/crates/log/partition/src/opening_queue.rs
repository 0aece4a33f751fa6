//! The order in which the logs of a batch are opened: first those that somebody waits for.

use millrace_model::PartitionId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The jobs that have not begun.
#[derive(Debug)]
pub(super) struct OpeningQueue<T> {
    wanted: BTreeMap<PartitionName, T>,
    /// The topics of which a partition has been wanted.
    topics: BTreeSet<Arc<str>>,
    others: BTreeMap<PartitionName, T>,
}

/// Returns all places of a topic.
pub(super) fn names_of(topic: &str) -> RangeInclusive<PartitionName> {
    let topic = Arc::<str>::from(topic);
    (Arc::clone(&topic), PartitionId::new(0))..=(topic, PartitionId::new(i32::MAX))
}

impl<T> OpeningQueue<T> {
    pub(super) const fn new(jobs: BTreeMap<PartitionName, T>) -> Self {
        Self { wanted: BTreeMap::new(), topics: BTreeSet::new(), others: jobs }
    }

    /// Lets a partition be among the next ones. The others of its topic come before those that nobody has asked for.
    pub(super) fn prioritize(&mut self, partition_name: &PartitionName) {
        self.wanted.extend(self.others.remove_entry(partition_name));
        if self.others.range(names_of(&partition_name.0)).next().is_some() {
            self.topics.insert(Arc::clone(&partition_name.0));
        }
    }

    pub(super) fn next(&mut self) -> Option<T> {
        while self.wanted.is_empty()
            && let Some(topic) = self.topics.first()
        {
            match self.others.extract_if(names_of(topic), |_, _| true).next() {
                Some((_, job)) => return Some(job),
                None => drop(self.topics.pop_first()),
            }
        }
        self.wanted.pop_first().or_else(|| self.others.pop_first()).map(|(_, job)| job)
    }
}

/// A topic's name and a partition. They determine the name of the directory.
pub(super) type PartitionName = (Arc<str>, PartitionId);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wanted_partition_is_next_and_then_its_topic() {
        let partition_name = |(topic, index): (&str, i32)| (topic.into(), PartitionId::new(index));
        let names = ["a", "b", "c"].into_iter().flat_map(|topic| (0..3).map(move |index| (topic, index)));
        let mut queue = OpeningQueue::new(names.map(|it| (partition_name(it), it)).collect());
        [("c", 1), ("unknown", 0), ("c", 2)].into_iter().for_each(|it| queue.prioritize(&partition_name(it)));
        let order = Vec::from_iter(std::iter::from_fn(|| queue.next()));
        assert_eq!((&order[..4], order.len()), (&[("c", 1), ("c", 2), ("c", 0), ("a", 0)][..], 9));
    }
}
