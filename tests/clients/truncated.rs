//! Logs that lose their last records, and metadata that is lost. New records and schemas must not be taken for the lost ones.

use crate::aggregates::apply;
use crate::cluster_admin::run;
use crate::commands::done;
use crate::problems::{await_problem, list};
use millrace_tests::broker::{Broker, Options, skipped_on_kafka, skipped_on_several_nodes};
use millrace_tests::cluster::Cluster;
use millrace_tests::network::Network;
use millrace_tests::rest;
use serde_json::{Value, json};
use std::fs;

fn produce(broker: &Broker, topic: &str, values: &str) {
    done(broker, &["produce", topic], &values.replace(' ', "\n"));
}

/// Returns the values that a command prints, with spaces between them.
fn consume(broker: &Broker, arguments: &str) -> String {
    let line = format!("consume --values {arguments}");
    Vec::from_iter(done(broker, &Vec::from_iter(line.split(' ')), "").lines()).join(" ")
}

fn restart_after_power_loss(broker: &mut Broker) {
    fs::write(broker.data_dir().join("boot-id"), "another").unwrap();
    broker.restart();
}

#[test]
fn groups_and_queues_get_the_records_that_take_the_offsets_of_those_lost_with_the_power() {
    if skipped_on_kafka("its groups skip them") || skipped_on_several_nodes("the topic has one replica") {
        return;
    }
    let mut broker = Broker::start();
    let orders = "partitions = 1\nconfig.'flush.messages' = 1000000\n[[queue]]\ngroup = 'workers'\n";
    let view = "kind = 'view'\nof = 'orders'\n[[plugin]]\nuse = 'mask-fields'\nstage = 'fetch'\non-fault = 'pass'\n\
                config.fields = ['card']\nlimits.time = '10s'\n";
    apply(&broker, &[("orders", orders), ("shown", view), ("other", "")]);
    let segment = broker.data_dir().join("orders-0/00000000000000000000.log");
    produce(&broker, "orders", "a b");
    let kept = fs::read(&segment).unwrap();
    produce(&broker, "orders", "c d");
    for reader in ["orders --group ahead", "shown --group viewers"] {
        assert_eq!(consume(&broker, reader), "a b c d");
    }
    assert_eq!(consume(&broker, "orders --group behind --max 1"), "a");
    done(&broker, &["group", "seek", "workers", "--topic", "orders", "--to", "start"], "");
    assert_eq!(consume(&broker, "orders --queue workers --max 4"), "a b c d");

    broker.kill();
    fs::write(&segment, kept).unwrap();
    restart_after_power_loss(&mut broker);
    produce(&broker, "orders", "x y z");
    for reader in ["orders --group ahead", "shown --group viewers", "orders --queue workers --max 3"] {
        assert_eq!(consume(&broker, reader), "x y z", "{reader}");
    }
    assert_eq!(consume(&broker, "orders --group behind"), "b x y z");
    let problem = await_problem(broker.http(), "log-truncated", "topic orders");
    assert!(problem["cause"].as_str().unwrap().contains("orders-0 from offset 2 on"), "{problem}");
    assert_eq!(list(broker.http(), "").iter().filter(|problem| problem["code"] == "log-truncated").count(), 1);

    // A power loss that takes no record moves nobody back.
    broker.kill();
    restart_after_power_loss(&mut broker);
    produce(&broker, "orders", "last");
    for reader in ["orders --group ahead", "orders --queue workers --max 1"] {
        assert_eq!(consume(&broker, reader), "last", "{reader}");
    }
}

#[test]
fn a_group_gets_the_records_of_a_leader_that_was_not_in_sync() {
    if skipped_on_kafka("it has no topic files") {
        return;
    }
    let config = vec![("offsets.topic.num.partitions".to_owned(), "1".to_owned())];
    let mut cluster = Cluster::with(&Options { config, ..Options::default() }, Network::Loopback);
    let on = |cluster: &Cluster, line: &str| run(cluster, 3, &Vec::from_iter(line.split(' ')));
    let await_state = |cluster: &mut Cluster, leader: i32, in_sync: usize| {
        cluster.wait(3, "a leader and its replicas", |metadata| {
            let topic =
                metadata.topics.iter().find(|topic| topic.name.as_ref().is_some_and(|name| name.as_str() == "t"));
            let partition = topic.and_then(|topic| topic.partitions.first());
            partition.is_some_and(|partition| partition.leader_id.0 == leader && partition.isr_nodes.len() == in_sync)
        });
    };
    let file = cluster.file(1).with_file_name("t.toml");
    let configs = "'min.insync.replicas' = 1, 'unclean.leader.election.enable' = true";
    fs::write(&file, format!("[topic]\nname = 't'\nreplica-assignment = [[1, 2]]\nconfig = {{ {configs} }}\n"))
        .unwrap();
    on(&cluster, &format!("apply {}", file.display()));
    await_state(&mut cluster, 1, 2);
    on(&cluster, "produce t kept");
    assert_eq!(on(&cluster, "consume t --values --group g"), "kept\n");
    cluster.stop(2);
    await_state(&mut cluster, 1, 1);
    on(&cluster, "produce t lost");
    assert_eq!(on(&cluster, "consume t --values --group g"), "lost\n");

    cluster.kill(1);
    cluster.spawn(2);
    await_state(&mut cluster, 2, 1);
    on(&cluster, "produce t new");
    on(&cluster, "produce t newer");
    assert_eq!(on(&cluster, "consume t --values --group g"), "new\nnewer\n");
    await_problem(cluster.http(3), "log-truncated", "topic t");
}

#[test]
fn no_context_gives_out_the_id_of_a_schema_that_was_lost_with_the_metadata() {
    if skipped_on_kafka("it has no registry") || skipped_on_several_nodes("the other nodes have the metadata") {
        return;
    }
    let mut broker = Broker::start();
    let register = |broker: &Broker, kind: &str| {
        ["orders-value", ":.shop:orders-value"].map(|subject| {
            let schema = json!({"schema": json!(kind).to_string()});
            let (_, body) =
                rest::call(broker.http(), "POST", &format!("/subjects/{subject}/versions"), Some(&schema)).unwrap();
            serde_json::from_str::<Value>(&body).unwrap()["id"].as_i64().expect(&body)
        })
    };
    let lost = register(&broker, "string");
    broker.stop();
    fs::remove_dir_all(broker.data_dir().join("cluster")).unwrap();
    broker.restart();
    let new = register(&broker, "int");
    assert!(new[0] > lost[0] && new[1] > lost[1], "{new:?} after {lost:?}");
}
