//! Tests of the adoption of data directories as Kafka leaves them, on a simulated disk. No record may be lost, and
//! every topic must be created.

use super::kafka::{KAFKA_METADATA_DIR, KafkaMetadata};
use super::kraft::{BROKER, TOPIC};
use super::survey::Found;
use super::{in_chunks, put_in_order};
use crate::base::{Seams, StartError};
use crate::dirs::joining;
use millrace_cluster::{NodeRequests, NodeServices, StartProgress};
use millrace_config::HostPort;
use millrace_files::{NodeOptions, Overrides};
use millrace_metadata::{Command, Image, NewTopic, Placement};
use millrace_model::record::encode::HeaderSource;
use millrace_model::{
    BatchBuilder, LeaderEpoch, NodeId, Offload, Offset, PartitionId, Random, SystemClock, Timestamp, TopicId,
};
use millrace_peer::NoDial;
use millrace_plugin_host::{CallerThread, Compiler, Interruption};
use millrace_storage::data_dir::{DataDir, DataDirs, encode_uuid};
use millrace_storage::io::sim::{Crash, SimDisk};
use millrace_storage::io::{Disk, Open};
use millrace_storage::{Log, LogConfig};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use uuid::Uuid;

const DATA: &str = "/data";
const RECORDS: i64 = 30;

#[derive(Debug)]
struct InPlace;

impl Offload for InPlace {
    fn run(&self, job: Box<dyn FnOnce() + Send>) {
        job();
    }
}

#[derive(Debug)]
struct Counting(AtomicU64);

impl Random for Counting {
    fn fill(&self, into: &mut [u8]) {
        for byte in into {
            *byte = u8::try_from(self.0.fetch_add(1, Ordering::Relaxed) % 251).unwrap();
        }
    }
}

fn id(number: u128) -> TopicId {
    TopicId::new(Uuid::from_u128(number))
}

/// Records of Kafka's metadata log, in the format of `kraft.rs`.
mod record {
    use super::*;

    fn text(text: &str) -> Vec<u8> {
        let mut bytes = vec![u8::try_from(text.len() + 1).unwrap()];
        bytes.extend(text.bytes());
        bytes
    }

    pub fn topic(name: &str, number: u128) -> Vec<u8> {
        [&[1, 2, 0][..], &text(name), id(number).get().as_bytes(), &[0]].concat()
    }

    pub fn removed(number: u128) -> Vec<u8> {
        [&[1, 9, 0][..], id(number).get().as_bytes(), &[0]].concat()
    }

    pub fn partition(number: u128, partition: i32, epoch: i32) -> Vec<u8> {
        let one = [2, 0, 0, 0, 1];
        let (front, ids) = ([1, 3, 2], id(number));
        [
            &front[..],
            &partition.to_be_bytes(),
            ids.get().as_bytes(),
            &one,
            &one,
            &[1, 1],
            &1_i32.to_be_bytes(),
            &epoch.to_be_bytes(),
            &0_i32.to_be_bytes(),
            &[1, 0],
        ]
        .concat()
    }

    pub fn config(of: i8, name: &str, key: &str, value: Option<&str>) -> Vec<u8> {
        let value = value.map_or_else(|| vec![0], text);
        [&[1, 4, 0, of.cast_unsigned()][..], &text(name), &text(key), &value, &[0]].concat()
    }

    pub fn producer_ids(next: i64) -> Vec<u8> {
        [&[1, 15, 0][..], &[0; 12], &next.to_be_bytes(), &[0]].concat()
    }

    pub fn bare(kind: u8) -> Vec<u8> {
        vec![1, kind, 0, 0]
    }
}

fn batch(from: i64, values: &[Vec<u8>]) -> Vec<u8> {
    let mut builder = BatchBuilder::new().base_offset(Offset::new(from));
    for value in values {
        builder.append(Timestamp::new(0), None, Some(value), HeaderSource::Pairs(&[])).unwrap();
    }
    builder.build().unwrap().into_bytes().to_vec()
}

fn write(disk: &SimDisk, path: impl AsRef<Path>, bytes: &[u8]) {
    let path = Path::new(DATA).join(path);
    disk.create_dir_all(path.parent().unwrap()).unwrap();
    disk.replace_synced(&path, bytes).unwrap();
}

fn settle(disk: &SimDisk, path: &Path) {
    for name in disk.list(path).unwrap() {
        let path = path.join(name);
        match disk.stat(&path).unwrap().is_dir {
            true => settle(disk, &path),
            false => disk.open(&path, Open::Write).unwrap().sync_data().unwrap(),
        }
    }
    disk.sync_dir(path).unwrap();
}

/// A topic in the directory: name, id and number of partitions.
type There = (&'static str, u128, i32);

/// Creates a data directory with these topics. Each partition has [`RECORDS`] records of leader epoch 2.
fn kafka(seed: u64, topics: &[There], metadata: &[Vec<u8>]) -> SimDisk {
    let disk = SimDisk::new(seed);
    let directory = encode_uuid(id(99));
    write(
        &disk,
        "meta.properties",
        format!("version=1\nnode.id=1\ncluster.id=abc\ndirectory.id={directory}\n").as_bytes(),
    );
    let dir = DataDir::open(Arc::new(disk.clone()), DATA.into()).unwrap();
    for (name, number, partitions) in topics {
        for partition in 0..*partitions {
            let (path, context) = dir.create_partition(name, PartitionId::new(partition), id(*number)).unwrap();
            let clock = Arc::<SystemClock>::default();
            let mut log = Log::open(Arc::new(disk.clone()), clock, path, LogConfig::default(), context).unwrap();
            for _ in 0..3 {
                let mut builder = BatchBuilder::new();
                for value in 0..RECORDS / 3 {
                    let value = value.to_string().into_bytes();
                    builder.append(Timestamp::new(1), Some(b"k"), Some(&value), HeaderSource::Pairs(&[])).unwrap();
                }
                log.append(&[builder.build().unwrap()], LeaderEpoch::new(2)).unwrap();
            }
            log.close().unwrap();
        }
    }
    // Kafka does not have these files.
    for path in disk.files().iter().filter(|path| path.to_string_lossy().contains("/topic-id-")) {
        disk.remove_file(path).unwrap();
    }
    if !metadata.is_empty() {
        write(&disk, format!("{KAFKA_METADATA_DIR}/{:020}.log", 0), &batch(0, metadata));
        write(
            &disk,
            format!("{KAFKA_METADATA_DIR}/partition.metadata"),
            b"version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAAQ",
        );
    }
    write(&disk, "cleaner-offset-checkpoint", b"");
    settle(&disk, Path::new("/"));
    disk
}

/// The result of a start: the image, and the end offset of each partition.
type Started = (Arc<Image>, BTreeMap<String, i64>);

/// Starts the parts of a node that use the data directory, and proposes these commands.
fn start(disk: &SimDisk, commands: Vec<Command>) -> Result<Started, StartError> {
    let overrides = Overrides { data_dir: Some(DATA.into()), ..Overrides::default() };
    let options = NodeOptions::from_text(None, &overrides).unwrap();
    let seams = Seams {
        clock: Arc::<SystemClock>::default(),
        random: Arc::new(Counting(AtomicU64::new(7))),
        disk: Arc::new(disk.clone()),
        offload: Arc::new(InPlace),
        dial: Arc::new(NoDial),
        guests: Arc::new(CallerThread),
        few_logs: usize::MAX,
        memory: 8 << 30,
        interruption: Interruption::Fuel { per_millisecond: 1000 },
        compiler: Compiler::InProcess,
        compiled_plugins: None,
        progress: StartProgress::default(),
        sandbox: None,
        store: None,
        warehouse: None,
        builtins: millrace_builtins::builtins(),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let mut dirs = DataDirs::open(Arc::new(disk.clone()), DATA.into(), &[])?;
        let address = HostPort { host: "localhost".to_owned(), port: 9092 };
        let requests = NodeRequests::new(options.node_id, NodeServices::default());
        let cluster = joining::join(&mut dirs, &options, &seams, vec![address], requests).await?;
        let dir = dirs.first_mut();
        put_in_order(dir, &cluster.image())?;
        let mut ends = BTreeMap::new();
        for topic in cluster.image().topics() {
            for (partition, _) in topic.numbered() {
                let (path, context) = dir.create_partition(&topic.name, partition, topic.id)?;
                let clock = Arc::<SystemClock>::default();
                let log = Log::open(Arc::new(disk.clone()), clock, path, LogConfig::default(), context)?;
                ends.insert(format!("{}-{partition}", topic.name), log.end_offset().get());
            }
        }
        dir.mark_recovered()?;
        for command in commands {
            cluster.propose(command).await.unwrap();
        }
        let image = cluster.image();
        cluster.shutdown().await;
        Ok((image, ends))
    })
}

fn named(disk: &SimDisk, suffix: &str) -> Vec<PathBuf> {
    let names = disk.list(Path::new(DATA)).unwrap();
    names.into_iter().filter(|name| name.ends_with(suffix)).map(|name| Path::new(DATA).join(name)).collect()
}

fn holds_records(disk: &SimDisk, path: &Path) -> bool {
    disk.read(&path.join(format!("{:020}.log", 0)), 1 << 20).is_ok_and(|bytes| bytes.len() > 200)
}

const TOPICS: [There; 5] = [("orders", 1, 2), ("forever", 2, 1), ("compacted", 3, 1), ("a.b", 4, 1), ("a_b", 5, 1)];

fn metadata() -> Vec<Vec<u8>> {
    let mut records: Vec<_> = TOPICS.iter().map(|(name, number, _)| record::topic(name, *number)).collect();
    for (_, number, partitions) in TOPICS {
        records.extend((0..partitions).map(|partition| record::partition(number, partition, 5)));
    }
    records.extend([
        record::config(TOPIC, "forever", "retention.ms", Some("-1")),
        record::config(TOPIC, "forever", "no.such.key", Some("x")),
        record::config(TOPIC, "compacted", "cleanup.policy", Some("compact")),
        record::config(BROKER, "", "min.insync.replicas", Some("2")),
        record::config(BROKER, "1", "log.retention.ms", Some("5000")),
        record::producer_ids(1000),
    ]);
    records
}

fn check_all(disk: &SimDisk, (image, ends): &Started, what: &str) {
    for (name, number, partitions) in &TOPICS[..3] {
        let topic = image.topic(name).unwrap_or_else(|| panic!("{what}: {name} was not adopted"));
        assert_eq!((topic.id, topic.partitions.len()), (id(*number), usize::try_from(*partitions).unwrap()), "{what}");
        // After a power loss that follows the first registration, another leadership begins.
        assert!(topic.partitions.iter().all(|one| (6..=7).contains(&one.leader_epoch.get())), "{what}");
    }
    assert_eq!(image.topic_count(), 4, "{what}");
    assert!(ends.len() == 5 && ends.values().all(|end| *end == RECORDS), "{what}: {ends:?}");
    let stray = named(disk, "-stray");
    assert!(stray.len() == 1 && holds_records(disk, &stray[0]), "{what}: {stray:?}");
    let config = |topic: &str| image.topic(topic).unwrap().config.clone();
    let one = |key: &str, value: &str| BTreeMap::from([(key.to_owned(), value.to_owned())]);
    assert_eq!(config("orders"), BTreeMap::new(), "{what}");
    assert_eq!(config("forever"), one("retention.ms", "-1"), "{what}");
    assert_eq!(config("compacted"), one("cleanup.policy", "compact"), "{what}");
    assert_eq!(image.cluster_config(), &one("min.insync.replicas", "2"), "{what}");
    assert_eq!(image.broker_config(NodeId::new(1)), Some(&one("log.retention.ms", "5000")), "{what}");
    assert_eq!(image.next_producer_id().get(), 1000, "{what}");
    assert_eq!(image.cluster_id(), Some("abc"), "{what}");
}

#[test]
fn wherever_the_first_start_dies_everything_is_adopted_in_the_end() {
    let disk = kafka(0, &TOPICS, &metadata());
    let first = disk.operations();
    let started = start(&disk, Vec::new()).unwrap();
    let last = disk.operations();
    check_all(&disk, &started, "without a crash");
    assert!(last - first > 20, "{first} to {last}");
    for crash in [Crash::Process, Crash::Power] {
        for number in first..last {
            let disk = kafka(number, &TOPICS, &metadata());
            assert_eq!(disk.operations(), first);
            disk.crash_at(number);
            let died = start(&disk, Vec::new());
            assert!(disk.is_crashed() || died.is_ok());
            let disk = disk.restart(crash);
            let what = format!("{crash:?} at operation {number} of {first} to {last}");
            let started = start(&disk, Vec::new()).unwrap_or_else(|error| panic!("{what}: {error}"));
            check_all(&disk, &started, &what);
            assert!(named(&disk, "-delete").is_empty(), "{what}");
            let again = start(&disk.restart(crash), Vec::new()).unwrap();
            assert_eq!(again.1, started.1, "{what}");
        }
    }
}

#[test]
fn only_what_this_cluster_deleted_is_removed() {
    let disk = kafka(0, &TOPICS[..3], &[]);
    start(&disk, vec![Command::DeleteTopics { topics: vec![id(1)] }]).unwrap();
    // The deleted topic still has its directories, as after a crash. These directories are copies from another cluster.
    let other = kafka(1, &[("guest", 7, 1), ("forever", 8, 2)], &[]);
    for (from, to) in [("guest-0", "guest-0"), ("forever-1", "forever-1"), ("forever-0", "compacted-0")] {
        for name in other.list(&Path::new(DATA).join(from)).unwrap() {
            let bytes = other.read(&Path::new(DATA).join(from).join(&name), 1 << 20).unwrap();
            write(&disk, Path::new(to).join(&name), &bytes);
        }
    }
    write(&disk, format!("compacted-0/topic-id-{}", encode_uuid(id(8))), b"");
    write(&disk, "notes-2024/draft", b"of somebody");
    let (image, ends) = start(&disk, Vec::new()).unwrap();
    assert_eq!(ends, BTreeMap::from([("compacted-0".to_owned(), 0), ("forever-0".to_owned(), RECORDS)]));
    assert_eq!(image.topic_count(), 2);
    let names = disk.list(Path::new(DATA)).unwrap();
    assert!(!names.iter().any(|name| name.starts_with("orders")), "{names:?}");
    let stray = named(&disk, "-stray");
    assert_eq!(stray.len(), 3, "{stray:?}");
    assert!(stray.iter().all(|path| holds_records(&disk, path)), "{stray:?}");
    assert!(names.contains(&"notes-2024".to_owned()));
}

#[test]
fn topics_come_back_without_rules_that_delete_where_the_clusters_facts_are_lost() {
    let disk = kafka(0, &TOPICS[..3], &metadata());
    let (image, _) = start(&disk, Vec::new()).unwrap();
    assert!(image.topic("orders").unwrap().config.is_empty());
    disk.remove_dir_all(&Path::new(DATA).join("cluster")).unwrap();
    let (image, ends) = start(&disk, Vec::new()).unwrap();
    assert!(ends.len() == 4 && ends.values().all(|end| *end == RECORDS), "{ends:?}");
    for topic in image.topics() {
        assert_eq!(topic.config["retention.ms"], "-1", "{}", topic.name);
        assert_eq!(topic.config["retention.bytes"], "-1", "{}", topic.name);
    }
    assert!(image.next_producer_id().get() >= 1 << 31);
}

/// Returns a directory without a witness, and its journal before it got the topic `late`.
fn without_witness() -> (SimDisk, Vec<u8>) {
    let disk = kafka(0, &TOPICS[..1], &[]);
    start(&disk, Vec::new()).unwrap();
    let older = disk.read(&Path::new(DATA).join("cluster/journal"), 1 << 20).unwrap();
    let placement = Placement::Spread { partitions: 1, factor: 1, seed: 0 };
    let late = NewTopic { id: id(9), name: "late".into(), placement, config: BTreeMap::new(), attachments: Vec::new() };
    start(&disk, vec![Command::CreateTopics { topics: vec![late] }]).unwrap();
    // This start creates the log.
    start(&disk, Vec::new()).unwrap();
    disk.remove_file(&Path::new(DATA).join("cluster/synced")).unwrap();
    (disk, older)
}

#[test]
fn a_journal_without_a_witness_is_refused_if_no_crash_explains_its_damage() {
    for fault in ["deleted", "emptied", "zeroed", "cut"] {
        let (disk, older) = without_witness();
        DataDir::open(Arc::new(disk.clone()), DATA.into()).unwrap().mark_clean().unwrap();
        let path = Path::new(DATA).join("cluster/journal");
        let bytes = disk.read(&path, 1 << 20).unwrap();
        match fault {
            "deleted" => disk.remove_file(&path).unwrap(),
            "emptied" => write(&disk, &path, b""),
            "zeroed" => write(&disk, &path, &vec![0; bytes.len()]),
            _ => write(&disk, &path, &bytes[..older.len() + 20]),
        }
        for _ in 0..2 {
            let refused = start(&disk, Vec::new()).unwrap_err().to_string();
            assert!(refused.contains("entries of the metadata are lost"), "{fault}: {refused}");
        }
        write(&disk, "cluster/accept-loss", b"");
        let (image, ends) = start(&disk, Vec::new()).unwrap();
        assert_eq!((image.topic("late").unwrap().id, ends["orders-0"]), (id(9), RECORDS), "{fault}");
        assert!(named(&disk, "-stray").is_empty(), "{fault}");
    }
}

#[test]
fn logs_that_a_journal_without_a_witness_has_lost_are_adopted() {
    let (disk, older) = without_witness();
    write(&disk, "cluster/journal", &older);
    let (image, _) = start(&disk, Vec::new()).unwrap();
    assert_eq!(image.topic("late").unwrap().config["retention.ms"], "-1");
    assert!(named(&disk, "-stray").is_empty());
    assert!(disk.stat(&Path::new(DATA).join("cluster/accept-loss")).is_err());
}

#[test]
fn a_torn_write_after_a_crash_needs_no_witness() {
    let (disk, _) = without_witness();
    let bytes = disk.read(&Path::new(DATA).join("cluster/journal"), 1 << 20).unwrap();
    write(&disk, "cluster/journal", &bytes[..bytes.len() - 5]);
    let (image, _) = start(&disk, Vec::new()).unwrap();
    assert!(image.topic("late").unwrap().config.is_empty());
}

#[test]
fn topics_keep_their_plugins_without_configs_where_the_clusters_facts_are_lost() {
    let disk = kafka(0, &TOPICS[..3], &metadata());
    start(&disk, Vec::new()).unwrap();
    // The version was deleted and pushed again with another component in between.
    let [plugin, other] = ["ab", "cd"].map(|byte| format!("mask-fields@1.2.3:{}", byte.repeat(32)));
    for (topic, plugin) in [("forever", &plugin), ("orders", &other)] {
        let file = Path::new(DATA).join(format!("{topic}-0/plugin-generations"));
        write(&disk, file, format!("0\n1\n7 0 {plugin}\n").as_bytes());
    }
    disk.remove_dir_all(&Path::new(DATA).join("cluster")).unwrap();
    let (image, _) = start(&disk, Vec::new()).unwrap();
    for topic in image.topics() {
        let attached = topic.attachments.iter().map(|one| format!("{}:{} {}", one.plugin, one.plugin.hash, one.config));
        // No plugin runs with the config `null`.
        let expected = ["forever", "orders"].contains(&&*topic.name).then(|| format!("{plugin} null"));
        assert_eq!(attached.collect::<Vec<_>>(), Vec::from_iter(expected), "{}", topic.name);
    }
}

#[test]
fn a_built_in_plugin_in_a_log_is_adopted_as_built_in_and_a_users_plugin_with_its_name_is_not() {
    let parse = millrace_builtins::builtins().iter().find(|builtin| builtin.name == "parse").unwrap();
    let disk = kafka(0, &TOPICS[..3], &metadata());
    start(&disk, Vec::new()).unwrap();
    let cases = [("orders", parse.version, true), ("forever", "1.0.0", false)];
    for (topic, version, _) in cases {
        let file = Path::new(DATA).join(format!("{topic}-0/plugin-generations"));
        write(&disk, file, format!("0\n1\n7 0 parse@{version}:{}\n", "ab".repeat(32)).as_bytes());
    }
    disk.remove_dir_all(&Path::new(DATA).join("cluster")).unwrap();
    let (image, _) = start(&disk, Vec::new()).unwrap();
    for (topic, version, is_built_in) in cases {
        let plugin = &image.topic(topic).unwrap().attachments[0].plugin;
        let entry = image.plugin("parse", &plugin.version).unwrap();
        assert_eq!((entry.plain_version(), entry.is_built_in()), (version, is_built_in));
        assert_eq!(entry.hash == parse.hash, is_built_in);
    }
}

#[test]
fn more_partitions_than_one_command_may_create_are_adopted() {
    let found = |partitions: usize| Found {
        name: String::new(),
        id: id(1),
        leader_epochs: vec![LeaderEpoch::new(0); partitions],
        known: false,
        plugins: Arc::default(),
    };
    let chunks = in_chunks([6_000, 4_000, 1, 9_999, 1, 20_000, 1, 1].map(found).into());
    let sizes: Vec<Vec<_>> = chunks.iter().map(|it| it.iter().map(|it| it.leader_epochs.len()).collect()).collect();
    assert_eq!(sizes, [vec![6_000, 4_000], vec![1, 9_999], vec![1], vec![20_000], vec![1, 1]]);
    assert!(in_chunks(Vec::new()).is_empty());
}

#[test]
fn partitions_that_are_missing_come_back_empty_but_not_a_billion_of_them() {
    let disk = kafka(0, &TOPICS[..2], &[]);
    disk.remove_dir_all(&Path::new(DATA).join("orders-0")).unwrap();
    // No real log has such a partition number. Only an attacker would create it.
    write(
        &disk,
        "huge-2147483647/partition.metadata",
        format!("version: 0\ntopic_id: {}", encode_uuid(id(3))).as_bytes(),
    );
    let (image, ends) = start(&disk, Vec::new()).unwrap();
    assert_eq!((image.topic_count(), image.partition_count()), (2, 3));
    assert_eq!((ends["orders-0"], ends["orders-1"]), (0, RECORDS));
    assert_eq!(named(&disk, "-stray").len(), 1);
}

#[test]
fn a_directory_without_an_id_is_known_by_kafkas_metadata() {
    let disk = kafka(0, &TOPICS[..3], &metadata());
    disk.remove_file(&Path::new(DATA).join("forever-0/partition.metadata")).unwrap();
    let (image, ends) = start(&disk, Vec::new()).unwrap();
    assert_eq!((image.topic("forever").unwrap().id, ends["forever-0"]), (id(2), RECORDS));
}

#[test]
fn a_directory_that_a_full_disk_left_without_an_id_does_not_keep_the_node_from_starting() {
    let disk = kafka(0, &TOPICS[..1], &[]);
    let (image, _) = start(&disk, Vec::new()).unwrap();
    let mut dir = DataDir::open(Arc::new(disk.clone()), DATA.into()).unwrap();
    let bare = Path::new(DATA).join("orders-0");
    disk.remove_dir_all(&bare).unwrap();
    disk.create_dir_all(&bare).unwrap();
    disk.set_capacity(Some(0));
    put_in_order(&mut dir, &image).unwrap();
    assert!(!dir.partitions().unwrap().is_empty(), "it is left for whoever opens it");
}

#[test]
fn a_damaged_file_with_ids_loses_no_record() {
    let disk = kafka(0, &TOPICS[..1], &[]);
    let (_, ends) = start(&disk, Vec::new()).unwrap();
    let other = format!("version: 0\ntopic_id: {}\n", encode_uuid(id(77)));
    for name in ["meta.properties", "orders-0/partition.metadata", "boot-id"] {
        for left in [None, Some(Vec::new()), Some(other.clone().into_bytes())] {
            disk.replace_behind(&Path::new(DATA).join(name), left);
            assert_eq!(start(&disk, Vec::new()).unwrap().1, ends, "{name}");
        }
    }
    assert!(named(&disk, "-stray").is_empty());
}

#[test]
fn a_directory_of_a_cluster_that_lost_its_identity_and_the_copy_of_it_is_refused_by_name() {
    let disk = kafka(0, &TOPICS[..1], &[]);
    start(&disk, Vec::new()).unwrap();
    disk.remove_file(&Path::new(DATA).join("meta.properties.copy")).unwrap();
    for left in [&b"version=1\nnode.id=1\ncluster.id=abc\n"[..], b"x", b""] {
        write(&disk, "meta.properties", left);
        let refused = start(&disk, Vec::new()).unwrap_err().to_string();
        assert!(refused.contains("meta.properties is missing or damaged"), "{refused}");
    }
}

fn kafka_metadata(disk: &SimDisk) -> Result<Option<KafkaMetadata>, String> {
    KafkaMetadata::read(disk, &Path::new(DATA).join(KAFKA_METADATA_DIR)).map_err(|error| error.to_string())
}

fn log(disk: &SimDisk, name: &str, bytes: &[u8]) {
    write(disk, Path::new(KAFKA_METADATA_DIR).join(name), bytes);
}

const FIRST: &str = "00000000000000000000.log";

#[test]
fn kafkas_metadata_is_what_is_left_when_every_record_has_had_its_say() {
    let disk = SimDisk::new(0);
    assert_eq!(kafka_metadata(&disk), Ok(None));
    let [begin, end, abort] = [23, 24, 25].map(record::bare);
    let set = |value| record::config(TOPIC, "t", "retention.ms", value);
    let records = [
        record::topic("t", 1),
        set(Some("1")),
        record::partition(1, 0, 3),
        begin.clone(),
        set(Some("2")),
        end,
        begin.clone(),
        set(Some("3")),
        abort,
        record::topic("gone", 2),
        record::removed(2),
        record::topic("off", 3),
        record::config(TOPIC, "off", "retention.ms", Some("1")),
        record::config(TOPIC, "off", "retention.ms", None),
        begin,
        set(Some("4")),
    ];
    log(&disk, FIRST, &batch(0, &records));
    let found = kafka_metadata(&disk).unwrap().unwrap();
    assert_eq!(found.configs(TOPIC, "t")["retention.ms"], "2", "what is not ended does not count");
    assert!(found.configs(TOPIC, "off").is_empty());
    assert!(found.was_removed(id(2)) && found.id_of("gone").is_none());
    assert_eq!(found.topic(id(1), "t").unwrap().partitions, BTreeMap::from([(0, 3)]));
    assert!(found.topic(id(1), "other").is_none());
}

#[test]
fn a_snapshot_and_what_came_after_it_are_read_and_a_gap_between_them_is_not_overlooked() {
    let disk = SimDisk::new(0);
    let set = |value| vec![record::config(TOPIC, "t", "retention.ms", Some(value))];
    log(&disk, "00000000000000000002-0000000001.checkpoint", &batch(0, &set("old")));
    log(&disk, "00000000000000000009-0000000001.checkpoint", &batch(0, &set("snapshot")));
    let value =
        |disk: &SimDisk| kafka_metadata(disk).map(|kafka| kafka.unwrap().configs(TOPIC, "t")["retention.ms"].clone());
    assert_eq!(value(&disk).unwrap(), "snapshot");
    log(&disk, "00000000000000000005.log", &batch(5, &[set("a"), set("b")].concat()));
    assert_eq!(value(&disk).unwrap(), "snapshot", "what the snapshot holds is older than it");
    log(&disk, "00000000000000000007.log", &batch(7, &[set("c"), set("d"), set("after")].concat()));
    assert_eq!(value(&disk).unwrap(), "after");
    log(&disk, "00000000000000000011.log", &batch(11, &set("later")));
    assert!(value(&disk).unwrap_err().contains("missing"));
}

#[test]
fn a_log_that_is_not_whole_says_nothing() {
    let whole = batch(0, &metadata());
    let with = |bytes: &[u8]| {
        let disk = SimDisk::new(0);
        log(&disk, FIRST, bytes);
        kafka_metadata(&disk)
    };
    assert!(with(&whole).is_ok());
    for len in 1..whole.len() {
        assert!(with(&whole[..len]).is_err(), "{len} bytes of {}", whole.len());
    }
    for at in 16..whole.len() {
        let mut broken = whole.clone();
        broken[at] ^= 4;
        assert!(with(&broken).is_err(), "byte {at}");
    }
    assert!(with(&batch(3, &metadata())).is_err(), "the first three records are missing");
    let disk = kafka(0, &TOPICS[..3], &metadata());
    log(&disk, FIRST, &whole[..whole.len() - 1]);
    let (image, _) = start(&disk, Vec::new()).unwrap();
    assert_eq!(image.topic("orders").unwrap().config["retention.ms"], "-1", "nothing is removed by a rule nobody gave");
}

#[test]
fn a_first_start_is_refused_while_a_dynamic_config_of_security_differs_from_the_file() {
    let overrides = Overrides { data_dir: Some(DATA.into()), ..Overrides::default() };
    let options = NodeOptions::from_text(None, &overrides).unwrap();
    let config = |broker: &str, value| record::config(BROKER, broker, "ssl.client.auth", value);
    let disk = kafka(0, &[], &[config("1", Some("required"))]);
    let refusal = crate::dirs::first_start::check(&options, &disk).unwrap_err().to_string();
    assert!(refusal.contains("lost: ssl.client.auth; copy their values to the file"), "{refusal}");
    let disk = kafka(0, &[], &[config("1", Some("required")), config("1", None), config("2", Some("required"))]);
    crate::dirs::first_start::check(&options, &disk).unwrap();
}

/// Returns why a takeover of the disk is refused, or an empty text.
fn refusal(disk: &SimDisk) -> String {
    let overrides = Overrides { data_dir: Some(DATA.into()), ..Overrides::default() };
    let options = NodeOptions::from_text(None, &overrides).unwrap();
    let operations = disk.operations();
    let refusal = crate::dirs::first_start::check(&options, disk).err().map(|error| error.to_string());
    assert_eq!(disk.operations(), operations, "Kafka must be able to start again");
    refusal.unwrap_or_default()
}

#[test]
fn a_takeover_is_refused_if_partitions_are_elsewhere() {
    assert_eq!(refusal(&kafka(0, &TOPICS, &metadata())), "");
    let disk = kafka(0, &TOPICS[..4], &metadata());
    disk.remove_dir_all(&Path::new(DATA).join("orders-1")).unwrap();
    assert!(refusal(&disk).contains("none of this broker's directories: orders-1, a_b-0;"), "{}", refusal(&disk));
    ["orders-1", "a_b-0"].iter().for_each(|name| disk.create_dir_all(&Path::new(DATA).join(name)).unwrap());
    assert_eq!(refusal(&disk), "");

    let without_metadata = kafka(0, &TOPICS, &[]);
    without_metadata.remove_file(&Path::new(DATA).join("forever-0/partition.metadata")).unwrap();
    assert!(refusal(&without_metadata).contains("have no topic id: forever-0;"));
    without_metadata.remove_dir_all(&Path::new(DATA).join("orders-0")).unwrap();
    assert!(refusal(&without_metadata).contains("directories: orders-0;"));
}

#[test]
fn a_takeover_is_refused_if_a_partition_has_gone_on_without_the_broker() {
    // The change has one tagged field, in which the broker 2 is the only one in sync.
    let change = [&[1, 5, 2, 0, 0, 0, 1][..], id(1).get().as_bytes(), &[1, 0, 5, 2, 0, 0, 0, 2]].concat();
    let disk = kafka(0, &TOPICS, &[metadata(), vec![change]].concat());
    assert!(refusal(&disk).contains("newer records on other brokers: orders-1;"), "{}", refusal(&disk));
}

#[test]
fn a_takeover_is_refused_while_records_are_only_in_tiered_storage() {
    let tiered = record::config(TOPIC, "forever", "remote.storage.enable", Some("true"));
    let disk = kafka(0, &TOPICS, &[metadata(), vec![tiered]].concat());
    assert_eq!(refusal(&disk), "");
    for partition in ["forever-0", "orders-0"] {
        let segment = |base: i64| Path::new(DATA).join(format!("{partition}/{base:020}.log"));
        disk.rename(&segment(0), &segment(500)).unwrap();
    }
    assert!(refusal(&disk).contains("tiered storage: forever-0 before offset 500;"), "{}", refusal(&disk));
    write(&disk, "log-start-offset-checkpoint", b"0\n1\nforever 0 500\n");
    assert_eq!(refusal(&disk), "");
}
