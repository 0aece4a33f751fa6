//! Connectors on three nodes, of which one after the other is killed or paused. `MILLRACE_CONNECTOR_KILLS` sets how often.
//! With that variable, the test also demands the time, which a busy machine cannot keep.

use crate::runtime::{Target, numbers, push_scripted, source};
use crate::support::{committed, deploy, rest, status_when};
use millrace_tests::cluster::Cluster;
use millrace_tests::extent;
use millrace_tests::patience::until;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const TASKS: u64 = 3;
/// The time within which the tasks of a killed node must store records again.
const TAKEOVER: Duration = Duration::from_secs(5);

fn tasks(status: &Value) -> &[Value] {
    status["tasks"].as_array().map_or(&[], Vec::as_slice)
}

/// Waits until all tasks of the connectors run, and none on this node. Returns the number of tasks on each node.
fn running(cluster: &Cluster, asked: usize, without: Option<usize>) -> Vec<usize> {
    let is_on = |task: &Value, node: usize| task["worker_id"] == cluster.address(node);
    let runs = |task: &Value| task["state"] == "RUNNING" && !without.is_some_and(|node| is_on(task, node));
    let all = ["in", "out"].map(|name| {
        status_when(cluster.http(asked), name, |it| tasks(it).len() as u64 == TASKS && tasks(it).iter().all(runs))
    });
    cluster.ids().map(|node| all.iter().flat_map(tasks).filter(|task| is_on(task, node)).count()).collect()
}

/// Returns the records that each task of the source has stored.
fn progress(http: u16) -> Vec<u64> {
    let offsets = rest(http, "GET", "/connectors/in/offsets", None).1;
    offsets["offsets"].as_array().unwrap().iter().map(|it| it["offset"]["next"].as_u64().unwrap()).collect()
}

fn wait_until_all_advance(http: u16) {
    let before = until(|| progress(http), |all| all.len() as u64 == TASKS);
    until(|| progress(http), |now| now.iter().zip(&before).all(|(now, before)| now > before));
}

#[test]
fn tasks_move_when_their_node_fails_and_nothing_is_lost_or_stored_twice() {
    let long = std::env::var("MILLRACE_CONNECTOR_KILLS").ok().map(|text| text.parse().unwrap());
    let kills = long.unwrap_or_else(|| extent::pick(1, 3));
    let (mut cluster, target) = (Cluster::start(), Target::new());
    push_scripted(cluster.http(1));
    let config = json!({"count": 1_000_000, "per.poll": 5, "pause.ms": 20, "tasks.max": TASKS, "topic.creation.default.partitions": 3, "topic.creation.default.replication.factor": 3});
    deploy(cluster.http(1), "in", source(config));
    deploy(cluster.http(2), "out", target.config(json!({"topics": "numbers", "tasks.max": TASKS})));
    for round in 0..=kills {
        until(|| running(&cluster, 1, None), |spread| *spread == [2, 2, 2]);
        let (node, other, is_pause) = (round % 3 + 1, (round + 1) % 3 + 1, round == kills);
        wait_until_all_advance(cluster.http(other));
        let began = Instant::now();
        // A paused node comes back with tasks that believe they still run.
        if is_pause {
            cluster.signal(node, Signal::STOP)
        } else {
            cluster.kill(node)
        }
        running(&cluster, other, Some(node));
        let moved = began.elapsed();
        wait_until_all_advance(cluster.http(other));
        let (stored, fault) = (began.elapsed(), if is_pause { "paused" } else { "killed" });
        eprintln!(
            "node {node} was {fault}: its tasks ran elsewhere after {moved:.2?}; all sources had stored records after {stored:.2?}"
        );
        assert!(long.is_none() || is_pause || stored < TAKEOVER);
        if is_pause {
            cluster.signal(node, Signal::CONT)
        } else {
            cluster.spawn(node)
        }
        cluster.wait_until_in_sync();
    }
    rest(cluster.http(1), "PUT", "/connectors/in/stop", None);
    status_when(cluster.http(1), "in", |status| status["connector"]["state"] == "STOPPED");
    let total = usize::try_from(progress(cluster.http(1)).iter().sum::<u64>()).unwrap();
    until(|| committed(&cluster.bootstrap(), "numbers").len(), |found| *found >= total);
    let records = committed(&cluster.bootstrap(), "numbers");
    for task in 0..TASKS {
        let found = numbers(&records, task);
        assert!(
            found.iter().copied().eq(0..found.len() as u64),
            "the records of task {task} have a gap or a duplicate"
        );
    }
    assert_eq!(records.len(), total);
    until(|| target.lines().into_iter().collect::<BTreeSet<_>>().len(), |distinct| *distinct == total);
    eprintln!("{total} records, of which the sink got {} twice", target.lines().len() - total);
}
