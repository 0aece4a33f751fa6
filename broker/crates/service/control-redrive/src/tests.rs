//! Tests of the routes over a socket, with the metadata in memory.

use crate::RedriveService;
use millrace_control_testing::Port;
use serde_json::json;
use std::sync::Arc;

async fn open() -> Port {
    Port::open(None, |options, guard| Arc::new(RedriveService::new(options, None, guard)).routes()).await
}

#[tokio::test]
async fn a_redrive_needs_its_topic() {
    let port = open().await;
    let (status, error) = port.json("POST", "/v1/topics/orders-dead-letters/redrive", json!({})).await;
    assert_eq!((status, &error["error"]), (404, &json!("there is no topic orders-dead-letters")));
}

#[tokio::test]
async fn a_misspelled_dry_run_sends_nothing() {
    let port = open().await;
    let (status, error) = port.json("POST", "/v1/topics/orders-dead-letters/redrive", json!({"dry": true})).await;
    assert_eq!(status, 400, "{error}");
}
