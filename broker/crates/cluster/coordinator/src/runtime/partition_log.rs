//! A partition of this node as the log of a shard.

use super::log::{LogFailure, ShardLog};
use super::machine::CoordinatorError;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use millrace_model::{Batch, Compression, LeaderEpoch, Offset, ProducerId, rewrite};
use millrace_partition::{AppendCondition, AppendError, Origin, PartitionHandle, ReadRequest};
use millrace_storage::{ProducerError, ReadError};
use std::ops::Range;

/// The most bytes to read at once during a replay.
const READ: u32 = 1024 * 1024;
/// The sizes of the batches that are compressed. Smaller ones gain little, and a replay limits the size that it decompresses.
const COMPRESSED_BYTES: Range<usize> = 512..1 << 20;

/// A partition of this node under one leadership.
#[derive(Clone, Debug)]
pub struct PartitionLog {
    partition: PartitionHandle,
    epoch: LeaderEpoch,
    codec: Option<Compression>,
}

impl PartitionLog {
    /// Creates the log of a partition that this node leads at this epoch. `codec` is that of the broker's configs.
    pub fn new(partition: PartitionHandle, epoch: LeaderEpoch, codec: Option<Compression>) -> Self {
        Self { partition, epoch, codec }
    }

    /// Returns a batch as it is stored. Without a config, only the offsets of transactions are compressed: they are committed
    /// many times a second, and those of a plugin are nearly alike.
    fn compress(&self, batch: Batch) -> Batch {
        let size = batch.bytes().len();
        if !COMPRESSED_BYTES.contains(&size) {
            return batch;
        }
        let is_transactional = batch.header().attributes.is_transactional();
        let codec = self.codec.unwrap_or(if is_transactional { Compression::Lz4 } else { Compression::None });
        let (codec, level) = self.partition.settings().compression.unwrap_or((codec, None));
        let compressed = rewrite::recompress(&batch, codec, level, size).ok();
        compressed.filter(|compressed| compressed.bytes().len() < size).unwrap_or(batch)
    }
}

impl ShardLog for PartitionLog {
    fn append(
        &self,
        batch: Batch,
        condition: AppendCondition,
    ) -> BoxFuture<'static, Result<Range<Offset>, LogFailure>> {
        if !self.partition.has_enough_in_sync() {
            // The records could not be committed.
            return std::future::ready(Err(LogFailure::Refused(CoordinatorError::NotAvailable))).boxed();
        }
        let condition = AppendCondition { epoch: Some(self.epoch), ..condition };
        let append = self.partition.append_with(self.compress(batch), Origin::Coordinator, condition);
        async move {
            let appended = append.await.map_err(|error| failure(&error))?;
            Ok(appended.base_offset..appended.last_offset.next())
        }
        .boxed()
    }

    fn committed(&self, upto: Offset) -> BoxFuture<'static, Result<(), LogFailure>> {
        let (partition, epoch) = (self.partition.clone(), self.epoch);
        async move { committed(&partition, upto, epoch).await.map_err(|error| failure(&error)) }.boxed()
    }

    fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    fn start(&self) -> Offset {
        self.partition.log_start()
    }

    fn end(&self) -> Offset {
        self.partition.log_end()
    }

    fn open_transactions(&self) -> Option<Vec<ProducerId>> {
        let producers = self.partition.producers().ok()?;
        Some(producers.iter().filter(|it| it.transaction_start.is_some()).map(|it| it.id).collect())
    }

    fn read(&self, from: Offset, upto: Offset) -> BoxFuture<'static, Result<Bytes, ReadError>> {
        let read = self.partition.read(ReadRequest::new(from, upto, READ));
        Box::pin(async move { read.batches().await?.slice.to_bytes().map_err(ReadError::Storage) })
    }
}

/// Returns when all records below `upto` are committed.
///
/// # Errors
/// Fails with [`AppendError::NotLeader`] if the leadership with this epoch has ended. The records may be committed or not.
pub async fn committed(partition: &PartitionHandle, upto: Offset, epoch: LeaderEpoch) -> Result<(), AppendError> {
    partition.committed(upto, epoch).await?;
    // Under a later leadership other records can have these offsets. The high watermark was that of this leadership if the epoch is still
    // in force after it was read.
    if partition.leader_epoch() == epoch { Ok(()) } else { Err(AppendError::NotLeader) }
}

fn failure(error: &AppendError) -> LogFailure {
    match error {
        AppendError::NotLeader => LogFailure::NotLeader,
        AppendError::TooLarge { .. } => LogFailure::Refused(CoordinatorError::TooLarge),
        AppendError::Producer(ProducerError::Fenced { .. } | ProducerError::CoordinatorFenced { .. }) => {
            LogFailure::Refused(CoordinatorError::Fenced)
        }
        AppendError::NotInTransaction { .. } => LogFailure::Refused(CoordinatorError::NotInTransaction),
        // Another broker may have a working disk.
        AppendError::Storage(_) => LogFailure::Refused(CoordinatorError::NotCoordinator),
        other => {
            tracing::error!(error = %other, "the partition refused a batch of the coordinator");
            LogFailure::Refused(CoordinatorError::NotAvailable)
        }
    }
}
