//! The rights, the quota and the audit of workers that use the HTTP port.

use millrace_protocol::messages::UpdateFeaturesRequest;
use millrace_protocol::messages::update_features_request::FeatureUpdateKey;
use millrace_tests::node::Node;
use millrace_tests::patience::until;
use millrace_tests::{ports, wire};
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
fn a_worker_that_may_only_read_creates_no_queue_and_learns_why() {
    let site = start();
    site.post("jobs", 1);
    let route = "POST /v1/topics/jobs/queues/own/receive";
    site.grant("bob", &["read topic jobs", "all group own"]);
    let (status, answer) = site.ask("bob", route, &json!({"wait_ms": 0}));
    assert!(status == 403 && answer.to_string().contains("jobs has no queue own"), "{status} {answer}");
    site.grant("bob", &["read topic jobs", "alter-configs topic jobs", "all group own"]);
    until(|| site.ask("bob", route, &json!({"wait_ms": 5000})).1, |answer| answer["jobs"][0]["offset"] == 0);
}

#[test]
fn the_default_dead_letters_need_no_right_of_a_file_and_show_a_job_only_to_the_readers_of_its_topic() {
    const LETTERS: &str = "dlq.queue.workers";
    let site = start();
    let view = "[topic]\nname = 'masked'\nkind = 'view'\nof = 'secrets'\n[[queue]]\ngroup = 'workers'\nlock = '60s'\n\
        [[plugin]]\nuse = 'mask-fields'\nstage = 'fetch'\nconfig.fields = ['card']\nlimits.time = '5s'";
    site.post("jobs", 1);
    site.ok("alice", &route("reject"), &json!({"receipts": [receive(&site, "alice")["jobs"][0]["receipt"]]}));
    let read = |user: &str| site.ask(user, &format!("GET /v1/topics/{LETTERS}/records"), &Value::Null);
    until(|| read("admin").1, |page| page["records"][0].is_object());
    let status_with = |rights: &[&str]| {
        site.grant("bob", rights);
        read("bob").0
    };
    assert_eq!(status_with(&["all topic dlq.*"]), 403);
    assert_eq!(status_with(&["read topic jobs"]), 403);
    assert_eq!(status_with(&["all topic dlq.*", "read topic jobs"]), 200);

    // Bob can extend the queue without any right on its dead letters, or to read.
    site.grant("bob", &["all group workers", "create topic more", "alter-configs topic more"]);
    site.apply("bob", &["[topic]\nname = 'more'\n[[queue]]\ngroup = 'workers'\nlock = '60s'"]);

    // A view can show its workers what it hides from Bob.
    site.apply("admin", &["[topic]\nname = 'secrets'", view]);
    site.post("secrets", 2);
    let of_view = |action: &str, body: &Value| {
        site.ask("admin", &format!("POST /v1/topics/masked/queues/workers/{action}"), body).1
    };
    let received = until(|| of_view("receive", &json!({})), |answer| answer["jobs"][0].is_object());
    of_view("reject", &json!({"receipts": [received["jobs"][0]["receipt"]]}));
    until(|| read("admin").1, |page| page["records"][1].is_object());
    assert_eq!(status_with(&["all topic dlq.*", "read topic jobs", "read topic masked"]), 403);
    assert_eq!(status_with(&["all topic dlq.*", "read topic jobs", "read topic secrets"]), 200);
}

#[test]
fn a_dead_job_waits_for_its_default_dead_letter_until_all_nodes_can_protect_that() {
    let address = format!("127.0.0.1:{}", ports::free());
    let file = |version: i16| {
        let cluster =
            format!("[cluster]\nlisten = '{address}'\nseeds = ['{address}']\nmax-metadata-version = {version}");
        node_file(&format!("node-id = 1\n{cluster}"), "") + "'share.coordinator.state.topic.num.partitions' = 1"
    };
    let mut site = Site(Node::with(&file(13)));
    site.apply("admin", &["[topic]\nname = 'jobs'\n[[queue]]\ngroup = 'workers'\nlock = '60s'"]);
    site.post("jobs", 1);
    site.ok("admin", &route("reject"), &json!({"receipts": [receive(&site, "admin")["jobs"][0]["receipt"]]}));
    site.await_problem("letters-waiting", "a node of metadata version 13");
    assert_eq!(site.ask("admin", "GET /v1/topics/dlq.queue.workers", &Value::Null).0, 404);

    site.0.stop();
    site.0.start(&file(14));
    let update = FeatureUpdateKey::default().with_feature("millrace.metadata.version".into());
    let request = UpdateFeaturesRequest::default().with_feature_updates(vec![update.with_max_version_level(14)]);
    until(|| wire::ask(&site.0.address("kafka"), &request).unwrap().error_code, |code| *code == 0);
    site.await_text("/v1/dead-letters", "dlq.queue.workers");
    site.await_numbers("dlq.queue.workers", &[1]);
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
