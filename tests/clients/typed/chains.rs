//! Typed records in chains and in joins.

use super::*;

#[test]
fn typed_records_keep_their_schemas_and_tags_in_a_chain_and_join_json() {
    let Some(broker) = start() else { return };
    let step = |name: &str, keys: &str| plugin(name, "follow", keys);
    let join = |input: &str| {
        step("join", &format!("config.within = '1m'\ninputs = ['{input}']\nstate = '1MiB'\noutputs = ['paid']"))
    };
    let by_tag = "config.tags = ['PII']";
    let orders = [
        step("filter-fields", "config.where = 'id > 0'"),
        step("mask-fields", by_tag),
        step("add-headers", "config.texts.passed = 'yes'\noutputs = ['typed']"),
        // After the cast, the value no longer fits its schema.
        step("cast-fields", "config.fields.id = 'string'"),
        step("mask-fields", &format!("{by_tag}\nname = 'second'\noutputs = ['json']")),
        join("payments"),
    ];
    let (orders, json) = (format!("{TYPED}{}", orders.concat()), TYPED.replace("'registry'", "'json'"));
    let json = json.as_str();
    apply(&broker, &[("orders", &orders), ("typed", TYPED), ("json", json), ("payments", json), ("paid", json)]);
    let keyed = |value: &[u8]| Record { key: Some(b"k".to_vec()), ..record(value) };
    store(&broker, "orders", &[keyed(&order(1, "secret", "eu"))]);
    store(&broker, "payments", &[keyed(br#"{"amount":4}"#)]);
    assert_eq!(stored(&broker, "typed", 1), [order(1, "***", "eu")]);
    assert_eq!(values(&broker, "json", 1), [r#"{"id":"1","email":"***","region":"eu"}"#]);
    let pair = format!(r#"{{"left":{},"right":{{"amount":4}}}}"#, order_json(1, "secret", "eu"));
    assert_eq!(values(&broker, "paid", 1), [pair]);

    register(broker.http(), "accounts-key", "AVRO", r#""long""#);
    let dir = files(&[("visits", &join("accounts")), ("accounts", &TYPED.replace("value.format", "key.format"))]);
    let (code, _, error) = run(&broker, &["plan", dir.path().to_str().unwrap()], "");
    assert!(code == 1 && error.contains("visits.toml:7:"), "{error}");
    has(&error, "those of visits are bytes without a schema and those of accounts are integers; put a step");
}
