//! Clusters and topics that come back from the bucket.

use super::*;
use crate::admin::{done, done_json};
use millrace_tests::queue::{ACCEPT, Worker};

/// Restores the cluster of a bucket on a new node, and starts it.
pub(super) fn restore(store: &Store, mode: &str) -> Node {
    let mut node = Node::new();
    let (succeeded, said) = offline(node.dir(), &store.file(), &format!("restore {mode}"));
    assert!(succeeded, "{said}");
    node.start(&store.file());
    node
}

#[test]
fn a_lost_cluster_comes_back_with_its_groups_queues_users_acls_schemas_and_the_state_of_its_plugin() {
    let store = Store::new();
    let old = store.start(&[&format!("{TIERED}[[queue]]\ngroup = 'workers'\n{DEDUPE}"), UNIQUE]);
    let port = http(&old);
    tier(&old, &records(0..100));
    produce(&old, &records(100..110));
    expect_records(&old, "unique", 0, &records(0..110));
    done(port, "group seek billing --to 42 -t orders");
    let mut worker = Worker::join(&old.address("kafka"), "workers", "orders");
    let jobs = worker.take(10);
    worker.settle(&jobs, ACCEPT).unwrap();
    worker.leave();
    let credentials = ok(port, "POST /v1/credentials", &json!({"password": "alice-password"}))["credentials"].take();
    ok(port, "POST /v1/access", &json!({"add-user": {"name": "alice", "credentials": credentials}}));
    let rule = json!({"principal": "User:alice", "host": "*", "operation": "read", "permission": "allow"});
    let acl = json!({"resource": "topic", "pattern": "literal", "name": "invoices", "rule": rule});
    ok(port, "POST /v1/access", &json!({"add-acls": [acl]}));
    ok(port, "POST /subjects/names/versions", &json!({"schema": "\"string\""}));
    let kept = ["/v1/users", "/v1/acls", "/subjects/names/versions/1"];
    let before = kept.map(|path| get(port, path));
    wait_for_point(&old);
    drop(old);

    let mut new = Node::new();
    assert!(offline(new.dir(), &store.file(), "restore --take-over").0);
    assert!(new.refusal(&store.file()).contains("the restored cluster has ACLs, but this node has no authorizer"));
    new.start(&format!("{}\n[security]\nacls = 'off'\n", store.file()));
    assert_eq!(kept.map(|path| get(http(&new), path)), before);
    expect_records(&new, "orders", 0, &records(0..110));
    assert_eq!(done_json(http(&new), "group describe billing")["positions"][0]["committed_offset"], 42);
    assert_eq!(Worker::join(&new.address("kafka"), "workers", "orders").take(1)[0].offset, 10);
    // Without its state, the plugin would copy the first ten again.
    produce(&new, &records(100..120));
    expect_records(&new, "unique", 0, &records(0..120));
    wait_for_point(&new);
    let plugins = fs::read_dir(store.path("volume/objects/plugins")).unwrap().count();
    assert!((1..=2).contains(&plugins), "only the built-in plugin that is in use is backed up: {plugins}");
}

#[test]
fn a_restored_cluster_with_passwords_does_not_start_without_a_login() {
    let store = Store::new();
    let mut old = store.start(&["[user]\nname = 'shop'\npassword = '${env:PATH}'"]);
    wait_for_point(&old);
    old.stop();

    let mut new = Node::new();
    assert!(offline(new.dir(), &store.file(), "restore --take-over").0);
    assert!(new.refusal(&store.file()).contains("the restored cluster has passwords, but this node has no login"));
    new.start(&format!("{}\n[security]\ntrusted-network = true\n", store.file()));
}

#[test]
fn a_query_continues_with_its_state_in_a_restored_cluster() {
    let store = Store::new();
    let old = store.start(&[PLAIN, "[topic]\nname = 'total'\nquery = 'SELECT count(*) AS n FROM orders'"]);
    let await_count = |node: &Node, count: &str| {
        until(|| crate::admin::run(http(node), "lookup total").1, |said| said.contains(&format!("{{\"n\":{count}}}")))
    };
    await_count(&old, "0");
    produce(&old, &records(0..10));
    await_count(&old, "10");
    wait_for_point(&old);
    drop(old);
    let new = restore(&store, "--take-over");
    produce(&new, &records(10..15));
    await_count(&new, "15");
}

#[test]
fn an_orderly_stop_makes_a_last_restore_point() {
    let store = Store::new();
    let mut old = Node::with(&store.file().replace("'100ms'", "'1h'").replace("'200ms'", "'1h'"));
    until(|| status(&old), |it| it["last_point"].is_object());
    apply(&old, &[PLAIN]);
    produce(&old, &records(0..10));
    old.stop();
    expect_records(&restore(&store, "--take-over"), "orders", 0, &records(0..10));
}

#[test]
fn a_copy_serves_the_records_and_leaves_the_original_alone() {
    let store = Store::new();
    let original = store.start(&[TIERED]);
    tier(&original, &records(0..100));
    wait_for_point(&original);
    let copy = restore(&store, "--copy");
    produce(&copy, &records(500..510));
    expect_records(&copy, "orders", 0, &[records(0..100), records(500..510)].concat());
    tier(&original, &records(100..110));
    wait_for_point(&original);
    expect_records(&original, "orders", 0, &records(0..110));
    assert_eq!([&original, &copy].map(|node| status(node)["state"].take()), ["owner", "copy"]);
    assert_eq!(metric(&copy, "millrace_bucket_requests_total{operation=\"put\"}"), 0);
    expect_problems(&copy, &[]);
}

#[test]
fn a_copy_pauses_the_plugins_that_can_call_other_systems() {
    let store = Store::new();
    let original = store.start(&[UNIQUE]);
    let calling = format!("{PLAIN}{DEDUPE}network = ['{}']\n", original.address("http"));
    apply(&original, &[&calling, &format!("[topic]\nname = 'local'\npartitions = 1\n{DEDUPE}")]);
    wait_for_point(&original);
    let paused = |node: &Node, topic: &str| get(http(node), &format!("/v1/topics/{topic}"))["info"]["paused"].take();

    let copy = restore(&store, "--copy");
    assert_eq!(paused(&copy, "orders"), json!(["dedupe"]));
    assert!(paused(&copy, "local")[0].is_null());
    produce(&copy, &records(0..10));
    done(http(&copy), "plugin resume orders");
    expect_records(&copy, "unique", 0, &records(0..10));
    drop(original);
    assert!(paused(&restore(&store, "--take-over"), "orders")[0].is_null());
}

#[test]
fn the_old_cluster_is_fenced_by_a_take_over_and_keeps_serving() {
    let store = Store::new();
    let mut old = store.start(&[PLAIN]);
    produce(&old, &records(0..10));
    wait_for_point(&old);
    let new = restore(&store, "--take-over");
    produce(&old, &records(500..510));
    expect_problems(&old, &["bucket-fenced"]);
    old.stop();
    old.start(&store.file());
    assert_eq!(status(&old)["state"], "fenced");
    expect_records(&old, "orders", 10, &records(500..510));

    produce(&new, &records(10..20));
    wait_for_point(&new);
    drop(new);
    expect_records(&restore(&store, "--copy"), "orders", 0, &records(0..20));
}

#[test]
fn a_deleted_topic_comes_back_under_another_name() {
    let store = Store::new();
    let node = store.start(&[TIERED]);
    tier(&node, &records(0..100));
    produce(&node, &records(100..110));
    wait_for_point(&node);
    assert!(crate::admin::run(http(&node), "restore --topic orders --as saved").2.contains("orders was not deleted"));
    done(http(&node), "topic delete orders");
    wait_for_point(&node);
    assert!(done(http(&node), "restore --topic orders --as saved").contains("restored saved"));
    // This command does not wait for a leader.
    assert_eq!(done(http(&node), "consume saved --values").matches("number").count(), 110);
    expect_records(&node, "saved", 0, &records(0..110));
}

#[test]
fn no_topic_is_restored_under_a_name_that_a_file_of_the_node_reserves() {
    let store = Store::new();
    fs::create_dir(store.path("files")).unwrap();
    let view = "[topic]\nname = 'masked'\nkind = 'view'\nof = 'orders'";
    fs::write(store.path("files/masked.toml"), view).unwrap();
    let node = Node::with(&format!("reserve-topics = '{}'\n{}", store.path("files").display(), store.file()));
    let (_, _, refusal) = crate::admin::run(http(&node), "restore --topic orders --as masked");
    assert!(refusal.contains("masked must come from its file"), "{refusal}");
}

#[test]
fn a_cluster_without_history_moves_to_an_empty_bucket() {
    let (first, second) = (Store::new(), Store::new());
    let mut node = first.start(&[PLAIN]);
    produce(&node, &records(0..100));
    until(|| partition(&node), |it| it["remote_bytes"].as_u64() > Some(0));
    node.stop();
    node.start(&second.file());
    until(|| status(&node), |it| it["url"].as_str().unwrap().contains(second.0.path().to_str().unwrap()));
    wait_for_point(&node);
    expect_problems(&node, &[]);
    drop((node, first));
    expect_records(&restore(&second, "--take-over"), "orders", 0, &records(0..100));
}
