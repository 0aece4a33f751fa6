//! Events in the form that Debezium 3.6 gives them, fields that a schema loses, and settings that name no column.

use millrace_model::{Clock as _, SystemClock};
use millrace_tests::patience::until;
use millrace_tests::record::Record;
use serde_json::{Value, json};

use super::faults::{Lake, with_dead_letters};
use super::support::{Table, merged};
use crate::support::{committed, deploy, produce, refusal, rest};

const UNCHANGED: &str = "__debezium_unavailable_value";
const ROWS: &str = "SELECT id, length(body), len(scores) FROM t ORDER BY id";

/// Returns an event as `JsonConverter` writes it. Its schema has the columns that the row has.
fn event(lsn: i64, operation: &str, row: &Value) -> Record {
    let field = |name, of| json!({"field": name, "type": of, "optional": true});
    let nested = |name, fields: &[Value]| merged(field(name, "struct"), &json!({"fields": fields}));
    let mut columns = vec![
        field("id", "int32"),
        field("body", "string"),
        merged(field("scores", "array"), &json!({"items": {"type": "float"}})),
        merged(field("due", "int32"), &json!({"name": "io.debezium.time.Date"})),
    ];
    columns.retain(|column| row.get(column["field"].as_str().unwrap()).is_some());
    let source = nested("source", &[field("version", "string"), field("ts_ms", "int64"), field("lsn", "int64")]);
    let fields = [nested("before", &columns), nested("after", &columns), source, field("op", "string")];
    let schema = json!({"type": "struct", "name": "shop.public.orders.Envelope", "fields": fields});
    let payload = json!({
        "before": (operation == "d").then_some(row), "after": (operation != "d").then_some(row), "op": operation,
        "source": {"version": "3.6.0.Final", "ts_ms": lsn, "lsn": lsn},
    });
    let (key, value) = (json!({"id": row["id"]}).to_string(), format!(r#"{{"schema":{schema},"payload":{payload}}}"#));
    Record::new(Some(key.as_bytes()), Some(value.as_bytes()), SystemClock::default().now().get() + lsn)
}

fn row(id: i32, body: &str, scores: Option<usize>) -> Value {
    json!({"id": id, "body": body, "scores": scores.map(|count| vec![0.5; count])})
}

/// Returns the events for a changed key. Each is in the partition of its key.
fn key_change(lsn: i64, old: i32, new: i32) -> [Record; 3] {
    let [old_key, new_key] = [old, new].map(|id| json!({"id": id}).to_string().into_bytes());
    let deletion = event(lsn, "d", &row(old, "", None)).header("__debezium.newkey", Some(&new_key)).on(old % 2);
    let creation = event(lsn, "c", &row(new, UNCHANGED, None)).header("__debezium.oldkey", Some(&old_key)).on(new % 2);
    [deletion.clone(), Record { value: None, ..deletion }, creation]
}

#[needs(python)]
#[test]
fn a_row_keeps_its_large_values_under_a_new_key_in_any_partition() {
    let lake = Lake::start();
    let (table, bootstrap) = (Table::at(lake.folder("orders")), lake.broker.bootstrap());
    lake.run("topic add-partitions orders -p 2");
    let first = event(1, "r", &row(1, &"x".repeat(3000), None)).on(1);
    produce(&bootstrap, "orders", &[&[first][..], &key_change(2, 1, 2), &key_change(3, 2, 3)].concat());
    lake.deploy(&json!({}));
    table.wait_for(ROWS, &json!([[3, 3000, null]]));

    // The table commits between the two events, and then Debezium repeats them.
    let events = key_change(4, 3, 5);
    produce(&bootstrap, "orders", &events[..2]);
    table.wait_for(ROWS, &json!([]));
    produce(&bootstrap, "orders", &[&events[2..], &events, &[event(5, "c", &row(7, "a", None)).on(1)]].concat());
    table.wait_for(ROWS, &json!([[5, 3000, null], [7, 1, null]]));
}

#[needs(python)]
#[test]
fn a_placeholder_without_its_row_and_a_null_for_a_large_array_follow_the_fault_policy() {
    let lake = Lake::start();
    let (table, bootstrap) = (Table::at(lake.folder("orders")), lake.broker.bootstrap());
    let events = [
        event(1, "r", &row(1, "a", Some(600))),
        event(1, "r", &row(2, "a", Some(2))),
        event(2, "u", &row(3, UNCHANGED, Some(1))),
        event(3, "u", &row(1, "bb", None)),
        event(4, "u", &row(2, "bb", None)),
    ];
    produce(&bootstrap, "orders", &events);
    lake.deploy(&json!({}));
    lake.failure("lake", "offset 2 of orders-0 is refused: it has a placeholder for the unchanged column `body`");
    table.wait_for(ROWS, &json!([[1, 1, 600], [2, 1, 2]]));

    lake.deploy(&with_dead_letters(json!({})));
    table.wait_for(ROWS, &json!([[1, 1, 600], [2, 2, null]]));
    let dead = until(|| committed(&bootstrap, "dead"), |all| all.len() == 2);
    for (letter, cause) in dead.iter().zip(["lacks the earlier row", "field scores: it is null"]) {
        let mut headers = letter.record.headers.iter().filter_map(|(_, value)| value.as_deref());
        assert!(headers.any(|text| String::from_utf8_lossy(text).contains(cause)), "{cause}");
    }
}

#[needs(python)]
#[test]
fn a_dropped_column_leaves_a_table_of_events_and_stops_one_of_their_rows() {
    let lake = Lake::start();
    let events = [event(1, "r", &json!({"id": 1, "due": -622_191_234})), event(2, "c", &json!({"id": 2}))];
    produce(&lake.broker.bootstrap(), "orders", &events);
    let unwrapped = json!({
        "value.converter": "org.apache.kafka.connect.json.JsonConverter", "value.converter.schemas.enable": true,
        "transforms": "t", "transforms.t.type": "io.debezium.transforms.ExtractNewRecordState",
    });
    lake.deploy(&json!({"table": "copy"}));
    Table::at(lake.folder("copy")).wait_for("SELECT * FROM t ORDER BY id", &json!([[1], [2]]));
    for (name, further) in [("strict", json!({"allow.removed.fields": false})), ("unwrapped", unwrapped)] {
        let config = merged(lake.config(&further), &json!({"table": name}));
        deploy(lake.http(), name, config.clone());
        lake.failure(name, "field due: it was removed or renamed");
        deploy(lake.http(), name, merged(config, &json!({"allow.removed.fields": true})));
        Table::at(lake.folder(name)).wait_for("SELECT due::TEXT FROM t ORDER BY id", &json!([["9999-12-31"], [null]]));
    }
}

#[test]
fn a_field_that_a_registered_schema_loses_stops_the_table_behind_transforms() {
    let lake = Lake::start();
    for names in [&["a", "b"][..], &["a"]] {
        let fields = Vec::from_iter(names.iter().map(|name| json!({"name": name, "type": "string"})));
        let schema = json!({"type": "record", "name": "Order", "fields": fields}).to_string();
        let (_, answer) = rest(lake.http(), "POST", "/subjects/orders-value/versions", Some(json!({"schema": schema})));
        let value = [&answer["id"].as_u64().unwrap().to_be_bytes()[3..], &b"\x02x".repeat(names.len())].concat();
        produce(
            &lake.broker.bootstrap(),
            "orders",
            &[Record::new(None, Some(&value), SystemClock::default().now().get())],
        );
    }
    for (name, class, key, setting) in [
        ("plugin", "mask-fields", "transforms.t.config", r#"{"fields":["a"]}"#),
        ("class", "org.apache.kafka.connect.transforms.MaskField$Value", "transforms.t.fields", "a"),
    ] {
        let further = json!({
            "table": name, "value.converter": "AvroConverter", "transforms": "t", "transforms.t.type": class, key: setting,
        });
        deploy(lake.http(), name, lake.config(&further));
        lake.failure(name, "field b: it was removed or renamed after the schema");
    }
}

#[test]
fn a_setting_must_name_a_declared_column_unless_a_schema_brings_more() {
    let lake = Lake::start();
    for key in ["key.columns", "partition.by"] {
        let message = refusal(lake.http(), "lake", lake.config(&json!({key: "idd"})));
        assert!(message.contains(key) && message.contains("did you mean id?"), "{message}");
        lake.deploy(&json!({key: "idd", "value.converter": "AvroConverter"}));
    }
    lake.deploy(
        &json!({"key.columns": "ID,_topic", "record.columns": "timestamp", "partition.by": "day(_timestamp),_topic"}),
    );
}

#[needs(python)]
#[test]
fn a_truncation_creates_the_copy_of_an_empty_table_and_its_first_row_brings_the_key() {
    let lake = Lake::start();
    let (table, bootstrap) = (Table::at(lake.folder("orders")), lake.broker.bootstrap());
    let truncation = event(1, "t", &row(0, "", None));
    let mut value: Value = serde_json::from_slice(truncation.value.as_ref().unwrap()).unwrap();
    value["payload"]["after"].take();
    let value = format!(r#"{{"schema":{},"payload":{}}}"#, value["schema"], value["payload"]);
    produce(&bootstrap, "orders", &[Record::new(None, Some(value.as_bytes()), truncation.timestamp)]);
    lake.deploy(&json!({}));
    table.wait_for(ROWS, &json!([]));

    produce(&bootstrap, "orders", &[event(2, "c", &row(1, "a", None)), event(3, "u", &row(1, "bb", None))]);
    table.wait_for(ROWS, &json!([[1, 2, null]]));
}
