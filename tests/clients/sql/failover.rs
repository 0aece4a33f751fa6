//! Queries on three nodes.

use crate::aggregates::{files, read_partition};
use crate::cluster_admin::run;
use crate::new_plugin::build_guest;
use millrace_tests::cluster::Cluster;
use millrace_tests::patience::until;
use millrace_tests::{delay, rest};
use serde_json::{Value, json};
use std::time::Duration;

/// With 4, the function appends the suffix to a text, and with 1 it adds up an array. One call comes before the state,
/// and one after it.
const SUMS: &str = r#"replication-factor = 3
query = """
SELECT word, f(1, ARRAY[n, 100], 0, 0, NULL) AS n
FROM (SELECT f(4, NULL, 0, 0, said) AS word, count(*) AS n FROM words GROUP BY 1)"""
[query]
standby = true
partitions = 1
[[function]]
name = "f"
path = "f.wasm"
arguments = "INT, BIGINT[], NUMERIC, DOUBLE PRECISION, TEXT"
returns = "JSON"
config.suffix = "!"
limits.time = "5s"
"#;

#[needs(clang)]
#[test]
fn a_standby_continues_a_query_with_a_function_when_its_leader_is_killed() {
    let Some(component) = build_guest("function", "c", "function") else { return };
    let mut cluster = Cluster::start();
    for node in 1..=3 {
        let (logger, debug) = ("/admin/loggers/millrace.follow.task", json!({"level": "DEBUG"}));
        assert_eq!(rest::call(cluster.http(node), "PUT", logger, Some(&debug)).unwrap().0, 200);
    }
    let dir = files(&[("words", "replica-assignment = [[1, 2, 3], [2, 3, 1], [3, 1, 2]]"), ("sums", SUMS)]);
    std::fs::write(dir.path().join("f.wasm"), component).unwrap();
    run(&cluster, 1, &["apply", dir.path().to_str().unwrap()]);
    // Each node leads a partition of the source, so each calls the function.
    let count_up_to = |cluster: &Cluster, node: usize, n: u32| {
        for partition in ["0", "1", "2"] {
            run(cluster, node, &["produce", "words", "--partition", partition, r#"{"said":"hi"}"#]);
        }
        let last = || read_partition(cluster.address(node), "sums", 0).pop()?.1.parse::<Value>().ok();
        until(last, |last| *last == Some(json!({"word": "hi!", "n": 100 + n})));
    };
    count_up_to(&cluster, 1, 3);

    let is_leader = |node: &usize| !cluster.log(*node).contains("a standby has read the changelog");
    let leader = until(|| Vec::from_iter((1..=3).filter(is_leader)), |nodes| nodes.len() == 1)[0];
    cluster.kill(leader);
    count_up_to(&cluster, leader % 3 + 1, 6);
    let logs = String::from_iter((1..=3).filter(|node| *node != leader).map(|node| cluster.log(node)));
    let restores = Vec::from_iter(logs.lines().filter(|line| line.contains("is restored")));
    assert!(restores.iter().any(|line| !line.contains("from=0 ")), "{restores:#?}");
}

const WINDOWS: &str = r#"replication-factor = 3
partitions = 1
query = "SELECT said, window_start, count(*) AS n FROM TUMBLE(words, INTERVAL '1' SECOND) GROUP BY said, window_start"
[query]
grace = "1s"
idle-timeout = "3s"
partitions = 1
"#;

#[test]
fn the_steps_of_an_idle_query_on_three_nodes_stop_asking_and_close_the_window_of_the_next_record() {
    let cluster = Cluster::start();
    let dir = files(&[("words", "replica-assignment = [[1, 2, 3], [2, 3, 1], [3, 1, 2]]"), ("windows", WINDOWS)]);
    run(&cluster, 1, &["apply", dir.path().to_str().unwrap()]);
    let offset_fetches = || {
        let series = "millrace_requests_total{api=\"OffsetFetch\"} ";
        let metrics = |node| rest::call(cluster.http(node), "GET", "/metrics", None).unwrap().1;
        let count = |text: String| text.lines().find_map(|line| line.strip_prefix(series)?.parse::<u64>().ok());
        (1..=3).map(metrics).filter_map(count).sum::<u64>()
    };
    let asks_again = || {
        let before = offset_fetches();
        // That is longer than the pause between two surveys.
        delay::past_timer(Duration::from_millis(1500));
        before == 0 || offset_fetches() != before
    };
    until(asks_again, |has_asked| !has_asked);

    run(&cluster, 1, &["produce", "words", "--partition", "1", r#"{"said":"hi"}"#]);
    let rows = until(|| read_partition(cluster.address(1), "windows", 0), |rows| !rows.is_empty());
    assert_eq!(rows[0].1.parse::<Value>().unwrap()["n"], 1);
}
