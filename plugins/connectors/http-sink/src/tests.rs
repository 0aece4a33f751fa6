//! Runs the sink against a scripted server.

use super::*;
use millrace::connector::http::{HttpError, Request, Response};
use millrace::connector::read_config;
use millrace::testing::{TestBatch, TestRecord};

const ARRAYS: (&str, &str) = ("request.body.format", "json-array");
/// In place of a status: the server does not respond.
const TIMEOUT: u16 = 0;
/// In place of a status: 409 with a body that names the idempotency key.
const IN_USE: u16 = 1;
/// Added to a status: the response has the header Retry-After.
const LATER: u16 = 1000;
const LONG: Duration = Duration::from_secs(3600);

fn sink(settings: &[(&str, &str)]) -> HttpSink {
    let settings = [&[("http.api.url", "http://hook/"), ("errors.tolerance", "all")], settings].concat();
    HttpSink::new(&read_config(config::FIELDS, &settings).unwrap(), "c").unwrap()
}

#[derive(Debug, Default)]
struct Call {
    bodies: Vec<String>,
    keys: Vec<String>,
    /// Each unconfirmed record as `INDEX OUTCOME`.
    outcomes: Vec<String>,
    error: Option<Error>,
}

/// Puts values with consecutive offsets. The value `-` is a tombstone.
fn put(sink: &mut HttpSink, first: i64, values: &[&str], status: impl Fn(&str) -> u16) -> Call {
    let offsets: Vec<i64> = (first..).take(values.len()).collect();
    put_until(Instant::now() + LONG, sink, &offsets, values, status)
}

fn put_until(
    deadline: Instant,
    sink: &mut HttpSink,
    offsets: &[i64],
    values: &[&str],
    status: impl Fn(&str) -> u16,
) -> Call {
    let record = |value: &&str| if *value == "-" { TestRecord::new() } else { TestRecord::new().value(value) };
    let batch: TestBatch = values.iter().map(record).collect();
    let (mut call, mut unconfirmed) = (Call::default(), Unconfirmed::default());
    let mut server = |request: &Request<'_>| {
        let body = str::from_utf8(request.body).unwrap();
        call.bodies.push(body.to_owned());
        call.keys
            .extend(request.headers.iter().filter(|(name, _)| name == "idempotency-key").map(|(_, key)| key.clone()));
        match status(body) {
            TIMEOUT => Err(HttpError {
                reason: "late".into(),
                may_have_arrived: true,
                oversized_status: None,
                tls_refusal: None,
            }),
            429 => Ok(Response { status: 429, headers: vec![("retry-after".into(), "600".into())], body: Vec::new() }),
            IN_USE => Ok(Response { status: 409, headers: Vec::new(), body: b"idempotency_key_in_use".into() }),
            status @ 1000.. => Ok(Response {
                status: status - 1000,
                headers: vec![("retry-after".into(), "0".into())],
                body: Vec::new(),
            }),
            status => Ok(Response { status, ..Response::default() }),
        }
    };
    let records = SinkRecords { topic: "t", partition: 0, offsets, batch: batch.batch() };
    call.error = sink.deliver(&mut server, records, &mut unconfirmed, deadline).err();
    call.outcomes = unconfirmed.outcomes().iter().map(|(index, outcome, _)| format!("{index} {outcome}")).collect();
    call
}

fn status_for(part: &'static str, status: u16) -> impl Fn(&str) -> u16 {
    move |body| if body.contains(part) { status } else { 200 }
}

#[test]
fn batches_are_limited_by_count_and_bytes() {
    let mut sink = sink(&[ARRAYS, ("batch.max.size", "3"), ("batch.max.bytes", "9")]);
    let call = put(&mut sink, 0, &["1", "-", "2", "3", "444", "555", "6666666666", "7"], |_| 204);
    assert_eq!(call.bodies, ["[1,2,3]", "[444,555]", "[6666666666]", "[7]"]);
    assert!(call.outcomes.is_empty());
}

#[test]
fn a_value_cannot_break_the_format_of_a_batch() {
    let mut sink = sink(&[("request.body.format", "json-lines"), ("behavior.on.null.values", "fail")]);
    let call = put(&mut sink, 0, &["{\r\n\"a\": 1\n}\n", "1\n2", "-", "", "3"], |_| 200);
    assert_eq!(call.bodies, ["{\"a\": 1}\n", "3\n"]);
    assert_eq!(call.outcomes, ["1 rejected", "2 rejected", "3 rejected"]);
}

#[test]
fn bisection_rejects_only_the_culprit() {
    let call = put(&mut sink(&[ARRAYS]), 0, &["0", "1", "2", "3", "4"], status_for("3", 422));
    assert_eq!(call.bodies, ["[0,1,2,3,4]", "[0,1]", "[2,3,4]", "[2]", "[3,4]", "[3]", "[4]"]);
    assert_eq!(call.outcomes, ["3 rejected"]);
}

#[test]
fn nothing_is_sent_after_a_request_that_must_be_repeated() {
    let certain = [408, 421, 423, 429, 500, 413 + LATER].map(|status| (status, "retry"));
    let uncertain = [504, 524, TIMEOUT, IN_USE, 409 + LATER].map(|status| (status, "uncertain"));
    for (status, outcome) in certain.into_iter().chain(uncertain) {
        let call = put(&mut sink(&[]), 0, &["a", "b", "c"], status_for("b", status));
        assert_eq!(call.bodies, ["a", "b"]);
        assert_eq!(call.outcomes, [&format!("1 {outcome}"), "2 retry"]);
    }
}

#[test]
fn nothing_is_sent_during_the_pause_that_the_server_asks_for() {
    let mut sink = sink(&[]);
    put(&mut sink, 0, &["a"], |_| 429);
    let call = put(&mut sink, 0, &["a"], |_| 200);
    assert_eq!((call.bodies.len(), call.outcomes), (0, vec!["0 retry".to_owned()]));
}

#[test]
fn a_status_that_all_records_would_get_is_fatal() {
    for status in [301, 401, 402, 403, 404, 406, 411, 412, 414, 417, 426, 428, 431] {
        assert!(!put(&mut sink(&[]), 0, &["a", "b"], status_for("b", status)).error.unwrap().retriable);
    }
}

#[test]
fn nothing_is_sent_after_a_rejected_record_that_stops_the_task() {
    let call = put(&mut sink(&[("errors.tolerance", "none")]), 0, &["a", "b", "c"], status_for("b", 400));
    assert_eq!(call.bodies, ["a", "b"]);
    assert_eq!(call.outcomes, ["1 rejected", "2 retry"]);
}

#[test]
fn a_repeated_batch_keeps_its_key_when_more_records_follow() {
    let mut sink = sink(&[ARRAYS]);
    let first = put(&mut sink, 5, &["5", "6"], |_| TIMEOUT);
    let second = put(&mut sink, 5, &["5", "6", "7"], |_| 200);
    assert_eq!(second.bodies, ["[5,6]", "[7]"]);
    assert_eq!(first.keys[0], second.keys[0]);
}

#[test]
fn equal_values_have_different_keys_that_survive_a_restart() {
    let later = Instant::now() + LONG;
    let first = put_until(later, &mut sink(&[]), &[1, 2, 2], &["a"; 3], |_| 200).keys;
    assert!(first[0] != first[1] && first[1] != first[2]);
    assert_eq!(first[0], "3421602ee7f5d6225a9dba4057f2d9a7");
    assert_eq!(put_until(later, &mut sink(&[]), &[2, 2], &["a"; 2], |_| 200).keys, first[1..]);
}

#[test]
fn records_with_one_offset_are_repeated_together() {
    let call = put_until(Instant::now() + LONG, &mut sink(&[]), &[1, 2, 2], &["a", "b", "c"], status_for("c", 503));
    assert_eq!(call.outcomes, ["1 retry", "2 retry"]);
}

#[test]
fn a_call_that_is_out_of_time_still_makes_progress() {
    let call = put_until(Instant::now(), &mut sink(&[]), &[1, 1, 2], &["a", "b", "c"], |_| 200);
    assert_eq!((call.bodies.len(), call.outcomes), (2, vec!["2 retry".to_owned()]));
}

#[test]
fn a_call_leaves_no_records_if_the_broker_would_not_put_them_again() {
    let call = put_until(Instant::now(), &mut sink(&[("errors.retry.timeout", "0")]), &[1, 2], &["a", "b"], |_| 200);
    assert!(call.outcomes.is_empty());
}

#[test]
fn a_conflict_is_the_sink_s_own_request_only_if_that_may_still_run() {
    let mut sink = sink(&[ARRAYS]);
    let first = put(&mut sink, 0, &["0", "1"], |_| TIMEOUT);
    for status in [409, 503, 409] {
        let call = put(&mut sink, 0, &["0", "1"], |_| status);
        assert_eq!(call.keys, first.keys);
        assert!(call.outcomes.len() == 2 && !call.outcomes.concat().contains("rejected"), "{call:?}");
    }
    let call = put(&mut sink, 0, &["0", "1", "2", "3"], status_for("3", 409));
    assert_eq!(call.bodies, ["[0,1]", "[2,3]", "[2]", "[3]"]);
    assert_eq!(call.outcomes, ["3 rejected"]);
}
