//! A rolling upgrade to the next metadata version with `kafka-features`. Nodes with `max-metadata-version` stand for the older release.

use millrace_tests::broker::{Options, skipped_on_kafka};
use millrace_tests::cluster::Cluster;
use millrace_tests::tools;

const OLD: &str = "max-metadata-version = 13";
const UPGRADE: &str = "upgrade --feature millrace.metadata.version=14";

/// Runs `kafka-features`. Returns its output with single spaces.
fn features(cluster: &Cluster, arguments: &str) -> String {
    let mut command = tools::java().tool("org.apache.kafka.tools.FeatureCommand");
    let output = command.args(["--bootstrap-server", cluster.address(1)]).args(arguments.split(' ')).output().unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).split_whitespace().collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn says(output: &str, expected: &str) {
    assert!(output.contains(expected), "{output}");
}

#[needs(java)]
#[test]
fn the_metadata_version_rises_when_all_nodes_know_it_and_older_nodes_are_refused_then() {
    if skipped_on_kafka("Kafka has other metadata versions") {
        return;
    }
    let mut cluster = Cluster::with_lines(&Options::default(), ["", "", OLD]);
    says(&features(&cluster, UPGRADE), "node 3 accepts metadata versions up to 13");
    cluster.stop(3);
    says(&features(&cluster, UPGRADE), "node 3 does not say which metadata versions it knows");
    cluster.edit(3, OLD, "");
    cluster.spawn(3);
    cluster.wait_until_in_sync();
    says(&features(&cluster, &format!("{UPGRADE} --dry-run")), "can be upgraded to 14");
    let described =
        "millrace.metadata.version SupportedMinVersion: 13 SupportedMaxVersion: 14 FinalizedVersionLevel: 13";
    says(&features(&cluster, "describe"), described);
    says(&features(&cluster, UPGRADE), "was upgraded to 14");
    says(
        &features(&cluster, "downgrade --feature millrace.metadata.version=13"),
        "version 14, which cannot be downgraded",
    );

    cluster.stop(3);
    for node in [3, cluster.add_node()] {
        cluster.edit(node, "[cluster]", &format!("[cluster]\n{OLD}"));
        says(
            &cluster.refused_start(node),
            "the cluster has metadata version 14, and this node accepts versions up to 13",
        );
        cluster.edit(node, OLD, "");
    }
    cluster.spawn_missing();
    cluster.wait_until_in_sync();
}
