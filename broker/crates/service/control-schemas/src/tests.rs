//! Tests of the routes over a socket, with the metadata in memory.

use crate::SchemaService;
use millrace_control_testing::Port;
use serde_json::{Value, json};
use std::sync::Arc;

async fn open() -> Port {
    Port::open(None, |options, guard| Arc::new(SchemaService::new(options, None, guard)).routes()).await
}

#[tokio::test]
async fn the_registry_answers_in_every_context_with_its_own_media_type() {
    let port = open().await;
    for path in ["/schemas/types", "/contexts/eu/schemas/types/"] {
        let response = port.send("GET", path, &[], Vec::new()).await;
        assert_eq!(response.headers()["content-type"], "application/vnd.schemaregistry.v1+json");
        assert_eq!(response.body(), r#"["JSON","PROTOBUF","AVRO"]"#);
    }
}

#[tokio::test]
async fn a_version_is_a_positive_number_or_the_latest() {
    let port = open().await;
    let (status, error) = port.json("GET", "/subjects/orders-value/versions/0", Value::Null).await;
    assert_eq!((status, &error["error_code"]), (422, &json!(42202)));
}

#[tokio::test]
async fn only_a_topic_that_exists_has_formats() {
    let port = open().await;
    assert_eq!(port.get("/v1/topics/orders/formats").await.0, 404);
    port.create_topic("orders").await;
    assert_eq!(port.get("/v1/topics/orders/formats").await, (200, "{}".to_owned()));
}
