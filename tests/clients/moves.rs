//! Kafka's tool moves partitions to other brokers while a producer writes to them.

use crate::cluster::create_with;
use crate::cluster_admin::run;
use millrace_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use millrace_protocol::messages::metadata_request::MetadataRequestTopic;
use millrace_protocol::messages::{AlterPartitionReassignmentsRequest, BrokerId, MetadataRequest, TopicName};
use millrace_protocol::{ErrorCode, StrBytes};
use millrace_tests::broker::{Options, skipped_on_kafka};
use millrace_tests::client::{Client, Commands as _, Library};
use millrace_tests::cluster::Cluster;
use millrace_tests::network::Network;
use millrace_tests::patience::{PATIENCE, until};
use millrace_tests::record::Record;
use millrace_tests::wire::ask;
use millrace_tests::{session, tools};
use serde_json::json;
use std::time::{Duration, Instant};

const TOPIC: &str = "moving";
/// The number of records that are produced to a partition at a time.
const RECORDS: usize = 50;

/// Runs `kafka-reassign-partitions`. Returns its output.
fn reassign(cluster: &Cluster, arguments: &[&str]) -> String {
    let mut command = tools::java().tool("org.apache.kafka.tools.reassign.ReassignPartitionsCommand");
    tools::stdout(command.args(["--bootstrap-server", &cluster.bootstrap()]).args(arguments))
}

/// Returns the replicas and the in-sync replicas of each partition, in the order of the partitions.
fn replicas(cluster: &Cluster, node: usize) -> Vec<[Vec<i32>; 2]> {
    let topic = MetadataRequestTopic::default().with_name(Some(TopicName(StrBytes::from_static_str(TOPIC))));
    let request = MetadataRequest::default().with_topics(Some(vec![topic]));
    let mut partitions = ask(cluster.address(node), &request).expect("the node answers").topics.remove(0).partitions;
    partitions.sort_by_key(|partition| partition.partition_index);
    let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect();
    partitions.iter().map(|partition| [ids(&partition.replica_nodes), ids(&partition.isr_nodes)]).collect()
}

/// Produces records to both partitions.
fn produce(client: &mut dyn Client, round: usize) {
    let numbered = (0..RECORDS).flat_map(|number| [0, 1].map(|partition| (number, partition)));
    let records: Vec<_> = numbered
        .map(|(number, partition)| Record::new(None, Some(format!("{round}/{number}").as_bytes()), 1).on(partition))
        .collect();
    for ack in client.produce(TOPIC, "none", &records) {
        ack.expect("the record is stored");
    }
}

#[needs(java)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn kafkas_tool_moves_partitions_without_an_error_for_their_producer() {
    if skipped_on_kafka("a cluster of three Kafka brokers is started otherwise") {
        return;
    }
    let mut cluster = Cluster::start();
    assert_eq!(create_with(cluster.address(1), TOPIC, 2, 2).expect("it answers"), ErrorCode::None);
    cluster.wait_until_in_sync();
    let mut client = session::open(Library::Librdkafka, &cluster.bootstrap());
    produce(&mut *client, 0);

    // Each partition leaves its leader.
    let before = replicas(&cluster, 1);
    let targets: Vec<Vec<i32>> =
        before.iter().map(|[replicas, _]| (1..=3).rev().filter(|id| *id != replicas[0]).collect()).collect();
    let partitions: Vec<_> = targets
        .iter()
        .enumerate()
        .map(|(partition, replicas)| json!({ "topic": TOPIC, "partition": partition, "replicas": replicas }))
        .collect();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let plan = dir.path().join("moves.json");
    std::fs::write(&plan, json!({ "version": 1, "partitions": partitions }).to_string()).expect("it can be written");
    let plan = ["--reassignment-json-file", plan.to_str().expect("UTF-8")];
    let started = reassign(&cluster, &[&plan[..], &["--execute", "--throttle", "50000000"]].concat());
    assert!(started.contains("Successfully started partition reassignments for moving-0,moving-1"), "{started}");

    let (deadline, mut round) = (Instant::now() + PATIENCE, 1);
    while replicas(&cluster, 1).iter().zip(&targets).any(|([now, _], target)| now != target) {
        assert!(Instant::now() < deadline, "the partitions do not move: {:?}", replicas(&cluster, 1));
        produce(&mut *client, round);
        round += 1;
    }
    produce(&mut *client, round);
    let verified = reassign(&cluster, &[&plan[..], &["--verify"]].concat());
    for partition in 0..2 {
        assert!(
            verified.contains(&format!("Reassignment of partition moving-{partition} is completed.")),
            "{verified}"
        );
        let expected = (0..=round).flat_map(|round| (0..RECORDS).map(move |number| format!("{round}/{number}")));
        let stored = client.consume(TOPIC, partition, 0, (round + 1) * RECORDS);
        let values =
            stored.iter().map(|stored| String::from_utf8_lossy(stored.record.value.as_deref().unwrap_or_default()));
        assert!(values.eq(expected), "partition {partition}");
    }
    assert!(reassign(&cluster, &["--list"]).contains("No partition reassignments found."));

    // The brokers that have no replica any more delete their logs.
    for (partition, [replicas, _]) in before.iter().enumerate() {
        let left =
            cluster.data_dir(usize::try_from(replicas[0]).expect("a node id")).join(format!("{TOPIC}-{partition}"));
        assert!(!left.exists(), "{}", left.display());
    }
}

/// Checks that two new replicas of a partition with 4.5 MB take at least three seconds if this broker config limits them.
fn check_throttle(key: &str, bytes_per_second: u32) {
    let config = vec![(key.to_owned(), bytes_per_second.to_string())];
    let cluster = Cluster::with(&Options { config, ..Options::default() }, Network::Loopback);
    let throttled = "leader.replication.throttled.replicas=*";
    run(&cluster, 1, &["topic", "create", TOPIC, "--replication-factor", "1", "--config", throttled]);
    let mut client = session::open(Library::Librdkafka, cluster.address(1));
    let records = vec![Record::new(None, Some(&vec![0; 900_000]), 1); 5];
    assert!(client.produce(TOPIC, "none", &records).iter().all(Result::is_ok));

    let partition = ReassignablePartition::default().with_replicas(Some([1, 2, 3].map(BrokerId).to_vec()));
    let topic = ReassignableTopic::default().with_name(TopicName(StrBytes::from_static_str(TOPIC)));
    let request =
        AlterPartitionReassignmentsRequest::default().with_topics(vec![topic.with_partitions(vec![partition])]);
    let began = Instant::now();
    ask(cluster.address(1), &request).expect("the node answers");
    until(|| replicas(&cluster, 1)[0][1].len(), |in_sync| *in_sync >= 3);
    assert!(began.elapsed() > Duration::from_secs(3), "{key}: {:?}", began.elapsed());
}

#[test]
fn a_leader_limits_what_it_sends_to_all_new_replicas_together() {
    if !skipped_on_kafka("a cluster of three Kafka brokers is started otherwise") {
        check_throttle("leader.replication.throttled.rate", 2_000_000);
    }
}

#[test]
fn a_move_without_a_throttle_of_its_own_is_limited_by_the_broker() {
    if !skipped_on_kafka("Kafka does not have this config") {
        check_throttle("reassignment.throttled.rate", 1_000_000);
    }
}
