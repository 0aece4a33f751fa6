//! The server-side assignors: they compute the target assignment from the members, the topics and the previous target.
//!
//! Both assign every partition of every subscribed topic to exactly one subscriber. Like Kafka's, they ignore racks.

use crate::group::records::Partitions;
use millrace_model::{IntoOrdered as _, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A topic to assign, with the indexes of its subscribers among the [`Assignee`]s in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Share {
    /// The topic.
    pub topic: TopicId,
    /// The number of its partitions.
    pub partitions: i32,
    /// Its subscribers.
    pub readers: Vec<usize>,
}

/// A member that gets partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignee {
    /// Its id.
    pub member: Arc<str>,
    /// Its instance id, if it is static.
    pub instance: Option<String>,
    /// Its previous target assignment.
    pub before: Arc<Partitions>,
}

/// The assignors by name, in the order in which an error lists them.
pub const ASSIGNORS: [&str; 2] = ["uniform", "range"];

/// Computes the assignment of every assignee, in their order.
pub fn assign(assignor: &str, assignees: &[Assignee], shares: &[Share]) -> Vec<Partitions> {
    match assignor {
        "range" => range(assignees, shares),
        _ => uniform(assignees, shares),
    }
}

/// The range assignor: each member gets consecutive partitions of a topic, and the same numbers of all topics. Static members come
/// first in the order of their instance ids, so that a restart does not move partitions.
fn range(assignees: &[Assignee], shares: &[Share]) -> Vec<Partitions> {
    let mut given = vec![Partitions::new(); assignees.len()];
    for share in shares {
        let mut readers: Vec<(usize, &Assignee)> =
            share.readers.iter().filter_map(|place| Some((*place, assignees.get(*place)?))).collect();
        readers.sort_by_key(|(_, assignee)| (assignee.instance.is_none(), &assignee.instance, &assignee.member));
        let count = i32::try_from(readers.len()).unwrap_or(i32::MAX);
        let (each, mut extra) = (
            share.partitions.checked_div(count).unwrap_or_default(),
            share.partitions.checked_rem(count).unwrap_or_default(),
        );
        let mut from = 0;
        for (place, _) in readers {
            let upto = from + each + i32::from(extra > 0);
            extra -= i32::from(extra > 0);
            if from < upto
                && let Some(partitions) = given.get_mut(place)
            {
                partitions.insert(share.topic, (from..upto).collect());
            }
            from = upto;
        }
    }
    given
}

/// The uniform assignor: all members get the same number of partitions if their subscriptions allow it, and keep as many of their
/// previous partitions as possible.
fn uniform(assignees: &[Assignee], shares: &[Share]) -> Vec<Partitions> {
    let mut table = Table { given: vec![Partitions::new(); assignees.len()], load: vec![0; assignees.len()] };
    let total: usize = shares.iter().map(|share| usize::try_from(share.partitions).unwrap_or_default()).sum();
    let everybody_reads_all = shares.iter().all(|share| share.readers.len() == assignees.len());
    let quota = total.checked_div(assignees.len()).unwrap_or_default();
    let mut extra = if everybody_reads_all { total.checked_rem(assignees.len()).unwrap_or_default() } else { 0 };
    let mut taken: BTreeMap<TopicId, BTreeSet<i32>> = BTreeMap::new();
    for share in shares {
        let taken = taken.entry(share.topic).or_default();
        for place in &share.readers {
            let Some(before) = assignees.get(*place).and_then(|assignee| assignee.before.get(&share.topic)) else {
                continue;
            };
            for partition in before.range(0..share.partitions) {
                // If all members have the same subscription, none keeps more than its share. Otherwise partitions are moved later.
                let load = table.load(*place);
                let keeps = !everybody_reads_all || load < quota || load == quota && extra > 0;
                if keeps && taken.insert(*partition) {
                    extra -= usize::from(everybody_reads_all && load == quota);
                    table.give(*place, share.topic, *partition);
                }
            }
        }
    }
    // Topics with few subscribers come first, because they leave the least choice.
    let mut order: Vec<&Share> = shares.iter().collect();
    order.sort_by_key(|share| share.readers.len());
    for share in order {
        let taken = taken.remove(&share.topic).unwrap_or_default();
        let mut queue: BTreeSet<(usize, usize)> =
            share.readers.iter().map(|place| (table.load(*place), *place)).into_set();
        for partition in (0..share.partitions).filter(|partition| !taken.contains(partition)) {
            let Some((load, place)) = queue.pop_first() else { break };
            table.give(place, share.topic, partition);
            queue.insert((load + 1, place));
        }
    }
    if !everybody_reads_all {
        table.balance(shares);
    }
    table.given
}

struct Table {
    given: Vec<Partitions>,
    load: Vec<usize>,
}

impl Table {
    fn load(&self, place: usize) -> usize {
        self.load.get(place).copied().unwrap_or_default()
    }

    fn give(&mut self, place: usize, topic: TopicId, partition: i32) {
        if let (Some(given), Some(load)) = (self.given.get_mut(place), self.load.get_mut(place)) {
            given.entry(topic).or_default().insert(partition);
            *load += 1;
        }
    }

    fn take(&mut self, place: usize, topic: TopicId) -> Option<i32> {
        let given = self.given.get_mut(place)?;
        let partitions = given.get_mut(&topic)?;
        let partition = partitions.pop_last()?;
        if partitions.is_empty() {
            given.remove(&topic);
        }
        if let Some(load) = self.load.get_mut(place) {
            *load -= 1;
        }
        Some(partition)
    }

    /// Moves partitions from subscribers with many partitions to those with few. Each move makes the loads more even, so the loop
    /// ends.
    fn balance(&mut self, shares: &[Share]) {
        loop {
            let mut moved = false;
            for share in shares {
                loop {
                    let has =
                        |place: &usize| self.given.get(*place).is_some_and(|given| given.contains_key(&share.topic));
                    let most = share.readers.iter().copied().filter(has).max_by_key(|place| self.load(*place));
                    let least = share.readers.iter().copied().min_by_key(|place| self.load(*place));
                    let (Some(most), Some(least)) = (most, least) else { break };
                    if self.load(most) < self.load(least) + 2 {
                        break;
                    }
                    let Some(partition) = self.take(most, share.topic) else { break };
                    self.give(least, share.topic, partition);
                    moved = true;
                }
            }
            if !moved {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn topic(number: u128) -> TopicId {
        TopicId::new(Uuid::from_u128(number))
    }

    fn assignee(member: &str, before: &[(u128, &[i32])]) -> Assignee {
        let before = before.iter().map(|(number, partitions)| (topic(*number), partitions.iter().copied().collect()));
        Assignee { member: member.into(), instance: None, before: Arc::new(before.collect()) }
    }

    fn share(number: u128, partitions: i32, readers: &[usize]) -> Share {
        Share { topic: topic(number), partitions, readers: readers.to_vec() }
    }

    fn counts(given: &[Partitions]) -> Vec<usize> {
        given.iter().map(|partitions| partitions.values().map(BTreeSet::len).sum()).collect()
    }

    fn roll(state: &mut u64, sides: u64) -> u64 {
        *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (*state >> 33) % sides
    }

    #[test]
    fn the_range_assignor_assigns_consecutive_partitions_and_sorts_static_members_first() {
        let mut assignees = [assignee("a", &[]), assignee("b", &[]), assignee("z", &[])];
        assignees[2].instance = Some("one".into());
        let given = assign("range", &assignees, &[share(1, 4, &[0, 1, 2]), share(2, 4, &[0, 1, 2])]);
        for number in [1, 2] {
            assert_eq!(given[2][&topic(number)], [0, 1].into());
            assert_eq!(given[0][&topic(number)], [2].into());
            assert_eq!(given[1][&topic(number)], [3].into());
        }
    }

    #[test]
    fn the_uniform_assignor_moves_as_few_partitions_as_possible() {
        let before = [assignee("a", &[(1, &[0, 1, 2])]), assignee("b", &[(1, &[3, 4, 5])]), assignee("c", &[])];
        let given = assign("uniform", &before, &[share(1, 6, &[0, 1, 2])]);
        assert_eq!(counts(&given), [2, 2, 2]);
        assert_eq!((&given[0][&topic(1)], &given[1][&topic(1)]), (&[0, 1].into(), &[3, 4].into()));
        let before = [assignee("a", &[(1, &[0, 1])]), assignee("b", &[(1, &[3, 4])])];
        let given = assign("uniform", &before, &[share(1, 6, &[0, 1])]);
        assert_eq!(counts(&given), [3, 3]);
        assert!(given[0][&topic(1)].is_superset(&[0, 1].into()) && given[1][&topic(1)].is_superset(&[3, 4].into()));
    }

    #[test]
    fn the_uniform_assignor_balances_members_with_different_subscriptions() {
        // Only the first member reads the second topic, so the other has all of the first.
        let before = [assignee("a", &[(1, &[0, 1, 2])]), assignee("b", &[])];
        let given = assign("uniform", &before, &[share(1, 3, &[0, 1]), share(2, 3, &[0])]);
        assert_eq!(counts(&given), [3, 3]);
        assert_eq!(given[0].keys().copied().collect::<Vec<_>>(), [topic(2)]);
    }

    #[test]
    fn every_partition_is_assigned_to_exactly_one_subscriber() {
        for seed in 0..300 {
            let mut dice = seed;
            let members = roll(&mut dice, 6) as usize + 1;
            let same = roll(&mut dice, 2) == 0;
            let shares: Vec<Share> = (1..=roll(&mut dice, 5) + 1)
                .map(|number| {
                    let readers: Vec<usize> =
                        (0..members).filter(|place| same || *place == 0 || roll(&mut dice, 2) == 0).collect();
                    share(number.into(), roll(&mut dice, 9) as i32 + 1, &readers)
                })
                .collect();
            let mut assignees: Vec<Assignee> = (0..members).map(|n| assignee(&format!("m{n}"), &[])).collect();
            for assignor in ["range", "uniform", "uniform", "range", "uniform"] {
                let given = assign(assignor, &assignees, &shares);
                for share in &shares {
                    for partition in 0..share.partitions {
                        let has =
                            |place: &usize| given[*place].get(&share.topic).is_some_and(|p| p.contains(&partition));
                        let owners = (0..members).filter(has).collect::<Vec<_>>();
                        assert_eq!(owners.len(), 1, "seed {seed}: {assignor} gave {share:?}-{partition} to {owners:?}");
                        assert!(share.readers.contains(&owners[0]), "seed {seed}");
                    }
                }
                let counts = counts(&given);
                if assignor == "uniform" && same {
                    assert!(
                        counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1,
                        "seed {seed}: {counts:?}"
                    );
                }
                for (assignee, given) in assignees.iter_mut().zip(given) {
                    assignee.before = Arc::new(given);
                }
            }
        }
    }
}
