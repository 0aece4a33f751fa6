//! Tests of the routes over a socket, with the metadata in memory.

use crate::ClusterService;
use millrace_control_testing::Port;
use serde_json::{Value, json};
use std::sync::Arc;

async fn open() -> Port {
    Port::open(None, |options, guard| Arc::new(ClusterService::new(options, None, guard, None)).routes()).await
}

#[tokio::test]
async fn the_status_counts_topics_and_partitions() {
    let port = open().await;
    port.create_topic("orders").await;
    let (status, answer) = port.json("GET", "/v1/status", Value::Null).await;
    assert_eq!((status, &answer["topics"], &answer["partitions"]), (200, &json!(1), &json!(1)));
}

#[tokio::test]
async fn the_list_of_problems_names_an_unknown_parameter() {
    let port = open().await;
    assert_eq!(port.get("/v1/problems?scope=node").await.0, 200);
    let (status, body) = port.get("/v1/problems?scop=node").await;
    assert!(status == 400 && body.contains("the parameter `scop` is unknown"), "{body}");
}
