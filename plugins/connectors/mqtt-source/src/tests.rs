//! Runs the source against a server whose bytes the test chooses.

use super::*;
use millrace::connector::read_config;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};

const WAIT: Duration = Duration::from_millis(50);
const ACCEPTED: &[u8] = b"\x20\x02\x01\x00";
const MESSAGE_7: &[u8] = b"\x32\x06\x00\x01a\x00\x07x";

/// Opens a source. The server sends `greeting` at once.
fn open(greeting: &[u8], settings: &[(&str, &str)]) -> (Result<MqttSource, Error>, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let uri = format!("tcp://{}", listener.local_addr().unwrap());
    let settings = [&[("mqtt.server.uri", uri.as_str()), ("mqtt.topics", "a"), ("topic", "t")], settings].concat();
    std::thread::scope(|scope| {
        let server = scope.spawn(|| {
            let mut server = listener.accept().unwrap().0;
            server.write_all(greeting).unwrap();
            server
        });
        let task = Task { connector: "c".into(), index: 0, count: 1 };
        let source = MqttSource::open(read_config(MqttSource::FIELDS, &settings).unwrap(), &task, &Offsets::default());
        (source, server.join().unwrap())
    })
}

fn poll_until(source: &mut MqttSource, count: usize) -> Result<Polled, Error> {
    let mut polled = Polled::default();
    while polled.len() < count {
        source.poll(WAIT, &mut polled)?;
    }
    Ok(polled)
}

#[test]
fn a_message_is_acknowledged_only_after_a_commit() {
    for (commits, last_packets) in [(false, b"a\x01\xe0\x00".as_slice()), (true, b"a\x01\x40\x02\x00\x07\xe0\x00")] {
        let (source, mut server) = open(&[ACCEPTED, MESSAGE_7].concat(), &[]);
        let (mut source, mut sent) = (source.unwrap(), Vec::new());
        poll_until(&mut source, 1).unwrap();
        if commits {
            source.commit().unwrap();
        }
        source.close(false);
        server.read_to_end(&mut sent).unwrap();
        assert!(sent.ends_with(last_packets), "{sent:?}");
    }
}

#[test]
fn an_oversized_message_is_rejected_and_the_next_is_read() {
    let (source, mut server) = open(ACCEPTED, &[("mqtt.max.message.bytes", "10")]);
    let bytes = [b"\x30\x80\x80\x10\x00\x01b".as_slice(), &vec![0xff; (1 << 18) - 3], MESSAGE_7].concat();
    let writer = std::thread::spawn(move || server.write_all(&bytes).map(|()| server));
    let polled = poll_until(&mut source.unwrap(), 2).unwrap();
    let records: Vec<_> = polled.records().map(|(_, record, rejection)| (record.text(), rejection.is_some())).collect();
    assert_eq!(records, [(None, true), (Some("x"), false)]);
    writer.join().unwrap().unwrap();
}

#[test]
fn a_message_of_almost_a_mebibyte_is_read_by_default() {
    let (source, mut server) = open(ACCEPTED, &[]);
    // The packet has 63 * 2^14 bytes, of which its MQTT topic takes three.
    let payload = vec![b'x'; (63 << 14) - 3];
    let bytes = [b"\x30\x80\x80\x3f\x00\x01b".as_slice(), &payload].concat();
    let writer = std::thread::spawn(move || server.write_all(&bytes).map(|()| server));
    let polled = poll_until(&mut source.unwrap(), 1).unwrap();
    let lengths = Vec::from_iter(polled.records().map(|(_, record, _)| record.text().map(str::len)));
    assert_eq!(lengths, [Some(payload.len())]);
    writer.join().unwrap().unwrap();
}

#[test]
fn the_messages_before_a_failure_are_stored_first() {
    let (source, server) = open(&[ACCEPTED, b"\x30\x04\x00\x01ax"].concat(), &[]);
    server.shutdown(Shutdown::Write).unwrap();
    let mut source = source.unwrap();
    poll_until(&mut source, 1).unwrap();
    source.poll(Duration::ZERO, &mut Polled::default()).unwrap();
    assert!(poll_until(&mut source, 1).unwrap_err().retriable);
}

#[test]
fn a_server_that_does_not_answer_pings_is_given_up() {
    let settings = [("mqtt.keepalive.interval.seconds", "1"), ("mqtt.connect.timeout.seconds", "1")];
    let (source, _server) = open(ACCEPTED, &settings);
    let error = source.and_then(|mut source| poll_until(&mut source, 1)).unwrap_err();
    assert!(error.retriable && error.reason.contains("has not responded"), "{error}");
}

#[test]
fn a_refused_or_downgraded_subscription_is_fatal() {
    for (code, advice) in [(0x80, "`mqtt.username`"), (0, "`mqtt.qos`")] {
        let (source, _server) = open(&[ACCEPTED, &[0x90, 3, 0, 1, code]].concat(), &[]);
        let error = poll_until(&mut source.unwrap(), 1).unwrap_err();
        assert!(!error.retriable && error.reason.contains(advice), "{error}");
    }
}

#[test]
fn a_server_with_another_protocol_is_named() {
    let error = open(b"HTTP/1.1 400 Bad Request\r\n", &[]).0.err().unwrap();
    assert!(error.reason.contains("does not follow MQTT 3.1.1"), "{error}");
}

#[test]
fn wildcards_are_whole_levels() {
    assert!(["#", "+", "/#", "a/+/b/#", "$share/group/a", "a//b"].iter().all(|filter| check_filter(filter).is_ok()));
    assert!(["", "a#", "a/#/b", "#/#", "a+/b", "a\0"].iter().all(|filter| check_filter(filter).is_err()));
}
