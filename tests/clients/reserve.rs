//! With all disks full, records can be read and deleted, also after restarts, and the nodes say what is wrong.

use crate::cluster_admin::run;
use millrace_protocol::StrBytes;
use millrace_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use millrace_protocol::messages::{DeleteRecordsRequest, MetadataRequest, TopicName};
use millrace_tests::broker::{Options, millrace, skipped_on_kafka};
use millrace_tests::cluster::{BOTH, Cluster, Layout};
use millrace_tests::librdkafka::{config, next_message};
use millrace_tests::patience::until;
use millrace_tests::rest;
use millrace_tests::wire::ask;
use rdkafka::Message as _;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use std::fs::{self, File};
use std::process::Command;

/// Starts nodes with file systems of their own, and with the topics `small` and `big`. The latter has at least 3 MB in one segment.
fn start(nodes: usize) -> Option<Cluster> {
    if skipped_on_kafka("it has no reserve") {
        return None;
    }
    let config = [
        ("default.replication.factor", nodes),
        ("min.insync.replicas", nodes.min(2)),
        ("offsets.topic.num.partitions", 2),
        ("group.initial.rebalance.delay.ms", 0),
    ];
    let config = config.map(|(key, value)| (key.to_owned(), value.to_string())).into();
    let layout = Layout { roles: vec![BOTH; nodes], has_volumes: true, ..Layout::default() };
    let cluster = Cluster::launch(&Options { config, ..Options::default() }, layout);
    apply(&cluster, "small", "");
    run(&cluster, 1, &["produce", "small", "kept"]);
    apply(&cluster, "big", "");
    grow(&cluster);
    Some(cluster)
}

fn apply(cluster: &Cluster, topic: &str, config: &str) {
    let file = cluster.file(1).with_file_name("t.toml");
    fs::write(&file, format!("[topic]\nname = '{topic}'\npartitions = 1\n[topic.config]\n{config}")).unwrap();
    run(cluster, 1, &["apply", file.to_str().unwrap()]);
}

/// Writes 40 records of 100 KB to the topic `big`.
fn grow(cluster: &Cluster) {
    let file = cluster.file(1).with_file_name("records");
    // The records must not shrink much when they are compressed.
    let mut state = 1_u64;
    let byte = |at: u32| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        if at.is_multiple_of(100_000) { b'\n' } else { b'0' + state.to_be_bytes()[0] / 4 }
    };
    fs::write(&file, (1..=4_000_000).map(byte).collect::<Vec<u8>>()).unwrap();
    let mut produce = Command::new(millrace());
    produce.env("MILLRACE_BROKER", format!("127.0.0.1:{}", cluster.http(1))).args(["produce", "big"]);
    millrace_tests::tools::stdout(produce.stdin(File::open(file).unwrap()));
}

/// Waits until `/health` of every node has this text.
fn health_becomes(cluster: &Cluster, text: &str) {
    for node in cluster.ids() {
        until(|| rest::call(cluster.http(node), "GET", "/health", None), |it| *it == Some((200, text.to_owned())));
    }
}

/// Lets another process take all free space.
fn fill(cluster: &Cluster) -> Vec<File> {
    let files = cluster.ids().map(|node| cluster.volume(node).fill()).collect();
    health_becomes(cluster, "degraded: disk-full\n");
    files
}

fn has_space_again(cluster: &mut Cluster) {
    health_becomes(cluster, "ok\n");
    cluster.wait_until_in_sync();
    run(cluster, 1, &["produce", "small", "more"]);
}

/// Reads the first record of `small` as a member of a new group, and commits its offset.
fn read_in_group(cluster: &Cluster, group: &str) {
    let mut config = config(&cluster.bootstrap());
    let consumer: BaseConsumer = config.set("group.id", group).set("auto.offset.reset", "earliest").create().unwrap();
    consumer.subscribe(&["small"]).unwrap();
    let value = || Some(next_message(&consumer)?.ok()?.payload()?.to_vec());
    assert_eq!(until(value, Option::is_some).unwrap(), b"kept");
    until(|| consumer.commit_consumer_state(CommitMode::Sync), Result::is_ok).unwrap();
}

fn can_be_read_and_freed(nodes: usize) {
    let Some(mut cluster) = start(nodes) else { return };
    let mut filled = fill(&cluster);
    read_in_group(&cluster, "before");
    cluster.kill_all();
    cluster.spawn_missing();
    health_becomes(&cluster, "degraded: disk-full\n");
    cluster.ids().for_each(|node| cluster.stop(node));
    cluster.spawn_missing();
    health_becomes(&cluster, "degraded: disk-full\n");
    read_in_group(&cluster, "after");
    let (_, problems) = rest::call(cluster.http(1), "GET", "/v1/problems", None).unwrap();
    assert!(problems.contains("disk-full") && problems.contains("the largest topic on it is big"), "{problems}");
    apply(&cluster, "big", "'retention.ms' = 1");
    has_space_again(&mut cluster);

    apply(&cluster, "big", "");
    filled.clear();
    grow(&cluster);
    filled = fill(&cluster);
    let partitions = vec![DeleteRecordsPartition::default().with_offset(-1)];
    let name = TopicName(StrBytes::from_static_str("big"));
    let topics = vec![DeleteRecordsTopic::default().with_name(name).with_partitions(partitions)];
    let request = DeleteRecordsRequest::default().with_topics(topics).with_timeout_ms(5_000);
    let delete = || {
        let known = ask(cluster.address(1), &MetadataRequest::default().with_topics(None)).ok()?;
        let big = known.topics.iter().find(|it| it.name.as_ref().is_some_and(|name| name.as_str() == "big"))?;
        let leader = usize::try_from(big.partitions[0].leader_id.0).ok()?;
        Some(ask(cluster.address(leader), &request).ok()?.topics[0].partitions[0].low_watermark)
    };
    // One replica has handed its work to the others, and must learn of the deletion nevertheless.
    let is_offline = |it: &millrace_protocol::messages::MetadataResponse| {
        it.topics.iter().flat_map(|topic| &topic.partitions).all(|it| it.offline_replicas.len() == nodes / 3)
    };
    until(
        || ask(cluster.address(1), &MetadataRequest::default().with_topics(None)).is_ok_and(|it| is_offline(&it)),
        |it| *it,
    );
    until(delete, |start| *start == Some(80));
    has_space_again(&mut cluster);

    filled.clear();
    grow(&cluster);
    let _filled = fill(&cluster);
    run(&cluster, 1, &["topic", "delete", "big"]);
    has_space_again(&mut cluster);
}

#[needs(mounts)]
#[test]
fn a_node_with_a_full_disk_serves_consumers_and_can_be_freed_in_every_way() {
    can_be_read_and_freed(1);
}

#[needs(mounts)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_cluster_whose_disks_are_all_full_serves_consumers_and_can_be_freed_in_every_way() {
    can_be_read_and_freed(3);
}

#[needs(mounts)]
#[test]
fn queries_posts_and_plugins_name_a_full_disk_and_go_on_afterwards() {
    const FULL: &str = "the disk of node 1 is full";
    let Some(mut cluster) = start(1) else { return };
    let http = cluster.http(1);
    let file = cluster.file(1).with_file_name("query.toml");
    let query =
        "[topic]\nname = 'copy'\npartitions = 1\nquery = 'SELECT id FROM source'\n[query]\non-fault = 'dead-letter'";
    apply(&cluster, "source", "");
    apply(&cluster, "copy-dead-letters", "");
    fs::write(&file, query).unwrap();
    run(&cluster, 1, &["apply", file.to_str().unwrap()]);
    run(&cluster, 1, &["plugin", "pause", "copy"]);
    run(&cluster, 1, &["produce", "source", "{\"id\":1}"]);

    let filled = fill(&cluster);
    run(&cluster, 1, &["plugin", "resume", "copy"]);
    let halt = || crate::problems::list(http, "").into_iter().find(|it| it["code"] == "plugin-halted");
    let halt = until(halt, Option::is_some).unwrap();
    assert_eq!(halt["cause"].as_str().unwrap().matches(FULL).count(), 1, "{halt}");
    assert!(halt["next_step"].as_str().unwrap().contains("add disk space"), "{halt}");
    let (status, answer) =
        rest::send(http, "POST", "/v1/topics/small/records", "application/octet-stream", "refused").unwrap();
    assert!(status == 503 && answer.matches(FULL).count() == 1, "{status} {answer}");
    let masked = "[topic]\nname = 'small'\n[[plugin]]\nuse = 'mask-fields'\nstage = 'produce'\nconfig.fields = ['a']";
    let files = serde_json::json!({"files": [{"file": "small.toml", "text": masked}]});
    let (_, answer) = rest::call(http, "POST", "/v1/apply", Some(&files)).unwrap();
    assert!(answer.contains(FULL), "{answer}");

    drop(filled);
    has_space_again(&mut cluster);
    let copied = || rest::call(http, "GET", "/v1/topics/copy/records", None).unwrap().1.matches("\\\"id\\\":1").count();
    assert_eq!(until(copied, |count| *count > 0), 1);
}
