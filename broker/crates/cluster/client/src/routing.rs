//! Finds the broker for a request, and the result for each partition in its response.

use crate::topic_admin::single;
use crate::{Client, ClientError, Retry, Transport, check, check_with, text, topic_name};
use futures::future::BoxFuture;
use millrace_metadata::{NO_LEADER, Topic};
use millrace_model::{IntoOrdered as _, NodeId, PartitionId, TopicId, TopicPartition};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::find_coordinator_response::Coordinator;
use millrace_protocol::messages::metadata_request::MetadataRequestTopic;
use millrace_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use millrace_protocol::messages::{FindCoordinatorRequest, MetadataRequest, MetadataResponse, TopicName};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The first version of FindCoordinator that takes several keys (KIP-699, Kafka 3.0).
const WITH_SEVERAL_KEYS: i16 = 4;

/// The broker that gets a request. For the client of a node, all but the first are that node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Destination {
    /// The broker with this id.
    Broker(NodeId),
    /// The broker that the metadata names as the controller. In a cluster with ZooKeeper, only it changes topics.
    Controller,
    /// The bootstrap servers and then the other brokers, until one answers. The request must be safe to repeat.
    Any,
    /// The first bootstrap server, or the broker that has last answered as [`Destination::Any`].
    Bootstrap,
}

/// What a coordinator coordinates. The numbers are the key types of FindCoordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoordinatorKind {
    /// A consumer group.
    Group = 0,
    /// A transactional id.
    Transaction = 1,
}

/// A partition in a request. Newer versions of requests have the id of its topic, older ones the name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionRef {
    /// The name of the topic.
    pub topic: Arc<str>,
    /// The id of the topic. If it is nil, a fetch takes a version with names.
    pub topic_id: TopicId,
    /// The number of the partition.
    pub index: PartitionId,
}

impl PartitionRef {
    /// Returns a partition of a topic of this node's cluster.
    pub fn of(topic: &Topic, index: PartitionId) -> Self {
        Self { topic: topic.name.as_str().into(), topic_id: topic.id, index }
    }

    /// Returns it without the name.
    pub const fn id(&self) -> TopicPartition {
        TopicPartition { topic: self.topic_id, partition: self.index }
    }

    fn no_leader(&self) -> ClientError {
        ClientError::NoLeader { topic: Arc::clone(&self.topic), partition: self.index }
    }
}

/// The brokers and topics of a cluster.
#[derive(Debug, Default)]
pub struct ClusterMetadata {
    /// The id of the cluster.
    pub cluster_id: String,
    /// The running brokers.
    pub brokers: Vec<NodeId>,
    /// The topics by their names.
    pub topics: BTreeMap<Arc<str>, Arc<TopicMetadata>>,
}

/// A topic in a response to Metadata.
#[derive(Debug)]
pub struct TopicMetadata {
    /// Its name.
    pub name: Arc<str>,
    /// Its id. It is nil before Kafka 2.8, and while `inter.broker.protocol.version` is below that.
    pub id: TopicId,
    /// The leader of each partition, or [`NO_LEADER`].
    pub leaders: Vec<NodeId>,
}

impl TopicMetadata {
    pub(crate) fn new(topic: &MetadataResponseTopic) -> Option<Self> {
        let mut leaders = vec![NO_LEADER; topic.partitions.len()];
        for partition in &topic.partitions {
            let place = usize::try_from(partition.partition_index).ok().and_then(|at| leaders.get_mut(at));
            place.into_iter().for_each(|leader| *leader = NodeId::new(partition.leader_id.0));
        }
        Some(Self { name: topic.name.as_ref()?.as_str().into(), id: TopicId::new(topic.topic_id), leaders })
    }

    /// Returns the leader of a partition, or [`NO_LEADER`].
    pub fn leader(&self, index: PartitionId) -> NodeId {
        usize::try_from(index.get()).ok().and_then(|at| self.leaders.get(at)).copied().unwrap_or(NO_LEADER)
    }

    /// Returns one of its partitions.
    pub fn partition(&self, index: PartitionId) -> PartitionRef {
        PartitionRef { topic: Arc::clone(&self.name), topic_id: self.id, index }
    }
}

impl Client {
    /// Asks for the brokers and these topics, or all topics. None is created. Later requests are routed by the result.
    pub fn metadata<'a>(
        &'a self,
        topics: Option<&'a [&'a str]>,
    ) -> BoxFuture<'a, Result<MetadataResponse, ClientError>> {
        Box::pin(async move {
            let named = |topic: &&str| MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
            let request =
                MetadataRequest::default().with_topics(topics.map(|topics| topics.iter().map(named).collect()));
            let metadata = self.ask(Destination::Any, &request.with_allow_auto_topic_creation(false)).await?;
            check("Metadata", metadata.error_code)?;
            if let Transport::Bootstrap(cluster) = &self.0 {
                cluster.known().update(&metadata, topics.is_none());
            }
            Ok(metadata)
        })
    }

    /// Returns the brokers and all topics.
    pub fn cluster_metadata(&self) -> BoxFuture<'_, Result<ClusterMetadata, ClientError>> {
        Box::pin(async move {
            let metadata = self.metadata(None).await?;
            let topics = metadata.topics.iter().filter_map(TopicMetadata::new);
            Ok(ClusterMetadata {
                cluster_id: format!("{:.100}", metadata.cluster_id.as_deref().unwrap_or_default()),
                brokers: metadata.brokers.iter().map(|broker| NodeId::new(broker.node_id.0)).collect(),
                topics: topics.map(|topic| (Arc::clone(&topic.name), Arc::new(topic))).into_map(),
            })
        })
    }

    /// Returns the partitions of a topic. Fails with UNKNOWN_TOPIC_OR_PARTITION if it does not exist.
    pub fn partitions<'a>(
        &'a self,
        topic: &'a str,
    ) -> BoxFuture<'a, Result<Vec<MetadataResponsePartition>, ClientError>> {
        Box::pin(async move {
            let found = single("Metadata", topic, self.metadata(Some(&[topic])).await?.topics)?;
            let message = match ErrorCode::from_code(found.error_code) {
                Some(ErrorCode::TopicAuthorizationFailed) => format!("no right on the topic {topic}"),
                _ => format!("there is no topic {topic}"),
            };
            check_with("Metadata", found.error_code, Some(&text(&message)))?;
            Ok(found.partitions)
        })
    }

    /// Returns the running brokers as of the last metadata.
    pub fn brokers(&self) -> Vec<Destination> {
        match &self.0 {
            Transport::Node(node) => {
                node.local.image().brokers().filter(|it| !it.fenced).map(|it| Destination::Broker(it.id())).collect()
            }
            _ if self.is_direct() => vec![Destination::Bootstrap],
            Transport::Bootstrap(cluster) => cluster.known().brokers.keys().copied().map(Destination::Broker).collect(),
        }
    }

    /// Returns true if all requests go to the bootstrap address, so that no other broker can take over.
    pub fn is_direct(&self) -> bool {
        matches!(&self.0, Transport::Bootstrap(cluster) if cluster.known().is_direct)
    }

    /// Closes the idle connections of a bootstrapped client, and forgets its leaders.
    pub fn disconnect(&self) {
        if let Transport::Bootstrap(cluster) = &self.0 {
            cluster.idle().clear();
            cluster.http.iter().for_each(crate::http::HttpTransport::disconnect);
        }
        self.forget_leaders();
    }

    fn forget_leaders(&self) {
        if let Transport::Bootstrap(cluster) = &self.0 {
            cluster.known().topics.clear();
        }
    }

    /// Like [`Retry::run`]. After an error, the leaders are looked up again. Between nodes, the limit grows with the round trip.
    pub async fn retry<T, F>(
        &self,
        retry: &Retry<ClientError>,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let limit = if retry.limit.is_zero() { retry.limit } else { self.stretch(retry.limit) };
        let retry = Retry { limit, ..*retry };
        retry.run(|| futures::TryFutureExt::inspect_err(attempt(), |_| self.forget_leaders())).await
    }

    /// Returns the leader of a partition.
    pub fn leader<'a>(&'a self, partition: &'a PartitionRef) -> BoxFuture<'a, Result<Destination, ClientError>> {
        Box::pin(async move {
            let cluster = match &self.0 {
                Transport::Node(node) => {
                    let image = node.local.image();
                    let found =
                        image.topic_by_id(partition.topic_id).and_then(|topic| topic.partition(partition.index));
                    let leader = found.map(|found| found.leader).filter(|leader| leader.get() >= 0);
                    return leader.map(Destination::Broker).ok_or_else(|| partition.no_leader());
                }
                _ if self.is_direct() => return Ok(Destination::Bootstrap),
                Transport::Bootstrap(cluster) => cluster,
            };
            if !cluster.known().topics.contains_key(&partition.topic) {
                self.partitions(&partition.topic).await?;
            }
            let known = cluster.known();
            let leaders = known.topics.get(&partition.topic).map_or(&[][..], |topic| &topic.leaders);
            let error = match usize::try_from(partition.index.get()).ok().and_then(|at| leaders.get(at)) {
                Some(leader) if known.brokers.contains_key(leader) => return Ok(Destination::Broker(*leader)),
                Some(_) => ErrorCode::LeaderNotAvailable,
                None => ErrorCode::UnknownTopicOrPartition,
            };
            check("Metadata", error.code()).and(Err(partition.no_leader()))
        })
    }

    /// Groups items by the leaders of their partitions. Fails if one has no leader.
    pub async fn by_leader<T>(
        &self,
        items: Vec<T>,
        partition: fn(&T) -> &PartitionRef,
    ) -> Result<BTreeMap<Destination, Vec<T>>, ClientError> {
        let mut leaders = BTreeMap::<_, Vec<T>>::new();
        for item in items {
            let leader = self.leader(partition(&item)).await?;
            leaders.entry(leader).or_default().push(item);
        }
        Ok(leaders)
    }

    /// Returns the coordinator of a group or a transactional id.
    pub fn coordinator<'a>(
        &'a self,
        kind: CoordinatorKind,
        key: &'a str,
    ) -> BoxFuture<'a, Result<Destination, ClientError>> {
        Box::pin(async move {
            if let Transport::Node(node) = &self.0 {
                let found = node.local.coordinator(kind, key).await;
                return found.map(Destination::Broker).map_err(ClientError::NoCoordinator);
            }
            let found = self.find_coordinators(kind, &[key]).await?.pop();
            found.ok_or_else(|| ClientError::Incomplete { request: "FindCoordinator", missing: key.to_owned() })?.1
        })
    }

    /// Asks for the coordinators of several keys at once, and returns each with its key.
    pub fn find_coordinators<'a>(
        &'a self,
        kind: CoordinatorKind,
        keys: &'a [&'a str],
    ) -> BoxFuture<'a, Result<Vec<(String, Result<Destination, ClientError>)>, ClientError>> {
        Box::pin(async move {
            let mut all = Vec::new();
            for key in keys {
                let request = |version| {
                    let request = FindCoordinatorRequest::default().with_key_type(kind as i8);
                    match version {
                        WITH_SEVERAL_KEYS.. => {
                            request.with_coordinator_keys(keys.iter().map(|key| text(key)).collect())
                        }
                        _ => request.with_key(text(key)),
                    }
                };
                let (answer, version) = self.ask_by_version(Destination::Any, i16::MAX, request).await?;
                if version >= WITH_SEVERAL_KEYS {
                    all = answer.coordinators;
                    break;
                }
                let found = Coordinator::default().with_key(text(key)).with_node_id(answer.node_id);
                let found = found.with_host(answer.host).with_port(answer.port);
                all.push(found.with_error_code(answer.error_code).with_error_message(answer.error_message));
            }
            let each = all.into_iter().map(|found| {
                let id = NodeId::new(found.node_id.0);
                let checked = check_with("FindCoordinator", found.error_code, found.error_message.as_ref());
                if let (Ok(()), Transport::Bootstrap(cluster)) = (&checked, &self.0) {
                    cluster.known().add_broker(id, &found.host, found.port);
                }
                (found.key.to_string(), checked.map(|()| Destination::Broker(id)))
            });
            Ok(each.collect())
        })
    }

    /// Returns the name of a topic in a response that has either its name or its id.
    pub(crate) fn name_of(&self, name: &str, id: TopicId) -> Arc<str> {
        let by_id = match &self.0 {
            _ if !name.is_empty() => None,
            Transport::Node(node) => node.local.image().topic_by_id(id).map(|topic| topic.name.as_str().into()),
            Transport::Bootstrap(cluster) => cluster.known().names.get(&id).cloned(),
        };
        by_id.unwrap_or_else(|| name.into())
    }
}

/// The results in a response by topic and partition. A topic has either its name or its id, depending on the version.
pub(crate) struct PartitionResults<T> {
    request: &'static str,
    results: BTreeMap<(TopicName, TopicId, i32), T>,
}

impl<T> PartitionResults<T> {
    pub const fn new(request: &'static str) -> Self {
        Self { request, results: BTreeMap::new() }
    }

    pub fn add(&mut self, name: &TopicName, id: TopicId, results: Vec<T>, index: fn(&T) -> i32) {
        self.results.extend(results.into_iter().map(|result| ((name.clone(), id, index(&result)), result)));
    }

    pub fn take(&mut self, partition: &PartitionRef) -> Result<T, ClientError> {
        let PartitionRef { topic, topic_id, index } = partition;
        let by_id = self.results.remove(&(TopicName::default(), *topic_id, index.get()));
        by_id.or_else(|| self.results.remove(&(topic_name(topic), TopicId::NIL, index.get()))).ok_or_else(|| {
            ClientError::Incomplete { request: self.request, missing: format!("partition {index} of {topic}") }
        })
    }
}

/// Returns the result of a request for one partition.
pub(crate) fn only<T>(mut results: Vec<Result<T, ClientError>>) -> Result<T, ClientError> {
    results.pop().unwrap_or(Err(ClientError::NoDestination("partition")))
}
