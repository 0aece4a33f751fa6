//! The controller: the metadata of a cluster with one partition, and the commands that change it.

use millrace_metadata::{
    AlterPartition, Assignment, Broker, BrokerEpoch, BrokerRegistration, Command, ElectionKind, Image, MetadataVersion,
    NewTopic, Partition, Placement, Response,
};
use millrace_model::{LeaderEpoch, NodeId, PartitionId, TopicId, TopicPartition};
use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, RwLock};
use uuid::Uuid;

const TOPIC: TopicId = TopicId::new(Uuid::from_u128(1));
const AT: TopicPartition = TopicPartition { topic: TOPIC, partition: PartitionId::new(0) };

/// The metadata after one command. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Version(Arc<Content>);

#[derive(Debug)]
struct Content {
    /// The hash of all that the protocol depends on.
    key: u64,
    image: Image,
    partition: Partition,
    assignments: Vec<Assignment>,
}

impl PartialEq for Version {
    fn eq(&self, other: &Self) -> bool {
        self.0.key == other.0.key
    }
}

impl Eq for Version {}

impl Hash for Version {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.key.hash(state);
    }
}

impl Version {
    fn new(image: Image) -> Self {
        let partition = image.partition(AT).unwrap().1.clone();
        let Partition { leader, leader_epoch, isr, elr, last_known_elr, partition_epoch, replicas, .. } = &partition;
        let mut hasher = DefaultHasher::new();
        (leader, leader_epoch, isr, elr, last_known_elr, partition_epoch).hash(&mut hasher);
        image.brokers().for_each(|broker| (broker.epoch, broker.fenced).hash(&mut hasher));
        let assignments = replicas.iter().map(|node| Assignment::new(&partition, *node)).collect();
        Self(Arc::new(Content { key: hasher.finish(), image, partition, assignments }))
    }

    /// Returns the partition.
    pub fn partition(&self) -> &Partition {
        &self.0.partition
    }

    /// Returns the assignment of a node.
    pub fn assignment(&self, node: usize) -> &Assignment {
        &self.0.assignments[node]
    }

    /// Returns the registration of a node.
    pub fn broker(&self, node: usize) -> &Broker {
        self.0.image.broker(id(node)).unwrap()
    }

    /// Returns true if this is the current process of a broker that is not fenced.
    pub fn is_running(&self, process: BrokerEpoch) -> bool {
        self.0.image.broker(process.id).is_some_and(|broker| broker.broker_epoch() == process && !broker.fenced)
    }
}

/// Returns the id of the node with this index.
pub fn id(node: usize) -> NodeId {
    NodeId::new(i32::try_from(node).unwrap() + 1)
}

/// Returns the index of the node with this id.
pub fn index(id: NodeId) -> usize {
    usize::try_from(id.get() - 1).unwrap()
}

/// A command that changes the partition.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    Register { node: usize, lost: bool },
    Fence(Vec<usize>),
    Unfence(usize),
    Alter(Alteration),
    ElectPreferred,
}

/// The in-sync set that a leader proposes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Alteration {
    /// The process that proposes it.
    pub broker: BrokerEpoch,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: i32,
    pub isr: Vec<NodeId>,
}

/// Applies commands with [`Image::apply`], and remembers the results.
#[derive(Debug, Default)]
pub struct Controller(RwLock<HashMap<(u64, Change), (Version, bool)>>);

impl Controller {
    /// Returns the metadata of a new cluster.
    pub fn found(nodes: usize, config: &[(&str, &str)]) -> Version {
        let mut commands: Vec<_> = (0..nodes).map(|node| Command::RegisterBroker(registration(node, false))).collect();
        commands.push(Command::Upgrade(MetadataVersion::NEWEST));
        let config = config.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        commands.push(Command::CreateTopics {
            topics: vec![NewTopic {
                id: TOPIC,
                name: "topic".to_owned(),
                placement: Placement::Assigned(BTreeMap::from([(AT.partition, (0..nodes).map(id).collect())])),
                config,
                attachments: Vec::new(),
            }],
        });
        let image = commands.iter().fold(Image::default(), |image, command| {
            let (next, response) = image.apply(image.index() + 1, command);
            response.unwrap();
            next
        });
        Version::new(image)
    }

    /// Returns the metadata after a command, and whether it succeeded.
    pub fn apply(&self, version: &Version, change: Change) -> (Version, bool) {
        let key = (version.0.key, change);
        if let Some(known) = self.0.read().unwrap().get(&key) {
            return known.clone();
        }
        let image = &version.0.image;
        // The index becomes the epoch of a broker. Other commands keep it, so that fewer states differ.
        let is_registration = matches!(key.1, Change::Register { .. });
        let (next, response) = image.apply(image.index() + u64::from(is_registration), &command(version, &key.1));
        let succeeded = match response {
            Ok(Response::Altered(partitions)) => partitions.iter().all(Result::is_ok),
            Ok(_) => true,
            Err(_) => false,
        };
        let result = (Version::new(next), succeeded);
        self.0.write().unwrap().insert(key, result.clone());
        result
    }
}

fn registration(node: usize, lost_unsynced: bool) -> BrokerRegistration {
    BrokerRegistration {
        id: id(node),
        host: "localhost".to_owned(),
        port: 9092,
        listeners: Default::default(),
        rack: None,
        incarnation: Uuid::from_u128(node as u128),
        node_address: None,
        lost_unsynced,
    }
}

fn command(version: &Version, change: &Change) -> Command {
    let epoch = |node: usize| version.broker(node).broker_epoch();
    match change {
        Change::Register { node, lost } => Command::StartBroker(registration(*node, *lost)),
        Change::Fence(nodes) => Command::FenceBrokers { brokers: nodes.iter().map(|node| epoch(*node)).collect() },
        Change::Unfence(node) => Command::UnfenceBroker(epoch(*node)),
        Change::ElectPreferred => Command::ElectLeaders { partitions: None, kind: ElectionKind::Preferred },
        Change::Alter(Alteration { broker, leader_epoch, partition_epoch, isr }) => Command::AlterPartitions {
            broker: *broker,
            partitions: vec![AlterPartition {
                at: AT,
                leader_epoch: *leader_epoch,
                partition_epoch: *partition_epoch,
                isr: isr.clone(),
            }],
        },
    }
}
