//! Kafka's tools operate a cluster of three nodes. Their output must be what they print for Kafka, which `stock-tools.txt` has.
//!
//! `MILLRACE_REFEREE=kafka MILLRACE_BLESS=1` records that file. Ids, addresses, paths, times and sizes are left out of it.

use crate::operate::options;
use millrace_protocol::StrBytes;
use millrace_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use millrace_protocol::messages::{BrokerId, CreateTopicsRequest, MetadataResponse};
use millrace_tests::broker::Kind;
use millrace_tests::client::{Commands as _, Library};
use millrace_tests::cluster::{Cluster, Layout};
use millrace_tests::leash::Leashed;
use millrace_tests::patience::until;
use millrace_tests::record::Record;
use millrace_tests::wire::ask;
use millrace_tests::{paths, session, tools};
use serde_json::json;
use std::fmt::Write as _;

const TOPICS: [(&str, &[i32]); 4] = [("three", &[1, 2, 3]), ("two", &[1, 3]), ("one", &[3]), ("moving", &[1, 2])];
const REASSIGN: &str = "reassign.ReassignPartitionsCommand";

/// A cluster, and what the tools have printed so far.
struct Session {
    cluster: Cluster,
    plan: tempfile::NamedTempFile,
    transcript: String,
}

impl Session {
    /// Runs a tool. `PLAN` stands for the option with the file of a reassignment.
    fn run(&mut self, class: &str, line: &str) {
        self.run_and_keep(class, line, str::to_owned);
    }

    /// Does the same, and keeps only a part of each line of the output.
    fn run_and_keep(&mut self, class: &str, line: &str, part: impl Fn(&str) -> String) {
        let mut command = tools::java().tool(&format!("org.apache.kafka.tools.{class}"));
        let arguments = line.replace("PLAN", &format!("--reassignment-json-file {}", self.plan.path().display()));
        let arguments = arguments.replace("SERVER", &format!("--bootstrap-server {}", self.cluster.address(1)));
        let output = command.args(arguments.split(' ')).output().unwrap();
        writeln!(self.transcript, "$ {class} {line} ({})", output.status).unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        let lines = printed.lines().map(|line| without_details(&part(line))).filter(|line| !line.is_empty());
        lines.for_each(|line| writeln!(self.transcript, "  {line}").unwrap());
    }

    fn plan(&self, replicas: [i32; 2]) {
        let partitions = [json!({"topic": "moving", "partition": 0, "replicas": replicas})];
        std::fs::write(&self.plan, json!({"version": 1, "partitions": partitions}).to_string()).unwrap();
    }

    /// Waits until all nodes know these replicas and this leader of the topic `moving`.
    fn wait(&mut self, replicas: &[i32], leader: i32) {
        let has_them = |response: &MetadataResponse| {
            let topic = response.topics.iter().find(|it| it.name.as_ref().is_some_and(|it| it.as_str() == "moving"));
            let partition = &topic.unwrap().partitions[0];
            partition.replica_nodes.iter().map(|id| id.0).eq(replicas.iter().copied()) && partition.leader_id == leader
        };
        (1..=3).for_each(|node| self.cluster.wait(node, "the replicas", has_them));
    }
}

/// Replaces ids, paths, addresses and large numbers by `#`, and several spaces by one.
fn without_details(line: &str) -> String {
    let is_in_word = |it: char| it.is_ascii_alphanumeric() || "-_/.".contains(it);
    let words = line.split_inclusive(|it| !is_in_word(it)).map(|part| {
        let word = part.trim_end_matches(|it| !is_in_word(it));
        let is_id = word.len() == 22 && word.contains(|it: char| it.is_ascii_uppercase());
        let is_detail = is_id || word.starts_with('/') || word.len() > 2 && word.bytes().all(|it| it.is_ascii_digit());
        if is_detail { part.replace(word, "#") } else { part.to_owned() }
    });
    words.collect::<String>().split_whitespace().collect::<Vec<_>>().join(" ")
}

fn create_topics(cluster: &mut Cluster) {
    let topics = TOPICS.map(|(name, replicas)| {
        let assigned =
            CreatableReplicaAssignment::default().with_broker_ids(replicas.iter().copied().map(BrokerId).collect());
        let topic = CreatableTopic::default().with_name(StrBytes::from_static_str(name).into());
        topic.with_num_partitions(-1).with_replication_factor(-1).with_assignments(vec![assigned])
    });
    let created = ask(cluster.address(1), &CreateTopicsRequest::default().with_topics(topics.into())).unwrap();
    assert!(created.topics.iter().all(|topic| topic.error_code == 0), "{created:?}");
    (1..=3).for_each(|node| cluster.wait(node, "the topics", |it| it.topics.len() >= TOPICS.len()));
    cluster.wait_until_in_sync();
    let mut client = session::open(Library::Librdkafka, &cluster.bootstrap());
    let now = i64::try_from(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    for (topic, _) in TOPICS {
        // A throttle lets the first megabyte pass.
        let records = vec![Record::new(None, Some(&[b'x'; 100_000]), now); if topic == "moving" { 60 } else { 1 }];
        assert!(client.produce(topic, "none", &records).iter().all(Result::is_ok));
    }
}

fn move_and_elect(session: &mut Session) {
    session.plan([1, 3]);
    session.run(REASSIGN, "SERVER PLAN --execute --throttle 1024");
    session.wait(&[1, 3, 2], 1);
    session.run(REASSIGN, "SERVER --list");
    session.run(REASSIGN, "SERVER PLAN --verify");
    session.run(REASSIGN, "SERVER PLAN --cancel");
    session.wait(&[1, 2], 1);
    session.plan([3, 1]);
    session.run(REASSIGN, "SERVER PLAN --execute");
    session.wait(&[3, 1], 1);
    session.run(REASSIGN, "SERVER PLAN --verify");
    for _ in 0..2 {
        session.run("LeaderElectionCommand", "SERVER --election-type preferred --topic moving --partition 0");
        session.wait(&[3, 1], 3);
    }
}

fn describe(session: &mut Session) {
    let names = |line: &str| line.split(':').next().unwrap_or_default().to_owned();
    session.run_and_keep("MetadataQuorumCommand", "SERVER describe --status", names);
    let last_word = |line: &str| line.split_whitespace().last().unwrap_or_default().to_owned();
    session.run_and_keep("MetadataQuorumCommand", "SERVER describe --replication", last_word);
    session.run("ClusterTool", "cluster-id SERVER");
    session.run("ClusterTool", "list-endpoints SERVER");
    // The other features are those of the implementation.
    let of_clients = |line: &str| match ["group.", "transaction."].iter().any(|it| line.contains(it)) {
        true => line.split("Epoch").next().unwrap_or_default().to_owned(),
        false => String::new(),
    };
    session.run_and_keep("FeatureCommand", "SERVER describe", of_clients);
    session.run("LogDirsCommand", "SERVER --describe --broker-list 3 --topic-list one");

    let report = tempfile::NamedTempFile::new().unwrap();
    let mut verify = tools::java().tool("org.apache.kafka.tools.ReplicaVerificationTool");
    verify.args(["--broker-list", &session.cluster.bootstrap(), "--topics-include", "one|two|three"]);
    let _verifying =
        Leashed::spawn(verify.args(["--time", "-2", "--report-interval-ms", "100"]).stdout(report.reopen().unwrap()));
    let has_compared = |line: &str| line.contains("max lag is 0") && line.contains("at offset 1 among 3 partitions");
    until(|| std::fs::read_to_string(&report).unwrap(), |text| text.lines().any(has_compared));
}

fn lose_a_node(session: &mut Session) {
    session.cluster.stop(3);
    session.cluster.retire(3);
    [1, 2].into_iter().for_each(|node| session.cluster.wait_for_brokers(node, 2));
    for filter in ["under-replicated", "at-min-isr", "under-min-isr", "unavailable"] {
        session.run("TopicCommand", &format!("SERVER --describe --topic one|two|three --{filter}-partitions"));
    }
    session.run("ClusterTool", "unregister SERVER --id 3");
}

#[needs(java)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn kafkas_tools_print_what_they_print_for_three_kafka_nodes() {
    let kind = Kind::from_environment();
    let mut cluster = Cluster::launch(&options(), Layout { kind, ..Layout::default() });
    create_topics(&mut cluster);
    let mut session = Session { cluster, plan: tempfile::NamedTempFile::new().unwrap(), transcript: String::new() };
    move_and_elect(&mut session);
    describe(&mut session);
    lose_a_node(&mut session);
    let recorded = paths::root().join("tests/clients/stock-tools.txt");
    if kind == Kind::Kafka && std::env::var_os("MILLRACE_BLESS").is_some() {
        std::fs::write(&recorded, &session.transcript).unwrap();
    }
    assert!(
        session.transcript == std::fs::read_to_string(recorded).unwrap(),
        "the tools printed\n{}",
        session.transcript
    );
}
