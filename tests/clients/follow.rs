//! A filter and a router at the follow stage copy records to other topics while the broker is killed. For consumers of committed records, each of
//! these topics must have the records that the plugin writes to it, once and in order.
//!
//! The tests include a short run; `MILLRACE_FOLLOW_KILLS` sets the number of kills. `MILLRACE_SEED` repeats the times of the kills, but not the
//! scheduling of the processes.

use std::time::{Duration, Instant, UNIX_EPOCH};

use millrace_tests::broker::{Broker, Options, skipped_on_kafka};
use millrace_tests::client::{Commands as _, Library};
use millrace_tests::delay;
use millrace_tests::extent;
use millrace_tests::guests::guest;
use millrace_tests::librdkafka::config;
use millrace_tests::patience::{Closing, PATIENCE, within};
use millrace_tests::record::Record;
use millrace_tests::seed::Seed;
use millrace_tests::session;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::{Message as _, Offset, TopicPartitionList};
use serde_json::json;

const PARTITIONS: i32 = 3;

/// The topic that gets the load. Its values are `PRODUCER:NUMBER:PADDING`, and the first letter of the padding is `a` plus the number modulo 26.
const SOURCE: &str =
    "[topic]\nname = \"numbers\"\npartitions = 3\n[[plugin]]\nstage = \"follow\"\nlimits = { time = \"10s\" }\n";

const FILTER: &str = r#"
use = "filter-fields"
outputs = ["some-numbers"]
config = { where = "$value contains ':a' or $value contains ':f' or $value contains ':g' or $value contains ':z'" }
"#;

const ROUTER: &str = r#"
path = "by_number.wasm"
outputs = ["thirds", "evens"]
"#;

/// A topic, and whether it must have the record with a number.
type Output = (&'static str, fn(u64) -> bool);

/// Returns the numbers of the committed records of each partition.
fn read(bootstrap: &str, topic: &str) -> Vec<Vec<u64>> {
    let mut settings = config(bootstrap);
    settings.set("group.id", "unused").set("enable.auto.commit", "false").set("enable.partition.eof", "true");
    settings.set("isolation.level", "read_committed").set("auto.offset.reset", "error");
    let consumer: Closing<BaseConsumer> = settings.create().map(Closing::new).expect("a consumer");
    let mut assigned = TopicPartitionList::new();
    for partition in 0..PARTITIONS {
        assigned.add_partition_offset(topic, partition, Offset::Offset(0)).expect("an offset");
    }
    consumer.assign(&assigned).expect("an assignment");
    let mut found = vec![Vec::new(); usize::try_from(PARTITIONS).expect("few")];
    let (mut ended, deadline) = (0, Instant::now() + PATIENCE);
    while ended < PARTITIONS {
        assert!(Instant::now() < deadline, "the end of the output is not reached");
        match consumer.poll(Duration::from_millis(200)) {
            Some(Ok(message)) => {
                let value = String::from_utf8_lossy(message.payload().expect("a value")).into_owned();
                let number = value.split(':').nth(1).and_then(|number| number.parse().ok()).expect("a number");
                found[usize::try_from(message.partition()).expect("few")].push(number);
            }
            Some(Err(KafkaError::PartitionEOF(_))) => ended += 1,
            // The broker may have just started.
            Some(Err(_)) | None => {}
        }
    }
    found
}

/// Waits until an output has at least as many records as expected, and compares them. `sent` is the number of
/// all records of the load, and `markers` follow them in every partition.
fn compare(bootstrap: &str, (topic, has): Output, sent: u64, markers: &[u64]) {
    let partition = |at: i32| {
        let numbers = (0..sent).filter(|number| number % PARTITIONS as u64 == at as u64 && has(*number));
        numbers.chain(markers.iter().copied()).collect::<Vec<_>>()
    };
    let expected: Vec<_> = (0..PARTITIONS).map(partition).collect();
    let count = |numbers: &[Vec<u64>]| numbers.iter().map(Vec::len).sum::<usize>();
    let (Ok(found) | Err(found)) =
        within(PATIENCE, || read(bootstrap, topic), |found| count(found) >= count(&expected));
    for (partition, (found, expected)) in found.iter().zip(&expected).enumerate() {
        let first = found.iter().zip(expected).position(|(found, expected)| found != expected);
        let about = first.map(|at| (at, &found[at.saturating_sub(3)..found.len().min(at + 4)]));
        assert_eq!((found.len(), about), (expected.len(), None), "records and first difference in {topic}-{partition}");
    }
}

#[test]
fn a_filter_copies_every_record_once_and_in_order_though_the_broker_is_killed() {
    copy_while_killed(FILTER, &[("some-numbers", |number| matches!(number % 26, 0 | 5 | 6 | 25))]);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_router_writes_every_record_once_to_each_of_its_topics_though_the_broker_is_killed() {
    copy_while_killed(ROUTER, &[("evens", |number| number % 2 == 0), ("thirds", |number| number % 3 == 0)]);
}

fn copy_while_killed(plugin: &str, outputs: &[Output]) {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let kills = extent::variable("MILLRACE_FOLLOW_KILLS", 2, 5);
    let mut seed = Seed::from_environment("follow");
    let topics = tempfile::tempdir().expect("a temporary directory");
    let write = |file: &str, text: &[u8]| std::fs::write(topics.path().join(file), text).expect("a file");
    write("numbers.toml", format!("{SOURCE}{plugin}").as_bytes());
    write("by_number.wasm", &guest("by-number"));
    for (topic, _) in outputs {
        write(&format!("{topic}.toml"), format!("[topic]\nname = \"{topic}\"\npartitions = 3\n").as_bytes());
    }
    let mut broker = Broker::with(Options { topics: Some(topics.path().to_path_buf()), ..Options::default() });
    let mut client = session::open(Library::Librdkafka, &broker.bootstrap());
    let acks = tempfile::NamedTempFile::new().expect("a temporary file");
    client.must(json!({
        "op": "load", "topic": "numbers", "partitions": PARTITIONS, "producer": "p", "codec": "lz4", "bytes": 100,
        "rate": 4000, "timeout_ms": 600_000, "path": acks.path(),
    }));
    for _ in 0..kills {
        delay::before_fault(Duration::from_millis(seed.between(100, 2_000)));
        broker.kill();
        delay::during_fault(Duration::from_millis(seed.between(0, 200)));
        broker.restart();
    }
    let done = client.call(&json!({"op": "stop"})).expect("the load ends");
    assert!(done["failed"].is_null(), "{}", done["failed"]);
    let sent = done["sent"].as_u64().expect("a count");
    for output in outputs {
        compare(&broker.bootstrap(), *output, sent, &[]);
    }
    // The plugin begins again at its position, and must not copy anything twice.
    broker.kill();
    broker.restart();
    // Every output gets this record, and a second copy of another one would precede it.
    let marker = sent.next_multiple_of(6);
    let value = format!("p:{marker}:a");
    let now = i64::try_from(UNIX_EPOCH.elapsed().expect("after 1970").as_millis()).expect("a time");
    let markers = Vec::from_iter((0..PARTITIONS).map(|at| Record::new(None, Some(value.as_bytes()), now).on(at)));
    let mut client = session::open(Library::Librdkafka, &broker.bootstrap());
    assert!(client.produce("numbers", "none", &markers).iter().all(Result::is_ok));
    for output in outputs {
        compare(&broker.bootstrap(), *output, sent, &[marker]);
    }
    eprintln!("follow: {kills} kills, {sent} records produced");
}
