//! Tests of leaders and in-sync sets: what happens to partitions when brokers fail, return, and fall behind.

mod cluster;
mod connectors;
mod cuts;
mod goals;
mod histories;
mod migration;
mod moves;
mod outsiders;
mod records;

use cluster::{Cluster, TOPIC, at, config, new_topic, nodes, registration};
use millrace_metadata::*;
use millrace_model::{LeaderEpoch, NodeId, TopicId, TopicPartition};
use std::collections::BTreeMap;
use uuid::Uuid;

#[test]
fn another_in_sync_replica_takes_over_from_a_fenced_leader() {
    let mut cluster = Cluster::new(4, &[&[1, 2, 3], &[2, 3, 1], &[2, 3, 4]], BTreeMap::new());
    let before = cluster.clone();
    cluster.fence(&[1]);
    assert_eq!((cluster.state(), cluster.epochs()), ((2, vec![2, 3], vec![]), (1, 1)));
    let follower = cluster.partition(1);
    assert_eq!((follower.leader, &follower.isr), (NodeId::new(2), &nodes(&[2, 3])));
    assert_eq!((follower.leader_epoch, follower.partition_epoch), (LeaderEpoch::new(0), 1), "only its set changed");
    assert_eq!(cluster.partition(2), before.partition(2), "it has no replica on the broker");
    cluster.unfence(1);
    assert_eq!(cluster.state(), (2, vec![2, 3], vec![]), "the broker must catch up first");
}

#[test]
fn a_partition_whose_last_replica_is_fenced_has_no_leader_until_that_one_returns() {
    let mut cluster = Cluster::new(2, &[&[1, 2]], BTreeMap::new());
    cluster.fence(&[2]);
    cluster.fence(&[1]);
    assert_eq!((cluster.state(), cluster.epochs()), ((-1, vec![1], vec![]), (1, 2)));
    cluster.unfence(2);
    assert_eq!(cluster.state(), (-1, vec![1], vec![]), "broker 2 may miss committed records");
    cluster.register(1);
    assert_eq!((cluster.state(), cluster.epochs()), ((1, vec![1], vec![]), (2, 3)));
}

#[test]
fn any_in_sync_replica_of_brokers_that_failed_together_can_continue() {
    let mut cluster = Cluster::new(3, &[&[1, 2, 3]], BTreeMap::new());
    cluster.fence(&[1, 2, 3]);
    assert_eq!(cluster.state(), (-1, vec![1, 2, 3], vec![]));
    cluster.register(3);
    assert_eq!(cluster.state(), (3, vec![3], vec![]));
}

#[test]
fn a_restarted_leader_hands_over_and_leaves_the_in_sync_set() {
    let mut cluster = Cluster::new(3, &[&[1, 2, 3]], BTreeMap::new());
    cluster.register(1);
    assert_eq!((cluster.state(), cluster.epochs()), ((2, vec![2, 3], vec![]), (1, 1)));
    assert!(!cluster.image.broker(NodeId::new(1)).unwrap().fenced);
}

#[test]
fn a_broker_that_starts_leads_nothing_until_it_is_unfenced() {
    let mut cluster = Cluster::new(2, &[&[1, 2]], BTreeMap::new());
    cluster.run(Command::StartBroker(registration(1)));
    assert_eq!(cluster.state(), (2, vec![2], vec![]), "the other one has taken over");
    cluster.run(Command::StartBroker(registration(2)));
    assert_eq!(cluster.state(), (-1, vec![2], vec![]));
    cluster.unfence(1);
    assert_eq!(cluster.state(), (-1, vec![2], vec![]), "broker 1 may miss committed records");
    cluster.unfence(2);
    assert_eq!(cluster.state(), (2, vec![2], vec![]));
}

#[test]
fn a_single_node_that_restarts_changes_no_partition_unless_it_lost_records() {
    let mut cluster = Cluster::new(1, &[&[1], &[1]], BTreeMap::new());
    let before = cluster.image.clone();
    cluster.register(1);
    assert!(Delta::between(&before, &cluster.image).topics.is_empty());
    assert!(cluster.image.broker(NodeId::new(1)).unwrap().epoch > before.broker(NodeId::new(1)).unwrap().epoch);
    cluster.register_after_power_loss(1);
    assert_eq!((cluster.state(), cluster.epochs()), ((1, vec![1], vec![]), (1, 1)));
}

#[test]
fn messages_about_a_former_process_do_not_fence_or_unfence_a_broker() {
    let mut cluster = Cluster::new(2, &[&[1, 2]], BTreeMap::new());
    let former = cluster.epoch(1);
    cluster.register(1);
    cluster.run(Command::FenceBrokers { brokers: vec![former, BrokerEpoch { id: NodeId::new(9), epoch: 1 }] });
    assert!(cluster.image.brokers().all(|broker| !broker.fenced));
    cluster.fence(&[1]);
    let current = cluster.epoch(1).epoch;
    let stale = ApplyError::StaleBrokerEpoch { broker: former.id, epoch: former.epoch, current: Some(current) };
    assert_eq!(cluster.apply(&Command::UnfenceBroker(former)), Err(stale));
    assert!(cluster.image.broker(former.id).unwrap().fenced);
}

#[test]
fn replicas_that_leave_a_small_in_sync_set_are_eligible_to_lead() {
    let mut cluster = Cluster::new(3, &[&[1, 2, 3]], config("min.insync.replicas", "2"));
    cluster.fence(&[3]);
    assert_eq!(cluster.state(), (1, vec![1, 2], vec![]), "records can be committed without broker 3");
    cluster.fence(&[2]);
    assert_eq!(cluster.state(), (1, vec![1], vec![2]), "no record can be committed without broker 2");
    cluster.fence(&[1]);
    cluster.unfence(3);
    assert_eq!(cluster.state(), (-1, vec![1], vec![2]));
    cluster.unfence(2);
    assert_eq!(cluster.state(), (2, vec![2], vec![1]), "broker 1 has every committed record too");
    cluster.alter_isr(&[3, 2]).unwrap();
    assert_eq!(cluster.state(), (2, vec![2, 3], vec![]), "records can be committed without broker 1");
}

#[test]
fn eligible_replicas_are_forgotten_when_a_smaller_in_sync_set_suffices() {
    let mut cluster = Cluster::new(2, &[&[1, 2]], config("min.insync.replicas", "2"));
    cluster.fence(&[2]);
    assert_eq!(cluster.state(), (1, vec![1], vec![2]));
    cluster.set_topic_config("retention.ms", "1");
    assert_eq!(cluster.epochs().1, 1, "this config does not concern the partitions");
    cluster.set_topic_config("min.insync.replicas", "1");
    assert_eq!(cluster.state(), (1, vec![1], vec![]));
}

#[test]
fn the_cluster_config_applies_to_topics_without_their_own_and_never_asks_for_more_replicas_than_there_are() {
    let mut cluster = Cluster::new(2, &[&[1, 2]], BTreeMap::new());
    let minimum = |cluster: &Cluster| {
        let configured = cluster.image.min_insync_replicas(cluster.image.topic("orders").unwrap());
        cluster.partition(0).min_insync(configured)
    };
    assert_eq!(minimum(&cluster), 1);
    let set = BTreeMap::from([("min.insync.replicas".to_owned(), Some("3".to_owned()))]);
    cluster.run(Command::SetClusterConfig { set, replace: false });
    assert_eq!(minimum(&cluster), 2);
    cluster.fence(&[1]);
    assert_eq!(cluster.state(), (2, vec![2], vec![1]));
    cluster.run(Command::SetClusterConfig { set: BTreeMap::new(), replace: true });
    assert_eq!(cluster.state(), (2, vec![2], vec![]));
}

#[test]
fn a_replica_that_lost_records_waits_for_one_that_has_them() {
    let mut cluster = Cluster::new(3, &[&[1, 2, 3]], config("min.insync.replicas", "2"));
    cluster.fence(&[3]);
    cluster.fence(&[2]);
    cluster.register_after_power_loss(1);
    assert_eq!(cluster.state(), (-1, vec![], vec![2]), "only broker 2 has every committed record");
    cluster.register(3);
    assert_eq!(cluster.state().0, -1);
    let mut lost = cluster.clone();
    cluster.register(2);
    assert_eq!(cluster.state(), (2, vec![2], vec![]));
    lost.register_after_power_loss(2);
    assert_eq!(lost.state(), (-1, vec![], vec![]));
    assert!(nodes(&[1, 2]).into_iter().all(|id| lost.partition(0).awaits_log_end(id)), "their logs are compared");
}

#[test]
fn a_proposal_that_counts_on_records_that_were_lost_since_is_refused() {
    let mut cluster = Cluster::new(2, &[&[1, 2]], BTreeMap::new());
    cluster.alter_isr(&[1]).unwrap();
    let (leader, caught_up) = (cluster.epoch(1), cluster.proposal(0, &[1, 2]));
    cluster.register_after_power_loss(2);
    assert_eq!(cluster.alter(leader, caught_up), Err(ApplyError::StalePartitionEpoch { epoch: 1, current: 2 }));
    assert_eq!(cluster.alter_isr(&[1, 2]).unwrap().isr, nodes(&[1, 2]));
    cluster.alter_isr(&[1]).unwrap();
    let caught_up = cluster.proposal(0, &[1, 2]);
    cluster.run(Command::UnregisterBroker { id: NodeId::new(2) });
    cluster.register(2);
    assert!(
        matches!(cluster.alter(leader, caught_up), Err(ApplyError::StalePartitionEpoch { .. })),
        "its disk may be new"
    );
}

#[test]
fn the_replicas_of_an_unregistered_broker_cannot_lead_when_its_id_returns() {
    let mut cluster = Cluster::new(3, &[&[1, 2, 3]], BTreeMap::new());
    cluster.fence(&[2, 3]);
    cluster.run(Command::UnregisterBroker { id: NodeId::new(1) });
    assert_eq!(cluster.state(), (-1, vec![], vec![]));
    cluster.run(Command::RegisterBroker(BrokerRegistration { incarnation: Uuid::from_u128(99), ..registration(1) }));
    assert_eq!(cluster.state(), (-1, vec![], vec![]), "its directory may be empty");
    assert_eq!(cluster.elect(Some(&[0]), ElectionKind::Unclean), [Ok(1)]);
}

#[test]
fn a_replica_that_may_miss_records_leads_only_if_that_is_allowed() {
    let mut cluster = Cluster::new(3, &[&[1, 2, 3]], BTreeMap::new());
    cluster.alter_isr(&[1]).unwrap();
    cluster.fence(&[1]);
    assert_eq!(cluster.state(), (-1, vec![1], vec![]));
    let (mut asked, mut none_alive) = (cluster.clone(), cluster.clone());
    cluster.set_topic_config("unclean.leader.election.enable", "true");
    assert_eq!((cluster.state(), cluster.epochs()), ((2, vec![2], vec![]), (2, 3)));
    cluster.fence(&[2]);
    assert_eq!(cluster.state(), (3, vec![3], vec![]));
    assert_eq!(asked.elect(None, ElectionKind::Unclean), [Ok(2)]);
    assert_eq!(asked.elect(None, ElectionKind::Unclean), []);
    assert_eq!(asked.elect(Some(&[0]), ElectionKind::Unclean), [Err(ApplyError::ElectionNotNeeded)]);
    none_alive.fence(&[2, 3]);
    assert_eq!(none_alive.elect(Some(&[0]), ElectionKind::Unclean), [Err(ApplyError::EligibleLeadersNotAvailable)]);
}

#[test]
fn the_preferred_leader_is_elected_when_it_is_in_sync_again() {
    let mut cluster = Cluster::new(2, &[&[1, 2], &[2, 1]], BTreeMap::new());
    cluster.register(1);
    let missing = Err(ApplyError::PreferredLeaderNotAvailable);
    assert_eq!(cluster.elect(None, ElectionKind::Preferred), [missing]);
    cluster.alter_isr(&[1, 2]).unwrap();
    assert_eq!(
        cluster.elect(Some(&[0, 1, 7]), ElectionKind::Preferred)[..2],
        [Ok(1), Err(ApplyError::ElectionNotNeeded)]
    );
    assert_eq!((cluster.state(), cluster.epochs()), ((1, vec![1, 2], vec![]), (2, 3)));
}

#[test]
fn in_sync_sets_are_checked_as_in_kafka() {
    let mut cluster = Cluster::new(4, &[&[1, 2, 3]], BTreeMap::new());
    cluster.fence(&[3]);
    let (leader, good) = (cluster.epoch(1), cluster.proposal(0, &[1]));
    let before = cluster.partition(0).clone();
    let AlterPartition { leader_epoch, partition_epoch, .. } = good;
    let next = LeaderEpoch::new(leader_epoch.get() + 1);
    let isr = |ids| AlterPartition { isr: nodes(ids), ..good.clone() };
    let mut refused = |broker, change| cluster.alter(broker, change).unwrap_err();
    let restarted = BrokerEpoch { epoch: leader.epoch + 100, ..leader };
    assert!(matches!(refused(restarted, good.clone()), ApplyError::StaleBrokerEpoch { .. }));
    let elsewhere = |at| AlterPartition { at, ..good.clone() };
    let other = TopicPartition { topic: TopicId::NIL, ..at(0) };
    assert_eq!(refused(leader, elsewhere(other)), ApplyError::UnknownTopicId { id: TopicId::NIL });
    assert!(matches!(refused(leader, elsewhere(at(-1))), ApplyError::UnknownPartition { .. }));
    assert_eq!(refused(leader, AlterPartition { leader_epoch: next, ..good.clone() }), ApplyError::UnknownEpoch);
    let past = LeaderEpoch::new(leader_epoch.get() - 1);
    let fenced = ApplyError::FencedLeaderEpoch { epoch: past, current: leader_epoch };
    assert_eq!(refused(leader, AlterPartition { leader_epoch: past, ..good.clone() }), fenced);
    let stale = AlterPartition { partition_epoch: partition_epoch - 1, ..good.clone() };
    assert!(matches!(refused(leader, stale), ApplyError::StalePartitionEpoch { .. }));
    for ids in [&[][..], &[2], &[1, 1], &[1, 4]] {
        assert!(matches!(refused(leader, isr(ids)), ApplyError::InSyncReplicas { .. }), "{ids:?}");
    }
    assert_eq!(refused(leader, isr(&[1, 3])), ApplyError::IneligibleReplica { replica: NodeId::new(3) });
    let follower = cluster.epoch(2);
    assert!(matches!(cluster.alter(follower, good.clone()), Err(ApplyError::NotLeader { .. })));
    assert_eq!(cluster.partition(0), &before);
    let same = cluster.alter(leader, isr(&[2, 1])).unwrap();
    assert_eq!(same, Partition { partition_epoch: before.partition_epoch + 1, ..before }, "in another order");
    let overtaken = cluster.alter(leader, good);
    assert!(matches!(overtaken, Err(ApplyError::StalePartitionEpoch { .. })), "the leader does not expect it any more");
    assert_eq!(cluster.alter_isr(&[1]).unwrap().isr, nodes(&[1]));
}

#[test]
fn a_thousand_partitions_change_with_one_command() {
    let mut cluster = Cluster::new(2, &[&[1, 2][..]; 1500], BTreeMap::new());
    let before = cluster.image.clone();
    let partitions = (0..1000).map(|id| cluster.proposal(id, &[1])).collect();
    let started = std::time::Instant::now();
    let response = cluster.run(Command::AlterPartitions { broker: cluster.epoch(1), partitions });
    println!("a thousand partitions of one topic: {:?}", started.elapsed());
    assert!(
        matches!(response, Response::Altered(results) if results.len() == 1000 && results.iter().all(Result::is_ok))
    );
    let delta = Delta::between(&before, &cluster.image);
    assert_eq!(delta.topics.len(), 1);
    let changed: Vec<_> = delta.topics[0].partitions().collect();
    assert_eq!(changed.len(), 1000);
    let (id, change) = &changed[999];
    assert_eq!(
        (id.get(), &change.before().unwrap().isr, &change.after().unwrap().isr),
        (999, &nodes(&[1, 2]), &nodes(&[1]))
    );
}

#[test]
fn the_partitions_of_a_topic_that_was_added_or_removed_have_changed_too() {
    let empty = Image::default();
    let full = Cluster::new(1, &[&[1], &[1]], BTreeMap::new()).image;
    let changes = |old, new| {
        Delta::between(old, new).topics[0].partitions().map(|(_, change)| change.after().is_some()).collect::<Vec<_>>()
    };
    assert_eq!(changes(&empty, &full), [true, true]);
    assert_eq!(changes(&full, &empty), [false, false]);
}

#[test]
fn new_partitions_are_led_by_brokers_that_are_not_fenced() {
    let mut cluster = Cluster::new(3, &[&[1]], BTreeMap::new());
    cluster.fence(&[1]);
    let create = |partitions: &[&[i32]]| {
        let topic = NewTopic {
            id: TopicId::new(Uuid::from_u128(2)),
            name: "new".into(),
            ..new_topic(partitions, BTreeMap::new())
        };
        Command::CreateTopics { topics: vec![topic] }
    };
    let only = |response| match response {
        Response::Created(mut topics) => topics.remove(0),
        other => panic!("{other:?}"),
    };
    let refused = only(cluster.run(create(&[&[2], &[1]]))).unwrap_err();
    assert!(refused.to_string().ends_with("assignment for partition 1 are fenced or in controlled shutdown."));
    only(cluster.run(create(&[&[1, 3]]))).unwrap();
    let created = &cluster.image.topic("new").unwrap().partitions[0];
    assert_eq!((created.leader, &created.isr), (NodeId::new(3), &nodes(&[3])));
    cluster.fence(&[2, 3]);
    let spread = NewPartitions { topic: TOPIC, total: 2, assignment: None, seed: 0 };
    let refused = cluster.image.check_partitions(&spread).unwrap_err().to_string();
    assert!(
        refused.starts_with("Unable to replicate the partition 1 time(s): All brokers are currently fenced"),
        "{refused}"
    );
}

#[test]
fn after_a_recovery_every_partition_has_a_leader_and_those_that_lose_records_are_named() {
    let mut cluster = Cluster::new(3, &[&[2, 1], &[3, 1], &[3, 2]], BTreeMap::new());
    cluster.alter_isr(&[2]).unwrap();
    let (image, cost) = cluster.image.recovered(&nodes(&[2, 3]).into_iter().collect());
    assert_eq!(
        cost,
        RecoveryCost { complete: 1, truncated: vec!["orders/0".into()], emptied: vec!["orders/2".into()] }
    );
    assert!(image.next_producer_id() > cluster.image.next_producer_id());
    cluster.image = image;
    cluster.register(1);
    for (index, replicas) in (0..).zip([&[2, 1], &[3, 1], &[1, 2]]) {
        let partition = cluster.partition(index);
        assert_eq!((partition.leader.get(), &partition.replicas), (1, &nodes(replicas)));
        assert!(partition.leader_epoch.get() > 10_000);
    }
}

#[test]
fn after_a_power_loss_of_all_brokers_the_most_complete_log_leads() {
    let mut cluster = Cluster::new(3, &[&[1, 2, 3]], config("min.insync.replicas", "2"));
    (1..=3).for_each(|id| cluster.register_after_power_loss(id));
    let report = |cluster: &mut Cluster, id, epoch, offset| {
        assert_eq!(cluster.state(), (-1, vec![], vec![]));
        let end = LogEnd { epoch: LeaderEpoch::new(epoch), offset: millrace_model::Offset::new(offset) };
        let ends = vec![(at(0), cluster.partition(0).leader_epoch, end)];
        cluster.run(Command::ReportLogEnds { broker: cluster.epoch(id), ends });
    };
    report(&mut cluster, 1, 0, 90);
    report(&mut cluster, 2, 1, 50);
    let [mut unregistered, mut again, mut unclean] = [(); 3].map(|()| cluster.clone());
    report(&mut cluster, 3, 1, 40);
    assert_eq!(cluster.state(), (2, vec![2], vec![]), "the epoch counts before the offset");
    assert!(cluster.alter_isr(&[1, 2]).unwrap().last_known_elr.is_empty());

    unregistered.run(Command::UnregisterBroker { id: NodeId::new(3) });
    assert_eq!(unregistered.state().0, 2);
    assert!(unclean.elect(Some(&[0]), ElectionKind::Unclean)[0].is_ok());

    again.register_after_power_loss(2);
    report(&mut again, 3, 1, 40);
    report(&mut again, 2, 1, 30);
    assert_eq!(again.state().0, 3, "a report from before another power loss does not count");
}

#[test]
fn an_empty_log_is_compared_with_all_others_if_the_last_complete_replica_is_unregistered() {
    let mut cluster = Cluster::new(3, &[&[1, 2, 3]], config("min.insync.replicas", "2"));
    [3, 2, 1].into_iter().for_each(|id| cluster.fence(&[id]));
    cluster.run(Command::ReportLostRecords { broker: cluster.epoch(1), partitions: vec![at(0)] });
    cluster.run(Command::UnregisterBroker { id: NodeId::new(2) });
    assert!(nodes(&[1, 3]).into_iter().all(|id| cluster.partition(0).awaits_log_end(id)));
}

#[test]
fn a_move_is_neither_ended_nor_cancelled_if_too_few_copies_of_the_committed_records_would_remain() {
    let mut cluster = Cluster::new(3, &[&[3, 2]], config("min.insync.replicas", "2"));
    cluster.reassign(Some(&[1, 2]), false).unwrap();
    cluster.fence(&[2]);
    assert!(cluster.alter_isr(&[1, 3]).unwrap().is_reassigned());
    assert!(cluster.reassign(None, false).is_err());
    cluster.unfence(2);
    assert_eq!(cluster.alter_isr(&[1, 2, 3]).unwrap().replicas, nodes(&[1, 2]));
}

#[test]
fn logs_are_compared_after_a_recovery_and_when_an_unregistered_replica_returns() {
    let mut cluster = Cluster::new(3, &[&[1, 2, 3]], BTreeMap::new());
    (1..=3).for_each(|id| cluster.fence(&[id]));
    let awaited = |it: &Cluster| Vec::from_iter((1..=3).filter(|id| it.partition(0).awaits_log_end(NodeId::new(*id))));
    assert_eq!(awaited(&Cluster { image: cluster.image.recovered(&[NodeId::new(3)].into()).0 }), [1, 2]);
    cluster.run(Command::UnregisterBroker { id: NodeId::new(3) });
    cluster.register_after_power_loss(1);
    assert!(awaited(&cluster).is_empty(), "that would be an unclean election");
    cluster.register(3);
    assert_eq!(awaited(&cluster), [1, 2, 3]);
}
