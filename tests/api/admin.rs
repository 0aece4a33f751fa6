//! What the tests of topics, groups, exports and the flow share.

use std::process::Command;

use millrace_tests::broker::{Broker, Options, millrace};
use millrace_tests::rest;
use serde_json::{Value, json};

/// Starts a broker with small internal topics and further configs.
pub fn broker(config: &[(&str, &str)]) -> Broker {
    let small = ["offsets.topic", "transaction.state.log", "share.coordinator.state.topic"];
    let small = small.map(|topic| (format!("{topic}.num.partitions"), "1".to_owned()));
    let config = config.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).chain(small).collect();
    Broker::with(Options { config, ..Options::default() })
}

/// Sends a request such as `GET /v1/groups`. Returns the status and the JSON of the response.
pub fn ask(port: u16, route: &str, body: &Value) -> (u16, Value) {
    let (method, path) = route.split_once(' ').unwrap();
    let (status, text) = rest::call(port, method, path, Some(body).filter(|it| !it.is_null())).unwrap();
    (status, serde_json::from_str(&text).unwrap_or_default())
}

#[track_caller]
pub fn ok(port: u16, route: &str, body: &Value) -> Value {
    let (status, answer) = ask(port, route, body);
    assert!(status < 300, "{route}: {status} {answer}");
    answer
}

#[track_caller]
pub fn get(port: u16, path: &str) -> Value {
    ok(port, &format!("GET {path}"), &Value::Null)
}

/// Sends a request that must fail with this status, and with an error that has this text.
#[track_caller]
pub fn refused(port: u16, route: &str, body: &Value, expected: u16, text: &str) {
    let (status, answer) = ask(port, route, body);
    assert!(status == expected && answer.to_string().contains(text), "{route} {body}: {status} {answer}");
}

pub fn bundle(files: &[&str]) -> Value {
    json!({"files": Value::from_iter(files.iter().enumerate().map(|(at, text)| json!({"file": format!("{at}.toml"), "text": text})))})
}

/// Like [`bundle`], for files that may destroy or expose data by what they leave out.
pub fn with_removals(files: &[&str]) -> Value {
    json!({"files": bundle(files)["files"], "allow_removal": true})
}

/// Posts records to a partition.
pub fn post(port: u16, topic: &str, partition: i32, records: usize) {
    let path = format!("/v1/topics/{topic}/records?partition={partition}");
    let (status, text) = rest::send(port, "POST", &path, "application/jsonl", &"{\"id\":1}\n".repeat(records)).unwrap();
    assert_eq!(status, 200, "{text}");
}

/// Returns a field of each entry of a list.
pub fn column(list: &Value, field: &str) -> Value {
    list.as_array().unwrap().iter().map(|entry| entry[field].clone()).collect()
}

/// Runs a command whose arguments have no spaces. Returns whether it has succeeded, its stdout and its stderr.
pub fn run(port: u16, command: &str) -> (bool, String, String) {
    let broker = format!("127.0.0.1:{port}");
    let output = Command::new(millrace()).env("MILLRACE_BROKER", broker).args(command.split(' ')).output().unwrap();
    let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    (output.status.success(), out, err)
}

/// Runs a command that must succeed. Returns its stdout and then its stderr.
#[track_caller]
pub fn done(port: u16, command: &str) -> String {
    let (succeeded, out, err) = run(port, command);
    assert!(succeeded, "{command}: {out}{err}");
    out + &err
}

#[track_caller]
pub fn done_json(port: u16, command: &str) -> Value {
    serde_json::from_str(&done(port, &format!("{command} --json"))).unwrap()
}
