//! An operator restarts, grows, shrinks and repairs a cluster while the clients of `faults.rs` work. No producer may fail, and a transaction
//! only because its group has rebalanced. A client that has asked only stopped nodes may have to try again.
//!
//! `.ci/campaign cluster` runs several rounds.

use crate::cluster_admin::{run, tool};
use crate::events::fail_directory;
use crate::faults::{INPUT, PARTITIONS, Workload};
use millrace_tests::broker::{Options, skipped_on_kafka};
use millrace_tests::client::Library;
use millrace_tests::cluster::{Cluster, Layout};
use millrace_tests::patience::until;
use millrace_tests::tools;
use serde_json::{Value, json};
use std::time::Instant;

/// Returns options with few partitions in the internal topics.
pub fn options() -> Options {
    let internal = ["offsets.topic.num.partitions", "transaction.state.log.num.partitions"];
    Options { config: internal.map(|key| (key.to_owned(), "6".to_owned())).to_vec(), ..Options::default() }
}

/// Returns producers of three libraries with this many records per second each.
pub fn producers(rate: u32) -> [(&'static str, Library, u32, u32); 3] {
    [Library::Librdkafka, Library::Java, Library::Go].map(|library| (library.name(), library, 200, rate))
}

/// Runs `millrace cluster …` on node 1.
pub fn command(cluster: &Cluster, line: &str) -> Value {
    let line = format!("cluster {line} --json");
    serde_json::from_str(&run(cluster, 1, &line.split(' ').collect::<Vec<_>>())).expect("JSON")
}

fn kafka(cluster: &Cluster, class: &str, line: &str) -> String {
    tool(cluster, class, &line.split(' ').collect::<Vec<_>>())
}

/// Waits until the controller has spread the replicas, and checks that all nodes have their shares.
fn check_spread(cluster: &mut Cluster) {
    until(|| run(cluster, 1, &["metadata", "dump"]), |metadata| !metadata.contains("spreading-since"));
    cluster.wait_until_in_sync();
    let status = command(cluster, "status");
    let nodes = status["nodes"].as_array().unwrap().iter().filter(|node| node["state"] == "running");
    let replicas: Vec<_> = nodes.clone().map(|node| node["replicas"].as_u64().unwrap()).collect();
    assert!(replicas.iter().max().unwrap() - replicas.iter().min().unwrap() <= 1, "{status}");
    assert!(nodes.clone().all(|node| node["leaders"] != 0), "{status}");
}

/// Restarts one node after the other, and calls `after_each` when all are in sync again.
pub fn restart_all(cluster: &mut Cluster, after_each: impl Fn()) {
    for node in cluster.members() {
        cluster.stop(node);
        cluster.spawn(node);
        cluster.wait_until_in_sync();
        after_each();
    }
}

fn add_voter(cluster: &mut Cluster) {
    let node = cluster.add_node();
    cluster.spawn(node);
    cluster.wait_for_brokers(node, cluster.members().len());
    command(cluster, &format!("add-voter {node}"));
}

fn grow(cluster: &mut Cluster) {
    (0..2).for_each(|_| add_voter(cluster));
    check_spread(cluster);
}

/// Moves every partition of the input twice with Kafka's tool and a throttle.
fn reassign(cluster: &mut Cluster) {
    let (ids, file) = (cluster.members(), tempfile::NamedTempFile::new().unwrap());
    for shift in [0, 2] {
        let moved = |index: usize| {
            let replicas: Vec<_> = ids.iter().cycle().skip(index + shift).take(3).collect();
            json!({"topic": INPUT, "partition": index, "replicas": replicas})
        };
        let partitions: Vec<_> = (0..usize::try_from(PARTITIONS).unwrap()).map(moved).collect();
        std::fs::write(&file, json!({"version": 1, "partitions": partitions}).to_string()).unwrap();
        let line = format!("--reassignment-json-file {} --execute --throttle 2000000", file.path().display());
        kafka(cluster, "reassign.ReassignPartitionsCommand", &line);
        until(|| command(cluster, "status"), |status| status["moving"] == 0);
    }
}

fn change_factor(cluster: &mut Cluster) {
    for factor in [4, 3] {
        let moved = command(cluster, &format!("reassign {INPUT} --replication-factor {factor}"));
        let factors = moved["moves"].as_array().unwrap().iter().map(|it| it["after"].as_array().unwrap().len());
        assert!(factors.eq((0..PARTITIONS).map(|_| factor)), "{moved}");
    }
}

fn shrink(cluster: &mut Cluster) {
    let leaving = cluster.members()[1..3].to_vec();
    leaving.iter().for_each(|node| drop(command(cluster, &format!("drain {node}"))));
    for node in leaving {
        command(cluster, &format!("remove-voter {node}"));
        cluster.stop(node);
        cluster.retire(node);
        cluster.wait_until_in_sync();
        command(cluster, &format!("unregister {node}"));
    }
    command(cluster, "rebalance --unpin");
}

/// Replaces a node that has lost its disk.
fn replace(cluster: &mut Cluster) {
    let lost = cluster.members()[1];
    cluster.retire(lost);
    cluster.wait_for_brokers(1, 2);
    command(cluster, &format!("remove-voter {lost}"));
    add_voter(cluster);
    command(cluster, &format!("drain {lost}"));
    command(cluster, &format!("unregister {lost}"));
    check_spread(cluster);
}

#[needs(go, java)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn clients_see_no_error_while_the_cluster_is_restarted_grown_shrunk_and_repaired() {
    if skipped_on_kafka("Kafka does not have the millrace commands") {
        return;
    }
    let rounds = std::env::var("MILLRACE_ROUNDS").map_or(1, |text| text.parse().expect("a number of rounds"));
    let mut cluster = Cluster::launch(&options(), Layout { has_two_disks: true, ..Layout::default() });
    let work = Workload::start(&cluster, &producers(30));
    until(|| work.copied(), |now| *now > 0);
    let steps = [
        ("rolling restart", (|cluster| restart_all(cluster, || ())) as fn(&mut Cluster)),
        ("failed directory", |cluster| fail_directory(cluster, cluster.members()[1])),
        ("3 to 5 nodes", grow),
        ("reassignments", reassign),
        ("replication factor", change_factor),
        ("5 to 3 nodes", shrink),
        ("lost disk", replace),
    ];
    for (name, step) in (0..rounds).flat_map(|_| steps) {
        let began = Instant::now();
        step(&mut cluster);
        let copied = work.copied();
        until(|| work.copied(), |now| *now > copied);
        eprintln!("operate: {name}: {:.1?}", began.elapsed());
    }
    let (records, errors) = work.finish(&cluster);
    assert!(errors.is_empty(), "transactions have failed: {errors:?}");
    eprintln!("operate: {records} records copied by each job");
}

#[needs(java)]
#[test]
fn kafkas_tools_remove_and_add_a_controller_and_list_the_brokers() {
    if skipped_on_kafka("its quorum is static in these tests") {
        return;
    }
    let cluster = Cluster::start();
    let meta = std::fs::read_to_string(cluster.data_dir(3).join("meta.properties")).unwrap();
    let directory = meta.lines().find_map(|line| line.strip_prefix("directory.id=")).unwrap();
    let role = || command(&cluster, "status")["nodes"][2]["metadata"].take();
    let line = format!("remove-controller --controller-id 3 --controller-directory-id={directory}");
    assert!(kafka(&cluster, "MetadataQuorumCommand", &line).contains("Removed KRaft controller 3"));
    until(role, |role| role == "observer");

    // The tool reads the node id and the directory from a file in the form of Kafka's `server.properties`.
    let (file, dir) = (cluster.file(3).with_extension("properties"), cluster.data_dir(3));
    let listener = "controller.listener.names=C\nlisteners=C://localhost:1";
    std::fs::write(&file, format!("node.id=3\nprocess.roles=controller\nlog.dirs={}\n{listener}", dir.display()))
        .unwrap();
    let added =
        kafka(&cluster, "MetadataQuorumCommand", &format!("--command-config {} add-controller", file.display()));
    assert!(added.contains("Added controller 3"), "{added}");
    until(role, |role| role == "voter");

    let mut list = tools::java().tool("org.apache.kafka.tools.ClusterTool");
    let listed = tools::stdout(list.args(["list-endpoints", "--bootstrap-server", cluster.address(1)]));
    assert_eq!(listed.matches("unfenced").count(), 3, "{listed}");
}
