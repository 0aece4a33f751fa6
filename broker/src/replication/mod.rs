//! Replication between the nodes: fetchers copy the partitions that other nodes lead, and the in-sync sets of the partitions that
//! this node leads are kept up to date.
//!
//! ```text
//! leader ◀── Fetch (one session for each pair of nodes) ── fetcher ──▶ partition::append_replicated
//!    │
//!    └─ in_sync: partition::in_sync_change ──▶ AlterPartitions ──▶ controller
//! ```
//!
//! Invariants:
//! - There is one fetcher for each node that leads partitions with a replica here. A node that does not answer delays only the
//!   partitions that it leads.
//! - A fetcher does not decide anything about a log. The partition checks the leadership and the batches.

mod failed_disk;
mod fetcher;
mod in_sync;
mod lost_records;
mod session;

pub use lost_records::report_lost_records;

use crate::cluster::ClusterHandle;
use crate::config::kafka_keys::BrokerSettings;
use crate::metrics::InSyncMetrics;
use crate::partition::Partitions;
use fetcher::{Fetcher, Throttles};
use millrace_metadata::{Change, Delta, Image, Partition, Topic};
use millrace_model::{NodeId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The options of the replication.
#[derive(Clone, Copy, Debug)]
pub struct ReplicationOptions {
    /// `replica.lag.time.max.ms`.
    pub lag: Duration,
    /// `replica.fetch.wait.max.ms`.
    pub wait: Duration,
    /// `replica.fetch.backoff.ms`.
    pub backoff: Duration,
    /// `replica.fetch.max.bytes`.
    pub partition_bytes: i32,
    /// `replica.fetch.response.max.bytes`.
    pub response_bytes: i32,
}

impl From<&BrokerSettings> for ReplicationOptions {
    fn from(settings: &BrokerSettings) -> Self {
        let bytes = |bytes: u32| i32::try_from(bytes).unwrap_or(i32::MAX);
        Self {
            lag: settings.replica_lag,
            wait: settings.replica_fetch_wait,
            backoff: settings.replica_fetch_backoff,
            partition_bytes: bytes(settings.replica_fetch_bytes),
            response_bytes: bytes(settings.replica_fetch_response_bytes),
        }
    }
}

/// The partitions that one node leads and this node follows.
type Followed = Arc<BTreeSet<TopicPartition>>;

/// Runs the replication of a node until it is dropped.
pub async fn run(cluster: ClusterHandle, partitions: Partitions, options: ReplicationOptions, metrics: InSyncMetrics) {
    let in_sync = in_sync::keep(cluster.clone(), partitions.clone(), options.lag, metrics);
    let failed_disk = failed_disk::watch(cluster.clone(), partitions.clone());
    let log_ends = lost_records::report_log_ends(cluster.clone(), partitions.clone());
    tokio::join!(follow(cluster, partitions, options), in_sync, failed_disk, log_ends);
}

/// Keeps one fetcher for each leader of a partition with a replica on this node.
async fn follow(cluster: ClusterHandle, partitions: Partitions, options: ReplicationOptions) {
    let mut images = cluster.watch();
    let throttles = Arc::<Throttles>::default();
    let mut fetchers = BTreeMap::<NodeId, Running>::new();
    let (mut known, mut sources) = (Arc::<Image>::default(), Sources::new(cluster.node_id()));
    loop {
        let image = Arc::clone(&images.borrow_and_update());
        partitions.in_line_with(image.index()).await;
        for leader in sources.apply(&Delta::between(&known, &image).topics) {
            let Some(followed) = sources.followed.get(&leader).cloned() else {
                fetchers.remove(&leader);
                continue;
            };
            if let Some(running) = fetchers.get(&leader) {
                running.followed.send_replace(followed);
                continue;
            }
            let (followed, changes) = watch::channel(followed);
            let fetcher = Fetcher {
                cluster: cluster.clone(),
                partitions: partitions.clone(),
                throttles: Arc::clone(&throttles),
                options,
                leader,
            };
            fetchers.insert(leader, Running { followed, task: tokio::spawn(fetcher.run(changes)) });
        }
        known = image;
        if images.changed().await.is_err() {
            return;
        }
    }
}

/// A fetcher, which ends when this is dropped.
struct Running {
    followed: watch::Sender<Followed>,
    task: JoinHandle<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The partitions that a node follows, by leader.
#[derive(Debug)]
struct Sources {
    node: NodeId,
    followed: BTreeMap<NodeId, Followed>,
}

impl Sources {
    const fn new(node: NodeId) -> Self {
        Self { node, followed: BTreeMap::new() }
    }

    /// Applies changes of the metadata. Returns the leaders whose partitions are not the same as before.
    fn apply(&mut self, topics: &[Change<Arc<Topic>>]) -> BTreeSet<NodeId> {
        let mut changed = BTreeSet::new();
        for topic in topics {
            let Some(id) = topic.after().or(topic.before()).map(|topic| topic.id) else { continue };
            for (partition, change) in topic.partitions() {
                let at = TopicPartition { topic: id, partition };
                let (before, after) = (self.leader(change.before()), self.leader(change.after()));
                if before == after {
                    continue;
                }
                if let Some(leader) = before
                    && let Some(followed) = self.followed.get_mut(&leader)
                {
                    Arc::make_mut(followed).remove(&at);
                }
                if let Some(leader) = after {
                    Arc::make_mut(self.followed.entry(leader).or_default()).insert(at);
                }
                changed.extend(before.into_iter().chain(after));
            }
        }
        self.followed.retain(|_, followed| !followed.is_empty());
        changed
    }

    /// Returns the leader from which the node has to copy the partition.
    fn leader(&self, partition: Option<&&Partition>) -> Option<NodeId> {
        let follows = |it: &&&Partition| {
            it.leader != self.node
                && it.leader.get() >= 0
                && it.replicas.contains(&self.node)
                && !it.offline.contains(&self.node)
        };
        partition.filter(follows).map(|partition| partition.leader)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_metadata::{BrokerRegistration, Command, NewTopic, Placement};
    use millrace_model::{PartitionId, TopicId};

    fn id(number: u128) -> TopicId {
        TopicId::new(uuid::Uuid::from_u128(number))
    }

    #[test]
    fn a_metadata_change_touches_the_fetchers_of_the_partitions_that_it_moves() {
        let (mut image, mut sources) = (Image::default(), Sources::new(NodeId::new(1)));
        let mut apply = |command: Command| {
            let (next, response) = image.apply(image.index() + 1, &command);
            response.unwrap();
            let delta = Delta::between(&image, &next).topics;
            image = next;
            let changed = sources.apply(&delta);
            let followed = sources.followed.iter().map(|(leader, followed)| (leader.get(), followed.len()));
            (changed.into_iter().map(NodeId::get).collect::<Vec<_>>(), followed.collect::<Vec<_>>())
        };
        for node in 1..=3 {
            let broker = BrokerRegistration {
                id: NodeId::new(node),
                host: "localhost".to_owned(),
                port: 9092,
                rack: None,
                incarnation: uuid::Uuid::from_u128(1),
                node_address: None,
                lost_unsynced: false,
            };
            apply(Command::RegisterBroker(broker));
        }
        let create = |number, replicas: &[[i32; 2]]| {
            let nodes = replicas.iter().map(|nodes| nodes.map(NodeId::new).to_vec());
            let placement = Placement::Assigned((0..).map(PartitionId::new).zip(nodes).collect());
            let name = format!("t{number}");
            let topic = NewTopic { id: id(number), name, placement, config: BTreeMap::new(), attachments: Vec::new() };
            Command::CreateTopics { topics: vec![topic] }
        };
        // Node 1 leads the first partition and has no replica of the third one.
        assert_eq!(apply(create(1, &[[1, 2], [2, 1], [2, 3], [3, 1]])), (vec![2, 3], vec![(2, 1), (3, 1)]));
        assert_eq!(apply(create(2, &[[2, 1], [2, 1]])), (vec![2], vec![(2, 3), (3, 1)]));
        let set = [("retention.ms".to_owned(), Some("5000".to_owned()))];
        let config = Command::SetTopicConfig { topic: id(1), set: set.into(), replace: false };
        assert_eq!(apply(config), (vec![], vec![(2, 3), (3, 1)]));
        assert_eq!(apply(Command::UnregisterBroker { id: NodeId::new(2) }), (vec![2], vec![(3, 1)]));
        assert_eq!(apply(Command::DeleteTopics { topics: vec![id(1)] }), (vec![3], vec![]));
    }
}
