//! Collects the figures of this node for the HTTP API of any node. It reads only what a request names.

use crate::bucket::RunningBucket;
use crate::reports::assignments::uncommitted;
use crate::reports::backlog::BacklogCounter;
use crate::reports::scrape::{Scraper, all_offsets};
use crate::reports::support::{self, ShownOptions};
use futures::FutureExt;
use futures::future::BoxFuture;
use millrace_api::reports::{
    ConsumerReport, GroupReport, LedOffsets, LogReport, OpenTransactionReport, ProducerReport, QueueReport,
    ReplicaReport, Report, ReportRequest, TopicOffsetsReport,
};
use millrace_api::{
    DiskInfo, DiskState, GroupState, NodeFigures, TransactionClient, TransactionInfo, TransactionPartition,
};
use millrace_backup::NewestPoints;
use millrace_cluster::Reporter;
use millrace_coordinator::group::{GroupError, GroupOverview, SharePartitions};
use millrace_coordinator::groups::{a_few_at_a_time, state_keys};
use millrace_coordinator::share_state::StateKey;
use millrace_coordinator::transactions::TxnCoordinator;
use millrace_coordinator::txn::{ListTxns, TxnDescription, TxnState};
use millrace_metrics::ProcessUsage;
use millrace_model::{BoxError, Clock, IntoOrdered as _, Timestamp, TopicId, join_all};
use millrace_partition::{Directory, PartitionHandle, TopicPartitions};
use millrace_protocol::queues::QueueCounts;
use millrace_server::clients::{RecentClients, SeenClient};
use millrace_server::traffic::Traffic;
use millrace_storage::data_dir::Condition;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// The time for which a report waits for disks, and for the leaders that count the records of share groups.
const WAITING: Duration = Duration::from_millis(400);
/// The same for the watch of the readers, which must also reach the last of thousands of queues.
const PATIENT_WAITING: Duration = Duration::from_secs(4);
/// The number of topics after which other tasks get their turn.
const TOPICS_AT_ONCE: usize = 100;
/// The most open transactions of a partition that are reported. They are the oldest ones.
const MOST_OPEN: usize = 100;

/// The parts of a node that have figures.
#[derive(Debug)]
pub struct NodeReporter {
    /// The parts that the metrics read, too.
    pub node: Scraper,
    /// What a support bundle shows of the node file.
    pub options: ShownOptions,
    /// What clients have produced and fetched.
    pub traffic: Arc<Traffic>,
    /// The connections and sessions of clients.
    pub connections: Arc<millrace_login::Connections>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The clients of groups and transactions.
    pub clients: Arc<RecentClients>,
    /// Counts the records that wait for readers.
    pub backlogs: BacklogCounter,
    /// The transaction coordinator.
    pub transactions: TxnCoordinator,
    /// The bucket, if the node has one.
    pub bucket: Option<Arc<RunningBucket>>,
    /// The restore points that read replicas follow.
    pub source_points: NewestPoints,
}

impl Reporter<ReportRequest, Report> for NodeReporter {
    fn report<'a>(&'a self, request: &'a ReportRequest) -> BoxFuture<'a, Result<Report, BoxError>> {
        async move {
            let ends = self.of_topics(&request.ends, ends).await;
            let mut report = Report { ends, logs: self.logs(&request.logs).await, ..Report::default() };
            if request.node {
                report.node = Some(self.figures().await);
            }
            report.bucket = self.bucket.as_ref().filter(|_| request.bucket).map(|it| it.report());
            if let Some(filter) = &request.connections {
                let (node, ends) = (self.node.cluster.node_id(), request.ends_connections);
                report.connections = Some(crate::reports::connections::select(&self.connections, node, filter, ends));
            }
            if request.log_levels {
                let levels = support::log_levels(self.node.cluster.node_id(), request.log_level_change.as_ref());
                report.log_levels = Some(levels?);
            }
            if request.support {
                report.support = Some(support::collect(&self.node, &self.options).boxed().await);
            }
            if request.groups {
                let before = self.node.groups.listed_partitions();
                report.groups = self.groups(request).await?;
                // The list can lack the groups of a partition that has come or gone meanwhile.
                let listed = self.node.groups.listed_partitions().into_iter().filter(|it| before.contains(it));
                report.group_partitions = Some(listed.map(|(index, _)| index.get()).collect());
            }
            if request.flow {
                (report.producers, report.plugins) = (self.producers(), self.node.metrics.plugin_usage());
                report.connectors = self.node.metrics.connectors.traffic();
            }
            if request.consumers {
                report.throttled = self.clients.throttled().into_iter().map(consumer).collect();
            }
            if request.open_transactions {
                report.open_transactions = self.open_transactions();
            }
            if request.transactions {
                report.transactions = Some(self.coordinated_transactions().await?);
            }
            let image = self.node.cluster.image();
            report.backlogs = self.backlogs.count(&image, &self.clients, &request.backlogs).boxed().await;
            // Counting can show that a view halts, so the problems come after it.
            if request.flow || request.problems {
                report.problems = self.node.monitor.of_node();
            }
            Ok(report)
        }
        .boxed()
    }
}

impl NodeReporter {
    async fn figures(&self) -> NodeFigures {
        let directories = timeout(WAITING, self.node.partitions.directories()).await.unwrap_or_default();
        let (metrics, process) = (&self.node.metrics, ProcessUsage::now());
        NodeFigures {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            time_ms: self.clock.now().get(),
            disks: directories.iter().map(disk).collect(),
            memory_bytes: process.resident_bytes,
            cpu_seconds: process.cpu_seconds,
            records_in: metrics.log.records.get(),
            bytes_in: metrics.log.bytes.get(),
            bytes_out: self.traffic.fetched(),
            connections: metrics.network.connections.get().max(0).unsigned_abs(),
            plugin_lag: metrics.plugin_usage().iter().filter_map(|it| it.lag).fold(0, u64::saturating_add),
        }
    }

    /// Describes those of the topics that this node knows.
    async fn of_topics<T>(&self, topics: &[TopicId], describe: fn(&TopicPartitions) -> T) -> Vec<T> {
        let mut all = Vec::with_capacity(topics.len());
        for topics in topics.chunks(TOPICS_AT_ONCE) {
            all.extend(topics.iter().filter_map(|id| Some(describe(&*self.node.partitions.topic(*id)?))));
            tokio::task::yield_now().await;
        }
        all
    }

    async fn logs(&self, topics: &[TopicId]) -> Vec<LogReport> {
        let mut logs = self.of_topics(topics, log).await;
        for log in &mut logs {
            self.add_mirror_lags(log);
        }
        if !logs.is_empty() {
            let mut by_topic: BTreeMap<_, _> = logs.iter_mut().map(|log| (log.topic, log)).into_map();
            self.traffic.read(|entry| {
                if let Some(log) = by_topic.get_mut(&entry.topic) {
                    log.bytes_in += entry.produced().1;
                    log.bytes_out += entry.fetched();
                }
            });
        }
        logs
    }

    fn add_mirror_lags(&self, log: &mut LogReport) {
        let image = self.node.cluster.image();
        let Some(original) = image.topic_by_id(log.topic).and_then(|topic| topic.replica_of()) else { return };
        let ends = self.source_points.ends(original);
        for replica in &mut log.replicas {
            let end = usize::try_from(replica.partition).ok().and_then(|index| ends.get(index));
            let at = millrace_model::TopicPartition {
                topic: log.topic,
                partition: millrace_model::PartitionId::new(replica.partition),
            };
            replica.restore_point_ms = self.source_points.reached(at).map(millrace_model::Timestamp::get);
            replica.mirror_lag = end.and_then(|end| u64::try_from(end.get() - replica.end).ok());
        }
    }

    fn producers(&self) -> Vec<ProducerReport> {
        let mut all = Vec::new();
        self.traffic.read(|entry| {
            if let (records, bytes @ 1..) = entry.produced() {
                let [client, principal] =
                    [&entry.client, &entry.principal].map(|it| String::from_utf8_lossy(it).into());
                all.push(ProducerReport { client, principal, topic: entry.topic, records, bytes });
            }
        });
        all
    }

    fn open_transactions(&self) -> Vec<OpenTransactionReport> {
        let held = self.node.partitions.select(|it| it.is_leader() && it.last_stable_offset() < it.high_watermark());
        let (now, mut all) = (self.clock.now(), Vec::new());
        for partition in held {
            let producers = partition.producers().unwrap_or_default().into_iter();
            let mut open = Vec::from_iter(producers.filter_map(|it| Some((it.transaction_start?, it))));
            open.sort_by_key(|(first, _)| *first);
            all.extend(open.into_iter().take(MOST_OPEN).map(|(first, producer)| OpenTransactionReport {
                topic: partition.topic().to_string(),
                partition: partition.index().get(),
                first_offset: first.get(),
                producer_id: producer.id.get(),
                producer_epoch: producer.epoch.get(),
                idle_ms: age(now, producer.last_timestamp),
                client: self.clients.producer(producer.id.get()).map(|it| TransactionClient {
                    id: it.id,
                    principal: it.identity.principal.clone(),
                    host: it.identity.host,
                }),
            }));
        }
        all
    }

    async fn coordinated_transactions(&self) -> Result<Vec<TransactionInfo>, String> {
        let states = vec![TxnState::Ongoing, TxnState::PrepareCommit, TxnState::PrepareAbort];
        let filter = ListTxns { states, longer_than_ms: -1, ..ListTxns::default() };
        let listed = self.transactions.list(&filter).await;
        let (listed, now) =
            (listed.map_err(|error| format!("it cannot list its transactions: {error}"))?, self.clock.now());
        Ok(listed.iter().map(|it| transaction(it, now)).collect())
    }

    async fn groups(&self, request: &ReportRequest) -> Result<Vec<GroupReport>, String> {
        let listed = self.node.groups.list(Vec::new(), Vec::new()).await;
        let mut listed = listed.map_err(|error| format!("it cannot list its groups: {error}"))?;
        listed.retain(|it| request.group.as_deref().is_none_or(|name| name == &*it.group));
        if !request.offsets_in.is_empty() {
            let each = listed.into_iter().map(|listed| self.offsets_in(listed, &request.offsets_in).boxed());
            return a_few_at_a_time(each).await.into_iter().filter_map(Result::transpose).collect();
        }
        let waiting = if request.is_patient { PATIENT_WAITING } else { WAITING };
        let until = Instant::now() + self.node.cluster.stretch(waiting);
        let mut groups =
            a_few_at_a_time(listed.into_iter().map(|listed| self.group(listed, request.consumers, until))).await;
        if request.consumers {
            for group in &mut groups {
                group.consumers = self.clients.consumers(&group.group.name).into_iter().map(consumer).collect();
            }
        }
        Ok(groups)
    }

    async fn group(&self, listed: GroupOverview, with_uncommitted: bool, until: Instant) -> GroupReport {
        let GroupOverview { group: name, state, kind, members, pending, .. } = listed;
        let group = GroupState { name: name.to_string(), state: state.to_owned(), protocol: kind.to_owned() };
        let topics = match group.is_share() {
            true => self.queues(&name, until).boxed().await,
            false => self.committed(name).await.unwrap_or_default(),
        };
        let mut report = GroupReport::new(group, members, topics);
        for (topic, partition, producer) in pending {
            report.pending.entry(topic.to_string()).or_default().insert(partition, producer.get());
        }
        if with_uncommitted {
            report.uncommitted = uncommitted(&self.node, &report).boxed().await;
        }
        report
    }

    /// Returns a group with its stored offsets in some topics and their views, unless it reads none of them.
    async fn offsets_in(&self, listed: GroupOverview, sources: &[TopicId]) -> Result<Option<GroupReport>, String> {
        let GroupOverview { group: name, state, kind, members, .. } = listed;
        let image = self.node.cluster.image();
        let is_wanted = |topic: &str| image.topic(topic).is_some_and(|it| sources.contains(&image.source(it).id));
        let group = GroupState { name: name.to_string(), state: state.to_owned(), protocol: kind.to_owned() };
        let mut report = GroupReport::new(group, members, Vec::new());
        let unknown = || format!("it cannot read the offsets of the group {name:.250}");
        if report.group.is_share() {
            let partitions = self.node.groups.share_partitions(&name, SharePartitions::List).await;
            let keys = state_keys(&name, &partitions.map_err(|_| unknown())?);
            for of_topic in keys.chunk_by(|one, other| one.at.topic == other.at.topic) {
                let topic = of_topic.first().and_then(|key| image.topic_by_id(key.at.topic));
                if let Some(topic) = topic.filter(|it| is_wanted(&it.name)) {
                    let starts: Vec<_> = of_topic.iter().map(|key| self.stored_start(key)).collect();
                    let offsets = join_all(starts).await.into_iter().flatten().collect();
                    report.topics.push(TopicOffsetsReport { topic: topic.name.clone(), offsets, ..<_>::default() });
                }
            }
        } else {
            report.topics = self.committed(Arc::clone(&name)).await.map_err(|_| unknown())?;
            report.topics.retain(|it| is_wanted(&it.topic));
            report.uncommitted = uncommitted(&self.node, &report).boxed().await;
            report.uncommitted.retain(|topic, _| is_wanted(topic));
        }
        Ok(Some(report).filter(|it| !it.topics.is_empty() || !it.uncommitted.is_empty()))
    }

    /// Returns the partition of a queue with the offset at which its next leader would begin.
    async fn stored_start(&self, key: &StateKey) -> Option<(i32, i64)> {
        let stored = self.node.groups.share_states().summary(key).await.ok()?;
        (stored.start >= 0).then_some((key.at.partition.get(), stored.start))
    }

    async fn committed(&self, group: Arc<str>) -> Result<Vec<TopicOffsetsReport>, GroupError> {
        let is_redrive = millrace_metadata::is_redrive_group(&group);
        let topics = self.node.groups.fetch(all_offsets(group)).await?.into_iter().map(|topic| {
            let offsets = topic.partitions.iter().map(|it| (it.partition, it.offset.get()));
            let offsets = offsets.filter(|(_, offset)| *offset >= 0).collect();
            let of_redrive = topic.partitions.iter().filter(|it| is_redrive && !it.metadata.is_empty());
            let metadata = of_redrive.map(|it| (it.partition, it.metadata.clone())).into_map();
            TopicOffsetsReport { topic: topic.name.to_string(), offsets, metadata, ..TopicOffsetsReport::default() }
        });
        Ok(topics.collect())
    }

    /// Returns the offsets of a share group. A topic has no lag unless all its leaders have answered in time.
    async fn queues(&self, group: &Arc<str>, until: Instant) -> Vec<TopicOffsetsReport> {
        let partitions = self.node.groups.share_partitions(group, SharePartitions::List).await.unwrap_or_default();
        let counted = state_keys(group, &partitions).into_iter().map(|key| async move {
            // A timeout polls its future once even if the time is over, and that would send a request.
            let counts = if Instant::now() < until { timeout_at(until, self.counts(&key)).await.ok() } else { None };
            (key.at, counts.flatten())
        });
        let (counted, image, mut topics) = (a_few_at_a_time(counted).await, self.node.cluster.image(), BTreeMap::new());
        for (at, counts) in counted {
            let Some(topic) = image.topic_by_id(at.topic) else { continue };
            let new =
                || TopicOffsetsReport { topic: topic.name.clone(), lag: Some(0), ..TopicOffsetsReport::default() };
            let report = topics.entry(at.topic).or_insert_with(new);
            report.lag = report.lag.zip(counts.as_ref()).map(|(sum, it)| sum + it.lag().max(0).unsigned_abs());
            if let Some(counts) = counts.filter(|it| it.start_offset >= 0) {
                report.offsets.push((at.partition.get(), counts.start_offset));
                report.dead += counts.dead.max(0).unsigned_abs();
                report.queues.push(QueueReport {
                    partition: at.partition.get(),
                    pending: counts.available - counts.behind_scheduled + counts.in_flight + counts.unstable,
                    in_flight: counts.in_flight,
                    oldest_offset: counts.oldest_offset.max(counts.start_offset),
                    reads_committed: counts.reads_committed,
                    is_full: counts.is_full,
                    finished: Some(counts.finished).filter(|it| *it >= 0),
                });
            }
        }
        topics.into_values().collect()
    }

    /// Returns the counts of a partition. One that the group has not begun to read is not opened for that.
    async fn counts(&self, key: &StateKey) -> Option<QueueCounts> {
        match self.node.groups.share_states().summary(key).await {
            Ok(stored) if stored.start >= 0 => self.node.queues.observe(key).await.ok(),
            Err(error) if error.is_retriable() => None,
            _ => Some(QueueCounts::default()),
        }
    }
}

fn consumer(SeenClient { id, identity, .. }: SeenClient) -> ConsumerReport {
    ConsumerReport { id, principal: identity.principal.clone(), identity: identity.forwarding_id() }
}

fn age(now: Timestamp, time: Timestamp) -> Option<i64> {
    (time.get() >= 0).then(|| now.since(time).max(0))
}

fn transaction(described: &TxnDescription, now: Timestamp) -> TransactionInfo {
    let partitions = described.partitions.iter().map(|(topic, partition)| TransactionPartition {
        topic: topic.to_string(),
        partition: *partition,
        first_offset: None,
    });
    TransactionInfo {
        id: Some(described.id.to_string()),
        producer_id: described.producer.id.get(),
        producer_epoch: described.producer.epoch.get(),
        state: described.state.name().to_owned(),
        started_ms: Some(described.started.get()).filter(|time| *time >= 0),
        age_ms: age(now, described.started),
        timeout_ms: Some(described.timeout_ms),
        client: None,
        partitions: partitions.collect(),
    }
}

fn ends(topic: &TopicPartitions) -> (TopicId, LedOffsets) {
    let led = topic.iter().filter(|it| it.is_leader());
    (topic.id(), led.map(|it| (it.index().get(), it.log_start().get()..it.high_watermark().get())).collect())
}

fn log(topic: &TopicPartitions) -> LogReport {
    let replica = |it: &PartitionHandle| ReplicaReport {
        partition: it.index().get(),
        start: it.log_start().get(),
        end: it.high_watermark().get(),
        bytes: it.log_size(),
        local_start: it.local_start().get(),
        history_bytes: it.history_size(),
        mirror_lag: None,
        restore_point_ms: None,
    };
    LogReport { topic: topic.id(), replicas: topic.iter().map(replica).collect(), bytes_in: 0, bytes_out: 0 }
}

fn disk(directory: &Directory) -> DiskInfo {
    let state = match directory.condition {
        Condition::Writable => DiskState::Writable,
        Condition::Full => DiskState::Full,
        Condition::Failed(_) => DiskState::Failed,
    };
    let (bytes, free_bytes) = directory.space.unzip();
    DiskInfo { path: directory.path.display().to_string(), state, bytes, free_bytes }
}
