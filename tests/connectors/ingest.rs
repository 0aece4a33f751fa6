//! Records that are posted to the HTTP port.

use crate::support::{command, committed};
use millrace_tests::broker::Broker;
use serde_json::{Value, json};

const TOPIC: &str = r#"[topic]
name = "orders"
partitions = 3
[[plugin]]
use = "validate-json"
stage = "produce"
config = { schema = { required = ["id"] } }
"#;

fn post(http: u16, path: &str, kind: &str, body: &str) -> (u16, Value) {
    let (status, text) = millrace_tests::rest::send(http, "POST", &format!("/v1/topics/{path}"), kind, body).unwrap();
    (status, serde_json::from_str(&text).unwrap())
}

#[test]
fn posted_records_pass_the_plugins_and_are_stored_together_or_not_at_all() {
    let (broker, file) = (Broker::start(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, TOPIC).unwrap();
    let (http, lines) = (broker.http(), "application/x-ndjson");
    let (is_applied, printed) = command(http, &["apply", file.path().to_str().unwrap()]);
    assert!(is_applied, "{printed}");
    let (status, refused) = post(http, "orders/records", lines, "{\"id\":1}\n\n{}\n");
    assert_eq!((status, &refused["refused"][0]["line"]), (422, &json!(3)), "{refused}");
    let wrong = [
        ("orders/records", lines, "{\"id\":1}\n{", 400),
        ("orders/records", "text/plain", "{}", 415),
        ("orders/records?partition=3", lines, "{}", 404),
        ("__consumer_offsets/records", lines, "{}", 404),
    ];
    wrong
        .into_iter()
        .for_each(|(path, kind, body, status)| assert_eq!(post(http, path, kind, body).0, status, "{path} {body}"));

    let long_key = format!("orders/records?key={}", "k".repeat(5000));
    assert!(post(http, &long_key, lines, &"1\n".repeat(10_000)).1.to_string().contains("the keys of the records"));

    let (status, first) = post(http, "orders/records?key=k", lines, "{\"id\":1}\r\n{\"id\":2}");
    let (_, second) = post(http, "orders/records?key=k", "application/json", "{\n\"id\":3}");
    let stored = committed(&broker.bootstrap(), "orders");
    let values: Vec<_> =
        stored.iter().map(|seen| str::from_utf8(seen.record.value.as_ref().unwrap()).unwrap()).collect();
    assert_eq!((status, values), (200, vec!["{\"id\":1}", "{\"id\":2}", "{\n\"id\":3}"]));
    assert_eq!(
        first,
        json!({"topic": "orders", "partition": stored[0].record.partition, "offset": stored[0].offset, "records": 2})
    );
    assert_eq!(second["offset"], stored[2].offset);
}
