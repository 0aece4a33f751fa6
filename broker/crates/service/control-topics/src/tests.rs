//! Tests of the routes over a socket, with the metadata in memory.

use crate::{TopicService, TransactionService};
use millrace_control_testing::Port;
use serde_json::{Value, json};
use std::sync::Arc;

async fn open() -> Port {
    Port::open(None, |options, guard| {
        let mut routes = Arc::new(TopicService::new(options, None, guard.clone(), None)).routes();
        routes.extend(Arc::new(TransactionService::new(options, None, guard, None)).routes());
        routes
    })
    .await
}

#[tokio::test]
async fn a_page_of_topics_has_the_number_of_all() {
    let port = open().await;
    port.create_topic("orders").await;
    port.create_topic("payments").await;
    let response = port.send("GET", "/v1/topics?offset=1&limit=1", &[], Vec::new()).await;
    assert_eq!(response.headers()["x-total-count"], "2");
    let topics: Vec<Value> = serde_json::from_slice(response.body()).unwrap();
    assert_eq!((topics.len(), &topics[0]["name"]), (1, &json!("payments")));
}

#[tokio::test]
async fn only_a_mirror_topic_can_be_promoted() {
    let port = open().await;
    port.create_topic("orders").await;
    let (status, error) = port.json("POST", "/v1/topics/orders/promote", json!({})).await;
    assert_eq!((status, &error["error"]), (409, &json!("orders is not a mirror topic")));
}

#[tokio::test]
async fn a_producer_is_named_by_a_number() {
    let port = open().await;
    let (status, error) = port.json("POST", "/v1/producers/billing/abort", json!({})).await;
    assert_eq!(status, 404, "{error}");
}
