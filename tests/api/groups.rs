//! The routes and the commands for groups.

use millrace_protocol::messages::{ConsumerGroupHeartbeatRequest, GroupId, TopicName};
use millrace_tests::patience::until;
use millrace_tests::queue::{Worker, ask_coordinator};
use serde_json::{Value, json};

use crate::admin::{broker, bundle, column, done, done_json, get, ok, post, refused};

#[test]
fn a_seek_shows_what_it_repeats_and_skips_and_a_dry_run_changes_nothing() {
    let broker = broker(&[]);
    let port = broker.http();
    done(port, "topic create orders -p 2");
    post(port, "orders", 0, 10);
    post(port, "orders", 1, 4);
    let positions = |group: &str| column(&get(port, &format!("/v1/groups/{group}/positions")), "committed_offset");
    refused(port, "POST /v1/groups/a%2Fb/seek", &json!({"to": "end"}), 404, "there is no group a/b");
    let said = done(port, "group seek a/b --to 6 -t orders");
    assert!(
        said.contains("skips 10 records") && said.contains("partition 1 of orders: the offset is out of range"),
        "{said}"
    );
    let tried = done_json(port, "group seek a/b --to start --dry-run");
    let first = json!({"topic": "orders", "partition": 0, "before": 6, "after": 0, "repeated": 6, "skipped": 0});
    assert_eq!((&tried["partitions"][0], &tried["exact"], &tried["applied"]), (&first, &json!(true), &json!(false)));
    assert_eq!(positions("a%2Fb"), json!([6, 4]));
    for (arguments, expected) in
        [("--by -3 -t orders:1", [6, 1]), ("--to 1h", [0, 0]), ("--to 2999-01-01", [10, 4]), ("--by -2", [8, 2])]
    {
        done(port, &format!("group seek a/b {arguments}"));
        assert_eq!(positions("a%2Fb"), json!(expected), "{arguments}");
    }
    done(port, "group seek copy --to-group a/b");
    assert_eq!(column(&get(port, "/v1/groups"), "lag"), json!([4, 4]));
    let described = done_json(port, &format!("group describe copy --kafka 127.0.0.1:{}", broker.port()));
    let first =
        json!({"topic": "orders", "partition": 0, "committed_offset": 8, "end_offset": 10, "lag": 2, "client": null});
    assert_eq!(described["positions"][0], first);
    assert!(done(port, "group delete copy --dry-run").contains("with 2 committed offsets"));
    done(port, "group delete copy");
    assert_eq!(column(&get(port, "/v1/groups"), "name"), json!(["a/b"]));
}

#[test]
fn the_records_of_a_partition_without_an_offset_wait_for_the_group() {
    let broker = broker(&[]);
    let port = broker.http();
    done(port, "topic create orders -p 2");
    post(port, "orders", 0, 3);
    done(port, "group seek billing --to end -t orders:0");
    post(port, "orders", 1, 500);

    let trim = ok(port, "POST /v1/topics/orders/trim", &json!({"before": "end", "dry_run": true}));
    assert_eq!(trim["warnings"], json!(["the group billing has not read 500 of these offsets"]));
    let impact = ok(port, "POST /v1/preview", &json!({"delete-topics": ["orders"]}))["impacts"][0].take();
    assert!(impact["subject"] == "the group billing" && impact["skipped"] == 500, "{impact}");
    let positions = get(port, "/v1/groups/billing/positions");
    assert_eq!(column(&positions, "committed_offset"), json!([3, null]));
    assert_eq!(column(&positions, "lag"), json!([0, 500]));
    until(|| get(port, "/v1/groups"), |all| all[0]["lag"] == 500 && all[0]["backlog"]["records"] == 500);
    until(|| get(port, "/v1/topic-summaries"), |all| all[0]["largest_lag"] == 500);
    until(|| get(port, "/v1/flow?search=billing"), |flow| flow["edges"][0]["lag"] == 500);
}

#[test]
fn a_group_of_kip_848_shows_its_state_and_is_not_changed_while_it_has_a_member() {
    let broker = broker(&[]);
    let port = broker.http();
    done(port, "topic create orders -p 2");
    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId("billing".into()))
        .with_member_id("first".into())
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![TopicName("orders".into())]))
        .with_topic_partitions(Some(Vec::new()));
    until(|| ask_coordinator(&broker.bootstrap(), "billing", &join).map(|it| it.error_code), |code| *code == Some(0));
    let listed = until(|| get(port, "/v1/groups"), |it| it[0]["state"] == "Stable");
    assert_eq!((&listed[0]["protocol"], &listed[0]["members"]), (&json!("consumer"), &json!(1)));
    assert_eq!(get(port, "/v1/groups/billing")["members"][0]["partitions"], json!([["orders", 0], ["orders", 1]]));
    assert_eq!(column(&get(port, "/v1/groups/billing/positions?limit=1"), "client"), json!(["test"]));
    refused(port, "POST /v1/groups/billing/seek", &json!({"to": "end"}), 409, "has active members (1), such as test");
    refused(port, "DELETE /v1/groups/billing", &Value::Null, 409, "has active members");
}

#[test]
fn a_share_group_shows_its_counts_and_settings_and_can_be_purged() {
    let broker = broker(&[]);
    let port = broker.http();
    ok(
        port,
        "POST /v1/apply",
        &bundle(&["[topic]\nname = 'jobs'\npartitions = 1\n[[queue]]\ngroup = 'workers'\ndeliveries = 3"]),
    );
    post(port, "jobs", 0, 5);
    let mut worker = Worker::join(&broker.bootstrap(), "workers", "jobs");
    worker.take(5);
    let queue = || get(port, "/v1/groups/workers/positions")[0]["queue"].clone();
    assert_eq!(queue()["in_flight"], 5);
    assert_eq!(done_json(port, "group describe workers")["queues"][0]["in_flight"], 5);
    let detail = until(|| get(port, "/v1/groups/workers"), |it| it["summary"]["lag"] == 5);
    let is_limit = |it: &Value| it["name"] == "share.delivery.count.limit" && it["value"] == "3";
    assert!(detail["settings"].as_array().unwrap().iter().any(is_limit), "{detail}");
    refused(port, "POST /v1/groups/workers/seek", &json!({"to": "end"}), 409, "has active members");
    worker.leave();
    assert_eq!(done_json(port, "group seek workers --to end")["partitions"][0]["skipped"], 5);
    until(queue, |it| it["start_offset"] == 5 && it["available"] == 0);
}
