//! Assignment of replicas to brokers.

use crate::{Broker, Partition};
use millrace_model::NodeId;
use std::collections::BTreeMap;

/// Assigns the replicas of `count` new partitions to brokers, with the goals of Kafka's `StripedReplicaPlacer`. In this order:
///
/// 1. The first replica, which is the preferred leader, is on a broker that is not fenced.
/// 2. The replicas of a partition are spread over as many racks as possible. Brokers without a rack form one rack.
/// 3. A fenced broker gets a replica only if the racks in question have no other broker left.
/// 4. The topic's partitions are balanced: their leaders, the replicas that take over from the same leader, and all replicas.
///
/// `existing` are the partitions that the topic already has, and `seed` selects the first broker. Returns an empty list if `factor` is 0 or larger
/// than the number of brokers, or if all brokers are fenced.
///
/// Nodes repeat this assignment when they read the Raft log, so the same arguments must always have the same result.
pub fn assign_replicas<'a>(
    brokers: impl IntoIterator<Item = &'a Broker>,
    existing: &[Partition],
    count: usize,
    factor: usize,
    seed: u64,
) -> Vec<Vec<NodeId>> {
    let mut candidates = candidates(brokers, seed);
    if factor == 0 || factor > candidates.len() || candidates.iter().all(|broker| broker.fenced) {
        return Vec::new();
    }
    existing.iter().for_each(|partition| record(&mut candidates, &partition.replicas));
    let assign = |_| {
        let replicas = choose(&candidates, factor);
        record(&mut candidates, &replicas);
        replicas
    };
    (0..count).map(assign).collect()
}

/// A broker that can get replicas, and what it has of the topic.
struct Candidate<'a> {
    id: NodeId,
    rack: Option<&'a str>,
    fenced: bool,
    leads: usize,
    replicas: usize,
    /// By leader: the number of partitions that this broker takes over if the leader fails, as their second replica.
    takes_over: BTreeMap<NodeId, usize>,
}

/// Returns the brokers in an order in which the racks alternate, starting with a random one.
fn candidates<'a>(brokers: impl IntoIterator<Item = &'a Broker>, seed: u64) -> Vec<Candidate<'a>> {
    let mut in_rack: BTreeMap<Option<&str>, usize> = BTreeMap::new();
    let mut numbered: Vec<_> = brokers
        .into_iter()
        .map(|broker| {
            let number = in_rack.entry(broker.rack()).or_default();
            *number += 1;
            (*number, broker)
        })
        .collect();
    numbered.sort_by_key(|(number, broker)| (*number, broker.rack(), broker.id()));
    let width = u64::try_from(numbered.len()).unwrap_or(u64::MAX).max(1);
    numbered.rotate_left(usize::try_from(seed % width).unwrap_or(0));
    let candidate = |(_, broker): (usize, &'a Broker)| Candidate {
        id: broker.id(),
        rack: broker.rack(),
        fenced: broker.fenced,
        leads: 0,
        replicas: 0,
        takes_over: BTreeMap::new(),
    };
    numbered.into_iter().map(candidate).collect()
}

/// Chooses the replicas of one partition.
fn choose(candidates: &[Candidate<'_>], factor: usize) -> Vec<NodeId> {
    let unfenced = candidates.iter().enumerate().filter(|(_, broker)| !broker.fenced);
    let Some((at, leader)) = unfenced.min_by_key(|(_, broker)| broker.leads) else { return Vec::new() };
    let mut replicas = vec![leader.id];
    // The other brokers, beginning after the leader, each with the number of this partition's replicas in its rack.
    let (before, after) = candidates.split_at(at);
    let mut others: Vec<_> =
        after.iter().skip(1).chain(before).map(|broker| (usize::from(broker.rack == leader.rack), broker)).collect();
    while replicas.len() < factor {
        let is_second = replicas.len() == 1;
        let cost = |(in_rack, broker): &(usize, &Candidate<'_>)| {
            let takes_over = broker.takes_over.get(&leader.id).filter(|_| is_second).copied().unwrap_or(0);
            (*in_rack, broker.fenced, takes_over, broker.replicas)
        };
        let Some((cheapest, _)) = others.iter().enumerate().min_by_key(|(_, other)| cost(other)) else { break };
        let (_, chosen) = others.remove(cheapest);
        others.iter_mut().filter(|(_, other)| other.rack == chosen.rack).for_each(|(in_rack, _)| *in_rack += 1);
        replicas.push(chosen.id);
    }
    replicas
}

/// Counts the replicas of a partition.
fn record(candidates: &mut [Candidate<'_>], replicas: &[NodeId]) {
    for (position, id) in replicas.iter().enumerate() {
        let Some(broker) = candidates.iter_mut().find(|broker| broker.id == *id) else { continue };
        broker.replicas += 1;
        match (position, replicas.first()) {
            (0, _) => broker.leads += 1,
            (1, Some(leader)) => *broker.takes_over.entry(*leader).or_default() += 1,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BrokerRegistration;
    use proptest::prelude::*;
    use std::collections::BTreeSet;
    use uuid::Uuid;

    fn broker(id: i32, rack: Option<&str>, fenced: bool) -> Broker {
        let registration = BrokerRegistration {
            id: NodeId::new(id),
            host: "h".into(),
            port: 9092,
            listeners: Default::default(),
            rack: rack.map(Into::into),
            incarnation: Uuid::nil(),
            node_address: None,
            lost_unsynced: false,
        };
        Broker { registration, epoch: 1, fenced, drained: false, cordoned: false, served_at: None, reserved: [].into() }
    }

    /// Returns the number of replicas of each broker that `select` returns.
    fn count<'a>(placed: &'a [Vec<NodeId>], select: impl Fn(&'a Vec<NodeId>) -> &'a [NodeId]) -> BTreeMap<i32, usize> {
        let mut counts = BTreeMap::new();
        placed.iter().flat_map(select).for_each(|id| *counts.entry(id.get()).or_default() += 1);
        counts
    }

    fn partitions(placed: Vec<Vec<NodeId>>) -> Vec<Partition> {
        let epoch = millrace_model::LeaderEpoch::new(0);
        let partition = |replicas: Vec<NodeId>| Partition::new(replicas[0], epoch, replicas.clone(), replicas);
        placed.into_iter().map(partition).collect()
    }

    proptest! {
        #[test]
        fn replicas_are_distinct_spread_over_racks_and_balanced(
            racks in prop::collection::vec((prop::option::of(0_u8..4), prop::bool::weighted(0.2)), 1..12),
            factor in 1_usize..6, count in 1_usize..60, seed: u64,
        ) {
            let named = |rack: u8| ["a", "b", "c", "d"][usize::from(rack)];
            let brokers: Vec<_> = (0..).zip(&racks).map(|(id, (rack, fenced))| broker(id, rack.map(named), *fenced)).collect();
            let placed = assign_replicas(&brokers, &[], count, factor, seed);
            let live: Vec<i32> = brokers.iter().filter(|broker| !broker.fenced).map(|broker| broker.id().get()).collect();
            if factor > brokers.len() || live.is_empty() {
                prop_assert!(placed.is_empty());
                return Ok(());
            }
            prop_assert_eq!(placed.len(), count);
            let all_racks: BTreeSet<_> = brokers.iter().map(Broker::rack).collect();
            for replicas in &placed {
                prop_assert_eq!(replicas.iter().collect::<BTreeSet<_>>().len(), factor);
                let of = |id: &NodeId| brokers.iter().find(|broker| broker.id() == *id).unwrap();
                prop_assert!(!of(&replicas[0]).fenced);
                let used: BTreeSet<_> = replicas.iter().map(|id| of(id).rack()).collect();
                prop_assert_eq!(used.len(), factor.min(all_racks.len()));
            }
            let leads = self::count(&placed, |replicas| &replicas[..1]);
            let counts: Vec<_> = live.iter().map(|id| leads.get(id).copied().unwrap_or(0)).collect();
            prop_assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1);
        }
    }

    #[test]
    fn partitions_of_a_failed_leader_are_taken_over_by_all_other_brokers() {
        let brokers: Vec<_> = (0..5).map(|id| broker(id, None, false)).collect();
        let placed = assign_replicas(&brokers, &[], 60, 3, 7);
        for leader in 0..5 {
            let led: Vec<_> = placed.iter().filter(|replicas| replicas[0].get() == leader).cloned().collect();
            let successors = count(&led, |replicas| &replicas[1..2]);
            assert_eq!(successors.into_values().collect::<Vec<_>>(), [3; 4], "leader {leader}");
        }
    }

    #[test]
    fn a_fenced_broker_gets_replicas_only_if_there_are_too_few_others() {
        let brokers: Vec<_> = (0..4).map(|id| broker(id, None, id == 2)).collect();
        let uses_it = |factor| assign_replicas(&brokers, &[], 8, factor, 0).iter().flatten().any(|id| id.get() == 2);
        assert!(!uses_it(3));
        assert!(uses_it(4));
    }

    #[test]
    fn a_rack_whose_brokers_are_all_fenced_gets_replicas_only_if_the_other_racks_have_one() {
        let brokers = [broker(1, Some("a"), false), broker(2, Some("b"), true), broker(3, Some("c"), false)];
        let brokers = [&brokers[..], &[broker(4, Some("a"), false)]].concat();
        let fenced = |factor| count(&assign_replicas(&brokers, &[], 6, factor, 0), |ids| ids).get(&2).copied();
        assert_eq!(fenced(2), None);
        assert_eq!(fenced(3), Some(6), "three racks are safer than two");
    }

    #[test]
    fn new_partitions_go_to_the_brokers_that_joined_after_the_topic_was_created() {
        let brokers: Vec<_> = (0..4).map(|id| broker(id, None, false)).collect();
        let existing = partitions(assign_replicas(&brokers[..2], &[], 4, 1, 0));
        let added = assign_replicas(&brokers, &existing, 4, 1, 0);
        assert_eq!(count(&added, |replicas| &replicas[..1]), BTreeMap::from([(2, 2), (3, 2)]));
    }
}
