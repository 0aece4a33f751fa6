//! Queries without records ask for nothing, and notice the next record.

use super::*;

const TOTALS: &str = r#"
[topic]
name = "totals"
partitions = 1
query = "SELECT region, count(*) AS n FROM orders GROUP BY region"
"#;

const WINDOWS: &str = r#"
[topic]
name = "windows"
partitions = 1
query = "SELECT region, window_start, count(*) AS n FROM TUMBLE(orders, INTERVAL '1' SECOND) GROUP BY region, window_start"

[query]
grace = "1s"
idle-timeout = "6s"
"#;

/// Returns the number of requests for the offsets of groups, with which the steps of a query watch each other.
fn offset_fetches(bench: &Bench) -> String {
    let metrics = bench.node.metrics().encode();
    let count = metrics.lines().find_map(|line| line.strip_prefix("millrace_requests_total{api=\"OffsetFetch\"} "));
    count.unwrap().to_owned()
}

/// Waits until no step has asked for longer than the pause between two surveys.
async fn await_rest(bench: &Bench) {
    for _ in 0..60 {
        let before = offset_fetches(bench);
        tokio::time::sleep(Duration::from_millis(1500)).await;
        if offset_fetches(bench) == before {
            return;
        }
    }
    panic!("the steps of idle queries keep asking for offsets");
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_queries_stop_their_surveys_and_close_the_window_of_the_next_record() {
    let dir = tempfile::tempdir().unwrap();
    let mut bench = Bench::start(dir.path()).await;
    bench.apply(&[ORDERS, TOTALS, WINDOWS]).await;
    await_rest(&bench).await;

    bench.produce(0, built(BatchBuilder::new(), &[("a", &value("eu", 1))]), None).await;
    for results in ["totals", "windows"] {
        let (_, row) = bench.records(results, 0, 1).await.remove(0);
        assert!(row.contains("\"n\":1"), "{results}: {row}");
    }
    await_rest(&bench).await;
}
