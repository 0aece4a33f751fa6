//! Tests with one restore point in a simulated store.
//!
//! ```text
//! orders/0   part │ 0 1 │ 2 3 │   part │ 4 5 │ 6 7 │   pack 0 │ 8 9 │   pack 1 │ 10 11 │   starts at 3; 10 and 11 are in an open transaction
//! orders/1                                             pack 0 │ 0 1 │   pack 1 │ 2 3 │
//! ```

mod copies;
mod damage;
mod heads;

use super::pieces::{Piece, ranges};
use super::source::{choose_history, limit_parts};
use super::*;
use millrace_bucket::sim::{Faults, SimStore};
use millrace_bucket::{
    Chunk, Manifest, NoCounts, PackBuilder, PartBuilder, PartIndex, PartitionPoint, Stream, StreamId, TopicPoint, keys,
};
use millrace_config::bucket::BucketOptions;
use millrace_config::kafka_keys::BrokerKeys;
use millrace_metadata::{Archive, BrokerRegistration, Command, MetadataVersion, NewTopic, PartName, Placement, Span};
use millrace_model::batch::ASSIGNED_LEN;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{
    Batch, BatchBuilder, BatchHeader, LeaderEpoch, NodeId, Offload, PartitionId, ProducerEpoch, ProducerId,
    SystemClock, SystemRandom, TopicId, TopicPartition,
};
use millrace_storage::data_dir::{Checkpoint, DataDir, DataDirs};
use millrace_storage::io::Disk;
use millrace_storage::io::sim::{Crash, SimDisk};
use millrace_storage::{Log, LogConfig, LogState};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use uuid::Uuid;

const ORDERS: TopicId = TopicId::new(Uuid::from_u128(1));
const EPOCH: LeaderEpoch = LeaderEpoch::new(4);
const PRODUCER: ProducerId = ProducerId::new(7);
const STREAM: StreamId = StreamId { incarnation: 1, node: NodeId::new(1), epoch: 5, random: 9 };
const COMPONENT: &[u8] = b"a component";

#[derive(Debug)]
struct InPlace;

impl Offload for InPlace {
    fn run(&self, job: Box<dyn FnOnce() + Send>) {
        job();
    }
}

const fn at(partition: i32) -> TopicPartition {
    TopicPartition { topic: ORDERS, partition: PartitionId::new(partition) }
}

const fn part_name(version: u64) -> PartName {
    PartName { incarnation: 1, version, index: 5, random: 0 }
}

/// Returns a batch of two records.
fn batch(base: i64) -> Bytes {
    let mut builder = BatchBuilder::new();
    if base == 10 {
        builder = builder.producer(PRODUCER, ProducerEpoch::new(0), 0).transactional();
    }
    for offset in base..base + 2 {
        builder.append(Timestamp::new(1), None, Some(offset.to_string().as_bytes()), HeaderSource::None).unwrap();
    }
    let batch = builder.build().unwrap();
    let assigned = BatchHeader::assigned(Offset::new(base), batch.header().batch_length, EPOCH);
    [&assigned[..], &batch.bytes()[ASSIGNED_LEN..]].concat().into()
}

pub(super) fn image() -> Image {
    let broker = BrokerRegistration {
        id: NodeId::new(1),
        host: "localhost".to_owned(),
        port: 9092,
        listeners: BTreeMap::new(),
        rack: None,
        incarnation: Uuid::from_u128(1),
        node_address: None,
        lost_unsynced: false,
    };
    let (name, placement) = ("orders".to_owned(), Placement::Spread { partitions: 2, factor: 1, seed: 0 });
    let topics = vec![NewTopic { id: ORDERS, name, placement, config: BTreeMap::new(), attachments: Vec::new() }];
    let commands = vec![
        Command::Upgrade(MetadataVersion::OLDEST),
        Command::RegisterBroker(broker),
        Command::CreateTopics { topics },
    ];
    Image::default().apply(5, &Command::All(commands)).0
}

async fn write_parts(bucket: &Bucket) -> Archive {
    let (mut state, mut manifest, mut place) = (LogState::default(), Manifest::default(), None);
    for (version, start) in [(1, 0), (2, 4)] {
        let mut part = PartBuilder::new(Offset::new(start));
        for batch in [batch(start), batch(start + 2)] {
            state.apply(&batch).unwrap();
            part.push(batch, &[]).unwrap();
        }
        let name = (part_name(version), Timestamp::new(1));
        let built = part.finish(name, &state.encode(), (&manifest, place), Offset::ZERO).unwrap();
        bucket.create(&keys::part(at(0), name.0), built.pieces).await.unwrap();
        (manifest, place) = (built.manifest, Some(built.place));
    }
    let (end, bytes) = (Offset::new(8), manifest.bytes());
    Archive { version: 2, end, last_epoch: EPOCH, bytes, manifest: place, ..Archive::EMPTY }
}

async fn write_packs(bucket: &Bucket) -> Stream {
    // The first extent is of a former leadership, and the second is in a part by now.
    let extents = [vec![(1, 3, 0), (0, 4, 6), (0, 4, 8), (1, 4, 0)], vec![(0, 4, 10), (1, 4, 2)]];
    let mut packs = Vec::new();
    for (number, extents) in (0..).zip(extents) {
        let mut pack = PackBuilder::default();
        for (partition, epoch, start) in extents {
            let batches = if epoch == EPOCH.get() { batch(start) } else { batch(start + 100) };
            pack.push((at(partition), LeaderEpoch::new(epoch)), Offset::new(start), batches).unwrap();
        }
        let (pieces, written) = pack.finish(number).unwrap();
        bucket.create(&keys::pack(STREAM, number), pieces).await.unwrap();
        packs.push(written);
    }
    Stream { id: STREAM, packs, next: 2 }
}

fn seal(key: &str) -> Seal {
    Seal::new(&BucketOptions::directory(Path::new("/bucket"), key)).unwrap()
}

async fn backup() -> (Arc<SimStore>, Backup) {
    let store = SimStore::new(Arc::new(SystemRandom));
    let bucket = Bucket::new(Arc::<SimStore>::clone(&store), "sim://bucket", Arc::new(NoCounts));
    let (seal, hash) = (seal("0123456789abcdef0123456789abcdef"), ContentHash::of(COMPONENT));
    let (image_key, plugin_key) = (keys::image(1, 0), keys::plugin(1, 0, hash));
    for (key, plain) in [(&image_key, serde_json::to_vec(&image()).unwrap()), (&plugin_key, COMPONENT.to_vec())] {
        store.insert(key, seal.seal(key, &section::frame(&plain).unwrap(), &SystemRandom));
    }
    let partition = |start, end, archive| {
        let (start, end) = (Offset::new(start), Offset::new(end));
        PartitionPoint { start, stable: end.min(Offset::new(10)), end, leader_epoch: EPOCH, archive, stream: 0 }
    };
    let partitions = vec![partition(3, 12, write_parts(&bucket).await), partition(0, 4, Archive::EMPTY)];
    let point = Point {
        index: 5,
        topics: vec![TopicPoint { id: ORDERS, name: "orders".to_owned(), partitions }],
        streams: vec![write_packs(&bucket).await],
        plugins: vec![(hash, plugin_key.clone())],
        stale: Vec::new(),
        origin: None,
    };
    let reference = PointRef {
        number: 1,
        random: 0,
        incarnation: 1,
        time: Timestamp::new(1000),
        image: image_key,
        precedes_deletion: false,
    };
    store.insert(&reference.key(), section::encode(&point).unwrap());
    let head = Head {
        cluster_id: "old".to_owned(),
        incarnation: 1,
        random: 0,
        key_check: seal.key_check(&SystemRandom),
        points: vec![reference],
        plugins: BTreeMap::from([(plugin_key, None), ("plugins/later".to_owned(), None)]),
    };
    head.store(&bucket, None).await.unwrap();
    (store, Backup::new(bucket, seal))
}

async fn write_logs(backup: &Backup, disk: &SimDisk, download_bytes: u64) -> Result<WrittenLogs, RestoreError> {
    let loaded = backup.load(&backup.head().await?, PointChoice::Newest).await?;
    let target = LogTarget {
        dirs: Arc::new(DataDirs::open(Arc::new(disk.clone()), "/data".into(), &[]).unwrap()),
        disk: Arc::new(disk.clone()),
        clock: Arc::<SystemClock>::default(),
        offload: Arc::new(InPlace),
        keys: BrokerKeys::default(),
        download_bytes,
    };
    disk.sync_dir(Path::new("/")).unwrap();
    backup.write_logs(&loaded, &target).await
}

fn bases(batches: Bytes) -> Vec<i64> {
    Batch::all(batches).map(|batch| batch.unwrap().header().base_offset.get()).collect()
}

/// Returns the first offset of a log, the offsets of its batches, and its first unstable offset.
fn contents(disk: &SimDisk, partition: i32) -> (i64, Vec<i64>, Option<i64>) {
    let (dir, partition) = (DataDir::open(Arc::new(disk.clone()), "/data".into()).unwrap(), at(partition).partition);
    let (path, context) = (dir.partition_path("orders", partition), dir.context("orders", partition));
    let clock = Arc::<SystemClock>::default();
    let mut log = Log::open(Arc::new(disk.clone()), clock, path, LogConfig::default(), context).unwrap();
    let (start, end) = (log.start_offset(), log.end_offset());
    assert_eq!(dir.stored(Checkpoint::HighWatermark, "orders", partition), Some(end));
    let batches = log.reader().read(start, end, 1 << 20, true).unwrap().to_bytes().unwrap();
    (start.get(), bases(batches), log.first_unstable(end).map(Offset::get))
}

#[tokio::test(start_paused = true)]
async fn a_small_partition_is_downloaded_whole_and_a_large_one_gets_history_and_its_tail() {
    for (budget, first) in [(u64::MAX, (3, vec![2, 4, 6, 8, 10], Some(10))), (0, (8, vec![8, 10], Some(10)))] {
        let ((store, backup), disk) = (backup().await, SimDisk::new(0));
        let puts = store.counters().puts;
        store.set_faults(Faults { throttled: 20, ..Faults::default() });
        let written = write_logs(&backup, &disk, budget).await.unwrap();
        let archives = Vec::from_iter(written.archives.iter().map(|(_, it)| (it.start.get(), it.has_history)));
        assert_eq!(archives, [(3, budget == 0), (0, false)]);
        let disk = disk.restart(Crash::Power);
        assert_eq!([contents(&disk, 0), contents(&disk, 1)], [first, (0, vec![0, 2], None)]);
        assert_eq!(store.counters().puts, puts);
    }
}

#[tokio::test(start_paused = true)]
async fn a_check_names_each_object_that_is_missing_or_damaged() {
    let (store, backup) = backup().await;
    let faults = async |depth| backup.verify(PointChoice::Newest, depth).await.unwrap().faults;
    assert!(faults(Depth::Full).await.is_empty());
    for key in store.keys().into_iter().filter(|key| key != keys::HEAD) {
        let object = store.remove(&key).unwrap();
        assert!(faults(Depth::Quick).await.iter().any(|fault| fault.contains(&key)), "{key} is missing");
        store.insert(&key, object);
    }
    let (part, pack, size) = (keys::part(at(0), part_name(2)), keys::pack(STREAM, 1), batch(0).len());
    assert!(store.damage(&part, size + 3) && store.damage(&pack, 3));
    assert!(faults(Depth::Quick).await.is_empty());
    let found = Vec::from_iter(faults(Depth::Full).await);
    assert!(found.len() == 3 && found[0].contains(&pack) && found[1].contains(&part), "{found:?}");
    assert!(found[2].contains("from 10 to 11 of orders/0"), "a pack has a copy of the batch in the part: {found:?}");
    let stranger = Backup::new(backup.bucket.clone(), seal("fedcba9876543210fedcba9876543210"));
    assert!(matches!(stranger.verify(PointChoice::Newest, Depth::Quick).await, Err(RestoreError::WrongKey(_))));
}

#[tokio::test(start_paused = true)]
async fn a_take_over_fences_the_owner_and_can_be_repeated() {
    let (_, backup) = backup().await;
    let (old, version) = Head::load(&backup.bucket).await.unwrap().unwrap();
    assert!(backup.take_over(PointChoice::Number(9), "new", &SystemRandom).await.is_err());
    assert_eq!(backup.head().await.unwrap(), old, "a wrong number changes nothing");
    for (cluster, expected) in [("new", 2), ("newer", 3)] {
        let (incarnation, chosen) = backup.take_over(PointChoice::Number(1), cluster, &SystemRandom).await.unwrap();
        let head = backup.head().await.unwrap();
        assert_eq!((incarnation, head.incarnation, head.cluster_id.as_str()), (expected, expected, cluster));
        let first = backup.load(&head, PointChoice::Newest).await.unwrap();
        assert_eq!((first.reference.number, first.reference.incarnation), (expected, expected));
        assert_eq!(Point { origin: None, ..first.point }, chosen.point);
        assert_eq!(Vec::from_iter(head.plugins.into_values()), [None, Some(1)]);
    }
    assert!(Head { random: 1, ..old }.store(&backup.bucket, Some(version)).await.unwrap_err().is_conflict());
}

#[test]
fn a_time_chooses_the_last_state_that_is_not_after_it() {
    let point = |number, ms| PointRef {
        number,
        random: 0,
        incarnation: 1,
        time: Timestamp::new(ms),
        image: String::new(),
        precedes_deletion: false,
    };
    // The fourth is the first point of a take-over, which has chosen the first.
    let points = [point(1, 100), point(2, 200), point(3, 300), point(4, 100)];
    let chosen = |choice: PointChoice| choice.select(&points, "url").ok().map(|it| it.number);
    assert_eq!([99, 100, 250].map(|ms| chosen(PointChoice::Time(Timestamp::new(ms)))), [None, Some(4), Some(2)]);
    assert_eq!(
        [PointChoice::Newest, PointChoice::Number(3), PointChoice::Number(5)].map(chosen),
        [Some(4), Some(3), None]
    );
}

#[test]
fn pieces_that_are_near_each_other_in_one_object_share_a_request() {
    let piece = |(key, kib): (&str, u64)| {
        let span = Span { position: kib << 10, len: 100 << 10 };
        let chunk = Chunk { end: Offset::ZERO, span, max_timestamp: Timestamp::NONE, crc: 0 };
        Piece { source: 0, key: key.into(), chunk, from: Offset::ZERO, upto: Offset::ZERO }
    };
    let places =
        [("a", 0), ("a", 100), ("a", 700), ("a", 1400), ("b", 0), ("b", 600), ("b", 1200), ("b", 1800), ("b", 2000)];
    assert_eq!(Vec::from_iter(ranges(places.map(piece).to_vec()).iter().map(Vec::len)), [3, 1, 4, 1]);
}

#[tokio::test(start_paused = true)]
async fn the_budget_of_a_download_goes_to_the_smallest_partitions_and_limits_no_compacted_one() {
    let (_, backup) = backup().await;
    let loaded = backup.load(&backup.head().await.unwrap(), PointChoice::Newest).await.unwrap();
    let model = Source::of_point(&loaded.point).remove(0);
    let source = |(partition, bytes, has_history)| Source {
        at: at(partition),
        archive: Archive { bytes, has_history, ..model.archive },
        ..model.clone()
    };
    let mut sources = [(0, 70, false), (1, 1000, false), (2, 40, false), (3, 50, false), (4, 20, true)].map(source);
    choose_history(&mut sources, |source| source.at == at(1), 100);
    assert_eq!(sources.map(|source| source.archive.has_history), [true, false, false, false, true]);
}

#[tokio::test(start_paused = true)]
async fn a_partition_of_many_small_parts_gets_history_although_its_bytes_fit_the_budget() {
    let (_, backup) = backup().await;
    for (budget, has_history) in [(64 << 10, true), (128 << 10, false)] {
        let disk = SimDisk::new(0);
        let written = write_logs(&backup, &disk, budget).await.unwrap();
        assert_eq!(written.archives[0].1.has_history, has_history);
        assert_eq!(contents(&disk.restart(Crash::Power), 0).0, if has_history { 8 } else { 3 });
    }
    let loaded = backup.load(&backup.head().await.unwrap(), PointChoice::Newest).await.unwrap();
    let model = Source::of_point(&loaded.point).remove(0);
    let mut sources = [0, 1, 2, 3].map(|partition| Source { at: at(partition), ..model.clone() });
    limit_parts(&mut sources, [3, 900, 2, 2].into_iter(), |source| source.at == at(1), 5 << 16);
    assert_eq!(sources.map(|source| source.archive.has_history), [true, false, false, false]);
}

#[tokio::test(start_paused = true)]
async fn a_history_is_listed_with_one_request_however_many_parts_it_has() {
    let (store, bucket) = crate::testing::simulated_bucket();
    let archive = Archive { has_history: true, ..crate::testing::long_archive(&bucket, at(0), 600).await };
    let source =
        Source { at: at(0), topic: "orders".into(), archive, end: archive.end, leader_epoch: EPOCH, stream: 0 };
    let (backup, gets) = (Backup::new(bucket, seal("0123456789abcdef0123456789abcdef")), store.counters().gets);
    let parts = backup.needed_parts(&source).await.unwrap();
    assert_eq!((parts.len(), parts[0].end, store.counters().gets - gets), (1, archive.end, 1));
    let end = archive.end.next();
    let longer = Source { archive: Archive { end, ..archive }, end, ..source };
    assert!(matches!(backup.needed_parts(&longer).await, Err(RestoreError::Gap { .. })));
}

#[tokio::test]
async fn a_component_is_found_by_its_hash() {
    let (_, backup) = backup().await;
    let find = |hash| Backup::find_component(backup.bucket.clone(), backup.seal.clone(), hash);
    assert_eq!(find(ContentHash::of(COMPONENT)).await.unwrap().as_deref(), Some(COMPONENT));
    assert!(find(ContentHash::of(b"another")).await.unwrap().is_none());
}
