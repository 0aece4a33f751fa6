//! Data directories that earlier versions have written. Every later release must continue with them.
//!
//! | archive | written by | has |
//! |---|---|---|
//! | `frozen-1.tar.gz` | the release `4698598` | a topic with a plugin, a committed and an aborted transaction, the offsets of a group |
//! | `frozen-6.tar.gz` | metadata version 6 | generations of plugins, a changelog, the offsets of a group |
//! | `frozen-8.tar.gz` | the release `c61ddea` | the same, an open window, a rate limit after a repartition, a dead letter, the offsets of a connector |
//! | `frozen-11.tar.gz` | the release `9b67c7eb` | users, owners, schemas, typed records and a queue. It needs logins, so `tests/security/frozen.rs` uses it |
//! | `frozen-12.tar.gz` | the release `f772af23` | a query with state, several segments, a compacted topic, a bucket and an Iceberg table. `frozen_bucket.rs` uses it |
//! | `frozen-13.tar.gz` | metadata version 13 | topic configs, the offsets of a group, a queue of a file, and a share group that a worker of the HTTP port has created. It has no component |
//! | `frozen-13-bucket.tar.xz` | the release `2fd10a71` | the same as `frozen-12.tar.gz`, two plugins with states, and a queue. `frozen_bucket.rs` uses it |
//!
//! An archive must never be written again. `MILLRACE_BLESS=1` creates one that is missing, with the binary in `MILLRACE_BIN`. Build that with
//! `examples/deploy/build-release`, because components contain the paths of their sources. The binaries that wrote the archive 11 and those
//! with a bucket were built elsewhere, so these paths were first replaced in them by neutral ones of the same length. For the archives
//! with a bucket, the hashes of the components were replaced as well, because a restore checks them.

use crate::aggregates::{apply, expect_values, files, read};
use crate::commands::{done, run};
use millrace_metadata::MetadataVersion;
use millrace_model::{Clock as _, SystemClock};
use millrace_protocol::messages::UpdateFeaturesRequest;
use millrace_protocol::messages::update_features_request::FeatureUpdateKey;
use millrace_tests::broker::{Broker, Options, skipped_on_kafka, skipped_on_several_nodes};
use millrace_tests::librdkafka::config;
use millrace_tests::patience::{Closing, PATIENCE, until};
use millrace_tests::queue::{ACCEPT, REJECT, RELEASE, Worker};
use millrace_tests::wire::ask;
use millrace_tests::{paths, rest, tools};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::{Value, json};
use std::process::Command;

const MASK: &str = "[[plugin]]\nuse = 'mask-fields'\nstage = 'produce'\nconfig.fields = ['card']";
const DEDUPE: &str = "[[plugin]]\nuse = 'add-headers'\nstage = 'produce'\nconfig.texts.x = 'y'\n\
    [[plugin]]\nuse = 'dedupe'\nstage = 'follow'\noutputs = ['out']\nstate = '1MiB'\nconfig = { within = '36500d', by.field = 'id' }";
const COUNT: &str = "[[plugin]]\nuse = 'count-by-window'\nstage = 'follow'\noutputs = ['counts']\nstate = '1MiB'\n\
    config = { window.tumbling = '36500d', updates = true }";

const LIMIT: &str = "[[plugin]]\nuse = 'set-key'\nstage = 'follow'\nrepartition = 2\nconfig.field = 'u'\n\
    [[plugin]]\nuse = 'rate-limit'\nstage = 'follow'\noutputs = ['limited']\nstate = '1MiB'\nconfig = { records = 10, per = '1m' }";

/// Starts a node in the data directory of an archive. `fill` is what the old node did.
fn continue_with(version: u8, fill: impl FnOnce(&Broker)) -> Option<Broker> {
    if skipped_on_kafka("it has no plugins") || skipped_on_several_nodes("the directory is that of one node") {
        return None;
    }
    let century = (100 * 365 * 24 * 60).to_string();
    let keys = ["log.retention.minutes", "offsets.retention.minutes"];
    let config = keys.map(|key| (key.to_owned(), century.clone())).to_vec();
    let mut broker = Broker::with(Options { config, ..Options::default() });
    let (archive, dir) = (paths::root().join(format!("tests/clients/frozen-{version}.tar.gz")), broker.data_dir());
    let tar = |arguments: &[&str]| {
        tools::stdout(Command::new("tar").arg("-C").arg(&dir).arg("-f").arg(&archive).args(arguments))
    };
    if !archive.exists() && std::env::var_os("MILLRACE_BLESS").is_some() {
        fill(&broker);
        broker.stop();
        tar(&["-cz", "--owner=0", "--group=0", "--exclude=compiled", "--exclude=*.cwasm", "--exclude=.reserve", "."]);
    }
    broker.kill();
    std::fs::remove_dir_all(&dir).and_then(|()| std::fs::create_dir(&dir)).unwrap();
    tar(&["-xz", "--no-same-owner"]);
    broker.restart();
    Some(broker)
}

/// Writes each value to `in` in a transaction of its own, and commits or aborts that.
fn transact(broker: &Broker, values: &[(&str, bool)]) {
    let producer: Closing<ThreadedProducer<DefaultProducerContext>> =
        config(&broker.bootstrap()).set("transactional.id", "app").create().map(Closing::new).unwrap();
    producer.init_transactions(PATIENCE).unwrap();
    for (value, commits) in values {
        producer.begin_transaction().unwrap();
        producer.send(BaseRecord::<str, str>::to("in").payload(value)).unwrap();
        producer.flush(PATIENCE).unwrap();
        if *commits { producer.commit_transaction(PATIENCE) } else { producer.abort_transaction(PATIENCE) }.unwrap();
    }
}

#[test]
fn a_node_continues_with_the_data_directory_of_the_first_release() {
    let Some(broker) = continue_with(1, |broker| {
        apply(broker, &[("in", MASK)]);
        transact(broker, &[(r#"{"id":1,"card":"1234"}"#, true), (r#"{"id":2}"#, false)]);
        let consumer: Closing<BaseConsumer> =
            config(&broker.bootstrap()).set("group.id", "readers").create().map(Closing::new).unwrap();
        let mut offsets = TopicPartitionList::new();
        offsets.add_partition_offset("in", 0, Offset::Offset(1)).unwrap();
        until(|| consumer.commit(&offsets, CommitMode::Sync), Result::is_ok).unwrap();
    }) else {
        return;
    };
    transact(&broker, &[(r#"{"id":3,"card":"5678"}"#, true)]);
    expect_values(&broker, "in", r#"{"id":1,"card":"***"} {"id":3,"card":"***"}"#);
    let unread = done(&broker, &["consume", "in", "--group", "readers", "--values"], "");
    assert_eq!(unread, "{\"id\":3,\"card\":\"***\"}\n");
}

fn dedupe_a_record(broker: &Broker) {
    apply(broker, &[("in", DEDUPE), ("out", "")]);
    done(broker, &["produce", "in"], "{\"id\":1}\n");
    expect_values(broker, "out", r#"{"id":1}"#);
    done(broker, &["consume", "in", "--group", "readers"], "");
}

fn continue_to_dedupe(broker: &Broker) {
    let later = "{\"id\":1}\n{\"id\":2}\n";
    done(broker, &["produce", "in"], later);
    expect_values(broker, "in", r#"{"id":1} {"id":1} {"id":2}"#);
    expect_values(broker, "out", r#"{"id":1} {"id":2}"#);
    assert_eq!(done(broker, &["consume", "in", "--group", "readers", "--values"], ""), later);
    let topics = done(broker, &["topics", "--json"], "");
    assert_eq!(topics.matches("first_offset").count(), 1, "one generation: {topics}");
}

#[test]
fn a_node_continues_with_a_data_directory_of_metadata_version_6() {
    continue_with(6, dedupe_a_record).inspect(continue_to_dedupe);
}

fn router(region: &str) -> String {
    format!(
        "[[plugin]]\nuse = 'route-by-field'\nstage = 'follow'\noutputs = ['routed']\non-fault = 'dead-letter'\n\
         config = {{ field = 'r', routes = {{ {region} = 'routed' }} }}"
    )
}

/// Copies a file with two lines to the topic `lines`, and stops the connector.
fn copy_a_file(broker: &Broker) {
    let dir = tempfile::tempdir().unwrap();
    let (lines, connector) = (dir.path().join("lines.txt"), dir.path().join("lines.toml"));
    std::fs::write(&lines, "one\ntwo\n").unwrap();
    let (config, grants) = (format!("{{ file = {lines:?}, topic = 'lines' }}"), format!("[{:?}]", dir.path()));
    let text = format!("[connector]\nname = 'lines'\nuse = 'file-source'\nconfig = {config}\ngrants.read = {grants}");
    std::fs::write(&connector, text).unwrap();
    done(broker, &["apply", connector.to_str().unwrap()], "");
    expect_values(broker, "lines", "one two");
    done(broker, &["connector", "stop", "lines"], "");
}

pub fn raise_the_metadata_version(address: &str) {
    let update = FeatureUpdateKey::default()
        .with_feature("millrace.metadata.version".into())
        .with_max_version_level(MetadataVersion::NEWEST.level());
    let response = ask(address, &UpdateFeaturesRequest::default().with_feature_updates(vec![update]));
    assert_eq!(response.unwrap().error_code, 0);
}

/// Checks that the file of `calls` is refused with the way to write it now, and that its export changes nothing.
fn keep_the_topic_of_a_repartition(broker: &Broker) {
    let (code, _, error) = run(broker, &["plan", files(&[("calls", LIMIT)]).path().to_str().unwrap()], "");
    assert!(code != 0 && error.contains("remove the key"), "{error}");

    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    done(broker, &["export", path], "");
    assert_eq!(done(broker, &["plan", path], ""), "no differences\n");
    let file = call(broker, "GET", "/v1/topics/calls/file", None).to_string();
    assert!(file.contains("partitions = 2") && !file.contains("repartition"), "{file}");
}

#[test]
fn a_node_continues_with_the_data_directory_of_the_second_release() {
    let count = |count| format!(r#"{{"start":0,"end":3153600000000,"count":{count}}}"#);
    let Some(broker) = continue_with(8, |broker| {
        dedupe_a_record(broker);
        let outputs = ["counts", "routed", "orders-dead-letters", "limited", "lines"].map(|name| (name, ""));
        apply(broker, &[&[("clicks", COUNT), ("calls", LIMIT), ("orders", &router("eu"))], &outputs[..]].concat());
        done(broker, &["produce", "clicks", "a", "--key", "k"], "");
        expect_values(broker, "counts", &count(1));
        done(broker, &["produce", "orders"], "{\"r\":\"us\"}\n{\"r\":\"eu\"}\n");
        expect_values(broker, "routed", r#"{"r":"eu"}"#);
        copy_a_file(broker);
    }) else {
        return;
    };
    continue_to_dedupe(&broker);
    done(&broker, &["produce", "clicks", "b", "--key", "k"], "");
    expect_values(&broker, "counts", &format!("{} {}", count(1), count(2)));
    expect_values(&broker, "lines", "one two");
    let offsets = done(&broker, &["connector", "offsets", "lines"], "");
    assert!(offsets.contains(r#""position":8"#), "{offsets}");

    keep_the_topic_of_a_repartition(&broker);

    // The stored component knows nothing of records that are ahead of the stream time. These are within its limit.
    let producer: Closing<ThreadedProducer<DefaultProducerContext>> =
        config(&broker.bootstrap()).create().map(Closing::new).unwrap();
    done(&broker, &["plugin", "pause", "calls"], "");
    let first = SystemClock::default().now().get() - 3_600_000;
    for time in (first..).step_by(12_000).take(300) {
        producer.send(BaseRecord::<str, str>::to("calls").payload(r#"{"u":"a"}"#).timestamp(time)).unwrap();
    }
    producer.flush(PATIENCE).unwrap();
    done(&broker, &["plugin", "resume", "calls"], "");
    until(|| read(&broker.bootstrap(), "limited").len(), |passed| *passed == 300);

    done(&broker, &["consume", "clicks", "--queue", "workers"], "");
    raise_the_metadata_version(&broker.bootstrap());

    // The window stays open when the plugin is upgraded, and the letter goes back to its router.
    apply(&broker, &[("clicks", COUNT), ("orders", &router("us"))]);
    done(&broker, &["produce", "clicks", "c", "--key", "k"], "");
    expect_values(&broker, "counts", &format!("{} {} {}", count(1), count(2), count(3)));
    apply(&broker, &[("calls", &LIMIT.replace("repartition = 2\n", ""))]);
    let topics = call(&broker, "GET", "/v1/topics", None).to_string();
    assert!(topics.contains("__repartition.calls.set-key") && !topics.contains("to_rate-limit"), "{topics}");
    done(&broker, &["dead-letters", "redrive", "orders-dead-letters"], "");
    expect_values(&broker, "routed", r#"{"r":"eu"} {"r":"us"}"#);
    expect_values(&broker, "orders", r#"{"r":"us"} {"r":"eu"}"#);
}

const JOBS: &str =
    "config = { 'retention.ms' = -1, 'max.message.bytes' = 50000 }\n[[queue]]\ngroup = 'workers'\ndeliveries = 3";

fn call(broker: &Broker, method: &str, path: &str, body: Option<&Value>) -> Value {
    let (_, answer) = until(|| rest::call(broker.http(), method, path, body).unwrap(), |(status, _)| *status == 200);
    serde_json::from_str(&answer).unwrap()
}

/// Leaves the jobs 0 to 3 accepted, released, dead and never delivered.
fn fill_queues(broker: &Broker) {
    apply(broker, &[("jobs", JOBS)]);
    done(broker, &["topic", "alter-config", "jobs", "-c", "segment.bytes=2000000"], "");
    done(broker, &["produce", "jobs"], "0\n1\n2\n");
    let mut worker = Worker::join(&broker.bootstrap(), "workers", "jobs");
    worker.take(3);
    worker.acknowledge(&[(0, 2, &[ACCEPT, RELEASE, REJECT])]).unwrap();
    worker.leave();
    done(broker, &["consume", "jobs", "--group", "readers"], "");
    call(broker, "POST", "/v1/topics/jobs/queues/of-http/receive", Some(&json!({"wait_ms": 1000})));
    // This stores where the group has begun.
    done(broker, &["consume", "jobs", "--queue", "of-http"], "");
    done(broker, &["produce", "jobs"], "3\n");
}

#[test]
fn a_node_continues_with_the_queues_of_metadata_version_13_and_they_keep_their_jobs() {
    let Some(mut broker) = continue_with(13, fill_queues) else { return };
    // Each round has a released job and a new one, which it rejects.
    for (released, new) in [(1, 3), (4, 5)] {
        let file = call(&broker, "GET", "/v1/topics/jobs/file", None).to_string();
        assert!(["= -1", "= 50000", "= 2000000", "deliveries = 3"].iter().all(|text| file.contains(text)), "{file}");
        let mut worker = Worker::join(&broker.bootstrap(), "workers", "jobs");
        let mut jobs = worker.take(2);
        jobs.sort_by_key(|job| job.offset);
        assert_eq!(Vec::from_iter(jobs.iter().map(|job| (job.offset, job.count))), [(released, 2), (new, 1)]);
        worker.settle(&jobs[..1], ACCEPT).unwrap();
        worker.settle(&jobs[1..], REJECT).unwrap();
        let letters = || run(&broker, &["consume", "dlq.queue.workers", "--values"], "").1;
        until(letters, |values| values.ends_with(&format!("{new}\n")));
        if new == 3 {
            done(&broker, &["produce", "jobs"], "4\n");
            let job = worker.take(1);
            worker.settle(&job, RELEASE).unwrap();
            worker.leave();
            done(&broker, &["produce", "jobs"], "5\n");
            raise_the_metadata_version(&broker.bootstrap());
            broker.stop();
            broker.restart();
        }
    }
    for reader in [["--group", "readers"], ["--queue", "of-http"]] {
        assert_eq!(done(&broker, &[&["consume", "jobs", "--values"][..], &reader].concat(), ""), "3\n4\n5\n");
    }
}
