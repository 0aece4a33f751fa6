//! `object-sink` and `object-source`, with a directory and with an S3 server.
//!
//! The broker does not contain them. The variable MILLRACE_OPTIONAL_PLUGINS names the directory of their components. PATH must have
//! `weed`, `curl`, and a `python3` with pyarrow.

#[path = "object/seaweed.rs"]
mod seaweed;

use crate::support::{command, committed, deploy, produce, push, refusal, rest, status_when, task_in_state};
use millrace_tests::broker::Broker;
use millrace_tests::mock::{Server, reply};
use millrace_tests::patience::until;
use millrace_tests::record::{Record, Seen};
use millrace_tests::tools::{self, stdout};
use seaweed::Seaweed;
use serde_json::{Value, json};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

const NEW_YEAR: i64 = 1_767_225_600_000;

fn start() -> Broker {
    let directory = PathBuf::from(std::env::var_os("MILLRACE_OPTIONAL_PLUGINS").expect("the campaign sets this"));
    let broker = Broker::start();
    for (name, file) in [("object-sink", "object_sink.wasm"), ("object-source", "object_source.wasm")] {
        push(broker.http(), name, &std::fs::read(directory.join(file)).unwrap());
    }
    broker
}

fn with(mut config: Value, more: &Value) -> Value {
    config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    config
}

fn sink(storage: &Value, more: &Value) -> Value {
    let config = json!({"connector.class": "object-sink", "topics": "in", "object.max.age.ms": "200"});
    with(with(with(config, &json!({"errors.retry.delay.max.ms": "500"})), storage), more)
}

fn source(storage: &Value, more: &Value) -> Value {
    let config = json!({"connector.class": "object-source", "topic": "out", "poll.interval.ms": "100"});
    with(with(with(config, &json!({"errors.retry.delay.max.ms": "500"})), storage), more)
}

fn directory_settings(path: &Path) -> Value {
    json!({"directory": path, "grants.write": path})
}

fn pyarrow(action: &str, directory: &Path) -> String {
    stdout(
        Command::new(tools::program("python", "python3"))
            .args(["-c", include_str!("object/parquet_files.py"), action])
            .arg(directory),
    )
}

fn record(value: &str) -> Record {
    Record::new(Some(b"k"), Some(value.as_bytes()), NEW_YEAR)
}

/// Waits until a topic has at least this many records, and returns all.
fn at_least(broker: &Broker, topic: &str, count: usize) -> Vec<Seen> {
    until(|| committed(&broker.bootstrap(), topic).len(), |found| *found >= count);
    committed(&broker.bootstrap(), topic)
}

#[test]
#[ignore = "needs the optional plugins: .ci/campaign plugins optional"]
fn an_archived_object_is_rejected_and_does_not_block_later_ones() {
    let entry = |key, second| {
        format!(
            "<Contents><Key>{key}</Key><LastModified>2026-01-01T00:00:0{second}Z</LastModified><ETag>e</ETag><Size>2</Size></Contents>"
        )
    };
    let listing = format!(
        "<ListBucketResult xmlns='http://s3.amazonaws.com/doc/2006-03-01/'>{}{}</ListBucketResult>",
        entry("old", 1),
        entry("new", 2)
    );
    let server = Server::start(move |request, _| match request.path() {
        "/lake/old" => reply(403, "<Error><Code>InvalidObjectState</Code></Error>"),
        "/lake/new" => reply(206, "7\n"),
        _ => reply(200, &listing),
    });
    let broker = start();
    let storage = json!({"store.url": server.url(""), "s3.bucket.name": "lake", "grants.network": server.address});
    deploy(broker.http(), "s", source(&storage, &json!({})));
    let task = status_when(broker.http(), "s", |status| status["tasks"][0]["trace"].is_string())["tasks"][0].take();
    assert!(task["trace"].as_str().unwrap().contains("old at 0: the object is archived"), "{task}");
    task_in_state(broker.http(), "s", "FAILED");
    deploy(broker.http(), "s", source(&storage, &json!({"errors.tolerance": "all"})));
    assert_eq!(at_least(&broker, "out", 1).iter().map(value).collect::<Vec<_>>(), [7]);
}

fn value(seen: &Seen) -> Value {
    serde_json::from_slice(seen.record.value.as_ref().unwrap()).unwrap()
}

fn header(seen: &Seen, name: &str) -> String {
    let (_, value) = seen.record.headers.iter().find(|(found, _)| found == name).unwrap();
    String::from_utf8(value.clone().unwrap()).unwrap()
}

fn offsets(broker: &Broker, connector: &str) -> Vec<Value> {
    let (_, answer) = rest(broker.http(), "GET", &format!("/connectors/{connector}/offsets"), None);
    answer["offsets"].as_array().cloned().unwrap_or_default()
}

/// Returns the sum of the saved positions of the connector `sink`.
fn delivered(broker: &Broker) -> i64 {
    offsets(broker, "sink").iter().filter_map(|saved| saved["offset"]["kafka_offset"].as_i64()).sum()
}

/// Writes numbers to two partitions. Their timestamps alternate between three hours.
fn produce_numbers(broker: &Broker, numbers: Range<i64>) {
    let numbered = |n: i64| Record {
        timestamp: NEW_YEAR + n % 3 * 3_600_000,
        ..record(&json!({"n": n}).to_string()).on(i32::from(n % 2 == 1))
    };
    produce(&broker.bootstrap(), "in", &Vec::from_iter(numbers.map(numbered)));
}

/// Copies numbers from a topic through the storage to another topic, while the broker is killed. Each must arrive once.
fn round_trip_with_kills(storage: &Value, format: &str, mut in_round: impl FnMut(i64)) {
    const ROUNDS: i64 = 4;
    const EACH: i64 = 2000;
    let mut broker = start();
    let (is_created, printed) = command(broker.http(), &["topic", "create", "in", "--partitions", "2"]);
    assert!(is_created, "{printed}");
    let common = with(json!({"format": format}), storage);
    let rolling = json!({"topics.dir": "a b/é", "partition.by": "time", "flush.size": "70", "offset.column": "offset"});
    deploy(broker.http(), "sink", sink(&common, &with(rolling, &json!({"tasks.max": "2"}))));
    deploy(broker.http(), "source", source(&common, &json!({"prefix": "a b/é", "history.size": "100"})));
    for round in 0..ROUNDS {
        produce_numbers(&broker, round * EACH..(round + 1) * EACH);
        in_round(round);
        // The kill comes when the source has begun with the objects of this round.
        until(
            || committed(&broker.bootstrap(), "out").last().map(value),
            |last| last.as_ref().is_some_and(|last| last["n"].as_i64() >= Some(round * EACH)),
        );
        broker.kill();
        broker.restart();
    }
    until(|| delivered(&broker), |sum| *sum == ROUNDS * EACH);
    at_least(&broker, "out", (ROUNDS * EACH) as usize);
    // A repeated object would be older than these records, and would be read before them.
    produce_numbers(&broker, ROUNDS * EACH..ROUNDS * EACH + 2);
    let mut found: Vec<_> = at_least(&broker, "out", (ROUNDS * EACH + 2) as usize).iter().map(value).collect();
    found.sort_by_key(|value| value["n"].as_i64());
    assert_eq!(found.len() as i64, ROUNDS * EACH + 2);
    (0..).zip(found).for_each(|(n, value)| assert_eq!(value, json!({"n": n, "offset": n / 2})));
    assert!(offsets(&broker, "source").len() <= 101);
}

#[test]
#[ignore = "needs the optional plugins: .ci/campaign plugins optional"]
fn json_passes_through_a_directory_exactly_once_while_the_broker_is_killed() {
    let directory = tempfile::tempdir().unwrap();
    round_trip_with_kills(&directory_settings(directory.path()), "json", |_| {});
    let first = directory.path().join("a b/é/in/date=2026-01-01/hour=01/in+1+00000000000000000000.jsonl");
    assert!(std::fs::read_to_string(first).unwrap().starts_with("{\"n\":1,\"offset\":0}\n"));
}

#[test]
#[ignore = "needs the optional plugins: .ci/campaign plugins optional"]
fn parquet_passes_through_s3_exactly_once_while_the_broker_and_the_server_are_killed() {
    let mut server = Seaweed::start();
    round_trip_with_kills(&server.settings(), "parquet", |round| {
        if round == 2 {
            server.kill_and_restart();
        }
    });
    let first = "a b/é/in/date=2026-01-01/hour=00/in+0+00000000000000000000.parquet".to_owned();
    assert!(server.keys().contains(&first));
}

#[test]
#[ignore = "needs the optional plugins: .ci/campaign plugins optional"]
fn s3_errors_name_the_setting_and_a_late_object_is_found_on_the_second_page() {
    let (server, broker) = (Seaweed::start(), start());
    for (name, wrong, advice) in [
        ("secret", json!({"aws.secret.access.key": "wrong"}), "SignatureDoesNotMatch"),
        ("bucket", json!({"s3.bucket.name": "absent"}), "check `s3.bucket.name`"),
        ("grant", json!({"grants.network": "127.0.0.1:1"}), "`grants.network`"),
    ] {
        deploy(broker.http(), name, source(&server.settings(), &wrong));
        status_when(broker.http(), name, |status| status.to_string().contains(advice));
        rest(broker.http(), "DELETE", &format!("/connectors/{name}"), None);
    }
    let message = refusal(broker.http(), "url", source(&server.settings(), &json!({"store.url": "s3://lake"})));
    assert!(message.contains("write a URL such as"), "{message}");
    server.curl("/m/[1000-2004].skip", &["-X", "PUT", "--data-binary", ""]);
    let upload = |key: &str, lines: &str| {
        server.curl(key, &["-X", "PUT", "-H", "content-type: application/json", "--data-binary", lines])
    };
    upload("/z.json", "1\n2\n");
    deploy(broker.http(), "source", source(&server.settings(), &json!({"suffix": ".json"})));
    at_least(&broker, "out", 2);
    upload("/a.json", "3");
    let found = at_least(&broker, "out", 3);
    assert_eq!(Vec::from_iter(found.iter().map(value)), [1, 2, 3]);
    assert_eq!([header(&found[1], "object.key"), header(&found[1], "object.position")], ["z.json", "2"]);
}

#[test]
#[ignore = "needs the optional plugins: .ci/campaign plugins optional"]
fn pyarrow_reads_what_the_sink_writes_and_a_rejected_record_is_not_passed_over() {
    let (directory, broker) = (tempfile::tempdir().unwrap(), start());
    let values = [r#"{"i":1,"d":2,"s":"é\n","b":true,"j":{"a":[1]}}"#, r#"{"i":"x"}"#, r#"{"i":null,"d":0.5}"#];
    produce(&broker.bootstrap(), "in", &values.map(record));
    let storage = with(json!({"format": "parquet", "flush.size": "3"}), &directory_settings(directory.path()));
    let declared = json!({
        "topics.dir": "declared", "schema": "i:int32,d:double,s:string,b:boolean,j:json",
        "key.column": "key", "timestamp.column": "time", "partition.column": "partition", "offset.column": "offset",
    });
    deploy(broker.http(), "sink", sink(&storage, &with(json!({"flush.size": "1"}), &declared)));
    let trace = task_in_state(broker.http(), "sink", "FAILED")["trace"].to_string();
    assert!(trace.contains("the field `i` does not fit the type int32"), "{trace}");
    let tolerant = json!({"errors.tolerance": "all", "errors.deadletterqueue.topic.name": "dead"});
    deploy(broker.http(), "sink", sink(&storage, &with(tolerant, &declared)));
    deploy(
        broker.http(),
        "inferred",
        sink(&storage, &json!({"topics.dir": "inferred", "object.max.age.ms": "999999"})),
    );
    assert_eq!(value(&at_least(&broker, "dead", 1)[0]), json!({"i": "x"}));
    until(
        || (delivered(&broker), offsets(&broker, "inferred")),
        |(sum, other)| *sum == 3 && other.iter().any(|saved| saved["offset"]["kafka_offset"] == 3),
    );
    let read = |name| serde_json::from_str::<Value>(&pyarrow("read", &directory.path().join(name))).unwrap();
    let added = json!({"key": "k", "time": "2026-01-01T00:00:00+00:00", "partition": 0});
    let rows = [
        with(json!({"i": 1, "d": 2.0, "s": "é\n", "b": true, "j": r#"{"a":[1]}"#, "offset": 0}), &added),
        with(json!({"i": null, "d": 0.5, "s": null, "b": null, "j": null, "offset": 2}), &added),
    ];
    let types = json!({"d": "double", "s": "string", "b": "bool", "j": "extension<arrow.json>"});
    let more = json!({"i": "int32", "key": "string", "time": "timestamp[ms, tz=UTC]", "partition": "int32", "offset": "int64"});
    assert_eq!(read("declared"), json!([{"types": with(more, &types), "rows": rows}]));
    let inferred = read("inferred")[0].take();
    assert_eq!(inferred["types"], with(json!({"i": "extension<arrow.json>"}), &types));
    assert_eq!(json!([0, 1, 2].map(|row| &inferred["rows"][row]["i"])), json!(["1", "\"x\"", null]));
}

#[test]
#[ignore = "needs the optional plugins: .ci/campaign plugins optional"]
fn the_source_reads_what_pyarrow_writes() {
    let (directory, broker) = (tempfile::tempdir().unwrap(), start());
    pyarrow("write", directory.path());
    let storage = json!({"directory": directory.path(), "format": "parquet"});
    deploy(broker.http(), "source", source(&storage, &json!({})));
    status_when(broker.http(), "source", |status| status.to_string().contains("`grants.read`"));
    let more = json!({"grants.read": directory.path(), "errors.tolerance": "all", "errors.deadletterqueue.topic.name": "dead"});
    deploy(broker.http(), "source", source(&storage, &more));
    let dead = at_least(&broker, "dead", 1);
    assert_eq!(header(&dead[0], "object.key"), "4.parquet");
    let found: Vec<_> = at_least(&broker, "out", 6002).iter().map(value).collect();
    let expected = json!({
        "bool": true, "u64": u64::MAX, "float": 1.5, "nan": null, "text": "é\"\n", "bytes": "AP8=", "decimal": "-0.05",
        "whole": "120", "date": "2026-01-02", "time": "03:04:05.678", "instant": "2026-01-02T03:04:05.678Z",
        "nanos": 1_767_323_045_678_000_000_i64, "list": [[1, null], []], "struct": {"a": "b"}, "map": {"1": "one"},
    });
    assert_eq!(found[0], expected);
    assert!(found[1].as_object().unwrap().values().all(Value::is_null));
    assert!(found[2..] == Vec::from_iter((0..6000).map(|n| json!({"n": n}))));
}

#[test]
#[ignore = "needs the optional plugins: .ci/campaign plugins optional"]
fn a_backlog_of_tiny_objects_is_written_in_order_within_the_memory_limit() {
    let (directory, broker) = (tempfile::tempdir().unwrap(), start());
    produce(&broker.bootstrap(), "in", &Vec::from_iter((0..100_000).map(|n| record(&n.to_string()))));
    let tiny = json!({"flush.size": "1", "errors.retry.timeout": "0"});
    deploy(broker.http(), "sink", sink(&directory_settings(directory.path()), &tiny));
    until(|| delivered(&broker), |sum| *sum >= 300);
    for n in 0..300 {
        let path = directory.path().join(format!("topics/in/in+0+{n:020}.jsonl"));
        assert_eq!(std::fs::read_to_string(path).unwrap(), format!("{n}\n"));
    }
}

#[test]
#[ignore = "needs the optional plugins: .ci/campaign plugins optional"]
fn more_records_than_the_memory_limit_pass_with_the_default_sizes() {
    const COUNT: u64 = 8000;
    let (directory, broker) = (tempfile::tempdir().unwrap(), start());
    let (is_created, printed) = command(broker.http(), &["topic", "create", "in", "--partitions", "4"]);
    assert!(is_created, "{printed}");
    // These 10,000 digits hardly compress.
    let text = |n: u64| -> String {
        (0..625).map(|part| format!("{:016x}", (n * 625 + part).wrapping_mul(0x9e37_79b9_7f4a_7c15))).collect()
    };
    let large = |n: u64| record(&format!(r#"{{"n":{n},"text":"{}"}}"#, text(n))).on((n % 4) as i32);
    produce(&broker.bootstrap(), "in", &Vec::from_iter((0..COUNT).map(large)));
    let storage =
        with(json!({"format": "parquet", "errors.retry.timeout": "0"}), &directory_settings(directory.path()));
    deploy(broker.http(), "sink", sink(&storage, &json!({"object.max.age.ms": "8000"})));
    until(|| delivered(&broker), |sum| *sum == COUNT as i64);
    deploy(broker.http(), "source", source(&storage, &json!({})));
    let files = std::fs::read_dir(directory.path().join("topics/in")).unwrap().count();
    let finished = || offsets(&broker, "source").iter().filter(|saved| saved["offset"]["position"].is_null()).count();
    until(finished, |count| *count == files);
    let mut found: Vec<_> = committed(&broker.bootstrap(), "out").into_iter().map(|seen| seen.record.value).collect();
    let mut expected: Vec<_> = (0..COUNT).map(|n| large(n).value).collect();
    found.sort();
    expected.sort();
    assert!(found == expected);
}
