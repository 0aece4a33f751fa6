//! The two clusters of a mirror. Both get Kafka's requests, so most of the mirror does not know its direction.

use super::lock;
use crate::error::FollowError;
use crate::producer::{check, text};
use crate::{Brokers, Parts};
use millrace_config::HostPort;
use millrace_metadata::NO_LEADER;
use millrace_model::{NodeId, PartitionId, TopicId};
use millrace_peer::Peer;
use millrace_plugin_host::connector::{Address, Grants};
use millrace_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use millrace_protocol::messages::metadata_response::MetadataResponseTopic;
use millrace_protocol::messages::{BrokerId, ListOffsetsRequest, MetadataRequest, TopicName};
use millrace_protocol::{Request, StrBytes};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The timestamps with which ListOffsets asks for the beginning and for the end of a log.
pub(super) const EARLIEST: i64 = -2;
pub(super) const LATEST: i64 = -1;

const CLIENT_ID: &str = "millrace-mirror";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for which an idle connection is used again. Brokers and firewalls close them, and a request on such a one has an unknown outcome.
const KEPT: Duration = Duration::from_secs(60);

/// Like [`check`], with the broker's message.
pub(super) fn check_with(request: &str, code: i16, message: Option<&StrBytes>) -> Result<(), FollowError> {
    check(request, code).map_err(|error| match message {
        Some(message) => FollowError::new(format!("{error}: {:.300}", message.as_str())),
        None => error,
    })
}

/// The brokers and topics of a cluster.
#[derive(Debug, Default)]
pub(super) struct Layout {
    /// The id of the cluster.
    pub cluster: String,
    pub brokers: Vec<NodeId>,
    pub topics: BTreeMap<Arc<str>, Arc<TopicLayout>>,
}

/// A topic of one of the clusters.
#[derive(Debug)]
pub(super) struct TopicLayout {
    pub name: Arc<str>,
    pub id: TopicId,
    /// The leader of each partition.
    pub leaders: Vec<NodeId>,
}

impl TopicLayout {
    fn new(topic: MetadataResponseTopic) -> Option<Self> {
        let mut leaders = vec![NO_LEADER; topic.partitions.len()];
        for partition in &topic.partitions {
            let place = usize::try_from(partition.partition_index).ok().and_then(|at| leaders.get_mut(at));
            place.into_iter().for_each(|leader| *leader = NodeId::new(partition.leader_id.0));
        }
        Some(Self { name: topic.name?.as_str().into(), id: TopicId::new(topic.topic_id), leaders })
    }

    pub fn leader(&self, partition: PartitionId) -> NodeId {
        usize::try_from(partition.get()).ok().and_then(|at| self.leaders.get(at)).copied().unwrap_or(NO_LEADER)
    }
}

/// A cluster. Each request has a connection for itself, so that none waits behind a fetch.
#[derive(Debug)]
pub(super) enum Endpoint {
    Here { node: NodeId, brokers: Brokers, idle: Mutex<Vec<Brokers>> },
    Other(Box<OtherCluster>),
}

#[derive(Debug)]
pub(super) struct OtherCluster {
    grants: Grants,
    /// The most bytes of a response.
    limit: usize,
    /// The bootstrap servers. The one that has last answered is the first.
    bootstrap: Mutex<Vec<Address>>,
    /// The brokers, and the one that creates topics.
    brokers: Mutex<(BTreeMap<NodeId, Address>, Option<NodeId>)>,
    idle: Mutex<Vec<(Address, Peer, Instant)>>,
}

impl Endpoint {
    pub fn here(parts: &Parts) -> Self {
        Self::Here { node: parts.cluster.node_id(), brokers: parts.brokers.clone(), idle: Mutex::default() }
    }

    pub fn other(bootstrap: Vec<Address>, grants: Grants, limit: usize) -> Self {
        let (bootstrap, brokers, idle) = (Mutex::new(bootstrap), Mutex::default(), Mutex::default());
        Self::Other(Box::new(OtherCluster { grants, limit, bootstrap, brokers, idle }))
    }

    /// Sends a request to a broker.
    pub async fn ask<R: Request>(&self, broker: NodeId, request: &R) -> Result<R::Response, FollowError> {
        if broker == NO_LEADER {
            return Err(FollowError::new("there is no leader"));
        }
        match self {
            Self::Here { brokers, idle, .. } => {
                let connections = lock(idle).pop().unwrap_or_else(|| brokers.separate());
                let answer = connections.ask(broker, request).await;
                lock(idle).push(connections);
                answer
            }
            Self::Other(other) => {
                let address = lock(&other.brokers).0.get(&broker).cloned();
                let address = address.ok_or_else(|| FollowError::new(format!("broker {broker} is not running")))?;
                other.ask(&address, request).await
            }
        }
    }

    /// Sends a request that any broker can answer. In a cluster with ZooKeeper, only the controller changes topics.
    pub async fn ask_controller<R: Request>(&self, request: &R) -> Result<R::Response, FollowError> {
        let broker = match self {
            Self::Here { node, .. } => Some(*node),
            Self::Other(other) => lock(&other.brokers).1,
        };
        self.ask(broker.ok_or_else(|| FollowError::new("the other cluster has no controller"))?, request).await
    }

    /// Returns the first or the end offsets of partitions. The outer error is that of the leader, the inner one that of a partition.
    pub async fn offsets(
        &self,
        leader: NodeId,
        topic: &TopicLayout,
        partitions: &[PartitionId],
        timestamp: i64,
    ) -> Result<Result<Vec<i64>, FollowError>, FollowError> {
        let asked =
            |it: &PartitionId| ListOffsetsPartition::default().with_partition_index(it.get()).with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default().with_name(TopicName(text(&topic.name)));
        let topics = vec![topic.with_partitions(partitions.iter().map(asked).collect())];
        let answer =
            self.ask(leader, &ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(topics)).await?;
        let found = answer.topics.into_iter().flat_map(|topic| topic.partitions);
        let found: BTreeMap<_, _> = found.map(|it| (it.partition_index, it)).collect();
        let offset = |partition: &PartitionId| match found.get(&partition.get()) {
            Some(it) => check("ListOffsets", it.error_code).map(|()| it.offset),
            None => Err(FollowError::new("the response to ListOffsets lacks a partition")),
        };
        Ok(partitions.iter().map(offset).collect())
    }

    /// Returns the brokers and all topics.
    pub async fn layout(&self) -> Result<Layout, FollowError> {
        let request = MetadataRequest::default().with_topics(None).with_allow_auto_topic_creation(false);
        let answer = match self {
            Self::Here { node, .. } => self.ask(*node, &request).await?,
            Self::Other(other) => other.ask_any(&request).await?,
        };
        check("Metadata", answer.error_code)?;
        let brokers: Vec<_> = answer.brokers.iter().map(|broker| NodeId::new(broker.node_id.0)).collect();
        if let Self::Other(other) = self {
            let addresses = answer.brokers.iter().filter_map(|broker| {
                Some((
                    NodeId::new(broker.node_id.0),
                    HostPort::new(&broker.host, broker.port).to_string().parse().ok()?,
                ))
            });
            let controller = brokers.iter().find(|id| id.get() == answer.controller_id.0).or(brokers.first());
            *lock(&other.brokers) = (addresses.collect(), controller.copied());
        }
        let topics = answer.topics.into_iter().filter_map(TopicLayout::new);
        let topics = topics.map(|topic| (Arc::clone(&topic.name), Arc::new(topic))).collect();
        Ok(Layout { cluster: format!("{:.100}", answer.cluster_id.unwrap_or_default().as_str()), brokers, topics })
    }
}

impl OtherCluster {
    /// Asks the bootstrap servers, and then the brokers that are known, until one answers.
    async fn ask_any<R: Request>(&self, request: &R) -> Result<R::Response, FollowError> {
        let mut addresses = lock(&self.bootstrap).clone();
        let known: Vec<_> = lock(&self.brokers).0.values().filter(|it| !addresses.contains(it)).cloned().collect();
        addresses.extend(known);
        let mut first_error = None;
        for address in addresses {
            match self.ask(&address, request).await {
                Ok(answer) => {
                    let mut bootstrap = lock(&self.bootstrap);
                    bootstrap.retain(|other| *other != address);
                    bootstrap.insert(0, address);
                    return Ok(answer);
                }
                Err(error) => drop(first_error.get_or_insert(error)),
            }
        }
        Err(first_error.unwrap_or_else(|| FollowError::new("there is no bootstrap server")))
    }

    async fn ask<R: Request>(&self, address: &Address, request: &R) -> Result<R::Response, FollowError> {
        let asked = async {
            let mut peer = match self.reuse(address) {
                Some(peer) => peer,
                None => {
                    timeout(CONNECT_TIMEOUT, self.connect(address)).await.map_err(|_| "no connection in time")??
                }
            };
            let answer = timeout(REQUEST_TIMEOUT, peer.ask(request)).await.map_err(|_| "the request timed out")?;
            let answer = answer.map_err(|error| error.to_string())?;
            lock(&self.idle).push((address.clone(), peer, Instant::now()));
            Ok(answer)
        };
        asked.await.map_err(|reason: String| {
            // The other connections to a broker that has restarted would fail, too.
            lock(&self.idle).retain(|(other, ..)| other != address);
            FollowError::new(format!("{address} did not answer: {reason}"))
        })
    }

    fn reuse(&self, address: &Address) -> Option<Peer> {
        let mut idle = lock(&self.idle);
        idle.retain(|(.., since)| since.elapsed() < KEPT);
        let at = idle.iter().rposition(|(other, ..)| other == address)?;
        Some(idle.remove(at).1)
    }

    async fn connect(&self, address: &Address) -> Result<Peer, String> {
        let stream = self.grants.connect(address).await.map_err(|error| error.to_string())?;
        let peer = Peer::with_limit(stream, CLIENT_ID, self.limit).await;
        peer.map_err(|error| format!("{error}; it must be a Kafka listener with the protocol PLAINTEXT"))
    }
}
