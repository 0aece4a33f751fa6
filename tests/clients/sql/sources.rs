//! Compacted sources: a change of their policy, and the placeholders of change data capture.

use super::typed::query;
use super::{apply, await_cause, expect, has, start};
use crate::commands::{done, run};
use millrace_tests::patience::until;
use serde_json::json;

const TABLE: &str = "config.'cleanup.policy' = 'compact'\n";

#[test]
fn a_source_that_becomes_a_table_or_a_stream_is_listed_until_its_query_is_planned_again() {
    let Some(broker) = start() else { return };
    let counts = query("SELECT town, count(*) AS n FROM users GROUP BY town");
    apply(&broker, &[("counts", &counts), ("users", "")]);
    for (users, cause) in [(TABLE, "it is now compacted"), ("", "it is no longer compacted")] {
        has(&apply(&broker, &[("users", users)]), &[cause, "apply the file of counts"]);
        await_cause(&broker, cause);
        has(&apply(&broker, &[("counts", &counts)]), &["the state is rebuilt"]);
        until(|| crate::problems::list(broker.http(), ""), |all| all.iter().all(|it| it["code"] != "schema-conflict"));
    }
}

#[test]
fn the_placeholder_of_an_unchanged_column_is_copied_but_never_computed_with() {
    const PLACEHOLDER: &str = "__debezium_unavailable_value";
    const REASON: &str = "is the placeholder for an unchanged large column";
    let Some(broker) = start() else { return };
    let [copies, ids, texts] = ["after.id, after.doc FROM changes", "after.id FROM docs", "after.doc FROM docs"]
        .map(|it| query(&format!("SELECT {it}")));
    apply(&broker, &[("changes", ""), ("copies", &copies), ("docs", TABLE), ("ids", &ids), ("texts", &texts)]);
    let row = json!({"id": 1, "doc": PLACEHOLDER});
    for topic in ["changes", "docs"] {
        done(&broker, &["produce", topic, "--key", "1"], &json!({"op": "u", "after": row}).to_string());
    }
    expect(&broker, "copies", &[row]);
    expect(&broker, "ids", &[json!({"id": 1})]);
    await_cause(&broker, REASON);
    for sql in ["SELECT length(after.doc) FROM changes", "SELECT after.doc.title FROM changes"] {
        has(&run(&broker, &["sql", sql], "").2, &[REASON]);
    }
    let handled = format!("SELECT length(nullif(after.doc, '{PLACEHOLDER}')) AS n FROM changes");
    has(&done(&broker, &["sql", &handled, "--json"], ""), &[r#"{"n":null}"#]);
}
