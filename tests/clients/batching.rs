//! The results of plugins do not depend on how records were batched.

use crate::aggregates::{apply, expect_values, read};
use crate::commands::done;
use crate::hostile::{BatchResponse, OUTPUT_BOMB, at_stage, metrics, produce_batch};
use millrace_model::record::encode::HeaderSource;
use millrace_model::{BatchBuilder, Timestamp};
use millrace_tests::broker::{Broker, skipped_on_kafka, skipped_on_several_nodes};
use millrace_tests::client::{Commands as _, Library};
use millrace_tests::patience::until;
use millrace_tests::seed::Seed;
use millrace_tests::{extent, session};
use serde_json::{Value, json};
use std::collections::BTreeMap;

fn record_count() -> usize {
    extent::pick(300, 1000)
}

/// Returns the sizes of the batches. The largest one has all records.
fn sizes() -> Vec<usize> {
    extent::pick(vec![1, record_count()], vec![1, 10, record_count()])
}

/// Returns the position of the first record at fault, which is in the middle of a batch.
fn first_fault() -> usize {
    record_count() / 2 + 5
}

/// The records on which the guest `dynamic` fails, each with the kind of its fault and a part of the reason.
const FAULTS: [(&str, &str, &str); 5] = [
    ("trap", "trap", "the plugin trapped"),
    ("loop", "time", "longer than its limit of 20ms"),
    ("allocate 64", "memory", "than its limit of 4194304 bytes"),
    ("wrong-count", "answer", "verdicts for"),
    (OUTPUT_BOMB, "answer", "more than 64 MiB"),
];
const REJECTED: &str = "reject as ordered";

fn start() -> Option<Broker> {
    let why = "the requests are sent to one node, which must lead all partitions";
    (!skipped_on_kafka("it has no plugins") && !skipped_on_several_nodes(why)).then(Broker::start)
}

/// Returns records that pass alone, but exceed the limits on time and memory together, and a few that are at fault.
fn records(test: &str) -> Vec<String> {
    let mut seed = Seed::from_environment(test);
    let (count, first_fault) = (record_count(), first_fault());
    // In both extents, about 50 records take time and 20 hold memory.
    let mut valid = |at| match seed.between(0, count as u64 / 10) {
        0..5 => "work 1".to_owned(),
        5..7 => "hold 1".to_owned(),
        7..20 => format!("drop {at}"),
        _ => format!("upper {at}"),
    };
    let mut records = Vec::from_iter((0..count).map(&mut valid));
    for word in FAULTS.map(|(word, ..)| word).into_iter().chain([REJECTED, REJECTED, "trap"]) {
        let mut places = std::iter::repeat_with(|| seed.between(first_fault as u64 + 2, count as u64) as usize);
        let free = places.find(|at| reason(&records[*at]).is_none()).unwrap();
        records[free] = word.to_owned();
    }
    let first = ["trap", "loop", REJECTED][seed.between(0, 3) as usize];
    records.splice(first_fault..first_fault + 2, [first.to_owned(), "after".to_owned()]);
    records
}

/// Returns a part of the reason if a record is at fault.
fn reason(record: &str) -> Option<&'static str> {
    let fault = FAULTS.into_iter().find(|(word, ..)| *word == record);
    fault.map(|(.., reason)| reason).or((record == REJECTED).then_some("as ordered"))
}

/// Returns the values that the plugin makes of records under a fault policy.
fn results(records: &[String], policy: &str) -> Vec<String> {
    let result = |record: &String| match record.split(' ').next() {
        _ if reason(record).is_some() => (policy == "pass").then(|| record.clone()),
        Some("drop") => None,
        Some("upper") => Some(record.to_uppercase()),
        _ => Some(record.clone()),
    };
    records.iter().filter_map(result).collect()
}

fn plugin(stage: &str, policy: &str, name: &str) -> String {
    let letters = if policy == "dead-letter" { format!("dead-letter-topic = '{name}-letters'") } else { String::new() };
    format!(
        "[[plugin]]\npath = 'dynamic.wasm'\nstage = '{stage}'\non-fault = '{policy}'\nclock = true\n\
         limits = {{ memory = '4MiB', time = '20ms' }}\n{letters}\n"
    )
}

fn apply_all(broker: &Broker, topics: &[(String, String)]) {
    apply(broker, &Vec::from_iter(topics.iter().map(|(name, text)| (name.as_str(), text.as_str()))));
}

/// Produces records in batches of a size.
fn produce(broker: &Broker, topic: &str, records: &[String], size: usize) -> Vec<BatchResponse> {
    let now = Timestamp::new(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64);
    let send = |records: &[String]| {
        let mut batch = BatchBuilder::new();
        records.iter().for_each(|value| batch.append(now, None, Some(value.as_bytes()), HeaderSource::None).unwrap());
        produce_batch(broker.port(), topic, 0, batch.build().unwrap().into_bytes())
    };
    records.chunks(size).map(send).collect()
}

#[track_caller]
fn expect_topic(broker: &Broker, topic: &str, expected: &[String]) {
    let found = until(|| read(&broker.bootstrap(), topic), |found| found.len() >= expected.len());
    assert_eq!(Vec::from_iter(found.into_iter().map(|(_, value)| value)), expected, "{topic}");
}

/// Returns what `plugin top` says about the plugin of a topic.
fn usage(broker: &Broker, topic: &str) -> Value {
    let all: Vec<Value> = serde_json::from_str(&done(broker, &["plugin", "top", "--json"], "")).unwrap();
    all.into_iter().find(|usage| usage["topic"] == topic).unwrap()
}

/// Checks the numbers of faults, and of each kind of them.
#[track_caller]
fn expect_faults(broker: &Broker, topic: &str, records: &[String]) {
    let mut expected = BTreeMap::new();
    for (word, kind, _) in FAULTS {
        *expected.entry(kind).or_insert(0) += records.iter().filter(|record| *record == word).count();
    }
    let (usage, rejected) = (usage(broker, topic), records.iter().filter(|record| *record == REJECTED).count());
    assert_eq!([&usage["failed"], &usage["refused"]], [expected.values().sum::<usize>(), rejected], "{topic}");
    let metrics = metrics(broker.http());
    for (kind, count) in expected {
        let is_series = |line: &&str| {
            line.starts_with("millrace_plugin_faults_total") && line.contains(&format!("topic=\"{topic}\""))
        };
        let line = metrics.lines().filter(is_series).find(|line| line.contains(&format!("kind=\"{kind}\"")));
        assert!(line.unwrap().ends_with(&format!(" {count}")), "{count} in {line:?}");
    }
}

/// Checks the outcomes that are counted for records.
#[track_caller]
fn expect_balance(broker: &Broker, topic: &str, records: &[String], policy: &str) {
    let faulty = |own| if policy == own { records.iter().filter(|it| reason(it).is_some()).count() } else { 0 };
    let written = results(records, policy).len();
    let expected = json!({
        "read": records.len(), "written": written, "results": written, "late": 0,
        "filtered": records.iter().filter(|record| record.starts_with("drop")).count(),
        "dead_letters": faulty("dead-letter"), "dropped": faulty("drop"),
    });
    let found = until(|| usage(broker, topic), |found| found["balance"]["read"].as_u64() >= Some(records.len() as u64));
    assert_eq!(found["balance"], expected, "{topic}");
}

/// Checks all that a policy which continues after faults makes of the records. The plugin is attached to `topic`.
#[track_caller]
fn expect_all(broker: &Broker, (topic, output): (&str, &str), records: &[String], policy: &str) {
    expect_topic(broker, output, &results(records, policy));
    if policy == "dead-letter" {
        let faulty = Vec::from_iter(records.iter().filter(|record| reason(record).is_some()).cloned());
        expect_topic(broker, &format!("{topic}-letters"), &faulty);
    }
    expect_faults(broker, topic, records);
    expect_balance(broker, topic, records, policy);
}

/// Returns the name, the fault policy and the batch size of a topic for each combination. The usual extent has only the
/// first two policies.
fn cases<const N: usize>(policies: [&'static str; N]) -> Vec<(String, &'static str, usize)> {
    let of_policy =
        |policy: &'static str| sizes().into_iter().map(move |size| (format!("{policy}-{size}"), policy, size));
    policies.into_iter().take(extent::pick(2, N)).flat_map(of_policy).collect()
}

#[test]
fn the_stage_produce_judges_each_record_alike_in_batches_of_any_size() {
    let Some(broker) = start() else { return };
    let (records, cases) = (records("batching-produce"), cases(["reject", "dead-letter", "drop", "pass"]));
    let files = |(name, policy, _): &(String, &str, _)| {
        [(name.clone(), plugin("produce", policy, name)), (format!("{name}-letters"), String::new())]
    };
    apply_all(&broker, &Vec::from_iter(cases.iter().flat_map(files)));
    for (name, policy, size) in cases {
        let responses = produce(&broker, &name, &records, size);
        if policy != "reject" {
            assert_eq!(responses.iter().find(|response| response.error != 0), None, "{name}");
            expect_all(&broker, (&name, &name), &records, policy);
            continue;
        }
        for (response, batch) in responses.iter().zip(records.chunks(size)) {
            let culprits = Vec::from_iter((0..).zip(batch).filter_map(|(at, record)| Some((at, reason(record)?))));
            let is_named = |((at, found), (expected, reason)): (&(i32, String), &(i32, &str))| {
                at == expected && found.contains(reason)
            };
            assert_eq!((response.error != 0, response.records.len()), (!culprits.is_empty(), culprits.len()));
            assert!(response.records.iter().zip(&culprits).all(is_named), "{name}: {response:?}");
        }
        expect_faults(&broker, &name, &records);
    }
}

#[test]
fn a_view_judges_each_record_alike_in_batches_of_any_size() {
    let Some(broker) = start() else { return };
    let (records, cases) = (records("batching-fetch"), cases(["drop", "halt", "pass"]));
    let view = |(name, policy, size): &(String, &str, usize)| {
        (name.clone(), format!("kind = 'view'\nof = 'source-{size}'\n{}", plugin("fetch", policy, name)))
    };
    let sources = sizes().into_iter().map(|size| (format!("source-{size}"), String::new()));
    apply_all(&broker, &Vec::from_iter(cases.iter().map(view).chain(sources)));
    sizes().into_iter().for_each(|size| drop(produce(&broker, &format!("source-{size}"), &records, size)));
    let mut client = session::open(Library::Librdkafka, &broker.bootstrap());
    for (name, policy, size) in cases {
        if policy != "halt" && size == records.len() {
            expect_all(&broker, (&name, &name), &records, policy);
            continue;
        }
        if policy != "halt" {
            // Small batches are merged from where a fetch begins, which depends on time. So a record can run, and count, twice.
            expect_topic(&broker, &name, &results(&records, policy));
            let usage = usage(&broker, &name);
            for (count, is_refusal) in [("failed", false), ("refused", true)] {
                let faulty = records.iter().filter(|it| reason(it).is_some() && (*it == REJECTED) == is_refusal);
                assert!(usage[count].as_u64() >= Some(faulty.count() as u64), "{name}: {usage}");
            }
            continue;
        }
        let mut values = |from: usize, count| {
            let seen = client.consume(&name, 0, from as i64, count).into_iter();
            Vec::from_iter(seen.map(|seen| String::from_utf8(seen.record.value.unwrap()).unwrap()))
        };
        let before = results(&records[..first_fault()], policy);
        assert_eq!(values(0, before.len()), before, "{name}");
        assert_eq!(values(first_fault() + 1, 1), ["after"], "a consumer of {name} can skip the record");
        let halted = json!({"op": "consume", "topic": name, "partition": 0, "offset": first_fault(), "count": 1, "timeout_ms": 60_000});
        assert!(client.attempt(&halted).is_err(), "{name}");
    }
}

#[test]
fn the_stage_follow_judges_each_record_alike_in_batches_of_any_size() {
    let Some(broker) = start() else { return };
    let (records, cases) = (records("batching-follow"), cases(["pass", "halt", "dead-letter", "drop"]));
    let files = |(name, policy, _): &(String, &str, _)| {
        let attached = format!("{}outputs = ['{name}-out']", plugin("follow", policy, name));
        [(name.clone(), attached), (format!("{name}-out"), String::new()), (format!("{name}-letters"), String::new())]
    };
    apply_all(&broker, &Vec::from_iter(cases.iter().flat_map(files)));
    for (name, policy, size) in cases {
        produce(&broker, &name, &records, size);
        if policy != "halt" {
            expect_all(&broker, (&name, &format!("{name}-out")), &records, policy);
            continue;
        }
        let place = format!("{name}/0@{}", first_fault());
        until(|| done(&broker, &["plugin", "refusals", &name], ""), |refusals| refusals.contains(&place));
        expect_topic(&broker, &format!("{name}-out"), &results(&records[..first_fault()], policy));
        expect_balance(&broker, &name, &records[..first_fault()], policy);
    }
}

#[test]
fn the_circuit_breaker_stops_at_the_same_record_within_a_batch() {
    let Some(broker) = start() else { return };
    let topics = at_stage("follow", "path = 'dynamic.wasm'\nlimits = { failures = 3, time = '1s' }");
    apply(&broker, &topics.each_ref().map(|(name, text)| (*name, text.as_str())));
    let records = Vec::from_iter("a trap trap b trap trap trap c".split(' ').map(str::to_owned));
    produce(&broker, "source", &records, records.len());
    let is_waiting = |line: &str| line.contains("source/0@6") && line.contains("limits.failures");
    until(|| done(&broker, &["plugin", "refusals", "source"], ""), |it| it.lines().any(is_waiting));
    expect_values(&broker, "result", "a b");
}

#[test]
fn records_count_only_when_they_are_committed_and_once() {
    let Some(broker) = start() else { return };
    let split = "[[plugin]]\nuse = 'split'\nstage = 'follow'\noutputs = ['out']\non-fault = 'dead-letter'";
    // Each transaction fails after it has written to the output, because the dead-letter topic refuses every record.
    let small = |bytes| format!("config = {{ 'max.message.bytes' = {bytes} }}");
    apply(&broker, &[("in", split), ("out", &small(1000)), ("in-dead-letters", &small(70))]);
    let records = ["no JSON", "[1,2,3]", "[]", &format!("[4,\"{}\"]", "x".repeat(1000))].map(str::to_owned);
    produce(&broker, "in", &records, records.len());
    let failing = until(|| usage(&broker, "in"), |usage| usage["refused"].as_u64() > Some(2));
    assert_eq!([&failing["kept"], &failing["balance"]["read"]], [0, 0], "{failing}");

    apply(&broker, &[("in-dead-letters", "")]);
    expect_values(&broker, "out", "1 2 3 4");
    let counted = until(|| usage(&broker, "in"), |usage| usage["balance"]["read"].as_u64() >= Some(4));
    let expected =
        json!({"read": 4, "written": 1, "filtered": 1, "late": 0, "dead_letters": 2, "dropped": 0, "results": 4});
    assert_eq!((&counted["balance"], &counted["kept"]), (&expected, &json!(4)));
    let top = done(&broker, &["plugin", "top"], "");
    assert!(Vec::from_iter(top.split_whitespace()).join(" ").contains("µs 4 1 1 0 2 0 4 "), "{top}");
}
