//! Sinks whose position is not in the log.

use crate::runtime::{Target, broker, delete_topic, name, order, position, push_scripted, write};
use crate::support::{command, deploy, metric, rest, task_in_state};
use millrace_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use millrace_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use millrace_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use millrace_protocol::messages::{DeleteRecordsRequest, GroupId, OffsetCommitRequest, OffsetFetchRequest};
use millrace_tests::broker::{Broker, Options, skipped_on_several_nodes};
use millrace_tests::cluster::Cluster;
use millrace_tests::network::Network;
use millrace_tests::patience::until;
use millrace_tests::wire::ask;
use serde_json::json;
use std::fs;

fn delete_records(broker: &Broker, before: i64) {
    let partitions = vec![DeleteRecordsPartition::default().with_offset(before)];
    let topic = DeleteRecordsTopic::default().with_name(name("in")).with_partitions(partitions);
    let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(10_000);
    assert_eq!(ask(&broker.bootstrap(), &request).unwrap().topics[0].partitions[0].error_code, 0);
}

fn set_offset(http: u16, sink: &str, offset: i64) -> u16 {
    order(http, sink, "stop");
    let one = json!({"partition": {"kafka_topic": "in", "kafka_partition": 0}, "offset": {"kafka_offset": offset}});
    rest(http, "PATCH", &format!("/connectors/{sink}/offsets"), Some(json!({"offsets": [one]}))).0
}

/// Commits an offset with the metadata and the leader epoch of the only one that a group has.
fn commit_again(broker: &Broker, group: &str, offset: i64) {
    let group = GroupId(group.to_owned().into());
    let asked = OffsetFetchRequestGroup::default().with_group_id(group.clone()).with_topics(None);
    let request = OffsetFetchRequest::default().with_groups(vec![asked]);
    let fetch = || ask(&broker.bootstrap(), &request).unwrap().groups.remove(0).topics;
    let stored = until(fetch, |topics| !topics.is_empty()).remove(0);
    let partition = OffsetCommitRequestPartition::default()
        .with_committed_offset(offset)
        .with_committed_leader_epoch(stored.partitions[0].committed_leader_epoch)
        .with_committed_metadata(stored.partitions[0].metadata.clone());
    let topic = OffsetCommitRequestTopic::default()
        .with_name(name("in"))
        .with_topic_id(stored.topic_id)
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default().with_group_id(group).with_topics(vec![topic]);
    assert_eq!(ask(&broker.bootstrap(), &request).unwrap().topics[0].partitions[0].error_code, 0);
}

#[track_caller]
fn assert_fails(http: u16, sink: &str, words: &str) {
    let trace = task_in_state(http, sink, "FAILED")["trace"].to_string();
    assert!(trace.contains(words), "{trace}");
}

#[test]
fn records_that_are_deleted_before_a_sink_gets_them_stop_it_or_are_counted() {
    let (broker, targets) = (broker(), [Target::new(), Target::new()]);
    let http = broker.http();
    write(&broker, "in", &["before the sinks", "a"]);
    delete_records(&broker, 1);
    deploy(http, "strict", targets[0].config(json!({"topics": "in", "keeps.positions": true})));
    deploy(http, "tolerant", targets[1].config(json!({"topics": "in", "errors.tolerance": "all"})));
    for sink in ["strict", "tolerant"] {
        until(|| position(http, sink), |position| *position == 2);
        order(http, sink, "pause");
        task_in_state(http, sink, "PAUSED");
    }
    write(&broker, "in", &["lost", "lost", "b"]);
    delete_records(&broker, 4);
    ["strict", "tolerant"].into_iter().for_each(|sink| order(http, sink, "resume"));
    assert_fails(http, "strict", "the gap from offset 2 to 4 of in-0");
    assert_eq!(targets[1].values(2), ["a", "b"]);
    assert_eq!(metric(http, r#"millrace_connector_skipped_records_total{connector="tolerant"}"#), Some(2));
    until(|| command(http, &["status"]).1, |status| status.contains("records-skipped: connector tolerant, task 0"));
    // The position in the target is still 2, as it also is before transaction markers.
    assert_eq!(set_offset(http, "strict", 4), 200);
    order(http, "strict", "resume");
    assert_eq!(targets[0].values(2), ["a", "b"]);
}

#[test]
fn a_position_after_the_end_repeats_no_record() {
    let (broker, target) = (broker(), Target::new());
    let http = broker.http();
    write(&broker, "in", &["a"]);
    deploy(http, "out", target.config(json!({"topics": "in", "keeps.positions": true, "errors.tolerance": "all"})));
    target.values(1);
    assert_eq!([set_offset(http, "out", 2), set_offset(http, "out", 1)], [400, 200]);
    fs::write(target.file(), "in 0 0 a\nin 0 1 cut from the log\n").unwrap();
    order(http, "out", "resume");
    assert_fails(http, "out", "in-0 ends at offset 1, before the sink's offset 2");
    assert_eq!(target.lines().len(), 2);
}

#[test]
fn a_sink_moves_back_after_a_loss_of_records_and_stops_if_its_target_would_ignore_the_new_ones() {
    if skipped_on_several_nodes("the topic has one replica") {
        return;
    }
    let mut broker = broker();
    let targets = [Target::new(), Target::new()];
    let http = broker.http();
    command(http, &["topic", "create", "in", "--partitions", "1", "--config", "flush.messages=1000000"]);
    write(&broker, "in", &["a"]);
    let segment = broker.data_dir().join("in-0/00000000000000000000.log");
    let kept = fs::read(&segment).unwrap();
    write(&broker, "in", &["lost"]);
    deploy(http, "plain", targets[0].config(json!({"topics": "in"})));
    deploy(http, "exact", targets[1].config(json!({"topics": "in", "keeps.positions": true})));
    for (sink, target) in ["plain", "exact"].into_iter().zip(&targets) {
        target.values(2);
        order(http, sink, "pause");
        task_in_state(http, sink, "PAUSED");
    }
    broker.kill();
    fs::write(&segment, kept).unwrap();
    fs::write(broker.data_dir().join("boot-id"), "another").unwrap();
    broker.restart();
    write(&broker, "in", &["b", "c"]);
    ["plain", "exact"].into_iter().for_each(|sink| order(http, sink, "resume"));
    assert_fails(http, "exact", "in-0 has lost its records from offset 1 on");
    assert_eq!(targets[0].values(4), ["a", "lost", "b", "c"]);
}

#[test]
fn a_running_sink_gets_the_records_of_a_leader_that_was_not_in_sync() {
    let config = vec![("offsets.topic.num.partitions".to_owned(), "1".to_owned())];
    let mut cluster = Cluster::with(&Options { config, ..Options::default() }, Network::Loopback);
    let target = Target::new();
    let http = cluster.http(3);
    let await_state = |cluster: &mut Cluster, leader: i32, in_sync: usize| {
        cluster.wait(3, "a leader and its replicas", |metadata| {
            let topic = metadata.topics.iter().find(|topic| topic.name == Some(name("in")));
            let partition = topic.and_then(|topic| topic.partitions.first());
            partition.is_some_and(|partition| partition.leader_id.0 == leader && partition.isr_nodes.len() == in_sync)
        });
    };
    let file = cluster.file(1).with_file_name("in.toml");
    let configs = "'min.insync.replicas' = 1, 'unclean.leader.election.enable' = true";
    fs::write(&file, format!("[topic]\nname = 'in'\nreplica-assignment = [[1, 2]]\nconfig = {{ {configs} }}\n"))
        .unwrap();
    command(http, &["apply", file.to_str().unwrap()]);
    await_state(&mut cluster, 1, 2);
    push_scripted(http);
    deploy(http, "out", target.config(json!({"topics": "in", "node": 3})));
    command(http, &["produce", "in", "kept"]);
    target.values(1);
    cluster.stop(2);
    await_state(&mut cluster, 1, 1);
    command(http, &["produce", "in", "lost"]);
    until(|| position(http, "out"), |position| *position == 2);

    cluster.kill(1);
    cluster.spawn(2);
    await_state(&mut cluster, 2, 1);
    command(http, &["produce", "in", "new"]);
    command(http, &["produce", "in", "newer"]);
    assert_eq!(target.values(4), ["kept", "lost", "new", "newer"]);
}

#[test]
fn a_sink_moves_back_although_its_last_offset_has_reached_the_coordinator_after_the_loss() {
    if skipped_on_several_nodes("the topic has one replica") {
        return;
    }
    let mut broker = broker();
    let target = Target::new();
    let http = broker.http();
    command(http, &["topic", "create", "in", "--partitions", "1", "--config", "flush.messages=1000000"]);
    write(&broker, "in", &["a"]);
    let segment = broker.data_dir().join("in-0/00000000000000000000.log");
    let kept = fs::read(&segment).unwrap();
    write(&broker, "in", &["lost"]);
    deploy(http, "out", target.config(json!({"topics": "in"})));
    until(|| position(http, "out"), |position| *position == 2);
    order(http, "out", "stop");
    broker.kill();
    fs::write(&segment, kept).unwrap();
    fs::write(broker.data_dir().join("boot-id"), "another").unwrap();
    broker.restart();
    write(&broker, "in", &["b", "c"]);

    // This is the commit of a task whose node has not learned of the loss yet.
    commit_again(&broker, "connect-out", 2);
    order(http, "out", "resume");
    assert_eq!(target.values(3)[..3], ["a", "lost", "b"]);
}

#[test]
fn a_sink_that_begins_at_the_end_does_not_take_the_position_in_a_former_topic() {
    let (broker, target) = (broker(), Target::new());
    let http = broker.http();
    write(&broker, "in", &["old"]);
    let config = json!({"topics": "in", "keeps.positions": true, "consumer.override.auto.offset.reset": "latest"});
    deploy(http, "out", target.config(config));
    task_in_state(http, "out", "RUNNING");
    write(&broker, "in", &["a"]);
    target.values(1);
    order(http, "out", "restart?includeTasks=true");
    write(&broker, "in", &["b"]);
    assert_eq!(target.values(2), ["a", "b"]);
    assert!(delete_topic(&broker, "in"));
    write(&broker, "in", &["c", "d", "e", "f"]);
    assert_fails(http, "out", "but this connector has no committed offset");
    let failures = || metric(http, r#"millrace_connector_failures_total{connector="out"}"#);
    let before = failures();
    order(http, "out", "tasks/0/restart");
    until(failures, |now| *now > before);
    assert_fails(http, "out", "but this connector has no committed offset");
}
