//! Random histories of commands, and what must hold for every partition after each of them.

use super::cluster::{Cluster, TOPIC, at, config, nodes, registration};
use millrace_metadata::*;
use millrace_model::NodeId;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

/// A step of a random history. The commands are built from the image, so that most of them succeed.
#[derive(Clone, Debug)]
enum Event {
    Fence(BTreeSet<i32>),
    Unfence(i32),
    Register {
        id: i32,
        lost: bool,
        fenced: bool,
    },
    Unregister(i32),
    Alter {
        partition: i32,
        isr: BTreeSet<i32>,
        behind: i32,
    },
    Elect {
        partition: Option<i32>,
        kind: ElectionKind,
    },
    MinInsync {
        of_topic: bool,
        value: u8,
    },
    Unclean(bool),
    AddPartitions,
    /// Moves a partition, or cancels its move if there are no replicas.
    Reassign {
        partition: i32,
        replicas: Vec<i32>,
        keeps_factor: bool,
    },
}

fn steps() -> impl Strategy<Value = Event> {
    let id = || 1_i32..=5;
    let some = || prop::collection::btree_set(1_i32..=5, 1..4);
    let kind = prop_oneof![Just(ElectionKind::Preferred), Just(ElectionKind::Unclean)];
    prop_oneof![
        4 => some().prop_map(Event::Fence),
        4 => id().prop_map(Event::Unfence),
        4 => (id(), prop::bool::weighted(0.3), any::<bool>()).prop_map(|(id, lost, fenced)| Event::Register { id, lost, fenced }),
        1 => id().prop_map(Event::Unregister),
        8 => (0_i32..6, some(), 0_i32..4).prop_map(|(partition, isr, behind)| Event::Alter { partition, isr, behind: behind / 3 }),
        2 => (prop::option::of(0_i32..6), kind).prop_map(|(partition, kind)| Event::Elect { partition, kind }),
        1 => (any::<bool>(), 1_u8..4).prop_map(|(of_topic, value)| Event::MinInsync { of_topic, value }),
        1 => prop::bool::weighted(0.3).prop_map(Event::Unclean),
        1 => Just(Event::AddPartitions),
        3 => (0_i32..6, prop::sample::subsequence(vec![1, 2, 3, 4, 5], 0..4).prop_shuffle(), any::<bool>())
            .prop_map(|(partition, replicas, keeps_factor)| Event::Reassign { partition, replicas, keeps_factor }),
    ]
}

fn command(cluster: &Cluster, step: &Event) -> Option<Command> {
    let set = |key: &str, value: String| BTreeMap::from([(key.to_owned(), Some(value))]);
    Some(match step {
        Event::Fence(ids) => Command::FenceBrokers { brokers: ids.iter().map(|id| cluster.epoch(*id)).collect() },
        Event::Unfence(id) => Command::UnfenceBroker(cluster.epoch(*id)),
        Event::Register { id, lost, fenced } => {
            let registration = BrokerRegistration { lost_unsynced: *lost, ..registration(*id) };
            if *fenced { Command::StartBroker(registration) } else { Command::RegisterBroker(registration) }
        }
        Event::Unregister(id) => Command::UnregisterBroker { id: NodeId::new(*id) },
        Event::Alter { partition, isr, behind } => {
            let current = cluster.image.partition(at(*partition))?.1;
            let leader = current.leader.get();
            let isr: Vec<i32> = isr.iter().copied().chain([leader]).collect::<BTreeSet<_>>().into_iter().collect();
            let mut change = cluster.proposal(*partition, &isr);
            change.isr.retain(|id| current.replicas.contains(id));
            change.partition_epoch -= behind;
            Command::AlterPartitions { broker: cluster.epoch(leader), partitions: vec![change] }
        }
        Event::Elect { partition, kind } => {
            Command::ElectLeaders { partitions: partition.map(|id| vec![at(id)]), kind: *kind }
        }
        Event::MinInsync { of_topic: true, value } => {
            Command::SetTopicConfig { topic: TOPIC, set: set("min.insync.replicas", value.to_string()), replace: false }
        }
        Event::MinInsync { of_topic: false, value } => {
            Command::SetClusterConfig { set: set("min.insync.replicas", value.to_string()), replace: false }
        }
        Event::Unclean(enable) => {
            Command::SetClusterConfig { set: set("unclean.leader.election.enable", enable.to_string()), replace: false }
        }
        Event::Reassign { partition, replicas, keeps_factor } => {
            let replicas = (!replicas.is_empty()).then(|| nodes(replicas));
            let partitions = vec![Reassignment { at: at(*partition), replicas, keeps_factor: *keeps_factor }];
            Command::ReassignPartitions { partitions }
        }
        Event::AddPartitions => {
            let total = i32::try_from(cluster.image.topic_by_id(TOPIC)?.partitions.len()).ok()? + 1;
            let topics = vec![NewPartitions { topic: TOPIC, total: total.min(6), assignment: None, seed: 5 }];
            Command::CreatePartitions { topics }
        }
    })
}

/// Checks one partition before and after a step.
fn check(old: &Partition, new: &Partition, step: &Event, image: &Image, unclean: bool) {
    let is_live = |id: &NodeId| image.broker(*id).is_some_and(|broker| !broker.fenced);
    let mut complete: BTreeSet<_> = old.isr.iter().chain(&old.elr).copied().collect();
    if let Event::Alter { isr, .. } = step {
        // A replica that joins can end the move of the partition, and lead it at once.
        complete.extend(isr.iter().copied().map(NodeId::new));
    }
    assert!(new.isr.iter().chain(&new.elr).all(|id| new.replicas.contains(id)), "sets within the replicas");
    assert!(!new.isr.iter().any(|id| new.elr.contains(id)), "in sync or eligible, not both");
    assert_eq!(new.replicas.iter().collect::<BTreeSet<_>>().len(), new.replicas.len(), "a replica occurs twice");
    assert!(new.adding.iter().chain(&new.removing).all(|id| new.replicas.contains(id)), "moves within the replicas");
    assert!(!new.adding.iter().any(|id| new.removing.contains(id)), "added or removed, not both");
    assert!(new.removing.len() < new.replicas.len(), "all replicas are removed");
    if new.leader == NO_LEADER {
        assert!(!new.isr.iter().chain(&new.elr).any(is_live), "a replica could lead");
    } else {
        assert!(new.isr.contains(&new.leader) && new.isr.iter().all(is_live), "the leader and its set are alive");
    }
    if new.leader != old.leader && new.leader != NO_LEADER && !unclean {
        assert!(complete.contains(&new.leader), "a clean election of a replica that may miss records");
    }
    match step {
        Event::Register { id, lost: true, .. } if new.leader.get() == *id && !unclean => {
            let others = complete.iter().any(|other| other.get() != *id && image.broker(*other).is_some());
            assert!(!others, "a replica that lost records leads although another one has them");
            assert!(new.leader_epoch > old.leader_epoch);
        }
        Event::Register { lost: true, .. } | Event::Unregister(_) => {}
        Event::Reassign { .. } if unclean => {}
        _ => assert!(!new.isr.is_empty() || old.isr.is_empty(), "the in-sync set was emptied"),
    }
    assert!(new.leader_epoch >= old.leader_epoch && new.partition_epoch >= old.partition_epoch);
    assert!(new.leader == old.leader || new.leader_epoch > old.leader_epoch, "a new leader has a new epoch");
    assert!(new == old || new.partition_epoch > old.partition_epoch, "a changed partition has a new epoch");
}

proptest! {
    #[test]
    fn leaders_are_in_sync_and_alive_after_any_history(
        brokers in 3_i32..=5, minimum in 1_u8..4, history in prop::collection::vec(steps(), 1..80),
    ) {
        let replicas: [&[i32]; 4] = [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2], &[1, 3, 2]];
        let mut cluster = Cluster::new(brokers, &replicas, config("min.insync.replicas", &minimum.to_string()));
        let mut replayed: Cluster = Cluster { image: serde_json::from_value(serde_json::to_value(&cluster.image).unwrap()).unwrap() };
        for step in &history {
            let Some(command) = command(&cluster, step) else { continue };
            let before = cluster.image.clone();
            let response = cluster.apply(&command);
            let read: Command = serde_json::from_slice(&serde_json::to_vec(&command).unwrap()).unwrap();
            prop_assert_eq!(&replayed.apply(&read), &response);
            prop_assert_eq!(&replayed.image, &cluster.image);
            crate::delta::assert_complete(&before, &cluster.image);
            let unclean = matches!(step, Event::Elect { kind: ElectionKind::Unclean, .. })
                || cluster.image.cluster_config().get("unclean.leader.election.enable").is_some_and(|on| on == "true");
            let (old, new) = (before.topic_by_id(TOPIC).unwrap(), cluster.image.topic_by_id(TOPIC).unwrap());
            for (old, new) in old.partitions.iter().zip(&new.partitions) {
                check(old, new, step, &cluster.image, unclean);
            }
        }
    }
}
