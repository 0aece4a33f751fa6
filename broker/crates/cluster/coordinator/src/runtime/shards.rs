//! The shards of one coordinator on this node, and the topic that stores their state.
//!
//! The hash of a group id or transactional id determines a partition of the topic; the leader of that partition is the
//! coordinator. The topic is created when a client first looks for a coordinator.
//!
//! A shard belongs to one leadership: a partition and a leader epoch. It starts when this node becomes the leader at this epoch, and
//! ends when another epoch is in force or another node leads. If the leadership returns, that is another leadership with another shard.

use super::machine::{CoordinatorError, DeletedTopic, Machine};
use super::partition_log::PartitionLog;
use super::shard::{Shard, ShardContext};
use arc_swap::ArcSwap;
use millrace_cluster::ClusterHandle;
use millrace_metadata::{ApplyError, Change, Command, Delta, Image, NewTopic, Placement, Response, Topic};
use millrace_model::{
    Clock, Compression, IntoOrdered as _, LeaderEpoch, NodeId, Offload, PartitionId, Random, TopicId, TopicPartition,
    coordinator_partition, lock,
};
use millrace_partition::{PartitionHandle, Partitions};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};

/// The parts of the node that coordinators and request handlers use.
#[derive(Clone, Debug)]
pub struct NodeContext {
    /// This node.
    pub node: NodeId,
    /// Access to the metadata of the cluster.
    pub cluster: ClusterHandle,
    /// The partitions of this node.
    pub partitions: Partitions,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The source of topic ids and fetch session ids.
    pub random: Arc<dyn Random>,
    /// Runs reads that may have to wait for the disk.
    pub offload: Arc<dyn Offload>,
}

impl NodeContext {
    /// Returns the leader epoch of a partition if this node leads it.
    pub fn leads(&self, image: &Image, at: TopicPartition) -> Option<LeaderEpoch> {
        let (_, partition) = image.partition(at)?;
        (partition.leader == self.node).then_some(partition.leader_epoch)
    }

    /// Returns a partition that this node leads, and its leader epoch. Waits until the partition has changed to this leadership, because
    /// the partitions of a node follow the metadata with a short delay.
    pub async fn led_partition(&self, image: &Image, at: TopicPartition) -> Option<(PartitionHandle, LeaderEpoch)> {
        let epoch = self.leads(image, at)?;
        let find = || self.partitions.get(at).filter(|partition| partition.leader_epoch() == epoch);
        if let Some(partition) = find() {
            return Some((partition, epoch));
        }
        self.partitions.nearly_in_line_with(image.index()).await;
        if find().is_none() {
            self.partitions.in_line_with(image.index()).await;
        }
        Some((find()?, epoch))
    }
}

/// The topic that stores the state, with the settings for its creation.
#[derive(Clone, Debug)]
pub struct StateTopic {
    /// The name.
    pub name: &'static str,
    /// The number of partitions.
    pub partitions: i32,
    /// The replicas of each partition; fewer if there are fewer brokers.
    pub replication_factor: i16,
    /// `min.insync.replicas`, unless it is that of the brokers.
    pub min_insync: Option<i32>,
    /// `compression.type`.
    pub compression: &'static str,
    /// The codec of the batches while `compression.type` is `producer`, if the broker's configs name one.
    pub codec: Option<Compression>,
    /// `segment.bytes`.
    pub segment_bytes: i32,
    /// If false, records stay until the coordinator deletes them.
    pub is_compacted: bool,
}

/// The settings of all shards.
#[derive(Debug)]
pub struct Setup<M: Machine> {
    /// The options of the state machines.
    pub options: M::Options,
    /// The timeout of an append.
    pub append_timeout: Duration,
    /// Receives work for other tasks.
    pub work: Option<mpsc::UnboundedSender<M::Work>>,
}

/// A shard and its leadership.
#[derive(Debug)]
struct Leadership<M: Machine> {
    epoch: LeaderEpoch,
    shard: Shard<M>,
    task: AbortHandle,
}

type Leaderships<M> = BTreeMap<TopicPartition, Arc<Leadership<M>>>;

/// The shards of one coordinator.
#[derive(Debug)]
pub struct Shards<M: Machine> {
    node_context: NodeContext,
    topic: StateTopic,
    setup: Setup<M>,
    open: ArcSwap<Leaderships<M>>,
    /// The tasks of the coordinator, or `None` after it has stopped. `open` is only changed under this lock.
    tasks: Mutex<Option<JoinSet<()>>>,
    /// Held by the request that creates the topic.
    creating: tokio::sync::Mutex<()>,
}

impl<M: Machine> Shards<M> {
    /// Starts the coordinator: from now on the shards follow the leaderships of this node.
    pub fn start(node_context: NodeContext, topic: StateTopic, setup: Setup<M>) -> Arc<Self> {
        let (tasks, creating) = (Mutex::new(Some(JoinSet::new())), tokio::sync::Mutex::default());
        let shards = Arc::new(Self { node_context, topic, setup, open: ArcSwap::default(), tasks, creating });
        shards.run(Arc::clone(&shards).follow());
        shards
    }

    /// Returns the node that the shards run on.
    pub const fn node_context(&self) -> &NodeContext {
        &self.node_context
    }

    /// Spawns a task that is dropped when the coordinator stops.
    pub fn run(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(tasks) = &mut *lock(&self.tasks) {
            spawn(tasks, task);
        }
    }

    /// Ends all shards and tasks. Waiting requests are refused.
    pub async fn shutdown(&self) {
        let tasks = {
            let mut tasks = lock(&self.tasks);
            self.open.store(Arc::default());
            tasks.take()
        };
        if let Some(mut tasks) = tasks {
            tasks.shutdown().await;
        }
    }

    /// Returns the broker that coordinates a group id or transactional id. Creates the topic if it does not exist.
    ///
    /// # Errors
    /// Fails with [`CoordinatorError::NotAvailable`] if the topic cannot be created or its partition has no leader.
    pub async fn leader_of(&self, id: &str) -> Result<NodeId, CoordinatorError> {
        let topic = self.topic_or_create().await?;
        let leader =
            topic.partition(coordinator_partition(id, topic.partitions.len())).map(|partition| partition.leader);
        leader.filter(|leader| leader.get() >= 0).ok_or(CoordinatorError::NotAvailable)
    }

    /// Returns true while this node coordinates a group id or transactional id at this leader epoch.
    pub fn coordinates(&self, id: &str, epoch: LeaderEpoch) -> bool {
        let image = self.node_context.cluster.image();
        let partition = |topic: &Arc<Topic>| topic.at(coordinator_partition(id, topic.partitions.len()));
        image.topic(self.topic.name).and_then(|topic| self.node_context.leads(&image, partition(topic))) == Some(epoch)
    }

    /// Sends a request to the shard of a group id or transactional id, and returns the reply.
    pub async fn ask(&self, id: &str, request: M::Request, may_create: bool) -> M::Reply {
        match self.of(id, may_create).await {
            Ok((shard, _)) => shard.ask(request).await,
            Err(why) => M::refused(&request, why),
        }
    }

    /// Returns the shard of a group id or transactional id, and its partition.
    ///
    /// # Errors
    /// Fails with [`CoordinatorError::NotCoordinator`] if another node is the coordinator, or may be by now.
    pub async fn of(&self, id: &str, may_create: bool) -> Result<(Shard<M>, TopicPartition), CoordinatorError> {
        let topic = match self.node_context.cluster.image().topic(self.topic.name) {
            Some(topic) => Arc::clone(topic),
            None if may_create => self.topic_or_create().await?,
            None => return Err(CoordinatorError::NotCoordinator),
        };
        let at = topic.at(coordinator_partition(id, topic.partitions.len()));
        // A coordinator that was replaced would answer from an old state, and keep the members of its groups.
        let replicas = topic.partition(at.partition).map_or(&[][..], |partition| &partition.replicas);
        if !self.node_context.cluster.confirm_unreplaced(replicas).await {
            return Err(CoordinatorError::NotCoordinator);
        }
        Ok((self.shard(at).await?, at))
    }

    /// Returns the shard of a partition, and starts it if it is not running.
    ///
    /// # Errors
    /// Fails with [`CoordinatorError::NotCoordinator`] if another node leads the partition.
    pub async fn shard(&self, at: TopicPartition) -> Result<Shard<M>, CoordinatorError> {
        let image = self.node_context.cluster.image();
        let epoch = self.node_context.leads(&image, at).ok_or(CoordinatorError::NotCoordinator)?;
        if let Some(shard) = running(&self.open.load(), at, epoch) {
            return Ok(shard);
        }
        let (partition, epoch) =
            self.node_context.led_partition(&image, at).await.ok_or(CoordinatorError::NotCoordinator)?;
        self.open(&partition, epoch)
    }

    /// Returns the running shards.
    pub fn running(&self) -> Vec<Shard<M>> {
        let open = self.open.load();
        open.values().filter(|open| !open.shard.is_over()).map(|open| open.shard.clone()).collect()
    }

    /// Returns the leaderships of this node that have a running shard, or need none because they have no records.
    pub fn covered(&self) -> Vec<(PartitionId, LeaderEpoch)> {
        let node = &self.node_context;
        let image = node.cluster.image();
        let Some(topic) = image.topic(self.topic.name) else { return Vec::new() };
        let open = self.open.load();
        let mut covered = Vec::new();
        for (index, _) in topic.numbered() {
            let at = topic.at(index);
            let Some(epoch) = node.leads(&image, at) else { continue };
            let is_empty = |log: PartitionHandle| log.leader_epoch() == epoch && log.log_start() == log.log_end();
            if running(&open, at, epoch).is_some() || node.partitions.get(at).is_some_and(is_empty) {
                covered.push((index, epoch));
            }
        }
        covered
    }

    /// Returns the shard of a leadership of this node, and starts it if it is not running. Ends that of an earlier leadership.
    fn open(&self, partition: &PartitionHandle, epoch: LeaderEpoch) -> Result<Shard<M>, CoordinatorError> {
        let (at, node) = (partition.id(), &self.node_context);
        let mut tasks = lock(&self.tasks);
        let tasks = tasks.as_mut().ok_or(CoordinatorError::NotAvailable)?;
        // The metadata may have changed since the caller has read them.
        if node.leads(&node.cluster.image(), at) != Some(epoch) {
            return Err(CoordinatorError::NotCoordinator);
        }
        let mut open = Leaderships::clone(&self.open.load());
        if let Some(shard) = running(&open, at, epoch) {
            return Ok(shard);
        }
        let (shard, task) = Shard::new(ShardContext {
            name: format!("{}-{}", self.topic.name, partition.index()).into(),
            log: Arc::new(PartitionLog::new(partition.clone(), epoch, self.topic.codec)),
            options: self.setup.options.clone(),
            append_timeout: self.setup.append_timeout,
            work: self.setup.work.clone(),
            clock: Arc::clone(&node.clock),
        });
        let task = spawn(tasks, task);
        let former = open.insert(at, Arc::new(Leadership { epoch, shard: shard.clone(), task }));
        self.open.store(Arc::new(open));
        if let Some(former) = former {
            former.task.abort();
        }
        Ok(shard)
    }

    /// Follows the metadata of the cluster.
    async fn follow(self: Arc<Self>) {
        let mut images = self.node_context.cluster.watch();
        let mut known: Arc<Image> = Arc::default();
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            let changes = Delta::between(&known, &image).topics;
            known = image;
            let name = |topic: &Arc<Topic>| topic.name == self.topic.name;
            if changes.iter().any(|change| change.before().is_some_and(name) || change.after().is_some_and(name)) {
                self.follow_leaderships(&known).await;
            }
            self.forget_deleted(&changes);
            // A policy changes thousands of topics, whose old versions would stay until the next change.
            drop(changes);
            if images.changed().await.is_err() {
                return;
            }
        }
    }

    /// Ends the shards whose leadership is over. Starts the shards of new leaderships, except for partitions without records, which get
    /// theirs with the first request.
    async fn follow_leaderships(self: &Arc<Self>, image: &Image) {
        self.end_former();
        let Some(topic) = image.topic(self.topic.name) else { return };
        for (index, _) in topic.numbered() {
            if let Some((partition, epoch)) = self.node_context.led_partition(image, topic.at(index)).await
                && partition.log_start() < partition.log_end()
            {
                // It fails if the leadership is over again.
                let _ = self.open(&partition, epoch);
            } else if let Some(partition) = self.node_context.partitions.replica(topic.at(index))
                && (partition.is_catching_up() || partition.is_leader() && partition.archive().manifest.is_some())
            {
                // Its records come from the bucket, and its timeouts must run without a request.
                let shards = Arc::clone(self);
                self.run(async move {
                    partition.caught_up().await;
                    drop(shards.shard(partition.id()).await);
                });
            }
        }
    }

    fn end_former(&self) {
        let _tasks = lock(&self.tasks);
        let (image, mut open) = (self.node_context.cluster.image(), Leaderships::clone(&self.open.load()));
        let former = open.extract_if(.., |at, open| self.node_context.leads(&image, *at) != Some(open.epoch));
        let former: Vec<_> = former.collect();
        for (at, Leadership { epoch, task, .. }) in former.iter().map(|(at, former)| (at, &**former)) {
            tracing::info!(topic = self.topic.name, partition = %at.partition, %epoch, "no longer the coordinator");
            task.abort();
        }
        if !former.is_empty() {
            self.open.store(Arc::new(open));
        }
    }

    /// Removes what belongs to deleted topics. A shard that is loading at the moment does this itself when it is loaded.
    fn forget_deleted(&self, changes: &[Change<Arc<Topic>>]) {
        let deleted = changes.iter().filter(|change| change.after().is_none()).filter_map(Change::before);
        let deleted: Vec<DeletedTopic> = deleted.map(|topic| (topic.name.as_str().into(), topic.id)).collect();
        if deleted.is_empty() {
            return;
        }
        for shard in self.running() {
            if let Some(request) = M::topics_deleted(&deleted) {
                self.run(async move { drop(shard.ask(request).await) });
            }
        }
    }

    async fn topic_or_create(&self) -> Result<Arc<Topic>, CoordinatorError> {
        if let Some(topic) = self.node_context.cluster.image().topic(self.topic.name) {
            return Ok(Arc::clone(topic));
        }
        // The creation would wait for a controller, and so would all later requests of the client's connection.
        if !self.node_context.cluster.has_lease() && self.node_context.cluster.live_controller().is_none() {
            return Err(CoordinatorError::NotAvailable);
        }
        let _turn = self.creating.lock().await;
        if self.node_context.cluster.image().topic(self.topic.name).is_none() {
            self.create().await?;
        }
        let image = self.node_context.cluster.image();
        self.node_context.partitions.opened(image.index(), &[self.topic.name]).await;
        image.topic(self.topic.name).cloned().ok_or(CoordinatorError::NotAvailable)
    }

    async fn create(&self) -> Result<(), CoordinatorError> {
        let StateTopic {
            name,
            partitions,
            replication_factor,
            min_insync,
            compression,
            segment_bytes,
            is_compacted,
            ..
        } = &self.topic;
        let node_context = &self.node_context;
        let brokers = i16::try_from(node_context.cluster.expected_brokers()).unwrap_or(i16::MAX);
        // Kafka refuses to create the topic if there are fewer brokers than replicas. Here a single node must work with the default
        // settings. In a larger cluster the topic must not get fewer replicas because a broker starts a moment later.
        let factor = (*replication_factor).min(brokers).max(1);
        let set = |key: &str, value: String| (key.to_owned(), value);
        let min_insync = min_insync.map(|least| set("min.insync.replicas", least.min(factor.into()).to_string()));
        let retention = (!is_compacted).then(|| set("retention.ms", "-1".to_owned()));
        let size = (!is_compacted).then(|| set("retention.bytes", "-1".to_owned()));
        let config = [
            set("cleanup.policy", if *is_compacted { "compact" } else { "delete" }.to_owned()),
            set("compression.type", (*compression).to_owned()),
            set("segment.bytes", segment_bytes.to_string()),
        ];
        let topic = NewTopic {
            id: TopicId::new(node_context.random.uuid()),
            name: (*name).to_owned(),
            placement: Placement::Spread { partitions: *partitions, factor, seed: node_context.random.u64() },
            config: config.into_iter().chain(min_insync).chain(retention).chain(size).into_map(),
            attachments: Vec::new(),
        };
        match node_context.cluster.propose(Command::CreateTopics { topics: vec![topic] }).await {
            Ok(Response::Created(created)) => match created.into_iter().next() {
                None | Some(Ok(_) | Err(ApplyError::TopicExists { .. })) => Ok(()),
                Some(Err(error)) => {
                    tracing::error!(topic = name, %error, "the topic of a coordinator could not be created");
                    Err(CoordinatorError::NotAvailable)
                }
            },
            Ok(_) => Ok(()),
            Err(error) => {
                tracing::warn!(topic = name, %error, "the topic of a coordinator could not be created");
                Err(CoordinatorError::NotAvailable)
            }
        }
    }
}

fn spawn(tasks: &mut JoinSet<()>, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
    // Tasks that have ended need no memory any more.
    while tasks.try_join_next().is_some() {}
    tasks.spawn(task)
}

/// Returns the running shard of a leadership.
fn running<M: Machine>(open: &Leaderships<M>, at: TopicPartition, epoch: LeaderEpoch) -> Option<Shard<M>> {
    let found = open.get(&at).filter(|open| open.epoch == epoch && !open.shard.is_over());
    found.map(|open| open.shard.clone())
}
