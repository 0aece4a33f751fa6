//! A queue of a file or of a first worker keeps its jobs. A share group of Kafka's clients has Kafka's defaults.

use super::http::{ask, delivered, get, settle, take};
use super::*;
use crate::aggregates::{apply, files};
use crate::commands::run;
use millrace_tests::cluster::{Cluster, Layout};
use millrace_tests::patience::until;
use millrace_tests::queue::{ACCEPT, REJECT};
use millrace_tests::volume::Volume;
use serde_json::json;

const LETTERS: &str = "dlq.queue.workers";
const QUEUE: &str = "[[queue]]\ngroup = 'workers'\n";
/// Retention deletes each record as soon as nothing holds it.
const SHORT: &str = "config.'retention.ms' = 1\n";

/// Starts a node that applies retention every second, without a topic.
fn start_empty() -> Option<Broker> {
    if skipped_on_kafka("it has no topic files") || skipped_on_several_nodes("one node must lead all partitions") {
        return None;
    }
    let mut options = options();
    options.config.push(("log.retention.check.interval.ms".to_owned(), "1000".to_owned()));
    Some(Broker::with(options))
}

fn first_offset(broker: &Broker, topic: &str) -> Value {
    get(broker.http(), &format!("/v1/topics/{topic}/partitions"))[0]["first_offset"].clone()
}

/// Returns when retention has twice deleted a new record of another topic, so that a whole round has seen all earlier records.
fn await_retention(broker: &Broker) {
    apply(broker, &[("clock", SHORT)]);
    for _ in 0..2 {
        let before = first_offset(broker, "clock");
        done(broker, &["produce", "clock", "tick"], "");
        until(|| first_offset(broker, "clock"), |first| *first != before);
    }
}

/// Returns the value in force of a group's config.
fn setting(broker: &Broker, group: &str, name: &str) -> Value {
    let detail = get(broker.http(), &format!("/v1/groups/{group}"));
    let mut settings = detail["settings"].as_array().unwrap().iter();
    settings.find(|setting| setting["name"] == name).map_or(Value::Null, |setting| setting["value"].clone())
}

fn plan(broker: &Broker, file: &str) -> String {
    done(broker, &["plan", files(&[(TOPIC, file)]).path().to_str().unwrap()], "")
}

fn exported(broker: &Broker) -> String {
    let export = get(broker.http(), "/v1/topics/jobs/file");
    export["bundle"]["files"][0]["text"].as_str().unwrap().to_owned()
}

/// Releases the first of two jobs and rejects the second. Both must come back.
fn fail_two_jobs(broker: &Broker) {
    let port = broker.http();
    let jobs = take(port, 2);
    assert_eq!(delivered(&jobs), [(0, 1), (1, 1)]);
    let released = now();
    settle(port, "release", &jobs[..1]);
    settle(port, "reject", &jobs[1..]);
    let again = take(port, 1);
    assert!(delivered(&again) == [(0, 2)] && now() >= released + 1_000, "{again:?}");
    until(|| counts(broker, GROUP), |counts| counts[3] == 1);
    assert_eq!(done(broker, &["consume", LETTERS, "--values"], ""), "1\n");
    done(broker, &["dead-letters", "redrive", LETTERS], "");
    assert_eq!(delivered(&take(port, 1)), [(1, 1)]);
}

#[test]
fn a_queue_of_a_file_has_a_backoff_and_dead_letters_that_its_file_need_not_name() {
    let Some(broker) = start("") else { return };
    produce(&broker, 0..2);
    fail_two_jobs(&broker);
    assert!(!plan(&broker, QUEUE).contains("queue["), "{}", plan(&broker, QUEUE));
    assert!(!exported(&broker).contains("dead-letter-topic"), "{}", exported(&broker));
}

#[test]
fn a_job_whose_workers_keep_crashing_waits_for_its_backoff() {
    let Some(broker) = start("") else { return };
    produce(&broker, 0..1);
    let mut crashed = 0;
    for delivery in 1..=2 {
        let mut worker = join(&broker);
        assert_eq!(deliveries(&worker.take(1)), [(0, delivery)]);
        crashed = now();
        worker.crash();
    }
    assert_eq!(deliveries(&join(&broker).take(1)), [(0, 3)]);
    assert!(now() >= crashed + 2_000);
}

#[test]
fn the_default_dead_letter_topic_follows_larger_jobs_and_a_longer_retention() {
    let Some(broker) = start("") else { return };
    let port = broker.http();
    produce(&broker, 0..1);
    settle(port, "reject", &take(port, 1));
    until(|| counts(&broker, GROUP), |counts| counts[3] == 1);

    apply(&broker, &[(TOPIC, &format!("config = {{ 'max.message.bytes' = 4000000, 'retention.ms' = -1 }}\n{QUEUE}"))]);
    // Compression must not make it small.
    let value = String::from_iter((0..200_000_u64).map(|n| format!("{:016x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15))));
    assert_eq!(produce_batch(broker.port(), TOPIC, 0, batch([(value, None)])).error, 0);
    settle(port, "reject", &take(port, 1));
    until(|| counts(&broker, GROUP), |counts| counts[3] == 2);
    let detail = get(port, &format!("/v1/topics/{LETTERS}"));
    let retention = detail["configs"].as_array().unwrap().iter().find(|config| config["name"] == "retention.ms");
    assert_eq!(retention.unwrap()["value"], "-1");
}

#[test]
fn a_first_worker_creates_a_queue_with_the_same_defaults_and_no_file_removes_it() {
    let Some(mut broker) = start_empty() else { return };
    apply(&broker, &[(TOPIC, "")]);
    produce(&broker, 0..2);
    fail_two_jobs(&broker);
    apply(&broker, &[(TOPIC, "")]);
    broker.kill();
    broker.restart();
    until(|| run(&broker, &["group", "describe", GROUP], "").0, |code| *code == 0);
    assert_eq!(setting(&broker, GROUP, "share.isolation.level"), "read_committed");
    assert!(exported(&broker).contains("[[queue]]"), "{}", exported(&broker));

    // From here on, the queue belongs to the file.
    apply(&broker, &[(TOPIC, QUEUE)]);
    assert_eq!(setting(&broker, GROUP, "millrace.worker.topics"), Value::Null);
}

#[test]
fn a_queue_holds_its_jobs_beyond_the_retention_until_they_are_done_or_it_is_deleted() {
    let Some(broker) = start_empty() else { return };
    apply(&broker, &[(TOPIC, &format!("{SHORT}{QUEUE}"))]);
    assert_eq!(done(&broker, &["consume", TOPIC, "--queue", "abandoned"], ""), "");
    produce(&broker, 0..2);
    await_retention(&broker);
    let mut worker = join(&broker);
    let jobs = worker.take(2);
    worker.settle(&jobs, ACCEPT).unwrap();
    await_retention(&broker);
    assert_eq!(first_offset(&broker, TOPIC), 0);
    assert_eq!(get(broker.http(), "/v1/topics/jobs/copies")["erased_within_ms"], Value::Null);

    done(&broker, &["group", "delete", "abandoned"], "");
    until(|| first_offset(&broker, TOPIC), |first| *first == 2);
}

#[needs(mounts)]
#[test]
fn a_large_queue_gives_up_its_oldest_jobs_on_a_disk_that_is_nearly_full_and_a_small_one_none() {
    const JOBS: i64 = 20;
    let Some(mut broker) = start_empty() else { return };
    broker.stop();
    let volume = Volume::mount(broker.data_dir());
    broker.restart();
    let large = format!("{SHORT}config.'segment.bytes' = 1048576\n{QUEUE}");
    apply(&broker, &[(TOPIC, &large), ("small", &format!("{SHORT}{QUEUE}"))]);
    done(&broker, &["produce", "small", "job"], "");
    for _ in 0..JOBS {
        assert_eq!(produce_batch(broker.port(), TOPIC, 0, batch([("x".repeat(600_000), None)])).error, 0);
    }
    await_retention(&broker);
    assert_eq!(first_offset(&broker, TOPIC), 0);

    volume.leave_free(8 << 20);
    crate::problems::await_problem(broker.http(), "records-skipped", "share group workers, jobs-0");
    await_retention(&broker);
    let first = first_offset(&broker, TOPIC).as_i64().unwrap();
    assert!((1..JOBS / 2).contains(&first), "{first}");
    assert_eq!(first_offset(&broker, "small"), 0);
}

#[test]
fn a_file_can_turn_each_default_off_and_an_export_says_so() {
    let Some(broker) = start_empty() else { return };
    let keys = ["backoff = \"0ms\"", "committed-only = false", "hold-retention = false", "dead-letter-topic = false"];
    apply(&broker, &[(TOPIC, &format!("{QUEUE}{}", keys.join("\n")))]);
    let file = exported(&broker);
    assert!(keys.iter().all(|key| file.contains(key)), "{file}");
    produce(&broker, 0..2);
    let jobs = take(broker.http(), 2);
    settle(broker.http(), "release", &jobs[..1]);
    settle(broker.http(), "reject", &jobs[1..]);
    assert_eq!(counts(&broker, GROUP), [1, 0, 0, 1]);
    crate::problems::await_problem(broker.http(), "jobs-given-up", "share group workers, jobs-0");
    done(&broker, &["topic", "alter-config", TOPIC, "-c", "retention.ms=1"], "");
    until(|| first_offset(&broker, TOPIC), |first| *first == 2);
}

#[test]
fn a_share_group_of_a_kafka_client_keeps_its_defaults_and_no_worker_skips_jobs_with_it() {
    let Some(broker) = start_empty() else { return };
    apply(&broker, &[(TOPIC, ""), ("others", "")]);
    produce(&broker, 0..1);
    let mut consumer = join(&broker);
    assert_eq!(consumer.fetch(1, 100), Ok(Vec::new()));
    until(
        || get(broker.http(), "/v1/groups/workers/positions"),
        |positions| positions[0]["queue"]["start_offset"] == 1,
    );
    produce(&broker, 1..3);
    let jobs = take(broker.http(), 1);
    assert_eq!(delivered(&jobs), [(1, 1)]);
    settle(broker.http(), "release", &jobs);
    let got = consumer.take(2);
    consumer.settle(&got, REJECT).unwrap();
    assert_eq!(counts(&broker, GROUP), [0, 0, 0, 2]);
    assert_eq!(setting(&broker, GROUP, "share.isolation.level"), "read_uncommitted");
    assert!(!done(&broker, &["topics"], "").contains("dlq."));

    let (status, answer) =
        ask(broker.http(), "POST", "/v1/topics/others/queues/workers/receive", &json!({"wait_ms": 0}));
    assert!(status == 409 && answer.to_string().contains("would skip the jobs that are in others"), "{answer}");
}

#[test]
fn the_default_dead_letters_of_a_view_have_only_what_the_view_shows() {
    let Some(broker) = start_empty() else { return };
    let view = "kind = 'view'\nof = 'jobs'\n[[plugin]]\nuse = 'mask-fields'\nstage = 'fetch'\n\
                config.fields = ['card']\nlimits.time = '5s'\n[[queue]]\ngroup = 'workers'";
    apply(&broker, &[(TOPIC, ""), ("masked", view)]);
    done(&broker, &["produce", TOPIC], "{\"card\":\"secret\"}\n");
    let mut worker = Worker::join(&broker.bootstrap(), GROUP, "masked");
    let got = worker.take(1);
    worker.settle(&got, REJECT).unwrap();
    until(|| counts(&broker, GROUP), |counts| counts[3] == 1);
    assert_eq!(done(&broker, &["consume", LETTERS, "--values"], ""), "{\"card\":\"***\"}\n");
}

#[test]
fn no_replica_compacts_a_job_before_it_is_done_and_all_do_afterwards() {
    if skipped_on_kafka("it has no topic files") {
        return;
    }
    let mut options = options();
    options.config.push(("log.cleaner.backoff.ms".to_owned(), "50".to_owned()));
    let mut cluster = Cluster::launch(&options, Layout::default());
    cluster.wait_for_brokers(1, 3);
    let port = cluster.http(1);
    let succeed = |path: &str, body: Value| until(|| ask(port, "POST", path, &body), |(status, _)| *status == 200);
    let compacted = "replica-assignment = [[1, 2, 3]]\n\
                     config = { 'cleanup.policy' = 'compact', 'segment.ms' = 1, 'min.cleanable.dirty.ratio' = '0' }";
    for (topic, queue) in [(TOPIC, QUEUE), ("control", "")] {
        let file = format!("[topic]\nname = '{topic}'\n{compacted}\n{queue}");
        succeed("/v1/apply", json!({"files": [{"file": "topic.toml", "text": file}]}));
    }
    let add = |topic: &str, value: &str| {
        succeed(&format!("/v1/topics/{topic}/produce"), json!({"key": {"text": "a"}, "value": {"text": value}}));
    };
    let replicas_with_first = |topic: &str| {
        let has_first = |id: &usize| {
            let files = std::fs::read_dir(cluster.data_dir(*id).join(format!("{topic}-0"))).unwrap();
            let paths = files.map(|file| file.unwrap().path());
            let mut logs = paths.filter(|path| path.extension().is_some_and(|end| end == "log"));
            logs.any(|log| String::from_utf8_lossy(&std::fs::read(log).unwrap_or_default()).contains("first job"))
        };
        [1, 2, 3].into_iter().filter(has_first).count()
    };
    let await_compaction = |topic: &str| {
        let after_next = || {
            add(topic, "later job");
            replicas_with_first(topic)
        };
        until(after_next, |replicas| *replicas == 0);
    };
    add(TOPIC, "first job");
    (0..5).for_each(|_| add(TOPIC, "later job"));
    for _ in 0..2 {
        add("control", "first job");
        await_compaction("control");
    }
    assert_eq!(replicas_with_first(TOPIC), 3);

    let jobs = take(port, 6);
    assert_eq!(jobs[0]["value"]["text"], "first job");
    settle(port, "accept", &jobs);
    await_compaction(TOPIC);
}

#[test]
fn a_first_worker_gets_the_jobs_of_all_leaders_and_their_dead_letters_have_three_replicas() {
    if skipped_on_kafka("it has no HTTP port") {
        return;
    }
    let mut cluster = Cluster::launch(&options(), Layout::default());
    cluster.wait_for_brokers(1, 3);
    let port = cluster.http(2);
    let succeed = |path: &str, body: Value| until(|| ask(port, "POST", path, &body), |(status, _)| *status == 200);
    let file = "[topic]\nname = 'jobs'\nreplica-assignment = [[1, 2, 3], [2, 3, 1], [3, 1, 2]]";
    succeed("/v1/apply", json!({"files": [{"file": "jobs.toml", "text": file}]}));
    for partition in 0..3 {
        succeed("/v1/topics/jobs/produce", json!({"value": {"text": "job"}, "partition": partition}));
    }
    let jobs = take(port, 3);
    assert_eq!(delivered(&jobs), [(0, 1); 3]);
    settle(port, "reject", &jobs);
    let letters = || get(port, &format!("/v1/topics/{LETTERS}/records"));
    until(letters, |page| page["records"].as_array().is_some_and(|records| records.len() == 3));
    let partitions = get(port, &format!("/v1/topics/{LETTERS}/partitions"));
    assert_eq!(partitions[0]["replicas"].as_array().unwrap().len(), 3, "{partitions}");
}
