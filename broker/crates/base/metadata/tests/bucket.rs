//! Tests of the cluster's bucket and of the archives in it, through the commands of the state machine.

use millrace_metadata::*;
use millrace_model::{LeaderEpoch, NodeId, Offset, PartitionId, TopicId, TopicPartition};
use proptest::prelude::*;
use std::collections::BTreeMap;
use uuid::Uuid;

const TOPIC: TopicId = TopicId::new(Uuid::from_u128(7));
const AT: TopicPartition = TopicPartition { topic: TOPIC, partition: PartitionId::new(0) };

fn bucket(incarnation: u64, access: BucketAccess) -> BucketChange {
    BucketChange::Begin(ClusterBucket { url: "s3://b".to_owned(), incarnation, access })
}

fn store(version: u64, start: i64, end: i64) -> ArchiveStep {
    let part = PartName { incarnation: 1, version, index: 4, random: 5 };
    let manifest = ManifestRef { part, span: Span { position: 200, len: 30 } };
    let (start, end) = (Offset::new(start), Offset::new(end));
    ArchiveStep::Store { manifest, start, end, last_epoch: LeaderEpoch::new(0), bytes: 100 }
}

fn trim(start: i64, left: Option<(u64, u64)>) -> ArchiveStep {
    ArchiveStep::Trim { start: Offset::new(start), left }
}

fn change(step: ArchiveStep) -> ArchiveChange {
    ArchiveChange { at: AT, leader_epoch: LeaderEpoch::new(0), step }
}

/// One broker with one topic, and a bucket that it owns.
struct Cluster(Image);

impl Cluster {
    fn new() -> Self {
        let broker = BrokerRegistration {
            id: NodeId::new(1),
            host: "127.0.0.1".into(),
            port: 9092,
            listeners: Default::default(),
            rack: None,
            incarnation: Uuid::from_u128(1),
            node_address: None,
            lost_unsynced: false,
        };
        let topic = NewTopic {
            id: TOPIC,
            name: "orders".into(),
            placement: Placement::Spread { partitions: 1, factor: 1, seed: 0 },
            config: BTreeMap::new(),
            attachments: Vec::new(),
        };
        let mut cluster = Self(Image::default());
        cluster.run(&Command::Upgrade(MetadataVersion::OLDEST)).unwrap();
        cluster.run(&Command::RegisterBroker(broker)).unwrap();
        cluster.run(&Command::CreateTopics { topics: vec![topic] }).unwrap();
        cluster.run(&Command::Bucket(bucket(1, BucketAccess::Owner))).unwrap();
        cluster
    }

    fn run(&mut self, command: &Command) -> Result<Response, ApplyError> {
        let (next, response) = self.0.apply(self.0.index() + 1, command);
        self.0 = next;
        response
    }

    fn change_all(&mut self, changes: Vec<ArchiveChange>) -> Vec<Result<Archive, ApplyError>> {
        match self.run(&Command::Bucket(BucketChange::Archives(changes))) {
            Ok(Response::Archived(results)) => results,
            other => panic!("{other:?}"),
        }
    }

    /// Returns the version, the start, the end and the size of the archive, or `None` if the step is refused.
    fn step(&mut self, step: ArchiveStep) -> Option<(u64, i64, i64, u64)> {
        let before = self.0.archive(AT);
        let archive = self.change_all(vec![change(step)]).remove(0).ok();
        assert_eq!(self.0.archive(AT), archive.unwrap_or(before));
        archive.map(|it| (it.version, it.start.get(), it.end.get(), it.bytes))
    }

    fn set_tiered(&mut self, is_tiered: bool) {
        let set = [(REMOTE_STORAGE, is_tiered), ("remote.log.delete.on.disable", true)];
        let set = set.map(|(key, value)| (key.to_owned(), Some(value.to_string()))).into();
        self.run(&Command::SetTopicConfig { topic: TOPIC, set, replace: false }).unwrap();
    }
}

#[test]
fn a_part_counts_only_with_the_next_version_and_the_present_leader_epoch() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.step(store(1, 0, 10)), Some((1, 0, 10, 100)));
    for wrong in [store(1, 0, 20), store(3, 0, 20), store(2, 0, 9), store(2, 20, 20)] {
        assert_eq!(cluster.step(wrong), None, "{wrong:?}");
    }
    let next = change(store(2, 0, 20));
    let of_another_epoch = ArchiveChange { leader_epoch: LeaderEpoch::new(1), ..next };
    let of_no_partition = ArchiveChange { at: TopicPartition { partition: PartitionId::new(1), ..AT }, ..next };
    let results = cluster.change_all(vec![of_another_epoch, of_no_partition, next]);
    assert_eq!(Vec::from_iter(results.iter().map(Result::is_ok)), [false, false, true]);
    assert_eq!(cluster.step(store(3, 0, 20)), Some((3, 0, 20, 100)), "compacted parts have the same end");
}

#[test]
fn an_upload_that_began_before_a_trim_does_not_revert_it() {
    let mut cluster = Cluster::new();
    cluster.step(store(1, 0, 10));
    assert_eq!(cluster.step(trim(4, Some((1, 60)))), Some((1, 4, 10, 60)));
    assert_eq!(cluster.step(store(2, 0, 20)), Some((2, 4, 20, 100)));
    assert_eq!(cluster.step(trim(6, Some((1, 40)))), Some((2, 6, 20, 100)), "the size is that of another version");
    assert_eq!(cluster.step(trim(5, None)), Some((2, 6, 20, 100)));

    assert_eq!(cluster.step(trim(25, None)), Some((3, 25, 25, 0)));
    assert_eq!(cluster.0.archive(AT).manifest, None);
    assert_eq!(cluster.step(store(3, 6, 30)), None);
    assert_eq!(cluster.step(store(4, 25, 30)), Some((4, 25, 30, 100)));
}

#[test]
fn a_size_that_may_count_deleted_parts_is_stale_until_it_is_counted_for_the_present_archive() {
    let mut cluster = Cluster::new();
    for (step, bytes, is_stale) in [
        (store(1, 0, 10), 100, false),
        (trim(4, Some((1, 60))), 60, false),
        (store(2, 0, 20), 100, true),
        (trim(3, Some((2, 90))), 100, true),
        (trim(4, Some((1, 60))), 100, true),
        (trim(4, Some((2, 80))), 80, false),
        (trim(4, None), 80, false),
        (trim(6, Some((1, 40))), 80, true),
        (store(3, 6, 30), 100, false),
        (trim(7, None), 100, true),
        (trim(30, None), 0, false),
    ] {
        cluster.step(step).unwrap();
        let archive = cluster.0.archive(AT);
        assert_eq!((archive.bytes, archive.is_size_stale), (bytes, is_stale), "{step:?}");
    }
}

#[test]
fn history_follows_the_config_and_binds_the_cluster_to_its_bucket() {
    let mut cluster = Cluster::new();
    let (begin, end) =
        (ArchiveStep::BeginHistory { start: Offset::new(2) }, ArchiveStep::EndHistory { start: Offset::new(8) });
    cluster.step(store(1, 0, 10));
    assert_eq!(cluster.step(begin), None);
    cluster.set_tiered(true);
    assert_eq!(cluster.step(begin), Some((1, 2, 10, 100)));
    // By now, the start of a leader's log is only its local start.
    assert_eq!(cluster.step(ArchiveStep::BeginHistory { start: Offset::new(9) }), Some((1, 2, 10, 100)));
    assert_eq!(cluster.step(end), None);
    for other in [BucketChange::End, bucket(2, BucketAccess::Owner)] {
        let refusal = cluster.run(&Command::Bucket(other)).unwrap_err().to_string();
        assert!(refusal.contains("topic orders has records that may be only in the bucket s3://b"), "{refusal}");
    }

    cluster.set_tiered(false);
    assert!(cluster.0.archive(AT).has_history);
    assert_eq!(cluster.step(end), Some((1, 8, 10, 100)));
    cluster.run(&Command::Bucket(BucketChange::End)).unwrap();
    assert_eq!((cluster.0.bucket(), cluster.0.archives().count()), (None, 0));
    assert_eq!(cluster.step(trim(1, None)), None);
}

#[test]
fn a_fenced_cluster_names_no_part_but_still_deletes_records() {
    let mut cluster = Cluster::new();
    cluster.step(store(1, 0, 10));
    for (incarnation, owned) in [(2, Some(1)), (1, None)] {
        cluster.run(&Command::Bucket(BucketChange::Fence { incarnation })).unwrap();
        assert_eq!(cluster.0.owned_incarnation(), owned);
    }
    assert_eq!(cluster.step(store(2, 0, 20)), None);
    assert_eq!(cluster.step(trim(3, None)), Some((1, 3, 10, 100)));
    for other in [bucket(1, BucketAccess::Copy), bucket(2, BucketAccess::Owner)] {
        cluster.run(&Command::Bucket(other)).unwrap();
        assert_eq!(cluster.step(store(1, 0, 10)), None);
    }
}

#[test]
fn only_a_new_partition_is_restored_and_the_command_can_be_repeated() {
    let mut source = Cluster::new();
    source.step(store(1, 3, 10));
    let (archive, mut cluster) = (source.0.archive(AT), Cluster::new());
    for _ in 0..2 {
        assert_eq!(cluster.step(ArchiveStep::Restore(archive)), Some((1, 3, 10, 100)));
    }
    assert_eq!(cluster.step(ArchiveStep::Restore(Archive { end: Offset::new(20), ..archive })), None);
}

#[test]
fn a_deleted_topic_loses_its_archives_and_the_difference_shows_each_change() {
    let mut cluster = Cluster::new();
    let changed = |older: &Image, newer: &Image| {
        let mut all = Vec::new();
        newer.changed_archives(older, |at| all.push(at));
        all
    };
    let empty = cluster.0.clone();
    cluster.step(store(1, 0, 10));
    let stored = cluster.0.clone();
    cluster.step(trim(0, None));
    assert_eq!((changed(&empty, &stored), changed(&stored, &cluster.0)), (vec![AT], Vec::new()));
    cluster.run(&Command::DeleteTopics { topics: vec![TOPIC] }).unwrap();
    assert_eq!((changed(&stored, &cluster.0), cluster.0.archives().count()), (vec![AT], 0));
}

#[test]
fn the_stored_forms_of_commands_and_archives_stay_readable() {
    let manifest = serde_json::json!({
        "part": {"incarnation": 1, "version": 1, "index": 4, "random": 5}, "span": {"position": 200, "len": 30},
    });
    let at = serde_json::json!({"topic": "00000000-0000-0000-0000-000000000007", "partition": 0});
    let step =
        serde_json::json!({"store": {"manifest": manifest, "start": 0, "end": 10, "last-epoch": 0, "bytes": 100}});
    let frozen = serde_json::json!({"archives": [{"at": at, "leader-epoch": 0, "step": step}]});
    let mut cluster = Cluster::new();
    cluster.run(&Command::Bucket(serde_json::from_value(frozen).unwrap())).unwrap();

    let snapshot = serde_json::to_value(&cluster.0).unwrap();
    let archive = serde_json::json!({
        "version": 1, "start": 0, "end": 10, "last-epoch": 0, "bytes": 100, "manifest": manifest, "has-history": false,
    });
    assert_eq!(snapshot.get("archives"), Some(&serde_json::json!([[at, archive]])));
    assert_eq!(
        snapshot.get("bucket"),
        Some(&serde_json::json!({"url": "s3://b", "incarnation": 1, "access": "owner"}))
    );
    let read: Image = serde_json::from_str(&snapshot.to_string()).unwrap();
    assert_eq!((read.archive(AT), read.bucket()), (cluster.0.archive(AT), cluster.0.bucket()));
}

proptest! {
    #[test]
    fn an_archive_only_moves_forward(steps in prop::collection::vec((0..5_u8, 0..3_u64, -4..9_i64, -2..9_i64), 1..40)) {
        let mut cluster = Cluster::new();
        for (kind, version, start, end) in steps {
            let old = cluster.0.archive(AT);
            let (start, end) = (old.start.plus(start), old.end.plus(end));
            let step = match kind {
                0 | 1 => store(old.version + version, start.get(), end.get()),
                2 => trim(start.get(), Some((old.version + version, 10))),
                3 => ArchiveStep::BeginHistory { start },
                _ => ArchiveStep::EndHistory { start },
            };
            cluster.set_tiered(version > 0);
            cluster.step(step);
            let new = cluster.0.archive(AT);
            prop_assert!(old.start <= new.start && old.end <= new.end && new.start <= new.end);
            prop_assert_eq!(new.manifest.is_none(), new.start == new.end);
            prop_assert!(new.version > old.version || (new.manifest, new.end) == (old.manifest, old.end));
        }
    }
}

#[test]
fn a_late_part_of_the_former_process_of_a_sole_replica_does_not_count() {
    let mut cluster = Cluster::new();
    let registration = cluster.0.broker(NodeId::new(1)).unwrap().registration.clone();
    cluster.run(&Command::RegisterBroker(registration)).unwrap();
    let mut step = store(1, 0, 10);
    assert_eq!(cluster.step(step), None);
    if let ArchiveStep::Store { manifest, .. } = &mut step {
        manifest.part.index = cluster.0.index();
    }
    assert_eq!(cluster.step(step), Some((1, 0, 10, 100)), "the leader epoch is the same");
}

#[test]
fn a_read_replica_has_the_archives_of_its_original_under_a_larger_leader_epoch() {
    let (mut cluster, archive) = (Cluster::new(), Archive::EMPTY.trimmed(Offset::new(9), None));
    let step = ArchiveStep::Replicate { archive, source_epoch: LeaderEpoch::new(4) };
    assert!(cluster.change_all(vec![change(step)])[0].is_err());
    let (url, topic) = ("s3://other".to_owned(), "orders".to_owned());
    let source = MirrorSource { cluster: url, topic, id: TopicId::NIL, promoted: false, incarnation: Some(1) };
    cluster.run(&Command::SetMirror { topic: TOPIC, source: source.clone() }).unwrap();
    assert!(cluster.change_all(vec![change(trim(5, None))])[0].is_err());
    assert!(cluster.change_all(vec![change(step)])[0].is_ok());
    assert_eq!(cluster.0.partition(AT).unwrap().1.leader_epoch, LeaderEpoch::new(5));

    let set = [("cleanup.policy".to_owned(), Some("compact".to_owned()))].into();
    cluster.run(&Command::SetTopicConfig { topic: TOPIC, set, replace: false }).unwrap();

    // The cluster's own bucket has nothing of it.
    cluster.run(&Command::Bucket(BucketChange::End)).unwrap();
    assert_eq!((cluster.0.archive(AT), cluster.0.archives().count()), (Archive { has_history: true, ..archive }, 0));

    let source = MirrorSource { promoted: true, ..source };
    assert!(cluster.run(&Command::SetMirror { topic: TOPIC, source }).is_err());
    let topics = vec![NewPartitions { topic: TOPIC, total: 3, assignment: None, seed: 0 }];
    drop(cluster.run(&Command::CreatePartitions { topics }));
    cluster.run(&Command::Bucket(BucketChange::GrowReplica { topic: TOPIC, total: 2 })).unwrap();
    assert_eq!(cluster.0.topic_by_id(TOPIC).unwrap().partitions.len(), 2);
}
