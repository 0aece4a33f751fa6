//! Records that readers lose: what announces a loss, how long it is listed, and how a queue prevents it.

use millrace_model::{Clock as _, SystemClock};
use millrace_tests::patience::until;
use millrace_tests::queue::{ACCEPT, REJECT, Worker};
use serde_json::{Value, json};

use crate::admin::{done, get, post};
use crate::sandbox::Sandbox;

const HOUR: i64 = 3_600_000;
const JOBS: &str =
    "[topic]\nname = 'jobs'\npartitions = 1\nconfig.'retention.ms' = '1h'\n[[queue]]\ngroup = 'workers'\n";

/// Returns the codes and the times of the listed losses.
fn losses(sandbox: &Sandbox) -> Vec<(Value, Value)> {
    let listed = get(sandbox.http(), "/v1/problems");
    let is_loss = |it: &&Value| it["code"] == "records-skipped" || it["code"] == "jobs-given-up";
    let losses = listed["problems"].as_array().unwrap().iter().filter(is_loss);
    losses.map(|it| (it["code"].clone(), it["since"].clone())).collect()
}

fn restart(sandbox: &Sandbox) {
    sandbox.post("/nodes/1/kill", json!({}));
    sandbox.post("/nodes/1/start", json!({}));
}

fn advance(sandbox: &Sandbox, hours: i64) {
    sandbox.post("/clock", json!({"advance_ms": hours * HOUR}));
}

#[test]
fn losses_are_listed_across_a_restart_until_their_hour_is_over_and_not_again() {
    let sandbox = Sandbox::with_topics(&[JOBS], &[]);
    let join = || Worker::join(sandbox.bootstrap(), "workers", "jobs");
    post(sandbox.http(), "jobs", 0, 1);
    let mut worker = join();
    let got = worker.take(1);
    worker.settle(&got, REJECT).unwrap();
    post(sandbox.http(), "jobs", 0, 2);
    done(sandbox.http(), "topic trim jobs --before end");
    let listed = until(|| losses(&sandbox), |listed| listed.len() == 2);
    // This acknowledgement stores that the queue has passed the deleted records.
    post(sandbox.http(), "jobs", 0, 1);
    let got = worker.take(1);
    worker.settle(&got, ACCEPT).unwrap();
    restart(&sandbox);
    assert_eq!(losses(&sandbox), listed);

    advance(&sandbox, 2);
    assert_eq!(losses(&sandbox), []);
    restart(&sandbox);
    post(sandbox.http(), "jobs", 0, 1);
    let mut worker = join();
    let got = worker.take(1);
    worker.settle(&got, ACCEPT).unwrap();
    assert_eq!(losses(&sandbox), []);
}

#[test]
fn a_queue_holds_a_job_beyond_the_retention_also_on_a_new_leader_until_it_is_done() {
    let held = format!("{JOBS}hold-retention = '1GiB'\n");
    let sandbox = Sandbox::with_topics(&[&held], &["--nodes", "3"]);
    let lead = |node: i32| sandbox.post("/leader", json!({"topic": "jobs", "partition": 0, "node": node}));
    let first_offset = || get(sandbox.http(), "/v1/topics/jobs/partitions")[0]["first_offset"].clone();
    lead(1);
    let due = SystemClock::default().now().get() + 3 * HOUR;
    done(sandbox.http(), &format!("produce jobs later --header millrace.deliver-at={due}"));
    advance(&sandbox, 2);
    lead(2);
    advance(&sandbox, 2);
    assert_eq!(first_offset(), 0);
    assert!(done(sandbox.http(), "consume jobs --queue workers -n 1").contains("later"));
    let after_retention = || {
        advance(&sandbox, 1);
        first_offset()
    };
    until(after_retention, |first| *first == 1);
    assert_eq!(losses(&sandbox), []);
}

#[test]
fn a_queue_holds_its_jobs_across_a_restart() {
    let sandbox = Sandbox::with_topics(&[&format!("{JOBS}hold-retention = '1GiB'\n")], &[]);
    post(sandbox.http(), "jobs", 0, 2);
    restart(&sandbox);
    advance(&sandbox, 2);
    assert_eq!(Worker::join(sandbox.bootstrap(), "workers", "jobs").take(2).len(), 2);
    assert!(get(sandbox.http(), "/v1/topics/jobs/file").to_string().contains(r#"hold-retention = \"1GiB\""#));
}
