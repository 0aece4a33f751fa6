//! A node returns with an empty data directory under its old id.

use super::aggregates::read;
use super::cluster_admin::run;
use millrace_tests::broker::skipped_on_kafka;
use millrace_tests::cluster::Cluster;
use millrace_tests::patience::until;
use std::fs;

/// Creates a topic with one partition on these nodes, and writes a record to it.
fn create(cluster: &Cluster, name: &str, replicas: &[usize]) {
    let file = cluster.file(1).with_file_name(format!("{name}.toml"));
    // Otherwise, as in Kafka, the last replica could not raise a high watermark that it has not learned from the former leader.
    let config = "[topic.config]\n'min.insync.replicas' = 1\n";
    fs::write(&file, format!("[topic]\nname = '{name}'\nreplica-assignment = [{replicas:?}]\n{config}")).unwrap();
    run(cluster, 1, &["apply", file.to_str().unwrap()]);
    run(cluster, 1, &["produce", name, "kept"]);
}

#[test]
fn a_node_with_an_empty_disk_refills_its_replicas_and_keeps_an_only_replica_offline() {
    if skipped_on_kafka("it has no topic files") {
        return;
    }
    let mut cluster = Cluster::start();
    create(&cluster, "copied", &[1, 2]);
    create(&cluster, "only", &[1]);
    cluster.wait_until_in_sync();
    cluster.kill(1);
    fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    cluster.spawn(1);
    until(|| cluster.log(1), |log| log.contains("the only complete replica of only-0"));
    cluster.wait(1, "one partition in sync and one offline", |response| {
        let partition = |name: &str| {
            let topic = response.topics.iter().find(|it| it.name.as_ref().is_some_and(|it| it.as_str() == name));
            topic.and_then(|it| it.partitions.first()).map(|it| (it.leader_id.0, it.isr_nodes.len()))
        };
        matches!((partition("copied"), partition("only")), (Some((_, 2)), Some((-1, _))))
    });

    // With an empty directory for the partition, the operator accepts the loss.
    cluster.stop(1);
    fs::create_dir(cluster.data_dir(1).join("only-0")).unwrap();
    cluster.spawn(1);
    cluster.wait_until_in_sync();
    cluster.stop(2);
    cluster.wait_for_brokers(1, 2);
    // As in Kafka, the high watermark of a new leader can be behind that of the former one for a moment.
    until(|| read(cluster.address(1), "copied"), |records| records.len() == 1);
}
