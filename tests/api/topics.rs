//! The routes and the commands that list, describe and change topics.

use millrace_tests::patience::until;
use serde_json::{Value, json};

use crate::admin::{broker, bundle, column, done, done_json, get, ok, post, refused};

#[test]
fn topics_are_listed_with_their_figures_and_internal_ones_only_on_request() {
    let broker = broker(&[("log.retention.ms", "5000000")]);
    let port = broker.http();
    done(port, "topic create orders -p 2 -r 1 -c retention.ms=7000s");
    ok(port, "POST /v1/topics", &json!({"name": "payments"}));
    post(port, "orders", 1, 5);
    done(port, "group seek billing --to 0 -t orders");
    let listed = until(|| get(port, "/v1/topic-summaries"), |it| it[0]["largest_lag"] == 5);
    assert_eq!(column(&listed, "name"), json!(["orders", "payments"]));
    assert_eq!((&listed[0]["records"], &listed[0]["health"]), (&json!(5), &json!("healthy")));
    assert!(listed[0]["bytes"].as_u64() > Some(0) && listed[0]["bytes_in"].as_u64() > Some(0), "{listed}");
    assert_eq!(column(&get(port, "/v1/topic-summaries?offset=1&limit=1"), "name"), json!(["payments"]));
    assert_eq!(get(port, "/v1/topic-summaries?internal=true&search=CONSUMER")[0]["kind"], "internal");
    let commits = "/v1/topics/__consumer_offsets/records?key_decoder=internal&value_decoder=internal&text=orders";
    let commit = until(|| get(port, commits), |it| !it["records"][0].is_null())["records"][0].take();
    let [key, value] = ["key", "value"].map(|it| commit[it]["text"].as_str().unwrap().parse::<Value>().unwrap());
    assert_eq!(json!([key["type"], key["group"], value["offset"]]), json!(["offset", "billing", 0]));
    let lists = ["topics", "topic list", "topic list -i", "topics --json"];
    assert_eq!(lists.map(|it| done(port, it).contains("__consumer_offsets")), [false, false, true, true]);

    let detail = get(port, "/v1/topics/orders");
    let retention = detail["configs"].as_array().unwrap().iter().find(|it| it["name"] == "retention.ms").unwrap();
    assert_eq!(["value", "source", "default"].map(|it| retention[it].as_str().unwrap()), ["7000000", "own", "5000000"]);
    assert_eq!((&detail["groups"][0]["name"], &detail["groups"][0]["lag"]), (&json!("billing"), &json!(5)));
    assert_eq!(column(&get(port, "/v1/topics/orders/partitions"), "end_offset"), json!([0, 5]));
    ok(port, "DELETE /v1/topics/payments", &Value::Null);
    refused(port, "GET /v1/topics/payments", &Value::Null, 404, "there is no topic payments");
    refused(port, "DELETE /v1/topics/__consumer_offsets", &Value::Null, 409, "internal topic");
}

#[test]
fn a_change_is_shown_by_its_dry_run_and_names_the_file_that_would_undo_it() {
    let broker = broker(&[]);
    let port = broker.http();
    ok(port, "POST /v1/apply", &bundle(&["[topic]\nname = 'jobs'\npartitions = 1\n[[queue]]\ngroup = 'workers'"]));
    let config = || get(port, "/v1/topics/jobs")["info"]["config"].clone();
    let said = done(port, "topic alter-config jobs -c retention.ms=9000000 --dry-run");
    assert!(said.contains("+ retention.ms") && said.contains("the next apply undoes it"), "{said}");
    assert_eq!(config(), json!({}));
    assert_eq!(done_json(port, "topic alter-config jobs --set retention.ms=2.5h")["applied"], true);
    assert_eq!(config(), json!({"retention.ms": "9000000"}));
    assert!(done(port, "topic alter-config jobs -d retention.ms -d segment.mss").contains("does not set segment.mss"));
    assert_eq!(config(), json!({}));
    done(port, "topic add-partitions jobs -p 9 --dry-run");
    assert!(done(port, "topic add-partitions jobs -n 2").contains("1 → 3"));
    for (route, body, status, text) in [
        ("POST /v1/topics", json!({"name": "jobs"}), 409, "already exists"),
        ("POST /v1/topics", json!({"name": "a/b"}), 400, "ASCII"),
        ("POST /v1/topics", json!({"name": "x".repeat(100_000)}), 400, "is not created"),
        ("POST /v1/topics", json!({"name": "none", "partitions": 0}), 400, "partitions"),
        ("POST /v1/topics/jobs/configs", json!({"set": {"retention.ms": "1 week"}}), 400, "such as 7d"),
        ("POST /v1/topics/jobs/configs", json!({}), 400, "names no config"),
        ("POST /v1/topics/jobs/partitions", json!({"total": 2}), 400, "3"),
    ] {
        refused(port, route, &body, status, text);
    }
}

#[test]
fn a_trim_counts_its_records_and_names_the_groups_that_have_not_read_them() {
    let broker = broker(&[]);
    let port = broker.http();
    done(port, "topic create orders -p 2");
    done(port, "topic create table -c cleanup.policy=compact");
    post(port, "orders", 0, 10);
    post(port, "orders", 1, 3);
    done(port, "group seek billing --to 1 -t orders:0");
    let starts = || column(&get(port, "/v1/topics/orders/partitions"), "first_offset");
    let said = done(port, "topic trim orders --before end --dry-run");
    assert!(said.contains("13 records would be deleted") && said.contains("billing has not read 12"), "{said}");
    refused(
        port,
        "POST /v1/topics/orders/trim",
        &json!({"before": {"offset": 4}}),
        409,
        "partition 1 of orders ends at 3",
    );
    refused(port, "POST /v1/topics/orders/trim", &json!({"before": "end", "partitions": [2]}), 404, "no partition 2");
    refused(port, "POST /v1/topics/table/trim", &json!({"before": "end", "dry_run": true}), 409, "cleanup.policy");
    assert!(done(port, "topic trim orders --before 1h").contains("deleted 0 records"));
    assert_eq!(starts(), json!([0, 0]));
    assert!(done(port, "topic trim orders --before 4 -p 0").contains("deleted 4 records"));
    assert_eq!(starts(), json!([4, 0]));
}

#[test]
fn the_configs_of_a_broker_are_listed_with_their_source() {
    let broker = broker(&[("log.retention.hours", "2d")]);
    let port = broker.http();
    assert_eq!(done(port, "cluster config get log.retention.hours").trim(), "48");
    let all = done_json(port, "cluster config list");
    let retention = all.as_array().unwrap().iter().find(|it| it["name"] == "log.retention.hours").unwrap();
    assert_eq!(json!([retention["source"], retention["default"]]), json!(["node-file", "168"]));
    refused(port, "GET /v1/broker-configs?node=99", &Value::Null, 404, "no broker 99");
}
