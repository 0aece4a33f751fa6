//! All readers of a table agree on the current row of a key. `python/crossing` compares generated cases with `DuckDB`.

use super::*;
use serde_json::json;

const TABLE: &str = "partitions = 2\nconfig = { 'cleanup.policy' = 'compact' }\n";

fn look_up(broker: &Broker, topic: &str, key: &str) -> String {
    let (_, out, err) = run(broker, &["lookup", topic, key], "");
    out + &err
}

#[test]
fn a_look_up_a_plugin_and_a_query_find_the_latest_row_of_all_partitions_also_after_a_restart() {
    let Some(mut broker) = start() else { return };
    let enrich = "config = { 'retention.ms' = -1 }\n[[plugin]]\nuse = 'enrich'\nstage = 'produce'\nlimits.time = '10s'\n\
        table.topic = 'people'\nconfig = { field = 'id', into = 'person', missing = 'keep' }";
    apply(&broker, &[("people", TABLE), ("orders", enrich)]);
    let row = |name: &str| json!({"name": name});
    send(&broker, "people", &[(0, "1", 5, row("new")), (0, "2", 5, Value::Null), (0, "3", 1, Value::Null)]);
    send(&broker, "people", &[(1, "1", 2, row("old")), (1, "2", 2, row("erased")), (1, "3", 2, row("back"))]);
    let mut orders = Vec::new();
    for _ in 0..2 {
        assert_eq!(done(&broker, &["lookup", "people", "--prefix", ""], "").matches("name").count(), 2);
        has(&look_up(&broker, "people", "1"), &["new"]);
        has(&look_up(&broker, "people", "2"), &["no value for the key 2"]);
        assert_eq!(ask(&broker, "SELECT name FROM people ORDER BY name", &[]).0, [row("back"), row("new")]);
        produce(&broker, "orders", &[json!({"id": 1}), json!({"id": 2})]);
        orders.extend([json!({"id": 1, "person": row("new")}), json!({"id": 2})]);
        expect(&broker, "orders", &orders);
        broker.restart();
    }
}

#[test]
fn a_tie_stops_its_readers_until_a_later_record_decides() {
    let Some(broker) = start() else { return };
    apply(&broker, &[("people", TABLE), ("total", "query = 'SELECT sum(n) AS n FROM people'")]);
    send(&broker, "people", &[(0, "1", 5, json!({"n": 1})), (1, "1", 5, json!({"n": 2}))]);
    let tie = "in the partitions 0 and 1, so its current row is not known";
    has(&look_up(&broker, "people", "1"), &[tie]);
    has(&ask(&broker, "SELECT n FROM people", &[]).1, &[tie]);
    await_cause(&broker, tie);

    send(&broker, "people", &[(1, "1", 6, json!({"n": 7}))]);
    has(&look_up(&broker, "people", "1"), &[r#"{"n":7}"#]);
    until(|| ask(&broker, "SELECT n FROM total", &[]).0, |rows| *rows == [json!({"n": 7})]);
}

#[test]
fn a_row_that_leaves_a_view_is_gone_and_a_key_of_json_is_found_however_it_is_spaced() {
    let Some(broker) = start() else { return };
    let view = "kind = 'view'\nof = 'people'\n[[plugin]]\nuse = 'filter-fields'\nstage = 'fetch'\nconfig.where = 'consent == true'";
    apply(&broker, &[("people", TABLE), ("willing", view)]);
    let row = |id: i64, consent: bool| json!({"id": id, "consent": consent});
    send(
        &broker,
        "people",
        &[(0, r#"{"id": 1}"#, 1, row(1, true)), (0, "2", 1, row(2, true)), (1, "2", 2, row(2, false))],
    );
    has(&look_up(&broker, "people", r#"{"id":1}"#), &["consent"]);
    has(&look_up(&broker, "willing", "2"), &["no value for the key 2"]);
    assert_eq!(ask(&broker, "SELECT id FROM willing", &[]).0, [json!({"id": 1})]);
}

#[test]
fn events_are_rows_with_a_warning_unless_a_query_applies_them() {
    let Some(broker) = start() else { return };
    apply(&broker, &[("events", "partitions = 1\nconfig = { 'retention.ms' = -1 }")]);
    let event = |op: &str, after: Value| json!({"op": op, "before": null, "after": after, "source": {}});
    let (placeholder, literal) =
        (json!({"doc": "__debezium_unavailable_value", "n": 2}), json!({"doc": "__debezium_unavailable_value"}));
    let changes = [
        (0, "0", 0, event("c", json!({"doc": "gone"}))),
        (0, "", 1, event("t", Value::Null)),
        (0, "1", 2, event("c", json!({"doc": "long", "n": 1}))),
        (0, "1", 3, event("u", placeholder)),
        (0, "2", 4, event("c", json!({"doc": "short"}))),
        (0, "2", 5, event("d", Value::Null)),
        (0, "3", 6, event("r", literal)),
    ];
    send(&broker, "events", &changes);
    let rows = ask(&broker, "SELECT doc, n FROM APPLY_CHANGES(events) ORDER BY n", &[]).0;
    assert_eq!(rows, [json!({"doc": "long", "n": 2}), json!({"doc": "__debezium_unavailable_value", "n": null})]);
    let (rows, said) = ask(&broker, "SELECT count(after.n) AS n FROM events", &[]);
    assert_eq!(rows, [json!({"n": 2})]);
    has(&said, &["APPLY_CHANGES(events)"]);
}

#[test]
fn a_placeholder_that_one_query_copies_is_no_value_for_the_next() {
    let Some(broker) = start() else { return };
    let (copy, count) = ("query = 'SELECT after.doc FROM events'", "query = 'SELECT length(doc) AS n FROM docs'");
    apply(&broker, &[("events", ""), ("docs", copy), ("lengths", count)]);
    produce(&broker, "events", &[json!({"op": "u", "after": {"doc": "__debezium_unavailable_value"}})]);
    await_cause(&broker, "is the placeholder for an unchanged large column");
}

#[test]
fn a_copy_that_no_tombstone_reaches_has_no_time_of_erasure() {
    let Some(broker) = start() else { return };
    let table = "config = { 'cleanup.policy' = 'compact', 'max.compaction.lag.ms' = 3600000 }\n";
    let enrich = format!(
        "{table}[[plugin]]\nuse = 'enrich'\nstage = 'follow'\noutputs = ['enriched']\ntable.topic = 'people'\n\
         config = {{ field = 'id', into = 'person' }}"
    );
    apply(&broker, &[("people", table), ("orders", &enrich), ("enriched", table)]);
    let has_time = |topic| {
        let all: Value = serde_json::from_str(&done(&broker, &["topic", "copies", topic, "--json"], "")).unwrap();
        let copy = all["copies"].as_array().unwrap().iter().find(|it| it["name"] == "enriched").unwrap().clone();
        copy["erased_within_ms"].is_u64()
    };
    assert_eq!(["orders", "people"].map(has_time), [true, false]);
}
