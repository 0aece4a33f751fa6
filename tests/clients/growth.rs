//! A cluster that begins with one node gives its internal topics their replicas when others join.

use crate::cluster_admin::run;
use millrace_tests::broker::{Options, skipped_on_kafka};
use millrace_tests::cluster::{BOTH, Cluster, Layout};
use millrace_tests::patience::until;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

/// It needs groups, transactions, a repartition topic and a changelog.
const COUNTED: &str = "[topic]\nname = 'clicks'\npartitions = 1\n\
    [[plugin]]\nuse = 'set-key'\nstage = 'follow'\nconfig.field = 'user'\n\
    [[plugin]]\nuse = 'count-by-window'\nstage = 'follow'\noutputs = ['counts']\nstate = '1MiB'\n\
    partitions = 2\nconfig.window = { tumbling = '1m', grace = '0s' }\n";

fn topics(cluster: &Cluster) -> Vec<Value> {
    let dump: Value = serde_json::from_str(&run(cluster, 1, &["metadata", "dump"])).unwrap();
    dump["topics"].as_array().unwrap().clone()
}

/// Returns the sizes of the in-sync sets of the internal topics, by the first part of their names.
fn in_sync(cluster: &Cluster) -> BTreeMap<String, BTreeSet<usize>> {
    let sizes = |topic: Value| {
        let kind = topic["name"].as_str()?.strip_prefix("__")?.split('.').next()?.to_owned();
        Some((kind, topic["partitions"].as_array()?.iter().map(|it| it["isr"].as_array().unwrap().len()).collect()))
    };
    topics(cluster).into_iter().filter_map(sizes).collect()
}

#[test]
fn internal_topics_get_their_replicas_when_brokers_join() {
    if skipped_on_kafka("it creates no internal topic with too few replicas") {
        return;
    }
    let config = [
        ("default.replication.factor", "1"),
        ("offsets.topic.num.partitions", "3"),
        ("transaction.state.log.num.partitions", "3"),
    ];
    let config = config.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let layout = Layout { roles: vec![BOTH], ..Layout::default() };
    let mut cluster = Cluster::launch(&Options { config, ..Options::default() }, layout);
    let file = cluster.file(1).with_file_name("t.toml");
    for text in ["[topic]\nname = 'counts'\n", COUNTED] {
        fs::write(&file, text).unwrap();
        run(&cluster, 1, &["apply", file.to_str().unwrap()]);
    }
    let have = |cluster: &Cluster, kinds: [&str; 2], count| {
        until(|| in_sync(cluster), |found| kinds.iter().all(|kind| found.get(*kind) == Some(&[count].into())));
    };
    let (of_coordinators, of_plugins) = (["consumer_offsets", "transaction_state"], ["repartition", "state"]);
    have(&cluster, of_coordinators, 1);
    for (count, least) in [(2, "1"), (3, "2")] {
        let node = cluster.add_node();
        cluster.spawn(node);
        have(&cluster, of_coordinators, count);
        let log = topics(&cluster).into_iter().find(|it| it["name"] == "__transaction_state").unwrap();
        assert_eq!(log["config"]["min.insync.replicas"], least);
    }

    have(&cluster, of_plugins, 1);
    run(&cluster, 1, &["cluster", "reassign", "clicks", "--replication-factor", "3"]);
    have(&cluster, of_plugins, 3);
}

#[test]
fn min_insync_replicas_follows_the_node_files_after_the_first_start() {
    if skipped_on_kafka("it keeps the value of its first start") {
        return;
    }
    let config = [("default.replication.factor", "1"), ("min.insync.replicas", "1")];
    let config = config.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let layout = Layout { roles: vec![BOTH], ..Layout::default() };
    let mut cluster = Cluster::launch(&Options { config, ..Options::default() }, layout);
    let file = fs::read_to_string(cluster.file(1)).unwrap();
    let others = Vec::from_iter(file.lines().filter(|line| !line.contains("min.insync.replicas"))).join("\n");
    for (line, in_force) in [("'min.insync.replicas' = 2\n", "2"), ("'min.insync.replicas' = 3\n", "3"), ("", "1")] {
        cluster.stop(1);
        fs::write(cluster.file(1), others.replace("[config]\n", &format!("[config]\n{line}"))).unwrap();
        cluster.spawn(1);
        cluster.wait_for_brokers(1, 1);
        let dump: Value = serde_json::from_str(&run(&cluster, 1, &["metadata", "dump"])).unwrap();
        assert_eq!(dump["config"]["min.insync.replicas"], in_force);
    }
}
