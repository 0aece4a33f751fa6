//! The data directories, the buckets and the Iceberg tables of the releases that had a bucket. `frozen.rs` has the rules
//! for all archives.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use millrace_model::{Clock as _, SystemClock};
use millrace_tests::broker::{millrace, skipped_on_kafka};
use millrace_tests::node::Node;
use millrace_tests::patience::until;
use millrace_tests::{paths, tools};
use serde_json::Value;

use crate::aggregates::files;
use crate::frozen::raise_the_metadata_version;

/// A node file. `STORES` stands for the directory of the bucket and the table.
const NODE: &str = r#"listen = "127.0.0.1:<kafka>"
[bucket]
url = "file://STORES/bucket"
key = "${file:STORES/bucket.key}"
interval = "500ms"
part-age = "1s"
[config]
"log.retention.minutes" = 52560000
"offsets.retention.minutes" = 52560000
"log.cleaner.backoff.ms" = 100
"offsets.topic.num.partitions" = 1
"transaction.state.log.num.partitions" = 1
"share.coordinator.state.topic.num.partitions" = 1
"#;

const ORDERS: &str = "config = { 'segment.ms' = '1' }\n\
    [iceberg]\nwarehouse = 'STORES/lake'\ncolumns = 'id BIGINT'\ncommit.interval = '100ms'";
const TOTAL: &str = "query = 'SELECT sum(id) AS ids FROM orders'";
const PRICES: &str = "config = { 'cleanup.policy' = 'compact', 'segment.ms' = '1', 'min.cleanable.dirty.ratio' = '0' }";
const CLICKS: &str = "[[plugin]]\nuse = 'dedupe'\nstage = 'follow'\noutputs = ['once']\nstate = '1MiB'\n\
    config = { within = '36500d', by = 'value' }\n\
    [[plugin]]\nuse = 'count-by-window'\nstage = 'follow'\noutputs = ['counts']\nstate = '1MiB'\n\
    config = { window.tumbling = '36500d', updates = true }\n\
    [[queue]]\ngroup = 'workers'";

/// Runs a command that must succeed, and returns its stdout.
fn done(node: &Node, arguments: &[&str]) -> String {
    tools::stdout(Command::new(millrace()).env("MILLRACE_BROKER", node.address("http")).args(arguments))
}

fn values(node: &Node, topic: &str) -> String {
    done(node, &["consume", topic, "--values"]).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Writes the next order, and waits until the query has the sum of all ids from 1 on.
fn order(node: &Node, id: u32) {
    done(node, &["produce", "orders", &format!(r#"{{"id":{id}}}"#)]);
    let total = format!(r#"{{"ids":{}}}"#, (1..=id).sum::<u32>());
    until(|| values(node, "total"), |totals| totals.ends_with(&total));
}

/// Writes two clicks. Then waits until the plugins have passed these distinct values, and have counted to `count`.
fn click(node: &Node, clicks: [&str; 2], distinct: &str, count: u32) {
    for value in clicks {
        done(node, &["produce", "clicks", value, "--key", "k"]);
    }
    until(|| values(node, "once"), |found| found == distinct);
    let result = |count| format!(r#"{{"start":0,"end":3153600000000,"count":{count}}}"#);
    let counts = Vec::from_iter((1..=count).map(result)).join(" ");
    until(|| values(node, "counts"), |found| *found == counts);
}

/// Accepts the jobs of the queue, and checks that they are exactly these.
fn work(node: &Node, expected: &[&str]) {
    let mut jobs = Vec::new();
    let take_jobs = || {
        let taken = done(node, &["consume", "clicks", "--queue", "workers", "--values"]);
        jobs.extend(taken.lines().map(str::to_owned));
        jobs.len()
    };
    until(take_jobs, |count| *count >= expected.len());
    jobs.sort();
    assert_eq!(jobs, expected);
}

fn await_restore_point(node: &Node) {
    let now = SystemClock::default().now().get();
    let status = || serde_json::from_str::<Value>(&done(node, &["bucket", "status", "--json"])).unwrap();
    until(status, |status| status["last_point"]["current_ms"].as_i64() > Some(now));
}

/// An archive with the folder `data` of a node, and a folder with its bucket and its table.
struct Archive {
    file: &'static str,
    /// The name of the second folder. It is in `/tmp` on all machines, because a table cannot be moved.
    stores_name: &'static str,
    /// True if it has the topic `clicks`, with two plugins that have states and with a queue.
    has_clicks: bool,
}

impl Archive {
    fn path(&self) -> PathBuf {
        paths::root().join("tests/clients").join(self.file)
    }

    fn stores(&self) -> PathBuf {
        Path::new("/tmp").join(self.stores_name)
    }

    /// Puts the directory of the stores into the text of a file.
    fn with_stores(&self, text: &str) -> String {
        text.replace("STORES", self.stores().to_str().unwrap())
    }

    /// Returns the number of rows in the current snapshot of the table.
    fn rows(&self) -> Option<u32> {
        let dir = self.stores().join("lake/millrace/orders/metadata");
        let version = fs::read_to_string(dir.join("version-hint.text")).ok()?;
        let metadata = fs::read(dir.join(format!("{version}.metadata.json"))).ok()?;
        let table: Value = serde_json::from_slice(&metadata).ok()?;
        let snapshots = table["snapshots"].as_array()?;
        let current = snapshots.iter().find(|snapshot| snapshot["snapshot-id"] == table["current-snapshot-id"])?;
        current["summary"]["total-records"].as_str()?.parse().ok()
    }

    #[track_caller]
    fn await_rows(&self, count: u32) {
        until(|| self.rows(), |found| *found == Some(count));
    }

    fn apply_files(&self, node: &Node) {
        let orders = self.with_stores(ORDERS);
        let mut topics = vec![("orders", orders.as_str()), ("total", TOTAL), ("prices", PRICES)];
        if self.has_clicks {
            topics.extend([("clicks", CLICKS), ("once", ""), ("counts", "")]);
        }
        done(node, &["apply", files(&topics).path().to_str().unwrap()]);
    }

    fn fill(&self, node: &Node) {
        self.apply_files(node);
        for id in 1..=3 {
            order(node, id);
        }
        for (key, value) in [("a", "1"), ("b", "2"), ("a", "3"), ("c", "4")] {
            done(node, &["produce", "prices", value, "--key", key]);
        }
        until(|| values(node, "prices"), |prices| prices == "2 3 4");
        done(node, &["consume", "orders", "--group", "readers", "--max", "2"]);
        if self.has_clicks {
            click(node, ["a", "b"], "a b", 2);
            done(node, &["consume", "clicks", "--queue", "workers", "--max", "1"]);
        }
        self.await_rows(3);
        await_restore_point(node);
    }

    fn tar(&self, node: &Node, options: &[&str]) {
        let mut tar = Command::new("tar");
        tar.arg("-f").arg(self.path()).args(options).arg("-C").arg(node.dir());
        tools::stdout(tar.args(["data", "-C", "/tmp", self.stores_name]));
    }

    fn empty_the_stores(&self) {
        drop(fs::remove_dir_all(self.stores()));
        fs::create_dir(self.stores()).unwrap();
    }

    fn create(&self) {
        self.empty_the_stores();
        fs::write(self.stores().join("bucket.key"), "the key of a bucket that has no secrets").unwrap();
        let mut old = Node::with(&self.with_stores(NODE));
        self.fill(&old);
        old.stop();
        self.tar(&old, &["-ca", "--owner=0", "--group=0", "--exclude=compiled", "--exclude=.reserve"]);
    }

    /// Puts the bucket and the table in place. Returns a node with the data directory, which does not run yet.
    fn unpack(&self) -> Node {
        self.empty_the_stores();
        let node = Node::new();
        self.tar(&node, &["-x", "--no-same-owner"]);
        node
    }

    /// Verifies the newest point of the bucket, and starts a new node from it.
    fn restore(&self, mode: &str) -> Node {
        let mut node = Node::new();
        let text = self.with_stores(NODE);
        let file = node.dir().join("restore.toml");
        fs::write(&file, format!("data-dir = 'data'\n{}", text.replace("<kafka>", "9092"))).unwrap();
        for arguments in [&["--verify", "--full"][..], &[mode]] {
            let mut command = Command::new(millrace());
            tools::stdout(command.current_dir(node.dir()).args(["restore", "--config"]).arg(&file).args(arguments));
        }
        node.start(&format!("{text}'audit.enable' = true"));
        let note = node.dir().join("data/restored");
        until(|| note.exists(), |exists| !exists);
        let changes = done(&node, &["audit", "--event", "change"]);
        let event = self.with_stores("restore-cluster the cluster from file://STORES/bucket");
        assert!(changes.contains(&event), "{changes}");
        node
    }

    fn continue_with_the_records(&self, node: &Node) {
        assert_eq!(values(node, "orders"), r#"{"id":1} {"id":2} {"id":3}"#);
        assert_eq!(values(node, "prices"), "2 3 4");
        assert_eq!(done(node, &["consume", "orders", "--group", "readers", "--values"]), "{\"id\":3}\n");
        order(node, 4);
        if self.has_clicks {
            // The state of dedupe has the value `a`, and the queue has accepted only its first record.
            click(node, ["a", "c"], "a b c", 4);
            work(node, &["a", "b", "c"]);
        }
    }

    fn continue_with_the_bucket_alone(&self) {
        drop(self.unpack());
        let mut node = self.restore("--take-over");
        self.continue_with_the_records(&node);
        done(&node, &["connector", "resume", "iceberg-orders"]);
        self.await_rows(4);
        node.stop();
    }

    fn continue_with_the_data_directory(&self) {
        let mut node = self.unpack();
        node.start(&self.with_stores(NODE));
        self.continue_with_the_records(&node);
        self.await_rows(4);
        let status = done(&node, &["status"]);
        assert!(!status.contains("damage"), "the files of an earlier release are not damaged: {status}");

        raise_the_metadata_version(&node.address("kafka"));
        node.stop();
        node.start(&self.with_stores(NODE));
        if self.has_clicks {
            // The present versions of the plugins take the states over.
            self.apply_files(&node);
            click(&node, ["b", "d"], "a b c d", 6);
            work(&node, &["b", "d"]);
        }
        order(&node, 5);
        self.await_rows(5);
        await_restore_point(&node);
        node.stop();

        // This point has objects of both releases.
        let mut copy = self.restore("--copy");
        order(&copy, 6);
        assert_eq!(values(&copy, "prices"), "2 3 4");
        copy.stop();
    }

    fn continue_with_all(&self) {
        if skipped_on_kafka("it has no bucket") {
            return;
        }
        let _lock = paths::lock(self.stores_name);
        if !self.path().exists() && std::env::var_os("MILLRACE_BLESS").is_some() {
            self.create();
        }
        self.continue_with_the_bucket_alone();
        self.continue_with_the_data_directory();
        fs::remove_dir_all(self.stores()).unwrap();
    }
}

#[test]
fn a_node_continues_with_the_bucket_and_the_data_directory_of_the_fourth_release() {
    Archive { file: "frozen-12.tar.gz", stores_name: "millrace-frozen-12", has_clicks: false }.continue_with_all();
}

#[test]
fn a_node_continues_with_the_bucket_and_the_data_directory_of_the_fifth_release() {
    let archive = Archive { file: "frozen-13-bucket.tar.xz", stores_name: "millrace-frozen-13", has_clicks: true };
    archive.continue_with_all();
}
