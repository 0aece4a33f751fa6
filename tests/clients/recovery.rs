//! The procedure for a lost majority on the operators' page.

use crate::cluster_admin::run;
use millrace_tests::broker::{Options, millrace, skipped_on_kafka};
use millrace_tests::cluster::{BOTH, Cluster, Layout};
use millrace_tests::delay;
use millrace_tests::network::Network;
use millrace_tests::patience::until;
use std::process::Command;
use std::time::Duration;

#[test]
fn a_cluster_that_lost_two_of_three_nodes_is_recovered_with_its_records() {
    if skipped_on_kafka("Kafka cannot recover from a lost majority") {
        return;
    }
    let config = vec![("auto.replica.rebalance.enable".to_owned(), "false".to_owned())];
    let mut cluster = Cluster::with(&Options { config, ..Options::default() }, Network::Loopback);
    let on = |cluster: &Cluster, node, line: &str| run(cluster, node, &line.split(' ').collect::<Vec<_>>());
    on(&cluster, 1, "topic create kept --partitions 1");
    on(&cluster, 1, "topic create gone --partitions 1");
    on(&cluster, 1, "cluster reassign gone --partition 0 --replicas 2,3");
    on(&cluster, 1, "produce kept before");
    on(&cluster, 1, "produce gone before");
    cluster.retire(2);
    cluster.retire(3);

    let recover = format!("cluster recover --config {} --lost 2,3", cluster.file(1).display());
    let refused = Command::new(millrace()).args(recover.split(' ')).output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("stop all nodes"), "{refused:?}");
    cluster.kill(1);
    let cost = on(&cluster, 1, &recover);
    assert!(cost.contains("changed later: 1\n") && cost.contains("lose all records: 1\n  gone/0"), "{cost}");
    on(&cluster, 1, &format!("{recover} --accept-data-loss"));
    cluster.spawn(1);
    cluster.wait_for_brokers(1, 1);

    for brokers in [2, 3] {
        let node = cluster.add_node();
        cluster.spawn(node);
        cluster.wait_for_brokers(node, brokers);
        on(&cluster, 1, &format!("cluster add-voter {node}"));
    }
    // The controller plans moves a second after a broker has joined.
    delay::past_timer(Duration::from_secs(2));
    let moved = on(&cluster, 1, "cluster rebalance");
    assert!(moved.contains("done: 2 moves"), "the controller was told not to move them: {moved}");
    cluster.wait_until_in_sync();
    on(&cluster, 4, "produce gone after");
    assert!(!on(&cluster, 4, "consume gone --from 0").contains("before"));

    // The new nodes are a majority, and have the records.
    cluster.stop(1);
    on(&cluster, 4, "produce kept after");
    let read = on(&cluster, 5, "consume kept --from 0");
    assert!(read.contains("before") && read.contains("after"), "{read}");
    cluster.spawn(1);
    cluster.wait_until_in_sync();
}

#[test]
fn two_survivors_that_are_both_recovered_continue_as_one_cluster_with_the_newest_metadata() {
    if skipped_on_kafka("Kafka cannot recover from a lost majority") {
        return;
    }
    let layout = Layout { roles: vec![BOTH, &["broker"], &["broker"]], ..Layout::default() };
    let mut cluster = Cluster::launch(&Options::default(), layout);
    let on = |cluster: &Cluster, node, line: &str| run(cluster, node, &line.split(' ').collect::<Vec<_>>());
    cluster.stop(2);
    on(&cluster, 3, "topic create late --partitions 1 --replication-factor 1");
    on(&cluster, 3, "cluster reassign late --partition 0 --replicas 3");
    on(&cluster, 3, "produce late before");
    cluster.retire(1);
    cluster.kill(3);
    for node in [2, 3] {
        let file = cluster.file(node);
        on(&cluster, node, &format!("cluster recover --config {} --lost 1 --accept-data-loss", file.display()));
    }

    // Node 2 does not know the topic, and would serve a cluster without it.
    cluster.spawn(2);
    until(|| cluster.log(2), |log| log.contains("may have newer metadata, and do not answer: 3"));
    cluster.spawn(3);
    cluster.wait_for_brokers(2, 2);
    on(&cluster, 2, "produce late after");
    let read = on(&cluster, 2, "consume late --from 0");
    assert!(read.contains("before") && read.contains("after"), "{read}");
}
