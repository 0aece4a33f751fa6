//! Tests of the routes over a socket, with the metadata in memory.

use crate::RecordService;
use millrace_control_testing::Port;
use std::sync::Arc;

async fn open() -> Port {
    Port::open(None, |options, guard| Arc::new(RecordService::new(options, None, guard, None)).routes()).await
}

#[tokio::test]
async fn a_post_that_a_web_page_could_send_stores_nothing() {
    let port = open().await;
    let (status, body) =
        port.ask("POST", "/v1/topics/orders/records", &[("content-type", "text/plain")], b"1".to_vec()).await;
    assert!(status == 415 && body.contains("nothing is stored"), "{body}");
}

#[tokio::test]
async fn a_line_that_is_not_json_is_named() {
    let port = open().await;
    let headers = [("content-type", "application/x-ndjson")];
    let (status, body) = port.ask("POST", "/v1/topics/orders/records", &headers, b"{}\n{\n".to_vec()).await;
    assert!(status == 400 && body.contains("the record in line 2 is not JSON"), "{body}");
}

#[tokio::test]
async fn a_record_is_named_by_numbers() {
    let port = open().await;
    let (status, body) = port.get("/v1/topics/orders/records/0/last").await;
    assert!(status == 400 && body.contains("are numbers"), "{body}");
}
