//! Deploys connectors, and writes and reads their topics.

use millrace_tests::broker::millrace;
use millrace_tests::librdkafka::config;
use millrace_tests::patience::{Closing, PATIENCE, until};
use millrace_tests::record::{Record, Seen};
use millrace_tests::tools::everything;
use rdkafka::client::ClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::message::{Header, Headers as _, OwnedHeaders};
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer as _, ProducerContext, ThreadedProducer};
use rdkafka::{Message as _, Offset, TopicPartitionList};
use serde_json::Value;
use std::collections::BTreeSet;
use std::process::Command;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Calls the HTTP port. Repeats the call while the node starts or has no controller. A response without a body is null.
pub fn rest(http: u16, method: &str, path: &str, body: Option<Value>) -> (u16, Value) {
    let call = || millrace_tests::rest::call(http, method, path, body.as_ref());
    let (status, text) = until(call, |answer| answer.as_ref().is_some_and(|(status, _)| *status != 503)).unwrap();
    (status, serde_json::from_str(&text).unwrap_or(if text.is_empty() { Value::Null } else { text.into() }))
}

/// Creates or changes a connector.
pub fn deploy(http: u16, name: &str, config: Value) {
    let (status, answer) = rest(http, "PUT", &format!("/connectors/{name}/config"), Some(config));
    assert!(matches!(status, 200 | 201), "{name} is refused with {status}: {answer}");
}

/// Returns the message for a config that must be refused.
pub fn refusal(http: u16, name: &str, config: Value) -> String {
    let (status, answer) = rest(http, "PUT", &format!("/connectors/{name}/config"), Some(config));
    assert_eq!(status, 400, "{answer}");
    answer["message"].as_str().unwrap().to_owned()
}

/// Waits until the status of a connector meets a condition, and returns it.
pub fn status_when(http: u16, name: &str, is_reached: impl Fn(&Value) -> bool) -> Value {
    until(|| rest(http, "GET", &format!("/connectors/{name}/status"), None).1, is_reached)
}

/// Waits until the first task of a connector has a state, and returns its status.
pub fn task_in_state(http: u16, name: &str, state: &str) -> Value {
    status_when(http, name, |status| status["tasks"][0]["state"] == state)["tasks"][0].take()
}

/// Returns the value of a series in `/metrics`, such as `name{label="text"}`.
pub fn metric(http: u16, series: &str) -> Option<u64> {
    let (_, all) = rest(http, "GET", "/metrics", None);
    all.as_str()?.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

/// Runs a command of `millrace` for a broker. Returns whether it succeeded, and all that it printed.
pub fn command(http: u16, arguments: &[&str]) -> (bool, String) {
    rest(http, "GET", "/v1/status", None);
    let output =
        Command::new(millrace()).args(arguments).env("MILLRACE_BROKER", format!("127.0.0.1:{http}")).output().unwrap();
    (output.status.success(), everything(&output))
}

/// Adds a component to the plugin store as version 1.0.0.
pub fn push(http: u16, name: &str, component: &[u8]) {
    let file = tempfile::NamedTempFile::with_suffix(".wasm").unwrap();
    std::fs::write(&file, component).unwrap();
    let (is_pushed, printed) =
        command(http, &["plugin", "push", file.path().to_str().unwrap(), "--name", name, "--version", "1.0.0"]);
    assert!(is_pushed, "{printed}");
}

#[derive(Default)]
struct Failures(Mutex<Vec<String>>);

impl ClientContext for Failures {}

impl ProducerContext for Failures {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        self.0.lock().unwrap().extend(result.as_ref().err().map(|(error, _)| error.to_string()));
    }
}

/// Writes records, and waits until all are acknowledged. Creates the topic if it does not exist.
pub fn produce(bootstrap: &str, topic: &str, records: &[Record]) {
    let mut settings = config(bootstrap);
    settings.set("enable.idempotence", "true").set("queue.buffering.max.messages", "0");
    let producer: Closing<ThreadedProducer<_>> =
        Closing::new(settings.create_with_context(Failures::default()).unwrap());
    for record in records {
        let add = |headers: OwnedHeaders, (key, value): &(String, Option<Vec<u8>>)| {
            headers.insert(Header { key, value: value.as_ref() })
        };
        let mut message = BaseRecord::to(topic).partition(record.partition).timestamp(record.timestamp);
        (message.key, message.payload) = (record.key.as_ref(), record.value.as_ref());
        producer
            .send(message.headers(record.headers.iter().fold(OwnedHeaders::new(), add)))
            .map_err(|(error, _)| error)
            .unwrap();
    }
    producer.flush(PATIENCE).unwrap();
    assert_eq!(*producer.context().0.lock().unwrap(), Vec::<String>::new());
}

/// Returns the committed records of a topic, by partition and offset. There are none if it does not exist.
pub fn committed(bootstrap: &str, topic: &str) -> Vec<Seen> {
    let mut settings = config(bootstrap);
    settings.set("group.id", "unused").set("enable.auto.commit", "false").set("enable.partition.eof", "true");
    settings
        .set("isolation.level", "read_committed")
        .set("fetch.wait.max.ms", "10")
        .set("fetch.queue.backoff.ms", "10");
    let consumer: Closing<BaseConsumer> = settings.create().map(Closing::new).unwrap();
    let metadata = until(
        || {
            consumer.fetch_metadata(None, Duration::from_secs(5)).map(|all| {
                all.topics().iter().find(|found| found.name() == topic).map_or(0, |found| found.partitions().len())
            })
        },
        Result::is_ok,
    );
    let (mut open, mut assigned): (BTreeSet<i32>, _) =
        ((0..).take(metadata.unwrap()).collect(), TopicPartitionList::new());
    open.iter().for_each(|partition| assigned.add_partition_offset(topic, *partition, Offset::Beginning).unwrap());
    consumer.assign(&assigned).unwrap();
    let (mut found, deadline) = (Vec::new(), Instant::now() + PATIENCE);
    while !open.is_empty() {
        assert!(Instant::now() < deadline, "the end of {topic} is not reached");
        match consumer.poll(Duration::from_millis(200)) {
            Some(Ok(message)) => {
                let headers = message.headers().into_iter().flat_map(|headers| headers.iter());
                let mut record =
                    Record::new(message.key(), message.payload(), message.timestamp().to_millis().unwrap_or(-1));
                record.headers =
                    headers.map(|header| (header.key.to_owned(), header.value.map(<[u8]>::to_vec))).collect();
                found.push(Seen {
                    offset: message.offset(),
                    append_time: None,
                    record: record.on(message.partition()),
                });
            }
            Some(Err(KafkaError::PartitionEOF(partition))) => drop(open.remove(&partition)),
            // A broker may have just been killed.
            Some(Err(_)) | None => {}
        }
    }
    found.sort_by_key(|seen| (seen.record.partition, seen.offset));
    found
}
