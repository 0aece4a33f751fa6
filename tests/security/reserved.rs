//! No client creates a topic to which a file of a node gives plugins.

use std::fs;

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::create_topics_request::CreatableTopic;
use millrace_protocol::messages::metadata_request::MetadataRequestTopic;
use millrace_protocol::messages::{CreateTopicsRequest, MetadataRequest, TopicName};
use millrace_tests::node::Node;
use millrace_tests::{patience, ports, wire};
use serde_json::json;

use crate::site::{Site, files, node_file, send};
use crate::tls::problems;
use crate::users::has;

const LISTEN: &str = "listen = '127.0.0.1:<kafka>'\n";
const MASKED: &str =
    "[topic]\nname = 'payments'\n[[plugin]]\nuse = 'mask-fields'\nstage = 'produce'\nconfig = { fields = ['email'] }\n";
const REFUSED: i16 = ErrorCode::PolicyViolation.code();

fn name(text: &'static str) -> TopicName {
    TopicName(text.into())
}

fn write(node: &Node, file: &str, text: &str) {
    let dir = node.dir().join("files");
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join(file), text).unwrap();
}

/// Returns the error code of CreateTopics.
fn create(node: &Node, topic: &'static str, validate_only: bool) -> i16 {
    let topic = CreatableTopic::default().with_name(name(topic)).with_num_partitions(1).with_replication_factor(1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_validate_only(validate_only);
    wire::ask(&node.address("kafka"), &request).unwrap().topics[0].error_code
}

/// Asks for `payments` as a producer does, and returns true if it exists then.
fn is_created_for_a_producer(node: &Node, control: &'static str) -> bool {
    let topics = ["payments", control].map(|topic| MetadataRequestTopic::default().with_name(Some(name(topic))));
    let request = MetadataRequest::default().with_topics(Some(topics.into())).with_allow_auto_topic_creation(true);
    // One command creates all topics of a request.
    let ask = || wire::ask(&node.address("kafka"), &request).unwrap().topics;
    patience::until(ask, |topics| topics[1].error_code == 0)[0].error_code == 0
}

#[test]
fn a_file_that_is_new_at_a_restart_keeps_its_topic_from_clients_and_connectors_until_it_is_applied() {
    let file = format!("{LISTEN}topics = 'files'");
    let mut node = Node::new();
    write(&node, "first.toml", "[topic]\nname = 'first'");
    node.start(&file);
    node.stop();
    write(&node, "payments.toml", MASKED);
    write(&node, "invalid.toml", "[topic]\nname = 'invalid'\n[[plugn]]\nuse = 'mask-fields'");
    write(&node, "plain.toml", "[topic]\nname = 'plain'");
    // A comment in Latin-1.
    fs::write(node.dir().join("files/latin.toml"), b"# caf\xe9\n[topic]\nname = 'latin'\n[[plugin]]").unwrap();
    node.start(&file);
    assert!(!is_created_for_a_producer(&node, "plain"));
    assert_eq!(["payments", "invalid", "latin"].map(|topic| create(&node, topic, false)), [REFUSED; 3]);
    has(&problems(&node), &["payments.toml gives it plugins", "invalid.toml describes it, and has a mistake"]);

    let input = tempfile::tempdir().unwrap();
    let dir = input.path().canonicalize().unwrap();
    fs::write(dir.join("lines"), "{\"email\": \"ada@example.com\"}\n").unwrap();
    let source =
        json!({"connector.class": "file-source", "file": dir.join("lines"), "topic": "payments", "grants.read": dir});
    assert_eq!(send(&node, "PUT /connectors/in/config", "", &source.to_string()).0, 201);
    let get = |path: &str| send(&node, &format!("GET {path}"), "", "").2;
    patience::until(|| get("/connectors/in/status"), |status| status.contains("must come from its file"));

    assert_eq!(send(&node, "POST /v1/apply", "", &files(&[MASKED]).to_string()).0, 200);
    let records = patience::until(|| get("/v1/topics/payments/records"), |records| records.contains("email"));
    assert!(!records.contains("ada@"), "{records}");
    assert_eq!(create(&node, "payments", false), ErrorCode::TopicAlreadyExists.code());
    patience::until(|| problems(&node), |list| !list.contains("payments.toml"));
}

#[test]
fn no_other_file_creates_a_reserved_topic() {
    let mut node = Node::new();
    write(&node, "payments.toml", MASKED);
    write(&node, "dead.toml", &MASKED.replace("payments", "dlq.jobs"));
    write(&node, "typo.toml", "[topic]\nname = 'typo'\npartitons = 1");
    node.start(&node_file("reserve-topics = 'files'", ""));
    let site = Site(node);
    let queue = "[topic]\nname = 'jobs'\n[[queue]]\ngroup = 'workers'\ndead-letter-topic = 'dlq.jobs'";
    let other_plugin = MASKED.replace("email", "phone");
    for request in [
        files(&["[topic]\nname = 'payments'"]),
        files(&[queue]),
        json!({"files": files(&[&other_plugin])["files"], "attach_only": "payments"}),
        json!({"files": files(&["[topic]\nname = 'typo'"])["files"], "create_only": ["typo"]}),
    ] {
        let (_, answer) = site.ask("admin", "POST /v1/apply", &request);
        assert!(answer.to_string().contains("must come from its file"), "{request}: {answer}");
    }
    site.grant("alice", &["create topic payments", "write topic payments", "read topic payments"]);
    site.lacks("alice", "POST /v1/apply", &files(&[&other_plugin]), "ALTER_CONFIGS");

    // A corrected file need not have reached the node.
    site.apply("admin", &[MASKED, "[topic]\nname = 'typo'\npartitions = 1"]);
}

#[test]
fn a_file_that_appears_on_one_running_node_reserves_its_topic_on_all_until_it_is_removed() {
    let addresses = [(); 2].map(|()| format!("127.0.0.1:{}", ports::free()));
    let file = |id: usize, head: &str| {
        let cluster = format!("[cluster]\nlisten = '{}'\nseeds = ['{}']", addresses[id - 1], addresses[0]);
        format!("node-id = {id}\n{LISTEN}{head}\n{cluster}")
    };
    let other = Node::with(&file(1, ""));
    let mut owner = Node::with(&file(2, "reserve-topics = ['files']"));
    let await_code = |expected: i16| patience::until(|| create(&other, "payments", true), |code| *code == expected);
    write(&owner, "payments.toml", MASKED);
    await_code(REFUSED);
    fs::remove_file(owner.dir().join("files/payments.toml")).unwrap();
    await_code(0);

    write(&owner, "payments.toml", MASKED);
    await_code(REFUSED);
    owner.stop();
    assert!(!is_created_for_a_producer(&other, "control"));
    owner.start(&file(2, ""));
    await_code(0);
}
