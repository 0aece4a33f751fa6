//! What a node says about clients that cannot write. The clock is paused, so the sleeps take no time.

use super::node::{Node, Stages};
use super::records::{batch, produce};
use super::requests::create;
use crate::{Answer, Call, ConnectionInfo, KafkaApi, Options, Service};
use bytes::BytesMut;
use futures::future::BoxFuture;
use millrace_model::Batch;
use millrace_partition::{BatchStage, StageContext, StageOutcome};
use millrace_protocol::{ApiKey, Encodable as _, RequestHeader};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

const SECOND: Duration = Duration::from_secs(1);

/// Cannot run for the value `down`, and takes 20 seconds for the value `slow`.
#[derive(Debug)]
struct Obedient;

impl BatchStage for Obedient {
    fn run(&self, batch: Batch, _: StageContext) -> BoxFuture<'static, StageOutcome> {
        let has = |value: &[u8]| batch.records_section().windows(value.len()).any(|part| part == value);
        let (is_down, is_slow) = (has(b"down"), has(b"slow"));
        Box::pin(async move {
            if is_down {
                return StageOutcome::Unavailable { message: "the component is missing".into() };
            }
            if is_slow {
                sleep(SECOND * 20).await;
            }
            StageOutcome::Unchanged
        })
    }
}

/// Starts a node with the topic `orders`, and pauses the clock.
async fn start() -> Node {
    let node = Node::with(&[], Options::default(), Stages(Some(Arc::new(Obedient)))).await;
    create(&mut node.client().await, "orders", 1).await;
    tokio::time::pause();
    node
}

fn connect() -> Arc<ConnectionInfo> {
    Arc::new(ConnectionInfo::of_relayed(([127, 0, 0, 1], 4711).into()))
}

async fn send(node: &Node, connection: &Arc<ConnectionInfo>, topic: &str, value: &str) {
    let mut body = BytesMut::new();
    produce(topic, Uuid::nil(), 0, batch(&[value])).encode(&mut body, 9).unwrap();
    let header = RequestHeader { key: ApiKey::Produce, version: 9, correlation_id: 1, client_id: None };
    let (caller, connection) = (connection.caller(), Arc::clone(connection));
    let call = Call { header, body: body.freeze(), out: BytesMut::new(), caller, connection };
    if let Answer::Later(outcome) | Answer::Alone(outcome) = KafkaApi(Arc::clone(&node.context)).call(call) {
        outcome.await;
    }
}

/// Sends a batch that is refused once a second.
async fn retry(node: &Node, connection: &Arc<ConnectionInfo>, topic: &str, times: u32) {
    for _ in 0..times {
        send(node, connection, topic, "down").await;
        sleep(SECOND).await;
    }
}

fn cause(node: &Node) -> Option<String> {
    node.context.stalled_writes.check().map(|(cause, _)| cause)
}

#[tokio::test]
async fn a_client_that_is_refused_for_seconds_is_reported_until_a_write_succeeds() {
    let (node, connection) = (start().await, connect());
    retry(&node, &connection, "orders", 4).await;
    assert_eq!(cause(&node), None);
    retry(&node, &connection, "orders", 3).await;
    let said = cause(&node).unwrap();
    for part in ["127.0.0.1:4711", "partition 0 of \"orders\"", "NOT_ENOUGH_REPLICAS: the component is missing"] {
        assert!(said.contains(part), "{said}");
    }
    send(&node, &connection, "orders", "fine").await;
    assert_eq!(cause(&node), None);
}

#[tokio::test]
async fn refusals_with_long_pauses_between_them_are_not_reported() {
    let (node, connection) = (start().await, connect());
    for _ in 0..3 {
        retry(&node, &connection, "orders", 2).await;
        sleep(SECOND * 5).await;
        assert_eq!(cause(&node), None);
    }
}

#[tokio::test]
async fn a_write_without_a_response_is_reported_while_it_waits() {
    let (node, connection) = (start().await, connect());
    let mut sent = Box::pin(send(&node, &connection, "orders", "slow"));
    assert!(timeout(SECOND * 4, &mut sent).await.is_err());
    assert_eq!(cause(&node), None);
    assert!(timeout(SECOND * 14, &mut sent).await.is_err());
    let said = cause(&node).unwrap();
    assert!(said.contains("Produce request for partition 0 of \"orders\" has no response"), "{said}");
    sent.await;
    assert_eq!(cause(&node), None);
}

#[tokio::test]
async fn the_report_ends_when_the_client_leaves_or_stops_trying() {
    let (node, leaving, resting) = (start().await, connect(), connect());
    tokio::join!(retry(&node, &leaving, "orders", 7), retry(&node, &resting, "orders", 7));
    assert!(cause(&node).unwrap().ends_with("(and 1 more like it)"));
    drop(leaving);
    assert!(cause(&node).unwrap().ends_with("the component is missing"));
    sleep(SECOND * 10).await;
    assert_eq!(cause(&node), None);
}

#[tokio::test]
async fn the_names_that_a_client_sends_are_shortened_and_stay_on_one_line() {
    let (node, connection) = (start().await, connect());
    retry(&node, &connection, &"a\n\u{1b}".repeat(5000), 7).await;
    let said = cause(&node).unwrap();
    assert!(said.contains("UNKNOWN_TOPIC_OR_PARTITION") && said.len() < 2000, "{said}");
    assert!(!said.chars().any(char::is_control), "{said}");
}
