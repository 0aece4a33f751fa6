//! A row that fails and can still be corrected stops no query. It is left out, and listed while that lasts.

use super::{apply, ask, has, produce, start};
use crate::commands::done;
use crate::problems::{await_problem, list};
use millrace_tests::broker::Broker;
use millrace_tests::patience::until;
use serde_json::{Value, json};

const TABLE: &str = "config = { 'cleanup.policy' = 'compact' }";
const SHARE: &str = "SELECT 100 * count(*) FILTER (WHERE status = 'paid') / count(*) AS n FROM orders";

fn query(sql: &str) -> String {
    format!("partitions = 1\nquery = \"{sql}\"")
}

/// Waits until a topic has rows with these values of `n`.
#[track_caller]
fn await_rows(broker: &Broker, topic: &str, numbers: &[i64]) {
    let expected = Vec::from_iter(numbers.iter().map(|n| json!({"n": n})));
    until(|| ask(broker, &format!("SELECT n FROM {topic} ORDER BY n"), &[]).0, |rows| *rows == expected);
}

#[track_caller]
fn await_no_problem(broker: &Broker) {
    let is_of_query = |problem: &Value| problem["code"] == "rows-withheld" || problem["code"] == "plugin-halted";
    until(|| list(broker.http(), ""), |all| !all.iter().any(is_of_query));
}

#[test]
fn a_result_is_withheld_and_listed_until_it_can_be_computed_also_after_a_restart() {
    let Some(mut broker) = start() else { return };
    let hourly = "SELECT 12 / sum(n::int) AS n FROM TUMBLE(orders, at, INTERVAL '1' HOUR) GROUP BY window_start";
    apply(&broker, &[("orders", ""), ("share", &query(SHARE)), ("hourly", &query(hourly))]);
    let problem = await_problem(broker.http(), "rows-withheld", "topic share, plugin group-1");
    has(&problem.to_string(), &["division by zero (1 row)", "millrace plugin reset share"]);

    let order =
        |status: &str, n: i64, hour: u8| json!({"status": status, "n": n, "at": format!("2013-01-01T0{hour}:00:00Z")});
    produce(&broker, "orders", &[order("paid", 3, 1), order("open", 4, 2)]);
    await_rows(&broker, "share", &[50]);
    await_rows(&broker, "hourly", &[3, 4]);
    await_no_problem(&broker);

    produce(&broker, "orders", &[order("paid", -3, 1), order("paid", -4, 2)]);
    await_rows(&broker, "hourly", &[]);
    broker.kill();
    broker.restart();
    let cause = || await_problem(broker.http(), "rows-withheld", "topic hourly, plugin group-1").to_string();
    until(cause, |cause| cause.contains("division by zero (2 rows)"));
    has(&ask(&broker, hourly, &[]).1, &["division by zero"]);

    produce(&broker, "orders", &[order("open", 1, 1), order("open", 2, 2)]);
    await_rows(&broker, "hourly", &[6, 12]);
    await_no_problem(&broker);
}

#[test]
fn the_rows_of_tables_and_subqueries_are_withheld_and_ad_hoc_only_a_final_row_fails() {
    let Some(broker) = start() else { return };
    let only = "SELECT n::int * (SELECT n::int FROM rates) AS n FROM orders";
    let shares = "SELECT 12 / n::int / (SELECT count(*) FROM rates) AS n FROM orders";
    let first = "SELECT 12 / n AS n FROM (SELECT n::int AS n FROM orders ORDER BY _offset DESC LIMIT 1)";
    let casts = query("SELECT n::int AS n FROM rates") + "\n[query]\nrepartition = true";
    apply(&broker, &[("orders", "partitions = 1"), ("rates", TABLE), ("only", &query(only)), ("casts", &casts)]);
    let put =
        |key: &str, n: Value| done(&broker, &["produce", "rates", "--key", key, &json!({"n": n}).to_string()], "");
    produce(&broker, "orders", &[json!({"n": 2})]);
    put("a", json!(5));
    await_rows(&broker, "only", &[10]);
    await_rows(&broker, "casts", &[5]);
    assert_eq!(ask(&broker, shares, &[]).0, [json!({"n": 6})]);

    put("b", json!(7));
    await_rows(&broker, "only", &[]);
    has(
        &await_problem(broker.http(), "rows-withheld", "topic only, plugin join-1").to_string(),
        &["more than one row"],
    );
    has(&ask(&broker, only, &[]).1, &["more than one row"]);

    put("a", json!("secret"));
    await_rows(&broker, "casts", &[7]);
    let problem = await_problem(broker.http(), "rows-withheld", "topic casts, plugin latest-1").to_string();
    assert!(problem.contains("`n`") && !problem.contains("secret"), "{problem}");
    done(&broker, &["produce", "rates", "--key", "a", "--tombstone"], "");
    await_rows(&broker, "only", &[14]);
    await_no_problem(&broker);

    produce(&broker, "orders", &[json!({"n": 0})]);
    let (rows, said) = ask(&broker, first, &["--on-fault", "drop"]);
    assert!(rows.is_empty() && said.contains("1 faulty record"), "{said}");
    produce(&broker, "orders", &[json!({"n": 4})]);
    assert_eq!(ask(&broker, first, &[]).0, [json!({"n": 3})]);
}
