//! Partitions that move to other brokers.

use super::cluster::{Cluster, config, nodes};
use millrace_metadata::*;
use std::collections::BTreeMap;

/// Returns the replicas of partition 0, and those that are being added and removed.
fn replicas(cluster: &Cluster) -> [Vec<i32>; 3] {
    let Partition { replicas, adding, removing, .. } = cluster.partition(0);
    [replicas, adding, removing].map(|ids| ids.iter().map(|id| id.get()).collect())
}

#[test]
fn a_partition_moves_when_its_new_replicas_are_in_sync() {
    let mut cluster = Cluster::new(4, &[&[1, 2]], BTreeMap::new());
    cluster.reassign(Some(&[3, 4]), false).unwrap();
    assert_eq!(replicas(&cluster), [vec![3, 4, 1, 2], vec![3, 4], vec![1, 2]]);
    assert_eq!((cluster.state().0, cluster.epochs()), (1, (0, 1)));
    cluster.alter_isr(&[1, 2, 3]).unwrap();
    assert_eq!(replicas(&cluster)[0].len(), 4, "4 is missing");
    cluster.alter_isr(&[1, 2, 3, 4]).unwrap();
    assert_eq!(replicas(&cluster), [vec![3, 4], vec![], vec![]]);
    assert_eq!((cluster.state(), cluster.epochs()), ((3, vec![3, 4], vec![]), (2, 3)));
}

#[test]
fn replicas_are_only_removed_at_once_if_all_others_are_in_sync() {
    let mut cluster = Cluster::new(3, &[&[1, 2, 3]], BTreeMap::new());
    cluster.alter_isr(&[1, 2]).unwrap();
    cluster.reassign(Some(&[2, 3]), false).unwrap();
    assert_eq!(replicas(&cluster), [vec![2, 3, 1], vec![], vec![1]]);
    cluster.alter_isr(&[1, 2, 3]).unwrap();
    assert_eq!((replicas(&cluster), cluster.state().0), ([vec![2, 3], vec![], vec![]], 2));
    let epoch = cluster.epochs().0;
    cluster.reassign(Some(&[2, 3, 1]), false).unwrap();
    assert_eq!(cluster.epochs().0, epoch);
    cluster.reassign(None, false).unwrap();
    assert_eq!(cluster.epochs().0, epoch + 1, "what 1 fetches from now on begins a new log");
    cluster.reassign(Some(&[3]), false).unwrap();
    assert_eq!((replicas(&cluster), cluster.state().0), ([vec![3], vec![], vec![]], 3));
}

#[test]
fn another_order_of_the_replicas_changes_the_preferred_leader_but_not_the_leader() {
    let mut cluster = Cluster::new(2, &[&[1, 2]], BTreeMap::new());
    cluster.reassign(Some(&[2, 1]), true).unwrap();
    assert_eq!((replicas(&cluster), cluster.state().0), ([vec![2, 1], vec![], vec![]], 1));
    assert_eq!(cluster.elect(None, ElectionKind::Preferred), [Ok(2)]);
}

#[test]
fn a_request_for_the_present_replicas_changes_nothing() {
    let mut cluster = Cluster::new(2, &[&[1, 2]], BTreeMap::new());
    let before = cluster.partition(0).clone();
    cluster.reassign(Some(&[1, 2]), false).unwrap();
    assert_eq!(*cluster.partition(0), before);
}

#[test]
fn a_move_can_be_changed_and_cancelled() {
    let mut cluster = Cluster::new(5, &[&[1, 2]], BTreeMap::new());
    assert_eq!(cluster.reassign(None, false), Err(ApplyError::NoReassignment));
    cluster.reassign(Some(&[3, 4]), false).unwrap();
    cluster.alter_isr(&[1, 2, 3]).unwrap();
    cluster.reassign(Some(&[1, 5]), false).unwrap();
    assert_eq!(replicas(&cluster), [vec![1, 5, 3, 2], vec![5], vec![3, 2]], "4 had not caught up and is given up");
    cluster.reassign(None, false).unwrap();
    assert_eq!(replicas(&cluster), [vec![1, 2], vec![], vec![]]);
}

#[test]
fn a_move_cannot_be_cancelled_if_only_new_replicas_are_left() {
    let mut cluster = Cluster::new(3, &[&[1]], BTreeMap::new());
    cluster.reassign(Some(&[2, 3]), false).unwrap();
    cluster.alter_isr(&[1, 2]).unwrap();
    cluster.fence(&[1]);
    assert_eq!(cluster.state(), (2, vec![2], vec![]));
    let refused = cluster.reassign(None, false).unwrap_err().to_string();
    assert!(refused.ends_with("because it would require an unclean leader election."), "{refused}");
}

#[test]
fn a_new_replica_does_not_count_towards_min_insync_replicas_until_it_has_caught_up() {
    let mut cluster = Cluster::new(3, &[&[1]], config("min.insync.replicas", "2"));
    let minimum = |cluster: &Cluster| Assignment::new(cluster.partition(0), nodes(&[1])[0]).min_insync(2);
    cluster.reassign(Some(&[1, 2, 3]), false).unwrap();
    assert_eq!(minimum(&cluster), 1, "the partition remains writable");
    cluster.alter_isr(&[1, 2, 3]).unwrap();
    assert_eq!(minimum(&cluster), 2);
}

#[test]
fn replicas_are_checked_as_in_kafka() {
    let mut cluster = Cluster::new(3, &[&[1, 2]], BTreeMap::new());
    for (target, reason) in [
        (&[][..], "The manual partition assignment includes an empty replica list."),
        (&[1, 1], "The manual partition assignment includes the broker 1 more than once."),
        (&[1, 9], "The manual partition assignment includes broker 9, but no such broker is registered."),
        (&[1, 2, 3], "The replication factor is changed from 2 to 3"),
    ] {
        assert_eq!(cluster.reassign(Some(target), true).unwrap_err().to_string(), reason);
    }
    assert_eq!(cluster.epochs().1, 0);
}

#[test]
fn a_cancelled_move_restores_the_replicas_in_their_order_even_if_it_was_requested_twice() {
    let mut cluster = Cluster::new(5, &[&[1, 2, 3]], BTreeMap::new());
    cluster.reassign(Some(&[4, 5, 3]), false).unwrap();
    cluster.alter_isr(&[1, 2, 3, 4]).unwrap();
    cluster.reassign(Some(&[4, 5, 3]), false).unwrap();
    cluster.reassign(None, false).unwrap();
    assert_eq!(replicas(&cluster), [vec![1, 2, 3], vec![], vec![]]);
}
