//! Finds the batches of aborted transactions, and the markers of transactions that have no batches left.
//!
//! The aborted transactions are read from the transaction indexes of the segments. The cleaned part of the log ends before the
//! last stable offset, so all of its transactions have ended: those that are not in an index are committed.
//!
//! The caller must pass the batches in the order of the log.

use crate::StorageError;
use crate::segment::{Access, Segment};
use crate::transactions::AbortedTransaction;
use millrace_model::{BatchHeader, Offset, ProducerId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The type of a control record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Marker {
    Abort,
    Commit,
    /// The record is not a transaction marker.
    Other,
}

impl Marker {
    /// Reads the type from the record's key, which consists of a version and a type (both i16).
    pub(super) fn of(key: Option<&[u8]>) -> Self {
        match key {
            Some([_, _, 0, 0, ..]) => Self::Abort,
            Some([_, _, 0, 1, ..]) => Self::Commit,
            _ => Self::Other,
        }
    }
}

/// Returns the aborted transactions in the segments' indexes that overlap the offsets from `from` up to `upto`, sorted by
/// their first offsets.
pub(super) fn aborted(
    segments: &[Arc<Segment>],
    from: Offset,
    upto: Offset,
) -> Result<VecDeque<AbortedTransaction>, StorageError> {
    let mut found: Vec<AbortedTransaction> = Vec::new();
    for segment in segments {
        let entries = segment.aborted(Access::WAITS)?;
        found.extend(entries.iter().filter(|entry| entry.first_offset < upto && entry.last_offset >= from));
    }
    found.sort_by_key(|entry| entry.first_offset);
    Ok(found.into())
}

/// The state of the transactions at the current batch.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    /// Aborted transactions that begin after the current batch.
    waiting: VecDeque<AbortedTransaction>,
    /// Aborted transactions whose marker has not been read yet, and whether a batch of them has been.
    aborted: BTreeMap<ProducerId, (AbortedTransaction, bool)>,
    /// Producers with batches of a committed transaction whose marker has not been read yet.
    committed: BTreeSet<ProducerId>,
}

impl Transactions {
    pub(super) fn new(aborted: VecDeque<AbortedTransaction>) -> Self {
        Self { waiting: aborted, ..Self::default() }
    }

    /// Returns true if the data batch belongs to an aborted transaction.
    pub(super) fn is_aborted(&mut self, header: &BatchHeader) -> bool {
        self.begin(header.last_offset());
        if !header.attributes.is_transactional() {
            return false;
        }
        if let Some((_, seen)) = self.aborted.get_mut(&header.producer_id) {
            *seen = true;
            return true;
        }
        self.committed.insert(header.producer_id);
        false
    }

    /// Returns true if no batches of the marker's transaction are left, and the transaction index entry to retain.
    /// `marker` is `None` for an empty control batch.
    pub(super) fn marker(
        &mut self,
        header: &BatchHeader,
        marker: Option<Marker>,
    ) -> (bool, Option<AbortedTransaction>) {
        self.begin(header.last_offset());
        match marker {
            None => (true, None),
            Some(Marker::Other) => (false, None),
            Some(Marker::Commit) => (!self.committed.remove(&header.producer_id), None),
            Some(Marker::Abort) => match self.aborted.remove(&header.producer_id) {
                Some((entry, true)) => (false, Some(entry)),
                _ => (true, None),
            },
        }
    }

    fn begin(&mut self, upto: Offset) {
        while let Some(entry) = self.waiting.pop_front_if(|entry| entry.first_offset <= upto) {
            self.aborted.entry(entry.producer_id).or_insert((entry, false));
        }
    }
}
