//! A cluster's metadata, and short forms of the commands that change its replicas.

use millrace_metadata::*;
use millrace_model::{NodeId, PartitionId, TopicId, TopicPartition};
use std::collections::BTreeMap;
use uuid::Uuid;

pub const TOPIC: TopicId = TopicId::new(Uuid::from_u128(1));

pub fn nodes(ids: &[i32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId::new).collect()
}

pub fn at(partition: i32) -> TopicPartition {
    TopicPartition { topic: TOPIC, partition: PartitionId::new(partition) }
}

pub fn config(key: &str, value: &str) -> BTreeMap<String, String> {
    BTreeMap::from([(key.to_owned(), value.to_owned())])
}

pub fn registration(id: i32) -> BrokerRegistration {
    BrokerRegistration {
        id: NodeId::new(id),
        host: "127.0.0.1".into(),
        port: 9091 + u16::try_from(id).unwrap(),
        listeners: Default::default(),
        rack: None,
        incarnation: Uuid::from_u128(u128::try_from(id).unwrap()),
        node_address: Some(format!("127.0.0.1:{}", 9190 + id)),
        lost_unsynced: false,
    }
}

pub fn new_topic(partitions: &[&[i32]], config: BTreeMap<String, String>) -> NewTopic {
    let assigned = (0..).map(PartitionId::new).zip(partitions.iter().map(|replicas| nodes(replicas))).collect();
    NewTopic {
        id: TOPIC,
        name: "orders".into(),
        placement: Placement::Assigned(assigned),
        config,
        attachments: Vec::new(),
    }
}

/// The metadata of a cluster with one topic, and the commands of its tests.
#[derive(Clone, Debug)]
pub struct Cluster {
    pub image: Image,
}

impl Cluster {
    /// Returns a cluster with the brokers 1 to `brokers` and a topic with these replicas.
    pub fn new(brokers: i32, partitions: &[&[i32]], config: BTreeMap<String, String>) -> Self {
        let empty = Image::default().apply(0, &Command::Upgrade(MetadataVersion::OLDEST)).0;
        Self::founded(empty, brokers, partitions, config)
    }

    /// Returns the same, at the metadata version of an empty image.
    pub fn founded(image: Image, brokers: i32, partitions: &[&[i32]], config: BTreeMap<String, String>) -> Self {
        let mut cluster = Self { image };
        (1..=brokers).for_each(|id| cluster.register(id));
        let created = cluster.run(Command::CreateTopics { topics: vec![new_topic(partitions, config)] });
        assert!(matches!(&created, Response::Created(topics) if topics[0].is_ok()), "{created:?}");
        cluster
    }

    pub fn apply(&mut self, command: &Command) -> Result<Response, ApplyError> {
        let (next, response) = self.image.apply(self.image.index() + 1, command);
        self.image = next;
        response
    }

    pub fn run(&mut self, command: Command) -> Response {
        self.apply(&command).unwrap()
    }

    pub fn register(&mut self, id: i32) {
        self.run(Command::RegisterBroker(registration(id)));
    }

    pub fn register_after_power_loss(&mut self, id: i32) {
        self.run(Command::RegisterBroker(BrokerRegistration { lost_unsynced: true, ..registration(id) }));
    }

    /// Returns the current epoch of a broker, or one that no broker has.
    pub fn epoch(&self, id: i32) -> BrokerEpoch {
        let unknown = BrokerEpoch { id: NodeId::new(id), epoch: 0 };
        self.image.broker(NodeId::new(id)).map_or(unknown, |broker| broker.broker_epoch())
    }

    pub fn fence(&mut self, ids: &[i32]) {
        let brokers = ids.iter().map(|id| self.epoch(*id)).collect();
        self.run(Command::FenceBrokers { brokers });
    }

    pub fn unfence(&mut self, id: i32) {
        self.run(Command::UnfenceBroker(self.epoch(id)));
    }

    pub fn set_topic_config(&mut self, key: &str, value: &str) {
        let set = BTreeMap::from([(key.to_owned(), Some(value.to_owned()))]);
        self.run(Command::SetTopicConfig { topic: TOPIC, set, replace: false });
    }

    pub fn partition(&self, id: i32) -> &Partition {
        self.image.partition(at(id)).unwrap().1
    }

    /// Returns the leader, the in-sync replicas and the eligible leader replicas of partition 0.
    pub fn state(&self) -> (i32, Vec<i32>, Vec<i32>) {
        let partition = self.partition(0);
        let ids = |nodes: &[NodeId]| nodes.iter().map(|id| id.get()).collect();
        (partition.leader.get(), ids(&partition.isr), ids(&partition.elr))
    }

    /// Returns the leader epoch and the partition epoch of partition 0.
    pub fn epochs(&self) -> (i32, i32) {
        (self.partition(0).leader_epoch.get(), self.partition(0).partition_epoch)
    }

    /// Returns the proposal of an in-sync set with the partition's current epochs.
    pub fn proposal(&self, partition: i32, isr: &[i32]) -> AlterPartition {
        let Partition { leader_epoch, partition_epoch, .. } = *self.partition(partition);
        AlterPartition { at: at(partition), leader_epoch, partition_epoch, isr: nodes(isr) }
    }

    pub fn alter(&mut self, broker: BrokerEpoch, change: AlterPartition) -> Result<Partition, ApplyError> {
        match self.apply(&Command::AlterPartitions { broker, partitions: vec![change] })? {
            Response::Altered(mut partitions) => partitions.remove(0),
            other => panic!("{other:?}"),
        }
    }

    /// Changes the in-sync set of partition 0 in the name of its leader.
    pub fn alter_isr(&mut self, isr: &[i32]) -> Result<Partition, ApplyError> {
        self.alter(self.epoch(self.state().0), self.proposal(0, isr))
    }

    /// Moves partition 0 to other brokers, or cancels the move.
    pub fn reassign(&mut self, replicas: Option<&[i32]>, keeps_factor: bool) -> Result<(), ApplyError> {
        let partitions = vec![Reassignment { at: at(0), replicas: replicas.map(nodes), keeps_factor }];
        match self.run(Command::ReassignPartitions { partitions }) {
            Response::Reassigned(mut partitions) => partitions.remove(0),
            other => panic!("{other:?}"),
        }
    }

    pub fn elect(&mut self, partitions: Option<&[i32]>, kind: ElectionKind) -> Vec<Result<i32, ApplyError>> {
        let partitions = partitions.map(|ids| ids.iter().map(|id| at(*id)).collect());
        match self.run(Command::ElectLeaders { partitions, kind }) {
            Response::Elected(results) => results.into_iter().map(|(_, leader)| leader.map(NodeId::get)).collect(),
            other => panic!("{other:?}"),
        }
    }
}
