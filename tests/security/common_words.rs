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
use std::collections::BTreeSet;

use crate::generated::world;
use crate::sasl_client::{SaslClient, text};
use crate::site::{Site, files};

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
    let mut texts = vec!["[topic]\nname = 'eve-in'"];
    texts.extend(views.iter().map(String::as_str));
    site.apply("admin", &texts);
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

    let kept = site.get("eve", "/v1/topics/eve-checked/refusals");
    let reasons = Vec::from_iter(kept["refusals"].as_array().unwrap().iter().map(|refusal| &refusal["reason"]));
    assert_eq!(reasons, ["the plugin's stack overflowed", "look into (hidden)"]);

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

const EVENTS: &str = "[topic]\nname = 'hr-events'\npartitions = 2";

/// Returns requests that change nothing, and get an error, a warning or an impact.
fn requests_with_texts() -> Vec<(&'static str, Value)> {
    let plan = |text: &str| ("POST /v1/plan", files(&[text]));
    let query = |sql: &str| plan(&format!("[topic]\nname = 'hr-copy'\nquery = '{sql}'"));
    let plugin = |keys: &str| plan(&format!("{EVENTS}\n[[plugin]]\n{keys}"));
    vec![
        ("GET /v1/topics/hr-events/records?limit=0", Value::Null),
        ("GET /v1/topics/hr-events/records/0/7", Value::Null),
        ("GET /v1/topics/hr-events/keys", Value::Null),
        ("POST /v1/topics/hr-view/records", json!(1)),
        ("POST /v1/topics/hr-events/records?partition=9", json!(1)),
        ("DELETE /v1/topics/hr-events", Value::Null),
        ("POST /v1/topics", json!({"name": "hr-events"})),
        ("POST /v1/topics/hr-events/configs", json!({"set": {"cleanup.policy": "?"}})),
        ("POST /v1/topics/hr-events/partitions", json!({"total": 3, "dry_run": true})),
        ("POST /v1/topics/hr-view/trim", json!({"before": "end"})),
        ("POST /v1/topics/hr-copy/rollback", Value::Null),
        ("GET /v1/groups/hr-none", Value::Null),
        ("POST /v1/plan", json!({"misspelt": 1})),
        ("POST /v1/sql", json!({"query": "SELECT 1 +"})),
        ("POST /v1/preview", json!({"delete-topics-cascade": ["hr-events"]})),
        plan(&EVENTS.replace("partitions", "partitons")),
        plan(&EVENTS.replace('2', "1")),
        plan("[topic]\nname = 'hr-view'"),
        query("SELECT * FROM hr-view"),
        query("SELECT nothing(1) FROM hr-events"),
        query("SELECT count(*) FROM hr-events"),
        plugin("stage = 'follow'\nquery = 'SELECT *'\noutputs = ['hr-none']"),
        plugin("stage = 'produce'\nuse = 'mask-fields@77'"),
    ]
}

#[test]
fn errors_warnings_and_impacts_hide_nothing_if_each_of_their_words_becomes_a_hidden_topic() {
    let site = Site::start();
    site.grant("alice", &["all topic hr-*", "all group hr-*"]);
    let view = "[topic]\nname = 'hr-view'\nkind = 'view'\nof = 'hr-events'\n\
        [[plugin]]\nstage = 'fetch'\nquery = 'SELECT number'";
    let copy = "[topic]\nname = 'hr-copy'\nquery = 'SELECT * FROM hr-events'";
    site.apply("alice", &[EVENTS, "[topic]\nname = 'hr-people'", view, copy]);
    let texts = |(route, body): &(&str, Value)| {
        let (_, answer) = site.ask("alice", route, body);
        let impacts = answer["impacts"].as_array().into_iter().flatten();
        let of_impacts = impacts.flat_map(|impact| [&impact["subject"], &impact["reason"]]);
        let others = ["error", "problems", "warnings"].into_iter().filter_map(|field| answer.get(field));
        let texts = Vec::from_iter(others.chain(of_impacts).map(Value::to_string));
        assert!(!texts.is_empty(), "{route}: {answer}");
        texts.join(" ")
    };
    let requests = requests_with_texts();
    let before = Vec::from_iter(requests.iter().map(texts));

    // One sink connects all words with a topic of Alice.
    let pieces = before.iter().flat_map(|text| text.split(|letter: char| !letter.is_ascii_alphabetic()));
    let words: BTreeSet<_> = pieces.map(str::to_lowercase).filter(|word| !word.is_empty()).collect();
    let words = Vec::from_iter(words.iter().map(String::as_str));
    site.create(&words);
    let dir = tempfile::tempdir().unwrap();
    let config = json!({
        "connector.class": "file-sink",
        "topics": format!("hr-people,{}", words.join(",")),
        "file": dir.path().join("out"),
        "grants.write": dir.path(),
    });
    let sink = json!({"name": "words", "initial_state": "STOPPED", "config": config});
    assert_eq!(site.ask("admin", "POST /connectors", &sink).0, 201);

    for after in requests.iter().map(texts) {
        assert!(!after.contains("(hidden)"), "{after}");
    }
    // The words are hidden in operands, such as the names of the plugins in the store.
    let unknown = texts(&("POST /v1/plan", files(&[&format!("{EVENTS}\n[[plugin]]\nstage = 'produce'\nuse = 'x'")])));
    assert!(unknown.contains("the plugin store has no plugin x") && unknown.contains("split, (hidden),"), "{unknown}");
}
