//! Views of typed topics.

use super::*;

const VIEW: &str = "kind = 'view'\nof = 'orders'\n";
const AS_JSON: &str = "[topic.config]\n'millrace.value.format' = 'json'\n";

#[test]
fn a_view_masks_under_the_same_schema_or_serves_json() {
    let Some(broker) = start() else { return };
    let mask = |field: &str| plugin("mask-fields", "fetch", &format!("config = {{ fields = ['{field}'] }}"));
    let (masked, plain) = (format!("{VIEW}{}", mask("email")), format!("{VIEW}{AS_JSON}"));
    apply(
        &broker,
        &[("orders", TYPED), ("masked", &masked), ("plain", &plain), ("no-ids", &(plain.clone() + &mask("id")))],
    );
    let in_header = record(&payload(2, "b", "us")).header("__value_schema_id", Some(&frame(1)));
    store(&broker, "orders", &[record(&order(1, "a", "eu")), record(b"no frame"), in_header]);
    assert_eq!(stored(&broker, "masked", 2), [order(1, "***", "eu"), payload(2, "***", "us")]);
    assert_eq!(values(&broker, "masked", 2), [order_json(1, "***", "eu"), order_json(2, "***", "us")]);
    let expected = [order_json(1, "a", "eu"), "no frame".to_owned(), order_json(2, "b", "us")];
    assert_eq!(stored(&broker, "plain", 3), expected.map(String::into_bytes));
    assert_eq!(read(&broker, "plain", &[], 3)[2]["headers"], json!([]));
    assert_eq!(stored(&broker, "no-ids", 2)[0], br#"{"id":"***","email":"a","region":"eu"}"#);
    for view in ["masked", "plain"] {
        has(&done(&broker, &["plugin", "refusals", view], ""), "the value cannot be decoded");
    }

    // The results that are kept for other consumers are those of the earlier format.
    apply(&broker, &[("masked", &(plain + &mask("email")))]);
    assert_eq!(stored(&broker, "masked", 2)[0], order_json(1, "***", "eu").as_bytes());
}

#[test]
fn a_view_and_a_follower_wait_for_a_missing_schema_and_drop_nothing() {
    let Some(broker) = start() else { return };
    let mask = |stage, keys: &str| {
        plugin("mask-fields", stage, &format!("on-fault = 'drop'\nconfig = {{ fields = ['email'] }}\n{keys}"))
    };
    let orders = TYPED.to_owned() + &mask("follow", "outputs = ['copy']");
    apply(&broker, &[("orders", &orders), ("copy", TYPED), ("masked", &(VIEW.to_owned() + &mask("fetch", "")))]);
    let later = [frame(2), payload(2, "b", "us")].concat();
    store(&broker, "orders", &[record(&order(1, "a", "eu")), record(&later), record(&order(3, "c", "eu"))]);
    let expected = [order_json(1, "***", "eu"), order_json(2, "***", "us"), order_json(3, "***", "eu")];
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| done(&broker, &["consume", "masked", "--values", "--follow", "-n", "3"], ""));
        let waiting = |status: &String| status.matches("the registry has no schema with the id 2").count() == 2;
        until(|| run(&broker, &["status"], "").1, waiting);
        assert_eq!(values(&broker, "copy", 1), expected[..1]);
        assert_eq!(register(broker.http(), "later", "AVRO", &ORDER.replace("Order", "Later")), 2);
        assert_eq!(Vec::from_iter(reader.join().unwrap().lines()), expected);
    });
    assert_eq!(values(&broker, "copy", 3), expected);
}

#[test]
fn a_view_decrypts_the_fields_that_a_tag_has_encrypted() {
    let Some(broker) = start() else { return };
    let keys = format!("tags = ['PII'], keys = [{{ id = '1', key = '{:A<43}=' }}]", "");
    let encrypt = plugin("encrypt-fields", "produce", &format!("random = true\nconfig = {{ {keys} }}"));
    let decrypt = plugin("encrypt-fields", "fetch", &format!("random = true\nconfig = {{ mode = 'decrypt', {keys} }}"));
    apply(&broker, &[("orders", &format!("{TYPED}{encrypt}")), ("clear", &format!("{VIEW}{decrypt}"))]);
    store(&broker, "orders", &[record(&order(1, "a@b.c", "eu"))]);
    has(&values(&broker, "orders", 1)[0], r#"{"id":1,"email":"enc:v1:1:"#);
    assert_eq!(stored(&broker, "clear", 1), [order(1, "a@b.c", "eu")]);
}

#[test]
fn a_tag_of_any_version_covers_the_records_of_all() {
    let Some(broker) = start() else { return };
    let view = format!("{VIEW}{AS_JSON}{}", plugin("mask-fields", "fetch", "config = { tags = ['PII'] }"));
    apply(&broker, &[("orders", TYPED), ("masked", &view)]);
    let untagged = register(broker.http(), "orders-value", "AVRO", &ORDER.replace(r#","confluent:tags":["PII"]"#, ""));
    store(&broker, "orders", &[record(&[frame(untagged), payload(1, "a", "eu")].concat())]);
    assert_eq!(values(&broker, "masked", 1), [order_json(1, "***", "eu")]);
    let tagged = ORDER.replace(r#""region","#, r#""region","confluent:tags":["PII"],"#);
    register(broker.http(), "orders-value", "AVRO", &tagged);
    until(|| values(&broker, "masked", 1), |values| *values == [order_json(1, "***", "***")]);
}

#[test]
fn a_mask_hides_its_field_under_the_names_of_earlier_versions() {
    let Some(broker) = start() else { return };
    let avro = |name: &str, aliases: &[&str]| {
        let card =
            json!({"type": "record", "name": "Card", "fields": [{"name": name, "aliases": aliases, "type": "string"}]});
        json!({"type": "record", "name": "User", "fields": [{"name": "cards", "type": {"type": "map", "values": card}}]}).to_string()
    };
    let proto = |name| {
        format!(
            "syntax = 'proto3'; message User {{ map<string, Card> cards = 1; }} message Card {{ string {name} = 1; }}"
        )
    };
    let names = ["email", "contact", "reach"];
    let versions = [avro("email", &[]), avro("contact", &["email"]), avro("reach", &["contact"])];
    for (topic, format, versions) in [("avro", "AVRO", versions), ("proto", "PROTOBUF", names.map(proto))] {
        apply(&broker, &[(topic, TYPED)]);
        for (name, schema) in names.iter().zip(versions) {
            register(broker.http(), &format!("{topic}-value"), format, &schema);
            done(&broker, &["produce", topic, &json!({"cards": {"own": {*name: "secret"}}}).to_string()], "");
        }
        let (view, mask) =
            (format!("{topic}-view"), plugin("mask-fields", "fetch", "config.fields = ['cards.own.reach']"));
        apply(&broker, &[(&view, &format!("kind = 'view'\nof = '{topic}'\n{mask}"))]);
        assert_eq!(values(&broker, &view, 3), names.map(|name| json!({"cards": {"own": {name: "***"}}}).to_string()));

        let rename = plugin("rename-fields", "fetch", "config.fields = { 'cards.own.reach' = 'mail' }");
        let mask = plugin("mask-fields", "fetch", "config.fields = ['cards.own.mail']");
        let moved =
            format!("kind = 'view'\nof = '{topic}'\nconfig = {{ 'millrace.value.format' = 'json' }}\n{rename}{mask}");
        apply(&broker, &[(&format!("{topic}-moved"), &moved)]);
        let hidden = json!({"cards": {"own": {"mail": "***"}}}).to_string();
        assert_eq!(values(&broker, &format!("{topic}-moved"), 3), [hidden.as_str(); 3]);
    }
}

#[test]
fn a_filter_and_a_key_see_an_earlier_version_with_the_aliases_and_the_defaults_of_a_later_one() {
    let Some(broker) = start() else { return };
    let later = ORDER.replace(
        r#"{"name":"region","type":"string"}"#,
        r#"{"name":"area","aliases":["region"],"type":"string"},{"name":"currency","type":"string","default":"EUR"}"#,
    );
    assert_eq!(register(broker.http(), "orders-value", "AVRO", &later), 2);
    let filter = plugin("filter-fields", "fetch", r#"config.where = "area == 'eu' and currency == 'EUR'""#);
    let mask = plugin("mask-fields", "fetch", "config.fields = ['email']");
    let key = plugin("set-key", "fetch", "config.field = 'currency'");
    apply(&broker, &[("orders", TYPED), ("euros", &format!("kind = 'view'\nof = 'orders'\n{filter}{mask}{key}"))]);
    store(&broker, "orders", &[record(&order(1, "a@b", "us")), record(&order(2, "a@b", "eu"))]);
    assert_eq!(stored(&broker, "euros", 1), [order(2, "***", "eu")]);
    assert_eq!(read(&broker, "euros", &[], 1)[0]["key"], "EUR");
}
