//! Drains, changes of the replication factor, and the spreading of replicas.

use super::*;
use millrace_model::PartitionId;
use proptest::prelude::*;
use std::collections::BTreeSet;

/// Returns a cluster at the newest version with a broker in each of these racks, and a topic that the controller has placed.
fn cluster(racks: &[u8], partitions: i32, factor: i16) -> Cluster {
    let mut cluster = Cluster { image: Image::default() };
    cluster.run(Command::Upgrade(MetadataVersion::NEWEST));
    (1..).zip(racks).for_each(|(id, rack)| cluster.join(id, *rack));
    cluster.create(1, partitions, factor);
    cluster
}

impl Cluster {
    fn join(&mut self, id: i32, rack: u8) {
        self.run(Command::RegisterBroker(BrokerRegistration { rack: Some(rack.to_string()), ..registration(id) }));
    }

    fn create(&mut self, number: u128, partitions: i32, factor: i16) {
        let (id, placement) =
            (TopicId::new(Uuid::from_u128(number)), Placement::Spread { partitions, factor, seed: 0 });
        let topic = NewTopic { id, name: format!("t{number}"), placement, ..new_topic(&[], BTreeMap::new()) };
        self.run(Command::CreateTopics { topics: vec![topic] });
    }

    /// Takes steps of three moves until nothing is left. New replicas catch up after each step.
    pub(super) fn reach(&mut self, goal: &Goal) {
        for _ in 0..200 {
            let plan = self.image.plan_moves(goal, Some(3), None).unwrap();
            assert!(plan.moves.len() <= 3);
            if plan.commands.is_empty() {
                return;
            }
            self.carry_out(plan.commands);
        }
        panic!("{goal:?} is never reached");
    }

    /// Runs commands, and lets all replicas on running brokers catch up.
    fn carry_out(&mut self, commands: Vec<Command>) {
        commands.into_iter().for_each(|command| drop(self.run(command)));
        for topic in self.image.clone().topics() {
            for (id, partition) in topic.numbered().filter(|(_, partition)| partition.leader != NO_LEADER) {
                let Partition { leader, leader_epoch, partition_epoch, replicas: mut isr, .. } = partition.clone();
                isr.retain(|id| self.image.broker(*id).is_some_and(|broker| !broker.fenced));
                if isr.iter().any(|id| !partition.isr.contains(id)) {
                    let change = AlterPartition { at: topic.at(id), leader_epoch, partition_epoch, isr };
                    self.alter(self.epoch(leader.get()), change).unwrap();
                }
            }
        }
    }

    /// Returns the numbers of replicas and of leaders that a broker has of a topic.
    pub(super) fn share(&self, topic: &str, broker: i32) -> (usize, usize) {
        let (all, id) = (self.image.topic(topic).unwrap().partitions.iter(), NodeId::new(broker));
        (all.clone().filter(|it| it.replicas.contains(&id)).count(), all.filter(|it| it.leader == id).count())
    }
}

#[test]
fn a_new_broker_gets_its_share_of_each_topic_when_no_broker_is_down() {
    let mut cluster = cluster(&[0; 3], 12, 3);
    cluster.create(2, 12, 1);
    cluster.fence(&[2]);
    assert!(!cluster.image.needs_spreading());
    cluster.join(4, 0);
    cluster.reach(&Goal::Spread);
    assert_eq!(cluster.share("t1", 4), (0, 0));
    cluster.unfence(2);
    cluster.reach(&Goal::Spread);
    assert_eq!((cluster.share("t1", 4).0, cluster.share("t2", 4)), (9, (3, 3)));
    assert!(cluster.share("t1", 4).1 >= 3 && !cluster.image.needs_spreading());
}

#[test]
fn a_drained_broker_stays_empty_until_the_drain_is_undone() {
    let mut cluster = cluster(&[0; 3], 12, 2);
    cluster.reach(&Goal::Drain(NodeId::new(3)));
    assert!(cluster.image.plan_moves(&Goal::Drain(NodeId::new(2)), None, None).is_err(), "one broker would remain");
    cluster.join(3, 0);
    cluster.join(4, 0);
    cluster.create(2, 12, 2);
    cluster.reach(&Goal::Spread);
    assert_eq!([cluster.share("t1", 3), cluster.share("t2", 3)], [(0, 0); 2]);
    cluster.reach(&Goal::Undrain(NodeId::new(3)));
    assert_eq!(cluster.share("t1", 3).0, 6);
}

#[test]
fn undoing_a_drain_cancels_its_moves_and_no_others() {
    let mut cluster = cluster(&[0; 4], 12, 2);
    let replicas = |cluster: &Cluster| Vec::from_iter((0..12).map(|index| cluster.partition(index).replicas.clone()));
    let step = |cluster: &mut Cluster, goal| {
        let plan = cluster.image.plan_moves(&goal, Some(100), None).unwrap();
        plan.commands.into_iter().for_each(|command| drop(cluster.run(command)));
        plan.moves.len()
    };
    let (drained, other) =
        (NodeId::new(3), (0..12).find(|at| !cluster.partition(*at).replicas.contains(&NodeId::new(3))));
    let other = other.unwrap();
    step(&mut cluster, Goal::Replicas("t1".into(), PartitionId::new(other), nodes(&[1, 2, 4])));
    let before = replicas(&cluster);
    assert_eq!(step(&mut cluster, Goal::Drain(drained)), 6);
    assert_eq!(step(&mut cluster, Goal::Undrain(drained)), 6);
    assert_eq!(replicas(&cluster), before);
    assert_eq!(Vec::from_iter((0..12).filter(|at| cluster.partition(*at).is_reassigned())), [other]);
    assert_eq!(cluster.image.topic("t1").unwrap().pinned.len(), 1, "a cancelled move pins nothing");
}

#[test]
fn replicas_that_a_person_chose_stay_even_against_an_earlier_plan() {
    let mut cluster = cluster(&[0; 2], 6, 1);
    cluster.join(3, 0);
    let earlier = cluster.image.plan_moves(&Goal::Spread, None, None).unwrap();
    cluster.reach(&Goal::Replicas("t1".into(), PartitionId::new(0), cluster.partition(0).target()));
    assert_eq!(cluster.image.topic("t1").unwrap().pinned.len(), 1, "also without a move");
    for index in 0..6 {
        cluster.reach(&Goal::Replicas("t1".into(), PartitionId::new(index), nodes(&[1, 2])));
    }
    earlier.commands.into_iter().for_each(|command| drop(cluster.run(command)));
    let assigned = NewTopic { id: TopicId::new(Uuid::from_u128(2)), ..new_topic(&[&[1], &[1], &[1]], BTreeMap::new()) };
    cluster.run(Command::CreateTopics { topics: vec![assigned] });
    cluster.reach(&Goal::Spread);
    assert_eq!([cluster.share("t1", 1), cluster.share("t1", 3), cluster.share("orders", 1)], [(6, 6), (0, 0), (3, 3)]);
    cluster.reach(&Goal::Rebalance { unpin: true });
    assert_eq!(cluster.share("t1", 3).0 + cluster.share("orders", 3).0, 5);
}

#[test]
fn replicas_of_unregistered_brokers_are_replaced_as_brokers_join() {
    let mut cluster = cluster(&[0; 3], 6, 3);
    nodes(&[2, 3]).into_iter().for_each(|id| drop(cluster.run(Command::UnregisterBroker { id })));
    for id in [4, 5] {
        cluster.join(id, 0);
        cluster.reach(&Goal::Spread);
        assert_eq!(cluster.share("t1", id).0, 6);
    }
    assert_eq!([1, 2, 3].map(|id| cluster.share("t1", id)), [(6, 2), (0, 0), (0, 0)]);
}

#[test]
fn a_partition_without_a_leader_fails_a_goal_after_the_others_have_moved() {
    let mut cluster = Cluster::new(4, &[&[1, 3], &[3, 4]], BTreeMap::new());
    cluster.fence(&[3, 4]);
    let drain = Goal::Drain(NodeId::new(3));
    for command in cluster.image.plan_moves(&drain, None, None).unwrap().commands {
        cluster.run(command);
    }
    assert_eq!(cluster.alter_isr(&[1, 2]).unwrap().replicas, nodes(&[1, 2]));
    cluster.run(Command::UnregisterBroker { id: NodeId::new(3) });
    for goal in [drain, Goal::Rebalance { unpin: false }] {
        let error = cluster.image.plan_moves(&goal, None, None).unwrap_err().to_string();
        assert!(error.contains("orders/1 has no leader"), "{error}");
    }
}

#[test]
fn a_slow_move_can_be_redirected() {
    let mut cluster = Cluster::new(3, &[&[1]], BTreeMap::new());
    cluster.reassign(Some(&[2]), false).unwrap();
    for goal in [Goal::Drain(NodeId::new(2)), Goal::Replicas("orders".into(), PartitionId::new(0), nodes(&[1]))] {
        assert_eq!(cluster.image.plan_moves(&goal, Some(1), None).unwrap().moves[0].after, nodes(&[1]));
    }
}

proptest! {
    #[test]
    fn goals_are_reached_with_the_right_number_of_replicas_in_as_many_racks(
        racks in prop::collection::vec(0_u8..3, 3..7), partitions in 1..20, before in 1_i16..4, after in 1_usize..4, rack in 0_u8..3,
    ) {
        let mut cluster = cluster(&racks, partitions, before);
        cluster.reach(&Goal::Factor("t1".into(), after));
        cluster.join(9, rack);
        cluster.reach(&Goal::Spread);
        let all = racks.iter().chain([&rack]).collect::<std::collections::BTreeSet<_>>().len();
        for partition in &cluster.image.topic("t1").unwrap().partitions {
            let used = partition.replicas.iter().map(|id| cluster.image.broker(*id).unwrap().rack());
            prop_assert_eq!((partition.replicas.len(), partition.isr.len()), (after, after));
            prop_assert!(used.collect::<std::collections::BTreeSet<_>>().len() >= after.min(all));
        }
    }
}

const CHANGELOG: &str = "__state.t1.count";

impl Cluster {
    fn create_changelog(&mut self, partitions: i32, factor: i16) {
        let (id, placement) = (TopicId::new(Uuid::from_u128(2)), Placement::Spread { partitions, factor, seed: 1 });
        let changelog = NewTopic { id, name: CHANGELOG.to_owned(), placement, ..new_topic(&[], BTreeMap::new()) };
        self.run(Command::CreateTopics { topics: vec![changelog] });
    }

    /// Moves the changelog as the controller does, until nothing is left.
    #[track_caller]
    fn move_changelog(&mut self) {
        // The new preferred leader can be elected when it has caught up.
        for _ in 0..2 {
            self.carry_out(self.image.plan_changelogs());
        }
        assert_eq!(self.image.plan_changelogs(), []);
    }

    /// Moves the changelog, and checks that it then has the replicas and the leaders of its topic.
    #[track_caller]
    fn settle_changelog(&mut self) {
        self.move_changelog();
        let layout = |topic| {
            let partitions = self.image.topic(topic).unwrap().partitions.iter();
            Vec::from_iter(partitions.map(|it| (it.leader, BTreeSet::from_iter(it.replicas.clone()))))
        };
        assert_eq!(layout(CHANGELOG), layout("t1"));
    }
}

#[test]
fn a_changelog_follows_the_replicas_and_the_leaders_of_its_topic() {
    let mut cluster = cluster(&[0; 4], 8, 2);
    cluster.create_changelog(8, 2);
    cluster.fence(&[4]);
    // This also checks that moves to a broker that is down are not proposed again and again.
    cluster.move_changelog();
    cluster.unfence(4);
    cluster.carry_out(Vec::new());
    cluster.settle_changelog();

    cluster.join(5, 0);
    let replicas = Goal::Replicas("t1".to_owned(), PartitionId::new(0), nodes(&[5, 2, 3]));
    let rebalance = Goal::Rebalance { unpin: true };
    for goal in
        [Goal::Spread, Goal::Factor("t1".to_owned(), 3), replicas, Goal::Drain(NodeId::new(1)), rebalance.clone()]
    {
        cluster.reach(&goal);
        cluster.settle_changelog();
    }
    assert_eq!(
        cluster.image.plan_moves(&rebalance, None, None).unwrap().commands,
        [],
        "the changelog has kept the balance"
    );
    cluster.fence(&[2]);
    cluster.settle_changelog();
    let refused = cluster.image.plan_moves(&Goal::Factor(CHANGELOG.to_owned(), 1), None, None).unwrap_err().to_string();
    assert!(refused.contains("has the replicas of t1"), "{refused}");
}

#[test]
fn at_most_fifty_partitions_of_changelogs_are_copied_at_a_time() {
    let mut cluster = cluster(&[0; 2], 60, 2);
    cluster.create_changelog(60, 1);
    for _ in 0..2 {
        cluster.image.plan_changelogs().into_iter().for_each(|command| drop(cluster.run(command)));
        let partitions = cluster.image.topic(CHANGELOG).unwrap().partitions.iter();
        assert_eq!(partitions.filter(|it| it.is_reassigned()).count(), 50);
    }
    cluster.carry_out(Vec::new());
    cluster.settle_changelog();
}

#[test]
fn a_changelog_with_more_partitions_than_its_topic_is_moved_like_any_topic() {
    let mut cluster = cluster(&[0; 3], 2, 3);
    cluster.create_changelog(4, 3);
    cluster.reach(&Goal::Factor(CHANGELOG.to_owned(), 2));
    assert_eq!(cluster.image.plan_changelogs(), []);
}

#[test]
fn only_a_rebalance_or_a_new_broker_raises_the_replicas_of_internal_topics() {
    let mut cluster = cluster(&[0], 1, 1);
    let names = [CONSUMER_OFFSETS, TRANSACTION_STATE, CONNECTOR_OFFSETS, PLUGIN_LOGS];
    for (number, name) in (2..).zip(names) {
        let (id, name) = (TopicId::new(Uuid::from_u128(number)), name.to_owned());
        let configs = config("min.insync.replicas", "1").into_iter().chain(config("cleanup.policy", "compact"));
        let topic = NewTopic { id, name, ..new_topic(&[&[1], &[1]], configs.collect()) };
        cluster.run(Command::CreateTopics { topics: vec![topic] });
    }
    let factors =
        InternalFactors { offsets: 4, transactions: 2, transactions_in_sync: 3, shares: 3, shares_in_sync: 2 };
    let reach = |cluster: &mut Cluster, goal: Goal| {
        for _ in 0..20 {
            let plan = cluster.image.plan_moves(&goal, Some(3), Some(&factors)).unwrap();
            cluster.carry_out(plan.commands);
        }
        let least = |name| cluster.image.topic(name).unwrap().partitions.iter().map(|it| it.isr.len()).min().unwrap();
        (names.map(least), least("t1"))
    };
    (2..=3).for_each(|id| cluster.join(id, 0));
    assert_eq!(reach(&mut cluster, Goal::Spread), ([3, 2, 3, 3], 1));
    assert!(!cluster.image.needs_spreading());
    assert_eq!(cluster.image.min_insync_replicas(cluster.image.topic(TRANSACTION_STATE).unwrap()), 2);
    assert_eq!(reach(&mut cluster, Goal::Factor(PLUGIN_LOGS.to_owned(), 2)).0, [3, 2, 3, 2]);
    assert_eq!(reach(&mut cluster, Goal::Rebalance { unpin: false }).0, [3, 2, 3, 3]);
}
