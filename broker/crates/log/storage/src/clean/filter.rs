//! Selects the records of a batch that log compaction retains, by Kafka's rules:
//!
//! - A record is retained until a later record has the same key. A record without a key is removed.
//! - A tombstone is retained until the delete horizon of its batch. The first round that reads the batch sets the horizon
//!   (KIP-534: it replaces the base timestamp, and a bit of the attributes is set).
//! - The records of aborted transactions are removed immediately, their markers after the delete horizon.
//! - Unlike in Kafka, a commit marker is removed with the last batch of its transaction, if its producer has a later marker
//!   (`markers`).
//! - The last batch of an active producer and the last batch of a segment are retained as empty batches, even if all of
//!   their records are removed.
//!
//! The offsets and sequence numbers of records and batches never change.

use super::KeptTombstones;
use super::map::{KeyHash, OffsetMap};
use super::markers::Markers;
use super::transactions::{Marker, Transactions};
use crate::transactions::AbortedTransaction;
use millrace_model::batch::{Attributes, HEADER_LEN};
use millrace_model::builder::{BuildError, Section};
use millrace_model::codec::{CodecError, Compression, decompress};
use millrace_model::record::encode::RecordParts;
use millrace_model::record::{RecordError, RecordView, Records};
use millrace_model::{Batch, BatchHeader, Offset, ProducerEpoch, ProducerId, Timestamp, rewrite};
use std::collections::BTreeMap;
use thiserror::Error;

/// Why a batch cannot be cleaned.
#[derive(Debug, Error)]
pub(super) enum FilterError {
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Build(#[from] BuildError),
}

/// The last write of an active producer: the batch whose last offset is `offset`, or a transaction marker with this epoch if
/// `offset` is `None`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LastWritten {
    pub(crate) offset: Option<Offset>,
    pub(crate) epoch: ProducerEpoch,
}

/// The last write of each active producer.
pub(crate) type LastOfProducers = BTreeMap<ProducerId, LastWritten>;

/// What is retained of a batch.
#[derive(Debug)]
pub(super) enum Kept {
    AsItIs,
    Changed(Batch),
    Gone,
}

/// Decides which records of a batch are retained.
#[derive(Debug)]
pub(super) struct Filter<'a> {
    pub(super) map: &'a OffsetMap,
    pub(super) markers: &'a mut Markers,
    pub(super) producers: &'a LastOfProducers,
    pub(super) now: Timestamp,
    pub(super) retains_expired: bool,
    pub(super) kept_tombstones: Option<&'a KeptTombstones>,
    pub(super) delete_retention_ms: i64,
    pub(super) decompressed_limit: usize,
    /// See [`super::CleanStats::removed_end`].
    pub(super) removed_end: Option<Offset>,
    /// See [`super::CleanStats::removed_records`].
    pub(super) removed_records: i64,
    /// See [`super::CleanStats::next_expiry`].
    pub(super) next_expiry: Option<Timestamp>,
    /// See [`super::CleanStats::has_tombstones`].
    pub(super) has_tombstones: bool,
}

impl Filter<'_> {
    /// Filters a batch. Also returns the entry for the transaction index of the cleaned segment, if the batch needs one.
    /// With `keep`, a batch without remaining records is retained as an empty batch.
    pub(super) fn batch(
        &mut self,
        header: &BatchHeader,
        bytes: &[u8],
        transactions: &mut Transactions,
        keep: bool,
    ) -> Result<(Kept, Option<AbortedTransaction>), FilterError> {
        let control = header.attributes.is_control();
        let (mut decompressed, mut entry) = (Vec::new(), None);
        let Some(section) = readable_records(header, bytes, self.decompressed_limit, &mut decompressed) else {
            // The marker of its transaction is then retained, too.
            transactions.is_aborted(header);
            self.markers.note_retained(header);
            return Ok((Kept::AsItIs, None));
        };
        let idle = if control {
            let record = Records::new(section, header.records_count).next().transpose()?;
            let marker = record.map(|record| Marker::of(record.key()));
            let (idle, kept) = transactions.marker(header, marker);
            let is_needless = marker == Some(Marker::Commit) && self.markers.pass_commit(header);
            if is_needless && !keep {
                return Ok((Kept::Gone, None));
            }
            entry = kept;
            idle
        } else {
            transactions.is_aborted(header)
        };
        let horizon = header.attributes.has_delete_horizon().then_some(header.base_timestamp);
        let is_over = !self.retains_expired && horizon.is_some_and(|horizon| horizon <= self.now);
        let all_go = idle && (!control || is_over);
        let keep = keep || self.is_last_of_producer(header);

        let mut stay = Vec::with_capacity(usize::try_from(header.records_count).unwrap_or(0).min(section.len()));
        let mut tombstones = false;
        let records = Records::new(section, header.records_count);
        let hashes = self.map.hash_keys(records.clone());
        for (record, key) in records.zip(hashes) {
            let record = record?;
            let stays = !all_go && (control || self.stays(header, &record, key, is_over));
            tombstones |= stays && record.value().is_none();
            if !stays && !all_go {
                self.removed_end = Some(header.base_offset.plus(record.offset_delta().into()).next());
                self.removed_records += 1;
            }
            stay.push(stays);
        }
        let staying = stay.iter().filter(|stays| **stays).count();
        let fresh_horizon = ((tombstones || (idle && control)) && horizon.is_none())
            .then(|| self.now.plus_ms(self.delete_retention_ms));
        self.has_tombstones |= tombstones && !control;
        if tombstones && !control && !is_over {
            self.next_expiry = self.next_expiry.into_iter().chain(horizon.or(fresh_horizon)).min();
        }
        let kept = match staying {
            0 if !keep => Kept::Gone,
            0 if header.records_count == 0 => Kept::AsItIs,
            0 => Kept::Changed(empty(header)?),
            all if all == stay.len() && fresh_horizon.is_none() => Kept::AsItIs,
            _ => Kept::Changed(rebuild(header, section, &stay, fresh_horizon)?),
        };
        if !matches!(kept, Kept::Gone) {
            self.markers.note_retained(header);
        }
        Ok((kept, entry))
    }

    fn stays(&mut self, header: &BatchHeader, record: &RecordView<'_>, key: KeyHash, is_over: bool) -> bool {
        let offset = header.base_offset.plus(record.offset_delta().into());
        if offset > self.map.latest() {
            return true;
        }
        if record.key().is_none() {
            return false;
        }
        let outdated = self.kept_tombstones.and_then(|kept| kept.outdated_rows.get(&offset));
        let times = [header.base_timestamp.plus_ms(record.timestamp_delta()), header.max_timestamp];
        if outdated.is_some_and(|time| times.contains(time)) {
            // A replica that is away would miss that it goes, and then the tombstone for it.
            self.next_expiry = self.retains_expired.then_some(self.now).or(self.next_expiry);
            return self.retains_expired && !self.map.supersedes(key, offset);
        }
        let is_kept = |kept: &KeptTombstones| offset >= kept.from || kept.earlier.contains(&offset);
        let readable = record.value().is_some() || !is_over || self.kept_tombstones.is_some_and(is_kept);
        readable && !self.map.supersedes(key, offset)
    }

    fn is_last_of_producer(&self, header: &BatchHeader) -> bool {
        header.producer_id.is_some()
            && self.producers.get(&header.producer_id).is_some_and(|last| match last.offset {
                Some(offset) => header.last_offset() == offset,
                None => header.attributes.is_control() && header.producer_epoch == last.epoch,
            })
    }
}

/// Returns the uncompressed records of a batch. Compressed records are decompressed into `into`.
///
/// Returns `None` if the records cannot be read. A producer has sent them so: the checksum is right, and compressed records are only read when
/// a batch is appended if its topic is compacted. Such a batch is retained.
pub(super) fn readable_records<'a>(
    header: &BatchHeader,
    bytes: &'a [u8],
    limit: usize,
    into: &'a mut Vec<u8>,
) -> Option<&'a [u8]> {
    let section = bytes.get(HEADER_LEN..).unwrap_or_default();
    let section = match Compression::of(header.attributes).ok()? {
        Compression::None => section,
        _ if header.records_count == 0 => &[],
        codec => {
            decompress(codec, section, limit, into).ok()?;
            into
        }
    };
    Records::new(section, header.records_count).all(|record| record.is_ok()).then_some(section)
}

fn empty(header: &BatchHeader) -> Result<Batch, BuildError> {
    // An empty batch has no base timestamp, so it has no delete horizon either.
    let header = BatchHeader { attributes: header.attributes.with_delete_horizon(false), ..*header };
    rewrite::replace_records(&header, Section::default(), Compression::None, None)
}

/// Builds a batch with the same codec that contains only the retained records. `horizon` is a new delete horizon, which
/// replaces the base timestamp.
fn rebuild(
    header: &BatchHeader,
    section: &[u8],
    stay: &[bool],
    horizon: Option<Timestamp>,
) -> Result<Batch, FilterError> {
    let mut header = *header;
    let codec = Compression::of(header.attributes)?;
    let shift = horizon.map(|horizon| header.base_timestamp.since(horizon));
    if let Some(horizon) = horizon {
        header.base_timestamp = horizon;
        header.attributes = Attributes::with_delete_horizon(header.attributes, true);
    }
    let mut kept = Section::with_capacity(section.len());
    for (record, stays) in Records::new(section, header.records_count).zip(stay) {
        let record = record?;
        match shift {
            _ if !stays => {}
            None => kept.copy(&record)?,
            Some(shift) => kept.push(&RecordParts {
                offset_delta: record.offset_delta(),
                timestamp_delta: record.timestamp_delta().saturating_add(shift),
                key: record.key(),
                value: record.value(),
                headers: record.headers().into(),
            })?,
        }
    }
    Ok(rewrite::replace_records(&header, kept, codec, None)?)
}
