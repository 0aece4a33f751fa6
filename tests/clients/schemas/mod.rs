//! The schema registry, and typed topics. This file has what their tests need to register schemas.

mod cluster;
mod files;
mod outside;
mod rest;
mod serializers;

use serde_json::{Value, json};

/// Sends a request such as `GET /subjects` to an HTTP port. Returns the status and the body, or `None` without a response. A body that is
/// not JSON is a text.
pub fn try_ask(port: u16, route: &str, body: &Value) -> Option<(u16, Value)> {
    let (method, path) = route.split_once(' ').unwrap();
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let (status, body) =
        millrace_tests::rest::send(port, method, path, "application/vnd.schemaregistry.v1+json", &body)?;
    Some((status, serde_json::from_str(&body).unwrap_or(body.into())))
}

/// Returns the body of the response to a request that must succeed.
#[track_caller]
pub fn ok(port: u16, route: &str, body: &Value) -> Value {
    let (status, answer) = try_ask(port, route, body).unwrap();
    assert!((200..300).contains(&status), "{route}: {status} {answer}");
    answer
}

/// Like [`ok`], for `GET`.
#[track_caller]
pub fn get(port: u16, path: &str) -> Value {
    ok(port, &format!("GET {path}"), &Value::Null)
}

/// Registers a schema whose `format` is `AVRO`, `PROTOBUF` or `JSON`, and returns its id.
#[track_caller]
pub fn register(port: u16, subject: &str, format: &str, schema: &str) -> i32 {
    register_body(port, subject, &json!({"schemaType": format, "schema": schema}))
}

/// Like [`register`], with the whole body, which can have `references` and `metadata`.
#[track_caller]
pub fn register_body(port: u16, subject: &str, body: &Value) -> i32 {
    let answer = ok(port, &format!("POST /subjects/{}/versions", subject.replace('/', "%2F")), body);
    answer["id"].as_i64().unwrap().try_into().unwrap()
}

/// Returns the Avro schema of a record with these names and types of fields.
pub fn avro_record(name: &str, fields: &[(&str, &str)]) -> String {
    let fields = Vec::from_iter(fields.iter().map(|(name, kind)| json!({"name": name, "type": kind})));
    json!({"type": "record", "name": name, "fields": fields}).to_string()
}
