//! What the broker does for every connector, with the two connectors in `tests/guests` that obey their configs and records.

use crate::support::{command, committed, deploy, produce, push, rest, status_when, task_in_state};
use millrace_model::batch::HEADER_LEN;
use millrace_model::builder::{BatchBuilder, Section};
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Compression, Timestamp};
use millrace_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use millrace_protocol::messages::delete_topics_request::DeleteTopicState;
use millrace_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use millrace_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use millrace_protocol::messages::{
    CreatePartitionsRequest, DeleteTopicsRequest, IncrementalAlterConfigsRequest, MetadataRequest, ProduceRequest,
    TopicName,
};
use millrace_tests::broker::Broker;
use millrace_tests::extent;
use millrace_tests::guests::guest;
use millrace_tests::patience::until;
use millrace_tests::record::{Record, Seen};
use millrace_tests::wire::ask;
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;
use tempfile::TempDir;

pub fn push_scripted(http: u16) {
    ["scripted-source", "scripted-sink"].into_iter().for_each(|name| push(http, name, &guest(name)));
}

pub fn broker() -> Broker {
    let broker = Broker::start();
    push_scripted(broker.http());
    broker
}

pub fn with(mut config: Value, more: Value) -> Value {
    config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    config
}

/// Returns the config of a source that writes to the topic `numbers`.
pub fn source(more: Value) -> Value {
    with(json!({"connector.class": "scripted-source", "topic": "numbers"}), more)
}

/// The file of a sink.
pub struct Target(TempDir);

impl Target {
    pub fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub fn config(&self, more: Value) -> Value {
        with(json!({"connector.class": "scripted-sink", "file": self.file(), "grants.write": self.0.path()}), more)
    }

    pub fn file(&self) -> PathBuf {
        self.0.path().join("out")
    }

    pub fn lines(&self) -> Vec<String> {
        fs::read_to_string(self.file()).unwrap_or_default().lines().map(str::to_owned).collect()
    }

    /// Waits until it has so many records, and returns their values.
    pub fn values(&self, count: usize) -> Vec<String> {
        until(|| self.lines().len(), |found| *found >= count);
        self.lines().iter().map(|line| line.splitn(4, ' ').nth(3).unwrap().to_owned()).collect()
    }

    pub fn accept(&self) {
        fs::write(self.0.path().join("out.accept"), "").unwrap();
    }
}

pub fn write(broker: &Broker, topic: &str, values: &[&str]) {
    let records: Vec<_> = values.iter().map(|value| Record::new(None, Some(value.as_bytes()), 1)).collect();
    produce(&broker.bootstrap(), topic, &records);
}

pub fn stored(bootstrap: &str, topic: &str, count: usize) -> Vec<Seen> {
    until(|| committed(bootstrap, topic).len(), |found| *found >= count);
    committed(bootstrap, topic)
}

fn value(seen: &Seen) -> Value {
    serde_json::from_slice(seen.record.value.as_ref().unwrap()).unwrap()
}

/// Returns the numbers that a task of the source has written.
pub fn numbers(records: &[Seen], task: u64) -> Vec<u64> {
    records.iter().map(value).filter(|value| value["task"] == task).map(|value| value["n"].as_u64().unwrap()).collect()
}

pub fn header(seen: &Seen, name: &str) -> String {
    let (_, value) = seen.record.headers.iter().find(|(key, _)| *key == format!("__connect.errors.{name}")).unwrap();
    String::from_utf8(value.clone().unwrap()).unwrap()
}

fn offsets(http: u16, name: &str) -> Value {
    rest(http, "GET", &format!("/connectors/{name}/offsets"), None).1["offsets"].take()
}

pub fn position(http: u16, name: &str) -> Value {
    offsets(http, name)[0]["offset"]["kafka_offset"].clone()
}

pub fn order(http: u16, name: &str, action: &str) {
    let (status, answer) = rest(
        http,
        if action.contains("restart") { "POST" } else { "PUT" },
        &format!("/connectors/{name}/{action}"),
        None,
    );
    assert!(status < 300, "{answer}");
}

#[test]
fn records_pass_from_a_source_to_a_sink_in_order() {
    let (broker, target) = (broker(), Target::new());
    // The sink exists before its topic.
    deploy(broker.http(), "out", target.config(json!({"topics.regex": "num.*", "tasks.max": 2})));
    let count = extent::pick(1000_u64, 5000);
    let more = json!({"count": count, "tasks.max": 3, "topic.creation.default.partitions": 4, "producer.override.compression.type": "lz4"});
    deploy(broker.http(), "in", source(more));
    let total = usize::try_from(3 * count).unwrap();
    let (values, records) = (target.values(total), committed(&broker.bootstrap(), "numbers"));
    for task in 0..3 {
        let delivered =
            values.iter().map(|text| serde_json::from_str::<Value>(text).unwrap()).filter(|it| it["task"] == task);
        assert!(
            delivered.map(|it| it["n"].as_u64().unwrap()).eq(0..count)
                && numbers(&records, task).into_iter().eq(0..count)
        );
    }
    assert_eq!(rest(broker.http(), "GET", "/connectors/in/topics", None).1, json!({"in": {"topics": ["numbers"]}}));
    let metrics = || rest(broker.http(), "GET", "/metrics", None).1.to_string();
    until(
        || {
            ["in", "out"]
                .map(|name| metrics().contains(&format!(r#"connector_records_total{{connector=\"{name}\"}} {total}"#)))
        },
        |found| *found == [true; 2],
    );
}

#[test]
fn a_source_stores_each_record_once_through_pauses_restarts_and_other_numbers_of_tasks() {
    let broker = broker();
    let (http, config) = (broker.http(), |tasks: u32| {
        source(json!({"count": 3000, "per.poll": 10, "pause.ms": 10, "tasks.max": tasks}))
    });
    deploy(http, "in", config(3));
    task_in_state(http, "in", "RUNNING");
    order(http, "in", "pause");
    status_when(http, "in", |status| status["tasks"].as_array().unwrap().iter().all(|task| task["state"] == "PAUSED"));
    let paused = offsets(http, "in");
    order(http, "in", "restart?includeTasks=true");
    task_in_state(http, "in", "PAUSED");
    assert_eq!(offsets(http, "in"), paused);
    order(http, "in", "resume");
    for tasks in [1, 2, 3] {
        deploy(http, "in", config(tasks));
        task_in_state(http, "in", "RUNNING");
        order(http, "in", "tasks/0/restart");
    }
    let records = stored(&broker.bootstrap(), "numbers", 9000);
    (0..3).for_each(|task| assert!(numbers(&records, task).into_iter().eq(0..3000), "task {task}"));
}

#[test]
fn offsets_can_be_changed_only_while_a_connector_is_stopped() {
    let (broker, target) = (broker(), Target::new());
    let http = broker.http();
    deploy(http, "in", source(json!({"count": 3})));
    deploy(http, "out", target.config(json!({"topics": "numbers"})));
    target.values(3);
    let of_source = json!([{"partition": {"task": 0}, "offset": {"next": 2}}]);
    let of_sink =
        json!([{"partition": {"kafka_topic": "numbers", "kafka_partition": 0}, "offset": {"kafka_offset": 1}}]);
    for (name, wanted) in [("out", of_sink), ("in", of_source)] {
        let alter = || rest(http, "PATCH", &format!("/connectors/{name}/offsets"), Some(json!({"offsets": wanted}))).0;
        assert_eq!(alter(), 400);
        order(http, name, "stop");
        assert_eq!((alter(), offsets(http, name)), (200, wanted.clone()));
    }
    ["in", "out"].into_iter().for_each(|name| order(http, name, "resume"));
    let delivered: Vec<_> =
        target.values(6).iter().map(|text| serde_json::from_str::<Value>(text).unwrap()["n"].take()).collect();
    assert_eq!(delivered, [0, 1, 2, 1, 2, 2]);
    for name in ["in", "out"] {
        order(http, name, "stop");
        assert_eq!(
            (rest(http, "DELETE", &format!("/connectors/{name}/offsets"), None).0, offsets(http, name)),
            (200, json!([]))
        );
    }
}

#[test]
fn the_position_of_a_sink_stays_before_the_first_record_that_is_not_durable() {
    let mut broker = broker();
    let http = broker.http();
    for (name, first) in [("retried", "retry"), ("uncertain", "uncertain"), ("failed", "fail")] {
        let target = Target::new();
        write(&broker, name, &["a"]);
        deploy(http, name, target.config(json!({"topics": name, "errors.retry.delay.max.ms": 100})));
        until(|| position(http, name), |position| *position == 1);
        write(&broker, name, &[first, "b"]);
        status_when(http, name, |status| status["tasks"][0]["trace"].is_string());
        assert_eq!((position(http, name), target.lines().len()), (json!(1), 1));
        broker.kill();
        target.accept();
        broker.restart();
        assert_eq!(target.values(3), ["a", first, "b"]);
        until(|| position(http, name), |position| *position == 3);
        status_when(http, name, |status| status["tasks"][0]["trace"].is_null());
        assert_eq!(rest(http, "DELETE", &format!("/connectors/{name}"), None).0, 204);
    }
}

#[test]
fn a_sink_that_stops_in_order_flushes_and_delivers_nothing_twice() {
    let (mut broker, target) = (broker(), Target::new());
    write(&broker, "in", &["a", "hold", "b"]);
    deploy(broker.http(), "out", target.config(json!({"topics": "in"})));
    until(|| position(broker.http(), "out"), |position| *position == 1);
    assert_eq!(target.values(1), ["a"]);
    // What it buffers is lost, and delivered again.
    broker.kill();
    broker.restart();
    let metrics = || rest(broker.http(), "GET", "/metrics", None).1.to_string();
    until(|| metrics().contains(r#"connector_records_total{connector=\"out\"} 2"#), |found| *found);
    broker.stop();
    assert_eq!(target.values(3), ["a", "hold", "b"]);
    broker.restart();
    write(&broker, "in", &["c"]);
    assert_eq!(target.values(4), ["a", "hold", "b", "c"]);
}

#[test]
fn a_refused_record_stops_the_task_or_becomes_a_dead_letter() {
    let (broker, target) = (broker(), Target::new());
    let http = broker.http();
    write(&broker, "in", &["reject", "uncertain", "b"]);
    deploy(http, "out", target.config(json!({"topics": "in"})));
    let trace = task_in_state(http, "out", "FAILED")["trace"].to_string();
    assert!(trace.contains("offset 0 of in-0 is refused: as ordered"), "{trace}");
    let tolerant =
        json!({"errors.tolerance": "all", "errors.deadletterqueue.topic.name": "dead", "errors.retry.timeout": 200});
    deploy(http, "out", target.config(with(json!({"topics": "in"}), tolerant.clone())));
    assert_eq!(target.values(1), ["b"]);
    let letters = stored(&broker.bootstrap(), "dead", 2);
    let described: Vec<_> =
        letters.iter().map(|letter| ["offset", "exception.message"].map(|name| header(letter, name))).collect();
    assert_eq!(
        described,
        [["0", "as ordered"], ["1", "errors.retry.timeout has expired, and the target system may have it: no answer"]]
    );

    deploy(http, "in", source(json!({"act": "reject-odd", "count": 4})));
    assert!(task_in_state(http, "in", "FAILED")["trace"].to_string().contains("the number is odd"));
    deploy(http, "in", source(with(json!({"act": "reject-odd", "count": 4}), tolerant)));
    assert_eq!(numbers(&stored(&broker.bootstrap(), "numbers", 2), 0), [0, 2]);
    assert_eq!(numbers(&stored(&broker.bootstrap(), "dead", 4)[2..], 0), [1, 3]);
}

#[test]
fn transforms_predicates_and_converters_apply_in_both_directions() {
    let (broker, target) = (broker(), Target::new());
    let steps = json!({
        "count": 4, "value.converter": "org.apache.kafka.connect.json.JsonConverter", "transforms": "some,rename",
        "transforms.some.type": "filter-fields", "transforms.some.where": "n != 1",
        "transforms.rename.type": "mask-fields", "transforms.rename.config": r#"{"fields": ["task"]}"#,
        "transforms.rename.predicate": "two", "transforms.rename.negate": "true",
        "predicates.two.type": "filter-fields", "predicates.two.where": "n == 2",
    });
    deploy(broker.http(), "in", source(steps));
    let payloads: Vec<_> =
        stored(&broker.bootstrap(), "numbers", 3).iter().map(|seen| value(seen)["payload"].take()).collect();
    let masked: Vec<_> = payloads.iter().map(|it| (it["n"].as_u64().unwrap(), it["task"] != 0)).collect();
    assert_eq!(masked, [(0, true), (2, false), (3, true)]);

    write(&broker, "numbers", &["no JSON"]);
    let steps = json!({"topics": "numbers", "value.converter": "JsonConverter", "transforms": "t", "transforms.t.type": "filter-fields", "transforms.t.where": "n > 0"});
    deploy(broker.http(), "out", target.config(steps));
    assert!(
        task_in_state(broker.http(), "out", "FAILED")["trace"].to_string().contains("its value cannot be converted")
    );
    assert_eq!(target.values(2), [payloads[1].to_string(), payloads[2].to_string()]);
}

pub fn delete_topic(broker: &Broker, topic: &str) -> bool {
    let request =
        DeleteTopicsRequest::default().with_topics(vec![DeleteTopicState::default().with_name(Some(name(topic)))]);
    ask(&broker.bootstrap(), &request.with_timeout_ms(10_000)).unwrap().responses[0].error_code == 0
}

pub fn name(topic: &str) -> TopicName {
    TopicName(topic.to_owned().into())
}

#[test]
fn a_sink_delivers_all_of_a_topic_that_was_created_anew_or_says_why_not() {
    let (broker, targets) = (broker(), [Target::new(), Target::new()]);
    write(&broker, "in", &["a", "hold", "b"]);
    deploy(broker.http(), "plain", targets[0].config(json!({"topics": "in"})));
    deploy(broker.http(), "keeping", targets[1].config(json!({"topics": "in", "keeps.positions": true})));
    targets.iter().for_each(|target| assert_eq!(target.values(1), ["a"]));
    assert!(delete_topic(&broker, "in"));
    write(&broker, "in", &["c", "d", "e", "f"]);
    assert_eq!(targets[0].values(7), ["a", "hold", "b", "c", "d", "e", "f"]);
    assert!(
        task_in_state(broker.http(), "keeping", "FAILED")["trace"]
            .to_string()
            .contains("for in-0, but this connector has no committed offset")
    );
}

#[test]
fn a_partition_whose_records_are_tried_again_holds_up_no_other() {
    let (broker, target) = (broker(), Target::new());
    write(&broker, "stuck", &["a", "retry"]);
    deploy(broker.http(), "out", target.config(json!({"topics": "stuck,other"})));
    status_when(broker.http(), "out", |status| status["tasks"][0]["trace"].is_string());
    until(|| position(broker.http(), "out"), |position| *position == 1);
    write(&broker, "other", &["b"]);
    assert_eq!(target.values(2), ["a", "b"]);
}

#[test]
fn a_sink_that_begins_at_the_end_misses_nothing_while_it_cannot_be_opened() {
    let (broker, target) = (broker(), Target::new());
    let file = target.file();
    fs::create_dir(&file).unwrap();
    write(&broker, "in", &["old"]);
    deploy(
        broker.http(),
        "out",
        target.config(json!({"topics": "in", "consumer.override.auto.offset.reset": "latest"})),
    );
    task_in_state(broker.http(), "out", "RESTARTING");
    write(&broker, "in", &["new"]);
    fs::remove_dir(file).unwrap();
    assert_eq!(target.values(1), ["new"]);
}

#[test]
fn a_batch_that_cannot_be_read_is_refused_after_the_records_before_it() {
    let (broker, target) = (broker(), Target::new());
    write(&broker, "in", &["a"]);
    let garbage = Section::encoded([&[0; HEADER_LEN][..], &[0xff; 30]].concat(), 1, Some(0));
    let mut valid = BatchBuilder::new();
    valid.append(Timestamp::new(1), None, None, HeaderSource::None).unwrap();
    let batch = garbage.seal(*valid.build().unwrap().header(), Compression::Gzip, None).unwrap();
    let id = ask(&broker.bootstrap(), &MetadataRequest::default().with_topics(None))
        .unwrap()
        .topics
        .into_iter()
        .find(|it| it.name == Some(name("in")))
        .unwrap()
        .topic_id;
    let data = TopicProduceData::default()
        .with_topic_id(id)
        .with_partition_data(vec![PartitionProduceData::default().with_records(Some(batch.bytes().clone()))]);
    let answer = ask(
        &broker.bootstrap(),
        &ProduceRequest::default().with_acks(-1).with_timeout_ms(10_000).with_topic_data(vec![data]),
    )
    .unwrap();
    assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
    write(&broker, "in", &["b"]);
    deploy(broker.http(), "out", target.config(json!({"topics": "in"})));
    assert!(
        task_in_state(broker.http(), "out", "FAILED")["trace"].to_string().contains("the batch at offset 1 of in-0")
    );
    deploy(broker.http(), "out", target.config(json!({"topics": "in", "errors.tolerance": "all"})));
    assert_eq!(target.values(2), ["a", "b"]);
}

#[test]
fn a_record_that_is_too_large_for_any_topic_becomes_a_short_dead_letter() {
    let broker = broker();
    deploy(
        broker.http(),
        "in",
        source(
            json!({"act": "large 2000000", "count": 1, "errors.tolerance": "all", "errors.deadletterqueue.topic.name": "dead"}),
        ),
    );
    let letter = &stored(&broker.bootstrap(), "dead", 1)[0];
    assert_eq!(
        (letter.record.value.as_ref().unwrap().len(), header(letter, "truncated")),
        (1024, "2000000".to_owned())
    );
    assert_eq!(numbers(&stored(&broker.bootstrap(), "numbers", 1), 0), [0]);
}

#[test]
fn no_client_can_take_the_offsets_of_sources_away() {
    let (broker, offsets) = (broker(), "__connector_offsets");
    let (address, set) = (
        broker.bootstrap(),
        AlterableConfig::default().with_name("cleanup.policy".into()).with_value(Some("delete".into())),
    );
    assert!(!command(broker.http(), &["topic", "create", offsets]).0);
    deploy(broker.http(), "in", source(json!({})));
    stored(&address, "numbers", 10);
    assert!(!delete_topic(&broker, offsets));
    let more = CreatePartitionsTopic::default().with_name(name(offsets)).with_count(13).with_assignments(None);
    assert_ne!(
        ask(&address, &CreatePartitionsRequest::default().with_topics(vec![more])).unwrap().results[0].error_code,
        0
    );
    let topic = AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(offsets.into())
        .with_configs(vec![set]);
    assert_ne!(
        ask(&address, &IncrementalAlterConfigsRequest::default().with_resources(vec![topic])).unwrap().responses[0]
            .error_code,
        0
    );
}

#[test]
fn a_grant_that_a_third_party_connector_may_lack_is_only_a_warning() {
    let broker = broker();
    let validate =
        |config| rest(broker.http(), "PUT", "/connector-plugins/scripted-sink/config/validate", Some(config)).1;
    let directory = tempfile::tempdir().unwrap();
    let config = json!({"name": "out", "connector.class": "scripted-sink", "topics": "in", "file": directory.path().join("all")});
    let (answer, advice) = (validate(config.clone()), format!("add {} to grants.write", directory.path().display()));
    assert!(answer["error_count"] == 0 && answer["warnings"].to_string().contains(&advice), "{answer}");
    let text = format!(
        "[connector]\nname = 'out'\nuse = 'scripted-sink'\n[connector.config]\ntopics = 'in'\nfile = {}",
        config["file"]
    );
    let files = json!({"files": [{"file": "out.toml", "text": text}]});
    let (status, plan) = rest(broker.http(), "POST", "/v1/plan", Some(files));
    assert!(status == 200 && plan["warnings"].to_string().contains(&advice), "{plan}");
    assert_eq!(validate(with(config, json!({"grants.write": directory.path()}))).get("warnings"), None);
}
