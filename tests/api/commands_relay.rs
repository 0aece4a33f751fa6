//! `POST /v1/kafka`: which requests it passes on, and with whose rights and quotas.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use millrace_config::kafka_keys::STANDARD_AUTHORIZER;
use millrace_protocol::messages::{
    CreateDelegationTokenRequest, FetchRequest, MetadataRequest, ProduceRequest, SaslHandshakeRequest,
    WriteTxnMarkersRequest,
};
use millrace_protocol::throttle::throttle_time;
use millrace_protocol::{ApiKey, Request, decode_response, encode_request};
use millrace_tests::broker::Broker;
use millrace_tests::cluster::{Cluster, Layout};
use millrace_tests::patience;

use crate::commands::{Shell, options};

const BYTES: &str = "Content-Type: application/octet-stream\r\n";
/// `alice:a`
const ALICE: &str = "Authorization: Basic YWxpY2U6YQ==\r\n";

/// Returns the status and the body of the response.
pub fn send(port: u16, route: &str, head: &str, body: &[u8]) -> (u16, Vec<u8>) {
    let (mut stream, mut response) = (TcpStream::connect(("127.0.0.1", port)).unwrap(), Vec::new());
    let head = format!("{route} HTTP/1.0\r\n{head}Content-Length: {}\r\n\r\n", body.len());
    stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
    patience::during(&route, || stream.read_to_end(&mut response)).unwrap();
    let body = response.split_off(response.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap() + 4);
    (str::from_utf8(&response[9..12]).unwrap().parse().unwrap(), body)
}

fn frame(version: i16, request: &impl Request) -> Vec<u8> {
    let mut out = BytesMut::new();
    encode_request(&mut out, version, 77, "app", request).unwrap();
    out[4..].to_vec()
}

#[test]
fn only_well_formed_requests_of_clients_are_passed_on() {
    let broker = Broker::start();
    let post = |query: &str, body: &[u8]| send(broker.http(), &format!("POST /v1/kafka{query}"), BYTES, body);
    let metadata = frame(9, &MetadataRequest::default());
    let (status, response) = post("?broker=1", &metadata);
    assert_eq!(status, 200);
    assert!(!decode_response::<MetadataRequest>(response.into(), 9, 77).unwrap().brokers.is_empty());
    for (body, reason) in [
        (frame(1, &SaslHandshakeRequest::default()), "SaslHandshake is not passed on"),
        (frame(2, &CreateDelegationTokenRequest::default()), "is not passed on"),
        (frame(1, &WriteTxnMarkersRequest::default()), "is not passed on"),
        ([&ApiKey::Node.code().to_be_bytes()[..], &[0; 8]].concat(), "Node is not passed on"),
        (frame(12, &FetchRequest::default().with_replica_id(2.into())), "only consumers"),
        (frame(12, &FetchRequest::default().with_max_wait_ms(600_000)), "max_wait_ms"),
        (frame(9, &ProduceRequest::default().with_acks(0)), "acks 0"),
        (b"{}".to_vec(), "no Kafka request"),
    ] {
        let (status, error) = post("", &body);
        assert!(status == 400 && str::from_utf8(&error).unwrap().contains(reason), "{reason}: {status}");
    }
    (0..metadata.len()).for_each(|end| assert_eq!(post("", &metadata[..end]).0, 400, "{end} bytes"));
    assert_eq!([post("?broker=9", &metadata).0, post("?broker=x", &metadata).0], [404, 400]);
    assert_eq!(send(broker.http(), "POST /v1/kafka", "", &metadata).0, 415);
    assert_eq!(post("", &vec![0; 101 << 20]).0, 413);
}

/// Starts three nodes whose HTTP ports take passwords. On the Kafka ports, everybody is anonymous and has no right.
fn secured() -> (Cluster, Shell) {
    let users = "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"a\" user_admin=\"a\";";
    let config = [
        ("listener.security.protocol.map", "HTTP:SASL_PLAINTEXT"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.http.plain.sasl.jaas.config", users),
        ("authorizer.class.name", STANDARD_AUTHORIZER),
        ("super.users", "User:admin"),
    ];
    let cluster = Cluster::launch(&options(&config), Layout::default());
    let shell = Shell::new(cluster.http(1));
    for user in ["alice", "admin"] {
        let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.password=a";
        shell.write(user, &format!("{login}\nsasl.username={user}"));
    }
    (cluster, shell)
}

#[test]
fn every_broker_applies_the_rights_and_quotas_of_the_caller_and_shows_it_to_plugins() {
    let (cluster, shell) = secured();
    let admin = |line: &str| shell.done(&format!("{line} --command-config admin"));
    let plugin = "[[plugin]]\nuse = 'filter-fields'\nstage = 'fetch'\nconfig = { where = 'owner == $caller.name' }\n";
    shell.write("mine.toml", &format!("[topic]\nname = 'mine'\nkind = 'view'\nof = 'orders'\n{plugin}"));
    admin("topic create orders --partitions 3");
    patience::until(
        || shell.run("user add alice --no-password --consume mine --produce orders --command-config admin", b""),
        |it| it.0 == 0,
    );
    admin("apply mine.toml");
    for partition in 0..3 {
        let alice =
            |line: &str, input: &[u8]| shell.run(&format!("{line} -p {partition} --command-config alice"), input);
        assert_eq!(alice("produce orders", b"{\"owner\":\"bob\"}\n{\"owner\":\"alice\"}\n").0, 0);
        assert_eq!(alice("consume mine --values", b"").1, b"{\"owner\":\"alice\"}\n");
        let (code, out, _) = alice("consume orders --json", b"");
        assert!(code == 1 && str::from_utf8(&out).unwrap().contains("\"kind\": \"forbidden\""), "{out:?}");
    }

    admin("quota set --user alice --client-id app --produce-rate 100B");
    let large = frame(
        9,
        &ProduceRequest::default()
            .with_acks(1)
            .with_transactional_id(Some(millrace_protocol::messages::TransactionalId("x".repeat(150).into()))),
    );
    for broker in 1..=2 {
        let post =
            || send(cluster.http(1), &format!("POST /v1/kafka?broker={broker}"), &format!("{BYTES}{ALICE}"), &large);
        let throttle = || (Instant::now(), throttle_time(ApiKey::Produce, 9, &post().1).unwrap());
        let (began, ms) = patience::until(throttle, |(_, ms)| *ms > 0);
        // A client that ignores the time waits nevertheless.
        assert_eq!(post().0, 200);
        assert!(
            began.elapsed() >= Duration::from_millis(ms.unsigned_abs().into()).saturating_sub(Duration::from_millis(2))
        );
    }
}

#[test]
fn a_user_whom_the_http_port_does_not_know_goes_to_the_kafka_port() {
    let broker = Broker::start();
    let shell = Shell::new(broker.http());
    shell
        .write("alice", "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=alice\nsasl.password=a");
    let (code, _, err) = shell.run("consume orders --command-config alice", b"");
    assert!(code == 1 && err.contains(&format!("{}: the listener has no SASL", broker.port())), "{err}");
}
