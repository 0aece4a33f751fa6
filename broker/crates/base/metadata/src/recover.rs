//! The metadata with which a cluster continues after the loss of a majority of its voters.
//!
//! The lost voters may have committed changes that no other node has. Clients and logs can know epochs and producer ids from those changes, so the
//! recovered metadata continues far above the last known ones.

use crate::migration::Rule;
use crate::schemas::Schemas;
use crate::{CutCause, Image, Partition, Topic};
use millrace_model::{IntoOrdered as _, LeaderEpoch, NodeId};
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(crate) const SKIPPED_EPOCHS: i32 = 10_000;
pub(crate) const SKIPPED_PRODUCER_IDS: i64 = 1_000_000_000;

/// What happens to the partitions in a recovery. They are named `topic/partition`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RecoveryCost {
    /// The number of partitions that keep a replica with all committed records.
    pub complete: usize,
    /// The partitions that continue with a replica that was not in sync. They can lose their last records.
    pub truncated: Vec<String>,
    /// The partitions that have no replica left. They begin again without records.
    pub emptied: Vec<String>,
}

impl Image {
    /// Returns the metadata without the lost brokers, in which all others are fenced. The lost brokers remain in the lists of replicas, so that
    /// `min.insync.replicas` and the replication factors still hold.
    pub fn recovered(&self, lost: &BTreeSet<NodeId>) -> (Self, RecoveryCost) {
        let (mut image, mut cost) = (self.clone(), RecoveryCost::default());
        image.next_producer_id = self.next_producer_id.saturating_add(SKIPPED_PRODUCER_IDS);
        image.schemas.skip_ids(Schemas::SKIPPED_IDS, self.version);
        image.fence_brokers(&self.brokers().map(|broker| broker.broker_epoch()).collect::<Vec<_>>());
        // This fails for a node that is only a controller.
        lost.iter().for_each(|id| drop(image.unregister_broker(*id)));
        lost.iter().for_each(|id| drop(image.set_node_file(*id, None)));
        let brokers: Vec<_> = image.brokers.keys().copied().collect();
        let mut spare = brokers.iter().copied().cycle();
        for mut topic in image.topics().map(|topic| Topic::clone(topic)).collect::<Vec<_>>() {
            let former = self.topic_by_id(topic.id).into_iter().flat_map(|topic| &topic.partitions);
            for (index, (partition, before)) in topic.partitions.iter_mut().zip(former).enumerate() {
                partition.leader_epoch = LeaderEpoch::new(partition.leader_epoch.get().saturating_add(SKIPPED_EPOCHS));
                partition.partition_epoch = partition.partition_epoch.saturating_add(SKIPPED_EPOCHS);
                partition.last_known_elr.clear();
                partition.outsiders.clear();
                // A survivor may have left the in-sync set by a change that is lost.
                if before.replicas.iter().any(|id| lost.contains(id)) {
                    partition.add_cut(CutCause::LostNodes, self.version);
                }
                if brokers.iter().any(|id| before.can_elect(*id) && partition.can_elect(*id)) {
                    cost.complete += 1;
                } else if let Some(stale) = before.best_survivor(&brokers) {
                    let survivors: Vec<_> = partition.replicas.iter().filter(|id| brokers.contains(id)).collect();
                    if survivors.len() > 1 && self.version.has(Rule::LogComparison) {
                        partition.last_known_elr = survivors.into_iter().map(|id| (*id, None)).into_map();
                        (partition.isr, partition.elr) = Default::default();
                    } else {
                        partition.isr = vec![stale];
                    }
                    cost.truncated.push(format!("{}/{index}", topic.name));
                } else {
                    if let Some(broker) = spare.next() {
                        partition.begin_again_on(broker);
                    }
                    cost.emptied.push(format!("{}/{index}", topic.name));
                }
            }
            image.put_topic(Arc::new(topic));
        }
        (image, cost)
    }
}

impl Partition {
    /// Returns true if it may have gone through a recovery or a restore. These can count a replica as in sync that has never had its records.
    pub fn may_be_recovered(&self) -> bool {
        self.leader_epoch.get() >= SKIPPED_EPOCHS
    }

    /// Returns a replica on one of these brokers. Those that could lead until a power loss come first. One that a move adds may be nearly empty, so it comes last.
    fn best_survivor(&self, brokers: &[NodeId]) -> Option<NodeId> {
        self.replicas.iter().copied().filter(|id| brokers.contains(id)).min_by_key(|id| {
            (Reverse(self.last_known_elr.get(id).filter(|_| !self.outsiders.contains(id))), self.adding.contains(id))
        })
    }

    /// Replaces the first replica by an empty one, which counts as in sync.
    fn begin_again_on(&mut self, broker: NodeId) {
        let others = self.replicas.iter().copied().filter(|id| !self.removing.contains(id)).skip(1);
        self.replicas = std::iter::once(broker).chain(others).collect();
        self.isr = vec![broker];
        (self.adding, self.removing, self.former) = Default::default();
    }
}
