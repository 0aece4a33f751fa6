//! Tests of the routes over a socket, with the metadata in memory.

use crate::AccessService;
use millrace_control::ClusterMetadata;
use millrace_control_testing::Port;
use millrace_metadata::{Command, MetadataVersion};
use serde_json::{Value, json};
use std::sync::Arc;

async fn open() -> Port {
    let port =
        Port::open(None, |options, guard| Arc::new(AccessService::new(options, None, guard, None)).routes()).await;
    port.metadata.propose(Command::Upgrade(MetadataVersion::NEWEST)).await.unwrap();
    port
}

#[tokio::test]
async fn a_user_is_added_and_listed_with_its_role() {
    let port = open().await;
    let add = json!({"add-user": {"name": "alice", "roles": ["readers"]}});
    let (status, plan) = port.json("POST", "/v1/access", add).await;
    assert_eq!((status, &plan["applied"]), (200, &json!(true)), "{plan}");
    let (_, users) = port.json("GET", "/v1/users", Value::Null).await;
    assert_eq!((&users[0]["name"], &users[0]["roles"]), (&json!("alice"), &json!(["readers"])));
}

#[tokio::test]
async fn an_unknown_user_cannot_be_removed() {
    let port = open().await;
    let (status, error) = port.json("POST", "/v1/access", json!({"remove-user": "bob"})).await;
    assert_eq!(status, 404, "{error}");
}

#[tokio::test]
async fn an_empty_password_gets_no_credentials() {
    let port = open().await;
    let (status, error) = port.json("POST", "/v1/credentials", json!({"password": ""})).await;
    assert_eq!((status, &error["error"]), (400, &json!("a password has 1 to 1024 bytes")));
}
