//! Records that readers lose: what announces a loss, how long it is listed, and how a queue prevents it.

use millrace_model::{Clock as _, SystemClock};
use millrace_tests::patience::until;
use millrace_tests::queue::{ACCEPT, REJECT, Worker};
use serde_json::{Value, json};

use crate::admin::{broker, bundle, column, done, done_json, get, ok, post};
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

#[test]
fn whatever_deletes_records_names_the_readers_that_have_not_read_them() {
    let broker = broker(&[]);
    let port = broker.http();
    let file = |config: &str, hold: &str| {
        format!("[topic]\nname = 'jobs'\npartitions = 1\n{config}\n[[queue]]\ngroup = 'workers'\n{hold}\n")
    };
    let (small, hold) = ("config.'retention.bytes' = 1", "hold-retention = '1GiB'");
    let view = "[topic]\nname = 'shown'\nkind = 'view'\nof = 'jobs'\n[[plugin]]\nuse = 'add-headers'\nstage = 'fetch'\nconfig.texts.v = '2'";
    ok(port, "POST /v1/apply", &bundle(&[&file("", ""), view]));
    post(port, "jobs", 0, 10);
    done(port, "group seek billing --to 7 -t jobs");
    done(port, "group seek audit --to 4 -t shown");
    done(port, "group seek finished --to end -t jobs");
    let skipped = |answer: Value| json!([column(&answer["impacts"], "subject"), column(&answer["impacts"], "skipped")]);
    let plan = |config, hold| ok(port, "POST /v1/plan", &bundle(&[&file(config, hold)]));
    let [workers, audit, billing] = ["the queue workers", "the group audit on the view shown", "the group billing"];

    let all = json!([[workers, audit, billing], [10, 6, 3]]);
    assert_eq!(skipped(plan(small, "")), all);
    assert_eq!(skipped(plan(small, hold)), json!([[audit, billing], [6, 3]]));
    assert_eq!(plan("config.'retention.ms' = '1h'", "")["impacts"], Value::Null, "no record is that old");
    let altered = until(
        || done_json(port, "topic alter-config jobs -c retention.ms=1 --dry-run"),
        |it| it["impacts"].as_array().is_some_and(|impacts| impacts.len() == 3),
    );
    assert_eq!(skipped(altered), all);
    let trimmed = done(port, "topic trim jobs --before 5 --dry-run");
    assert!(trimmed.contains("workers has not read 5") && trimmed.contains("shown has not read 1"), "{trimmed}");
    assert!(!trimmed.contains("billing"), "{trimmed}");
    let deleted = skipped(done_json(port, "topic delete jobs shown --dry-run"));
    assert_eq!(deleted, json!([[workers, billing, "the group audit"], [10, 3, 6]]));
    let said = done(port, "group delete billing --dry-run");
    assert!(said.contains("repeats up to 7 records and skips up to 3 records"), "{said}");
}
