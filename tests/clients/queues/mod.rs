//! Share groups.

mod cost;
mod defaults;
mod delays;
mod deliveries;
mod expiry;
mod fetches;
mod files;
mod http;
mod interruptions;
mod jobs;
mod letters;
mod order;
mod redrives;
mod stalls;
mod tools;

use crate::commands::done;
use crate::hostile::produce_batch;
use crate::probe::admin::altered;
use crate::probe::topics::name;
use millrace_model::builder::BatchBuilder;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Clock as _, SystemClock, Timestamp};
use millrace_protocol::messages::create_topics_request::CreatableTopic;
use millrace_protocol::messages::{CreateTopicsRequest, IncrementalAlterConfigsRequest};
use millrace_tests::broker::{Broker, Options, skipped_on_kafka, skipped_on_several_nodes};
use millrace_tests::queue::{Got, Worker};
use millrace_tests::wire::ask;
use serde_json::Value;

const TOPIC: &str = "jobs";
const GROUP: &str = "workers";
/// The name of a view and of its queue, and values that it shows and leaves out.
const VIEW: &str = "urgent";
const SHOWN: &str = r#"{"priority":1}"#;
const HIDDEN: &str = r#"{"priority":2}"#;

/// The lines with which a queue delivers a failed job again at once, and only counts a dead one.
const AS_IN_KAFKA: &str = "backoff = '0s'\ndead-letter-topic = false\n";

/// Returns options that allow short locks, with few partitions in the internal topics.
fn options() -> Options {
    let config = [
        ("group.share.min.record.lock.duration.ms", "1000"),
        ("share.coordinator.state.topic.num.partitions", "3"),
        ("offsets.topic.num.partitions", "3"),
    ];
    Options { config: config.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec(), ..Options::default() }
}

/// Starts one node of Millrace with the topic, and a queue with these lines in its table.
fn start(queue: &str) -> Option<Broker> {
    start_with(options(), queue)
}

fn start_with(options: Options, queue: &str) -> Option<Broker> {
    if skipped_on_kafka("it has no topic files") || skipped_on_several_nodes("one node must lead all partitions") {
        return None;
    }
    let broker = Broker::with(options);
    crate::aggregates::apply(&broker, &[(TOPIC, &format!("[[queue]]\ngroup = '{GROUP}'\n{queue}"))]);
    Some(broker)
}

/// Creates [`VIEW`], and a queue with these lines in its table.
fn apply_filtered_view(broker: &Broker, queue: &str) {
    let plugin = "use = 'filter-fields'\nstage = 'fetch'\nconfig.where = 'priority == 1'\nlimits.time = '5s'";
    let view = format!("kind = 'view'\nof = '{TOPIC}'\n[[plugin]]\n{plugin}\n[[queue]]\ngroup = '{VIEW}'\n{queue}");
    crate::aggregates::apply(broker, &[(VIEW, &view)]);
}

/// Creates a topic with Kafka's requests, and a group that reads it from its beginning with these configs.
fn create(address: &str, (topic, partitions): (&str, i32), group: &str, configs: &[(&str, &str)]) {
    let topic =
        CreatableTopic::default().with_name(name(topic)).with_num_partitions(partitions).with_replication_factor(-1);
    assert_eq!(ask(address, &CreateTopicsRequest::default().with_topics(vec![topic])).unwrap().topics[0].error_code, 0);
    let all = configs.iter().chain(&[("share.auto.offset.reset", "earliest")]);
    let steps: Vec<_> = all.map(|(key, value)| (*key, 0, Some(*value))).collect();
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![altered(32, group, &steps)]);
    let response = ask(address, &request).unwrap();
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
}

fn now() -> i64 {
    SystemClock::default().now().get()
}

/// Returns a batch of values, each with the text of its delivery time if it has one.
fn batch(records: impl IntoIterator<Item = (String, Option<String>)>) -> bytes::Bytes {
    let mut builder = BatchBuilder::new();
    for (value, time) in records {
        let headers = Vec::from_iter(time.as_ref().map(|time| (&b"millrace.deliver-at"[..], Some(time.as_bytes()))));
        builder.append(Timestamp::new(now()), None, Some(value.as_bytes()), HeaderSource::Pairs(&headers)).unwrap();
    }
    builder.build().unwrap().bytes().clone()
}

/// Produces one batch to the topic, with these numbers as values.
fn produce(broker: &Broker, numbers: std::ops::Range<i64>) {
    let records = batch(numbers.map(|number| (number.to_string(), None)));
    assert_eq!(produce_batch(broker.port(), TOPIC, 0, records).error, 0);
}

fn join(broker: &Broker) -> Worker {
    Worker::join(&broker.bootstrap(), GROUP, TOPIC)
}

/// Returns the offsets of deliveries with their numbers.
fn deliveries(records: &[Got]) -> Vec<(i64, i16)> {
    records.iter().map(|it| (it.offset, it.count)).collect()
}

/// Returns the available records of a group's first partition, those in flight, the waiting and the dead ones.
fn counts(broker: &Broker, group: &str) -> [i64; 4] {
    let described: Value = serde_json::from_str(&done(broker, &["group", "describe", group, "--json"], "")).unwrap();
    ["available", "in_flight", "waiting", "dead"].map(|state| described["queues"][0][state].as_i64().unwrap())
}
