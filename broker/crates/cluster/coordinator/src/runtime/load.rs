//! Replays a partition into a state machine.
//!
//! The replay goes up to the end that the log had when this node took over, and ends when all of these records are committed. A
//! record that the former coordinator has acknowledged is among them. One that it has not may be among them too, and becomes
//! committed with the others.
//!
//! The state machine keeps the records of a transaction apart until its marker. A record that cannot be decoded is logged and
//! skipped, so that it does not make the other groups of the partition unavailable.

use super::log::{LogFailure, ShardLog};
use super::machine::{CoordinatorError, Machine, Now};
use millrace_model::control::Marker;
use millrace_model::record::Records;
use millrace_model::rewrite::plain_records;
use millrace_model::{Batch, BatchError, Offset, ProducerId};
use millrace_storage::ReadError;
use std::collections::BTreeSet;
use thiserror::Error;

/// The limit for a decompressed batch. The coordinators' own batches are far smaller, but clients can also produce to the partition, and a
/// small batch of theirs could decompress to hundreds of megabytes at every start.
const LARGEST_SECTION: usize = 16 << 20;

/// Why a partition could not be replayed.
#[derive(Debug, Error)]
pub enum LoadError {
    /// The log could not be read.
    #[error("reading at offset {at}: {source}")]
    Read {
        /// Where.
        at: Offset,
        /// Why.
        source: ReadError,
    },
    /// The records are in the log and cannot be committed.
    #[error("committing the records below offset {end}: {source}")]
    Commit {
        /// The end of the log.
        end: Offset,
        /// Why.
        source: CoordinatorError,
    },
    /// The leadership has ended.
    #[error("this broker no longer leads the partition")]
    NotLeader,
    /// A batch is damaged.
    #[error("the batch at offset {at}: {source}")]
    Batch {
        /// Where.
        at: Offset,
        /// How.
        source: BatchError,
    },
}

/// A state machine with the state of the log.
#[derive(Debug)]
pub struct Loaded<M> {
    /// The state machine.
    pub machine: M,
    /// The offset after the last record.
    pub end: Offset,
    /// The number of records.
    pub records: usize,
}

/// Replays the log and waits until all of its records are committed.
///
/// # Errors
/// Fails with [`LoadError::NotLeader`] when the leadership ends, and with the other errors if the log cannot be read or committed.
pub async fn load<M: Machine>(log: &dyn ShardLog, options: M::Options, now: Now) -> Result<Loaded<M>, LoadError> {
    let (mut machine, end) = (M::new(options), log.end());
    let records = replay(log, &mut machine, end, now).await?;
    log.committed(end).await.map_err(|failure| match failure {
        LogFailure::NotLeader => LoadError::NotLeader,
        LogFailure::Refused(source) => LoadError::Commit { end, source },
    })?;
    Ok(Loaded { machine, end, records })
}

async fn replay<M: Machine>(log: &dyn ShardLog, machine: &mut M, end: Offset, now: Now) -> Result<usize, LoadError> {
    let mut at = log.start();
    let mut records = 0;
    let open = log.open_transactions().ok_or(LoadError::NotLeader)?;
    let mut unmarked = BTreeSet::new();
    while at < end {
        let mut bytes = log.read(at, end).await.map_err(|source| LoadError::Read { at, source })?;
        let mut next = at;
        loop {
            let batch = match Batch::split_from(&mut bytes) {
                Ok(batch) => batch,
                Err(BatchError::Short { .. }) => break,
                Err(source) => return Err(LoadError::Batch { at: next, source }),
            };
            batch.check_crc().map_err(|source| LoadError::Batch { at: batch.header().base_offset, source })?;
            if batch.header().base_offset >= end {
                break;
            }
            next = batch.header().next_offset();
            note_transaction(&batch, &mut unmarked);
            records += replay_batch(&batch, machine, now);
        }
        if next <= at {
            // The records up to `end` were compacted away.
            break;
        }
        at = next;
        tokio::task::yield_now().await;
    }
    // An operator has given up the markers of these. An abort repeats records, and a commit could skip some.
    for producer in unmarked.into_iter().filter(|producer| !open.contains(producer)) {
        tracing::error!(%producer, "the marker of a transaction is lost, so its offsets do not count");
        machine.replay_marker(producer, false);
    }
    Ok(records)
}

/// Updates the producers whose last records have no marker after them.
fn note_transaction(batch: &Batch, unmarked: &mut BTreeSet<ProducerId>) {
    let header = batch.header();
    if header.attributes.is_control() {
        unmarked.remove(&header.producer_id);
    } else if header.attributes.is_transactional() && header.records_count > 0 {
        unmarked.insert(header.producer_id);
    }
}

fn replay_batch<M: Machine>(batch: &Batch, machine: &mut M, now: Now) -> usize {
    let header = batch.header();
    let section = match plain_records(batch, LARGEST_SECTION) {
        Ok(section) => section,
        Err(error) => {
            tracing::error!(offset = %header.base_offset, %error, "a batch of the coordinator's log that cannot be read is skipped");
            return 0;
        }
    };
    if header.attributes.is_control() {
        if let Some(marker) = Marker::read(header, &section) {
            machine.replay_marker(marker.producer_id, marker.committed);
        }
        return 0;
    }
    let transaction = header.attributes.is_transactional().then_some(header.producer_id);
    let mut count = 0;
    for record in Records::new(&section, header.records_count) {
        let record = match record {
            Ok(record) => record,
            Err(error) => {
                tracing::error!(offset = %header.base_offset, %error, "the rest of a damaged batch is skipped");
                break;
            }
        };
        let at = header.base_offset.plus(record.offset_delta().into());
        let key = record.key().unwrap_or_default();
        if let Err(error) = machine.replay((key, record.value()), at, transaction, now) {
            tracing::error!(offset = %at, %error, "an invalid record of the coordinator's log is skipped");
        }
        count += 1;
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::builder::BatchBuilder;
    use millrace_model::record::encode::HeaderSource;
    use millrace_model::{Compression, Timestamp};

    fn gzip(value: usize) -> Batch {
        let mut builder = BatchBuilder::new().compression(Compression::Gzip, None);
        builder.append(Timestamp::new(0), None, Some(&vec![0; value]), HeaderSource::None).unwrap();
        builder.build().unwrap()
    }

    #[test]
    fn a_small_batch_that_decompresses_to_much_is_skipped() {
        assert!(plain_records(&gzip(1 << 20), LARGEST_SECTION).is_ok());
        let large = gzip(100 << 20);
        assert!(large.bytes().len() < 1 << 20, "clients can produce it");
        assert!(plain_records(&large, LARGEST_SECTION).is_err());
    }
}
