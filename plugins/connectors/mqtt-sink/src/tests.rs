//! Runs the sink against a server whose bytes the test chooses.

use super::*;
use millrace::connector::read_config;
use millrace::testing::{TestBatch, TestRecord};
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener};

/// The length of CONNECT with the client identifier `millrace-c-0`.
const CONNECT_BYTES: usize = 26;
/// The length of PUBLISH with QoS 1, a topic of one byte and no payload.
const PUBLISH_BYTES: usize = 7;

/// Puts records with these keys. The server reads `bytes` bytes of messages, responds, and closes the connection.
/// Returns each unconfirmed record as `INDEX OUTCOME`.
fn put(settings: &[(&str, &str)], keys: &[&str], bytes: usize, response: &'static [u8]) -> Vec<String> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let uri = format!("tcp://{}", listener.local_addr().unwrap());
    let server = std::thread::spawn(move || {
        let mut server = listener.accept().unwrap().0;
        server.write_all(b"\x20\x02\x00\x00").unwrap();
        server.read_exact(&mut vec![0; CONNECT_BYTES + bytes]).unwrap();
        server.write_all(response).unwrap();
        server.shutdown(Shutdown::Write).unwrap();
        server
    });
    let settings =
        [&[("mqtt.server.uri", uri.as_str()), ("mqtt.topic", "${key}"), ("errors.tolerance", "all")], settings]
            .concat();
    let task = Task { connector: "c".into(), index: 0, count: 1 };
    let mut sink = MqttSink::open(read_config(MqttSink::FIELDS, &settings).unwrap(), &task, &[]).unwrap();
    let batch: TestBatch = keys.iter().map(|key| TestRecord::new().key(key)).collect();
    let (offsets, mut unconfirmed) = (Vec::from_iter((0..).take(keys.len())), Unconfirmed::default());
    sink.put(SinkRecords { topic: "t", partition: 0, offsets: &offsets, batch: batch.batch() }, &mut unconfirmed)
        .unwrap();
    server.join().unwrap();
    unconfirmed.outcomes().iter().map(|(index, outcome, _)| format!("{index} {outcome}")).collect()
}

#[test]
fn messages_are_sent_before_any_is_acknowledged() {
    let acknowledgements = b"\x40\x02\x00\x02\x40\x02\x00\x01\x40\x02\x00\x03";
    assert_eq!(put(&[], &["a", "#", "b", "c"], 3 * PUBLISH_BYTES, acknowledgements), ["1 rejected"]);
}

#[test]
fn all_records_from_the_first_without_an_acknowledgement_are_put_again() {
    let outcomes = put(&[], &["#", "a", "b", "#", "c"], 3 * PUBLISH_BYTES, b"\x40\x02\x00\x01\x40\x02\x00\x03");
    assert_eq!(outcomes, ["0 rejected", "2 uncertain", "3 uncertain", "4 uncertain"]);
}

#[test]
fn nothing_is_sent_after_a_rejected_record_that_stops_the_task() {
    let outcomes = put(&[("errors.tolerance", "none")], &["a", "#", "b"], PUBLISH_BYTES, b"\x40\x02\x00\x01");
    assert_eq!(outcomes, ["1 rejected", "2 retry"]);
}

#[test]
fn records_beyond_the_window_are_not_sent() {
    let outcomes = put(&[("mqtt.max.inflight", "2")], &["a", "b", "c"], 2 * PUBLISH_BYTES, b"");
    assert_eq!(outcomes, ["0 uncertain", "1 uncertain", "2 retry"]);
}

#[test]
fn an_acknowledgement_of_another_message_confirms_nothing() {
    assert_eq!(put(&[], &["a"], PUBLISH_BYTES, b"\x40\x02\x00\x09"), ["0 uncertain"]);
}

#[test]
fn a_ping_confirms_messages_with_qos_0() {
    assert!(put(&[("mqtt.qos", "0")], &["a"], PUBLISH_BYTES, b"\xd0\x00").is_empty());
    assert_eq!(put(&[("mqtt.qos", "0")], &["a"], PUBLISH_BYTES, b""), ["0 uncertain"]);
}
