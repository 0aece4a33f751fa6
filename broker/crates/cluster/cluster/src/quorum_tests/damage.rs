//! Nodes whose metadata is damaged or rolled back, or that return with an empty disk.

use super::*;
use crate::tests::{FileFault, repairs};
use std::path::PathBuf;
use tokio::time::{sleep, timeout};

const JOURNAL: &str = "/data/cluster/journal";
const SNAPSHOT: &str = "/data/cluster/snapshot";
const WITNESS: &str = "/data/cluster/synced";

fn read(machine: &Machine, path: &str) -> Vec<u8> {
    machine.disk.read(Path::new(path), 1 << 24).unwrap()
}

/// Returns the machine with an empty disk.
fn emptied(machine: &Machine) -> Machine {
    Machine { directory: 99, ..Machine::new(&machine.network, machine.node, &[1, 2, 3], machine.seed + 1) }
}

/// Returns three stopped machines, of which only the first two have the topic `kept`, and the journal that the second
/// had before.
async fn with_topic_on_two() -> (Vec<Machine>, Vec<u8>) {
    let (mut machines, mut nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    // The third must have all of that journal, or the second would never vote for it.
    sleep(Duration::from_secs(2)).await;
    let older = read(&machines[1], JOURNAL);
    machines[2].kill(nodes.remove(2)).await;
    wait_for_controller(&nodes).await;
    nodes[0].cluster.propose(topic("kept")).await.unwrap();
    join_all(machines.iter_mut().zip(nodes).map(|(machine, node)| machine.kill(node))).await;
    (machines, older)
}

/// Starts the second and the third machine, and the first one much later. All must then have the topic.
async fn expect_wait_for_the_first(machines: &[Machine], case: &str) {
    let late = async {
        sleep(Duration::from_secs(8)).await;
        machines[0].start().await
    };
    let (first, second, third) = tokio::join!(biased; late, machines[1].start(), machines[2].start());
    let nodes = [first.unwrap(), second.unwrap(), third.unwrap()];
    assert!(nodes.iter().all(|node| node.cluster.image().topic("kept").is_some()), "{case}");
    eventually("the repair is counted", || repairs(&nodes[1].cluster) == 1).await;
    for node in nodes {
        node.server.abort();
        node.cluster.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_damaged_journal_helps_to_elect_no_controller_that_lacks_its_entries() {
    for fault in FileFault::ALL {
        let (machines, older) = with_topic_on_two().await;
        fault.apply(&machines[1].disk, JOURNAL, &older);
        expect_wait_for_the_first(&machines, &format!("{fault:?}")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_witness_or_without_a_disk_it_asks_the_other_voters() {
    for fault in [Some(FileFault::Deleted), Some(FileFault::Flipped), None] {
        let (mut machines, older) = with_topic_on_two().await;
        match fault {
            Some(fault) => {
                fault.apply(&machines[1].disk, JOURNAL, &older);
                FileFault::Deleted.apply(&machines[1].disk, WITNESS, &[]);
                machines[1].was_member = true;
            }
            None => machines[1] = emptied(&machines[1]),
        }
        expect_wait_for_the_first(&machines, &format!("{fault:?}")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_witness_does_not_limit_what_a_damaged_journal_has_lost() {
    let (machines, older) = with_topic_on_two().await;
    let journal = Path::new(JOURNAL);
    let disk = &machines[1].disk;
    let mut bytes = read(&machines[1], JOURNAL);
    disk.replace_synced(journal, &older).unwrap();
    let (opened, state) = crate::journal::Journal::open(Arc::new(disk.clone()), journal).unwrap().unwrap();
    opened.witness().write(&state.confirmed()).unwrap();
    bytes[older.len() / 2] ^= 1;
    disk.replace_synced(journal, &bytes).unwrap();
    expect_wait_for_the_first(&machines, "an old witness").await;
}

#[tokio::test(start_paused = true)]
async fn the_witness_of_a_shutdown_survives_a_power_loss() {
    let (mut machines, older) = with_topic_on_two().await;
    assert_eq!(machines[1].disk.synced(Path::new(WITNESS)), Some(read(&machines[1], WITNESS)));
    machines[1].disk = machines[1].disk.restart(Crash::Power);
    FileFault::Older.apply(&machines[1].disk, JOURNAL, &older);
    expect_wait_for_the_first(&machines, "a power loss after the shutdown").await;
}

#[tokio::test(start_paused = true)]
async fn after_a_power_loss_the_witness_does_not_limit_what_a_cut_journal_has_lost() {
    let (mut machines, older) = with_topic_on_two().await;
    let journal = Path::new(JOURNAL);
    let disk = &machines[1].disk;
    disk.replace_synced(journal, &older).unwrap();
    let (opened, state) = crate::journal::Journal::open(Arc::new(disk.clone()), journal).unwrap().unwrap();
    opened.witness().write(&state.confirmed()).unwrap();
    disk.replace_synced(journal, &older[..older.len() / 2]).unwrap();
    machines[1].lost_unsynced = true;
    expect_wait_for_the_first(&machines, "an old witness").await;
}

#[tokio::test(start_paused = true)]
async fn the_loss_is_remembered_across_a_restart_until_an_operator_accepts_it() {
    let (mut machines, older) = with_topic_on_two().await;
    FileFault::Older.apply(&machines[1].disk, JOURNAL, &older);
    for _ in 0..2 {
        assert!(timeout(Duration::from_secs(4), join_all(machines[1..].iter().map(Machine::start))).await.is_err());
        sleep(Duration::from_secs(1)).await;
        for machine in &mut machines[1..] {
            machine.disk = machine.disk.restart(Crash::Power);
        }
    }
    machines[1].accepts_loss = true;
    let nodes = join_all(machines[1..].iter().map(Machine::start)).await;
    let cluster = &nodes[0].as_ref().unwrap().cluster;
    assert!(cluster.image().topic("kept").is_none());
    let problems = cluster.problems().list(millrace_model::Timestamp::new(0));
    assert!(problems.iter().any(|problem| problem.code == "metadata-damaged"), "{problems:?}");
}

#[tokio::test(start_paused = true)]
async fn damaged_witnesses_alone_stop_nobody() {
    let (machines, _) = with_topic_on_two().await;
    for (machine, fault) in machines.iter().zip([FileFault::Deleted, FileFault::Flipped, FileFault::Zeroed]) {
        fault.apply(&machine.disk, WITNESS, &[]);
    }
    for node in join_all(machines[1..].iter().map(Machine::start)).await {
        assert!(node.unwrap().cluster.image().topic("kept").is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_damaged_snapshot_gets_that_of_the_controller() {
    let (mut machines, mut nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    let mut older = Vec::new();
    for number in 0..260 {
        nodes[0].cluster.propose(topic(&format!("t{number}"))).await.unwrap();
        if number == 70 {
            older = read(&machines[2], SNAPSHOT);
        }
    }
    for fault in FileFault::ALL {
        machines[2].kill(nodes.remove(2)).await;
        fault.apply(&machines[2].disk, SNAPSHOT, &older);
        nodes.push(machines[2].start().await.unwrap());
        assert_eq!(nodes[2].cluster.image().topic_count(), 260, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn every_voter_can_return_with_an_empty_disk_and_then_votes_again() {
    let (mut machines, mut nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    nodes[0].cluster.propose(topic("kept")).await.unwrap();
    let id = nodes[0].cluster.cluster_id();
    for at in 0..3 {
        machines[at].kill(nodes.remove(at)).await;
        let directory = 100 + at as u128;
        machines[at] = Machine { directory, ..emptied(&machines[at]) };
        // The first start ends before the broker serves.
        let interrupted = machines[at].register().await.unwrap();
        machines[at].kill(interrupted).await;
        nodes.insert(at, machines[at].start().await.unwrap());
        let cluster = &nodes[at].cluster;
        assert!(cluster.cluster_id() == id && cluster.image().topic("kept").is_some());
        let member = || cluster.quorum().unwrap().member_of(cluster.node_id()).unwrap().1;
        eventually("the new directory", || member().directory == Some(Uuid::from_u128(directory))).await;
        assert_eq!(cluster.voters().len(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn an_empty_disk_does_not_replace_a_node_that_runs() {
    let (machines, nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    let epoch = nodes[1].cluster.broker_epoch();
    let second = Machine { address: address(9), ..emptied(&machines[1]) };
    assert!(matches!(second.start().await, Err(ClusterError::Join(JoinError::SameNodeId { .. }))));
    assert_eq!(nodes[1].cluster.broker_epoch(), epoch);
}

#[tokio::test(start_paused = true)]
async fn two_empty_disks_of_three_neither_vote_nor_form_a_second_cluster() {
    let (mut machines, _) = with_topic_on_two().await;
    machines[0] = emptied(&machines[0]);
    machines[1] = Machine { directory: 98, ..emptied(&machines[1]) };
    assert!(timeout(Duration::from_secs(10), join_all(machines.iter().map(Machine::start))).await.is_err());
    assert!(machines[..2].iter().all(|machine| machine.disk.stat(Path::new(JOURNAL)).is_err()));
}

/// The files of a machine at one moment.
struct DiskSnapshot(BTreeMap<PathBuf, Vec<u8>>);

impl DiskSnapshot {
    fn of(machine: &Machine) -> Self {
        let disk = &machine.disk;
        Self(disk.files().into_iter().map(|path| (path.clone(), disk.content(&path).unwrap())).collect())
    }

    fn put_back(&self, machine: &Machine) {
        for path in machine.disk.files().iter().chain(self.0.keys()) {
            machine.disk.replace_behind(path, self.0.get(path).cloned());
        }
    }
}

/// Lets all nodes see and store the marks of each other.
async fn exchange_marks() {
    sleep(Duration::from_secs(2)).await;
}

/// Stops the third node, creates the topic `kept`, and stops the others.
async fn stop_with_topic_on_two(machines: &mut [Machine], mut nodes: Vec<Running>) {
    exchange_marks().await;
    machines[2].kill(nodes.remove(2)).await;
    wait_for_controller(&nodes).await;
    nodes[0].cluster.propose(topic("kept")).await.unwrap();
    join_all(machines.iter_mut().zip(nodes).map(|(machine, node)| machine.kill(node))).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_rolled_back_within_its_run_helps_to_elect_no_controller_that_lacks_its_entries() {
    for is_remounted in [false, true] {
        let (mut machines, nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
        exchange_marks().await;
        let snapshot = DiskSnapshot::of(&machines[1]);
        if is_remounted {
            // The beat does not count on another mount, so the third node must have seen a later entry.
            nodes[0].cluster.propose(topic("seen")).await.unwrap();
        }
        stop_with_topic_on_two(&mut machines, nodes).await;
        snapshot.put_back(&machines[1]);
        if is_remounted {
            machines[1].disk = machines[1].disk.remount();
        }
        expect_wait_for_the_first(&machines, &format!("remounted: {is_remounted}")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn neither_does_a_former_disk_that_returns() {
    let (mut machines, mut nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    machines[1].kill(nodes.remove(1)).await;
    let empty = emptied(&machines[1]);
    let former = std::mem::replace(&mut machines[1], empty);
    nodes.insert(1, machines[1].start().await.unwrap());
    stop_with_topic_on_two(&mut machines, nodes).await;
    machines[1] = Machine { disk: former.disk.remount(), ..former };
    expect_wait_for_the_first(&machines, "the former disk").await;
}

#[tokio::test(start_paused = true)]
async fn two_nodes_that_are_rolled_back_follow_the_third_and_know_that_they_lack_records_until_they_serve() {
    let (mut machines, mut nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    exchange_marks().await;
    let snapshots = [DiskSnapshot::of(&machines[0]), DiskSnapshot::of(&machines[1])];
    nodes[2].cluster.propose(topic("kept")).await.unwrap();
    exchange_marks().await;
    join_all(machines.iter_mut().zip(nodes).map(|(machine, node)| machine.kill(node))).await;
    for (snapshot, machine) in snapshots.iter().zip(&machines) {
        snapshot.put_back(machine);
    }
    // The first start ends before the brokers serve.
    for (is_outdated, serves) in [(true, false), (true, true), (false, true)] {
        nodes = join_all(machines.iter().map(Machine::register)).await.into_iter().map(Result::unwrap).collect();
        assert!(nodes.iter().all(|node| node.cluster.image().topic("kept").is_some()));
        let outdated: Vec<bool> = nodes.iter().map(|node| node.cluster.has_outdated_disk()).collect();
        assert_eq!(outdated, [is_outdated, is_outdated, false]);
        if serves {
            join_all(nodes.iter().map(|node| node.cluster.unfence())).await;
        }
        exchange_marks().await;
        join_all(machines.iter_mut().zip(nodes).map(|(machine, node)| machine.kill(node))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_or_a_power_loss_is_not_taken_for_a_rollback() {
    for crash in [Crash::Process, Crash::Power] {
        let (mut machines, nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
        stop_with_topic_on_two(&mut machines, nodes).await;
        machines[1].disk = machines[1].disk.restart(crash);
        let started = timeout(Duration::from_secs(5), join_all(machines[1..].iter().map(Machine::register)));
        for node in started.await.unwrap() {
            let node = node.unwrap();
            assert!(node.cluster.image().topic("kept").is_some() && !node.cluster.has_outdated_disk());
        }
    }
}
