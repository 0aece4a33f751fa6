//! Tests of the routes over a socket, with the metadata in memory.

use crate::{CatalogService, ConnectorService};
use millrace_control_testing::Port;
use serde_json::{Value, json};
use std::sync::Arc;

async fn open() -> Port {
    Port::open(None, |options, guard| {
        let mut routes = Arc::new(ConnectorService::new(options, None, guard.clone(), None)).routes();
        routes.extend(Arc::new(CatalogService::new(options, None, guard)).routes());
        routes
    })
    .await
}

#[tokio::test]
async fn connectors_are_listed_with_and_without_a_slash_at_the_end() {
    let port = open().await;
    for path in ["/connectors", "/connectors/"] {
        assert_eq!(port.get(path).await, (200, "[]".to_owned()));
    }
}

#[tokio::test]
async fn a_setting_that_is_no_text_is_refused_in_the_form_of_kafka_connect() {
    let port = open().await;
    let (status, error) = port.json("PUT", "/connectors/files/config", json!({"topics": ["orders"]})).await;
    assert_eq!((status, error), (400, json!({"error_code": 400, "message": "the value of topics must be a string"})));
}

#[tokio::test]
async fn the_catalog_has_the_default_warehouse_and_refuses_others() {
    let port = open().await;
    let (status, config) = port.json("GET", "/iceberg/v1/config", Value::Null).await;
    assert_eq!((status, &config["overrides"]["prefix"]), (200, &json!("millrace")));
    let (status, error) = port.json("GET", "/iceberg/v1/config?warehouse=other", Value::Null).await;
    assert_eq!((status, &error["error"]["type"]), (404, &json!("NoSuchWarehouseException")));
}
