//! The delay that grows after wrong passwords. The tests of the crate `login` have its exact times.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use millrace_metadata::security::ScramMechanism::Sha256;
use millrace_tests::node::Node;
use millrace_tests::patience;

use crate::sasl::{SASL, admin};
use crate::sasl_client::{FAILED, SaslClient};
use crate::site::{basic, send};

fn start(keys: &str) -> Node {
    let map =
        "'listener.security.protocol.map' = 'SASL_PLAINTEXT:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT,HTTP:SASL_PLAINTEXT'";
    let node = Node::with(&format!("{SASL}{map}\n{keys}"));
    admin(&node).set_password("alice", "secret");
    node
}

#[test]
fn wrong_passwords_of_all_mechanisms_and_both_ports_add_up() {
    let node = start("'connection.failed.authentication.delay.max.ms' = 800");
    let kafka = || SaslClient::connect(node.port("sasl"));
    let plain = |password| kafka().plain("alice", password).error_code != FAILED;
    let scram = |password| kafka().scram(Sha256, ("alice", password), "", str::to_owned).1.error_code != FAILED;
    let request = |password| send(&node, "GET /v1/status", &basic("alice", password), "").0 != 401;
    let session = |password| {
        send(&node, "POST /v1/session", "", &serde_json::json!({"user": "alice", "password": password}).to_string()).0
            != 401
    };
    let ways: [&dyn Fn(&'static str) -> bool; 4] = [&plain, &scram, &request, &session];
    for (way, least_ms) in ways.iter().cycle().zip([100, 100, 200, 400, 800, 800]) {
        let began = Instant::now();
        assert!(!way("wrong") && began.elapsed() >= Duration::from_millis(least_ms), "{least_ms}");
    }
    // A quicker answer to the right password would tell a client that does not wait which of its guesses are wrong.
    let began = Instant::now();
    assert!(scram("secret") && began.elapsed() >= Duration::from_millis(800));
    assert!(ways.iter().all(|way| way("secret")));
}

#[test]
fn a_right_password_looks_like_a_wrong_one_while_guesses_from_its_address_take_all_places() {
    let node = start("'connection.failed.authentication.delay.ms' = 600000");
    let status = |user| send(&node, "GET /v1/status", &basic(user, "secret"), "").0;
    assert_eq!(status("alice"), 200);
    let mut guesses = Vec::from_iter((0..65).map(|_| {
        let mut stream = TcpStream::connect(node.address("http")).unwrap();
        stream.write_all(format!("GET /v1/status HTTP/1.0\r\n{}\r\n", basic("alice", "wrong")).as_bytes()).unwrap();
        stream.set_nonblocking(true).unwrap();
        stream
    }));
    // The guess that has found no place is the only one with an answer.
    patience::until(|| guesses.iter_mut().any(|stream| stream.read(&mut [0]).is_ok()), |is_full| *is_full);
    assert_eq!([status("bob"), status("alice")], [503, 503]);
    assert!(SaslClient::of_user(node.port("sasl"), "alice", "secret").is_served());
}
