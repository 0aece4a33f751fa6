//! Nodes whose wall clocks differ.

use super::*;
use millrace_model::{Clock, Timestamp};

/// Follows the paused time, from this number of minutes after 1970 on.
#[derive(Debug)]
struct SetClock(i64, Instant);

impl Clock for SetClock {
    fn now(&self) -> Timestamp {
        Timestamp::new(self.0 * 60_000 + i64::try_from(self.1.elapsed().as_millis()).unwrap())
    }

    fn monotonic_ns(&self) -> u64 {
        0
    }
}

#[tokio::test(start_paused = true)]
async fn the_log_names_a_node_whose_clock_is_hours_off() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_env_filter("error").with_ansi(false);
    let _guard = tracing::subscriber::set_default(subscriber.with_writer(Arc::new(file.reopen().unwrap())).finish());
    let network = MemoryNetwork::default();
    let machines = [(1, 1000), (2, 1005), (3, 1000 - 180)].map(|(node, minutes)| Machine {
        clock: Arc::new(SetClock(minutes, Instant::now())),
        ..Machine::new(&network, node, &[1, 2, 3], seed())
    });
    let nodes: Vec<_> = join_all(machines.iter().map(Machine::start)).await.into_iter().map(Result::unwrap).collect();
    assert_eq!(wait_for_controller(&nodes).await, 0);
    // A test on another thread, which has no log, may have disabled the line.
    tracing::callsite::rebuild_interest_cache();
    let new_lines = || io::read_to_string(file.as_file()).unwrap();
    new_lines();
    tokio::time::sleep(Duration::from_secs(3)).await;
    let log = new_lines();
    let is_expected =
        |line: &str| line.contains("node=3 fault=its clock differs from that of this node by 180 minutes");
    assert!((1..=4).contains(&log.lines().count()) && log.lines().all(is_expected), "{log}");
}
