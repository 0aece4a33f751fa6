//! What a segment should contain (`OFFSET.summary`). Kafka does not have this file, and ignores it.
//!
//! ```text
//! 0   version          u8 = 0
//! 1   flags            u8    closed 1, hole 2, outdated 4; which of content 8, aborted 16, checkpoints 32, time 64 are known
//! 2   size             u64   of the log file
//! 10  end              i64   the offset after the segment
//! 18  records          u64
//! 26  digest           u32   of the checksums of the batches, and of the base offsets and leader epochs, which those do not cover
//! 30  leader epoch     i32   no batch has a newer one
//! 34  max timestamp    i64, and the last offset of its batch as i64
//! 50  aborted          u32   the number of entries in the transaction index, and their digest as u32
//! 58  checkpoints      u32   the CRC-32C of `leader-epoch-checkpoint`, and that of `plugin-generations` as u32
//! 66  index interval   u32   0 if it is unknown, or has changed
//! 70  crc              u32   CRC-32C of all bytes before it
//! ```
//!
//! A summary is only evidence. If it disagrees with its segment, the batches are read to find out which of the two is
//! wrong (`storage/mend/examine.rs`). The digests are sums, so a truncation can subtract what it removes.

use crate::index::MaxTimestamp;
use crate::transactions::AbortedTransaction;
use millrace_model::batch::crc;
use millrace_model::{BatchHeader, LeaderEpoch, Offset, Timestamp};

pub(crate) const LEN: usize = 74;
const VERSION: u8 = 0;

const CLOSED: u8 = 1;
const HOLE: u8 = 2;
const OUTDATED: u8 = 4;
const HAS_CONTENT: u8 = 8;
const HAS_ABORTED: u8 = 16;
const HAS_CHECKPOINTS: u8 = 32;
const HAS_TIME: u8 = 64;

/// The number of records of some batches, and a digest of their offsets, leader epochs and checksums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Content {
    pub(crate) records: u64,
    digest: u32,
}

impl Content {
    pub(crate) fn add(&mut self, header: &BatchHeader) {
        self.records = self.records.wrapping_add(header.records_count.unsigned_abs().into());
        self.digest = self.digest.wrapping_add(Self::hash(header));
    }

    pub(crate) fn remove(&mut self, header: &BatchHeader) {
        self.records = self.records.wrapping_sub(header.records_count.unsigned_abs().into());
        self.digest = self.digest.wrapping_sub(Self::hash(header));
    }

    fn hash(header: &BatchHeader) -> u32 {
        crc(&BatchHeader::assigned(header.base_offset, 0, header.leader_epoch)) ^ header.crc
    }
}

/// The number of entries in a transaction index, and their digest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AbortedSum {
    pub(crate) entries: u32,
    digest: u32,
}

impl AbortedSum {
    pub(crate) fn of(entries: &[AbortedTransaction]) -> Self {
        let mut sum = Self::default();
        entries.iter().for_each(|entry| sum.add(entry));
        sum
    }

    pub(crate) fn add(&mut self, entry: &AbortedTransaction) {
        self.entries = self.entries.saturating_add(1);
        self.digest = self.digest.wrapping_add(crc(&entry.encode()));
    }
}

/// The checksums of the two text files of a log. That of a missing file is 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CheckpointSums {
    pub(crate) epochs: u32,
    pub(crate) generations: u32,
}

/// The state of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SegmentState {
    Active,
    Closed,
    /// Its records are missing. The log file is empty.
    Hole,
    /// Its batches are valid, but it can have records that compaction has removed. It waits for a copy from another replica.
    Outdated,
}

/// What a segment should contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Summary {
    pub(crate) state: SegmentState,
    pub(crate) size: u64,
    /// The offset after its last batch, or the base offset of the next segment if Kafka's cleaner has left a gap before that.
    pub(crate) end: Offset,
    /// `None` if the segment was written without a summary, and has not been read since.
    pub(crate) content: Option<Content>,
    pub(crate) newest_epoch: LeaderEpoch,
    pub(crate) max: Option<MaxTimestamp>,
    /// `None` if the transaction index has to be derived from the batches.
    pub(crate) aborted: Option<AbortedSum>,
    /// Only the active segment has them.
    pub(crate) checkpoints: Option<CheckpointSums>,
    pub(crate) index_interval: u32,
}

impl Summary {
    /// Returns the summary of an active segment without batches.
    pub(crate) fn empty(base: Offset, index_interval: u32) -> Self {
        Self {
            state: SegmentState::Active,
            size: 0,
            end: base,
            content: Some(Content::default()),
            newest_epoch: LeaderEpoch::NONE,
            max: None,
            aborted: Some(AbortedSum::default()),
            checkpoints: None,
            index_interval,
        }
    }

    /// Returns what is assumed of a segment that has no summary.
    pub(crate) fn assumed(state: SegmentState, size: u64, end: Offset) -> Self {
        Self { state, size, content: None, newest_epoch: LeaderEpoch::new(i32::MAX), ..Self::empty(end, 0) }
    }

    /// Adds a batch that has its base offset and its leader epoch.
    pub(crate) fn add(&mut self, header: &BatchHeader) {
        self.size += header.total_len() as u64;
        self.end = header.next_offset();
        self.newest_epoch = self.newest_epoch.max(header.leader_epoch);
        if let Some(content) = &mut self.content {
            content.add(header);
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let state = match self.state {
            SegmentState::Active => 0,
            SegmentState::Closed => CLOSED,
            SegmentState::Hole => CLOSED | HOLE,
            SegmentState::Outdated => CLOSED | OUTDATED,
        };
        let known = [
            self.content.map(|_| HAS_CONTENT),
            self.aborted.map(|_| HAS_ABORTED),
            self.checkpoints.map(|_| HAS_CHECKPOINTS),
            self.max.map(|_| HAS_TIME),
        ];
        let flags = known.into_iter().flatten().fold(state, |flags, flag| flags | flag);
        let content = self.content.unwrap_or_default();
        let max = self.max.unwrap_or(MaxTimestamp { timestamp: Timestamp::NONE, offset: Offset::ZERO });
        let aborted = self.aborted.unwrap_or_default();
        let checkpoints = self.checkpoints.unwrap_or_default();

        let mut bytes = Vec::with_capacity(LEN);
        bytes.extend_from_slice(&[VERSION, flags]);
        bytes.extend_from_slice(&self.size.to_be_bytes());
        bytes.extend_from_slice(&self.end.get().to_be_bytes());
        bytes.extend_from_slice(&content.records.to_be_bytes());
        bytes.extend_from_slice(&content.digest.to_be_bytes());
        bytes.extend_from_slice(&self.newest_epoch.get().to_be_bytes());
        bytes.extend_from_slice(&max.timestamp.get().to_be_bytes());
        bytes.extend_from_slice(&max.offset.get().to_be_bytes());
        for number in [aborted.entries, aborted.digest, checkpoints.epochs, checkpoints.generations] {
            bytes.extend_from_slice(&number.to_be_bytes());
        }
        bytes.extend_from_slice(&self.index_interval.to_be_bytes());
        bytes.extend_from_slice(&crc(&bytes).to_be_bytes());
        bytes
    }

    /// Returns `None` if the bytes are damaged, or have another version.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut rest, checksum) = bytes.get(..LEN)?.split_last_chunk()?;
        if crc(rest) != u32::from_be_bytes(*checksum) {
            return None;
        }
        let rest = &mut rest;
        let [VERSION, flags] = take(rest)? else { return None };
        let has = |flag: u8| flags & flag != 0;
        let state = match (has(CLOSED), has(HOLE), has(OUTDATED)) {
            (false, ..) => SegmentState::Active,
            (true, true, _) => SegmentState::Hole,
            (true, false, true) => SegmentState::Outdated,
            (true, false, false) => SegmentState::Closed,
        };
        let size = u64::from_be_bytes(take(rest)?);
        let end = Offset::new(i64::from_be_bytes(take(rest)?));
        let content = Content { records: u64::from_be_bytes(take(rest)?), digest: take_u32(rest)? };
        let newest_epoch = LeaderEpoch::new(i32::from_be_bytes(take(rest)?));
        let timestamp = Timestamp::new(i64::from_be_bytes(take(rest)?));
        let max = MaxTimestamp { timestamp, offset: Offset::new(i64::from_be_bytes(take(rest)?)) };
        let aborted = AbortedSum { entries: take_u32(rest)?, digest: take_u32(rest)? };
        let checkpoints = CheckpointSums { epochs: take_u32(rest)?, generations: take_u32(rest)? };
        Some(Self {
            state,
            size,
            end,
            content: has(HAS_CONTENT).then_some(content),
            newest_epoch,
            max: has(HAS_TIME).then_some(max),
            aborted: has(HAS_ABORTED).then_some(aborted),
            checkpoints: has(HAS_CHECKPOINTS).then_some(checkpoints),
            index_interval: take_u32(rest)?,
        })
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (field, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*field)
}

fn take_u32(bytes: &mut &[u8]) -> Option<u32> {
    take(bytes).map(u32::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A summary as this release has stored it. Never change it.
    const FROZEN: &str = "007d00000000000003e8000000000000002a000000000000000700000009000000030000000000000064\
                          00000000000000290000000200000005000000060000000800001000";

    fn example() -> Summary {
        Summary {
            state: SegmentState::Outdated,
            size: 1000,
            end: Offset::new(42),
            content: Some(Content { records: 7, digest: 9 }),
            newest_epoch: LeaderEpoch::new(3),
            max: Some(MaxTimestamp { timestamp: Timestamp::new(100), offset: Offset::new(41) }),
            aborted: Some(AbortedSum { entries: 2, digest: 5 }),
            checkpoints: Some(CheckpointSums { epochs: 6, generations: 8 }),
            index_interval: 4096,
        }
    }

    #[test]
    fn a_summary_has_its_documented_format() {
        let digits = |at| u8::from_str_radix(&FROZEN[at..at + 2], 16).unwrap();
        let mut frozen: Vec<u8> = (0..FROZEN.len()).step_by(2).map(digits).collect();
        frozen.extend(crc(&frozen).to_be_bytes());
        assert_eq!(example().encode(), frozen);
        assert_eq!(Summary::decode(&frozen), Some(example()));
        let assumed = Summary::assumed(SegmentState::Hole, 0, Offset::new(5));
        assert_eq!(Summary::decode(&assumed.encode()), Some(assumed));
    }

    #[test]
    fn a_summary_that_is_cut_or_has_a_changed_bit_is_refused() {
        let bytes = example().encode();
        assert_eq!(Summary::decode(&bytes[..LEN - 1]), None);
        assert_eq!(Summary::decode(&[0; LEN]), None);
        for bit in 0..LEN * 8 {
            let mut changed = bytes.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Summary::decode(&changed), None, "bit {bit}");
        }
    }
}
