//! The outputs that results name in a header.

use super::*;

const PLAIN: &str = "partitions = 1\n[topic.config]\n'retention.ms' = -1\n";
const COMPACTED: &str = "partitions = 2\n[topic.config]\n'cleanup.policy' = 'compact'\n";

fn by_region(routed: &str) -> String {
    let keys = format!(
        "outputs = ['other']\nrouted-outputs = {{ {routed} }}\non-fault = 'dead-letter'\n\
         config = {{ fields = {{ 'millrace.output' = 'region' }} }}"
    );
    plugin("add-headers", "follow", &keys)
}

fn keyed(key: &str, region: &str) -> Record {
    Record::new(Some(key.as_bytes()), Some(format!(r#"{{"region":{region}}}"#).as_bytes()), 1_700_000_000_000)
}

fn has_topic(broker: &Broker, name: &str) -> bool {
    done(broker, &["topics"], "").split_whitespace().any(|word| word == name)
}

#[test]
fn results_go_to_the_topics_that_they_name_within_the_pattern_and_the_limit() {
    let Some(broker) = start() else { return };
    let orders = format!("{PLAIN}{}", by_region("pattern = 'in-*', max = 2"));
    let topics = [("orders", &*orders), ("other", COMPACTED), ("orders-dead-letters", PLAIN)];
    apply(&broker, &topics);
    let regions = [r#""us""#, "null", r#""a b""#, r#""eu""#, r#""asia""#, r#""us""#];
    store(&broker, "orders", &regions.map(|region| keyed("k", region)));

    assert_eq!(values(&broker, "orders-dead-letters", 2), [r#"{"region":"a b"}"#, r#"{"region":"asia"}"#]);
    assert_eq!(values(&broker, "in-us", 2), [r#"{"region":"us"}"#; 2]);
    assert_eq!(values(&broker, "other", 1), [r#"{"region":null}"#]);
    assert!(!read(&broker, "in-eu", &[], 1)[0].to_string().contains("millrace.output"));
    assert!(!has_topic(&broker, "in-asia"));
    let listed = done(&broker, &["dead-letters", "list", "orders-dead-letters"], "");
    has(&listed, "gives no valid topic name");
    has(&listed, "cannot go to the topic in-asia: the plugin has named 2, and `routed-outputs.max` is 2");
    has(&done(&broker, &["topic", "describe", "in-eu"], ""), "compact");

    // The file still describes the topic, and so does its export.
    assert!(!apply(&broker, &topics).contains("outputs"));
    let exported = tempfile::tempdir().unwrap();
    done(&broker, &["export", exported.path().to_str().unwrap()], "");
    let text = std::fs::read_to_string(exported.path().join("topic-orders.toml")).unwrap();
    has(&text, r#"outputs = ["other"]"#);
    has(&text, r#"pattern = "in-*""#);

    // Any of the topics may have the key of a tombstone.
    store(&broker, "orders", &[Record::new(Some(b"k"), None, 1_700_000_000_000)]);
    for (topic, count) in [("in-us", 3), ("in-eu", 2), ("other", 2)] {
        assert_eq!(read(&broker, topic, &[], count)[count - 1]["value"], Value::Null, "{topic}");
    }

    done(&broker, &["topic", "delete", "in-eu"], "");
    store(&broker, "orders", &[keyed("k", r#""asia""#)]);
    until(|| has_topic(&broker, "in-asia"), |exists| *exists);
    assert_eq!(values(&broker, "in-asia", 1), [r#"{"region":"asia"}"#]);
}

#[test]
fn a_typed_result_gets_the_format_of_the_topic_that_it_names() {
    let Some(broker) = start() else { return };
    let as_json = format!("{PLAIN}'millrace.value.format' = 'json'\n");
    let orders = format!("{TYPED}{}", by_region("pattern = 'in-*'"));
    apply(&broker, &[("orders", &orders), ("other", PLAIN), ("in-us", &as_json), ("orders-dead-letters", PLAIN)]);
    store(&broker, "orders", &[record(&order(1, "a", "eu")), record(&order(2, "b", "us"))]);
    until(|| has_topic(&broker, "in-eu"), |exists| *exists);
    assert_eq!(stored(&broker, "in-us", 1), [order_json(2, "b", "us").into_bytes()]);
    assert_eq!(stored(&broker, "in-eu", 1), [order(1, "a", "eu")]);
}

#[test]
fn a_new_topic_has_the_schema_of_a_typed_first_output() {
    let Some(broker) = start() else { return };
    let id =
        register(broker.http(), "other-value", "AVRO", &crate::schemas::avro_record("In", &[("region", "string")]));
    let orders = format!("{PLAIN}{}", by_region("pattern = 'in-*'"));
    apply(&broker, &[("orders", &orders), ("other", TYPED), ("orders-dead-letters", PLAIN)]);
    store(&broker, "orders", &[keyed("k", r#""eu""#)]);
    until(|| has_topic(&broker, "in-eu"), |exists| *exists);
    assert_eq!(stored(&broker, "in-eu", 1), [[frame(id), b"\x04eu".to_vec()].concat()]);
}

#[test]
fn of_two_names_in_a_batch_that_collide_the_second_is_a_fault() {
    let Some(broker) = start() else { return };
    let orders = format!("{PLAIN}{}", by_region("pattern = 'in-*'"));
    apply(&broker, &[("orders", &orders), ("other", PLAIN), ("orders-dead-letters", PLAIN)]);
    store(&broker, "orders", &[keyed("k", r#""a.b""#), keyed("k", r#""a_b""#)]);
    assert_eq!(values(&broker, "orders-dead-letters", 1), [r#"{"region":"a_b"}"#]);
    assert_eq!(values(&broker, "in-a.b", 1), [r#"{"region":"a.b"}"#]);
}

#[test]
fn a_result_reaches_neither_its_own_topic_nor_its_dead_letters() {
    let Some(broker) = start() else { return };
    let orders = format!("{PLAIN}{}", by_region("pattern = '*'"));
    apply(&broker, &[("orders", &orders), ("other", PLAIN), ("orders-dead-letters", PLAIN)]);
    let names = [r#""orders""#, r#""__consumer_offsets""#, r#""orders-dead-letters""#];
    store(&broker, "orders", &names.map(|name| keyed("k", name)));
    assert_eq!(values(&broker, "orders-dead-letters", 3).len(), 3);
    let listed = done(&broker, &["dead-letters", "list", "orders-dead-letters"], "");
    has(&listed, "records would return from orders");
    has(&listed, "it has the dead letters of this topic");
}

#[test]
fn plan_refuses_routed_outputs_that_cannot_work() {
    let Some(broker) = start() else { return };
    let router =
        "outputs = ['other']\nrouted-outputs.pattern = 'in-*'\nconfig = { field = 'a', routes = { a = 'other' } }";
    let cases = [
        (by_region("pattern = 'in'"), "write one *"),
        (by_region("pattern = '__*'"), "internal topic"),
        (by_region("max = 1"), "missing: write the name"),
        (by_region("pattern = 'in-*'").replace("['other']", "['other', 'more']"), "one topic in outputs"),
        (plugin("route-by-field", "follow", router), "a router chooses among its `outputs`"),
    ];
    for (plugin, reason) in cases {
        let dir = files(&[("orders", &format!("{PLAIN}{plugin}")), ("other", PLAIN), ("orders-dead-letters", PLAIN)]);
        let (code, _, error) = run(&broker, &["plan", dir.path().to_str().unwrap()], "");
        assert_ne!(code, 0);
        has(&error, reason);
    }
}
