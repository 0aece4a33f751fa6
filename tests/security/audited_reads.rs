//! The audit of permitted reads.

use std::collections::BTreeSet;

use millrace_protocol::ErrorCode::InvalidRequest;
use millrace_tests::node::Node;
use millrace_tests::patience::until;
use millrace_tests::queue::Worker;
use serde_json::{Value, json};

use crate::frozen;
use crate::internal_topics::{BROKER, set_config};
use crate::site::{Site, node_file};

const KEY: &str = "audit.read.topics";
const PATIENTS: &str = "[topic]\nname = 'patients'\n[[queue]]\ngroup = 'workers'\n\
    [[plugin]]\nuse = 'dedupe'\nstage = 'follow'\noutputs = ['other']\nstate = '1MiB'\nconfig = { within = '1h', by = 'value' }";
const VIEW: &str = "[topic]\nname = 'masked'\nkind = 'view'\nof = 'patients'\n\
    [[plugin]]\nuse = 'mask-fields'\nstage = 'fetch'\nconfig.fields = ['email']\nlimits.time = '5s'";

/// Returns the records of the reads.
fn reads(site: &Site) -> Vec<Value> {
    let (_, page) = site.ask("admin", "GET /v1/topics/__millrace_audit/records?partition=5", &Value::Null);
    let parsed = |record: &Value| serde_json::from_str(record["value"]["text"].as_str().unwrap()).unwrap();
    page["records"].as_array().into_iter().flatten().map(parsed).collect()
}

fn line(read: &Value) -> String {
    Vec::from_iter(["principal", "action", "subject", "source"].iter().filter_map(|it| read[it].as_str())).join(" ")
}

#[test]
fn every_way_to_the_records_of_a_chosen_topic_is_recorded() {
    let config = "'share.coordinator.state.topic.num.partitions' = 1";
    let site = Site(Node::with(&(node_file("", ";User:alice;User:bob;User:eve") + config)));
    site.apply("admin", &[PATIENTS, VIEW, "[topic]\nname = 'other'"]);
    site.post("patients", 1);
    site.await_numbers("other", &[1]);
    site.get("admin", "/v1/topics/patients/records");
    assert_eq!(set_config(&site, (BROKER, ""), KEY, "pat.*|x"), InvalidRequest.code());
    assert_eq!(set_config(&site, (BROKER, ""), KEY, "absent, pat*"), 0);

    for topic in ["other", "patients", "masked", "__state.patients.dedupe"] {
        site.numbers(topic).unwrap();
    }
    Worker::join(&site.0.address("kafka"), "workers", "patients").take(1);
    site.get("alice", "/v1/topics/patients/records?where=number%3D%3D1");
    site.get("bob", "/v1/topics/masked/records?stream=true");
    site.get("eve", "/v1/topics/patients/records/0/0");
    site.get("eve", "/v1/topics/patients/refusals");
    site.get("eve", "/v1/topics/patients/plugins/dedupe/state");
    let expected = [
        "User:ANONYMOUS Fetch Topic:patients",
        "User:ANONYMOUS Fetch Topic:masked patients",
        "User:ANONYMOUS Fetch Topic:__state.patients.dedupe patients",
        "User:ANONYMOUS ShareFetch Topic:patients",
        "User:alice Fetch Topic:patients",
        "User:bob Fetch Topic:masked patients",
        "User:eve Fetch Topic:patients",
        "User:eve refusals Topic:patients",
        "User:eve state Topic:patients",
    ];
    let found = until(|| BTreeSet::from_iter(reads(&site).iter().map(line)), |it| it.contains(expected[8]));
    assert_eq!(found, expected.map(str::to_owned).into());
}

#[test]
fn an_audit_topic_without_a_partition_for_reads_gets_one() {
    let mut site = frozen::continue_with_archive();
    site.0.stop();
    site.0.start(&format!("{}'{KEY}' = 'avro'", frozen::NODE));
    site.get("bob", "/v1/topics/public-avro/records");
    until(|| Vec::from_iter(reads(&site).iter().map(line)), |it| *it == ["User:bob Fetch Topic:public-avro avro"]);
}

#[test]
fn repeated_reads_are_counted_and_the_administrator_of_a_topic_cannot_end_that() {
    let file = node_file("", "") + "'audit.window.ms' = 3600000\n'audit.read.topics' = 'patients'";
    let mut site = Site(Node::with(&file));
    site.create(&["patients"]);
    site.grant("alice", &["all topic *"]);
    let (status, _) = site.ask("alice", "POST /v1/topics/patients/configs", &json!({"set": {KEY: ""}}));
    assert_eq!(status, 400);
    site.ok("alice", "DELETE /v1/topics/patients", &Value::Null);
    site.apply("alice", &["[topic]\nname = 'patients'"]);
    site.post("patients", 1);
    (0..50).for_each(|_| site.await_numbers("patients", &[1]));
    site.0.stop();
    site.0.start(&file);
    let counts = until(|| Vec::from_iter(reads(&site).iter().map(|it| it["count"].clone())), |it| it.len() > 1);
    assert_eq!(counts, [1, 49]);
}

#[test]
fn queries_joins_and_tables_name_the_topics_that_they_read_and_their_statements() {
    let site = Site::start();
    site.grant("bob", &["all topic bob-*", "read topic patients"]);
    site.apply("admin", &["[topic]\nname = 'patients'\nconfig = { 'cleanup.policy' = 'compact' }"]);
    let enrich = "[[plugin]]\nuse = 'enrich'\ntable.topic = 'patients'\nconfig = { field = 'number', into = 'patient' }\n\
        limits.time = '5s'\non-fault = 'pass'";
    site.apply(
        "bob",
        &[
            "[topic]\nname = 'bob-copy'\nquery = 'SELECT * FROM patients'",
            &format!("[topic]\nname = 'bob-in'\n{enrich}\nstage = 'produce'"),
            &format!("[topic]\nname = 'bob-view'\nkind = 'view'\nof = 'bob-in'\n{enrich}\nstage = 'fetch'"),
            "[topic]\nname = 'bob-left'\n[[plugin]]\nuse = 'join'\nstage = 'follow'\ninputs = ['patients']\n\
             outputs = ['bob-out']\nstate = '1MiB'\nconfig = { within = '1h' }",
            "[topic]\nname = 'bob-out'",
        ],
    );
    let changes = "/v1/topics/__millrace_audit/records?partition=0";
    site.await_text(changes, r#"\"bob-copy\",\"reads\":[\"patients\"],\"statement\":\"SELECT * FROM patients\""#);
    site.await_text(changes, r#"\"bob-view\",\"reads\":[\"bob-in\",\"patients\"]"#);

    // What was defined before the topic is listed must appear, too.
    assert_eq!(set_config(&site, (BROKER, ""), KEY, "patients"), 0);
    site.produce("admin", "patients", r#"{"number": 1}"#, "");
    until(|| site.produce("admin", "bob-in", r#"{"number": 1}"#, "").0, |status| *status == 200);
    site.get("bob", "/v1/topics/bob-view/records");
    let sql = format!("SELECT * FROM patients\nWHERE name = 'Ada' AND password = 'hunter2' -- {}", "x".repeat(9000));
    site.ok("bob", "POST /v1/sql", &json!({"query": sql}));
    let expected = [
        "User:bob query Topic:bob-copy patients",
        "User:bob plugin Topic:bob-in patients",
        "User:bob plugin Topic:bob-left patients",
        "User:bob Fetch Topic:bob-view patients",
        "User:bob sql Topic:patients",
    ];
    let found = until(|| reads(&site), |all| expected.iter().all(|wanted| all.iter().any(|it| line(it) == *wanted)));
    let statement = found.iter().find_map(|it| it["statement"].as_str()).unwrap();
    assert!(statement.starts_with("SELECT * FROM patients\nWHERE name = 'Ada' AND password = (hidden) -- x"));
    assert!(statement.len() < 8300 && statement.ends_with("more bytes)"), "{statement}");
}
