//! Measures the processor time of a metadata change in a cluster of twenty nodes, while the number of its partitions grows.

use crate::client::Outcome;
use crate::faults::Hardware;
use crate::history::History;
use crate::machine::{Machine, Time};
use crate::network::Network;
use crate::node::{Server, Setup};
use crate::seeded::Seeded;
use millrace_metadata::{Command, ElectionKind, NewTopic, Placement, Reassignment};
use millrace_model::{NodeId, PartitionId, Random, TopicId, TopicPartition};
use rustix::time::{ClockId, clock_gettime};
use std::collections::BTreeMap;
use std::time::Duration;

const NODES: u8 = 20;
const PARTITIONS_OF_TOPIC: usize = 100;
/// The number of changes in a measurement.
const CHANGES: u32 = 30;
/// The milliseconds in which a node reacts to a change. In a longer time, its periodic work would hide that.
const REACTION: usize = 20;

struct Cluster {
    time: Time,
    network: Network,
    servers: Vec<Server>,
    /// The steps of the nodes since this was cleared: the node, the index of its metadata after the step, and the processor time.
    steps: Vec<(NodeId, u64, Duration)>,
}

impl Cluster {
    fn tick(&mut self) -> Outcome<()> {
        let clock = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap();
        let now_ms = self.time.ms() + 1;
        self.time.set(now_ms);
        self.network.deliver(now_ms);
        for (node, server) in (1..).map(NodeId::new).zip(&mut self.servers) {
            let began = clock();
            server.tick(now_ms)?;
            let time = clock() - began;
            self.steps.push((node, index(server), time));
        }
        Ok(())
    }

    /// Proposes commands one after the other.
    fn propose(&mut self, commands: Vec<Command>) -> Outcome<()> {
        let cluster = self.servers[0].view().unwrap().cluster;
        let mut proposer = Machine::start(async move {
            for command in commands {
                cluster.propose(command).await.map_err(|error| error.to_string())?;
            }
            Ok(())
        });
        while !proposer.is_finished() {
            proposer.tick(true);
            self.tick()?;
        }
        proposer.outcome()
    }

    /// Returns the processor time in which each of these nodes applies a command and reacts to it.
    fn measure(&mut self, command: Command, nodes: &[NodeId]) -> Outcome<Vec<Duration>> {
        self.steps.clear();
        self.propose(vec![command])?;
        let applied = index(&self.servers[0]);
        while self.servers.iter().any(|server| index(server) < applied) {
            self.tick()?;
        }
        (0..REACTION).try_for_each(|_| self.tick())?;
        let reaction = |node: &NodeId| {
            let steps = self.steps.iter().filter(|(of, index, _)| of == node && *index >= applied);
            steps.take(REACTION).map(|(.., time)| time).sum()
        };
        Ok(nodes.iter().map(reaction).collect())
    }
}

/// Prints a table for a hundredth, a tenth and all of the partitions. Each has three replicas.
pub fn run(partitions: usize) -> Outcome<()> {
    let (random, time) = (Seeded::new(1), Time::default());
    let (network, history) = (Network::new(random.branch()), History::new(time.clone()));
    let setup = Setup {
        nodes: NODES,
        flush: false,
        has_pairs: false,
        follow: None,
        has_two_disks: false,
        is_operated: false,
        has_authorizer: false,
        has_queue: false,
        crosses_queues: false,
        has_names: false,
        lists_problems: false,
        store: None,
        is_tiered: false,
        is_restored: false,
        warehouse: None,
        is_damaged: false,
        has_slow_links: false,
        network: network.clone(),
        history,
    };
    let servers = (1..=NODES).map(|number| Server::new(&setup, number, random.branch(), Hardware::new(time.clone())));
    let mut cluster = Cluster { servers: servers.collect(), time, network, steps: Vec::new() };
    // The seeds form the cluster before the others join it.
    for nodes in [0..5, 5..NODES.into()] {
        cluster.servers[nodes.clone()].iter_mut().for_each(Server::start);
        while cluster.servers[nodes.clone()].iter().any(|server| server.view().is_none()) {
            cluster.tick()?;
        }
    }
    println!(
        "| partitions | replicas open | µs of a node for a new config: lowest tenth, median | for a new leader | for producer ids | ms of an idle node per second |\n|--:|--:|--:|--:|--:|--:|"
    );
    let mut topics = Vec::new();
    for size in [partitions / 100, partitions / 10, partitions] {
        let new: Vec<_> = (topics.len()..size.div_ceil(PARTITIONS_OF_TOPIC)).map(|it| topic(it, &random)).collect();
        topics.extend(new.iter().map(|topic| topic.id));
        cluster.propose(new.chunks(100).map(|topics| Command::CreateTopics { topics: topics.to_vec() }).collect())?;
        (0..2_000).try_for_each(|_| cluster.tick())?;
        cluster.steps.clear();
        (0..2_000).try_for_each(|_| cluster.tick())?;
        let idle = cluster.steps.iter().map(|(.., time)| time).sum::<Duration>() / 2 / u32::from(NODES);
        let mut times = [Vec::new(), Vec::new(), Vec::new()];
        for number in 0..CHANGES {
            let topic = random.one_of(&topics);
            let set = BTreeMap::from([("retention.ms".to_owned(), Some((1_000_000 + number).to_string()))]);
            let at = TopicPartition { topic, partition: PartitionId::new(0) };
            let image = cluster.servers[0].view().unwrap().cluster.image();
            let mut replicas = image.partition(at).unwrap().1.replicas.to_vec();
            times[0].extend(cluster.measure(Command::SetTopicConfig { topic, set, replace: false }, &replicas)?);
            replicas.rotate_left(1);
            let partitions = vec![Reassignment { at, replicas: Some(replicas.clone()), keeps_factor: true }];
            cluster.measure(Command::ReassignPartitions { partitions }, &[])?;
            let election = Command::ElectLeaders { partitions: Some(vec![at]), kind: ElectionKind::Preferred };
            times[1].extend(cluster.measure(election, &replicas)?);
            // This touches no topic. So it shows how much slower the same work gets when the nodes do not fit into the processor's caches.
            times[2].extend(cluster.measure(Command::AllocateProducerIds { count: 1 }, &replicas)?);
        }
        let [config, leader, ids] = times.map(|mut times| {
            times.sort_unstable();
            [10, 2].map(|part| times[times.len() / part].as_micros().to_string()).join(", ")
        });
        let open: usize = cluster.servers.iter().map(|server| server.view().unwrap().partitions.all().len()).sum();
        println!("| {size} | {open} | {config} | {leader} | {ids} | {:.1} |", idle.as_secs_f64() * 1e3);
    }
    Ok(())
}

fn index(server: &Server) -> u64 {
    server.view().map_or(0, |view| view.cluster.image().index())
}

fn topic(number: usize, random: &Seeded) -> NewTopic {
    NewTopic {
        id: TopicId::new(random.uuid()),
        name: format!("topic-{number}"),
        placement: Placement::Spread {
            partitions: PARTITIONS_OF_TOPIC.try_into().unwrap(),
            factor: 3,
            seed: random.next(),
        },
        config: BTreeMap::new(),
        attachments: Vec::new(),
    }
}
