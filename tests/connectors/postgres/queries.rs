//! The ad hoc queries of `queries.txt` have the rows that they have in PostgreSQL 18, or fail as they do there.
//!
//! They are the edges that generated queries do not reach, such as empty inputs and subqueries with several rows.

use super::server::{Options, Postgres, Version};
use crate::support::produce;
use millrace_tests::broker::Broker;
use millrace_tests::record::Record;
use millrace_tests::{extent, rest};
use serde_json::{Value, json};

const COLUMNS: &str = "id INT, k TEXT, v INT, x DOUBLE PRECISION, t TIMESTAMP";
const ROWS: [&str; 7] = [
    r#"{"id": 1, "k": "a", "v": 10, "x": 1.5, "t": "2024-01-31 10:00"}"#,
    r#"{"id": 2, "k": "a", "x": 2.5, "t": "2024-01-31 10:00"}"#,
    r#"{"id": 3, "k": "b", "v": 30, "t": "2024-02-01 11:30"}"#,
    r#"{"id": 4, "v": 10, "x": -1, "t": "2024-03-01 00:00"}"#,
    r#"{"id": 5, "k": "b", "v": 7, "x": 2.5, "t": "2024-03-31 23:00"}"#,
    r#"{"id": 6, "k": "c", "v": 7, "x": 0.25, "t": "2024-04-01 00:00"}"#,
    r#"{"id": 7, "k": "b", "v": 7, "x": 9, "t": "2024-04-01 00:01"}"#,
];

/// Returns the sorted rows of a query in the broker, each as the JSON of its values, unless the query fails.
fn in_broker(broker: &Broker, query: &str) -> Result<Vec<String>, String> {
    let request = json!({"query": query, "columns": {"a": COLUMNS, "b": COLUMNS, "e": COLUMNS}});
    let (_, events) = rest::call(broker.http(), "POST", "/v1/sql", Some(&request)).unwrap();
    if !events.contains("event: end") {
        return Err(events);
    }
    let data =
        Vec::from_iter(events.lines().filter_map(|it| serde_json::from_str::<Value>(it.strip_prefix("data:")?).ok()));
    let names = Vec::from_iter(data[0]["columns"].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap()));
    let rows = data.iter().filter_map(Value::as_array).flatten().map(|row| {
        let row: Value = serde_json::from_str(row["value"].as_str().unwrap()).unwrap();
        names.iter().map(|name| row[name].clone()).collect()
    });
    Ok(sorted(rows))
}

/// Like [`in_broker`]. The values of a row are taken by their positions, because names can repeat.
fn in_postgres(server: &Postgres, query: &str) -> Option<Vec<String>> {
    let rows = format!("SELECT (SELECT jsonb_agg(value) FROM json_each(row_to_json(z))) FROM ({query}) z");
    let output = server.psql("a").args(["-c", &rows]).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    output.status.success().then(|| sorted(text.lines().map(|row| serde_json::from_str(row).unwrap())))
}

fn sorted(rows: impl Iterator<Item = Value>) -> Vec<String> {
    let mut rows = Vec::from_iter(rows.map(|row| spelled(&row)));
    rows.sort();
    rows
}

/// Writes numbers without their scales, which JSON need not keep.
fn spelled(value: &Value) -> String {
    match value {
        Value::Number(number) => format!("{:.9}", number.as_f64().unwrap()),
        Value::Array(elements) => format!("[{}]", Vec::from_iter(elements.iter().map(spelled)).join(", ")),
        other => other.to_string(),
    }
}

#[needs(postgres_18)]
#[test]
fn queries_with_subqueries_frames_and_grouping_sets_agree_with_postgres() {
    let server = Postgres::with(Options { version: Version::V18, settings: "jit = off", ..Options::default() });
    let broker = Broker::start();
    assert_eq!(rest::call(broker.http(), "POST", "/v1/topics", Some(&json!({"name": "e"}))).unwrap().0 / 100, 2);
    for (table, rows) in [("a", &ROWS[..]), ("b", &ROWS[2..5]), ("e", &[])] {
        let script = format!(
            "CREATE TABLE {table} ({COLUMNS}); \
             INSERT INTO {table} SELECT * FROM json_populate_recordset(NULL::{table}, '[{}]')",
            rows.join(",")
        );
        assert!(server.psql("a").args(["-c", &script]).status().unwrap().success());
        if !rows.is_empty() {
            let records = rows.iter().map(|row| Record::new(None, Some(row.as_bytes()), 0));
            produce(&broker.bootstrap(), table, &Vec::from_iter(records));
        }
    }
    let differences = include_str!("queries.txt").lines().step_by(extent::pick(7, 1)).filter_map(|query| {
        let (ours, theirs) = (in_broker(&broker, query), in_postgres(&server, query));
        (ours.as_ref().ok() != theirs.as_ref()).then(|| format!("{query}\n  {ours:?}\n  {theirs:?}"))
    });
    let differences = Vec::from_iter(differences);
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
