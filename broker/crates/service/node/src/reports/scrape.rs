//! Collects the metrics that are read for each scrape of `/metrics`. The leaders of their partitions count the records of share groups.

use super::ends::PartitionEnds;
use super::problems::Monitor;
use futures::StreamExt;
use millrace_api::{UnansweredBroker, UsageAnswer};
use millrace_cluster::ClusterHandle;
use millrace_coordinator::group::{OffsetFetch, SharePartitions};
use millrace_coordinator::groups::{GroupCoordinator, state_keys};
use millrace_coordinator::share_state::StateKey;
use millrace_metadata::{Image, NO_LEADER};
use millrace_metrics::{
    CommittedOffset, MOST_SERIES, Metrics, PartitionSample, QueueSample, ReaderSample, ReplicationSample, SchemaSample,
    Snapshot,
};
use millrace_model::{IntoOrdered as _, NodeId, PartitionId, lock};
use millrace_partition::{PartitionHandle, Partitions};
use millrace_problems::Code;
use millrace_server::telemetry::Telemetry;
use millrace_share::Queues;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The time that a scrape waits for the group coordinator. After that, the committed offsets are omitted.
const GROUPS_WITHIN: Duration = Duration::from_secs(2);

/// Returns the text of `/metrics`, and the usage of plugins in the cluster.
#[derive(Clone, Debug)]
pub struct Scraper {
    /// The cluster metadata.
    pub cluster: ClusterHandle,
    /// The counters.
    pub metrics: Arc<Metrics>,
    /// The partitions of this node.
    pub partitions: Partitions,
    /// Has the committed offsets.
    pub groups: GroupCoordinator,
    /// The ends of the partitions that its groups read.
    pub ends: PartitionEnds,
    /// Has the problems.
    pub monitor: Arc<Monitor>,
    /// Counts the records of share groups.
    pub queues: Queues,
    /// The metrics that clients have sent.
    pub telemetry: Arc<Telemetry>,
    /// The last accounts of the readers, so that a scrape reads no records.
    pub readers: Arc<Mutex<Vec<ReaderSample>>>,
}

impl Scraper {
    /// Returns the text of `/metrics`.
    pub async fn scrape(self) -> String {
        let (committed, queues) = tokio::join!(self.committed(), self.queues());
        let (clients, dropped_of_clients) = self.telemetry.series();
        let directories = self.partitions.directories().await;
        let offline_directories = directories.iter().filter(|it| !it.is_writable()).count() as u64;
        let volumes = directories.iter().filter_map(|it| Some((it.path.display().to_string(), it.space?))).collect();
        let partitions = self.partitions.all().iter().map(sample).collect();
        let node = self.cluster.node_id();
        let is_controller = self.cluster.live_controller() == Some(node);
        let replication = replication(&self.cluster.image(), node, is_controller);
        let listed = self.monitor.of_node();
        let of_kind = |code: &Code| {
            let subjects = listed.iter().filter(|it| it.code == code.name()).map(|it| it.subject.clone());
            (code.name(), subjects.collect())
        };
        let problems = Code::ALL.iter().map(of_kind).collect();
        let readers = lock(&self.readers).clone();
        self.metrics.encode_with(Snapshot {
            replication,
            partitions,
            committed,
            queues,
            readers,
            clients,
            dropped_of_clients,
            volumes,
            offline_directories,
            schemas: schemas(&self.cluster.image()),
            problems,
        })
    }

    /// Returns the committed offsets of the groups that this node coordinates, or none if that takes too long.
    async fn committed(&self) -> Vec<CommittedOffset> {
        let mut all = tokio::time::timeout(GROUPS_WITHIN, committed(&self.groups)).await.unwrap_or_default();
        let image = self.cluster.image();
        let stored_in =
            |it: &CommittedOffset| Some(image.source(image.topic(&it.topic)?).at(PartitionId::new(it.partition)));
        let wanted = all.iter().filter_map(stored_in).into_set();
        let ends = self.ends.find(&self.cluster, &self.partitions, &wanted).await;
        for offset in &mut all {
            offset.end = stored_in(offset).and_then(|at| ends.get(&at).copied());
        }
        all
    }

    /// Returns the partitions of the share groups that this node coordinates, as far as their leaders count them in time.
    async fn queues(&self) -> Vec<QueueSample> {
        let (image, mut samples) = (self.cluster.image(), Vec::new());
        let collect = async {
            let mut keys = Vec::new();
            for overview in self.groups.list(Vec::new(), vec!["share".to_owned()]).await.unwrap_or_default() {
                let partitions = self.groups.share_partitions(&overview.group, SharePartitions::List).await;
                keys.extend(state_keys(&overview.group, &partitions.unwrap_or_default()));
            }
            keys.truncate(MOST_SERIES);
            let mut counted = futures::stream::iter(keys).map(|key| self.queue(&image, key)).buffer_unordered(64);
            while let Some(sample) = counted.next().await {
                samples.extend(sample);
            }
        };
        drop(tokio::time::timeout(self.cluster.stretch(GROUPS_WITHIN), collect).await);
        samples.sort_by(|one, other| one.names.cmp(&other.names));
        samples
    }

    async fn queue(&self, image: &Image, key: StateKey) -> Option<QueueSample> {
        self.groups.share_states().summary(&key).await.ok().filter(|stored| stored.start >= 0)?;
        let counts = self.queues.observe(&key).await.ok()?;
        let names =
            [key.group.to_string(), image.topic_by_id(key.at.topic)?.name.clone(), key.at.partition.to_string()];
        let records = [counts.available, counts.in_flight, counts.waiting, counts.unstable];
        Some(QueueSample { names, records, dead: counts.dead, oldest_ms: counts.oldest_ms.max(0) })
    }

    /// Returns what each attachment has done on all brokers.
    pub async fn plugin_usage(self) -> UsageAnswer {
        let (mut all, mut unanswered) = (self.metrics.plugin_usage(), Vec::new());
        for (node, usage) in self.cluster.plugin_usage().await {
            match usage {
                Ok(usage) => all.extend(usage),
                Err(error) => unanswered.push(UnansweredBroker { id: node.get(), reason: error.to_string() }),
            }
        }
        UsageAnswer::total(&self.cluster.image(), all, unanswered)
    }
}

fn replication(image: &Image, node: NodeId, is_controller: bool) -> ReplicationSample {
    let mut sample = ReplicationSample { metadata_index: image.index(), is_controller, ..ReplicationSample::default() };
    if is_controller {
        sample.fenced_brokers = image.brokers().filter(|broker| broker.fenced).count() as u64;
    }
    for topic in image.topics() {
        let min_insync = image.min_insync_replicas(topic);
        for partition in &topic.partitions {
            sample.offline += u64::from(is_controller && partition.leader == NO_LEADER);
            if partition.leader == node {
                sample.led += 1;
                // As in Kafka, a partition does not need the replicas that a move adds.
                let has_enough = partition.isr.len() + partition.adding.len() >= partition.replicas.len();
                sample.under_replicated += u64::from(!has_enough);
                sample.under_min_isr += u64::from(partition.isr.len() < partition.min_insync(min_insync));
            }
        }
    }
    sample
}

fn schemas(image: &Image) -> SchemaSample {
    let all = image.schemas();
    SchemaSample { subjects: all.subject_count() as u64, schemas: all.schema_count() as u64, bytes: all.bytes() as u64 }
}

fn sample(partition: &PartitionHandle) -> PartitionSample {
    PartitionSample {
        topic: Arc::clone(partition.topic()),
        partition: partition.index().get(),
        log_start: partition.log_start().get(),
        high_watermark: partition.high_watermark().get(),
        bytes: partition.log_size(),
    }
}

/// Returns the request for all committed offsets of a group.
pub(crate) const fn all_offsets(group: Arc<str>) -> OffsetFetch {
    OffsetFetch { group, member_id: None, member_epoch: -1, topics: None, require_stable: false }
}

/// Returns the committed offsets of the groups that this node coordinates. Returns none while the coordinator is
/// loading.
async fn committed(groups: &GroupCoordinator) -> Vec<CommittedOffset> {
    let mut committed = Vec::new();
    for overview in groups.list(Vec::new(), Vec::new()).await.unwrap_or_default() {
        let group = overview.group;
        for topic in groups.fetch(all_offsets(Arc::clone(&group))).await.unwrap_or_default() {
            committed.extend(topic.partitions.into_iter().map(|partition| CommittedOffset {
                group: Arc::clone(&group),
                topic: Arc::clone(&topic.name),
                partition: partition.partition,
                offset: partition.offset.get(),
                end: None,
            }));
        }
        if committed.len() >= MOST_SERIES {
            break;
        }
    }
    committed
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_metadata::{BrokerRegistration, Command, NewTopic, Placement};
    use millrace_model::{PartitionId, TopicId};
    use std::collections::BTreeMap;

    #[test]
    fn each_partition_is_counted_by_its_leader_or_by_the_controller() {
        let mut image = Image::default();
        let mut apply = |command: Command| {
            let (next, response) = image.apply(image.index() + 1, &command);
            response.unwrap();
            image = next;
            image.clone()
        };
        for node in 1..=3 {
            let broker = BrokerRegistration {
                id: NodeId::new(node),
                host: "localhost".to_owned(),
                port: 9092,
                listeners: Default::default(),
                rack: None,
                incarnation: uuid::Uuid::from_u128(1),
                node_address: None,
                lost_unsynced: false,
            };
            apply(Command::RegisterBroker(broker));
        }
        let topics: [(&str, &[&[i32]]); 3] = [("a", &[&[1, 2, 3], &[2, 3, 1]]), ("b", &[&[1, 3]]), ("c", &[&[3]])];
        let topics = (1..).zip(topics).map(|(id, (name, partitions))| {
            let replicas = partitions.iter().map(|ids| ids.iter().copied().map(NodeId::new).collect());
            NewTopic {
                id: TopicId::new(uuid::Uuid::from_u128(id)),
                name: name.to_owned(),
                placement: Placement::Assigned((0..).map(PartitionId::new).zip(replicas).collect()),
                config: BTreeMap::from([("min.insync.replicas".to_owned(), "2".to_owned())]),
                attachments: Vec::new(),
            }
        });
        let image = apply(Command::CreateTopics { topics: topics.collect() });
        assert_eq!(image.topics().count(), 3);
        let healthy = ReplicationSample { metadata_index: image.index(), led: 2, ..ReplicationSample::default() };
        assert_eq!(replication(&image, NodeId::new(1), false), healthy);

        let lost = image.broker(NodeId::new(3)).unwrap().broker_epoch();
        let image = apply(Command::FenceBrokers { brokers: vec![lost] });
        let metadata_index = image.index();
        let controller = ReplicationSample {
            metadata_index,
            is_controller: true,
            offline: 1,
            fenced_brokers: 1,
            led: 2,
            under_replicated: 2,
            under_min_isr: 1,
        };
        assert_eq!(replication(&image, NodeId::new(1), true), controller);
        let other = ReplicationSample { metadata_index, led: 1, under_replicated: 1, ..ReplicationSample::default() };
        assert_eq!(replication(&image, NodeId::new(2), false), other);
    }
}
