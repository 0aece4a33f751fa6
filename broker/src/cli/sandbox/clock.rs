//! `/clock`: the clock of all nodes of a sandbox, which a test can move forward.
//!
//! The timers of the runtime do not move, so no node and no member of a group misses a heartbeat because of a step.

use super::cluster::Cluster;
use super::routes::invalid;
use millrace_api::ErrorAnswer;
use millrace_follow::SURVEY_DELAY;
use millrace_model::{Clock, SystemClock, Timestamp};
use millrace_node::Running;
use serde::Deserialize;
use serde_json::{Value, json};
use std::rc::Rc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The most milliseconds by which the clock can be ahead: a hundred years, whose nanoseconds fit the monotonic clock.
const MOST_AHEAD: i64 = 36_500 * 86_400_000;
/// The time for the plugins at the follow stage to process the records from before a step.
const CATCH_UP: Duration = Duration::from_secs(20);
const CATCH_UP_CHECK: Duration = Duration::from_millis(10);

/// The clock of the system, plus all steps so far.
#[derive(Debug, Default)]
pub(super) struct MovableClock {
    system: SystemClock,
    ahead_ms: AtomicI64,
}

impl Clock for MovableClock {
    fn now(&self) -> Timestamp {
        self.system.now().plus_ms(self.ahead_ms.load(Ordering::SeqCst))
    }

    fn monotonic_ns(&self) -> u64 {
        self.system.monotonic_ns().saturating_add(self.ahead_ms.load(Ordering::SeqCst).unsigned_abs() * 1_000_000)
    }
}

/// The body of `POST /clock`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClockRequest {
    advance_ms: i64,
}

/// Moves the clock, and returns when retention has been applied.
pub(super) async fn advance(
    cluster: &Cluster,
    ClockRequest { advance_ms }: ClockRequest,
) -> Result<Value, ErrorAnswer> {
    let clock = &cluster.shared.clock;
    let most = MOST_AHEAD - clock.ahead_ms.load(Ordering::SeqCst);
    if !(0..=most).contains(&advance_ms) {
        let error = format!("advance_ms must be from 0 to {most}: the clock moves only forward, by 100 years in all");
        return Err(invalid(error));
    }
    // Without a node that serves, no plugin runs.
    let behind = cluster.on_any(catch_up).await.unwrap_or_default();
    clock.ahead_ms.fetch_add(advance_ms, Ordering::SeqCst);
    cluster.on_all(|running| async move { running.node().notice_time().await }).await;
    Ok(json!({"now_ms": clock.now().get(), "plugins_behind": behind}))
}

/// Waits for the plugins at the follow stage, and returns those that have not caught up in time. For a plugin that read its records after the
/// step, no time would have passed since, and retention could delete them before.
async fn catch_up(running: Rc<Running>) -> Vec<String> {
    let (node, mut behind) = (running.node(), Vec::new());
    let image = node.cluster().image();
    let plugins = Vec::from_iter(image.topics().flat_map(|topic| topic.followers()).map(|(_, follow)| follow));
    let aggregates = plugins.iter().filter(|follow| follow.state_bytes.is_some()).count();
    // An aggregate passes the news on to a second one.
    let surveys = if plugins.len() > 1 { u32::try_from(aggregates.min(2)).unwrap_or(0) } else { 0 };
    let wait = async {
        // There are two rounds, because a plugin may write to the topic of another one after that was checked. Between
        // them, an aggregate learns that the plugins before it are idle.
        for pause in [Duration::ZERO, SURVEY_DELAY * surveys] {
            sleep(pause).await;
            loop {
                behind = node.plugins_behind().await;
                if behind.is_empty() {
                    break;
                }
                sleep(CATCH_UP_CHECK).await;
            }
        }
    };
    // After the limit, `behind` has the result of the last check.
    drop(timeout(CATCH_UP, wait).await);
    behind
}
