//! Administration of a cluster of three nodes: plugins, elections and the state of the nodes, with the `millrace`
//! commands and Kafka's tools.

use crate::cluster::{create_with, metadata};
use millrace_protocol::messages::metadata_request::MetadataRequestTopic;
use millrace_protocol::messages::metadata_response::MetadataResponsePartition;
use millrace_protocol::messages::{MetadataRequest, TopicName, UnregisterControllerRequest};
use millrace_protocol::{ErrorCode, StrBytes};
use millrace_tests::broker::{millrace, skipped_on_kafka};
use millrace_tests::client::{Client, Commands as _, Library};
use millrace_tests::cluster::Cluster;
use millrace_tests::guests::guest;
use millrace_tests::patience::{PATIENCE, until};
use millrace_tests::record::Record;
use millrace_tests::wire::ask;
use millrace_tests::{rest, session, tools};
use rustix::process::Signal;
use serde_json::Value;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

const TOPIC: &str = "loud";
const PARTITIONS: i32 = 3;
const TOPIC_FILE: &str = r#"[topic]
name = "loud"
partitions = 3
replication-factor = 3
[[plugin]]
use = "dynamic@1"
stage = "produce"
limits = { time = "1s" }
"#;

/// Runs a `millrace` command with a node of the cluster. Returns its output.
pub fn run(cluster: &Cluster, node: usize, arguments: &[&str]) -> String {
    let mut command = Command::new(millrace());
    command.env("MILLRACE_BROKER", format!("127.0.0.1:{}", cluster.http(node))).args(arguments);
    tools::stdout(&mut command)
}

/// Runs one of Kafka's tools with the whole cluster. Returns its output.
pub fn tool(cluster: &Cluster, class: &str, arguments: &[&str]) -> String {
    let mut command = tools::java().tool(&format!("org.apache.kafka.tools.{class}"));
    tools::stdout(command.args(["--bootstrap-server", &cluster.bootstrap()]).args(arguments))
}

/// Pushes the plugin to one node, and applies the topic file on another.
fn push_and_apply(cluster: &Cluster, dir: &Path, [pushed, applied]: [usize; 2], text: &str) {
    let (component, file) = (dir.join("dynamic.wasm"), dir.join("loud.toml"));
    std::fs::write(&component, guest("dynamic")).expect("the component can be written");
    std::fs::write(&file, text).expect("the topic file can be written");
    run(cluster, pushed, &["plugin", "push", component.to_str().expect("UTF-8"), "--version", "1.0.0"]);
    run(cluster, applied, &["apply", file.to_str().expect("UTF-8")]);
}

#[test]
fn all_brokers_begin_to_compile_a_component_when_it_is_uploaded() {
    if skipped_on_kafka("Kafka has no plugins") {
        return;
    }
    let (cluster, dir) = (Cluster::start(), tempfile::tempdir().expect("a directory"));
    let file = dir.path().join("loud.toml");
    std::fs::write(dir.path().join("dynamic.wasm"), guest("dynamic")).expect("the component can be written");
    std::fs::write(&file, TOPIC_FILE.replace("use = \"dynamic@1\"", "path = \"dynamic.wasm\"")).expect("a file");
    // A plan uploads the component, and asks no other node for anything.
    run(&cluster, 1, &["plan", file.to_str().expect("UTF-8")]);
    for node in [2, 3] {
        until(|| cluster.log(node), |log| log.contains("fetched the component of a plugin"));
    }
}

/// Produces one record to each partition, and checks that the plugin has changed it.
fn produce_to_all(client: &mut dyn Client, word: &str) {
    let value = format!("upper {word}");
    let records: Vec<_> =
        (0..PARTITIONS).map(|partition| Record::new(None, Some(value.as_bytes()), 1).on(partition)).collect();
    for ack in client.produce(TOPIC, "none", &records) {
        let (partition, offset) = ack.expect("the record is stored");
        let stored = client.consume(TOPIC, partition, offset, 1);
        assert_eq!(stored[0].record.value.as_deref(), Some(value.to_uppercase().as_bytes()), "partition {partition}");
    }
}

fn leaders(cluster: &Cluster, node: usize) -> Vec<Value> {
    let topics: Value =
        serde_json::from_str(&run(cluster, node, &["topic", "describe", TOPIC, "--json"])).expect("JSON");
    topics["partitions"].as_array().expect("partitions").iter().map(|partition| partition["leader"].clone()).collect()
}

#[needs(java)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn administrators_use_any_node_and_kafkas_tools_show_all_of_them() {
    if skipped_on_kafka("a cluster of three Kafka brokers is started otherwise") {
        return;
    }
    let mut cluster = Cluster::start();
    assert_eq!(create_with(cluster.address(1), TOPIC, PARTITIONS, 3).expect("it answers"), ErrorCode::None);
    let controllers: Vec<_> = (1..=3).map(|node| metadata(cluster.address(node)).controller_id).collect();
    assert!(controllers.iter().all(|controller| *controller == controllers[0]), "{controllers:?}");

    // Node 3 does not run while the plugin is pushed to node 1 and attached on node 2.
    cluster.stop(3);
    let dir = tempfile::tempdir().expect("a temporary directory");
    push_and_apply(&cluster, dir.path(), [1, 2], TOPIC_FILE);
    // The client would report that it cannot connect to node 3.
    let running = [1, 2].map(|node| cluster.address(node).to_owned()).join(",");
    let mut client = session::open(Library::Librdkafka, &running);
    produce_to_all(&mut *client, "without node 3");

    cluster.spawn(3);
    cluster.wait_for_brokers(3, 3);
    cluster.wait_until_in_sync();
    let elected = tool(&cluster, "LeaderElectionCommand", &["--election-type", "preferred", "--all-topic-partitions"]);
    assert!(elected.contains("Successfully completed leader election (PREFERRED) for partitions loud-"), "{elected}");
    let leaders = leaders(&cluster, 1);
    assert!(leaders.contains(&3.into()), "node 3 leads its partition again: {leaders:?}");
    produce_to_all(&mut *client, "on every node");

    drop(client);
    check_quorum(&cluster);
    check_log_dirs(&cluster);
    check_unclean_election(&mut cluster);
    check_removal(&mut cluster);
}

#[needs(java)]
#[test]
fn nodes_can_be_only_a_controller_or_only_a_broker() {
    if skipped_on_kafka("a cluster of Kafka nodes is started otherwise") {
        return;
    }
    let mut cluster = Cluster::start_as([&["controller"], &["controller", "broker"], &["broker"]]);
    assert!(TcpStream::connect(cluster.address(1)).is_err(), "node 1 serves no Kafka clients");
    assert_eq!(create_with(cluster.address(3), TOPIC, PARTITIONS, 2).expect("it answers"), ErrorCode::None);
    // Node 1 has no partitions, but accepts plugins and topic files for the nodes that have some.
    let dir = tempfile::tempdir().expect("a temporary directory");
    push_and_apply(&cluster, dir.path(), [1, 1], &TOPIC_FILE.replace("factor = 3", "factor = 2"));
    let brokers = [2, 3].map(|node| cluster.address(node).to_owned()).join(",");
    let mut client = session::open(Library::Librdkafka, &brokers);
    produce_to_all(&mut *client, "with two brokers");
    let leaders = leaders(&cluster, 3);
    assert!(leaders.contains(&2.into()) && leaders.contains(&3.into()), "{leaders:?}");
    check_refusals(&cluster, &mut *client);
    let status = tool(&cluster, "MetadataQuorumCommand", &["describe", "--replication"]);
    let observer = status.lines().find(|line| line.starts_with('3')).unwrap_or_else(|| panic!("{status}"));
    assert!(observer.trim_end().ends_with("Observer"), "{status}");
    cluster.kill(3);
    let answer = refusals(&cluster);
    assert!(answer["unanswered"][0]["id"] == 3 && !answer["refusals"].as_array().unwrap().is_empty(), "{answer}");
}

fn check_quorum(cluster: &Cluster) {
    let status = tool(cluster, "MetadataQuorumCommand", &["describe", "--status"]);
    let field = |name: &str| {
        let line =
            status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_else(|| panic!("{name}: {status}"));
        line.trim().to_owned()
    };
    assert_eq!(field("LeaderId:"), metadata(cluster.address(2)).controller_id.0.to_string());
    assert!(field("HighWatermark:").parse::<i64>().expect("a number") > 0, "{status}");
    assert!(field("LeaderEpoch:").parse::<i64>().expect("a number") > 0, "{status}");
    let voters = field("CurrentVoters:");
    assert!([1, 2, 3].iter().all(|id| voters.contains(&format!("{{\"id\": {id}, \"directoryId\": \""))), "{voters}");
    assert_eq!(voters.matches("CONTROLLER://127.0.0.1:").count(), 3, "{voters}");
    assert_eq!(field("CurrentObservers:"), "[]");

    // A follower that has all records has no lag. The log may grow while the tool runs.
    let deadline = Instant::now() + PATIENCE;
    loop {
        let table = tool(cluster, "MetadataQuorumCommand", &["describe", "--replication"]);
        let rows: Vec<Vec<&str>> = table.lines().skip(1).map(|line| line.split_whitespace().collect()).collect();
        let is_right = |row: &Vec<&str>| {
            let [_node, directory, end, lag, heard, caught_up, status] = row[..] else { panic!("{table}") };
            let times = [heard, caught_up].map(|time| time.parse::<i64>().expect("a time"));
            let is_recent = times.iter().all(|time| *time > 1_600_000_000_000);
            let is_member = directory.len() == 22 && matches!(status, "Leader" | "Follower");
            is_member && is_recent && lag == "0" && end.parse::<i64>().expect("an offset") > 0
        };
        if rows.len() == 3 && rows.iter().all(is_right) {
            return;
        }
        assert!(Instant::now() < deadline, "{table}");
    }
}

fn check_log_dirs(cluster: &Cluster) {
    let arguments = ["--describe", "--broker-list", "1,2,3", "--topic-list", TOPIC];
    let described = tool(cluster, "LogDirsCommand", &arguments);
    let json = described.lines().find(|line| line.starts_with('{')).unwrap_or_else(|| panic!("{described}"));
    let json: Value = serde_json::from_str(json).expect("JSON");
    let brokers = json["brokers"].as_array().expect("brokers");
    assert_eq!(brokers.len(), 3, "{json}");
    for broker in brokers {
        let partitions = broker["logDirs"][0]["partitions"].as_array().expect("partitions");
        assert_eq!(partitions.len(), 3, "{json}");
        assert!(partitions.iter().all(|it| it["size"].as_i64() > Some(0) && it["offsetLag"] == 0), "{json}");
    }
}

/// Returns the refusals of the topic, as node 1 shows them.
fn refusals(cluster: &Cluster) -> Value {
    serde_json::from_str(&run(cluster, 1, &["plugin", "refusals", TOPIC, "--json"])).expect("JSON")
}

/// Any node shows the refusals of all brokers.
fn check_refusals(cluster: &Cluster, client: &mut dyn Client) {
    for partition in 0..PARTITIONS {
        let refused = client.produce(TOPIC, "none", &[Record::new(None, Some(b"reject too old"), 1).on(partition)]);
        assert!(refused[0].is_err(), "{refused:?}");
    }
    let answer = refusals(cluster);
    let refusals = answer["refusals"].as_array().expect("a list");
    let partitions: Vec<_> = refusals.iter().map(|refusal| refusal["partition"].as_i64()).collect();
    assert_eq!(partitions, [Some(0), Some(1), Some(2)], "in the order of time: {answer}");
}

/// A broker that was removed for good is no longer in the cluster. It can register again.
fn check_removal(cluster: &mut Cluster) {
    let [lost, other] = match cluster.controller() {
        1 => [2, 1],
        controller => [1, controller],
    };
    cluster.spawn_missing();
    cluster.wait_for_brokers(other, 3);
    let id = lost.to_string();
    let remove = || {
        let mut command = tools::java().tool("org.apache.kafka.tools.ClusterTool");
        command.args(["unregister", "--bootstrap-server", cluster.address(other), "--id", &id]);
        command.output().expect("it runs")
    };
    let refused = remove();
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("is running. Stop it before you remove it."),
        "{refused:?}"
    );
    cluster.kill(lost);
    cluster.wait_for_brokers(other, 2);
    let removed = tools::stdout(tools::java().tool("org.apache.kafka.tools.ClusterTool").args([
        "unregister",
        "--bootstrap-server",
        cluster.address(other),
        "--id",
        &id,
    ]));
    assert!(removed.contains(&format!("Broker {id} is no longer registered.")), "{removed}");
    cluster.spawn(lost);
    cluster.wait_for_brokers(other, 3);
}

/// The last in-sync replica is lost, and an administrator lets the other replica lead without it.
fn check_unclean_election(cluster: &mut Cluster) {
    let create = ["topic", "create", "risky", "--partitions", "1", "--replication-factor", "2"];
    run(cluster, 1, &[&create[..], &["--config", "min.insync.replicas=1"]].concat());
    let [leader, follower] = [0, 1].map(|at| {
        let node = partition(cluster, 1).replica_nodes[at].0;
        usize::try_from(node).expect("a node id")
    });
    cluster.kill(follower);
    until(|| partition(cluster, leader).isr_nodes, |in_sync| in_sync.len() <= 1);
    cluster.kill(leader);
    cluster.spawn(follower);
    cluster.wait_for_brokers(follower, 2);
    assert_eq!(partition(cluster, follower).leader_id.0, -1, "only the killed node has all records");
    let wanted = ["--election-type", "unclean", "--topic", "risky", "--partition", "0"];
    let elected = tool(cluster, "LeaderElectionCommand", &wanted);
    assert!(elected.contains("Successfully completed leader election (UNCLEAN) for partitions risky-0"), "{elected}");
    assert_eq!(usize::try_from(partition(cluster, follower).leader_id.0), Ok(follower));
}

/// Returns the partition of the topic `risky`, according to a node.
fn partition(cluster: &Cluster, node: usize) -> MetadataResponsePartition {
    let topic = MetadataRequestTopic::default().with_name(Some(TopicName(StrBytes::from_static_str("risky"))));
    let request = MetadataRequest::default().with_topics(Some(vec![topic]));
    ask(cluster.address(node), &request).expect("the node answers").topics.remove(0).partitions.remove(0)
}

/// Returns the nodes that `millrace cluster status` lists.
fn nodes(cluster: &Cluster, asked: usize) -> Vec<Value> {
    let status: Value = serde_json::from_str(&run(cluster, asked, &["cluster", "status", "--json"])).expect("JSON");
    status["nodes"].as_array().expect("a list").clone()
}

/// Returns what `millrace cluster status` says of a node: its part in the metadata group, and the number of its replicas.
fn state_of(cluster: &Cluster, asked: usize, node: usize) -> (String, u64) {
    let of = &nodes(cluster, asked)[node - 1];
    (of["metadata"].as_str().expect("a word").to_owned(), of["replicas"].as_u64().expect("a number"))
}

#[needs(java)]
#[test]
fn a_broker_is_drained_and_loses_its_vote_and_gets_both_back() {
    if skipped_on_kafka("Kafka does not have the HTTP interface of the millrace commands") {
        return;
    }
    let mut cluster = Cluster::start();
    assert_eq!(create_with(cluster.address(1), "spread", 6, 2).expect("it answers"), ErrorCode::None);
    cluster.wait_until_in_sync();
    let controller = cluster.controller();
    let node = controller % 3 + 1;
    let id = node.to_string();

    run(&cluster, controller, &["cluster", "drain", &id]);
    assert_eq!(nodes(&cluster, controller)[node - 1]["state"], "drained");
    let probe = |path| rest::call(cluster.http(node), "GET", path, None).expect("the node runs");
    until(|| probe("/ready"), |answer| *answer == (503, "drained\n".to_owned()));
    assert_eq!([probe("/readyz").0, probe("/healthz").0], [503, 200]);
    assert_eq!(probe("/in-sync").0, 200, "it has no replica that could be behind");
    let unregister = |id: usize| {
        let request = UnregisterControllerRequest { controller_id: id.try_into().unwrap() };
        ErrorCode::from_code(ask(cluster.address(node), &request).unwrap().error_code).unwrap()
    };
    assert_eq!([node, 77].map(unregister), [ErrorCode::InvalidRequest, ErrorCode::ControllerIdNotRegistered]);
    run(&cluster, node, &["cluster", "remove-voter", &id]);
    until(|| unregister(node), |error| error.is_none());
    assert_eq!(state_of(&cluster, controller, node), ("observer".to_owned(), 0));
    let status = tool(&cluster, "MetadataQuorumCommand", &["describe", "--replication"]);
    let line = status.lines().find(|line| line.trim_start().starts_with(&id)).expect("a line for each node");
    assert!(line.trim_end().ends_with("Observer"), "{status}");

    // Only a fenced broker can be unregistered. This one still has its process.
    cluster.signal(node, Signal::STOP);
    cluster.wait_for_brokers(controller, 2);
    run(&cluster, controller, &["cluster", "unregister", &id]);
    assert_eq!(cluster.end(node, Signal::CONT).code(), Some(4), "systemd must not start it again");
    until(|| nodes(&cluster, controller), |listed| listed.len() <= 2);
    cluster.spawn(node);
    cluster.wait_for_brokers(controller, 3);

    run(&cluster, controller, &["cluster", "add-voter", &id]);
    run(&cluster, node, &["cluster", "rebalance"]);
    assert_eq!(state_of(&cluster, controller, node), ("voter".to_owned(), 4));
    run(&cluster, controller, &["cluster", "status", "--exit-code"]);
    crate::update_voter::check(&mut cluster);
}

#[test]
fn a_node_without_a_majority_says_so_and_refuses_a_push_in_time() {
    if skipped_on_kafka("Kafka does not have the HTTP interface of the millrace commands") {
        return;
    }
    let mut cluster = Cluster::start();
    cluster.kill(2);
    cluster.kill(3);
    until(|| rest::call(cluster.http(1), "GET", "/ready", None).expect("the node runs").0, |status| *status == 503);
    let status: Value = serde_json::from_str(&run(&cluster, 1, &["status", "--json"])).expect("JSON");
    assert_eq!((&status["ready"], &status["controller"]), (&Value::Bool(false), &Value::Null), "{status}");

    let dir = tempfile::tempdir().expect("a temporary directory");
    let component = dir.path().join("dynamic.wasm");
    std::fs::write(&component, guest("dynamic")).expect("the component can be written");
    for arguments in [&["plugin", "push", component.to_str().expect("UTF-8")][..], &["cluster", "status"]] {
        let mut command = Command::new(millrace());
        command.env("MILLRACE_BROKER", format!("127.0.0.1:{}", cluster.http(1))).args(arguments);
        let output = command.output().expect("millrace starts");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains("the cluster has no controller"), "{error}");
    }
}

#[test]
fn a_new_partition_does_not_wait_for_the_fetch_that_is_under_way() {
    if skipped_on_kafka("its followers wait") {
        return;
    }
    let config = ["replica.fetch.wait.max.ms", "replica.lag.time.max.ms"].into_iter().zip(["300000", "900000"]);
    let config = config.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let cluster = Cluster::with_lines(&millrace_tests::broker::Options { config, ..Default::default() }, [""; 3]);
    for topic in ["first", "second"] {
        run(&cluster, 1, &["topic", "create", topic, "--partitions", "3"]);
        run(&cluster, 1, &["produce", topic, "value"]);
    }
}
