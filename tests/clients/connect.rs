//! Kafka Connect copies the lines of a file to a topic, and from there to another file.
//!
//! A standalone worker stores its state in a file. A distributed worker stores it in three compacted topics that it
//! creates. Its source connector uses exactly-once support, so the offsets are part of its transactions. The tests kill
//! the worker and the broker: no line may be lost, and the topic must contain each line once. The tests include a short
//! run; `.ci/campaign kills connect` kills more often. `MILLRACE_SEED` repeats the times of the kills, but not the scheduling
//! of the processes.
//!
//! A race in Kafka's producer (4.3.1) affects one of several thousand transactions: it sends EndTxn before the last
//! records. Its sender thread first checks for unsent batches and then, under another lock, takes the next request; a
//! commit between these steps uses the result of the old check. If the transaction contained no records yet, the broker
//! returns INVALID_TXN_STATE, as Apache Kafka does, and the connector task fails until it is restarted, which this test
//! does. If it contained the lines but not their offset, the lines are committed without it, and are written again if
//! the worker is killed at this moment. The test counts these transactions in the transaction log, and allows as many
//! duplicate lines.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use millrace_tests::application::Application;
use millrace_tests::broker::{Broker, Options};
use millrace_tests::client::{Client, Commands as _, Library, seen};
use millrace_tests::delay;
use millrace_tests::patience::{PATIENCE, until};
use millrace_tests::seed::Seed;
use millrace_tests::{ports, rest, segments, session, tools};
use serde_json::{Value, json};

const TOPIC: &str = "lines";

/// Returns a line of 1,000 characters. The source connector has a buffer of 1 KiB; a shorter line could remain in it
/// until the file grows. It sends each line in its own transaction, with an offset.
fn line(number: usize) -> String {
    format!("line {number:0>995}")
}

/// The source file and the sink file, with the number of lines in the source.
struct Files {
    dir: PathBuf,
    lines: usize,
}

impl Files {
    fn new(dir: &Path) -> Self {
        let files = Self { dir: dir.to_path_buf(), lines: 0 };
        File::create(files.source()).expect("a file");
        files
    }

    fn source(&self) -> PathBuf {
        self.dir.join("source")
    }

    fn sink(&self) -> PathBuf {
        self.dir.join("sink")
    }

    fn append(&mut self, count: usize) {
        let mut text = String::new();
        for _ in 0..count {
            writeln!(text, "{}", line(self.lines)).expect("memory");
            self.lines += 1;
        }
        let mut source = File::options().append(true).open(self.source()).expect("the file");
        source.write_all(text.as_bytes()).expect("the disk takes it");
    }

    /// Returns the lines of the sink file.
    fn arrived(&self) -> Vec<String> {
        fs::read_to_string(self.sink()).unwrap_or_default().lines().map(str::to_owned).collect()
    }

    fn expected(&self) -> Vec<String> {
        (0..self.lines).map(line).collect()
    }

    /// Waits until the last line has arrived, and calls `help` meanwhile. All lines must then be in the sink in order.
    /// Some may be there twice, because transactions do not include the file. Returns the number of lines in the sink.
    fn settle(&self, worker: &mut Application, help: impl Fn()) -> usize {
        let last = line(self.lines - 1);
        worker.wait("the last line arrives", PATIENCE, || {
            help();
            (self.arrived().last() == Some(&last)).then_some(())
        });
        let mut met = BTreeSet::new();
        let arrived = self.arrived();
        let first: Vec<&String> = arrived.iter().filter(|line| met.insert(line.as_str())).collect();
        let is_whole = first.iter().copied().eq(&self.expected());
        let numbers =
            || first.iter().map(|line| line.trim_start_matches(['l', 'i', 'n', 'e', ' ', '0'])).collect::<Vec<_>>();
        assert!(is_whole, "{} lines must arrive in order, but these did: {:?}", self.lines, numbers());
        arrived.len()
    }

    fn source_config(&self) -> Value {
        json!({
            "connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector", "tasks.max": "1",
            "file": self.source(), "topic": TOPIC, "batch.size": "1",
        })
    }

    fn sink_config(&self) -> Value {
        json!({
            "connector.class": "org.apache.kafka.connect.file.FileStreamSinkConnector", "tasks.max": "1",
            "file": self.sink(), "topics": TOPIC,
        })
    }
}

/// Writes a properties file.
fn properties(dir: &Path, name: &str, settings: &Value) -> PathBuf {
    let file = dir.join(name);
    let lines = settings.as_object().expect("settings").iter();
    let lines = lines.map(|(key, value)| format!("{key}={}\n", value.as_str().expect("a string")));
    fs::write(&file, lines.collect::<String>()).expect("the disk takes it");
    file
}

/// The configuration for both kinds of workers.
fn worker(bootstrap: &str, port: u16) -> Value {
    json!({
        "bootstrap.servers": bootstrap, "listeners": format!("http://127.0.0.1:{port}"),
        "key.converter": "org.apache.kafka.connect.storage.StringConverter",
        "value.converter": "org.apache.kafka.connect.storage.StringConverter",
        "plugin.discovery": "service_load", "offset.flush.interval.ms": "500",
        "consumer.session.timeout.ms": "6000", "consumer.heartbeat.interval.ms": "1000",
    })
}

fn with(mut settings: Value, more: &Value) -> Value {
    for (key, value) in more.as_object().expect("settings") {
        settings[key] = value.clone();
    }
    settings
}

fn alone(broker: &Broker, files: &Files) -> Command {
    let mut command = tools::java().application("org.apache.kafka.connect.cli.ConnectStandalone");
    let state = json!({"offset.storage.file.filename": files.dir.join("offsets")});
    let settings = with(worker(&broker.bootstrap(), ports::free()), &state);
    command.arg(properties(&files.dir, "worker.properties", &settings));
    for (name, settings) in [("file-source", files.source_config()), ("file-sink", files.sink_config())] {
        command.arg(properties(&files.dir, name, &with(settings, &json!({"name": name}))));
    }
    command
}

#[needs(java)]
#[test]
fn a_connect_worker_continues_where_it_stopped() {
    let broker = Broker::start();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut files = Files::new(dir.path());
    files.append(100);
    let command = alone(&broker, &files);
    let mut worker = Application::start("the Connect worker", dir.path(), command);
    assert_eq!(files.settle(&mut worker, || {}), 100);
    worker.stop();
    files.append(100);
    worker.restart();
    assert_eq!(files.settle(&mut worker, || {}), 200, "there are duplicates after a clean stop");
    worker.stop();
}

/// The three topics with the state of the worker. With these settings the cleaner compacts them soon.
const STATE: [(&str, &str); 3] =
    [("config", "connect-configs"), ("offset", "connect-offsets"), ("status", "connect-status")];

fn member(broker: &Broker, port: u16, dir: &Path) -> Command {
    let mut command = tools::java().application("org.apache.kafka.connect.cli.ConnectDistributed");
    let mut settings = with(
        worker(&broker.bootstrap(), port),
        &json!({
            "group.id": "connect-cluster", "exactly.once.source.support": "enabled",
            "session.timeout.ms": "6000", "heartbeat.interval.ms": "1000", "scheduled.rebalance.max.delay.ms": "0",
            "offset.storage.partitions": "1", "status.storage.partitions": "1",
        }),
    );
    for (kind, topic) in STATE {
        settings[format!("{kind}.storage.topic")] = json!(topic);
        settings[format!("{kind}.storage.replication.factor")] = json!("1");
        settings[format!("{kind}.storage.segment.ms")] = json!("200");
        settings[format!("{kind}.storage.min.cleanable.dirty.ratio")] = json!("0.01");
    }
    command.arg(properties(dir, "worker.properties", &settings));
    command
}

/// Creates or changes a connector with the REST interface of the worker.
fn configure(worker: &mut Application, port: u16, name: &str, config: &Value) {
    let path = format!("/connectors/{name}/config");
    worker.wait("the worker takes a connector", PATIENCE, || {
        let (status, answer) = rest::call(port, "PUT", &path, Some(config))?;
        // The worker may still be starting, or rebalancing.
        assert!([200, 201, 404, 409, 500, 503].contains(&status), "{name}: {status} {answer}");
        [200, 201].contains(&status).then_some(())
    });
}

/// Waits until a connector and its task are running, according to the worker.
fn runs(worker: &mut Application, port: u16, name: &str) {
    let path = format!("/connectors/{name}/status");
    worker.wait("a connector and its task run", PATIENCE, || {
        let (_, answer) = rest::call(port, "GET", &path, None)?;
        let answer: Value = serde_json::from_str(&answer).ok()?;
        let is_running = |of: &Value| of["state"] == "RUNNING";
        (is_running(&answer["connector"]) && is_running(&answer["tasks"][0])).then_some(())
    });
}

/// Restarts the task of a connector if it has failed, as an operator would.
fn restart_failed(port: u16, name: &str) {
    let status = rest::call(port, "GET", &format!("/connectors/{name}/status"), None);
    let Some((200, answer)) = status else { return };
    let answer: Value = serde_json::from_str(&answer).unwrap_or_default();
    if answer["tasks"][0]["state"] == "FAILED" {
        eprintln!("connect: the task has failed: {}", answer["tasks"][0]["trace"]);
        rest::call(port, "POST", &format!("/connectors/{name}/restart?includeTasks=true&onlyFailed=true"), None);
    }
}

/// Returns the number of transactions of the source that were committed with lines and without their offset.
fn torn(broker: &Broker) -> usize {
    let said = segments::transaction(&broker.data_dir(), "connect-cluster-file-source-0");
    let ended = said.iter().filter(|txn| txn["transactionStatus"] == "PrepareCommit");
    assert!(ended.clone().count() > 0, "{said:?}");
    let topics = |txn: &Value| {
        let partitions = txn["transactionPartitions"].as_array().into_iter().flatten();
        partitions.filter_map(|it| it["topic"].as_str().map(str::to_owned)).collect::<Vec<_>>()
    };
    ended.filter(|txn| topics(txn) == [TOPIC]).count()
}

/// Reads a partition for a second. Returns the offset after the last committed record that has arrived, and the number
/// of those records. A slow read thus shows a shorter log, and not one with gaps.
fn extent(client: &mut dyn Client, topic: &str) -> (usize, usize) {
    let end = client.must(json!({"op": "times", "topic": topic, "partition": 0, "timestamps": [-1]}));
    let end = end["offsets"][0].as_u64().expect("an end");
    let all = json!({"op": "consume", "topic": topic, "offset": 0, "count": end, "timeout_ms": 1_000,
        "committed": true});
    let found = seen(&client.must(all));
    (found.last().map_or(0, |last| usize::try_from(last.offset + 1).expect("few")), found.len())
}

#[needs(java)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_connect_cluster_keeps_its_state_in_compacted_topics_though_worker_and_broker_are_killed() {
    let rounds = std::env::var("MILLRACE_CONNECT_ROUNDS").map_or(1, |text| text.parse().expect("a number of rounds"));
    let mut seed = Seed::from_environment("connect");
    let config = [("log.cleaner.backoff.ms", "50")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut broker = Broker::with(Options { config: config.to_vec(), ..Options::default() });
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut client = session::open(Library::Librdkafka, &broker.bootstrap());
    client.create(TOPIC, 1, json!({}));
    let mut files = Files::new(dir.path());
    files.append(60);
    let port = ports::free();
    let command = member(&broker, port, dir.path());
    let mut worker = Application::start("the Connect worker", dir.path(), command);
    configure(&mut worker, port, "file-source", &files.source_config());
    configure(&mut worker, port, "file-sink", &files.sink_config());
    let help = || restart_failed(port, "file-source");
    files.settle(&mut worker, help);
    for (_, topic) in STATE {
        let configs = client.must(json!({"op": "configs", "topic": topic}));
        assert_eq!(configs["configs"]["cleanup.policy"], "compact", "{topic}");
    }

    for round in 0..rounds {
        // Each line has an offset record with the same key, and a marker. The cleaner removes all but the last ones.
        worker.wait("the offsets are compacted", PATIENCE, || {
            help();
            files.append(10);
            delay::pace(Duration::from_millis(300));
            let (end, found) = extent(&mut *client, "connect-offsets");
            (end > 100 && found < end / 4).then_some(())
        });
        files.append(40);
        // Most of the time, lines are being copied at this moment.
        delay::before_fault(Duration::from_millis(seed.between(0, 1_500)));
        // Kill the worker first, the broker first, or only one of them.
        match round % 4 {
            0 => {
                broker.kill();
                worker.kill();
                broker.restart();
                files.append(20);
                worker.restart();
            }
            1 => {
                worker.kill();
                files.append(20);
                worker.restart();
            }
            2 => {
                broker.kill();
                files.append(20);
                broker.restart();
            }
            _ => {
                worker.kill();
                broker.kill();
                broker.restart();
                worker.restart();
            }
        }
        files.append(20);
        let arrived = files.settle(&mut worker, help);
        eprintln!("connect: round {} of {rounds}, {} lines, {arrived} arrived", round + 1, files.lines);
    }
    for name in ["file-source", "file-sink"] {
        runs(&mut worker, port, name);
    }
    worker.stop();
    // The source writes records and offsets in transactions, so no line may be in the topic twice.
    let committed =
        || Vec::from_iter(crate::aggregates::read(&broker.bootstrap(), TOPIC).into_iter().map(|(_, line)| line));
    let lines = until(committed, |lines| BTreeSet::from_iter(lines).len() >= files.lines).into_iter();
    let mut met = BTreeSet::new();
    let (first, again): (Vec<_>, Vec<_>) = lines.partition(|line| met.insert(line.clone()));
    assert!(first == files.expected(), "{} of {} lines are committed", first.len(), files.lines);
    if !again.is_empty() {
        let torn = torn(&broker);
        eprintln!(
            "connect: {} lines are duplicates; {torn} transactions were committed without their offset",
            again.len()
        );
        assert!(again.len() <= torn, "{} lines are duplicates: {again:?}", again.len());
    }
}
