//! Windows without a grace period, and what a topic keeps of the mode of its query.

use super::typed::query;
use super::{apply, ask, exported, has, refused, send, start};
use crate::commands::done;
use millrace_tests::broker::Broker;
use millrace_tests::patience::until;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const COLUMNS: &str = "n INT, who TEXT";
const HOPS: &str = "SELECT who, window_start, window_end, count(*) AS n \
                    FROM HOP(clicks, INTERVAL '1' MINUTE, INTERVAL '3' MINUTE) GROUP BY who, window_start, window_end";

fn sorted(rows: impl IntoIterator<Item = Value>) -> Vec<Value> {
    let mut rows = Vec::from_iter(rows);
    rows.sort_by_key(Value::to_string);
    rows
}

/// Reads a topic as a table.
fn current_rows(broker: &Broker, topic: &str) -> Vec<Value> {
    let parse = |text: &str| serde_json::from_str::<Value>(text).unwrap();
    let mut rows = BTreeMap::new();
    for record in done(broker, &["consume", topic, "--json"], "").lines().map(parse) {
        rows.insert(record["key"].to_string(), record["value"].as_str().map(parse));
    }
    sorted(rows.into_values().flatten())
}

#[test]
fn windows_converge_to_the_ad_hoc_result_in_any_order() {
    let Some(broker) = start() else { return };
    let queries = [
        format!(
            "WITH c AS ({HOPS}) SELECT who, c.n, c.window_end FROM c \
             JOIN (SELECT window_end, max(n) AS n FROM c GROUP BY window_end) p ON c.window_end = p.window_end AND c.n = p.n"
        ),
        format!(
            "SELECT window_start, max(n) AS peak, sum(n) AS total FROM TUMBLE(({HOPS}), INTERVAL '1' HOUR) GROUP BY window_start"
        ),
        "SELECT n, window_end FROM CUMULATE(clicks, INTERVAL '1' HOUR, INTERVAL '2' HOUR) \
         QUALIFY row_number() OVER (PARTITION BY window_end ORDER BY n DESC) <= 2"
            .to_owned(),
        "WITH firsts AS (SELECT * FROM clicks QUALIFY row_number() OVER (PARTITION BY n ORDER BY _timestamp) = 1) \
         SELECT window_start, approx_count_distinct(who) AS people, count(*) AS n \
         FROM TUMBLE(firsts, INTERVAL '1' HOUR) GROUP BY window_start"
            .to_owned(),
    ];
    let names = ["peaks", "hours", "top", "firsts"];
    let files = queries.each_ref().map(|sql| format!("partitions = 2\n{}[columns]\nclicks = '{COLUMNS}'", query(sql)));
    let mut topics = Vec::from_iter(names.into_iter().zip(files.iter().map(String::as_str)));
    topics.push(("clicks", "partitions = 3\nconfig.'retention.ms' = -1"));
    has(&apply(&broker, &topics), &["there is no grace period", "the earliest are freed"]);

    // The times jump back and forth over three hours, and the third partition stays empty.
    let click = |index: i32| {
        let second = i64::from(index % 5 * 2500 + index * 37 % 200);
        (index % 2, "k", second, json!({"n": index * 7 % 40, "who": format!("user{}", index % 3)}))
    };
    for round in [0..100, 100..200] {
        send(&broker, "clicks", &Vec::from_iter(round.map(click)));
        for (name, sql) in names.into_iter().zip(&queries) {
            let (expected, said) = ask(&broker, sql, &["--columns", &format!("clicks={COLUMNS}")]);
            assert!(!expected.is_empty(), "{said}");
            let expected = sorted(expected);
            until(|| current_rows(&broker, name), |rows| *rows == expected);
        }
    }
}

#[test]
fn a_topic_shows_and_keeps_the_mode_of_its_query() {
    let Some(broker) = start() else { return };
    let corrected = query(HOPS);
    let waiting = format!("{corrected}[query]\ngrace = '5s'");
    has(&apply(&broker, &[("clicks", ""), ("corrected", &corrected), ("final", &waiting)]), &["grace period is 5s"]);
    has(&done(&broker, &["topic", "describe", "corrected"], ""), &["query (updating, no grace"]);
    has(&done(&broker, &["topic", "describe", "final"], ""), &["query (append-only, grace 5s"]);
    assert!(!exported(&broker, "corrected").contains("grace"));

    has(&refused(&broker, &[("final", &corrected)]), &["are appended", "set `grace`", "a new topic"]);
    has(&refused(&broker, &[("corrected", &waiting)]), &["are updated", "remove `grace`", "a new topic"]);
    let ordered = query("SELECT n FROM clicks ORDER BY _timestamp");
    has(&refused(&broker, &[("ordered", &ordered)]), &["needs a grace period"]);
}
