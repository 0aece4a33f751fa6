//! Records that readers lose: what announces a loss, how long it is listed, and how a queue prevents it.

use millrace_model::{Clock as _, SystemClock};
use millrace_protocol::StrBytes;
use millrace_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use millrace_protocol::messages::{AlterShareGroupOffsetsRequest, GroupId, TopicName};
use millrace_tests::patience::until;
use millrace_tests::queue::{ACCEPT, REJECT, RELEASE, Worker};
use millrace_tests::{ports, rest};
use serde_json::{Value, json};

use crate::admin::{broker, bundle, column, done, done_json, get, ok, post};
use crate::sandbox::Sandbox;

const HOUR: i64 = 3_600_000;
const QUEUE: &str = "share group workers, jobs-0";
const COMPACTED: &str = "[topic]\nname = 'jobs'\npartitions = 1\n[topic.config]\n'cleanup.policy' = 'compact'\n\
    'segment.ms' = 1\n'min.cleanable.dirty.ratio' = '0'\n[[queue]]\ngroup = 'workers'\nhold-retention = false\n";
const JOBS: &str =
    "[topic]\nname = 'jobs'\npartitions = 1\nconfig.'retention.ms' = '1h'\n[[queue]]\ngroup = 'workers'\n";

/// Returns the codes and the times of the listed losses.
fn losses(sandbox: &Sandbox) -> Vec<(Value, Value)> {
    let listed = get(sandbox.http(), "/v1/problems");
    let is_loss = |it: &&Value| it["code"] == "records-skipped" || it["code"] == "jobs-given-up";
    let losses = listed["problems"].as_array().unwrap().iter().filter(is_loss);
    losses.map(|it| (it["code"].clone(), it["since"].clone())).collect()
}

/// Returns the number of records that a reader is listed to have lost, and the cause.
fn skipped(port: u16, subject: &str) -> (u64, String) {
    let listed = get(port, "/v1/problems");
    let mut problems = listed["problems"].as_array().unwrap().iter();
    let found = problems.find(|it| it["code"] == "records-skipped" && it["subject"] == subject);
    let cause = found.map_or("", |it| it["cause"].as_str().unwrap());
    let numbers = cause.split("up to ").filter_map(|rest| rest.split(' ').next()?.parse::<u64>().ok());
    (numbers.sum(), cause.to_owned())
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
    let sandbox = Sandbox::with_topics(&[&format!("{JOBS}dead-letter-topic = false")], &[]);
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
fn a_kill_forgets_no_loss_that_a_queue_has_passed() {
    let sandbox = Sandbox::with_topics(&[JOBS], &[]);
    let mut worker = Worker::join(sandbox.bootstrap(), "workers", "jobs");
    for _ in 0..2 {
        post(sandbox.http(), "jobs", 0, 2);
        done(sandbox.http(), "topic trim jobs --before end");
        post(sandbox.http(), "jobs", 0, 1);
        let got = worker.take(1);
        worker.settle(&got, ACCEPT).unwrap();
    }
    restart(&sandbox);
    assert_eq!(until(|| skipped(sandbox.http(), QUEUE), |(records, _)| *records >= 4).0, 4);
}

#[test]
fn a_kill_forgets_no_loss_of_a_queue_for_which_the_metadata_has_no_room() {
    const ROOM: u16 = 256;
    let filler = format!("[topic]\nname = 'filler'\npartitions = {ROOM}\n[[queue]]\ngroup = 'idle'\n");
    let sandbox = Sandbox::with_topics(&[JOBS, &filler], &[]);
    for partition in 0..ROOM {
        post(sandbox.http(), "filler", partition.into(), 1);
    }
    done(sandbox.http(), "topic trim filler --before end");
    until(|| losses(&sandbox).len(), |listed| *listed == usize::from(ROOM));
    let mut worker = Worker::join(sandbox.bootstrap(), "workers", "jobs");
    post(sandbox.http(), "jobs", 0, 2);
    done(sandbox.http(), "topic trim jobs --before end");
    post(sandbox.http(), "jobs", 0, 1);
    let got = worker.take(1);
    worker.settle(&got, ACCEPT).unwrap();
    restart(&sandbox);
    assert_eq!(until(|| skipped(sandbox.http(), QUEUE), |(records, _)| *records >= 2).0, 2);
}

#[test]
fn records_that_are_deleted_while_a_new_queue_starts_are_listed() {
    let broker = broker(&[]);
    ok(broker.http(), "POST /v1/apply", &bundle(&[JOBS]));
    post(broker.http(), "jobs", 0, 3);
    done(broker.http(), "topic trim jobs --before end");
    assert_eq!(until(|| skipped(broker.http(), QUEUE), |(records, _)| *records > 0).0, 3);
}

#[test]
fn a_fetch_goes_on_behind_an_available_job_that_was_deleted() {
    let broker = broker(&[]);
    let port = broker.http();
    ok(port, "POST /v1/apply", &bundle(&[JOBS]));
    let mut worker = Worker::join(&broker.bootstrap(), "workers", "jobs");
    // The queue also forgets deleted jobs once a second, which can come before the fetch of one round.
    for last in [2, 5, 8] {
        post(port, "jobs", 0, 3);
        let got = worker.take(1);
        worker.settle(&got, ACCEPT).unwrap();
        done(port, &format!("topic trim jobs --before {last}"));
        let got = worker.fetch(1, 20_000).unwrap();
        assert_eq!(Vec::from_iter(got.iter().map(|it| it.offset)), [last]);
        worker.settle(&got, ACCEPT).unwrap();
    }
    assert_eq!(until(|| skipped(port, QUEUE), |(records, _)| *records >= 3).0, 3);
}

#[test]
fn a_job_that_compaction_removes_in_flight_is_listed_when_it_is_released() {
    let broker = broker(&[("log.cleaner.backoff.ms", "50")]);
    let port = broker.http();
    ok(port, "POST /v1/apply", &bundle(&[COMPACTED]));
    done(port, "produce jobs replaced -k a");
    let mut worker = Worker::join(&broker.bootstrap(), "workers", "jobs");
    let got = worker.take(1);
    done(port, "produce jobs latest -k a");
    let mut keys = 0..;
    let first_record = || {
        done(port, &format!("produce jobs other -k {}", keys.next().unwrap()));
        done(port, "consume jobs --from beginning -n 1")
    };
    until(first_record, |record| record.contains("latest"));
    worker.settle(&got, RELEASE).unwrap();
    let after_fetch = || {
        worker.fetch(10, 0).unwrap();
        skipped(port, QUEUE)
    };
    let (records, cause) = until(after_fetch, |(records, _)| *records > 0);
    assert!(records == 1 && cause.contains("compaction"), "{cause}");
}

#[test]
fn a_new_queue_has_lost_only_what_compaction_has_removed_since_its_start() {
    let broker = broker(&[("log.cleaner.backoff.ms", "50")]);
    let (port, mut keys) = (broker.http(), 0..);
    let mut replace = |key: &str| {
        for value in ["replaced", "replaced", "latest"] {
            done(port, &format!("produce jobs {value} -k {key}"));
        }
        let records = || {
            done(port, &format!("produce jobs other -k {}", keys.next().unwrap()));
            done(port, "consume jobs --from beginning")
        };
        until(records, |all| !all.contains("replaced"));
    };
    ok(port, "POST /v1/apply", &bundle(&[COMPACTED.split_once("[[queue]]").unwrap().0]));
    replace("a");
    ok(port, "POST /v1/apply", &bundle(&[COMPACTED]));
    let mut worker = Worker::join(&broker.bootstrap(), "workers", "jobs");
    let got = worker.take(1);
    worker.settle(&got, ACCEPT).unwrap();
    assert_eq!(skipped(port, QUEUE), (0, String::new()));

    replace("b");
    let after_fetch = || {
        worker.fetch(100, 0).unwrap();
        skipped(port, QUEUE).0
    };
    assert_eq!(until(after_fetch, |records| *records >= 2), 2);
}

#[test]
fn records_that_a_plugin_drops_on_a_compacted_topic_are_no_loss() {
    let broker = broker(&[("log.cleaner.backoff.ms", "50")]);
    let port = broker.http();
    let filter = "[[plugin]]\nuse = 'filter-fields'\nstage = 'produce'\nconfig.where = 'id > 0'\n";
    ok(port, "POST /v1/apply", &bundle(&[&format!("{COMPACTED}{filter}")]));
    let mut worker = Worker::join(&broker.bootstrap(), "workers", "jobs");
    for ids in [&[1][..], &[0, 0, 2]] {
        for id in ids {
            done(port, &format!("produce jobs {{\"id\":{id}}} -k {id}"));
        }
        let got = worker.take(1);
        worker.settle(&got, ACCEPT).unwrap();
    }
    assert_eq!(skipped(port, QUEUE), (0, String::new()));
}

#[test]
fn a_group_and_a_paused_plugin_are_listed_and_the_plugin_does_not_count_again() {
    let broker = broker(&[]);
    let port = broker.http();
    let file = "[topic]\nname = 'jobs'\npartitions = 1\n\
                [[plugin]]\nuse = 'add-headers'\nstage = 'follow'\noutputs = ['out']\nconfig.texts.v = '2'";
    ok(port, "POST /v1/apply", &bundle(&[file, "[topic]\nname = 'out'\npartitions = 1"]));
    post(port, "jobs", 0, 1);
    done(port, "consume out --from beginning -n 1");
    done(port, "plugin pause jobs");
    post(port, "jobs", 0, 9);
    done(port, "group seek billing --to 3 -t jobs");
    done(port, "group seek finished --to 8 -t jobs");
    done(port, "topic trim jobs --before 8");
    let plugin = || skipped(port, "topic jobs, plugin add-headers").0;
    let both = || [skipped(port, "group billing, topic jobs").0, plugin()];
    assert_eq!(until(both, |records| !records.contains(&0)), [5, 7]);
    done(port, "plugin resume jobs");
    done(port, "consume out --from beginning -n 3");
    assert_eq!((plugin(), skipped(port, "group finished, topic jobs").0), (7, 0));
}

#[test]
fn a_queue_holds_a_job_beyond_the_retention_also_on_a_new_leader_until_it_is_done() {
    let sandbox = Sandbox::with_topics(&[JOBS], &["--nodes", "3"]);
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
fn keep_false_waits_for_a_queue_a_group_and_a_mirror_on_any_node() {
    let plugin =
        "[[plugin]]\nuse = 'filter-fields'\nstage = 'follow'\noutputs = ['archive']\nconfig.where = 'id >= 0'\n";
    let sandbox =
        Sandbox::with_topics(&[&format!("{JOBS}{plugin}keep = false"), "[topic]\nname = 'archive'"], &["--nodes", "3"]);
    let port = sandbox.http();
    let first_offset = || get(port, "/v1/topics/jobs/partitions")[0]["first_offset"].as_i64().unwrap_or(0);
    until(|| crate::admin::run(port, "group seek audit --to start -t jobs"), |(succeeded, ..)| *succeeded);
    let target = format!("127.0.0.1:{}", ports::free());
    let config = json!({
        "connector.class": "mirror", "replication.policy.class": "IdentityReplicationPolicy", "topics": "jobs",
        "target.cluster.bootstrap.servers": target, "grants.network": target,
    });
    let mirror = json!({"name": "away", "config": config, "initial_state": "STOPPED"});
    let (status, answer) = rest::call(port, "POST", "/connectors", Some(&mirror)).unwrap();
    assert_eq!(status, 201, "{answer}");
    let copied = json!({"offsets": [{"partition": {"topic": "jobs", "partition": 0}, "offset": {"offset": 5}}]});
    let set_offset = || rest::call(port, "PATCH", "/connectors/away/offsets", Some(&copied)).unwrap();
    until(set_offset, |(status, _)| *status == 200);
    post(port, "jobs", 0, 6);
    let mut worker = Worker::join(sandbox.bootstrap(), "workers", "jobs");
    let got = worker.take(6);
    worker.settle(&got[..4], ACCEPT).unwrap();
    done(port, "group seek audit --to 2");
    assert_eq!(until(first_offset, |first| *first > 0), 2);
    done(port, "group delete audit");
    assert_eq!(until(first_offset, |first| *first > 2), 4);
    worker.settle(&got[4..], ACCEPT).unwrap();
    assert_eq!(until(first_offset, |first| *first > 4), 5);
    let said = done(port, "topic trim jobs --before end --dry-run");
    assert!(said.contains("the mirror away has not read 1"), "{said}");
    assert_eq!(rest::call(port, "DELETE", "/connectors/away", None).unwrap().0, 204);
    until(first_offset, |first| *first == 6);
    assert_eq!(losses(&sandbox), []);
}

#[test]
fn a_queue_holds_its_jobs_after_a_seek_and_across_a_restart() {
    let sandbox = Sandbox::with_topics(&[&format!("{JOBS}hold-retention = '1GiB'\n")], &[]);
    post(sandbox.http(), "jobs", 0, 2);
    let mut worker = Worker::join(sandbox.bootstrap(), "workers", "jobs");
    let got = worker.take(2);
    worker.settle(&got, ACCEPT).unwrap();
    worker.leave();
    // Unlike a command, this request is not followed by one that makes the queue look at its state.
    let topics = vec![AlterShareGroupOffsetsRequestTopic {
        topic_name: TopicName(StrBytes::from_static_str("jobs")),
        partitions: vec![AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset: 0 }],
    }];
    let seek = AlterShareGroupOffsetsRequest { group_id: GroupId(StrBytes::from_static_str("workers")), topics };
    assert_eq!(millrace_tests::wire::ask(sandbox.bootstrap(), &seek).unwrap().error_code, 0);
    advance(&sandbox, 2);
    restart(&sandbox);
    advance(&sandbox, 2);
    assert_eq!(Worker::join(sandbox.bootstrap(), "workers", "jobs").take(2).len(), 2);
    assert!(get(sandbox.http(), "/v1/topics/jobs/file").to_string().contains(r#"hold-retention = \"1GiB\""#));
}

#[test]
fn whatever_deletes_records_names_the_readers_that_have_not_read_them() {
    const NO_HOLD: &str = "hold-retention = false";
    let broker = broker(&[]);
    let port = broker.http();
    let file = |config: &str, hold: &str| {
        format!("[topic]\nname = 'jobs'\npartitions = 1\n{config}\n[[queue]]\ngroup = 'workers'\n{hold}\n")
    };
    let (small, hold) = ("config.'retention.bytes' = 1", "hold-retention = '1GiB'");
    let view = "[topic]\nname = 'shown'\nkind = 'view'\nof = 'jobs'\n[[plugin]]\nuse = 'add-headers'\nstage = 'fetch'\nconfig.texts.v = '2'";
    ok(port, "POST /v1/apply", &bundle(&[&file("", NO_HOLD), view]));
    post(port, "jobs", 0, 10);
    done(port, "group seek billing --to 7 -t jobs");
    done(port, "group seek audit --to 4 -t shown");
    done(port, "group seek finished --to end -t jobs");
    let skipped = |answer: Value| json!([column(&answer["impacts"], "subject"), column(&answer["impacts"], "skipped")]);
    let plan = |config, hold| ok(port, "POST /v1/plan", &bundle(&[&file(config, hold)]));
    let [workers, audit, billing] = ["the queue workers", "the group audit on the view shown", "the group billing"];

    let all = json!([[workers, audit, billing], [10, 6, 3]]);
    assert_eq!(skipped(plan(small, NO_HOLD)), all);
    assert_eq!(skipped(plan(small, "")), json!([[audit, billing], [6, 3]]));
    assert_eq!(skipped(plan(small, hold)), json!([[audit, billing], [6, 3]]));
    assert_eq!(plan("config.'retention.ms' = '1h'", NO_HOLD)["impacts"], Value::Null, "no record is that old");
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
