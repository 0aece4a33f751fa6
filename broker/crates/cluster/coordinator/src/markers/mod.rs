//! Writes the markers that end a transaction, each to the leader of its partition.
//!
//! ```text
//!                   ┌── led by this node ──▶ the log; for offsets the group coordinator, which appends the marker to its log
//! partition ────────┤
//!                   └── led by another ────▶ `remote`: WriteTxnMarkers, with the other markers for that node
//! ```
//! The marker of each partition is written independently and repeated until it is committed, because a prepared transaction can
//! only end with its markers. No marker is needed on a partition that was deleted, or that has a newer epoch of the producer
//! or of the coordinator.

mod remote;

use super::NodeContext;
use super::group::EndOfTransaction;
use super::group::GroupError;
use super::groups::GroupCoordinator;
use super::runtime::partition_log::committed;
use super::txn::{TxnPartition, WriteMarkers};
use millrace_metadata::CONSUMER_OFFSETS;
use millrace_model::control::Marker;
use millrace_model::{PartitionId, TopicPartition, join_all};
use millrace_partition::{AppendCondition, AppendError, Origin, waking_together};
use millrace_storage::ProducerError;
use remote::RemoteMarkers;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// The delay between the first two attempts. It doubles with each attempt.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(20);
/// The longest delay between two attempts.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(2);
/// The longest time for which an attempt waits until the marker is committed.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Writes markers to partitions of any node.
#[derive(Clone, Debug)]
pub(super) struct MarkerWriter {
    node: NodeContext,
    groups: GroupCoordinator,
    remote: RemoteMarkers,
}

/// Why a marker was not written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkerError {
    /// There is no such partition.
    Unknown,
    /// The node does not lead the partition.
    NotLeader,
    /// The partition has a newer epoch of the producer.
    ProducerFenced,
    /// The partition has a newer epoch of the coordinator.
    CoordinatorFenced,
    /// The marker cannot be written at the moment.
    NotAvailable,
}

impl MarkerWriter {
    /// Creates the writer of a node. `groups` stores the offsets that are committed in transactions.
    pub(super) fn new(node: NodeContext, groups: GroupCoordinator) -> Self {
        let remote = RemoteMarkers::new(Arc::new(node.cluster.clone()));
        Self { node, groups, remote }
    }

    /// Writes the markers of a transaction. Returns true when all are written, and false if `is_current` returns false before: another
    /// coordinator writes them then.
    pub(super) async fn write_all(&self, work: &WriteMarkers, is_current: &(dyn Fn() -> bool + Sync)) -> bool {
        let marker = Marker {
            producer_id: work.producer.id,
            producer_epoch: work.producer.epoch,
            committed: work.commit,
            coordinator_epoch: work.coordinator_epoch,
        };
        let end = EndOfTransaction { marker, strict: work.version.bumps_epoch() };
        let each = work.partitions.iter().map(|partition| self.write_until_done(work, partition, end, is_current));
        let mut all = pin!(join_all(each));
        poll_fn(|task| waking_together(|| all.as_mut().poll(task))).await.into_iter().all(|is_written| is_written)
    }

    async fn write_until_done(
        &self,
        work: &WriteMarkers,
        partition: &TxnPartition,
        end: EndOfTransaction,
        is_current: &(dyn Fn() -> bool + Sync),
    ) -> bool {
        let mut pause = RETRY_DELAY;
        while is_current() {
            match self.write(partition, end).await {
                Ok(()) | Err(MarkerError::Unknown) => return true,
                Err(why @ (MarkerError::ProducerFenced | MarkerError::CoordinatorFenced)) => {
                    let (topic, index) = partition;
                    let fenced = if why == MarkerError::CoordinatorFenced { "coordinator" } else { "producer" };
                    tracing::warn!(
                        transactional_id = ?work.id, %topic, index, fenced,
                        "a transaction marker was not written: the partition has a newer epoch"
                    );
                    return true;
                }
                Err(MarkerError::NotLeader | MarkerError::NotAvailable) => tokio::time::sleep(pause).await,
            }
            pause = (2 * pause).min(MAX_RETRY_DELAY);
        }
        false
    }

    /// Writes a marker to the leader of a partition.
    async fn write(&self, partition: &TxnPartition, end: EndOfTransaction) -> Result<(), MarkerError> {
        let image = self.node.cluster.image();
        let at = image.locate(&partition.0, PartitionId::new(partition.1)).ok_or(MarkerError::Unknown)?;
        let leader = image.partition(at).map(|(_, partition)| partition.leader);
        match leader.filter(|leader| leader.get() >= 0) {
            None => Err(MarkerError::NotAvailable),
            Some(leader) if leader == self.node.node => self.write_here(at, end).await,
            Some(leader) => self.remote.write(leader, partition.clone(), end).await,
        }
    }

    /// Writes a marker to a partition that this node leads. Returns when the marker is committed.
    pub(super) async fn write_here(&self, at: TopicPartition, end: EndOfTransaction) -> Result<(), MarkerError> {
        let image = self.node.cluster.image();
        if image.topic_by_id(at.topic).is_some_and(|topic| topic.name == CONSUMER_OFFSETS) {
            // The group coordinator keeps the offsets of the transaction and appends the marker to its own log.
            return self.groups.end_transaction(at, end).await.map_err(|error| match error {
                GroupError::ProducerFenced => MarkerError::ProducerFenced,
                GroupError::NotCoordinator => MarkerError::NotLeader,
                _ => MarkerError::NotAvailable,
            });
        }
        let (partition, epoch) = self.node.led_partition(&image, at).await.ok_or(MarkerError::NotLeader)?;
        // The transaction has no records here, and its marker would take the offset of the next record of the original.
        if partition.is_mirror() {
            return Ok(());
        }
        if !partition.has_enough_in_sync() {
            return Err(MarkerError::NotAvailable);
        }
        let batch = end.marker.batch(self.node.clock.now()).map_err(|_| MarkerError::NotAvailable)?;
        let condition = AppendCondition { strict: end.strict, epoch: Some(epoch), ..AppendCondition::default() };
        let write = async {
            let appended = partition.append_with(batch, Origin::Coordinator, condition).await?;
            committed(&partition, appended.last_offset.next(), epoch).await
        };
        match tokio::time::timeout(COMMIT_TIMEOUT, write).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(AppendError::NotLeader)) => Err(MarkerError::NotLeader),
            Ok(Err(AppendError::Producer(ProducerError::Fenced { .. }))) => Err(MarkerError::ProducerFenced),
            Ok(Err(AppendError::Producer(ProducerError::CoordinatorFenced { .. }))) => {
                Err(MarkerError::CoordinatorFenced)
            }
            Ok(Err(error)) => {
                tracing::warn!(topic = %partition.topic(), partition = %at.partition, %error, "a marker could not be written");
                Err(MarkerError::NotAvailable)
            }
            Err(_) => {
                tracing::warn!(topic = %partition.topic(), partition = %at.partition, "a marker was not committed in time");
                Err(MarkerError::NotAvailable)
            }
        }
    }
}
