//! Nodes with two data directories: moves between them, and a directory that fails, blocks, is missing or is replaced.

use crate::aggregates::read;
use crate::cluster_admin::{run, tool};
use crate::hostile::{produce_batch, produce_frame};
use crate::operate::command;
use millrace_model::builder::BatchBuilder;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Clock as _, SystemClock};
use millrace_protocol::messages::{DescribeLogDirsRequest, FindCoordinatorRequest};
use millrace_tests::broker::{Options, millrace, skipped_on_kafka};
use millrace_tests::cluster::{Cluster, Layout};
use millrace_tests::delay;
use millrace_tests::patience::until;
use millrace_tests::volume::{Frozen, Volume};
use millrace_tests::wire::{Wire, ask};
use millrace_tests::{rest, tools};
use serde_json::json;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Starts three nodes. Node 1 leads all topics. It has `first` and `third` in its first directory, and `copied` and `only` in the second.
fn start() -> Option<Cluster> {
    start_without_topics().map(with_topics)
}

fn start_without_topics() -> Option<Cluster> {
    let layout = Layout { has_two_disks: true, ..Layout::default() };
    (!skipped_on_kafka("it has no topic files")).then(|| Cluster::launch(&Options::default(), layout))
}

fn with_topics(cluster: Cluster) -> Cluster {
    let file = cluster.file(1).with_file_name("t.toml");
    for (topic, replicas) in [("first", "1, 2, 3"), ("copied", "1, 2, 3"), ("third", "1"), ("only", "1")] {
        let config = "config = { 'min.insync.replicas' = 1 }";
        fs::write(&file, format!("[topic]\nname = '{topic}'\nreplica-assignment = [[{replicas}]]\n{config}")).unwrap();
        run(&cluster, 1, &["apply", file.to_str().unwrap()]);
        write(&cluster, topic, "a");
    }
    assert_eq!(directories(&cluster), ["first third", "copied only"]);
    cluster
}

/// Returns a `millrace` command for a node.
fn millrace_at(cluster: &Cluster, node: usize, arguments: &[&str]) -> Command {
    let mut command = Command::new(millrace());
    command.env("MILLRACE_BROKER", format!("127.0.0.1:{}", cluster.http(node))).args(arguments);
    command
}

fn write(cluster: &Cluster, topic: &str, key: &str) {
    run(cluster, 1, &["produce", topic, "value", "--key", key]);
}

fn keys(cluster: &Cluster, topic: &str) -> String {
    read(cluster.address(1), topic).into_iter().map(|(key, _)| key).collect()
}

/// Returns the topics in each directory of node 1, without internal ones.
fn directories(cluster: &Cluster) -> Vec<String> {
    let described = ask(cluster.address(1), &DescribeLogDirsRequest::default().with_topics(None)).unwrap();
    let topics = described.results.into_iter().map(|dir| {
        let names = dir.topics.iter().map(|topic| topic.name.as_str()).filter(|name| !name.starts_with("__"));
        if dir.error_code == 0 { names.collect::<Vec<_>>().join(" ") } else { "offline".to_owned() }
    });
    topics.collect()
}

/// Waits until a topic has this leader and this number of offline replicas, and all brokers run.
fn becomes(cluster: &mut Cluster, topic: &str, leader: i32, offline: usize) {
    cluster.wait(1, &format!("leader {leader} for {topic}"), |response| {
        let found = response.topics.iter().find(|it| it.name.as_ref().unwrap().as_str() == topic);
        let partition = &found.unwrap().partitions[0];
        (response.brokers.len(), partition.leader_id.0, partition.offline_replicas.len()) == (3, leader, offline)
    });
}

#[test]
fn a_cordoned_directory_gets_no_new_replicas_and_neither_does_a_node_whose_directories_all_are() {
    use millrace_protocol::messages::IncrementalAlterConfigsRequest;
    let Some(cluster) = start_without_topics() else { return };
    let cordon = |dirs: &str| {
        let resources = vec![crate::probe::admin::altered(4, "1", &[("cordoned.log.dirs", 0, Some(dirs))])];
        let response = ask(cluster.address(1), &IncrementalAlterConfigsRequest::default().with_resources(resources));
        assert_eq!(response.unwrap().responses[0].error_code, 0);
    };
    cordon(cluster.data_dir(1).to_str().unwrap());
    ["a", "b"].into_iter().for_each(|topic| drop(run(&cluster, 1, &["topic", "create", topic])));
    until(|| directories(&cluster), |found| *found == ["", "a b"]);
    cordon("*");
    let file = cluster.file(1).with_file_name("t.toml");
    fs::write(&file, "[topic]\nname = 'c'\nreplica-assignment = [[1]]").unwrap();
    let planned = || tools::everything(&millrace_at(&cluster, 1, &["plan", file.to_str().unwrap()]).output().unwrap());
    until(planned, |printed| printed.contains("all its log directories are cordoned"));
    run(&cluster, 1, &["topic", "create", "c", "--partitions", "6", "--replication-factor", "2"]);
    assert_eq!(directories(&cluster), ["", "a b"]);
}

#[test]
fn a_failed_directory_takes_only_its_own_replicas_offline_until_it_returns() {
    let Some(cluster) = start_without_topics() else { return };
    let (dir, away) = (cluster.second_dir(1), cluster.second_dir(9));
    // A directory counts even if it has no replicas.
    let exit_code = || millrace_at(&cluster, 2, &["cluster", "status", "--exit-code"]).output().unwrap().status.code();
    fs::rename(&dir, &away).unwrap();
    until(exit_code, |code| *code == Some(3));
    assert_eq!(command(&cluster, "status")["partitions"], 0);
    fs::rename(&away, &dir).unwrap();
    until(exit_code, |code| *code == Some(0));

    let mut cluster = with_topics(cluster);
    let http = cluster.http(1);
    let probe = |path| rest::call(http, "GET", path, None).unwrap();
    until(|| probe("/in-sync"), |answer| *answer == (200, "in sync\n".to_owned()));
    fs::rename(&dir, &away).unwrap();
    becomes(&mut cluster, "copied", 2, 1);
    becomes(&mut cluster, "first", 1, 0);
    assert_eq!(directories(&cluster), ["first third", "offline"]);
    assert_eq!(probe("/in-sync"), (503, "1 replicas are not in sync\n".to_owned()));
    assert_eq!([probe("/healthz").0, probe("/readyz").0], [200, 200], "it serves its other directory");
    write(&cluster, "copied", "b");
    let status = command(&cluster, "status");
    assert_eq!(status["nodes"][0]["directories"][1]["online"], false, "{status}");
    assert_eq!(status["nodes"][1]["version"]["release"], env!("CARGO_PKG_VERSION"), "{status}");
    assert_eq!(status["degraded"][0]["lag"], json!({"1": 1}), "{status}");

    // The node also starts without it.
    cluster.stop(1);
    fs::write(&dir, "no directory").unwrap();
    cluster.spawn(1);
    becomes(&mut cluster, "only", -1, 1);
    assert_eq!(command(&cluster, "status")["under_min_isr"], 1);
    write(&cluster, "third", "b");
    cluster.stop(1);
    fs::remove_file(&dir).and_then(|()| fs::rename(&away, &dir)).unwrap();
    cluster.spawn(1);
    cluster.wait_until_in_sync();
    assert_eq!(["copied", "third", "only"].map(|topic| keys(&cluster, topic)), ["ab", "ab", "a"]);
}

#[test]
fn replicas_of_an_emptied_directory_are_copied_again_and_an_only_replica_waits_for_the_operator() {
    let Some(mut cluster) = start() else { return };
    cluster.kill(1);
    // A copy that a move has left behind can be old, so it must not be used.
    let left = cluster.data_dir(1).join("only-0");
    fs::rename(cluster.second_dir(1).join("only-0"), &left).unwrap();
    fs::remove_dir_all(cluster.second_dir(1)).unwrap();
    cluster.spawn(1);
    becomes(&mut cluster, "only", -1, 1);
    until(|| command(&cluster, "status"), |status| status["under_replicated"] == 0);
    assert_eq!(directories(&cluster), ["first third", "copied"]);
    cluster.stop(1);
    fs::remove_dir_all(left).unwrap();
    fs::create_dir(cluster.second_dir(1).join("only-0")).unwrap();
    cluster.spawn(1);
    cluster.wait_until_in_sync();
    command(&cluster, "rebalance");
    write(&cluster, "only", "b");
    assert_eq!(["copied", "only"].map(|topic| keys(&cluster, topic)), ["a", "b"]);

    cluster.stop(1);
    fs::copy(cluster.second_dir(2).join("meta.properties"), cluster.second_dir(1).join("meta.properties")).unwrap();
    assert!(cluster.refused_start(1).contains("belongs to another node"));
}

#[test]
fn the_last_complete_replica_is_not_created_again_while_its_disk_is_not_mounted() {
    let Some(mut cluster) = start() else { return };
    let (dir, away) = (cluster.second_dir(1), cluster.second_dir(9));
    // The other replicas are offline, but their nodes still vote.
    let others = [2, 3].map(|node| (cluster.second_dir(node), cluster.second_dir(node + 5)));
    others.iter().for_each(|(dir, away)| fs::rename(dir, away).unwrap());
    becomes(&mut cluster, "copied", 1, 2);
    write(&cluster, "copied", "b");
    cluster.stop(1);
    others.iter().for_each(|(dir, away)| fs::rename(away, dir).unwrap());
    fs::rename(&dir, &away).unwrap();
    cluster.spawn(1);
    becomes(&mut cluster, "copied", -1, 1);
    cluster.stop(1);
    fs::remove_dir_all(&dir).and_then(|()| fs::rename(&away, &dir)).unwrap();
    cluster.spawn(1);
    cluster.wait_until_in_sync();
    assert_eq!(keys(&cluster, "copied"), "ab");
}

#[needs(java)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn kafkas_tool_moves_a_replica_to_another_directory_at_a_limited_rate() {
    let Some(mut cluster) = start() else { return };
    let file = cluster.file(1).with_file_name("moves.json");
    let moved = json!({"topic": "only", "partition": 0, "replicas": [1], "log_dirs": [cluster.data_dir(1)]});
    fs::write(&file, json!({"version": 1, "partitions": [moved]}).to_string()).unwrap();
    let reassign = |line: &str| {
        let line = format!("--reassignment-json-file {} {line}", file.display());
        tool(&cluster, "reassign.ReassignPartitionsCommand", &line.split(' ').collect::<Vec<_>>())
    };
    reassign("--execute --replica-alter-log-dirs-throttle 1");
    write(&cluster, "only", "b");
    assert_eq!(directories(&cluster), ["first only third", "copied only"]);
    reassign("--execute --additional --replica-alter-log-dirs-throttle 1000000");
    until(|| directories(&cluster), |found| found == &["first only third", "copied"]);
    let verified = reassign("--verify");
    assert!(verified.contains("Reassignment of replica only-0-1 completed successfully"), "{verified}");
    write(&cluster, "only", "c");
    cluster.kill(1);
    assert!(!cluster.second_dir(1).join("only-0").exists());
    cluster.spawn(1);
    cluster.wait_until_in_sync();
    assert_eq!(keys(&cluster, "only"), "abc");
}

#[test]
fn a_disk_that_is_missing_on_all_nodes_loses_nothing() {
    let Some(mut cluster) = start() else { return };
    let dirs = [1, 2, 3].map(|node| (cluster.second_dir(node), cluster.second_dir(node + 5)));
    cluster.kill_all();
    dirs.iter().for_each(|(dir, away)| fs::rename(dir, away).unwrap());
    cluster.spawn_missing();
    (1..=3).for_each(|node| cluster.wait_for_brokers(node, 3));
    // An election among empty logs would take a second.
    delay::past_timer(std::time::Duration::from_secs(3));
    cluster.kill_all();
    dirs.iter().for_each(|(dir, away)| fs::remove_dir_all(dir).and_then(|()| fs::rename(away, dir)).unwrap());
    cluster.spawn_missing();
    cluster.wait_until_in_sync();
    assert_eq!(keys(&cluster, "copied"), "a");
}

#[test]
fn a_replica_that_moves_away_while_its_node_is_down_is_removed_at_the_start() {
    let Some(mut cluster) = start() else { return };
    cluster.stop(3);
    command(&cluster, "reassign first --partition 0 --replicas 1,2");
    cluster.spawn(3);
    cluster.wait_until_in_sync();
    let mut names = fs::read_dir(cluster.data_dir(3)).unwrap().map(|entry| entry.unwrap().file_name());
    assert_eq!(names.find(|name| name.to_string_lossy().starts_with("first-0")), None);
}

/// Moves a directory of a stopped node to a volume that can be frozen.
fn move_to_volume(dir: &Path) -> Volume {
    let away = dir.with_extension("before");
    fs::rename(dir, &away).unwrap();
    let volume = Volume::mount_freezable(dir.to_owned());
    tools::stdout(Command::new("cp").arg("-a").arg(away.join(".")).arg(dir));
    volume
}

/// Freezes the volume with a topic that only node 1 has, and writes to the topic. Returns when other nodes lead and node 1 has logged the directory.
fn block_a_write(cluster: &mut Cluster, (dir, volume): (&Path, &Volume), topic: &str) -> Frozen {
    let file = cluster.file(1).with_file_name("t.toml");
    let plugin = "[[plugin]]\nuse = 'add-headers'\nstage = 'produce'\nconfig.texts.x = 'y'\nlimits.time = '5s'";
    let config = "replica-assignment = [[1]]\nconfig = { 'min.insync.replicas' = 1 }";
    fs::write(&file, format!("[topic]\nname = '{topic}'\n{config}\n{plugin}")).unwrap();
    cluster.wait_until_in_sync();
    run(cluster, 1, &["apply", file.to_str().unwrap()]);
    command(cluster, "rebalance");
    becomes(cluster, "copied", 1, 0);
    write(cluster, topic, "b");

    // A real producer might first need a block of producer ids. That would block the metadata log, and the node would be fenced before the write.
    let mut batch = BatchBuilder::new();
    batch.append(SystemClock::default().now(), None, Some(b"value"), HeaderSource::None).unwrap();
    let mut wire = Wire::connect(cluster.port(1), Duration::from_secs(60)).unwrap();
    let frozen = volume.freeze();
    wire.send_frame(&produce_frame(topic, 0, batch.build().unwrap().into_bytes())).unwrap();
    cluster.wait(2, "other leaders", |response| {
        response.brokers.len() == 2
            && response.topics.iter().flat_map(|it| &it.partitions).all(|it| it.leader_id.0 != 1)
    });
    let names_it = |line: &str| line.contains("a disk has not responded") && line.contains(dir.to_str().unwrap());
    until(|| cluster.log(1), |log| log.lines().any(names_it));
    frozen
}

#[needs(loop_devices)]
#[test]
fn a_node_whose_disk_blocks_a_write_gives_up_its_leaderships_until_the_disk_responds() {
    let Some(mut cluster) = start() else { return };
    cluster.stop(1);
    let dirs = [cluster.data_dir(1), cluster.second_dir(1)];
    let [first, second] = dirs.each_ref().map(|dir| move_to_volume(dir));
    cluster.edit(1, "[config]\n", "[config]\n'log.dir.failure.timeout.ms' = 3000\n");
    cluster.spawn_with_threads(1, 1);

    let frozen = block_a_write(&mut cluster, (&dirs[0], &first), "third");
    let ready = rest::call(cluster.http(1), "GET", "/readyz", None);
    assert_eq!(ready, Some((503, "not ready\n".to_owned())), "although it cannot store that it is fenced");
    run(&cluster, 2, &["produce", "copied", "value", "--key", "b"]);
    drop(frozen);
    let frozen = block_a_write(&mut cluster, (&dirs[1], &second), "only");
    run(&cluster, 2, &["produce", "copied", "value", "--key", "c"]);
    drop(frozen);
    cluster.wait_until_in_sync();
    assert_eq!(keys(&cluster, "copied"), "abc");
}

#[needs(loop_devices)]
#[test]
fn blocked_writes_hold_up_neither_other_topics_nor_changes_of_the_metadata() {
    let Some(mut cluster) = start() else { return };
    cluster.stop(1);
    let volume = move_to_volume(&cluster.second_dir(1));
    cluster.edit(1, "[config]\n", "[config]\n'log.dir.failure.timeout.ms' = 600000\n");
    cluster.spawn_with_threads(1, 1);
    cluster.wait_until_in_sync();
    write(&cluster, "only", "b");
    // Consumers need the topic of the groups, which could not be created on a frozen disk.
    ask(cluster.address(1), &FindCoordinatorRequest::default().with_coordinator_keys(vec!["group".into()])).unwrap();
    cluster.wait_until_in_sync();

    let batch = |value: &[u8]| {
        let mut batch = BatchBuilder::new();
        batch.append(SystemClock::default().now(), Some(b"c"), Some(value), HeaderSource::None).unwrap();
        batch.build().unwrap().into_bytes()
    };
    let frame = produce_frame("only", 0, batch(b"value"));
    let mut wires = [(); 8].map(|()| Wire::connect(cluster.port(1), Duration::from_secs(60)).unwrap());
    let frozen = volume.freeze();
    wires.iter_mut().for_each(|wire| wire.send_frame(&frame).unwrap());
    write(&cluster, "third", "b");
    assert_eq!((keys(&cluster, "third"), keys(&cluster, "only")), ("ab".to_owned(), "ab".to_owned()));

    // The change of the blocked partition has to wait, and the next change must not wait behind it.
    let file = cluster.file(1).with_file_name("t.toml");
    for (topic, config) in [("only", "'retention.bytes' = 999999"), ("third", "'max.message.bytes' = 200")] {
        let config = format!("config = {{ 'min.insync.replicas' = 1, {config} }}");
        fs::write(&file, format!("[topic]\nname = '{topic}'\nreplica-assignment = [[1]]\n{config}")).unwrap();
        run(&cluster, 2, &["apply", file.to_str().unwrap()]);
    }
    let large = produce_batch(cluster.port(1), "third", 0, batch(&[0; 500]));
    assert_eq!(large.error, 10, "MESSAGE_TOO_LARGE: {}", large.message);
    drop(frozen);
    until(|| keys(&cluster, "only"), |keys| keys == "abcccccccc");
}
