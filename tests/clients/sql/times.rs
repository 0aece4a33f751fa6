//! Time passes through every step, with the default settings.

use super::*;
use serde_json::json;

const KEPT: &str = "partitions = 1\nconfig = { 'retention.ms' = -1 }\n";
const VERSIONS: &str = "config = { 'cleanup.policy' = 'compact', 'min.compaction.lag.ms' = 9000000000000 }";
const PRICED: &str = "partitions = 1\nconfig = { 'retention.ms' = -1 }\nquery = 'SELECT o.n, r.rate FROM orders AS o \
    JOIN rates FOR SYSTEM_TIME AS OF o._timestamp AS r ON o._key = r._key'\n";

#[test]
fn the_newest_row_of_a_temporal_join_arrives_without_another_record() {
    let Some(broker) = start() else { return };
    apply(&broker, &[("orders", KEPT), ("rates", VERSIONS), ("priced", PRICED)]);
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

fn time_logs(broker: &Broker) -> Vec<String> {
    let topics: Vec<Value> = serde_json::from_str(&done(broker, &["topic", "list", "--json"], "")).unwrap();
    let names = topics.iter().map(|topic| topic["name"].as_str().unwrap().to_owned());
    names.filter(|name| name.contains(".stream_time_of_")).collect()
}

#[test]
fn a_rebuild_and_an_equal_query_repeat_a_pause_until_the_settings_for_time_change() {
    let Some(broker) = start() else { return };
    let priced = |rows: &[(i64, i64)]| Vec::from_iter(rows.iter().map(|(n, rate)| json!({"n": n, "rate": rate})));
    apply(&broker, &[("orders", KEPT), ("rates", VERSIONS), ("live", PRICED)]);
    send(&broker, "rates", &[(0, "eur", 0, json!({"rate": 2}))]);
    send(&broker, "orders", &[(0, "eur", 10, json!({"n": 1}))]);
    expect(&broker, "live", &priced(&[(1, 2)]));
    assert_eq!(time_logs(&broker), [""; 0], "no record is behind a pause yet");
    send(&broker, "rates", &[(0, "eur", 5, json!({"rate": 3}))]);
    send(&broker, "orders", &[(0, "eur", 20, json!({"n": 2}))]);
    let results = [(1, 2), (2, 3)];
    expect(&broker, "live", &priced(&results));

    done(&broker, &["plugin", "reset", "live", "--to", "beginning"], "");
    apply(&broker, &[("equal", PRICED), ("patient", &format!("{PRICED}[query]\ngrace = '2s'"))]);
    expect(&broker, "live", &priced(&results.repeat(2)));
    expect(&broker, "equal", &priced(&results));
    expect(&broker, "patient", &priced(&[(1, 3), (2, 3)]));

    // The equal query has its own copy of the pause.
    done(&broker, &["topic", "delete", "live"], "");
    done(&broker, &["plugin", "reset", "equal", "--to", "beginning"], "");
    expect(&broker, "equal", &priced(&results.repeat(2)));
    assert_eq!(time_logs(&broker).len(), 1);
    assert!(!done(&broker, &["topic", "copies", "rates"], "").contains("stream_time"));
    has(&apply(&broker, &[("equal", &format!("{PRICED}[query]\nupstream-idle = '3s'"))]), &["forgets the pauses"]);
    assert_eq!(time_logs(&broker), [""; 0]);
}

#[test]
fn a_new_partition_begins_at_the_time_of_its_query_also_in_a_rebuild() {
    let Some(broker) = start() else { return };
    let counts = "query = \"SELECT count(*) AS n FROM TUMBLE(clicks, INTERVAL '1' MINUTE) GROUP BY window_end\"";
    apply(&broker, &[("clicks", KEPT), ("counts", &format!("{KEPT}{counts}"))]);
    send(&broker, "clicks", &[(0, "", 10, json!({})), (0, "", 70, json!({}))]);
    expect(&broker, "counts", &[json!({"n": 1})]);
    done(&broker, &["topic", "add-partitions", "clicks", "-p", "2"], "");
    send(&broker, "clicks", &[(1, "", 20, json!({})), (1, "", 80, json!({})), (1, "", 200, json!({}))]);
    expect(&broker, "counts", &[1, 2].map(|n| json!({"n": n})));
    done(&broker, &["plugin", "reset", "counts", "--to", "beginning"], "");
    expect(&broker, "counts", &[1, 2, 1, 2].map(|n| json!({"n": n})));
}

#[test]
fn a_step_on_its_source_logs_its_pauses_for_as_long_as_their_records_are_kept() {
    let Some(broker) = start() else { return };
    let lag = "query = 'SELECT n, lag(n::bigint, 1, 0) OVER (PARTITION BY _key ORDER BY _timestamp) AS earlier FROM readings'\n\
        [query]\ngrace = '1m'\nidle-timeout = '1s'";
    apply(&broker, &[("readings", KEPT), ("steps", &format!("{KEPT}{lag}"))]);
    let results = [(1, 0), (3, 1), (5, 3)].map(|(n, earlier)| json!({"n": n, "earlier": earlier}));
    send(&broker, "readings", &[(0, "a", 20, json!({"n": 1}))]);
    expect(&broker, "steps", &results[..1]);
    send(&broker, "readings", &[(0, "a", 10, json!({"n": 2})), (0, "a", 40, json!({"n": 3}))]);
    expect(&broker, "steps", &results[..2]);
    done(&broker, &["plugin", "reset", "steps", "--to", "beginning"], "");
    expect(&broker, "steps", &[&results[..2], &results[..2]].concat());

    done(&broker, &["topic", "trim", "readings", "--before", "end"], "");
    send(&broker, "readings", &[(0, "a", 30, json!({"n": 4})), (0, "a", 50, json!({"n": 5}))]);
    expect(&broker, "steps", &[&results[..2], &results].concat());
    let entries = done(&broker, &["consume", &time_logs(&broker)[0], "--json"], "");
    let entries = entries.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let after = |second: i64| (START + (second + 60) * 1000 + 1).to_string();
    let entries = Vec::from_iter(entries.map(|entry| json!([entry["key"], entry["value"]])));
    assert_eq!(entries, [json!(["1", after(20)]), json!(["1", null]), json!(["3", after(40)])]);
}

#[test]
fn a_new_idle_timeout_closes_all_open_sessions_together() {
    let Some(broker) = start() else { return };
    let sessions = format!(
        "{KEPT}query = \"SELECT n FROM SESSION(clicks PARTITION BY (n), INTERVAL '1' DAY) GROUP BY n, window_end\"\n"
    );
    apply(&broker, &[("clicks", KEPT), ("sessions", &sessions)]);
    let clicks = Vec::from_iter((0..5000).map(|n| (0, "", n, json!({"n": n}))));
    send(&broker, "clicks", &clicks);
    let groups = || serde_json::from_str::<Vec<Value>>(&done(&broker, &["group", "list", "--json"], "")).unwrap();
    until(groups, |all| all.iter().all(|group| group["lag"] == 0));
    // One request for each session would take longer than the test waits.
    apply(&broker, &[("sessions", &format!("{sessions}[query]\nidle-timeout = '100ms'"))]);
    expect(&broker, "sessions", &Vec::from_iter(clicks.into_iter().map(|(.., value)| value)));
}

#[test]
fn a_record_from_the_future_holds_back_no_rows_of_other_keys() {
    let Some(broker) = start() else { return };
    let lag = |key| {
        format!(
            "{KEPT}query = 'SELECT n, lag(n::bigint, 1, 0) OVER (PARTITION BY {key} ORDER BY _timestamp) AS earlier FROM readings'"
        )
    };
    let topics = [("by-key", lag("_key")), ("by-field", lag("k"))];
    apply(&broker, &[("readings", KEPT), (topics[0].0, &topics[0].1), (topics[1].0, &topics[1].1)]);
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed() - START / 1000;
    send(&broker, "readings", &[(0, "early", now + 3000, json!({"n": 0, "k": "early"}))]);
    // The source never pauses.
    let mut sent = 0;
    let send_next = || {
        sent += 1;
        send(&broker, "readings", &[(0, "a", now - 3000 + sent, json!({"n": sent, "k": "a"}))]);
        topics.each_ref().map(|(topic, _)| done(&broker, &["consume", topic, "--values"], ""))
    };
    until(send_next, |all| all.iter().all(|results| results.contains(r#"{"n":2,"earlier":1}"#)));
}
