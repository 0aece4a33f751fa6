//! Tiered storage and backups, with a bucket in a directory or in a mock of S3.

mod backup;
mod connectors;
mod console;
mod deleted;
mod faults;
mod iceberg;
mod read_replicas;
mod s3;
mod salvage;
mod stalls;
mod tiering;

use std::fs;
use std::ops::Range;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use millrace_model::{Clock as _, SystemClock};
use millrace_tests::broker::millrace;
use millrace_tests::client::Commands as _;
use millrace_tests::librdkafka::Librdkafka;
use millrace_tests::node::Node;
use millrace_tests::patience::until;
use millrace_tests::record::Record;
use millrace_tests::tools;
use serde_json::{Value, json};

use crate::admin::{bundle, column, get, ok};

/// The timestamp of the record with the number 0.
const FIRST_TIME: i64 = 1_700_000_000_000;
/// A node file without a bucket.
const NODE: &str = "listen = '127.0.0.1:<kafka>'
[config]
'log.retention.check.interval.ms' = 100
'auto.replica.rebalance.enable' = false
'offsets.topic.num.partitions' = 1
'transaction.state.log.num.partitions' = 1
'share.coordinator.state.topic.num.partitions' = 1
";
const KEY: &str = "0123456789abcdef0123456789abcdef";
/// The lines of `[bucket]` with which a few records soon become a part.
const SMALL_PARTS: &str = "interval = '100ms'\npart-size = '4KiB'\npart-age = '200ms'\n";
/// A topic that keeps its records only in the bucket.
const TIERED: &str = "[topic]\nname = 'orders'\npartitions = 1\n\
    [topic.config]\n'retention.ms' = -1\n'remote.storage.enable' = true\n'local.retention.ms' = 1\n";
/// The same topic with a backup only.
const PLAIN: &str = "[topic]\nname = 'orders'\npartitions = 1\n[topic.config]\n'retention.ms' = -1\n";
/// The end of a file of `orders` that copies the first record of each key to the topic of [`UNIQUE`].
const DEDUPE: &str =
    "[[plugin]]\nuse = 'dedupe'\nstage = 'follow'\noutputs = ['unique']\nstate = '1MiB'\nconfig = { within = '1d' }\n";
const UNIQUE: &str = "[topic]\nname = 'unique'\npartitions = 1\n[topic.config]\n'retention.ms' = -1\n";

/// A bucket and its key. Nodes reach the bucket through a link.
struct Store(tempfile::TempDir);

impl Store {
    fn new() -> Self {
        let store = Self(tempfile::tempdir().unwrap());
        fs::write(store.path("key"), KEY).unwrap();
        fs::create_dir(store.path("volume")).unwrap();
        store.set_available(true);
        store
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Points the link at the bucket or at a file, in one step.
    fn set_available(&self, is_available: bool) {
        symlink(self.path(if is_available { "volume" } else { "key" }), self.path("next")).unwrap();
        fs::rename(self.path("next"), self.path("link")).unwrap();
    }

    /// Returns a node file that ends with the table of this bucket.
    fn file(&self) -> String {
        let (objects, key) = (self.path("link/objects"), self.path("key"));
        let table = format!("[bucket]\nurl = 'file://{}'\nkey = '${{file:{}}}'\n", objects.display(), key.display());
        format!("{NODE}{table}{SMALL_PARTS}")
    }

    /// Starts a node with these topic files.
    fn start(&self, topics: &[&str]) -> Node {
        let node = Node::with(&self.file());
        until(|| status(&node), |it| it["state"] == "owner");
        apply(&node, topics);
        node
    }

    /// Returns the files of the parts of a topic's first partition, the oldest first.
    fn parts(&self, topic_id: &str) -> Vec<PathBuf> {
        let dir = self.path(&format!("volume/objects/parts/{topic_id}/0"));
        let mut files = Vec::from_iter(fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()));
        files.sort();
        files
    }

    /// Returns the id of the only topic that has parts.
    fn only_topic(&self) -> String {
        let ids = Vec::from_iter(fs::read_dir(self.path("volume/objects/parts")).unwrap().flatten());
        assert_eq!(ids.len(), 1, "{ids:?}");
        ids[0].file_name().into_string().unwrap()
    }
}

/// Runs a command with a node file whose data directory is in `dir`. Returns whether it has succeeded, and its output.
fn offline(dir: &Path, file: &str, command: &str) -> (bool, String) {
    let path = dir.join("offline.toml");
    fs::write(&path, format!("data-dir = 'data'\n{}", file.replace("<kafka>", "0"))).unwrap();
    let output = Command::new(millrace()).args(command.split(' ')).arg("--config").arg(path).output().unwrap();
    (output.status.success(), tools::everything(&output))
}

fn http(node: &Node) -> u16 {
    node.port("http")
}

fn client(node: &Node) -> Librdkafka {
    Librdkafka::new(&node.address("kafka"))
}

fn apply(node: &Node, topics: &[&str]) {
    ok(http(node), "POST /v1/apply", &bundle(topics));
}

fn status(node: &Node) -> Value {
    get(http(node), "/v1/bucket")
}

fn partition(node: &Node) -> Value {
    get(http(node), "/v1/topics/orders/partitions")[0].take()
}

/// Waits until the problems of the cluster have these codes, and returns them.
#[track_caller]
fn expect_problems(node: &Node, codes: &[&str]) -> Value {
    until(|| get(http(node), "/v1/problems")["problems"].take(), |all| column(all, "code") == json!(codes))
}

/// Returns records whose keys are these numbers, one for each second.
fn records(numbers: Range<i64>) -> Vec<Record> {
    let record = |number: i64| {
        let value = json!({"number": number, "email": "ann@example.com"}).to_string();
        Record::new(Some(number.to_string().as_bytes()), Some(value.as_bytes()), FIRST_TIME + 1000 * number)
    };
    numbers.map(record).collect()
}

fn produce(node: &Node, records: &[Record]) {
    let acks = client(node).produce("orders", "none", records);
    assert!(acks.iter().all(Result::is_ok), "{acks:?}");
}

/// Produces records to `orders`, and waits until only the bucket has them.
fn tier(node: &Node, records: &[Record]) {
    produce(node, records);
    wait_until_tiered(node);
}

fn wait_until_tiered(node: &Node) {
    until(|| partition(node), |it| it["end_offset"].as_i64() > Some(0) && it["first_local_offset"] == it["end_offset"]);
    // The log's start moves first, and its segments are deleted after that.
    until(|| partition(node), |it| it["local_bytes"] == 0);
}

/// Reads a topic from an offset on, and compares its committed records.
#[track_caller]
fn expect_records(node: &Node, topic: &str, from: i64, expected: &[Record]) {
    let command = json!({
        "op": "consume", "topic": topic, "offset": from, "count": expected.len(), "committed": true, "timeout_ms": 120_000,
    });
    let seen = millrace_tests::client::seen(&client(node).must(command));
    let pair = |record: &Record| [&record.key, &record.value].map(|it| String::from_utf8(it.clone().unwrap()).unwrap());
    assert_eq!(Vec::from_iter(seen.iter().map(|it| pair(&it.record))), Vec::from_iter(expected.iter().map(pair)));
}

/// Waits until a restore point has everything that is committed now.
fn wait_for_point(node: &Node) {
    let now = SystemClock::default().now().get();
    until(|| status(node), |it| it["last_point"]["current_ms"].as_i64() > Some(now));
}

/// Returns the value of a series.
fn metric(node: &Node, series: &str) -> u64 {
    let (_, text) = millrace_tests::rest::call(http(node), "GET", "/metrics", None).unwrap();
    let value = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    value.unwrap_or_else(|| panic!("{series} in {text}")).parse().unwrap()
}
