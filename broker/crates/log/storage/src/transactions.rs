//! The open and the aborted transactions of a log.
//!
//! The file `.txnindex` has Kafka's format, with one entry for each abort marker in the segment, in the order of the markers:
//!
//! ```text
//! 0   version             i16 = 0
//! 2   producer id         i64
//! 10  first offset        i64   of the transaction, in this segment or an earlier one
//! 18  last offset         i64   the marker
//! 26  last stable offset  i64   as of the marker
//! ```
//! An entry is written before its marker. If the marker was never written, the entry's last offset is at or after the
//! log's end, where no reader uses it, and the next start removes it. After a power loss the entries after the newest
//! producer snapshot are rebuilt from the log.

use crate::StorageError;
use crate::io::{Open, read_if_exists};
use crate::mend::with_ends;
use crate::reader::LogReader;
use crate::segment::{Access, Kind, Segment};
use crate::summary::{AbortedSum, Summary};
use crate::{FileSlice, ReadError};
use millrace_model::batch::HEADER_LEN;
use millrace_model::{BatchHeader, Offset, ProducerId};
use std::collections::BTreeMap;
use std::io::IoSlice;
use std::ops::Range;
use std::sync::Arc;

const VERSION: i16 = 0;
pub(crate) const ENTRY: usize = 34;
/// The largest size of a transaction index in bytes. A full segment of the smallest transactions needs less.
const INDEX_LIMIT: u64 = 512 << 20;
const UNKNOWN: &str = "the transaction index is being rebuilt";

/// A transaction that was aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The offset of its first record.
    pub first_offset: Offset,
    /// The offset of its marker.
    pub last_offset: Offset,
    /// The last stable offset when the marker was written.
    pub last_stable_offset: Offset,
}

impl AbortedTransaction {
    pub(crate) fn encode(&self) -> [u8; ENTRY] {
        let mut entry = [0; ENTRY];
        let (version, numbers) = entry.split_at_mut(2);
        version.copy_from_slice(&VERSION.to_be_bytes());
        let fields =
            [self.producer_id.get(), self.first_offset.get(), self.last_offset.get(), self.last_stable_offset.get()];
        for (place, field) in numbers.as_chunks_mut().0.iter_mut().zip(fields) {
            *place = field.to_be_bytes();
        }
        entry
    }

    pub(crate) fn decode(entry: &[u8]) -> Option<Self> {
        let (version, mut numbers) = entry.get(..ENTRY)?.split_first_chunk()?;
        if i16::from_be_bytes(*version) != VERSION {
            return None;
        }
        let mut next = || {
            let (number, rest) = numbers.split_first_chunk()?;
            numbers = rest;
            Some(i64::from_be_bytes(*number))
        };
        Some(Self {
            producer_id: ProducerId::new(next()?),
            first_offset: Offset::new(next()?),
            last_offset: Offset::new(next()?),
            last_stable_offset: Offset::new(next()?),
        })
    }
}

/// The transactions that determine the last stable offset of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Transactions {
    /// The first offset of each transaction, and the offset of its marker, or `None` if the transaction is open. A transaction is removed
    /// when its marker is committed.
    undecided: BTreeMap<Offset, Option<Offset>>,
}

impl Transactions {
    pub(crate) fn begin(&mut self, first: Offset) {
        self.undecided.insert(first, None);
    }

    pub(crate) fn end(&mut self, first: Offset, marker: Offset) {
        self.undecided.insert(first, Some(marker));
    }

    /// Removes the transaction.
    pub(crate) fn forget(&mut self, first: Offset) {
        self.undecided.remove(&first);
    }

    /// Returns the first unstable offset. Only markers before `committed` end their transactions.
    pub(crate) fn first_unstable(&mut self, committed: Offset) -> Option<Offset> {
        while let Some(first) = self.undecided.first_entry() {
            match first.get() {
                Some(marker) if *marker < committed => drop(first.remove()),
                _ => return Some(*first.key()),
            }
        }
        None
    }

    pub(crate) fn undecided(&self) -> impl Iterator<Item = (Offset, Option<Offset>)> {
        let ended = self.undecided.values().take_while(|marker| marker.is_some()).count();
        self.undecided.iter().take(ended + 1).map(|(first, marker)| (*first, *marker))
    }

    /// Returns the smallest first offset of the open transactions, except the one that begins at `own`.
    pub(crate) fn stable_without(&self, own: Offset) -> Option<Offset> {
        let mut open = self.undecided.iter().filter(|(first, marker)| marker.is_none() && **first != own);
        open.next().map(|(first, _)| *first)
    }
}

impl Segment {
    /// Returns the entries of the transaction index, after it has checked them against the summary.
    pub(crate) fn aborted(self: &Arc<Self>, access: Access) -> Result<Arc<Vec<AbortedTransaction>>, StorageError> {
        let Some(expected) = self.summary().aborted else {
            return Err(StorageError::Corrupt { path: self.path(Kind::Aborted), position: 0, reason: UNKNOWN.into() });
        };
        if expected.entries == 0 {
            return Ok(Arc::default());
        }
        // The writer can have added an entry while a reader loaded the older ones.
        if let Some(entries) = self.cached_aborted().filter(|it| it.len() >= expected.entries as usize) {
            return Ok(entries);
        }
        if !access.waits {
            return Err(self.would_wait(Kind::Aborted));
        }
        let file = self.read_file(Kind::Aborted, access)?;
        let mut bytes = vec![0; expected.entries as usize * ENTRY];
        file.read_at(0, &mut bytes).map_err(self.failed("read", Kind::Aborted))?;
        let entries = plausible_entries(&bytes);
        if AbortedSum::of(&entries) != expected {
            return Err(self.corrupt(Kind::Aborted, 0, "the transaction index is damaged, and is being rebuilt"));
        }
        let entries = Arc::new(entries);
        self.change_cached_aborted(|cached| *cached = Some(Arc::clone(&entries)));
        Ok(entries)
    }

    /// Reads the file up to its first entry that cannot be right. A crash can leave such entries at its end.
    pub(crate) fn read_plausible_aborted(&self) -> Result<Vec<AbortedTransaction>, StorageError> {
        let bytes = read_if_exists(&*self.dir().disk, &self.path(Kind::Aborted), INDEX_LIMIT)?;
        Ok(plausible_entries(&bytes.unwrap_or_default()))
    }

    /// Returns true if the file begins with the entries that a summary describes.
    pub(crate) fn has_valid_aborted(&self, summary: &Summary) -> Result<bool, StorageError> {
        let Some(expected) = summary.aborted else { return Ok(false) };
        let entries = if expected.entries > 0 { self.read_plausible_aborted()? } else { Vec::new() };
        Ok(entries.get(..expected.entries as usize).is_some_and(|entries| AbortedSum::of(entries) == expected))
    }

    /// Adds an entry to the index, unless that has to be derived anyway. Only the writer can call it.
    pub(crate) fn push_aborted(self: &Arc<Self>, entry: &AbortedTransaction) -> Result<(), StorageError> {
        let Some(mut sum) = self.summary().aborted else { return Ok(()) };
        let file = self.open(Kind::Aborted, Open::Create).map_err(self.failed("create", Kind::Aborted))?;
        file.write_all_at(u64::from(sum.entries) * ENTRY as u64, &mut [IoSlice::new(&entry.encode())])
            .map_err(self.failed("write", Kind::Aborted))?;
        self.change_cached_aborted(|cached| {
            cached.take_if(|entries| entries.len() != sum.entries as usize);
            cached.iter_mut().for_each(|entries| Arc::make_mut(entries).push(*entry));
        });
        sum.add(entry);
        self.change_summary(|summary| summary.aborted = Some(sum));
        Ok(())
    }

    /// Returns the checked entries for the writer. If the index is damaged, it is given up, and derived later.
    fn aborted_or_give_up(self: &Arc<Self>) -> Result<Option<Arc<Vec<AbortedTransaction>>>, StorageError> {
        match self.aborted(Access::WAITS) {
            Ok(entries) => Ok(Some(entries)),
            Err(_) if self.summary().aborted.is_none() => Ok(None),
            Err(error) if self.has_valid_aborted(&self.summary())? => Err(error),
            Err(_) => {
                self.change_summary(|summary| summary.aborted = None);
                self.dir().note_rebuilt(self.file_name(Kind::Aborted));
                Ok(None)
            }
        }
    }

    /// Returns true if the index lacks an entry for the marker at `at`. Only the writer can call it.
    pub(crate) fn lacks_aborted(self: &Arc<Self>, at: Offset) -> Result<bool, StorageError> {
        Ok(self.aborted_or_give_up()?.is_some_and(|entries| entries.last().is_none_or(|last| last.last_offset < at)))
    }

    /// Removes entries whose marker is at `from` or later, and whatever follows the entries in the file. Only the writer can call it.
    pub(crate) fn trim_aborted(self: &Arc<Self>, from: Offset) -> Result<(), StorageError> {
        let Some(entries) = self.aborted_or_give_up()? else { return Ok(()) };
        let kept = entries.get(..entries.partition_point(|entry| entry.last_offset < from)).unwrap_or_default();
        if kept.len() < entries.len() {
            self.change_summary(|summary| summary.aborted = Some(AbortedSum::of(kept)));
            self.change_cached_aborted(|cached| *cached = None);
        }
        let len = (kept.len() * ENTRY) as u64;
        match self.open_if_exists(Kind::Aborted)? {
            Some(file) if file.len().map_err(self.failed("stat", Kind::Aborted))? > len => {
                file.set_len(len).map_err(self.failed("cut", Kind::Aborted))
            }
            _ => Ok(()),
        }
    }

    /// Replaces the index of a closed segment, and syncs it.
    pub(crate) fn replace_aborted(&self, entries: &[AbortedTransaction]) -> Result<(), StorageError> {
        let path = self.path(Kind::Aborted);
        if entries.is_empty() {
            self.dir().remove(path)?;
        } else {
            let bytes: Vec<u8> = entries.iter().flat_map(AbortedTransaction::encode).collect();
            self.dir().disk.replace_synced(&path, &bytes).map_err(StorageError::io("write", path))?;
        }
        self.close_files();
        self.replace_summary(Summary { aborted: Some(AbortedSum::of(entries)), ..self.summary() })
    }
}

fn plausible_entries(bytes: &[u8]) -> Vec<AbortedTransaction> {
    let entries = bytes.as_chunks::<ENTRY>().0.iter().map_while(|entry| AbortedTransaction::decode(entry));
    // After a power loss, entries at the end can be zeros, which are a valid encoding.
    entries.take_while(|entry| entry.first_offset <= entry.last_offset && entry.last_offset > Offset::ZERO).collect()
}

impl LogReader {
    /// Like [`Self::read`], but also returns the aborted transactions that overlap the batches. The list can also contain later
    /// transactions.
    ///
    /// # Errors
    /// The errors of [`Self::read`].
    pub fn read_committed(
        &self,
        from: Offset,
        upto: Offset,
        max_bytes: u32,
        at_least_one_batch: bool,
    ) -> Result<(FileSlice, Vec<AbortedTransaction>), ReadError> {
        loop {
            let segments = self.segments();
            let slice = self.read(from, upto, max_bytes, at_least_one_batch)?;
            let aborted = if slice.is_empty() { Ok(Vec::new()) } else { self.aborted_in(&segments, from, &slice) };
            // The cleaner removes aborted records together with their index entries. Old records with a new index would look
            // committed.
            if self.is_current(&segments) {
                return Ok((slice, aborted?));
            }
        }
    }

    fn aborted_in(
        &self,
        segments: &[Arc<Segment>],
        from: Offset,
        slice: &FileSlice,
    ) -> Result<Vec<AbortedTransaction>, ReadError> {
        let first = segments.partition_point(|segment| segment.base <= from).saturating_sub(1);
        if segments.iter().skip(first).all(|segment| segment.summary().aborted.is_some_and(|sum| sum.entries == 0)) {
            return Ok(Vec::new());
        }
        let upto = self.end_of(segments, slice)?;
        let mut found = Vec::new();
        self.visit_aborted_in(segments, from..upto, |entry| {
            if entry.first_offset < upto {
                found.push(entry);
            }
            entry.last_stable_offset < upto
        })?;
        Ok(found)
    }

    /// Calls `each` for the aborted transactions whose marker is at `from` or later, in the order of the markers, until it returns
    /// false.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn visit_aborted(&self, from: Offset, each: impl FnMut(AbortedTransaction) -> bool) -> Result<(), ReadError> {
        self.visit_aborted_in(&self.segments(), from..self.end_offset(), each).map_err(ReadError::from)
    }

    /// Fails if it may miss a transaction that has records at these offsets.
    pub(crate) fn visit_aborted_in(
        &self,
        segments: &[Arc<Segment>],
        offsets: Range<Offset>,
        mut each: impl FnMut(AbortedTransaction) -> bool,
    ) -> Result<(), StorageError> {
        let first = segments.partition_point(|segment| segment.base <= offsets.start).saturating_sub(1);
        for (segment, end) in with_ends(segments.get(first..).unwrap_or_default(), self.end_offset()) {
            let health = segment.health();
            if health.summary.aborted.is_none() && health.undecided_from >= offsets.end {
                continue;
            }
            if segment.is_hole() {
                return Err(segment.missing(end));
            }
            let entries = segment.aborted(self.access())?;
            let before = entries.partition_point(|entry| entry.last_offset < offsets.start);
            if !entries.iter().skip(before).copied().all(&mut each) {
                break;
            }
        }
        Ok(())
    }

    /// Returns an offset that is larger than those of all records in the slice.
    fn end_of(&self, segments: &[Arc<Segment>], slice: &FileSlice) -> Result<Offset, ReadError> {
        let Some(origin) = slice.origin() else { return Ok(self.end_offset()) };
        let at = segments.partition_point(|segment| segment.base <= origin.segment.base);
        let segment_end = segments.get(at).map_or_else(|| self.end_offset(), |next| next.base);
        let end = slice.position() + u64::from(slice.len());
        if origin.lookahead(end) == 0 {
            return Ok(segment_end);
        }
        let mut next = [0; HEADER_LEN];
        let file = origin.segment.read_file(Kind::Log, self.access())?;
        file.read_at(end, &mut next).map_err(origin.segment.failed("read", Kind::Log))?;
        Ok(BatchHeader::parse(&next).map_or(segment_end, |next| next.base_offset.min(segment_end)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_encoded_as_in_kafka() {
        let entry = AbortedTransaction {
            producer_id: ProducerId::new(1),
            first_offset: Offset::new(2),
            last_offset: Offset::new(3),
            last_stable_offset: Offset::new(4),
        };
        let bytes = entry.encode();
        let mut expected = vec![0, 0];
        for number in 1_i64..=4 {
            expected.extend(number.to_be_bytes());
        }
        assert_eq!(&bytes[..], &expected[..]);
        assert_eq!(AbortedTransaction::decode(&bytes), Some(entry));
        assert_eq!(AbortedTransaction::decode(&bytes[..33]), None);
        assert_eq!(AbortedTransaction::decode(&[1; ENTRY]), None, "a version that is not known");
    }

    #[test]
    fn an_open_transaction_holds_back_the_last_stable_offset_although_later_ones_have_ended() {
        let mut transactions = Transactions::default();
        transactions.begin(Offset::new(5));
        transactions.begin(Offset::new(7));
        transactions.end(Offset::new(7), Offset::new(9));
        assert_eq!(transactions.first_unstable(Offset::new(10)), Some(Offset::new(5)));
        assert_eq!(transactions.stable_without(Offset::new(5)), None);
        transactions.end(Offset::new(5), Offset::new(10));
        assert_eq!(transactions.first_unstable(Offset::new(10)), Some(Offset::new(5)), "its marker is not committed");
        assert_eq!(transactions.first_unstable(Offset::new(11)), None);
        assert_eq!(transactions, Transactions::default());
        transactions.begin(Offset::new(11));
        transactions.end(Offset::new(12), Offset::new(13));
        assert_eq!(transactions.undecided().count(), 1, "any number of transactions can end behind an open one");
    }
}
