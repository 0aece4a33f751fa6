//! Tests of several nodes over a network in memory, with simulated disks and paused time.

use super::*;
use bytes::{Bytes, BytesMut};
use futures::future::{BoxFuture, join_all, pending, ready};
use millrace_metadata::{
    AlterPartition, ApplyError, BrokerRegistration, Command, ContentHash, NewTopic, Partition, Placement, Response,
};
use millrace_model::{NodeId, Offload, PartitionId, Random, TopicId};
use millrace_peer::memory::MemoryNetwork;
use millrace_peer::{Introduction, Peers};
use millrace_protocol::RequestHeader;
use millrace_protocol::node::{encode_response, split_request};
use millrace_storage::io::Disk;
use millrace_storage::io::sim::{Crash, SimDisk};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;
use uuid::Uuid;

mod clocks;
mod damage;
mod migration;
mod reach;
mod slow;
mod voters;

/// A request with this text gets no response, and its connection is never closed, as if the machine had lost its power.
const UNANSWERED: &str = "unanswered";
const SESSION: Duration = Duration::from_secs(9);
const BALANCE: Duration = Duration::from_secs(300);

#[derive(Debug)]
struct InPlace;
impl Offload for InPlace {
    fn run(&self, job: Box<dyn FnOnce() + Send>) {
        job();
    }
}

#[derive(Debug)]
struct Seeded(AtomicU64);
impl Random for Seeded {
    fn fill(&self, into: &mut [u8]) {
        for byte in into {
            let next = self.0.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed);
            *byte = (next.wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 56) as u8;
        }
    }
}

fn address(node: i32) -> String {
    format!("node-{node}:9192")
}

/// A machine with its disk, on which a node may run.
struct Machine {
    network: MemoryNetwork,
    node: i32,
    seeds: Vec<String>,
    directory: u128,
    address: String,
    /// The name under which the others know it, if that is not its address.
    name: Option<String>,
    /// The port for clients.
    port: u16,
    session: Duration,
    quorum: millrace_config::kafka_keys::QuorumOptions,
    /// How often it elects the preferred leaders as the controller.
    balance: Duration,
    only_controller: bool,
    /// Whether its data directory shows that a node of a cluster has used it.
    was_member: bool,
    accepts_loss: bool,
    lost_unsynced: bool,
    disk: SimDisk,
    clock: Arc<dyn millrace_model::Clock>,
    seed: u64,
}

/// A running node.
struct Running {
    cluster: ClusterHandle,
    server: JoinHandle<()>,
    plugins: Mutex<Option<Promise<Weak<dyn NodePlugins>>>>,
}

impl Running {
    fn serve_plugins(&self, plugins: &Arc<dyn NodePlugins>) {
        self.plugins.lock().unwrap().take().unwrap().fulfill(Arc::downgrade(plugins));
    }
}

/// Ends the server of a node whose start fails or is given up.
struct Starting(Option<JoinHandle<()>>);

impl Drop for Starting {
    fn drop(&mut self) {
        self.0.iter().for_each(JoinHandle::abort);
    }
}

impl Machine {
    fn new(network: &MemoryNetwork, node: i32, seeds: &[i32], seed: u64) -> Self {
        let disk = SimDisk::new(seed);
        disk.create_dir_all(Path::new("/data")).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        let seeds = seeds.iter().map(|seed| address(*seed)).collect();
        Self {
            network: network.clone(),
            node,
            address: address(node),
            name: None,
            port: 9091 + u16::try_from(node).unwrap(),
            session: SESSION,
            quorum: crate::pace::tests::defaults().options,
            balance: BALANCE,
            only_controller: false,
            was_member: false,
            accepts_loss: false,
            lost_unsynced: false,
            seeds,
            directory: u128::from(node.unsigned_abs()),
            disk,
            clock: Arc::new(millrace_model::SystemClock::default()),
            seed,
        }
    }

    async fn start(&self) -> Result<Running, ClusterError> {
        let running = self.register().await?;
        running.cluster.unfence().await;
        Ok(running)
    }

    /// Starts the node. Its broker is fenced.
    async fn register(&self) -> Result<Running, ClusterError> {
        let (id, address) = (NodeId::new(self.node), self.name.clone().unwrap_or_else(|| self.address.clone()));
        let (promise, plugins) = Late::promised();
        let requests = NodeRequests::new(id, NodeServices { plugins, ..NodeServices::default() });
        let server = tokio::spawn(serve(self.network.listen(&self.address), requests.clone()));
        let mut starting = Starting(Some(server));
        let directory = Uuid::from_u128(self.directory);
        let broker = BrokerRegistration {
            id,
            host: "127.0.0.1".into(),
            port: self.port,
            listeners: Default::default(),
            rack: None,
            incarnation: directory,
            node_address: Some(address.clone()),
            lost_unsynced: self.lost_unsynced,
        };
        let others = OtherNodes {
            peers: Peers::new(self.network.of(&self.address), Introduction { node: id, cluster: None }),
            address,
            seeds: self.seeds.clone(),
            directory,
            was_member: self.was_member,
            forms: true,
            requests,
            session_timeout: self.session,
            quorum: self.quorum,
            balance_interval: Some(self.balance),
            only_controller: self.only_controller,
            max_version: millrace_metadata::MetadataVersion::NEWEST,
            clock: Arc::clone(&self.clock),
            progress: StartProgress::default(),
            security: crate::NodeSecurity::default(),
        };
        let options = ClusterOptions {
            broker: (!self.only_controller).then_some(broker),
            others: Some(others),
            snapshot_every: 50,
            accepts_loss: self.accepts_loss,
            ..ClusterOptions::new(id, "/data/cluster".into())
        };
        let random = Arc::new(Seeded(AtomicU64::new(self.seed * 1000 + u64::from(self.node.unsigned_abs()))));
        let seams = Seams { disk: Arc::new(self.disk.clone()), offload: Arc::new(InPlace), random };
        let cluster = Cluster::start(options, seams).await?;
        let server = starting.0.take().unwrap();
        Ok(Running { cluster, server, plugins: Mutex::new(Some(promise)) })
    }

    /// Ends the node as `kill -9` does, and starts the machine's system again.
    async fn kill(&mut self, running: Running) {
        running.server.abort();
        running.cluster.shutdown().await;
        drop(running);
        self.disk = self.disk.restart(Crash::Process);
    }
}

/// Serves the requests of other nodes, as the node listener does.
async fn serve(mut connections: UnboundedReceiver<DuplexStream>, requests: NodeRequests) {
    let mut tasks = JoinSet::new();
    while let Some(stream) = connections.recv().await {
        tasks.spawn(answer(stream, requests.clone(), |response| response));
    }
}

/// `change` gets each response after the introduction.
async fn answer(mut stream: DuplexStream, requests: NodeRequests, change: impl Fn(Vec<u8>) -> Vec<u8>) {
    let mut other: Option<NodeConnection> = None;
    while let Ok(size) = stream.read_u32().await {
        let mut frame = vec![0; size as usize];
        if stream.read_exact(&mut frame).await.is_err() {
            return;
        }
        let mut frame = Bytes::from(frame);
        let header = RequestHeader::split_from(&mut frame).unwrap();
        let (text, data) = split_request(frame).unwrap();
        if String::from_utf8_lossy(&text).contains(UNANSWERED) {
            return std::mem::forget(stream);
        }
        let response = match &other {
            Some(other) => {
                let response = other.answer(&text, data).await;
                change(response)
            }
            None => {
                let (introduced, response) = requests.introduce(&text).unwrap();
                other = Some(introduced);
                response
            }
        };
        let mut out = BytesMut::new();
        encode_response(&mut out, header.correlation_id, &response);
        if stream.write_all(&out).await.is_err() {
            return;
        }
    }
}

fn seed() -> u64 {
    let seed = std::env::var("MILLRACE_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(7);
    println!("MILLRACE_SEED={seed}");
    seed
}

/// Starts a new cluster with the nodes 1 to `count`.
async fn form(network: &MemoryNetwork, count: i32, seed: u64) -> (Vec<Machine>, Vec<Running>) {
    let seeds: Vec<_> = (1..=count).collect();
    let machines: Vec<_> = seeds.iter().map(|node| Machine::new(network, *node, &seeds, seed)).collect();
    let started = join_all(machines.iter().map(Machine::start)).await;
    (machines, started.into_iter().map(|node| node.unwrap()).collect())
}

/// Cuts all links of a machine.
fn isolate(network: &MemoryNetwork, machines: &[Machine], at: usize) {
    for other in machines.iter().filter(|other| other.node != machines[at].node) {
        network.cut(&address(machines[at].node), &address(other.node));
        network.cut(&address(other.node), &address(machines[at].node));
    }
}

fn topic(name: &str) -> Command {
    replicated_topic(name, 1)
}

fn replicated_topic(name: &str, factor: i16) -> Command {
    let mut id = [0; 16];
    name.bytes().zip(&mut id).for_each(|(from, to)| *to = from);
    let placement = Placement::Spread { partitions: 1, factor, seed: 0 };
    let id = TopicId::new(Uuid::from_bytes(id));
    let topic = NewTopic { id, name: name.into(), placement, config: BTreeMap::new(), attachments: Vec::new() };
    Command::CreateTopics { topics: vec![topic] }
}

async fn eventually(what: &str, mut condition: impl FnMut() -> bool) -> Duration {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < Duration::from_secs(60), "{what}: not after a minute");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    began.elapsed()
}

/// Returns the position of the only controller.
fn controller(nodes: &[Running]) -> Option<usize> {
    let known = nodes.first()?.cluster.controller()?;
    let agreed = nodes.iter().all(|node| node.cluster.controller() == Some(known));
    nodes.iter().position(|node| node.cluster.node_id() == known).filter(|_| agreed)
}

async fn wait_for_controller(nodes: &[Running]) -> usize {
    eventually("a controller", || controller(nodes).is_some()).await;
    controller(nodes).unwrap()
}

#[tokio::test(start_paused = true)]
async fn three_new_nodes_form_one_cluster_and_every_node_accepts_proposals() {
    let (_machines, nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    let id = nodes[0].cluster.cluster_id();
    for (at, node) in nodes.iter().enumerate() {
        let name = format!("t{at}");
        let Response::Created(created) = node.cluster.propose(topic(&name)).await.unwrap() else { panic!() };
        assert!(created[0].is_ok());
        let image = node.cluster.image();
        assert!(image.topic(&name).is_some(), "the node's own image has the change");
        assert_eq!((image.cluster_id(), id.len()), (Some(id.as_str()), 22));
        let again = node.cluster.propose(topic(&name)).await.unwrap();
        assert_eq!(again, Response::Created(vec![Err(ApplyError::TopicExists { name })]));
    }
    wait_for_controller(&nodes).await;
    let last = nodes[2].cluster.image().index();
    for node in &nodes {
        eventually("all changes", || node.cluster.image().index() >= last).await;
        let image = node.cluster.image();
        assert_eq!((image.brokers().len(), image.topic_count()), (3, 3));
        let epoch = node.cluster.broker_epoch();
        assert_eq!(image.broker(epoch.id).unwrap().broker_epoch(), epoch);
    }
}

#[tokio::test(start_paused = true)]
async fn the_cluster_survives_the_loss_of_its_controller_and_takes_it_back() {
    let network = MemoryNetwork::default();
    let (mut machines, mut nodes) = form(&network, 3, seed()).await;
    nodes[0].cluster.propose(topic("before")).await.unwrap();
    let lost = wait_for_controller(&nodes).await;
    let id = nodes[lost].cluster.node_id();
    machines[lost].kill(nodes.remove(lost)).await;
    let elected = eventually("a new controller", || controller(&nodes).is_some()).await;
    assert!(elected < Duration::from_secs(1), "{elected:?}");
    let fenced = eventually("the dead broker is fenced", || {
        nodes.iter().all(|node| node.cluster.image().broker(id).unwrap().fenced)
    });
    println!("a new controller after {elected:?}, the dead broker fenced {:?} later", fenced.await);
    for (node, name) in nodes.iter().zip(["a", "b"]) {
        node.cluster.propose(topic(name)).await.unwrap();
    }
    let back = machines[lost].start().await.unwrap();
    let image = back.cluster.image();
    assert!(["before", "a", "b"].iter().all(|name| image.topic(name).is_some()));
    assert!(!image.broker(id).unwrap().fenced);
    assert_eq!(back.cluster.cluster_id(), nodes[0].cluster.cluster_id());
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_was_down_leads_its_partitions_again_after_a_while() {
    let (network, balance) = (MemoryNetwork::default(), crate::extent::pick(Duration::from_secs(60), BALANCE));
    let mut machines = [1, 2, 3].map(|node| Machine { balance, ..Machine::new(&network, node, &[1, 2, 3], seed()) });
    let started = join_all(machines.iter().map(Machine::start)).await;
    let mut nodes: Vec<_> = started.into_iter().map(|node| node.unwrap()).collect();
    nodes[0].cluster.propose(replicated_topic("t", 3)).await.unwrap();
    let partition = |node: &Running| node.cluster.image().topic("t").unwrap().partitions[0].clone();
    let preferred = partition(&nodes[0]).leader;
    let lost = nodes.iter().position(|node| node.cluster.node_id() == preferred).unwrap();
    machines[lost].kill(nodes.remove(lost)).await;
    eventually("another leader", || partition(&nodes[0]).leader != preferred).await;
    nodes.push(machines[lost].start().await.unwrap());
    // The followers have caught up.
    let Partition { leader, leader_epoch, partition_epoch, replicas, .. } = partition(&nodes[0]);
    let image = nodes[0].cluster.image();
    let change = AlterPartition {
        at: image.topic("t").unwrap().at(PartitionId::new(0)),
        leader_epoch,
        partition_epoch,
        isr: replicas,
    };
    let broker = image.broker(leader).unwrap().broker_epoch();
    let altered =
        nodes[0].cluster.propose(Command::AlterPartitions { broker, partitions: vec![change] }).await.unwrap();
    assert!(matches!(altered, Response::Altered(partitions) if partitions[0].is_ok()));
    tokio::time::sleep(balance / 2).await;
    assert_eq!(partition(&nodes[0]).leader, leader);
    tokio::time::sleep(balance).await;
    assert_eq!(partition(&nodes[0]).leader, preferred);
}

#[tokio::test(start_paused = true)]
async fn five_nodes_elect_a_controller_after_every_loss_whatever_the_seed() {
    for seed in seed()..seed() + crate::extent::pick(3, 20) {
        let network = MemoryNetwork::default();
        let (mut machines, mut nodes) = form(&network, 5, seed).await;
        for round in 0..2 {
            let lost = wait_for_controller(&nodes).await;
            let node = nodes.remove(lost);
            machines.remove(lost).kill(node).await;
            let elected = eventually("a new controller", || controller(&nodes).is_some()).await;
            assert!(elected < Duration::from_secs(3), "seed {seed}: {elected:?}");
            nodes[0].cluster.propose(topic(&format!("t{round}"))).await.unwrap();
        }
        assert_eq!(nodes.len(), 3);
        for node in nodes {
            node.server.abort();
            node.cluster.shutdown().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_cut_off_does_not_depose_the_controller() {
    let network = MemoryNetwork::default();
    let (machines, nodes) = form(&network, 3, seed()).await;
    let leader = wait_for_controller(&nodes).await;
    let cut_off = (leader + 1) % 3;
    let [one, other] = [address(machines[cut_off].node), address(machines[leader].node)];
    let third = address(machines[3 - leader - cut_off].node);
    let term = |node: &Running| node.cluster.group().raft.metrics().borrow().current_term;
    let before = term(&nodes[leader]);
    // First only the link to the controller, then all.
    for peers in [vec![&other], vec![&other, &third]] {
        for peer in peers {
            network.cut(&one, peer);
            network.cut(peer, &one);
        }
        tokio::time::sleep(Duration::from_secs(5)).await;
        nodes[leader].cluster.propose(topic("meanwhile")).await.unwrap();
        network.heal();
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!((controller(&nodes), term(&nodes[leader]), term(&nodes[cut_off])), (Some(leader), before, before));
    }
    nodes[cut_off].cluster.propose(topic("after")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_controller_that_was_cut_off_is_replaced_and_its_proposals_do_not_take_effect_later() {
    let network = MemoryNetwork::default();
    let (machines, nodes) = form(&network, 3, seed()).await;
    let lost = wait_for_controller(&nodes).await;
    isolate(&network, &machines, lost);
    let cluster = nodes[lost].cluster.clone();
    let orphan = tokio::spawn(async move { cluster.propose(topic("orphan")).await });
    let others: Vec<_> = nodes.iter().filter(|node| node.cluster.node_id() != nodes[lost].cluster.node_id()).collect();
    let old = nodes[lost].cluster.node_id();
    let elected = eventually("a new controller", || {
        others.iter().all(|node| node.cluster.controller().is_some_and(|new| new != old))
    });
    assert!(elected.await < Duration::from_secs(3));
    others[0].cluster.propose(topic("new")).await.unwrap();
    network.heal();
    let error = orphan.await.unwrap().unwrap_err();
    assert!(matches!(error, ProposeError::Unknown { .. } | ProposeError::TimedOut { .. }), "{error}");
    eventually("the old controller has the new topic", || nodes[lost].cluster.image().topic("new").is_some()).await;
    assert!(nodes.iter().all(|node| node.cluster.image().topic("orphan").is_none()));
}

#[tokio::test(start_paused = true)]
async fn a_controller_whose_disk_takes_no_writes_is_replaced() {
    let (machines, nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    let stuck = wait_for_controller(&nodes).await;
    let (old, other) = (nodes[stuck].cluster.node_id(), &nodes[(stuck + 1) % 3].cluster);
    machines[stuck].disk.set_capacity(Some(0));
    let began = Instant::now();
    let error = other.propose(topic("stuck")).await.unwrap_err();
    assert!(matches!(error, ProposeError::Unknown { .. }), "{error}");
    assert_ne!(other.controller(), Some(old));
    other.propose(topic("next")).await.unwrap();
    assert!(began.elapsed() < Duration::from_secs(8), "{:?}", began.elapsed());
    machines[stuck].disk.set_capacity(None);
    eventually("the old controller follows", || nodes[stuck].cluster.image().topic("next").is_some()).await;
    assert!(nodes[stuck].cluster.image().topic("stuck").is_none());
}

#[tokio::test(start_paused = true)]
async fn large_commands_get_entries_of_their_own_and_too_large_ones_are_refused() {
    let (_machines, nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    let config = |key: &str, bytes| Command::SetClusterConfig {
        set: BTreeMap::from([(key.to_owned(), Some("x".repeat(bytes)))]),
        replace: false,
    };
    let node = &nodes[(wait_for_controller(&nodes).await + 1) % 3].cluster;
    let error = node.propose(config("huge", 17 << 20)).await.unwrap_err();
    assert!(matches!(error, ProposeError::TooLarge { .. }), "{error}");
    let before = node.image().index();
    let set = join_all(["a", "b", "c"].map(|key| node.propose(config(key, 3 << 20)))).await;
    assert!(set.iter().all(Result::is_ok), "{set:?}");
    assert_eq!((node.image().cluster_config().len(), node.image().index()), (3, before + 3));
}

/// The plugins of a node that has one component.
#[derive(Debug)]
struct OneComponent(Bytes);

impl NodePlugins for OneComponent {
    fn start_once(
        &self,
        _: &str,
        attachment: &millrace_metadata::Attachment,
    ) -> BoxFuture<'_, Result<(), PluginError>> {
        self.keep(attachment.plugin.hash)
    }

    fn part(&self, hash: ContentHash, offset: u64, most: usize) -> BoxFuture<'_, io::Result<Option<(u64, Bytes)>>> {
        let from = usize::try_from(offset).unwrap();
        let part = self.0.slice(from..self.0.len().min(from + most));
        let found = (ContentHash::of(&self.0) == hash).then(|| (self.0.len() as u64, part));
        Box::pin(ready(Ok(found)))
    }

    fn keep(&self, hash: ContentHash) -> BoxFuture<'_, Result<(), PluginError>> {
        let is_known = ContentHash::of(&self.0) == hash;
        let error = PluginError { kind: PluginErrorKind::NotAPlugin, reason: "it is no plugin".into() };
        Box::pin(ready(if is_known { Ok(()) } else { Err(error) }))
    }

    fn in_force(&self, topics: Vec<TopicId>, _: u64) -> BoxFuture<'_, Vec<(TopicId, PluginError)>> {
        let failed = |topic| (topic, PluginError::failed("no memory is left"));
        Box::pin(ready(topics.into_iter().map(failed).collect()))
    }

    fn refusals(&self, _: &str) -> Vec<millrace_plugin_types::RefusalInfo> {
        Vec::new()
    }

    fn usage(&self) -> Vec<millrace_metrics::PluginUsage> {
        Vec::new()
    }

    fn shadow(
        &self,
        _: TopicId,
        _: Vec<millrace_metadata::Attachment>,
        _: Duration,
    ) -> BoxFuture<'_, Result<millrace_plugin_types::ShadowReport, PluginError>> {
        Box::pin(pending())
    }
}

#[tokio::test(start_paused = true)]
async fn a_component_is_fetched_in_parts_and_shared_with_all_running_nodes() {
    let (_machines, nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    let component = Bytes::from((0..2_500_000).map(|at| (at / 7) as u8).collect::<Vec<_>>());
    let (hash, unknown) = (ContentHash::of(&component), ContentHash::of(b""));
    let plugins: Arc<dyn NodePlugins> = Arc::new(OneComponent(component.clone()));
    nodes[1].serve_plugins(&plugins);
    let first = &nodes[0].cluster;
    let [second, third] = [1, 2].map(|at: usize| nodes[at].cluster.node_id());
    assert_eq!(first.component_of(second, hash).await.unwrap(), Some(component));
    assert_eq!(first.component_of(second, unknown).await.unwrap(), None);
    assert!(first.component_of(third, hash).await.is_err(), "it does not serve its plugins yet");

    let sharing = tokio::spawn({
        let first = first.clone();
        async move { first.share_component(hash).await }
    });
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(!sharing.is_finished(), "the third node is still starting");
    nodes[2].serve_plugins(&plugins);
    assert_eq!(sharing.await.unwrap(), Ok(()));
    let refused = first.share_component(unknown).await.unwrap_err();
    let reason = format!("node {second}: it is no plugin");
    assert_eq!(refused, PluginError { kind: PluginErrorKind::NotAPlugin, reason: reason.into() });
}

/// The plugins of a node whose disk hangs.
#[derive(Debug)]
struct Hanging;

impl NodePlugins for Hanging {
    fn start_once(
        &self,
        _: &str,
        attachment: &millrace_metadata::Attachment,
    ) -> BoxFuture<'_, Result<(), PluginError>> {
        self.keep(attachment.plugin.hash)
    }

    fn part(&self, _: ContentHash, _: u64, _: usize) -> BoxFuture<'_, io::Result<Option<(u64, Bytes)>>> {
        Box::pin(pending())
    }

    fn keep(&self, _: ContentHash) -> BoxFuture<'_, Result<(), PluginError>> {
        Box::pin(pending())
    }

    fn in_force(&self, _: Vec<TopicId>, _: u64) -> BoxFuture<'_, Vec<(TopicId, PluginError)>> {
        Box::pin(pending())
    }

    fn refusals(&self, _: &str) -> Vec<millrace_plugin_types::RefusalInfo> {
        Vec::new()
    }

    fn usage(&self) -> Vec<millrace_metrics::PluginUsage> {
        Vec::new()
    }

    fn shadow(
        &self,
        _: TopicId,
        _: Vec<millrace_metadata::Attachment>,
        _: Duration,
    ) -> BoxFuture<'_, Result<millrace_plugin_types::ShadowReport, PluginError>> {
        Box::pin(pending())
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_is_confirmed_by_all_running_brokers_with_replicas_or_the_error_names_the_broker() {
    let (_machines, nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    let [own, second, third] = [0, 1, 2].map(|at: usize| &nodes[at].cluster);
    for (name, factor) in [("t1", 1), ("t3", 3)] {
        own.propose(replicated_topic(name, factor)).await.unwrap();
    }
    let image = own.image();
    let [single, all] = ["t1", "t3"].map(|name| image.topic(name).unwrap());
    let elsewhere = single.partitions[0].replicas.iter().filter(|node| **node != own.node_id()).count();

    let (failing, hanging): (Arc<dyn NodePlugins>, Arc<dyn NodePlugins>) =
        (Arc::new(OneComponent(Bytes::new())), Arc::new(Hanging));
    nodes[1].serve_plugins(&failing);
    nodes[2].serve_plugins(&hanging);
    let failed = own.in_force(&[single.id, all.id]).await;
    let of =
        |topic: TopicId| failed.iter().filter(|it| it.0 == topic).map(|it| it.1.reason.to_string()).collect::<Vec<_>>();
    let expected = [
        format!("node {}: no memory is left", second.node_id()),
        format!("node {} has not confirmed the change within 60 s", third.node_id()),
    ];
    assert_eq!(of(all.id), expected);
    assert_eq!(of(single.id).len(), elsewhere, "only brokers with replicas are asked");
}

#[tokio::test(start_paused = true)]
async fn requests_that_get_no_answer_delay_neither_entries_nor_elections() {
    let (_machines, mut nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    let leader = wait_for_controller(&nodes).await;
    let hanging: Arc<dyn NodePlugins> = Arc::new(Hanging);
    nodes.iter().for_each(|node| node.serve_plugins(&hanging));
    for (from, to) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
        for _ in 0..8 {
            let (from, to) = (nodes[from].cluster.clone(), nodes[to].cluster.node_id());
            tokio::spawn(async move { from.component_of(to, ContentHash::of(b"")).await });
        }
    }
    tokio::time::sleep(Duration::from_millis(100)).await;
    let began = Instant::now();
    nodes[leader].cluster.propose(topic("a")).await.unwrap();
    assert!(began.elapsed() < Duration::from_millis(100), "{:?}", began.elapsed());
    let lost = nodes.remove(leader);
    lost.server.abort();
    lost.cluster.shutdown().await;
    let elected = eventually("a new controller", || controller(&nodes).is_some()).await;
    assert!(elected < Duration::from_secs(1), "{elected:?}");
}

#[tokio::test(start_paused = true)]
async fn a_broker_leads_nothing_until_it_can_serve_requests() {
    let network = MemoryNetwork::default();
    let machines = [1, 2, 3].map(|node| Machine::new(&network, node, &[1, 2, 3], seed()));
    let nodes = join_all(machines.iter().map(Machine::register)).await;
    let nodes: Vec<_> = nodes.into_iter().map(|node| node.unwrap()).collect();
    let leader = wait_for_controller(&nodes).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    let created = nodes[leader].cluster.propose(topic("early")).await.unwrap();
    assert_eq!(created, Response::Created(vec![Err(ApplyError::NotEnoughBrokers { factor: 1, brokers: 0 })]));
    for node in [leader, (leader + 1) % 3] {
        nodes[node].cluster.unfence().await;
        let epoch = nodes[node].cluster.broker_epoch();
        assert!(!nodes[node].cluster.image().broker(epoch.id).unwrap().fenced);
    }
    let image = nodes[leader].cluster.image();
    assert_eq!(image.brokers().filter(|broker| broker.fenced).count(), 1, "the third one is still starting");
    nodes[leader].cluster.propose(topic("later")).await.unwrap();
    let image = nodes[leader].cluster.image();
    let third = nodes[(leader + 2) % 3].cluster.node_id();
    assert_ne!(image.topic("later").unwrap().partitions[0].leader, third);
}

#[tokio::test(start_paused = true)]
async fn a_silent_broker_is_fenced_after_its_session_and_unfenced_when_it_is_heard_from() {
    let network = MemoryNetwork::default();
    let (machines, nodes) = form(&network, 3, seed()).await;
    let leader = wait_for_controller(&nodes).await;
    let silent = (leader + 1) % 3;
    let id = nodes[silent].cluster.node_id();
    isolate(&network, &machines, silent);
    let fenced = || nodes[leader].cluster.image().broker(id).unwrap().fenced;
    let after = eventually("the broker is fenced", fenced).await;
    assert!(after.abs_diff(SESSION) < Duration::from_millis(300), "{after:?}");
    network.heal();
    eventually("the broker is unfenced", || !fenced()).await;
}

#[tokio::test(start_paused = true)]
async fn the_election_does_not_prolong_the_session_of_a_silent_controller() {
    let network = MemoryNetwork::default();
    let (machines, nodes) = form(&network, 3, seed()).await;
    let silent = wait_for_controller(&nodes).await;
    tokio::time::sleep(SESSION).await;
    isolate(&network, &machines, silent);
    let (id, other) = (nodes[silent].cluster.node_id(), &nodes[(silent + 1) % 3].cluster);
    let after = eventually("the broker is fenced", || other.image().broker(id).unwrap().fenced).await;
    assert!(after.abs_diff(SESSION) < Duration::from_millis(300), "{after:?}");
}

#[tokio::test(start_paused = true)]
async fn a_node_waits_for_the_failover_of_a_suspected_broker_but_not_long_if_it_is_alive() {
    let (mut machines, mut nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    let leader = wait_for_controller(&nodes).await;
    let (victim, other) = ((leader + 1) % 3, nodes[(leader + 2) % 3].cluster.clone());
    let broker = nodes[victim].cluster.broker_epoch();
    other.suspect(broker);
    tokio::time::timeout(Duration::from_secs(1), other.await_failover()).await.unwrap();
    assert!(!other.image().broker(broker.id).unwrap().fenced);

    other.suspect(broker);
    let is_fenced = async {
        other.await_failover().await;
        other.image().broker(broker.id).unwrap().fenced
    };
    assert!(tokio::join!(biased; is_fenced, machines[victim].kill(nodes.remove(victim))).0);
}

#[tokio::test(start_paused = true)]
async fn a_forwarded_proposal_ends_when_its_controller_is_elected_again_after_a_power_loss() {
    let network = MemoryNetwork::default();
    let (mut machines, mut nodes) = form(&network, 1, seed()).await;
    let observer = Machine::new(&network, 2, &[1], seed()).start().await.unwrap();
    let set = BTreeMap::from([(UNANSWERED.to_owned(), None)]);
    let restart = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        machines[0].kill(nodes.remove(0)).await;
        machines[0].start().await.unwrap()
    };
    let (lost, _controller) =
        tokio::join!(biased; observer.cluster.propose(Command::SetClusterConfig { set, replace: false }), restart);
    assert!(matches!(lost, Err(ProposeError::Unknown { .. })), "{lost:?}");
    observer.cluster.propose(Command::BARRIER).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_shuts_down_in_order_is_fenced_before() {
    let (_machines, nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    let leader = wait_for_controller(&nodes).await;
    for leaving in [(leader + 1) % 3, leader] {
        let id = nodes[leaving].cluster.node_id();
        nodes[leaving].cluster.leave().await;
        assert!(nodes[leaving].cluster.image().broker(id).unwrap().fenced);
    }
    let stays = 3 - leader - (leader + 1) % 3;
    eventually("another controller", || nodes[stays].cluster.controller() != Some(nodes[leader].cluster.node_id()))
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_cannot_lead_is_fenced_until_it_can_also_that_of_the_controller() {
    let (_machines, nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    let leader = wait_for_controller(&nodes).await;
    for node in [(leader + 1) % 3, leader] {
        let cluster = &nodes[node].cluster;
        let fenced = || nodes[leader].cluster.image().broker(cluster.node_id()).unwrap().fenced;
        cluster.set_can_lead(false);
        eventually("the broker is fenced", fenced).await;
        for _ in 0..40 {
            assert!(fenced());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        cluster.set_can_lead(true);
        eventually("the broker is unfenced", || !fenced()).await;
    }
}

/// The last heartbeat of a broker that shuts down arrives shortly before it is fenced.
#[tokio::test(start_paused = true)]
async fn a_heartbeat_from_before_the_fencing_does_not_end_it() {
    let network = MemoryNetwork::default();
    let (machines, nodes) = form(&network, 3, seed()).await;
    let leader = wait_for_controller(&nodes).await;
    let silent = (leader + 1) % 3;
    let broker = nodes[silent].cluster.broker_epoch();
    tokio::time::sleep(Duration::from_secs(1)).await;
    network.cut(&address(machines[silent].node), &address(machines[leader].node));
    nodes[leader].cluster.propose(Command::FenceBrokers { brokers: vec![broker] }).await.unwrap();
    let fenced = || nodes[leader].cluster.image().broker(broker.id).unwrap().fenced;
    for _ in 0..40 {
        assert!(fenced());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    network.heal();
    eventually("the broker is unfenced", || !fenced()).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_away_for_long_gets_a_snapshot() {
    let network = MemoryNetwork::default();
    let (mut machines, mut nodes) = form(&network, 3, seed()).await;
    let away = (wait_for_controller(&nodes).await + 1) % 3;
    machines[away].kill(nodes.remove(away)).await;
    for number in 0..300 {
        nodes[number % 2].cluster.propose(topic(&format!("t{number}"))).await.unwrap();
    }
    let back = machines[away].start().await.unwrap();
    assert_eq!(back.cluster.image().topic_count(), 300);
    assert!(back.cluster.propose(topic("more")).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_new_node_joins_an_existing_cluster() {
    let network = MemoryNetwork::default();
    let (_machines, nodes) = form(&network, 3, seed()).await;
    nodes[0].cluster.propose(topic("before")).await.unwrap();
    let new = Machine::new(&network, 4, &[1, 2, 3], seed()).start().await.unwrap();
    assert!(new.cluster.image().topic("before").is_some());
    new.cluster.propose(topic("by the new one")).await.unwrap();
    eventually("four brokers", || nodes[0].cluster.image().brokers().len() == 4).await;
}

#[tokio::test(start_paused = true)]
async fn the_whole_cluster_comes_back_after_a_power_loss() {
    let network = MemoryNetwork::default();
    let (mut machines, nodes) = form(&network, 3, seed()).await;
    nodes[1].cluster.propose(topic("kept")).await.unwrap();
    let id = nodes[0].cluster.cluster_id();
    for (machine, node) in machines.iter_mut().zip(nodes) {
        node.server.abort();
        node.cluster.shutdown().await;
        machine.disk = machine.disk.restart(Crash::Power);
    }
    let nodes: Vec<_> =
        join_all(machines.iter().map(Machine::start)).await.into_iter().map(|node| node.unwrap()).collect();
    for node in &nodes {
        assert!(node.cluster.image().topic("kept").is_some());
        assert_eq!(node.cluster.cluster_id(), id);
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_does_not_come_back_with_the_others_is_fenced_at_once() {
    let (mut machines, nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    join_all(machines.iter_mut().zip(nodes).map(|(machine, node)| machine.kill(node))).await;
    let nodes = join_all(machines[..2].iter().map(Machine::start)).await;
    let cluster = &nodes[0].as_ref().unwrap().cluster;
    let after = eventually("it is fenced", || cluster.image().broker(NodeId::new(3)).unwrap().fenced).await;
    assert!(after < Duration::from_secs(1), "{after:?}");
}

#[tokio::test(start_paused = true)]
async fn a_node_with_the_disk_of_another_cluster_is_refused() {
    let (mut machines, mut nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    let (mut foreign, mut others) = form(&MemoryNetwork::default(), 3, seed() + 1).await;
    machines[0].kill(nodes.remove(0)).await;
    foreign[0].kill(others.remove(0)).await;
    machines[0].disk = foreign[0].disk.clone();
    let started = tokio::time::timeout(SESSION, machines[0].start()).await.unwrap();
    assert!(matches!(started, Err(ClusterError::ForeignDirectory { .. })));
}

#[tokio::test(start_paused = true)]
async fn half_a_snapshot_is_refused_and_changes_nothing() {
    use super::messages::{NodeRequest, SnapshotPart};
    let (machines, nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    let leader = wait_for_controller(&nodes).await;
    let (sender, receiver) = (&nodes[leader].cluster, (leader + 1) % 3);
    let (vote, whole) = (sender.group().raft.metrics().borrow().vote, serde_json::to_vec(&*sender.image()).unwrap());
    let (first, second) = whole.split_at(whole.len() / 2);
    for (offset, half, reason) in
        [(0, first, "the snapshot: EOF"), (first.len() as u64, second, "no snapshot continues")]
    {
        let request = NodeRequest::Snapshot(SnapshotPart { vote, meta: Default::default(), offset, done: true });
        let text = serde_json::to_vec(&request).unwrap();
        let answer = sender.peers().ask_node(&machines[receiver].address, None, (&text, half), SESSION).await.unwrap();
        assert!(String::from_utf8_lossy(&answer).contains(reason), "{answer:?}");
    }
    nodes[receiver].cluster.propose(topic("afterwards")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_answers_garbage_does_not_disturb_the_others() {
    let network = MemoryNetwork::default();
    let (mut machines, mut nodes) = form(&network, 3, seed()).await;
    let faulty = wait_for_controller(&nodes).await;
    let running = nodes.remove(faulty);
    let requests = NodeRequests::new(running.cluster.node_id(), NodeServices::default());
    requests.serve(Arc::clone(running.cluster.quorum().unwrap()));
    machines[faulty].kill(running).await;
    let (mut connections, answers) = (network.listen(&machines[faulty].address), Arc::new(AtomicU64::new(0)));
    let counted = Arc::clone(&answers);
    tokio::spawn(async move {
        while let Some(stream) = connections.recv().await {
            let counted = Arc::clone(&counted);
            let garbage = move |_| {
                [&b"\xff"[..], b"", br#"{"Ok":7}"#][counted.fetch_add(1, Ordering::Relaxed) as usize % 3].to_vec()
            };
            tokio::spawn(answer(stream, requests.clone(), garbage));
        }
    });
    eventually("it has answered", || answers.load(Ordering::Relaxed) > 30).await;
    wait_for_controller(&nodes).await;
    nodes[0].cluster.propose(topic("afterwards")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_node_notices_that_it_was_unregistered_or_that_its_raft_has_ended() {
    let (_machines, nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    let failure = |at: usize| tokio::time::timeout(SESSION, nodes[at].cluster.failure());
    nodes[0].cluster.propose(Command::UnregisterBroker { id: NodeId::new(3) }).await.unwrap();
    assert!(matches!(failure(2).await, Ok(ClusterError::Unregistered { .. })));
    assert!(failure(1).await.is_err());
    nodes[1].cluster.group().raft.shutdown().await.unwrap();
    assert!(matches!(failure(1).await, Ok(ClusterError::Raft { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_failover_does_not_wait_for_thousands_of_proposals_of_clients() {
    let (_machines, nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    let cluster = &nodes[wait_for_controller(&nodes).await].cluster;
    for group in 0..5_000 {
        let (cluster, set) = (cluster.clone(), [("key".to_owned(), Some("value".to_owned()))].into());
        tokio::spawn(async move {
            cluster.propose(Command::SetGroupConfig { group: group.to_string(), set, replace: false }).await
        });
    }
    let cluster = cluster.clone();
    let fencing = tokio::spawn(async move {
        cluster.propose(Command::FenceBrokers { brokers: Vec::new() }).await.unwrap();
        cluster.image().group_configs().count()
    });
    assert!(fencing.await.unwrap() < 1_000);
}

#[tokio::test(start_paused = true)]
async fn a_registration_that_arrives_late_does_not_fence_a_running_broker_for_ever() {
    let (_machines, nodes) = form(&MemoryNetwork::default(), 3, seed()).await;
    for Running { cluster, .. } in &nodes {
        let known = || Arc::clone(cluster.image().broker(cluster.node_id()).unwrap());
        cluster.propose(Command::StartBroker(known().registration.clone())).await.unwrap();
        tokio::time::sleep(SESSION).await;
        assert_eq!((known().fenced, known().broker_epoch()), (false, cluster.broker_epoch()));
    }
}
