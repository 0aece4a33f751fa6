//! Changes of the voters.

use super::*;
use millrace_metadata::{BucketAccess, ClusterBucket, Image, MetadataVersion, RestoredCluster};

/// Returns a change of a node with its first disk.
fn change(node: i32, votes: bool) -> VoterChange {
    let directory = Uuid::from_u128(u128::from(node.unsigned_abs()));
    VoterChange { node: NodeId::new(node), directory, votes }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_grows_to_five_voters_and_shrinks_to_the_new_ones() {
    let network = MemoryNetwork::default();
    let (mut machines, mut nodes) = form(&network, 3, seed()).await;
    for node in [4, 5] {
        machines.push(Machine::new(&network, node, &[1, 2, 3], seed()));
        nodes.push(machines.last().unwrap().start().await.unwrap());
    }
    let voters = |nodes: &[Running]| nodes[4].cluster.voters().iter().map(|id| id.get()).collect::<Vec<_>>();
    assert_eq!(voters(&nodes), [1, 2, 3]);
    for node in [4, 5] {
        nodes[1].cluster.change_voter(change(node, true)).await.unwrap();
    }
    eventually("node 5 knows", || voters(&nodes) == [1, 2, 3, 4, 5]).await;
    let error = |node: i32| VoterError::AlreadyVoter(NodeId::new(node));
    assert_eq!(nodes[1].cluster.change_voter(change(5, true)).await, Err(error(5)));
    let other = VoterChange { directory: Uuid::from_u128(99), ..change(5, false) };
    assert_eq!(nodes[1].cluster.change_voter(other).await, Err(VoterError::OtherDirectory(NodeId::new(5))));
    // The controller is among those that lose their votes.
    for node in [1, 2, 3] {
        eventually("a voter is the controller", || {
            controller(&nodes)
                .is_some_and(|index| nodes[index].cluster.voters().contains(&nodes[index].cluster.node_id()))
        })
        .await;
        // A new controller first has to hear from the others.
        while let Err(error) = nodes[4].cluster.change_voter(change(node, false)).await {
            assert!(!matches!(error, VoterError::NotAVoter(_)), "{node}: {error}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    eventually("node 5 knows", || voters(&nodes) == [4, 5]).await;
    eventually("a new voter is the controller", || controller(&nodes).is_some_and(|index| index >= 3)).await;
    nodes[0].cluster.propose(topic("after")).await.unwrap();
}

/// Gives the machine of node 1 the metadata files of a restore.
fn restore_on(machine: &Machine) {
    let VoterChange { node, directory, .. } = change(1, true);
    let broker = BrokerRegistration {
        id: node,
        host: "127.0.0.1".into(),
        port: machine.port,
        listeners: BTreeMap::new(),
        rack: None,
        incarnation: directory,
        node_address: None,
        lost_unsynced: false,
    };
    let original = Image::default().apply(1, &Command::Upgrade(MetadataVersion::OLDEST)).0;
    let image = original.restored(RestoredCluster {
        cluster_id: "restored".to_owned(),
        broker,
        bucket: ClusterBucket { url: "s3://backups".to_owned(), incarnation: 2, access: BucketAccess::Owner },
        index: 1,
        archives: Vec::new(),
        most_replicas: usize::MAX,
    });
    let founder = Founder { node, directory, for_others: Some((address(1), MetadataVersion::NEWEST)) };
    let disk: Arc<dyn Disk> = Arc::new(machine.disk.clone());
    found(&disk, Path::new("/data/cluster"), &founder, image).unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_seeds_of_a_restored_cluster_get_their_votes_together_and_only_once() {
    let network = MemoryNetwork::default();
    let machines = [1, 2, 4, 3].map(|node| Machine::new(&network, node, &[1, 2, 3], seed()));
    restore_on(&machines[0]);
    let mut nodes = Vec::new();
    for machine in &machines[..3] {
        nodes.push(machine.start().await.unwrap());
    }
    let first = nodes[0].cluster.clone();
    let voters = || Vec::from_iter(first.voters().iter().map(|id| id.get()));
    tokio::time::sleep(SESSION).await;
    assert_eq!(voters(), [1], "node 4 is no seed");
    nodes.push(machines[3].start().await.unwrap());
    eventually("the seeds vote", || voters() == [1, 2, 3] && !first.image().awaits_voters()).await;
    for node in [2, 3] {
        first.change_voter(change(node, false)).await.unwrap();
    }
    tokio::time::sleep(SESSION).await;
    assert_eq!(voters(), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_dead_voter_is_replaced_by_a_node_with_another_id() {
    let network = MemoryNetwork::default();
    let (mut machines, mut nodes) = form(&network, 3, seed()).await;
    machines[2].kill(nodes.pop().unwrap()).await;
    wait_for_controller(&nodes).await;
    assert_eq!(nodes[0].cluster.change_voter(change(4, true)).await, Err(VoterError::UnknownNode(NodeId::new(4))));
    tokio::time::sleep(SESSION).await;
    let refused = nodes[0].cluster.change_voter(change(2, false)).await;
    assert_eq!(refused, Err(VoterError::NoMajority { running: 1, all: 2 }), "3 is down");
    nodes[0].cluster.change_voter(change(3, false)).await.unwrap();
    let fourth = Machine::new(&network, 4, &[1, 2, 3], seed());
    nodes.push(fourth.start().await.unwrap());
    nodes[0].cluster.change_voter(change(4, true)).await.unwrap();
    let voters: Vec<_> = nodes[0].cluster.voters().iter().map(|id| id.get()).collect();
    assert_eq!(voters, [1, 2, 4]);
}

/// Returns the stopped machines of five voters. Only node 1 does not know the topic `late`.
async fn five_stopped_voters() -> Vec<Machine> {
    let (mut machines, mut nodes) = form(&MemoryNetwork::default(), 5, seed()).await;
    nodes[0].cluster.propose(topic("early")).await.unwrap();
    machines[0].kill(nodes.remove(0)).await;
    wait_for_controller(&nodes).await;
    nodes[0].cluster.propose(topic("late")).await.unwrap();
    eventually("all have the topic", || nodes.iter().all(|node| node.cluster.image().topic("late").is_some())).await;
    for (machine, node) in machines[1..].iter_mut().zip(nodes) {
        machine.kill(node).await;
    }
    machines
}

fn recover_on(machine: &Machine, lost: &[i32]) -> Result<crate::Recovery, RecoveryError> {
    let lost = lost.iter().copied().map(NodeId::new).collect();
    recover(Arc::new(machine.disk.clone()), Path::new("/data/cluster"), &lost, false)
}

#[tokio::test(start_paused = true)]
async fn the_survivor_with_the_newest_metadata_recovers_and_lost_nodes_cannot_take_the_cluster_back() {
    let machines = five_stopped_voters().await;
    assert!(matches!(recover_on(&machines[0], &[4, 5]), Err(RecoveryError::HasMajority(_))));
    assert!(matches!(recover_on(&machines[0], &[1, 4, 5]), Err(RecoveryError::ThisNode(_))));
    assert!(matches!(recover_on(&machines[0], &[4, 5, 6]), Err(RecoveryError::UnknownNode(_))));
    assert_eq!(recover_on(&machines[0], &[3, 4, 5]).unwrap().survivors, [NodeId::new(2)].into());
    recover_on(&machines[1], &[3, 4, 5]).unwrap();
    let nodes: Vec<_> =
        join_all(machines[..2].iter().map(Machine::start)).await.into_iter().map(Result::unwrap).collect();

    // The lost nodes are a majority of the former voters.
    let returned = join_all(machines[2..].iter().map(Machine::start));
    let _returned = tokio::time::timeout(SESSION, returned).await;
    tokio::time::sleep(SESSION).await;
    nodes[0].cluster.propose(topic("after")).await.unwrap();
    for node in &nodes {
        let image = node.cluster.image();
        assert_eq!(image.topics().map(|topic| topic.name.as_str()).collect::<Vec<_>>(), ["after", "early", "late"]);
        assert_eq!((image.brokers().len(), node.cluster.voters()), (2, vec![NodeId::new(2)]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_recovery_waits_for_a_survivor_that_is_down_or_has_newer_metadata() {
    let machines = five_stopped_voters().await;
    recover_on(&machines[0], &[3, 4, 5]).unwrap();
    let mut first = std::pin::pin!(machines[0].start());
    assert!(tokio::time::timeout(3 * SESSION, &mut first).await.is_err(), "node 2 is down");
    let both = futures::future::select(first, Box::pin(machines[1].start()));
    assert!(tokio::time::timeout(3 * SESSION, both).await.is_err(), "node 2 knows more, and was not asked");
}

#[tokio::test(start_paused = true)]
async fn a_survivor_that_was_not_asked_follows_one_that_knows_more() {
    let machines = five_stopped_voters().await;
    recover_on(&machines[1], &[3, 4, 5]).unwrap();
    for node in join_all(machines[..2].iter().map(Machine::start)).await {
        let cluster = &node.as_ref().unwrap().cluster;
        assert!(cluster.image().topic("late").is_some() && cluster.voters() == [NodeId::new(2)]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_whose_lost_nodes_still_run_is_not_recovered() {
    let (mut machines, mut nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    machines[0].kill(nodes.remove(0)).await;
    wait_for_controller(&nodes).await;
    nodes[0].cluster.propose(topic("meanwhile")).await.unwrap();
    recover_on(&machines[0], &[2, 3]).unwrap();
    let first = machines[0].start().await.unwrap();
    assert!(first.cluster.image().topic("meanwhile").is_some() && first.cluster.voters().len() == 3);
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_is_no_broker_returns_at_another_address() {
    let network = MemoryNetwork::default();
    let mut machines = [1, 2, 3].map(|node| Machine::new(&network, node, &[1, 2, 3], seed()));
    machines[2].only_controller = true;
    let mut nodes: Vec<_> =
        join_all(machines.iter().map(Machine::start)).await.into_iter().map(Result::unwrap).collect();
    machines[2].kill(nodes.pop().unwrap()).await;
    wait_for_controller(&nodes).await;
    nodes[0].cluster.propose(topic("meanwhile")).await.unwrap();
    let (leader, VoterChange { node, directory, .. }) = (&nodes[controller(&nodes).unwrap()].cluster, change(3, true));
    leader.update_voter(node, directory, &address(32)).await.unwrap();
    let is_stored = |running: &Running| running.cluster.address_of(node) == Some(address(32));
    eventually("all nodes have the address of UpdateRaftVoter", || nodes.iter().all(is_stored)).await;
    machines[2].address = address(33);
    let moved = tokio::time::timeout(SESSION, machines[2].start()).await.unwrap().unwrap();
    eventually("it gets the metadata", || moved.cluster.image().topic("meanwhile").is_some()).await;
}

#[tokio::test(start_paused = true)]
async fn the_controller_returns_at_another_address() {
    let (mut machines, mut nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    let former = controller(&nodes).unwrap();
    machines[former].kill(nodes.remove(former)).await;
    wait_for_controller(&nodes).await;
    machines[former].address = address(33);
    let moved = tokio::time::timeout(2 * SESSION, machines[former].start()).await.unwrap().unwrap();
    moved.cluster.propose(topic("after")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_has_just_stopped_does_not_count_and_a_successor_takes_the_vote_of_the_controller() {
    let (mut machines, mut nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    assert_eq!(controller(&nodes), Some(0));
    machines[2].kill(nodes.pop().unwrap()).await;
    let remove = |node| nodes[0].cluster.change_voter(change(node, false));
    assert_eq!(remove(2).await, Err(VoterError::NoMajority { running: 1, all: 2 }));
    remove(3).await.unwrap();
    remove(1).await.unwrap();
    assert_eq!((controller(&nodes), nodes[1].cluster.voters()), (Some(1), vec![NodeId::new(2)]));
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_leaves_the_raft_group_and_returns_with_its_disk_or_an_empty_one() {
    let network = MemoryNetwork::default();
    let (_machines, nodes) = form(&network, 3, seed()).await;
    let mut added = [4, 5, 6].map(|node| Machine::new(&network, node, &[1, 2, 3], seed()));
    let mut running = Vec::new();
    for machine in &added {
        running.push(machine.start().await.unwrap());
    }
    for votes in [true, false] {
        nodes[0].cluster.change_voter(change(5, votes)).await.unwrap();
    }
    for (machine, running) in added.iter_mut().zip(running) {
        machine.kill(running).await;
    }
    for node in [4, 5] {
        nodes[0].cluster.propose(Command::UnregisterBroker { id: NodeId::new(node) }).await.unwrap();
    }
    tokio::time::sleep(2 * SESSION).await;
    let members = || Vec::from_iter(nodes[0].cluster.quorum().unwrap().members().into_keys());
    assert_eq!(members(), [1, 2, 3, 6], "6 is only down");
    let returned = added[0].start().await.unwrap();
    returned.cluster.propose(topic("after")).await.unwrap();
    let with_new_disk = Machine { directory: 99, ..Machine::new(&network, 5, &[1, 2, 3], 1) };
    let former_voter = with_new_disk.start().await.unwrap();
    assert!(former_voter.cluster.image().topic("after").is_some());
    assert_eq!(members(), [1, 2, 3, 4, 5, 6]);
    assert_eq!(nodes[0].cluster.voters(), [1, 2, 3].map(NodeId::new));
}

/// The kind of openraft#898.
#[tokio::test(start_paused = true)]
async fn the_controller_continues_when_a_follower_is_restored_from_an_old_copy() {
    let (mut machines, mut nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    let follower = (wait_for_controller(&nodes).await + 1) % 3;
    let machine = &mut machines[follower];
    machine.kill(nodes.remove(follower)).await;
    let paths = ["/data/cluster/journal", "/data/cluster/synced"].map(Path::new);
    let copies = paths.map(|path| machine.disk.read(path, 1 << 20).unwrap());
    let running = machine.start().await.unwrap();
    running.cluster.propose(topic("later")).await.unwrap();
    machine.kill(running).await;
    for (path, copy) in paths.iter().zip(&copies) {
        machine.disk.replace(path, copy).unwrap();
    }
    let term = nodes[0].cluster.term();
    // It remains an old copy, although a start that is killed gets the newer metadata.
    for _ in 0..2 {
        let restored = machine.register().await.unwrap();
        assert!(restored.cluster.image().topic("later").is_some() && restored.cluster.has_outdated_disk());
        machine.kill(restored).await;
    }
    assert_eq!(nodes[0].cluster.term(), term);
    let served = machine.start().await.unwrap();
    machine.kill(served).await;
    assert!(!machine.register().await.unwrap().cluster.has_outdated_disk());
}

#[tokio::test(start_paused = true)]
async fn a_heartbeat_ends_only_one_fencing() {
    let network = MemoryNetwork::default();
    let (_machines, nodes) = form(&network, 3, seed()).await;
    let mut machine = Machine::new(&network, 4, &[1, 2, 3], seed());
    let running = machine.start().await.unwrap();
    machine.kill(running).await;
    tokio::time::sleep(SESSION / 4).await;
    assert!(nodes[0].cluster.image().broker(NodeId::new(4)).unwrap().fenced);
}
