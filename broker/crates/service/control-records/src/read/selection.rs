//! Chooses the records of a page from all partitions, and keeps no more than fit into it.
//!
//! Each record has a rank: its timestamp, negated if the newest come first, but no less than the rank of the record before it in its partition.
//! A page has the records with the lowest ranks. If a better record pushes one out, the edge of its partition moves back to it. So the records
//! that a page has of a partition are always those next to its edge, and a cursor needs one offset for each partition.

use millrace_api::{RecordInfo, SkippedRecord};
use millrace_model::{Batch, Offset, PartitionId, Timestamp};
use std::collections::BTreeMap;
use std::ops::Range;

/// Maximum number of skipped records that are named.
pub(super) const NAMED_SKIPS: usize = 10;

/// The place of a reader in one partition.
#[derive(Clone, Debug)]
pub(super) struct PartitionCursor {
    pub partition: PartitionId,
    /// The offset that divides the records that were read from the others, once it is known.
    pub edge: Option<Offset>,
    /// The offsets that can be read, once the leader has named them.
    pub bounds: Option<Range<Offset>>,
    /// Why it cannot be read for this page.
    pub failure: Option<String>,
    /// No later record has a lower rank.
    pub rank: i64,
    /// The number of offsets before the edge at which the next fetch begins, if the newest records come first.
    pub window: i64,
    /// The fetches of this page that had to return batches of it, and have not.
    pub stalls: u8,
    /// The records that were skipped for this page.
    skipped: u64,
}

impl PartitionCursor {
    pub const fn new(partition: PartitionId, edge: Option<Offset>) -> Self {
        Self { partition, edge, bounds: None, failure: None, rank: i64::MIN, window: 0, stalls: 0, skipped: 0 }
    }

    /// Returns the offsets that are left, unless they are unknown.
    pub fn rest(&self, is_newest: bool) -> Option<Range<Offset>> {
        let edge = self.edge?;
        let bounds = self.bounds.as_ref()?;
        Some(if is_newest { bounds.start.min(edge)..edge } else { edge..bounds.end.max(edge) })
    }
}

/// A record of a page.
#[derive(Debug)]
pub(crate) struct Found {
    pub info: RecordInfo,
    pub whole: Option<WholeRecord>,
}

/// A record that is not cut, as a batch with one record.
#[derive(Debug)]
pub(crate) struct WholeRecord {
    pub stored: Batch,
    /// It has JSON in place of the keys and values that have a schema.
    pub decoded: Batch,
}

/// The rank of a record, the position of its partition, and its offset, which is negated if the newest come first.
type SortKey = (i64, usize, i64);

#[derive(Debug)]
struct Candidate {
    found: Found,
    bytes: usize,
    /// The records of its partition that were skipped before it.
    skipped: u64,
}

/// The best records so far, and the places in all partitions.
#[derive(Debug, Default)]
pub(super) struct Selection {
    pub is_newest: bool,
    pub tracks: Vec<PartitionCursor>,
    /// Maximum number of records and the most bytes. One record always fits.
    room: (usize, usize),
    bytes: usize,
    candidates: BTreeMap<SortKey, Candidate>,
    /// No record from this key on belongs to the page.
    cutoff: Option<SortKey>,
    skips: Vec<(usize, SkippedRecord)>,
}

impl Selection {
    pub fn new(is_newest: bool, mut tracks: Vec<PartitionCursor>, room: (usize, usize)) -> Self {
        for track in &mut tracks {
            track.failure = None;
            track.stalls = 0;
            track.skipped = 0;
        }
        Self { is_newest, tracks, room, ..Self::default() }
    }

    const fn key(&self, rank: i64, at: usize, offset: Offset) -> SortKey {
        (rank, at, if self.is_newest { -offset.get() } else { offset.get() })
    }

    /// Returns the offsets that are left in a partition, if one of them may still belong to the page.
    pub fn wanted(&self, at: usize) -> Option<Range<Offset>> {
        let track = self.tracks.get(at).filter(|track| track.failure.is_none())?;
        let rest = track.rest(self.is_newest).filter(|rest| !rest.is_empty())?;
        let next = self.key(track.rank, at, if self.is_newest { rest.end.plus(-1) } else { rest.start });
        self.cutoff.is_none_or(|cutoff| next < cutoff).then_some(rest)
    }

    /// Returns the number of offsets that are left in all partitions.
    pub fn remaining(&self) -> u64 {
        let rests = self.tracks.iter().filter_map(|track| track.rest(self.is_newest));
        rests.fold(0, |sum, rest| sum.saturating_add(rest.end.since(rest.start).unsigned_abs()))
    }

    /// Moves the edge over the next record of a partition. Returns false instead if it is too late for the page.
    pub fn pass(&mut self, at: usize, offset: Offset, timestamp: Timestamp) -> bool {
        let Some(track) = self.wanted(at).and(self.tracks.get(at)) else { return false };
        let rank = track.rank.max(if self.is_newest { timestamp.get().saturating_neg() } else { timestamp.get() });
        let is_in_time = self.cutoff.is_none_or(|cutoff| self.key(rank, at, offset) < cutoff);
        let Some(track) = self.tracks.get_mut(at) else { return false };
        track.rank = rank;
        // The offsets before a late record have none, so the edge moves up to it.
        track.edge = Some(if is_in_time == self.is_newest { offset } else { offset.next() });
        is_in_time
    }

    /// Moves the edge over offsets without further records, unless the page has ended before them.
    pub fn pass_to(&mut self, at: usize, edge: Offset) {
        if let Some((rest, track)) = self.wanted(at).zip(self.tracks.get_mut(at)) {
            track.edge = Some(edge.clamp(rest.start, rest.end));
        }
    }

    /// Counts records from an offset on as skipped.
    pub fn skip(&mut self, at: usize, (offset, records): (Offset, u64), reason: &str) {
        let Some(track) = self.tracks.get_mut(at) else { return };
        track.skipped = track.skipped.saturating_add(records);
        if self.skips.len() < NAMED_SKIPS {
            let partition = track.partition.get();
            let offset = offset.get();
            let reason = format!("{reason:.500}");
            self.skips.push((at, SkippedRecord { partition, offset, reason }));
        }
    }

    /// Adds the record that was passed last. It takes about so many bytes.
    pub fn add(&mut self, at: usize, found: Found, bytes: usize) {
        let Some(&PartitionCursor { rank, skipped, .. }) = self.tracks.get(at) else { return };
        self.bytes += bytes;
        let key = self.key(rank, at, Offset::new(found.info.offset));
        self.candidates.insert(key, Candidate { found, bytes, skipped });
        let (most, most_bytes) = self.room;
        while self.candidates.len() > most || self.bytes > most_bytes && self.candidates.len() > 1 {
            self.push_out_last();
        }
        if self.candidates.len() == most {
            self.cutoff = self.candidates.last_key_value().map(|(key, _)| *key);
        }
    }

    fn push_out_last(&mut self) {
        let Some((key @ (rank, at, _), Candidate { found, bytes, skipped })) = self.candidates.pop_last() else {
            return;
        };
        (self.bytes, self.cutoff) = (self.bytes - bytes, Some(key));
        if let Some(track) = self.tracks.get_mut(at) {
            let edge = Offset::new(found.info.offset).plus(self.is_newest.into());
            track.edge = Some(edge);
            track.rank = rank;
            track.skipped = skipped;
        }
    }

    /// Takes the records of the page, the number of skipped ones, and the first of those.
    pub fn take(&mut self) -> (Vec<Found>, u64, Vec<SkippedRecord>) {
        let mut skips = std::mem::take(&mut self.skips);
        skips.retain(|(at, skip)| {
            let edge = self.tracks.get(*at).and_then(|track| track.edge);
            edge.is_some_and(|edge| (skip.offset >= edge.get()) == self.is_newest)
        });
        (
            std::mem::take(&mut self.candidates).into_values().map(|candidate| candidate.found).collect(),
            self.tracks.iter().fold(0, |sum, track| track.skipped.saturating_add(sum)),
            skips.into_iter().map(|(_, skip)| skip).collect(),
        )
    }
}
