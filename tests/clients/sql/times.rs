//! Time passes through every step, with the default settings.

use super::*;
use serde_json::json;

const KEPT: &str = "partitions = 1\nconfig = { 'retention.ms' = -1 }\n";

#[test]
fn the_newest_row_of_a_temporal_join_arrives_without_another_record() {
    let Some(broker) = start() else { return };
    let rates = "config = { 'cleanup.policy' = 'compact', 'min.compaction.lag.ms' = 9000000000000 }";
    let join =
        "SELECT o.n, r.rate FROM orders AS o JOIN rates FOR SYSTEM_TIME AS OF o._timestamp AS r ON o._key = r._key";
    apply(&broker, &[("orders", KEPT), ("rates", rates), ("priced", &format!("{KEPT}query = '{join}'"))]);
    send(&broker, "rates", &[(0, "eur", 0, json!({"rate": 2}))]);
    send(&broker, "orders", &[(0, "eur", 1, json!({"n": 1}))]);
    expect(&broker, "priced", &[json!({"n": 1, "rate": 2})]);
    // The time has moved on meanwhile, but the key has had no later version.
    send(&broker, "orders", &[(0, "eur", 2, json!({"n": 2}))]);
    expect(&broker, "priced", &[json!({"n": 1, "rate": 2}), json!({"n": 2, "rate": 2})]);

    // The pause has made the second order final before its rate came.
    send(&broker, "rates", &[(0, "eur", 2, json!({"rate": 3}))]);
    until(|| crate::problems::list(broker.http(), ""), |all| all.iter().any(|it| it["code"] == "records-late"));
    send(&broker, "orders", &[(0, "eur", 3, json!({"n": 3}))]);
    expect(&broker, "priced", &[(1, 2), (2, 2), (3, 3)].map(|(n, rate)| json!({"n": n, "rate": rate})));
}

#[test]
fn a_pause_within_the_grace_period_makes_no_row_late() {
    let Some(broker) = start() else { return };
    let lag = "query = 'SELECT n, lag(n::bigint, 1, 0) OVER (PARTITION BY _key ORDER BY _timestamp) AS earlier FROM readings'";
    let hasty = format!("{KEPT}{lag}\n[query]\nidle-timeout = '4s'");
    let patient = format!("{KEPT}{lag}\n[query]\ngrace = '1h'");
    apply(&broker, &[("readings", KEPT), ("hasty", &hasty), ("live", &patient)]);
    send(&broker, "readings", &[(0, "a", 20, json!({"n": 2}))]);
    // This result shows that the pause was longer than `upstream-idle`.
    expect(&broker, "hasty", &[json!({"n": 2, "earlier": 0})]);
    send(&broker, "readings", &[(0, "a", 10, json!({"n": 1})), (0, "b", 9000, json!({"n": 3}))]);
    apply(&broker, &[("backlog", &patient)]);
    for topic in ["live", "backlog"] {
        expect(&broker, topic, &[json!({"n": 1, "earlier": 0}), json!({"n": 2, "earlier": 1})]);
    }
}

#[test]
fn a_late_record_does_not_replace_the_total_of_a_group_that_has_expired() {
    let Some(broker) = start() else { return };
    let daily = "query = \"SELECT date_trunc('day', _timestamp) AS day, count(*) AS n FROM views GROUP BY 1\"\n\
        [query]\nexpire-after = '1d'";
    apply(&broker, &[("views", KEPT), ("daily", daily)]);
    let await_counts = |counts: [i64; 3]| {
        let rows = || ask(&broker, "SELECT n FROM daily ORDER BY day", &[]).0;
        until(rows, |rows| *rows == counts.map(|n| json!({"n": n})));
    };
    send(&broker, "views", &Vec::from_iter((0..72).map(|hour| (0, "", hour * 3600, json!({})))));
    await_counts([24, 24, 24]);
    send(&broker, "views", &[(0, "", 3600, json!({})), (0, "", 71 * 3600, json!({}))]);
    await_counts([24, 24, 25]);
    until(|| crate::problems::list(broker.http(), ""), |all| all.iter().any(|it| it["code"] == "records-late"));
}
