//! Hidden topics whose names are common words. If an error lacked such a word, its reader could guess the name.

use millrace_model::builder::BatchBuilder;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Clock as _, SystemClock};
use millrace_protocol::messages::create_topics_request::CreatableTopic;
use millrace_protocol::messages::delete_topics_request::DeleteTopicState;
use millrace_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use millrace_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest, ProduceRequest, TopicName};
use millrace_tests::patience::until;
use serde_json::{Value, json};

use crate::generated::world;
use crate::sasl_client::{SaslClient, text};
use crate::site::Site;

const WORDS: [&str; 12] =
    ["already", "field", "is", "key", "not", "of", "plugin", "records", "schema", "table", "the", "topic"];

/// Returns a node on which each of the [`WORDS`] is a view of Eve's topic `eve-in`, and hidden from her.
fn start() -> Site {
    let site = world::start();
    site.grant("eve", &["all topic eve-*", "all connector eve-*", "all plugin *"]);
    let view = |name: &str| {
        format!(
            "[topic]\nname = '{name}'\nkind = 'view'\nof = 'eve-in'\n[[plugin]]\nstage = 'fetch'\nquery = 'SELECT number'"
        )
    };
    let views = WORDS.map(view);
    let mut files = vec!["[topic]\nname = 'eve-in'"];
    files.extend(views.iter().map(String::as_str));
    site.apply("admin", &files);
    site
}

/// Returns the message and the reason of the record with which the topic `eve-checked` refuses it.
fn refusal(client: &mut SaslClient, key: Option<&[u8]>, value: &str) -> [String; 2] {
    let mut batch = BatchBuilder::new();
    batch.append(SystemClock::default().now(), key, Some(value.as_bytes()), HeaderSource::None).unwrap();
    let partition = PartitionProduceData::default().with_records(Some(batch.build().unwrap().into_bytes()));
    let data =
        TopicProduceData::default().with_name(TopicName(text("eve-checked"))).with_partition_data(vec![partition]);
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![data]);
    // The error is retriable, and has no records, until the plugin has started.
    let produce = || client.try_ask(9, &request).unwrap().responses.remove(0).partition_responses.remove(0);
    let refused = until(produce, |response| !response.record_errors.is_empty());
    [&refused.error_message, &refused.record_errors[0].batch_index_error_message]
        .map(|message| message.as_ref().unwrap().as_str().to_owned())
}

#[test]
fn the_errors_of_kafkas_requests_keep_their_own_words() {
    let site = start();
    let checked = "[topic]\nname = 'eve-checked'\npartitions = 1\nconfig = { 'cleanup.policy' = 'compact' }\n\
        [[plugin]]\nuse = 'dynamic'\nstage = 'produce'";
    site.apply("admin", &[checked]);
    let mut eve = SaslClient::of_user(site.0.port("sasl"), "eve", "eve-password");

    let [message, reason] = refusal(&mut eve, Some(b"k"), "overflow");
    assert_eq!(reason, "the plugin's stack overflowed");
    assert_eq!(message, format!("dynamic@1.0.0 refuses 1 of 1 records; record 0: {reason}"));

    // A plugin can name any topic.
    let [message, reason] = refusal(&mut eve, Some(b"k"), "reject look into records");
    assert_eq!(reason, "look into (hidden)");
    assert_eq!(message, format!("dynamic@1.0.0 refuses 1 of 1 records; record 0: {reason}"));

    let [message, reason] = refusal(&mut eve, None, "keep");
    assert_eq!(reason, "Compacted topic cannot accept message without key in topic partition eve-checked-0");
    assert!(message.starts_with("One or more records") && !message.contains("(hidden)"), "{message}");

    let name = TopicName(text("eve-in"));
    let topic = CreatableTopic::default().with_name(name.clone()).with_num_partitions(1).with_replication_factor(1);
    let created = eve.ask(&CreateTopicsRequest::default().with_topics(vec![topic])).topics.remove(0);
    assert_eq!(created.error_message.as_deref(), Some("Topic 'eve-in' already exists."));

    let topic = DeleteTopicState::default().with_name(Some(name));
    let request = DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
    let message = eve.ask(&request).responses.remove(0).error_message.unwrap();
    let expected = "eve-in cannot be deleted, because (hidden) is a view of it; delete the view first";
    assert!(message.as_str().starts_with(expected), "{message:?}");
}

#[test]
fn the_errors_of_connect_the_registry_and_iceberg_and_a_schema_conflict_keep_their_own_words() {
    let site = start();
    let record =
        |fields: Value| json!({"schema": json!({"type": "record", "name": "A", "fields": fields}).to_string()});
    let register = "POST /subjects/eve-typed-value/versions";
    site.ok("admin", register, &record(json!([])));
    let masked = "[topic]\nname = 'eve-typed'\nconfig = { 'millrace.value.format' = 'registry' }\n\
        [[plugin]]\nuse = 'mask-fields'\nstage = 'produce'\nconfig.fields = ['email']";
    site.apply("admin", &[masked]);

    let configure = "PUT /connectors/eve-sink/config";
    let sink = json!({"connector.class": "file-sink", "topics": "eve-in", "tasks.max": "x"});
    for (route, body, expected) in [
        ("GET /connectors/eve-sink", Value::Null, "Connector eve-sink not found"),
        (configure, sink, "Connector configuration is invalid and contains the following"),
        (configure, json!({"connector.class": "x"}), "the plugin store has no plugin x"),
        ("GET /subjects/eve-in-key/versions", Value::Null, "Subject 'eve-in-key' not found."),
        (register, record(json!([{"name": "b", "type": "int"}])), "The field 'b' at path"),
        (register, json!({"schema": "\"x\""}), "Invalid schema: the type x is not defined"),
        ("GET /iceberg/v1/millrace/namespaces/n/tables/t", Value::Null, "there is no table n.t"),
    ] {
        let error = site.ask("eve", route, &body).1.to_string();
        assert!(error.contains(expected) && !error.contains("(hidden)"), "{route}: {error}");
    }

    let causes = || {
        let problems = site.get("eve", "/v1/problems")["problems"].as_array().unwrap().clone();
        let conflicts = problems.iter().filter(|problem| problem["code"] == "schema-conflict");
        Vec::from_iter(conflicts.map(|problem| problem["cause"].clone()))
    };
    let causes = until(causes, |causes| !causes.is_empty());
    assert_eq!(causes, ["mask-fields hides the field email of eve-typed, which the schema 1 lacks"]);
}
