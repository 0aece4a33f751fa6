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
//! - A partition that waits for an append, a sync or a truncation is left out of the requests, and the others go on
//!   (`replication/fetcher/followed.rs`, `replication/fetcher/appender.rs`).
//! - A fetcher does not decide anything about a log. The partition checks the leadership and the batches.
//! - A follower does not copy the history that is in the bucket. If it lacks more than it has, or if its leader answers
//!   OFFSET_MOVED_TO_TIERED_STORAGE, it continues at the end of the archive (`partition/catch_up.rs`).
//! - A starting broker reports whether it may have lost records, by a power loss, a missing or short log, or an
//!   outdated directory (`replication/lost_records.rs`).
//! - A damaged replica copies what it lacks from any other replica, or from the bucket (`replication/repair/mod.rs`).
//! - A node that cannot write its disk or open a log does not hold up the others. Its replicas are offline in the
//!   metadata until they can be written, so that other nodes lead. If it cannot write the metadata, the whole broker is
//!   fenced. A log whose sync has failed rejects writes until a restart (`replication/failed_disk.rs`).
//!
//! # How a batch is replicated
//!
//! 1. The follower's fetcher (`replication/fetcher.rs`) sends Fetch. The leader serves it with the same handler as
//!    consumers, but also returns records that are not committed.
//! 2. `partition/replica.rs` appends the batches with the leader's offsets and epochs. If the logs have diverged, the
//!    response has the end of the last common epoch, and the follower truncates its log there (KIP-101, KIP-279,
//!    KIP-595).
//! 3. The offset of the next fetch tells the leader what the follower has. `metadata/leadership.rs` advances the high
//!    watermark to the smallest log end of the in-sync replicas, which completes the appends with `acks=all`.
//! 4. `replication/in_sync.rs` proposes changes of the in-sync set to the controller, which elects a leader from that
//!    set when a broker is fenced.
//!
//! While a partition moves to another broker, `partition/throttle.rs` limits the rate of the copy at both ends.
//!
//! Fetchers do not use `millrace-client`, because no other reader needs a fetch session, a replica id and leader
//! epochs.

mod cuts;
mod failed_disk;
mod fetcher;
mod in_sync;
mod lost_records;
mod offline_deletions;
mod repair;
mod selection;
mod session;

pub use cuts::report_cuts;
pub use lost_records::{report_lost_records, report_old_logs};
pub use repair::{CopyReport, CopyRequest, copies, other_replicas, repair};

use fetcher::{Fetcher, Throttles};
use futures::future::BoxFuture;
use millrace_cluster::ClusterHandle;
use millrace_config::kafka_keys::ReplicationOptions;
use millrace_metadata::{Change, Delta, Image, Partition, Topic};
use millrace_metrics::InSyncMetrics;
use millrace_model::{NodeId, TopicPartition};
use millrace_partition::Partitions;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// Partitions that this node begins (true) or ceases (false) to copy from one leader.
type FollowedChanges = Vec<(TopicPartition, bool)>;

/// Runs the replication of a node until it is dropped.
pub fn run(
    cluster: ClusterHandle,
    partitions: Partitions,
    options: ReplicationOptions,
    metrics: InSyncMetrics,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let in_sync = in_sync::keep(cluster.clone(), partitions.clone(), options.lag, metrics);
        let failed_disk = failed_disk::watch(cluster.clone(), partitions.clone());
        let log_ends = lost_records::report_log_ends(cluster.clone(), partitions.clone());
        let deletions = offline_deletions::follow(cluster.clone(), partitions.clone());
        tokio::join!(follow(cluster, partitions, options), in_sync, failed_disk, log_ends, deletions);
    })
}

/// Keeps one fetcher for each leader of a partition with a replica on this node.
async fn follow(cluster: ClusterHandle, partitions: Partitions, options: ReplicationOptions) {
    let mut images = cluster.watch();
    let throttles = Arc::<Throttles>::default();
    let mut fetchers = BTreeMap::<NodeId, Running>::new();
    let start = |leader| {
        let (changes, received) = mpsc::unbounded_channel();
        let (cluster, partitions, throttles) = (cluster.clone(), partitions.clone(), Arc::clone(&throttles));
        let fetcher = Fetcher { cluster, partitions, throttles, options, leader };
        Running { changes, partitions: 0, task: tokio::spawn(fetcher.run(received)) }
    };
    let mut known = Arc::<Image>::default();
    loop {
        let image = Arc::clone(&images.borrow_and_update());
        // A fetcher asks again for a partition that has not changed yet.
        partitions.nearly_in_line_with(image.index()).await;
        for (leader, changes) in changes_by_leader(cluster.node_id(), &Delta::between(&known, &image).topics) {
            let running = fetchers.entry(leader).or_insert_with(|| start(leader));
            running.partitions += changes.iter().map(|(_, begins)| if *begins { 1 } else { -1 }).sum::<i64>();
            drop(running.changes.send(changes));
        }
        fetchers.retain(|_, running| running.partitions > 0);
        known = image;
        if images.changed().await.is_err() {
            return;
        }
    }
}

/// A fetcher, which ends when this is dropped.
struct Running {
    changes: mpsc::UnboundedSender<FollowedChanges>,
    partitions: i64,
    task: JoinHandle<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Returns what changes of the metadata mean for the fetchers of a node.
fn changes_by_leader(node: NodeId, topics: &[Change<Arc<Topic>>]) -> BTreeMap<NodeId, FollowedChanges> {
    let source = |it: &&Partition| {
        let is_online = it.replicas.contains(&node) && !it.offline.contains(&node);
        (is_online && it.leader != node && it.leader.get() >= 0).then_some(it.leader)
    };
    let mut changes = BTreeMap::<_, FollowedChanges>::new();
    for (at, change) in selection::partitions(topics) {
        let (before, after) = (change.before().and_then(source), change.after().and_then(source));
        for leader in before.into_iter().chain(after).filter(|_| before != after) {
            changes.entry(leader).or_default().push((at, after == Some(leader)));
        }
    }
    changes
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
        let mut image = Image::default();
        let mut apply = |command: Command| {
            let (next, response) = image.apply(image.index() + 1, &command);
            response.unwrap();
            let delta = Delta::between(&image, &next).topics;
            image = next;
            let changes = changes_by_leader(NodeId::new(1), &delta).into_iter();
            Vec::from_iter(
                changes.flat_map(|(leader, of)| of.into_iter().map(move |(_, begins)| (leader.get(), begins))),
            )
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
        let create = |number, replicas: &[[i32; 2]]| {
            let nodes = replicas.iter().map(|nodes| nodes.map(NodeId::new).to_vec());
            let placement = Placement::Assigned((0..).map(PartitionId::new).zip(nodes).collect());
            let name = format!("t{number}");
            let topic = NewTopic { id: id(number), name, placement, config: BTreeMap::new(), attachments: Vec::new() };
            Command::CreateTopics { topics: vec![topic] }
        };
        // Node 1 leads the first partition and has no replica of the third one.
        assert_eq!(apply(create(1, &[[1, 2], [2, 1], [2, 3], [3, 1]])), [(2, true), (3, true)]);
        assert_eq!(apply(create(2, &[[2, 1], [2, 1]])), [(2, true); 2]);
        let set = [("retention.ms".to_owned(), Some("5000".to_owned()))];
        let config = Command::SetTopicConfig { topic: id(1), set: set.into(), replace: false };
        assert_eq!(apply(config), []);
        assert_eq!(apply(Command::UnregisterBroker { id: NodeId::new(2) }), [(2, false); 3]);
        assert_eq!(apply(Command::DeleteTopics { topics: vec![id(1)] }), [(3, false)]);
    }
}
