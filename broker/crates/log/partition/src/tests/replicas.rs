//! A partition with several replicas: each node has its own disk, and the test carries the records from leader to follower.

use super::*;
use millrace_metadata::{Assignment, BrokerEpoch, FollowerFetch, Role};
use millrace_model::LeaderEpoch;
use std::io::ErrorKind;

const LAG: Duration = Duration::from_secs(30);

/// The replicas of one partition, by node id − 1.
struct Cluster {
    image: Image,
    nodes: Vec<Replica>,
    epoch: i32,
}

struct Replica {
    disk: SimDisk,
    partitions: Partitions,
    handle: PartitionHandle,
}

impl Replica {
    async fn open(disk: SimDisk, id: NodeId, image: &Image) -> Self {
        let partitions = Bench::open(&disk, Arc::new(Stages(None)));
        let partitions = Partitions::new(id, partitions.options().clone(), Arc::new(Stages(None)));
        assert!(partitions.follow(&Arc::new(image.clone())).await);
        let topic = image.topics().next().unwrap();
        let handle = partitions.replica(topic.at(PartitionId::new(0))).unwrap();
        Self { disk, partitions, handle }
    }
}

impl Cluster {
    /// Creates a topic with one partition on this many nodes. The first one leads it.
    async fn new(nodes: i32, configs: &[(&str, &str)]) -> Self {
        let ids: Vec<_> = (1..=nodes).map(NodeId::new).collect();
        let mut commands: Vec<_> = ids.iter().map(|id| Command::RegisterBroker(broker(*id))).collect();
        commands.push(Command::CreateTopics {
            topics: vec![NewTopic {
                id: TopicId::new(uuid::Uuid::from_u128(7)),
                name: "replicated".to_owned(),
                placement: Placement::Assigned(BTreeMap::from([(PartitionId::new(0), ids.clone())])),
                config: configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
                attachments: Vec::new(),
            }],
        });
        let mut cluster = Self { image: Image::default(), nodes: Vec::new(), epoch: 0 };
        commands.into_iter().for_each(|command| cluster.apply(command));
        for id in ids {
            let disk = SimDisk::new(u64::try_from(id.get()).unwrap());
            disk.create_dir_all("/data".as_ref()).unwrap();
            cluster.nodes.push(Replica::open(disk, id, &cluster.image).await);
        }
        cluster
    }

    fn apply(&mut self, command: Command) {
        let (image, outcome) = self.image.apply(self.image.index() + 1, &command);
        outcome.unwrap();
        self.image = image;
    }

    fn broker(&self, node: i32) -> BrokerEpoch {
        self.image.broker(NodeId::new(node)).unwrap().broker_epoch()
    }

    fn replica(&self, node: i32) -> &PartitionHandle {
        &self.nodes[usize::try_from(node - 1).unwrap()].handle
    }

    /// Makes a node the leader, with these in-sync replicas.
    fn elect(&mut self, leader: i32, isr: &[i32]) {
        self.epoch += 1;
        self.assign(leader, isr);
    }

    fn assign(&self, leader: i32, isr: &[i32]) {
        for (index, Replica { handle, .. }) in (1..).zip(&self.nodes) {
            let leader = NodeId::new(leader);
            let before = handle.assignment();
            let assignment = Assignment {
                role: if leader == NodeId::new(index) { Role::Leader } else { Role::Follower { leader } },
                leader_epoch: LeaderEpoch::new(self.epoch),
                partition_epoch: before.partition_epoch + 1,
                isr: isr.iter().copied().map(NodeId::new).collect(),
                others: before.others.clone(),
                established: before.established,
                removing: before.removing.clone(),
            };
            let rules = Arc::clone(&handle.inner().rules());
            handle.inner().reconfigure(&rules, assignment);
        }
    }

    /// Lets a follower fetch once, as the fetcher does.
    async fn fetch(&self, node: i32) {
        let follower = self.replica(node);
        follower.flush_before_fetch().await.unwrap();
        let next = follower.next_fetch().unwrap();
        let leader = self.replica(next.leader.get());
        let reader = leader.reader();
        if next.last_epoch != LeaderEpoch::NONE {
            let (epoch, end) = leader.epoch_end(next.last_epoch);
            assert!(end >= Offset::ZERO, "the follower would remove its whole log");
            if epoch < next.last_epoch || end < next.offset {
                let partitions = &self.nodes[usize::try_from(node - 1).unwrap()].partitions;
                return follower.truncate(partitions, next.leader_epoch, (epoch, end)).await.unwrap();
            }
        }
        let follower_fetch = FollowerFetch {
            follower: self.broker(node),
            leader_epoch: next.leader_epoch,
            offset: next.offset,
            log_start: next.log_start,
        };
        leader.follower_fetched(follower_fetch);
        let read = reader.read(next.offset, reader.end_offset(), 1 << 20, true).unwrap();
        let state = LeaderState { leader_epoch: next.leader_epoch, high_watermark: leader.high_watermark() };
        follower.append_replicated(read.to_bytes().unwrap(), state).unwrap();
    }

    fn bytes(&self, node: i32) -> Bytes {
        let reader = self.replica(node).reader();
        reader.read(reader.start_offset(), reader.end_offset(), u32::MAX, true).unwrap().to_bytes().unwrap()
    }
}

fn broker(id: NodeId) -> BrokerRegistration {
    BrokerRegistration {
        id,
        host: "localhost".to_owned(),
        port: 9092,
        listeners: Default::default(),
        rack: None,
        incarnation: uuid::Uuid::from_u128(u128::try_from(id.get()).unwrap()),
        node_address: None,
        lost_unsynced: false,
    }
}

async fn append(handle: &PartitionHandle, value: &str) -> Appended {
    handle.append(batch(&[value], None), Origin::Client).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_record_is_committed_when_every_in_sync_replica_has_it() {
    let cluster = Cluster::new(3, &[]).await;
    let leader = cluster.replica(1);
    let appended = append(leader, "a").await;
    let committed = leader.committed(appended.last_offset.next(), appended.leader_epoch);
    let mut committed = std::pin::pin!(committed);
    assert!(futures::poll!(committed.as_mut()).is_pending());
    for node in [2, 3, 2] {
        cluster.fetch(node).await;
        assert!(futures::poll!(committed.as_mut()).is_pending());
        assert_eq!(leader.high_watermark(), Offset::ZERO);
    }
    cluster.fetch(3).await;
    committed.await.unwrap();
    assert_eq!(leader.high_watermark(), Offset::new(1));
    cluster.fetch(2).await;
    assert_eq!(cluster.replica(2).high_watermark(), Offset::new(1), "followers learn it with the next response");
    assert_eq!(cluster.bytes(2), cluster.bytes(1));
}

#[tokio::test(start_paused = true)]
async fn a_follower_takes_no_appends_and_a_new_leader_has_all_committed_records() {
    let mut cluster = Cluster::new(2, &[]).await;
    append(cluster.replica(1), "committed").await;
    cluster.fetch(2).await;
    cluster.fetch(2).await;
    let lost = append(cluster.replica(1), "not committed").await;
    let waiting = cluster.replica(1).clone();
    let waiting = tokio::spawn(async move { waiting.committed(lost.last_offset.next(), lost.leader_epoch).await });
    tokio::task::yield_now().await;
    let refused = cluster.replica(2).append(batch(&["x"], None), Origin::Client).await;
    assert!(matches!(refused, Err(AppendError::NotLeader)));

    cluster.elect(2, &[2]);
    assert!(matches!(waiting.await.unwrap(), Err(AppendError::NotLeader)), "its producer sends it to the new leader");
    let kept = append(cluster.replica(2), "kept").await;
    assert_eq!(kept.base_offset, Offset::new(1));
    assert_eq!(cluster.replica(2).high_watermark(), Offset::new(2));
    for _ in 0..3 {
        cluster.fetch(1).await;
    }
    assert_eq!(cluster.bytes(1), cluster.bytes(2));
}

#[tokio::test(start_paused = true)]
async fn the_in_sync_set_shrinks_by_lag_and_grows_again() {
    let cluster = Cluster::new(2, &[]).await;
    let leader = cluster.replica(1);
    append(leader, "a").await;
    assert_eq!(leader.in_sync_change(LAG, &cluster.image), None);
    tokio::time::sleep(LAG + Duration::from_millis(1)).await;
    assert_eq!(leader.in_sync_change(LAG, &cluster.image).unwrap().isr, [NodeId::new(1)]);
    cluster.assign(1, &[1]);
    leader.committed(Offset::new(1), leader.leader_epoch()).await.unwrap();
    cluster.fetch(2).await;
    assert_eq!(leader.in_sync_change(LAG, &cluster.image), None, "it does not have the record yet");
    cluster.fetch(2).await;
    assert!(leader.inner().options.join_requests.take().await.contains(&leader.id()));
    let mut fenced = cluster.image.clone();
    (fenced, _) = fenced.apply(100, &Command::FenceBrokers { brokers: vec![cluster.broker(2)] });
    assert_eq!(leader.in_sync_change(LAG, &fenced), None, "the controller would refuse it");
    assert_eq!(leader.in_sync_change(LAG, &cluster.image).unwrap().isr, [1, 2].map(NodeId::new));
}

#[tokio::test(start_paused = true)]
async fn a_follower_with_records_of_a_failed_leader_keeps_what_it_shares_with_the_new_one() {
    let mut cluster = Cluster::new(2, &[]).await;
    append(cluster.replica(1), "committed").await;
    cluster.fetch(2).await;
    cluster.elect(2, &[2]);
    append(cluster.replica(2), "lost").await;
    // The new leader has no record of its own epoch yet.
    cluster.elect(1, &[1]);
    cluster.fetch(2).await;
    assert_eq!(cluster.replica(2).reader().end_offset(), Offset::new(1));
    cluster.fetch(2).await;
    assert_eq!(cluster.bytes(2), cluster.bytes(1));
}

#[tokio::test(start_paused = true)]
async fn the_high_watermark_of_another_leader_acknowledges_nothing() {
    let mut cluster = Cluster::new(3, &[]).await;
    let lost = append(cluster.replica(1), "lost").await;
    cluster.elect(2, &[2, 3]);
    append(cluster.replica(2), "kept").await;
    for node in [1, 3, 1, 3, 1, 3] {
        cluster.fetch(node).await;
    }
    assert_eq!(cluster.replica(1).high_watermark(), Offset::new(1));
    assert!(!cluster.replica(1).is_committed(lost.last_offset.next(), lost.leader_epoch));
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_knows_when_its_high_watermark_may_be_that_of_the_past() {
    let mut cluster = Cluster::new(3, &[]).await;
    append(cluster.replica(1), "a").await;
    for node in [2, 3, 2, 3] {
        cluster.fetch(node).await;
        assert!(!cluster.replica(1).is_behind_former_leader());
    }
    append(cluster.replica(1), "b").await;
    cluster.fetch(2).await;
    cluster.elect(2, &[2, 3]);
    assert!(cluster.replica(2).awaits_first_commit());
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(cluster.replica(2).is_behind_former_leader() && !cluster.replica(2).awaits_first_commit());
    for _ in 0..2 {
        cluster.fetch(3).await;
    }
    assert!(!cluster.replica(2).is_behind_former_leader());
}

#[tokio::test(start_paused = true)]
async fn the_last_in_sync_replica_serves_all_its_records_after_a_restart() {
    let mut cluster = Cluster::new(2, &[]).await;
    append(cluster.replica(1), "a").await;
    cluster.apply(Command::FenceBrokers { brokers: vec![cluster.broker(2)] });
    let disk = cluster.nodes[0].disk.restart(Crash::Process);
    let restarted = Replica::open(disk, NodeId::new(1), &cluster.image).await;
    assert_eq!(restarted.handle.high_watermark(), Offset::new(1));
}

#[tokio::test(start_paused = true)]
async fn a_config_of_one_broker_does_not_lower_min_insync_replicas() {
    let mut cluster = Cluster::new(3, &[]).await;
    let set = |value: &str| BTreeMap::from([("min.insync.replicas".to_owned(), Some(value.to_owned()))]);
    cluster.apply(Command::SetClusterConfig { set: set("2"), replace: false });
    cluster.apply(Command::SetBrokerConfig { broker: NodeId::new(1), set: set("1"), replace: false });
    cluster.nodes[0].partitions.follow(&Arc::new(cluster.image.clone())).await;
    assert_eq!(cluster.replica(1).settings().min_insync_replicas, 2, "the controller counts on it");
}

#[tokio::test(start_paused = true)]
async fn too_few_in_sync_replicas_commit_nothing() {
    let cluster = Cluster::new(2, &[("min.insync.replicas", "2")]).await;
    let leader = cluster.replica(1);
    assert!(leader.has_enough_in_sync());
    cluster.assign(1, &[1]);
    assert!(!leader.has_enough_in_sync());
    append(leader, "a").await;
    assert_eq!(leader.high_watermark(), Offset::ZERO);
}

#[tokio::test(start_paused = true)]
async fn an_open_transaction_moves_with_the_leader() {
    let mut cluster = Cluster::new(2, &[]).await;
    let (id, epoch) = (ProducerId::new(9), ProducerEpoch::new(0));
    let transactional = |sequence: i32| {
        let mut builder = BatchBuilder::new().producer(id, epoch, sequence).transactional();
        builder.append(Timestamp::new(1000), None, Some(b"t"), HeaderSource::None).unwrap();
        builder.build().unwrap()
    };
    let Admission::Verify(guard) = cluster.replica(1).admission(id, epoch) else { panic!() };
    let condition = AppendCondition { guard: Some(guard), ..AppendCondition::default() };
    cluster.replica(1).append_with(transactional(0), Origin::Client, condition).await.unwrap();
    cluster.fetch(2).await;
    cluster.elect(2, &[2]);
    let leader = cluster.replica(2);
    assert_eq!(leader.admission(id, epoch), Admission::Open);
    assert_eq!(leader.last_stable_offset(), Offset::ZERO);
    leader.append(transactional(1), Origin::Client).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn what_a_former_leader_sends_is_not_appended() {
    let mut cluster = Cluster::new(3, &[]).await;
    append(cluster.replica(1), "a").await;
    let reader = cluster.replica(1).reader().clone();
    let records = reader.read(Offset::ZERO, Offset::new(1), 1 << 20, true).unwrap().to_bytes().unwrap();
    let state = |epoch| LeaderState { leader_epoch: LeaderEpoch::new(epoch), high_watermark: Offset::new(1) };
    cluster.elect(2, &[2, 3]);
    let refused = cluster.replica(3).append_replicated(records.clone(), state(0));
    assert!(matches!(refused, Err(ReplicaError::NotFollower { .. })), "{refused:?}");
    let mut damaged = records.to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    let refused = cluster.replica(3).append_replicated(damaged.into(), state(1));
    assert!(matches!(refused, Err(ReplicaError::Invalid { .. })), "{refused:?}");
    assert_eq!(cluster.replica(3).reader().end_offset(), Offset::ZERO);
}

#[tokio::test(start_paused = true)]
async fn no_recovery_point_vouches_for_what_comes_after_a_truncation() {
    let mut cluster = Cluster::new(2, &[]).await;
    append(cluster.replica(1), "kept").await;
    cluster.fetch(2).await;
    append(cluster.replica(1), "lost").await;
    let Replica { disk, partitions, handle } = &cluster.nodes[0];
    let disk = disk.clone();
    let recovery_point = || {
        let text = disk.read("/data/recovery-point-offset-checkpoint".as_ref(), 1000).unwrap();
        String::from_utf8(text).unwrap().split_whitespace().last().unwrap().to_owned()
    };
    handle.inner().flush_to(Offset::new(2)).await.unwrap();
    partitions.write_checkpoints(DirIndex::FIRST).unwrap();
    assert_eq!(recovery_point(), "2");
    cluster.elect(2, &[2]);
    append(cluster.replica(2), "new").await;
    cluster.fetch(1).await;
    assert_eq!((cluster.replica(1).reader().end_offset(), recovery_point()), (Offset::new(1), "1".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_write_its_disk_holds_up_others_until_it_leaves_the_in_sync_set() {
    let mut cluster = Cluster::new(2, &[]).await;
    append(cluster.replica(1), "a").await;
    let holds_up_others = async |node: usize| {
        let partitions = &cluster.nodes[node - 1].partitions;
        hold_up_others(partitions).await
    };
    cluster.nodes[0].disk.set_capacity(Some(0));
    assert!(!holds_up_others(1).await, "nothing was written");
    assert!(cluster.replica(1).append(batch(&["b"], None), Origin::Client).await.is_err());
    assert!(holds_up_others(1).await);
    cluster.assign(1, &[1]);
    assert!(!holds_up_others(1).await, "nobody else can lead");
    cluster.assign(1, &[1, 2]);
    cluster.nodes[0].disk.set_capacity(None);
    assert!(!holds_up_others(1).await);

    // A log whose sync has failed rejects writes.
    let disk = cluster.nodes[0].disk.clone();
    disk.set_hook(
        |operation| if operation.what == "sync" { Verdict::Fail(ErrorKind::Other) } else { Verdict::Proceed },
    );
    assert!(cluster.replica(1).inner().flush_to(Offset::new(1)).await.is_err());
    disk.clear_hook();
    assert!(holds_up_others(1).await);
    cluster.elect(2, &[2]);
    assert!(cluster.nodes[0].partitions.directories().await[0].is_writable());
    assert_eq!(cluster.replica(1).next_fetch(), None, "it would join the in-sync set again");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_open_a_log_holds_up_others_until_it_leaves_the_in_sync_set() {
    let mut cluster = Cluster::new(2, &[]).await;
    cluster.apply(Command::CreateTopics {
        topics: vec![NewTopic {
            id: TopicId::new(uuid::Uuid::from_u128(8)),
            name: "unopened".to_owned(),
            placement: Placement::Assigned(BTreeMap::from([(PartitionId::new(0), [1, 2].map(NodeId::new).to_vec())])),
            config: BTreeMap::new(),
            attachments: Vec::new(),
        }],
    });
    let partitions = cluster.nodes[0].partitions.clone();
    assert!(!hold_up_others(&partitions).await);
    cluster.nodes[0].disk.set_hook(|operation| match operation.what {
        "create dir" => Verdict::Fail(ErrorKind::PermissionDenied),
        _ => Verdict::Proceed,
    });
    assert!(!partitions.follow(&Arc::new(cluster.image.clone())).await);
    assert!(hold_up_others(&partitions).await);
    // The controller fences the broker.
    cluster.apply(Command::FenceBrokers { brokers: vec![cluster.broker(1)] });
    partitions.apply(&Arc::new(cluster.image.clone())).await;
    assert!(!hold_up_others(&partitions).await, "the broker may lead other partitions again");
}

#[tokio::test(start_paused = true)]
async fn a_follower_has_synced_what_flush_messages_requires_before_it_fetches_the_next_records() {
    for (configs, synced) in [(&[][..], 0), (&[("flush.messages", "2")], 2)] {
        let cluster = Cluster::new(2, configs).await;
        for _ in 0..3 {
            append(cluster.replica(1), "a").await;
            cluster.fetch(2).await;
        }
        assert_eq!(cluster.replica(1).high_watermark(), Offset::new(2));
        assert_eq!(cluster.replica(2).inner().flushed(), Offset::new(synced));
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_shows_committed_records_when_it_has_synced_them() {
    let mut cluster = Cluster::new(2, &[("flush.messages", "1"), ("min.insync.replicas", "1")]).await;
    cluster.elect(1, &[1]);
    append(cluster.replica(1), "a").await;
    cluster.fetch(2).await;
    let follower = cluster.replica(2);
    assert_eq!((follower.log_end().get(), follower.high_watermark().get()), (1, 0));
    follower.flush_before_fetch().await.unwrap();
    assert_eq!(follower.high_watermark().get(), 1, "the leader does not repeat its high watermark");
}

#[tokio::test(start_paused = true)]
async fn a_leader_syncs_for_as_long_as_it_is_the_only_replica_in_sync() {
    let cluster = Cluster::new(2, &[]).await;
    let leader = cluster.replica(1);
    let offsets = || (leader.high_watermark().get(), leader.inner().flushed().get());
    append(leader, "a").await;
    cluster.fetch(2).await;
    cluster.fetch(2).await;
    let waiting = append(leader, "b").await;
    assert_eq!(offsets(), (1, 0), "two replicas have the first record");

    cluster.assign(1, &[1]);
    assert_eq!(offsets(), (1, 0), "the second record is on one replica, and not on its disk");
    leader.committed(Offset::new(2), waiting.leader_epoch).await.unwrap();
    assert_eq!(offsets(), (2, 2));
    append(leader, "c").await;
    assert_eq!(offsets(), (3, 3));

    cluster.fetch(2).await;
    cluster.assign(1, &[1, 2]);
    append(leader, "d").await;
    cluster.fetch(2).await;
    cluster.fetch(2).await;
    assert_eq!(offsets(), (4, 3));
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_replaces_the_only_one_has_synced_what_it_reports_to_the_leader() {
    let cluster = Cluster::new(2, &[]).await;
    cluster.assign(1, &[1]);
    let follower = cluster.replica(2);
    let moving = Assignment { removing: vec![NodeId::new(1)], ..Assignment::clone(&follower.assignment()) };
    follower.inner().reconfigure(&Arc::clone(&follower.inner().rules()), moving);
    append(cluster.replica(1), "a").await;
    cluster.fetch(2).await;
    cluster.fetch(2).await;
    assert_eq!(follower.inner().flushed(), Offset::new(1));
}

#[tokio::test(start_paused = true)]
async fn a_follower_syncs_closed_segments() {
    let cluster = Cluster::new(2, &[("segment.bytes", "1048576")]).await;
    for _ in 0..3 {
        append(cluster.replica(1), &"x".repeat(500_000)).await;
        cluster.fetch(2).await;
    }
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(cluster.replica(2).inner().flushed(), Offset::new(3), "a power loss of the node costs little time");
}

/// The fetcher copies no partition of the same leader meanwhile.
#[tokio::test(start_paused = true)]
async fn a_truncation_does_not_wait_until_the_log_is_clean() {
    let configs = [("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.01"), ("segment.bytes", "1048576")];
    let mut cluster = Cluster::new(2, &configs).await;
    for _ in 0..30 {
        append(cluster.replica(1), &"x".repeat(100_000)).await;
        cluster.fetch(2).await;
    }
    cluster.fetch(2).await;
    append(cluster.replica(1), "lost").await;
    let options = CleanerOptions { enabled: true, backoff: DAY, bytes_per_second: Some(1000), rounds: <_>::default() };
    let partitions = cluster.nodes[0].partitions.clone();
    let round = tokio::spawn(async move { partitions.clean_one(&options, &crate::NoOtherReplicas).await });
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!round.is_finished());
    cluster.elect(2, &[2]);
    let began = tokio::time::Instant::now();
    cluster.fetch(1).await;
    assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
    assert!(!round.await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_was_verified_before_a_new_epoch_of_the_same_leader_is_sent_again() {
    let mut cluster = Cluster::new(2, &[]).await;
    let (id, epoch) = (ProducerId::new(9), ProducerEpoch::new(0));
    let mut builder = BatchBuilder::new().producer(id, epoch, 0).transactional();
    builder.append(Timestamp::new(1000), None, Some(b"t"), HeaderSource::None).unwrap();
    let (batch, leader) = (builder.build().unwrap(), cluster.replica(1).clone());
    let verified = || {
        let Admission::Verify(guard) = leader.admission(id, epoch) else { panic!() };
        AppendCondition { guard: Some(guard), ..AppendCondition::default() }
    };
    let before = verified();
    cluster.elect(1, &[1, 2]);
    let refused = leader.append_with(batch.clone(), Origin::Client, before).await;
    assert!(matches!(refused, Err(AppendError::NotLeader)), "{refused:?}");
    leader.append_with(batch, Origin::Client, verified()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_has_truncated_the_first_batch_of_a_producer_waits_for_it() {
    let mut cluster = Cluster::new(2, &[]).await;
    let first = cluster.replica(1).clone();
    let send = |values, sequence| first.append(batch(values, Some(sequence)), Origin::Client);
    append(&first, "committed").await;
    cluster.fetch(2).await;
    send(&["a", "b"], 0).await.unwrap();
    cluster.elect(2, &[2]);
    cluster.fetch(1).await;
    cluster.elect(1, &[1, 2]);
    let early = send(&["c"], 2).await;
    assert!(matches!(early, Err(AppendError::Overtaking { .. })), "{early:?}");
    assert_eq!(send(&["a", "b"], 0).await.unwrap().base_offset, Offset::new(1));
    send(&["c"], 2).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_starts_anew_does_not_wait_for_a_batch_that_it_has_refused() {
    let mut cluster = Cluster::new(2, &[]).await;
    let follower = cluster.replica(2).clone();
    follower.append(batch(&["a"], Some(0)), Origin::Client).await.unwrap_err();
    follower.restart_at(&cluster.nodes[1].partitions, follower.leader_epoch(), Offset::new(1)).await.unwrap();
    cluster.elect(2, &[2]);
    follower.append(batch(&["b"], Some(1)), Origin::Client).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_first_batch_that_is_refused_for_its_leader_epoch_is_not_overtaken() {
    let mut cluster = Cluster::new(2, &[]).await;
    let leader = cluster.replica(1).clone();
    let before = AppendCondition { epoch: Some(leader.leader_epoch()), ..AppendCondition::default() };
    cluster.elect(1, &[1, 2]);
    let refused = leader.append_with(batch(&["a"], Some(0)), Origin::Client, before).await;
    assert!(matches!(refused, Err(AppendError::NotLeader)), "{refused:?}");
    let early = leader.append(batch(&["b"], Some(1)), Origin::Client).await;
    assert!(matches!(early, Err(AppendError::Overtaking { .. })), "{early:?}");
}

#[tokio::test(start_paused = true)]
async fn a_follower_refuses_batches_whose_offset_or_epoch_is_too_large() {
    let cluster = Cluster::new(2, &[]).await;
    append(cluster.replica(1), "a").await;
    // The checksum covers neither the base offset nor the leader epoch.
    for last_byte in [7, 15] {
        let mut bytes = cluster.bytes(1).to_vec();
        bytes[last_byte] = 9;
        let leader = LeaderState { leader_epoch: LeaderEpoch::new(0), high_watermark: Offset::ZERO };
        assert!(matches!(
            cluster.replica(2).append_replicated(bytes.into(), leader),
            Err(ReplicaError::Invalid { .. })
        ));
    }
}

#[tokio::test(start_paused = true)]
async fn a_truncation_syncs_while_the_log_is_not_locked_and_counts_as_a_flush() {
    let mut cluster = Cluster::new(2, &[("segment.bytes", "1048576")]).await;
    let first = cluster.replica(1).clone();
    append(&first, "committed").await;
    cluster.fetch(2).await;
    for _ in 0..200 {
        append(&first, &"x".repeat(10_000)).await;
    }
    cluster.elect(2, &[2]);
    let operations = Arc::<Mutex<Vec<(&str, bool, bool)>>>::default();
    let (seen, inner) = (Arc::clone(&operations), Arc::clone(first.inner()));
    cluster.nodes[0].disk.set_hook(move |operation| {
        let is_log = operation.path.extension().is_some_and(|extension| extension == "log");
        if operation.what.starts_with("sync") || operation.what == "cut" && is_log {
            seen.lock().unwrap().push((operation.what, inner.is_locked(), inner.flusher.is_waiting(inner.flushed())));
        }
        Verdict::Proceed
    });
    cluster.fetch(1).await;
    cluster.nodes[0].disk.clear_hook();
    assert_eq!(first.log_end(), Offset::new(1));
    let made = operations.lock().unwrap().clone();
    assert!(made.iter().all(|(_, is_locked, _)| !is_locked), "{made:?}");
    let expected = ["sync dir", "cut", "sync"].map(|what| (what, false, true));
    assert!(made.windows(3).any(|three| three == expected), "{made:?}");
}

#[tokio::test(start_paused = true)]
async fn a_flush_that_has_waited_for_a_truncation_does_not_vouch_for_the_removed_offsets() {
    let mut cluster = Cluster::new(2, &[]).await;
    let first = cluster.replica(1).clone();
    append(&first, "committed").await;
    cluster.fetch(2).await;
    append(&first, "truncated").await;
    cluster.elect(2, &[2]);
    cluster.fetch(1).await;
    for _ in 0..2 {
        first.inner().flush_to(Offset::new(2)).await.unwrap();
    }
    assert_eq!([first.log_end(), first.inner().flushed()], [Offset::new(1); 2]);
}

#[tokio::test(start_paused = true)]
async fn records_are_committed_while_the_log_is_locked() {
    let cluster = Cluster::new(2, &[]).await;
    let leader = cluster.replica(1);
    let Appended { last_offset, leader_epoch, log_start, .. } = append(leader, "a").await;
    let _writer = leader.inner().lock();
    leader.follower_fetched(FollowerFetch {
        follower: cluster.broker(2),
        leader_epoch,
        offset: last_offset.next(),
        log_start,
    });
    assert_eq!([leader.high_watermark(), leader.last_stable_offset()], [last_offset.next(); 2]);
}

#[tokio::test(start_paused = true)]
async fn a_small_compressed_batch_cannot_claim_billions_of_offsets() {
    let cluster = Cluster::new(1, &[("compression.type", "gzip")]).await;
    append(cluster.replica(1), "a").await;
    let mut bytes = cluster.bytes(1).to_vec();
    // The last offset delta, the number of records, and the checksum.
    bytes[23..27].copy_from_slice(&(i32::MAX - 1).to_be_bytes());
    bytes[57..61].copy_from_slice(&i32::MAX.to_be_bytes());
    let checksum = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&checksum.to_be_bytes());
    let claiming = millrace_model::Batch::split_from(&mut bytes.into()).unwrap();
    assert!(cluster.replica(1).append(claiming, Origin::Client).await.is_err());
}

async fn hold_up_others(partitions: &Partitions) -> bool {
    let unusable = partitions.unusable(&partitions.directories().await).into_iter().map(|(_, it)| it);
    unusable.chain(partitions.on_full_disks().iter().map(|it| it.assignment())).any(|it| it.is_in_sync_with_others())
}

#[tokio::test(start_paused = true)]
async fn a_leader_stays_active_while_an_in_sync_follower_lacks_records() {
    let cluster = Cluster::new(2, &[]).await;
    let active = || super::idle::active_after_ticks(&cluster.nodes[0].partitions);
    assert_eq!(active(), 0);
    append(cluster.replica(1), "a").await;
    cluster.fetch(2).await;
    assert_eq!(active(), 1);
    cluster.fetch(2).await;
    assert_eq!(active(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_idle_follower_is_in_sync_for_as_long_as_its_session_fetches() {
    for (fetches, is_resumed) in [(true, false), (true, true), (false, false), (false, true)] {
        let cluster = Cluster::new(2, &[]).await;
        let (leader, changes) = (cluster.replica(1), Arc::<Changes>::default());
        cluster.fetch(2).await;
        let mut idle = Some(leader.wait_as_idle_follower(&changes));
        changes.fetched(NodeId::new(2), |_| idle = None);
        tokio::time::advance(2 * LAG).await;
        if fetches {
            changes.fetched(NodeId::new(2), |_| idle = None);
        }
        append(leader, "a").await;
        if is_resumed {
            changes.fetched(NodeId::new(2), |_| idle = None);
        }
        assert_eq!(idle.is_none(), is_resumed);
        assert_eq!(leader.in_sync_change(LAG, &cluster.image).is_none(), fetches, "resumed: {is_resumed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_keeps_held_records_until_its_leader_has_deleted_them() {
    let mut cluster = Cluster::new(2, &[("retention.ms", "1")]).await;
    let set = [("millrace.topics", "replicated"), (millrace_metadata::HOLD_RETENTION, "1000000")];
    let set = set.map(|(key, value)| (key.to_owned(), Some(value.to_owned()))).into();
    cluster.apply(Command::SetGroupConfig { group: "workers".to_owned(), set, replace: false });
    for node in &cluster.nodes {
        node.partitions.follow(&Arc::new(cluster.image.clone())).await;
    }
    let (leader, follower) = (cluster.replica(1), cluster.replica(2));
    append(leader, "a").await;
    cluster.fetch(2).await;
    cluster.fetch(2).await;
    let progress = leader.queue_progress("workers".into(), leader.id().topic);
    progress.set_finished(Offset::new(1));
    leader.apply_retention().await;
    follower.apply_retention().await;
    assert_eq!((leader.log_start(), follower.log_start()), (Offset::new(1), Offset::ZERO));
    assert!(cluster.nodes[1].partitions.follow_deletion(follower, leader.log_start()).await);
    follower.apply_retention().await;
    assert_eq!(follower.log_size(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_idle_follower_learns_that_retention_has_deleted_records() {
    let cluster = Cluster::new(2, &[("retention.ms", "1")]).await;
    let (leader, changes) = (cluster.replica(1), Arc::<Changes>::default());
    append(leader, "a").await;
    cluster.fetch(2).await;
    cluster.fetch(2).await;
    let _idle = leader.wait_as_idle_follower(&changes);
    leader.apply_retention().await;
    let mut changed = Vec::new();
    changes.fetched(NodeId::new(2), |at| changed.push(at));
    assert_eq!((leader.log_start(), changed), (Offset::new(1), vec![leader.id()]));
}

#[tokio::test(start_paused = true)]
async fn a_pause_stops_only_leaders_and_the_cut_of_a_new_leader_is_incomplete_until_it_has_committed_its_log() {
    let mut cluster = Cluster::new(2, &[]).await;
    append(cluster.replica(1), "a").await;
    let [first, second] = [0, 1].map(|node: usize| cluster.nodes[node].partitions.clone());
    let ((of_leader, _), (of_follower, cuts)) = (first.pause(LAG).unwrap(), second.pause(LAG).unwrap());
    assert!(cuts.is_empty());
    cluster.fetch(2).await;
    cluster.fetch(2).await;
    assert_eq!((cluster.replica(1).high_watermark().get(), cluster.replica(2).log_end().get()), (0, 1));
    assert!(of_leader.end());
    cluster.fetch(2).await;
    assert_eq!([1, 2].map(|node| cluster.replica(node).high_watermark().get()), [1, 1]);

    append(cluster.replica(1), "b").await;
    cluster.fetch(2).await;
    cluster.elect(2, &[2]);
    let states = || Vec::from_iter(second.cuts().iter().map(|cut| (cut.end.get(), cut.is_complete)));
    assert_eq!(states(), [(1, false)]);
    assert!(of_follower.end());
    cluster.replica(2).flush().await.unwrap();
    assert_eq!(states(), [(2, true)]);
}
