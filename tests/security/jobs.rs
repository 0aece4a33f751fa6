//! The rights, the quota and the audit of workers that use the HTTP port.

use millrace_tests::node::Node;
use millrace_tests::patience::until;
use serde_json::{Value, json};

use crate::site::{Site, files, node_file};

const RIGHTS: [&str; 2] = ["read topic jobs", "read group workers"];

fn route(action: &str) -> String {
    format!("POST /v1/topics/jobs/queues/workers/{action}")
}

fn start() -> Site {
    let config = "'share.coordinator.state.topic.num.partitions' = 1\n'audit.read.topics' = 'jobs'";
    let site = Site(Node::with(&(node_file("", "") + config)));
    site.apply("admin", &["[topic]\nname = 'jobs'\n[[queue]]\ngroup = 'workers'\nlock = '60s'"]);
    site.grant("alice", &RIGHTS);
    site
}

/// Returns the first response that has a job.
fn receive(site: &Site, user: &str) -> Value {
    until(|| site.ask(user, &route("receive"), &json!({"wait_ms": 5000})).1, |answer| answer["jobs"][0].is_object())
}

#[test]
fn a_worker_needs_both_rights_and_its_receipt_is_of_no_use_to_another_user() {
    let site = start();
    site.post("jobs", 1);
    let receipts = json!({"receipts": [receive(&site, "alice")["jobs"][0]["receipt"]]});
    let actions = ["accept", "release", "reject", "renew"];
    for (right, missing) in [(RIGHTS[0], "workers"), (RIGHTS[1], "jobs")] {
        site.grant("bob", &[right]);
        assert!(site.lacks("bob", &route("receive"), &json!({}), "READ").contains(missing));
        for action in actions {
            assert!(site.lacks("bob", &route(action), &receipts, "READ").contains(missing));
        }
    }
    site.grant("bob", &RIGHTS);
    for (user, action) in ["bob", "admin"].into_iter().flat_map(|user| actions.map(|action| (user, action))) {
        let (status, answer) = site.ask(user, &route(action), &receipts);
        assert_eq!((status, &answer["failed"][0]["code"]), (409, &json!("stale")), "{user} {action}: {answer}");
    }
    site.ok("alice", &route("accept"), &receipts);

    let is_read = |record: &Value| {
        let event: Value = serde_json::from_str(record["value"]["text"].as_str().unwrap()).unwrap();
        event["principal"] == "User:alice" && event["action"] == "ShareFetch" && event["subject"] == "Topic:jobs"
    };
    until(
        || site.ask("admin", "GET /v1/topics/__millrace_audit/records?partition=5", &Value::Null).1,
        |page| page["records"].as_array().is_some_and(|records| records.iter().any(is_read)),
    );
}

#[test]
fn a_long_poll_gets_no_job_after_its_user_has_lost_a_right() {
    let site = start();
    let (status, answer) = std::thread::scope(|scope| {
        let poll = scope.spawn(|| site.ask("alice", &route("receive"), &json!({"wait_ms": 30_000})));
        let group = || site.ask("admin", "GET /v1/groups/workers", &Value::Null).1;
        until(group, |group| group["members"].to_string().contains("millrace-http"));
        site.grant("alice", &RIGHTS[1..]);
        site.post("jobs", 1);
        poll.join().unwrap()
    });
    assert_eq!(status, 403, "{answer}");
    assert_eq!(receive(&site, "admin")["jobs"][0]["delivery"], 1);
}

#[test]
fn a_hold_needs_the_right_to_change_the_retention_of_each_topic_of_the_group() {
    let (site, rights) = (start(), ["all group workers", "all topic own", "alter-configs topic jobs"]);
    let file = "[topic]\nname = 'own'\n[[queue]]\ngroup = 'workers'\nlock = '60s'";
    let held = format!("{file}\nhold-retention = '1GiB'");
    site.grant("bob", &rights[..2]);
    site.apply("bob", &[file]);
    site.lacks("bob", "POST /v1/apply", &files(&[&held]), "ALTER_CONFIGS on the topic \"jobs\" (for hold-retention)");
    site.grant("bob", &rights);
    site.apply("bob", &[&held]);
}

#[test]
fn a_worker_beyond_its_quota_gets_no_jobs_and_other_users_do() {
    let site = start();
    let quota = json!({"entity": {"user": {"named": "alice"}}, "set": {"consumer_byte_rate": 100.0}});
    site.ok("admin", "POST /v1/access", &json!({"set-quotas": quota}));
    for _ in 0..2 {
        assert_eq!(site.produce("admin", "jobs", &"x".repeat(100_000), "").0, 200);
    }
    receive(&site, "alice");
    let answer = site.ok("alice", &route("receive"), &json!({"wait_ms": 100}));
    assert!(answer["jobs"] == json!([]) && answer["throttled_ms"].as_u64() > Some(0), "{answer}");
    assert_eq!(receive(&site, "admin")["jobs"][0]["delivery"], 1);
}
