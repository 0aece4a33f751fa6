//! The audit log: its lines, its topic and the command that shows it.

use std::process::{Command, Output};

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::create_topics_request::CreatableTopic;
use millrace_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use millrace_protocol::messages::{
    CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, MetadataRequest, TopicName,
};
use millrace_tests::node::Node;
use millrace_tests::{broker, patience, wire};

const TOPIC: &str = "__millrace_audit";
const PLAIN: &str = "listen = \"127.0.0.1:<kafka>\"\n[config]\n";

fn millrace(node: &Node, arguments: &str) -> Output {
    let mut command = Command::new(broker::millrace());
    command.args(arguments.split(' ')).args(["--broker", &node.address("http")]).output().unwrap()
}

fn create(node: &Node, name: &'static str) -> i16 {
    let topic = CreatableTopic::default().with_name(TopicName(name.into())).with_num_partitions(1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic.with_replication_factor(1)]);
    wire::ask(&node.address("kafka"), &request).unwrap().topics[0].error_code
}

#[test]
fn a_node_without_security_records_nothing_and_no_client_creates_the_topic() {
    let mut node = Node::with(PLAIN);
    assert_eq!((create(&node, "orders"), create(&node, TOPIC)), (0, ErrorCode::InvalidRequest.code()));
    assert!(!millrace(&node, &format!("produce {TOPIC} forged")).status.success());
    node.stop();
    assert!(!node.log().contains("audit"), "{}", node.log());
    node.start(PLAIN);
    let topics = wire::ask(&node.address("kafka"), &MetadataRequest::default().with_topics(None)).unwrap().topics;
    assert_eq!(Vec::from_iter(topics.iter().map(|topic| topic.name.as_ref().unwrap().as_str())), ["orders"]);
    let error = String::from_utf8(millrace(&node, "audit").stderr).unwrap();
    assert!(error.contains("audit.enable=true"), "{error}");
}

#[test]
fn a_change_is_in_the_log_and_in_a_topic_that_no_client_can_alter() {
    let file = format!("{PLAIN}\"audit.enable\" = true");
    let mut node = Node::with(&file);
    let apply = |node: &Node, name: &str| {
        let topics = node.dir().join(name);
        std::fs::create_dir(&topics).unwrap();
        std::fs::write(topics.join("topic.toml"), format!("[topic]\nname = \"{name}\"\n")).unwrap();
        assert!(millrace(node, &format!("apply {}", topics.display())).status.success());
    };
    let shown = |node: &Node, arguments: &str| String::from_utf8(millrace(node, arguments).stdout).unwrap();
    apply(&node, "orders");
    let text = patience::until(|| shown(&node, "audit --principal ANONYMOUS"), |text| text.contains("orders"));
    assert!(text.contains("Z node 1 change       User:ANONYMOUS from 127.0.0.1 apply "), "{text}");
    let line = r#"millrace_audit: change principal="User:ANONYMOUS" host=127.0.0.1 action="apply" "#;
    assert!(node.log().contains(line), "{}", node.log());
    assert_eq!(shown(&node, "audit --event login,refusal") + &shown(&node, "audit --principal alice"), "");

    assert!(!millrace(&node, &format!("produce {TOPIC} forged")).status.success());
    let (address, name) = (node.address("kafka"), TopicName(TOPIC.into()));
    let all = DeleteRecordsTopic::default().with_partitions(vec![DeleteRecordsPartition::default().with_offset(-1)]);
    let request = DeleteRecordsRequest::default().with_topics(vec![all.with_name(name.clone())]);
    let code = wire::ask(&address, &request).unwrap().topics[0].partitions[0].error_code;
    assert_eq!(code, ErrorCode::InvalidTopicException.code());
    let topic = millrace_protocol::messages::delete_topics_request::DeleteTopicState::default().with_name(Some(name));
    let request = DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(50_000);
    assert_eq!(wire::ask(&address, &request).unwrap().responses[0].error_code, ErrorCode::PolicyViolation.code());

    // A node that stops stores its last events first.
    apply(&node, "payments");
    node.stop();
    node.start(&file);
    let text = patience::until(|| shown(&node, "audit --json --last 1 --principal ANONYMOUS"), |text| !text.is_empty());
    let record: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert!(record["event"] == "change" && record["subject"].as_str().unwrap().contains("payments"), "{record}");
}
