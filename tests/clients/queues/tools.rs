//! Kafka's tools for share groups, and the takeover of Kafka's.

use super::jobs::lag;
use super::*;
use millrace_tests::application::Application;
use millrace_tests::broker::Kind;
use millrace_tests::patience::{PATIENCE, until};
use millrace_tests::queue::{ACCEPT, REJECT, RELEASE};
use millrace_tests::tools;

/// Runs a tool. Returns the words of its output with one space between them.
fn tool(broker: &Broker, class: &str, line: &str) -> String {
    let mut command = tools::java().tool(&format!("org.apache.kafka.tools.{class}"));
    let printed = tools::stdout(command.args(["--bootstrap-server", &broker.bootstrap()]).args(line.split(' ')));
    printed.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[needs(java)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn kafkas_tools_read_describe_reset_and_delete_a_share_group() {
    if skipped_on_several_nodes("one node must lead the partition") {
        return;
    }
    let (broker, dir) = (Broker::with(options()), tempfile::tempdir().unwrap());
    create(&broker.bootstrap(), (TOPIC, 1), GROUP, &[]);
    produce(&broker, 0..3);
    let groups = |line: &str, text: &str| {
        let printed = tool(&broker, "consumer.group.ShareGroupCommand", line);
        assert!(printed.contains(text), "{line}: {printed}");
    };
    assert_eq!(
        tool(&broker, "consumer.ConsoleShareConsumer", "--topic jobs --group workers --max-messages 3"),
        "0 1 2"
    );
    produce(&broker, 3..5);
    until(|| lag(&broker.bootstrap(), GROUP, 1), |lag| *lag == Some(2));
    groups("--list --state", "workers Empty");
    groups("--describe --group workers", "START-OFFSET LAG workers jobs 0 3 2");
    groups("--reset-offsets --group workers --topic jobs --to-earliest --execute", "workers jobs 0 0");

    let mut command = tools::java().application("org.apache.kafka.tools.VerifiableShareConsumer");
    command.args(["--bootstrap-server", &broker.bootstrap()]);
    command.args("--topic jobs --group-id workers --acknowledgement-mode sync".split(' '));
    let mut consumer = Application::start("VerifiableShareConsumer", dir.path(), command);
    let acknowledged = |log: String| {
        let events = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let events = events.filter(|event| event["name"] == "offsets_acknowledged" && event["success"] == true);
        events.map(|event| event["count"].as_i64().unwrap()).sum::<i64>()
    };
    consumer
        .wait("the records are read again", PATIENCE, || lag(&broker.bootstrap(), GROUP, 1).filter(|lag| *lag == 0));
    until(|| acknowledged(consumer.log()), |count| *count == 5);
    groups("--describe --group workers --members", " 1 jobs:0");
    consumer.stop();
    groups("--delete-offsets --group workers --topic jobs", "jobs Successful");
    groups("--delete --group workers", "was successful");
    assert_eq!(tool(&broker, "consumer.group.ShareGroupCommand", "--list"), "");
}

#[needs(java)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_share_group_of_kafka_continues_after_a_takeover() {
    if skipped_on_several_nodes("one node takes over a directory of Kafka") {
        return;
    }
    let mut broker = Broker::of(Kind::Kafka, options());
    create(&broker.bootstrap(), (TOPIC, 1), GROUP, &[("share.delivery.count.limit", "2")]);
    produce(&broker, 0..10);
    let mut worker = join(&broker);
    worker.take(8);
    worker.acknowledge(&[(0, 1, &[ACCEPT]), (3, 5, &[RELEASE, REJECT, ACCEPT]), (7, 7, &[ACCEPT])]).unwrap();
    broker.kill();
    broker.hand_over(&[]);
    broker.restart();
    let described = done(&broker, &["group", "describe", GROUP], "");
    assert!(described.contains("protocol share, 1 member"), "{described}");
    let mut worker = join(&broker);
    assert_eq!(deliveries(&worker.take(5)), [(2, 1), (3, 2), (6, 1), (8, 1), (9, 1)]);
    worker.acknowledge(&[(2, 3, &[ACCEPT, RELEASE]), (6, 6, &[ACCEPT]), (8, 9, &[ACCEPT])]).unwrap();
    broker.kill();
    broker.restart();
    assert_eq!(counts(&broker, GROUP), [0, 0, 0, 1], "the group has kept its limit of deliveries");
}
