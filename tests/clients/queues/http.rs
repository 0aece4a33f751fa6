//! Workers that use the HTTP port.

use super::*;
use millrace_model::Compression;
use millrace_tests::cluster::{Cluster, Layout};
use millrace_tests::patience::{PATIENCE, until};
use millrace_tests::queue::ACCEPT;
use millrace_tests::rest;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};

const QUEUE: &str = "/v1/topics/jobs/queues/workers";

pub(super) fn ask(port: u16, method: &str, path: &str, body: &Value) -> (u16, Value) {
    let (status, body) = rest::call(port, method, path, Some(body)).unwrap();
    (status, serde_json::from_str(&body).unwrap())
}

pub(super) fn get(port: u16, path: &str) -> Value {
    ask(port, "GET", path, &Value::Null).1
}

fn post(port: u16, action: &str, body: &Value) -> (u16, Value) {
    ask(port, "POST", &format!("{QUEUE}/{action}"), body)
}

fn store(port: u16, record: &Value) {
    until(|| ask(port, "POST", "/v1/topics/jobs/produce", record), |(status, _)| *status == 200);
}

/// Receives from a topic until it has this many jobs.
fn take_from(port: u16, topic: &str, count: usize) -> Vec<Value> {
    let (path, mut all) = (format!("/v1/topics/{topic}/queues/workers/receive"), Vec::<Value>::new());
    let more = || {
        let (_, answer) = ask(port, "POST", &path, &json!({"max_jobs": count - all.len(), "wait_ms": 5000}));
        all.extend(answer["jobs"].as_array().into_iter().flatten().cloned());
        (all.len(), answer)
    };
    until(more, |(found, _)| *found == count);
    all
}

pub(super) fn take(port: u16, count: usize) -> Vec<Value> {
    take_from(port, TOPIC, count)
}

fn receipts(jobs: &[Value]) -> Value {
    json!({"receipts": Vec::from_iter(jobs.iter().map(|job| &job["receipt"]))})
}

#[track_caller]
pub(super) fn settle(port: u16, action: &str, jobs: &[Value]) {
    assert_eq!(post(port, action, &receipts(jobs)), (200, json!({"acknowledged": jobs.len()})));
}

/// Returns the offsets of jobs with the numbers of their deliveries.
pub(super) fn delivered(jobs: &[Value]) -> Vec<(i64, i64)> {
    jobs.iter().map(|job| (job["offset"].as_i64().unwrap(), job["delivery"].as_i64().unwrap())).collect()
}

/// Returns the status of a response, and the receipts that have failed as `INDEX CODE`.
fn failures((status, answer): (u16, Value)) -> String {
    let failed = answer["failed"].as_array().into_iter().flatten();
    failed.fold(status.to_string(), |text, it| format!("{text}, {} {}", it["index"], it["code"].as_str().unwrap()))
}

/// Begins a long poll, and returns its connection when the group has a member of an HTTP port.
fn begin_poll(port: u16) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let head = "Host: localhost\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: 17";
    let body = r#"{"wait_ms":30000}"#;
    write!(stream, "POST {QUEUE}/receive HTTP/1.1\r\n{head}\r\n\r\n{body}").unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    until(|| get(port, "/v1/groups/workers"), |group| group["members"].to_string().contains("millrace-http"));
    stream
}

/// Returns what the node sends until it closes the connection.
fn response(mut stream: TcpStream) -> String {
    let mut text = String::new();
    drop(stream.read_to_string(&mut text));
    text
}

/// Gives up a long poll, and returns when the node has noticed that.
fn abandon(stream: TcpStream) {
    stream.shutdown(Shutdown::Write).unwrap();
    assert_eq!(response(stream), "");
}

#[test]
fn jobs_are_accepted_released_rejected_and_renewed() {
    let Some(broker) = start("lock = '60s'\ndead-letter-topic = 'dlq.jobs'") else { return };
    let port = broker.http();
    produce(&broker, 0..5);
    let jobs = take(port, 4);
    assert_eq!(delivered(&jobs), [(0, 1), (1, 1), (2, 1), (3, 1)]);
    assert_eq!(jobs[3]["value"]["text"], "3");
    let mut consumer = join(&broker);
    let rest = consumer.take(1);
    assert_eq!(deliveries(&rest), [(4, 1)], "share consumers respect the locks");
    consumer.settle(&rest, ACCEPT).unwrap();

    settle(port, "renew", &jobs);
    settle(port, "accept", &jobs[..1]);
    settle(port, "reject", &jobs[1..2]);
    settle(port, "release", &jobs[2..3]);
    assert_eq!(post(port, "release", &json!({"receipts": [jobs[3]["receipt"]], "delay_ms": 3_600_000})).0, 200);
    assert_eq!(delivered(&take(port, 1)), [(2, 2)]);
    until(|| counts(&broker, GROUP), |counts| *counts == [0, 1, 1, 1]);
    assert_eq!(get(port, "/v1/topics/dlq.jobs/records")["records"][0]["value"]["text"], "1");
    let nothing = json!({"jobs": [], "lock_ms": 60_000, "throttled_ms": 0});
    assert_eq!(post(port, "receive", &json!({"wait_ms": 0})), (200, nothing));
}

#[test]
fn a_delay_and_a_scheduled_time_are_kept_across_a_restart() {
    let Some(mut broker) = start("lock = '60s'") else { return };
    produce(&broker, 0..1);
    let (jobs, due) = (take(broker.http(), 1), now() + 3_000);
    let header = json!({"name": "millrace.deliver-at", "value": {"text": due.to_string()}});
    store(broker.http(), &json!({"value": {"text": "later"}, "headers": [header]}));
    assert_eq!(post(broker.http(), "release", &json!({"receipts": [jobs[0]["receipt"]], "delay_ms": 3_000})).0, 200);
    broker.stop();
    broker.restart();
    let mut again = take(broker.http(), 1);
    assert!(now() >= due, "{again:?}");
    again.extend(take(broker.http(), 1));
    assert_eq!(BTreeSet::from_iter(delivered(&again)), [(0, 2), (1, 1)].into());
}

#[test]
fn a_stale_or_forged_receipt_changes_nothing() {
    let Some(broker) = start("lock = '60s'") else { return };
    let port = broker.http();
    produce(&broker, 0..3);
    let first = take(port, 3);
    settle(port, "accept", &first[..1]);
    settle(port, "release", &first[1..2]);
    let again = take(port, 1);
    let held = first[2]["receipt"].as_str().unwrap();
    let forged = format!("{}{}", if held.starts_with('A') { 'B' } else { 'A' }, &held[1..]);
    let wrong = json!({"receipts": [first[0]["receipt"], first[1]["receipt"], forged, ""]});
    for action in ["accept", "release", "reject", "renew"] {
        assert_eq!(failures(post(port, action, &wrong)), "409, 0 stale, 1 stale, 2 invalid, 3 invalid");
    }
    let of_others = ask(port, "POST", "/v1/topics/jobs/queues/others/accept", &receipts(&again));
    assert_eq!(failures(of_others), "409, 0 invalid");
    assert_eq!(counts(&broker, GROUP), [0, 2, 0, 0]);
    assert_eq!(failures(post(port, "accept", &receipts(&first[1..]))), "409, 0 stale");
    assert_eq!(counts(&broker, GROUP), [0, 1, 0, 0], "the valid receipt has taken effect");

    for (action, body) in [
        ("receive", json!({"max_jobs": 0})),
        ("receive", json!({"max_jobs": 501})),
        ("receive", json!({"wait_ms": 30_001})),
        ("accept", json!({"receipts": []})),
        ("accept", json!({"receipts": [held], "delay_ms": 1})),
        ("release", json!({"receipts": [held], "delay_ms": 43_200_001})),
    ] {
        assert_eq!(post(port, action, &body).0, 400, "{action} {body}");
    }
    assert_eq!(ask(port, "POST", "/v1/topics/absent/queues/workers/receive", &json!({})).0, 404);
}

#[test]
fn the_lock_of_an_abandoned_job_expires_and_its_delivery_counts() {
    let Some(broker) = start("lock = '1s'") else { return };
    produce(&broker, 0..1);
    let first = take(broker.http(), 1);
    assert_eq!(delivered(&take(broker.http(), 1)), [(0, 2)]);
    assert_eq!(failures(post(broker.http(), "accept", &receipts(&first))), "409, 0 stale");
}

#[test]
fn a_long_poll_gets_a_new_job_unless_its_client_has_gone() {
    let Some(broker) = start("lock = '60s'") else { return };
    let port = broker.http();
    abandon(begin_poll(port));
    produce(&broker, 0..1);
    let jobs = take(port, 1);
    assert_eq!(delivered(&jobs), [(0, 1)]);
    settle(port, "accept", &jobs);
    produce(&broker, 1..2);
    let positions = until(|| get(port, "/v1/groups/workers/positions"), |it| it[0]["backlog"]["records"] == 1);
    assert!(!positions.to_string().contains("no-consumers"), "{positions}");
    take(port, 1);

    let polls = [(); 3].map(|()| begin_poll(port));
    produce(&broker, 2..5);
    for text in polls.map(response) {
        assert!(text.contains(r#""delivery":1"#), "{text}");
    }
}

#[test]
fn the_waiting_requests_and_the_size_of_a_response_are_limited() {
    let Some(broker) = start("lock = '60s'") else { return };
    let port = broker.http();
    let polls = [(); 129].map(|()| begin_poll(port));
    let is_answered = |stream: &TcpStream| {
        stream.set_nonblocking(true).unwrap();
        let is_answered = stream.peek(&mut [0]).is_ok();
        stream.set_nonblocking(false).unwrap();
        is_answered
    };
    until(|| polls.iter().any(is_answered), |is_one_refused| *is_one_refused);
    produce(&broker, 0..128);
    let refused = Vec::from_iter(polls.map(response).into_iter().filter(|text| !text.contains(r#""delivery":1"#)));
    assert_eq!(refused.len(), 1, "{refused:?}");
    assert!(refused[0].starts_with("HTTP/1.1 503") && refused[0].contains("128 requests"), "{refused:?}");
    assert!(refused[0].contains("\r\nretry-after: 1\r\n"), "{refused:?}");

    let (mut builder, value) = (BatchBuilder::new().compression(Compression::Zstd, None), "x".repeat(900_000));
    for _ in 0..7 {
        builder.append(Timestamp::new(now()), None, Some(value.as_bytes()), HeaderSource::None).unwrap();
    }
    assert_eq!(produce_batch(broker.port(), TOPIC, 0, builder.build().unwrap().bytes().clone()).error, 0);
    let receive = || post(port, "receive", &json!({"max_jobs": 7})).1["jobs"].as_array().map(|jobs| delivered(jobs));
    let first = until(receive, |jobs| jobs.as_ref().is_some_and(|jobs| !jobs.is_empty()));
    assert_eq!(first, Some(Vec::from_iter((128..133).map(|offset| (offset, 1)))), "the fifth job passes 4 MiB");
    assert_eq!(BTreeSet::from_iter(delivered(&take(port, 2))), [(133, 1), (134, 1)].into());
}

#[test]
fn jobs_are_whole_decoded_and_pass_the_view() {
    let Some(broker) = start("[topic.config]\n'millrace.value.format' = 'registry'") else { return };
    let port = broker.http();
    let fields = json!([{"name": "email", "type": "string"}, {"name": "text", "type": "string"}]);
    let schema = json!({"type": "record", "name": "Job", "fields": fields}).to_string();
    assert_eq!(ask(port, "POST", "/subjects/jobs-value/versions", &json!({"schema": schema})).0, 200);
    let view = "kind = 'view'\nof = 'jobs'\n[[queue]]\ngroup = 'workers'\n\
        [[plugin]]\nuse = 'mask-fields'\nstage = 'fetch'\nconfig.fields = ['email']\nlimits.time = '5s'";
    crate::aggregates::apply(&broker, &[("masked", view)]);
    let value = json!({"email": "one@example.com", "text": "x".repeat(40_000)});
    let header = json!({"name": "trace", "value": {"base64": "AAE="}});
    store(port, &json!({"key": {"text": "eu"}, "value": {"json": value.to_string()}, "headers": [header]}));

    let json_of = |job: &Value| serde_json::from_str::<Value>(job["value"]["text"].as_str().unwrap()).unwrap();
    let (job, masked) = (take(port, 1).remove(0), take_from(port, "masked", 1).remove(0));
    assert_eq!(json_of(&job), value);
    let texts = [&job["key"]["text"], &job["value"]["encoding"], &job["headers"][0]["value"]["text"]];
    assert_eq!(texts, ["eu", "avro", "AAE="]);
    assert_eq!(json_of(&masked)["text"], value["text"]);
    assert_ne!(json_of(&masked)["email"], value["email"]);
}

#[test]
fn any_node_serves_a_worker_and_a_new_leader_does_not_count_the_delivery() {
    if skipped_on_kafka("it has no HTTP port") {
        return;
    }
    let mut cluster = Cluster::launch(&options(), Layout::default());
    cluster.wait_for_brokers(1, 3);
    let ports = [1, 2, 3].map(|id| cluster.http(id));
    let file = "[topic]\nname = 'jobs'\nreplica-assignment = [[1, 2, 3], [2, 3, 1], [3, 1, 2]]\n\
        [[queue]]\ngroup = 'workers'\nlock = '60s'";
    let files = json!({"files": [{"file": "jobs.toml", "text": file}]});
    until(|| ask(ports[0], "POST", "/v1/apply", &files), |(status, _)| *status == 200);
    let store_in = |partition: usize| store(ports[0], &json!({"value": {"text": "job"}, "partition": partition}));

    abandon(begin_poll(ports[0]));
    (0..3).for_each(store_in);
    let jobs = take(ports[1], 3);
    assert_eq!(delivered(&jobs), [(0, 1); 3]);
    settle(ports[2], "renew", &jobs);
    settle(ports[0], "accept", &jobs);

    // Node 2 leads this partition.
    let header = json!({"name": "millrace.deliver-at", "value": {"text": (now() + 3_600_000).to_string()}});
    store(ports[0], &json!({"value": {"text": "later"}, "partition": 1, "headers": [header]}));
    let cancel = |offset: i64| {
        ask(ports[0], "POST", "/v1/groups/workers/cancel", &json!({"topic": TOPIC, "partition": 1, "offset": offset})).0
    };
    assert_eq!([cancel(0), cancel(1)], [409, 200]);

    let poll = begin_poll(ports[0]);
    store_in(2);
    let text = response(poll);
    let answer: Value = serde_json::from_str(text.split_once("\r\n\r\n").unwrap().1).unwrap();
    let held = answer["jobs"].as_array().unwrap();
    assert_eq!(delivered(held), [(1, 1)]);

    cluster.wait_until_in_sync();
    cluster.kill(3);
    let accepted = until(|| post(ports[1], "accept", &receipts(held)), |(status, _)| *status != 503);
    assert_eq!(failures(accepted), "409, 0 stale");
    let again = take(ports[0], 1);
    assert_eq!(delivered(&again), [(1, 1)]);
    settle(ports[1], "accept", &again);
}
