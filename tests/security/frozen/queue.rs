//! A queue with a record in each state.
//!
//! | offset | was |
//! |---|---|
//! | 0, 3 | accepted |
//! | 1 | released after its first delivery |
//! | 2 | rejected, so it has a dead letter |
//! | 4 | never delivered |
//! | 5, 6 | delayed by a minute, and by a year |

use millrace_model::{Clock as _, SystemClock};
use millrace_tests::patience::until;
use millrace_tests::queue::{ACCEPT, Got, REJECT, RELEASE, Worker};
use serde_json::json;

use super::{await_values, redrive, values};
use crate::site::Site;

const FILE: &str = "[topic]\nname = 'jobs'\n[[queue]]\ngroup = 'workers'\ndead-letter-topic = 'dlq.jobs'";

fn now() -> i64 {
    SystemClock::default().now().get()
}

/// Stores a job whose value is the time of its delivery, or 0 if it has none.
fn add_job(site: &Site, due: i64) {
    let header = json!({"name": "millrace.deliver-at", "value": {"text": due.to_string()}});
    let record = json!({"value": {"text": due.to_string()}, "headers": Vec::from_iter((due > 0).then_some(header))});
    site.ok("admin", "POST /v1/topics/jobs/produce", &record);
}

fn join(site: &Site) -> Worker {
    Worker::join(&site.0.address("kafka"), "workers", "jobs")
}

fn offsets(records: &[Got]) -> Vec<i64> {
    let mut offsets = Vec::from_iter(records.iter().map(|it| it.offset));
    offsets.sort_unstable();
    offsets
}

pub fn fill(site: &Site) {
    site.apply("admin", &[FILE]);
    (0..4).for_each(|_| add_job(site, 0));
    let mut worker = join(site);
    worker.take(4);
    worker.acknowledge(&[(0, 3, &[ACCEPT, RELEASE, REJECT, ACCEPT])]).unwrap();
    worker.leave();
    await_values(site, "admin", "dlq.jobs", &[json!(0)]);
    [0, now() + 60_000, now() + 365 * 86_400_000].into_iter().for_each(|due| add_job(site, due));
    until(|| site.get("admin", "/v1/groups/workers/positions"), |it| it[0]["queue"]["dead"] == 1);
}

pub fn continue_with(site: &Site) {
    // No delay is longer than a year, so it depends on the day of the test which of them have ended.
    let delayed = (0..).zip(values(site, "admin", "jobs")).skip(5);
    let (due, waiting): (Vec<_>, Vec<_>) = delayed.partition(|(_, time)| time.as_i64().unwrap() <= now());
    assert_eq!(due.len() + waiting.len(), 2);
    let expected = Vec::from_iter([1, 4].into_iter().chain(due.iter().map(|(offset, _)| *offset)));
    let mut worker = join(site);
    let taken = worker.take(expected.len());
    assert_eq!(offsets(&taken), expected);
    assert!(taken.iter().all(|it| it.count == if it.offset == 1 { 2 } else { 1 }), "{taken:?}");
    worker.settle(&taken, ACCEPT).unwrap();
    until(|| site.get("admin", "/v1/groups/workers/positions"), |it| it[0]["queue"]["waiting"] == waiting.len());

    redrive(site, "admin", "dlq.jobs");
    add_job(site, 0);
    assert_eq!(offsets(&worker.take(2)), [2, 7]);
}
