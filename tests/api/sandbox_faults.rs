//! The faults of requests and connections in `millrace sandbox`.

use std::fmt::Debug;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use millrace_protocol::messages::*;
use millrace_protocol::{ApiKey, ErrorCode, Request, StrBytes, decode_response, encode_request};
use millrace_tests::batch::Raw;
use millrace_tests::client::Commands as _;
use millrace_tests::librdkafka::Librdkafka;
use millrace_tests::record::Record;
use millrace_tests::rest;
use millrace_tests::wire::Wire;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::admin::{done, get, ok, refused};
use crate::sandbox::{Sandbox, port};

fn connect(sandbox: &Sandbox) -> Wire {
    Wire::connect(port(sandbox.bootstrap()), Duration::from_secs(60)).unwrap()
}

/// Returns `None` if the connection is closed.
fn exchange<R: Request>(wire: &mut Wire, version: i16, request: &R) -> Option<R::Response> {
    let mut frame = BytesMut::new();
    encode_request(&mut frame, version, 7, "test", request).unwrap();
    wire.send(&frame).ok()?;
    Some(decode_response::<R>(wire.receive_frame().ok()?.into(), version, 7).unwrap())
}

fn name(text: &'static str) -> TopicName {
    TopicName(StrBytes::from_static_str(text))
}

fn produce(topics: &[&'static str]) -> ProduceRequest {
    let batch = produce_request::PartitionProduceData::default().with_records(Some(Raw::default().bytes()));
    let topic = produce_request::TopicProduceData::default().with_partition_data(vec![batch]);
    let topics = topics.iter().map(|it| topic.clone().with_name(name(it))).collect();
    ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(topics)
}

fn fetch(topic: &'static str) -> FetchRequest {
    let partition = fetch_request::FetchPartition::default().with_partition_max_bytes(1 << 20);
    let topic = fetch_request::FetchTopic::default().with_topic(name(topic)).with_partitions(vec![partition]);
    FetchRequest::default().with_topics(vec![topic])
}

/// Injects an error into a request in each version up to `newest`, and looks for it in the response.
fn fails<R: Request<Response: Debug>>(sandbox: &Sandbox, newest: i16, request: impl Fn(i16) -> R) {
    let (key, mut wire) = (ApiKey::from_code(R::KEY).unwrap(), connect(sandbox));
    for version in key.understood().min..=key.understood().max.min(newest) {
        sandbox.post("/faults", json!({"request": key.name(), "error": "POLICY_VIOLATION"}));
        let response = format!("{:?}", exchange(&mut wire, version, &request(version)));
        let expected = format!("error_code: {}", ErrorCode::PolicyViolation.code());
        assert!(response.contains(&expected), "{key} version {version}: {response}");
    }
    assert_eq!(get(sandbox.control(), "/faults"), json!({"faults": []}));
}

#[test]
fn requests_with_topics_get_the_error_in_every_version() {
    let (sandbox, all) = (&Sandbox::start(&[]), i16::MAX);
    fails(sandbox, all, |_| produce(&["a"]));
    fails(sandbox, all, |_| fetch("a"));
    let topic = list_offsets_request::ListOffsetsTopic::default().with_partitions(vec![Default::default()]);
    fails(sandbox, all, |_| ListOffsetsRequest::default().with_topics(vec![topic.clone()]));
    let topic = metadata_request::MetadataRequestTopic::default().with_name(Some(name("a")));
    fails(sandbox, all, |_| MetadataRequest::default().with_topics(Some(vec![topic.clone()])));
    let topic = offset_commit_request::OffsetCommitRequestTopic::default().with_partitions(vec![Default::default()]);
    fails(sandbox, all, |_| OffsetCommitRequest::default().with_topics(vec![topic.clone()]));
    let topic = txn_offset_commit_request::TxnOffsetCommitRequestTopic::default();
    let topic = topic.with_partitions(vec![Default::default()]);
    fails(sandbox, all, |_| TxnOffsetCommitRequest::default().with_topics(vec![topic.clone()]));
    let topic = add_partitions_to_txn_request::AddPartitionsToTxnTopic::default().with_partitions(vec![0]);
    fails(sandbox, 3, |_| AddPartitionsToTxnRequest::default().with_v3_and_below_topics(vec![topic.clone()]));
    fails(sandbox, all, |_| CreateTopicsRequest::default().with_topics(vec![Default::default()]));
    let topic = delete_topics_request::DeleteTopicState::default().with_topic_id(Uuid::from_u128(9));
    fails(sandbox, all, |version| match version {
        ..6 => DeleteTopicsRequest::default().with_topic_names(vec![name("a")]),
        _ => DeleteTopicsRequest::default().with_topics(vec![topic.clone()]),
    });
}

#[test]
fn requests_to_coordinators_get_the_error_in_every_version() {
    let (sandbox, all) = (&Sandbox::start(&[]), i16::MAX);
    let topic = offset_fetch_request::OffsetFetchRequestTopic::default().with_partition_indexes(vec![0]);
    fails(sandbox, all, |version| match version {
        ..8 => OffsetFetchRequest::default().with_topics(Some(vec![topic.clone()])),
        _ => OffsetFetchRequest::default().with_groups(vec![Default::default()]),
    });
    fails(sandbox, all, |version| {
        FindCoordinatorRequest::default().with_coordinator_keys(vec![StrBytes::default(); usize::from(version >= 4)])
    });
    fails(sandbox, all, |_| JoinGroupRequest::default());
    fails(sandbox, all, |_| SyncGroupRequest::default());
    fails(sandbox, all, |_| HeartbeatRequest::default());
    fails(sandbox, all, |_| LeaveGroupRequest::default());
    fails(sandbox, 5, |_| InitProducerIdRequest::default());
    fails(sandbox, all, |_| AddOffsetsToTxnRequest::default());
    fails(sandbox, all, |_| EndTxnRequest::default());
    fails(sandbox, all, |_| ConsumerGroupHeartbeatRequest::default());
    fails(sandbox, all, |_| ShareGroupHeartbeatRequest::default());
    fails(sandbox, all, |_| ShareFetchRequest::default());
    fails(sandbox, all, |_| ShareAcknowledgeRequest::default());
}

#[test]
fn librdkafka_retries_after_retriable_faults_and_reports_the_others() {
    let sandbox = Sandbox::start(&[]);
    let mut client = Librdkafka::new(sandbox.bootstrap());
    client.create("orders", 1, json!({}));
    let records = [Record::new(None, Some(b"one"), 1)];
    sandbox.post("/faults", json!({"request": "Produce", "error": "TOPIC_AUTHORIZATION_FAILED", "topic": "orders"}));
    let acks = client.produce("orders", "none", &records);
    assert!(acks[0].as_ref().is_err_and(|error| error.contains("TopicAuthorizationFailed")), "{acks:?}");
    sandbox.post("/faults", json!({"request": "Produce", "error": "NOT_LEADER_OR_FOLLOWER", "count": 2}));
    sandbox.post("/faults", json!({"request": "Produce", "disconnect": true}));
    sandbox.post("/faults", json!({"request": "Fetch", "error": "NOT_LEADER_OR_FOLLOWER", "topic": "orders"}));
    assert_eq!(client.produce("orders", "none", &records), [Ok((0, 0))]);
    assert_eq!(client.consume("orders", 0, 0, 1)[0].record, records[0]);
    assert_eq!(get(sandbox.control(), "/faults"), json!({"faults": []}));
}

#[test]
fn a_fault_of_one_topic_spares_the_others_and_reaches_into_fetch_sessions() {
    let sandbox = Sandbox::start(&[]);
    for topic in ["a", "b"] {
        done(sandbox.http(), &format!("topic create {topic}"));
    }
    let mut wire = connect(&sandbox);
    let mut results = |topics: &[&'static str]| {
        let topics = exchange(&mut wire, 12, &produce(topics)).unwrap().responses.into_iter();
        Vec::from_iter(topics.map(|it| (it.partition_responses[0].error_code, it.partition_responses[0].base_offset)))
    };
    sandbox.post("/faults", json!({"request": "Produce", "error": "CORRUPT_MESSAGE", "topic": "b"}));
    assert_eq!(results(&["a"]), [(0, 0)]);
    assert_eq!(results(&["a", "b"]), [(0, 3), (2, -1)]);
    assert_eq!(results(&["a", "b"]), [(0, 6), (0, 0)]);

    let first = fetch("b").with_session_epoch(0);
    let session = exchange(&mut wire, 12, &first).unwrap().session_id;
    sandbox.post("/faults", json!({"request": "Fetch", "error": "CORRUPT_MESSAGE", "topic": "b"}));
    let next = FetchRequest::default().with_session_id(session).with_session_epoch(1);
    assert_eq!(exchange(&mut wire, 12, &next).unwrap().error_code, ErrorCode::FetchSessionIdNotFound.code());
    let codes = [(); 2].map(|()| exchange(&mut wire, 12, &first).unwrap().responses[0].partitions[0].error_code);
    assert_eq!(codes, [2, 0]);
}

#[test]
fn requests_are_delayed_and_connections_are_cut() {
    let sandbox = Sandbox::start(&[]);
    let is_served = |wire: &mut Wire| exchange(wire, 0, &ApiVersionsRequest::default()).is_some();
    let fault = json!({"request": "ApiVersions", "delay_ms": 200, "count": 3});
    assert_eq!(sandbox.post("/faults", fault.clone()), json!({"faults": [fault]}));
    let (mut wire, began) = (connect(&sandbox), Instant::now());
    assert!(is_served(&mut wire) && began.elapsed() >= Duration::from_millis(200));
    assert_eq!(get(sandbox.control(), "/faults")["faults"][0]["count"], 2);
    assert_eq!(ok(sandbox.control(), "DELETE /faults", &Value::Null), json!({"faults": []}));

    let mut idle = connect(&sandbox);
    assert!(is_served(&mut idle));
    sandbox.post("/connections/cut", json!({}));
    assert!(!is_served(&mut wire) && idle.is_closed());
    assert!(is_served(&mut connect(&sandbox)));
}

#[test]
fn wrong_requests_to_the_control_port_are_explained() {
    let sandbox = Sandbox::start(&[]);
    let control = sandbox.control();
    for (body, expected) in [
        (json!({"request": "produce", "disconnect": true}), "did you mean Produce?"),
        (json!({"request": "Produce", "error": "NOT_LEADER_OR_FOLOWER"}), "did you mean NOT_LEADER_OR_FOLLOWER?"),
        (json!({"request": "Produce", "error": "NONE"}), "is not a name"),
        (json!({"request": "Produce"}), "exactly one of"),
        (json!({"request": "Produce", "delay_ms": 1, "disconnect": true}), "exactly one of"),
        (json!({"request": "Produce", "delay": 1}), "unknown field `delay`"),
        (json!({"request": "Produce", "delay_ms": 1, "count": 0}), "at least 1"),
        (json!({"request": "Heartbeat", "delay_ms": 1, "topic": "a"}), "cannot be selected by topic"),
        (json!({"request": "DescribeAcls", "error": "POLICY_VIOLATION"}), "only possible for Produce, Fetch"),
        (json!({"request": "Node", "disconnect": true}), "clients cannot send Node"),
    ] {
        refused(control, "POST /faults", &body, 400, expected);
    }
    refused(control, "POST /clock", &json!({"advance_ms": -1}), 400, "only forward");
    refused(control, "POST /clock", &json!({"advance_ms": i64::MAX}), 400, "100 years");
    refused(control, "POST /nodes/2/kill", &json!({}), 404, "the ids are 1 to 1");
    refused(control, "POST /leader", &json!({"topic": "a", "partition": 0, "node": 1}), 404, "there is no topic");
    refused(control, "GET /clock", &Value::Null, 405, "method-not-allowed");
    refused(control, "POST /fault", &json!({}), 404, "DELETE /faults");
    let from_page = rest::request(control, "POST", "/nodes/1/kill", "Origin: https://example.com\r\n", "");
    assert_eq!(from_page.unwrap().0, 403);
    assert_eq!(get(control, "/faults"), json!({"faults": []}));
}
