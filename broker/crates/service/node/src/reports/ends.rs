//! Finds the ends of partitions for the lag in `/metrics`. The coordinator of a group may have no replica of the partitions
//! that the group reads, or one that is behind, so it asks their leaders.
//!
//! A scrape sends each leader one request, and waits only briefly. The last answer stands in for a leader that is slow or
//! down, and for a partition without a leader, whose end does not move.

use millrace_api::reports::{Report, ReportRequest};
use millrace_cluster::{Channel, ClusterHandle};
use millrace_metadata::NO_LEADER;
use millrace_model::{IntoOrdered as _, NodeId, PartitionId, TopicId, TopicPartition, join_all, lock};
use millrace_partition::Partitions;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::timeout;

/// The time that a scrape waits for the leaders on a fast network.
const SCRAPE_WAIT: Duration = Duration::from_millis(500);
/// An answer that comes within this time still serves the next scrape.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// The last known ends of the partitions that the groups of this node read. Clones refer to the same ones.
#[derive(Clone, Debug, Default)]
pub struct PartitionEnds(Arc<Mutex<BTreeMap<TopicPartition, i64>>>);

impl PartitionEnds {
    /// Returns the high watermarks of these partitions, as far as they are known, and forgets those of all others.
    pub(crate) async fn find(
        &self,
        cluster: &ClusterHandle,
        partitions: &Partitions,
        wanted: &BTreeSet<TopicPartition>,
    ) -> BTreeMap<TopicPartition, i64> {
        let image = cluster.image();
        let mut by_leader = BTreeMap::<NodeId, BTreeSet<TopicId>>::new();
        for (at, (_, partition)) in wanted.iter().filter_map(|at| Some((at, image.partition(*at)?))) {
            if partition.leader != cluster.node_id() && partition.leader != NO_LEADER {
                by_leader.entry(partition.leader).or_default().insert(at.topic);
            }
        }
        let mut requests = Vec::new();
        for (leader, topics) in by_leader {
            requests.push(tokio::spawn(self.clone().ask(cluster.clone(), leader, topics)));
        }
        drop(timeout(cluster.stretch(SCRAPE_WAIT), join_all(requests)).await);

        let mut known = lock(&self.0);
        let end_of = |at: &TopicPartition| {
            let replica = partitions.topic(at.topic).and_then(|topic| topic.replica(at.partition).cloned());
            let answered = known.get(at).copied();
            let end = match replica {
                Some(replica) if replica.is_leader() => replica.high_watermark().get(),
                // A follower can know a later end than the last answer has.
                Some(replica) => answered.unwrap_or(0).max(replica.high_watermark().get()),
                None => answered?,
            };
            Some((*at, end))
        };
        let ends = wanted.iter().filter_map(end_of).into_map();
        known.clone_from(&ends);
        ends
    }

    async fn ask(self, cluster: ClusterHandle, leader: NodeId, topics: BTreeSet<TopicId>) {
        let request = ReportRequest { ends: topics.into_iter().collect(), ..ReportRequest::default() };
        let answer = cluster.ask_on_channel::<Report>(Channel::Figures, leader, request, ANSWER_LIMIT).await;
        let Ok(report) = answer else { return };
        let mut known = lock(&self.0);
        for (topic, led) in report.ends {
            for (index, offsets) in led {
                known.insert(TopicPartition { topic, partition: PartitionId::new(index) }, offsets.end);
            }
        }
    }
}
