//! The state of idempotent producers, which is used to recognize duplicates and to reject gaps (KIP-98).
//!
//! Snapshots have Kafka's format (version 1):
//!
//! ```text
//! 0  version      i16 = 1
//! 2  crc          u32   CRC-32C of all bytes after this field
//! 6  entry count  i32
//!    producer id i64, epoch i16, last sequence i32, last offset i64, offset delta i32, timestamp i64,
//!    coordinator epoch i32, first offset of the current transaction i64 (−1: none)
//! ```
//!
//! Kafka writes only the last batch of each producer. Millrace writes an entry for each of its last five batches, oldest
//! first, so that duplicates are also recognized after a restart. If Kafka reads such a file, it uses the last entry.

use crate::clean::{LastOfProducers, LastWritten};
use crate::transactions::{AbortedTransaction, Transactions};
use crate::{LogStateError, ProducerError};
use bytes::BytesMut;
use millrace_model::batch::{add_sequence, crc};
use millrace_model::control::Marker;
use millrace_model::wire::{Reader, WireError, Writer};
use millrace_model::{BatchHeader, IntoOrdered as _, Offset, ProducerEpoch, ProducerId, Timestamp};
use std::collections::BTreeMap;

/// How many batches of a producer are stored: as many as an idempotent client can have in flight.
const REMEMBERED: usize = 5;
const ENTRY_LEN: usize = 46;
const VERSION: i16 = 1;
const CRC_FROM: usize = 6;

/// The result of checking a batch's sequence numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SequenceCheck {
    /// The batch is new and must be appended.
    New,
    /// The batch is a duplicate of one in the log.
    Duplicate {
        /// The first record's offset.
        base_offset: Offset,
        /// The last record's offset.
        last_offset: Offset,
        /// The batch's largest timestamp.
        timestamp: Timestamp,
    },
}

/// The state of a producer, as DescribeProducers returns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerFacts {
    /// The producer.
    pub id: ProducerId,
    /// Its epoch.
    pub epoch: ProducerEpoch,
    /// The sequence number of its last record, or −1 if it has no records in this epoch.
    pub last_sequence: i32,
    /// The time of its last write.
    pub last_timestamp: Timestamp,
    /// The coordinator epoch in its last transaction marker, or −1 if there is none.
    pub coordinator_epoch: i32,
    /// The first offset of its open transaction.
    pub transaction_start: Option<Offset>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Written {
    last_sequence: i32,
    last_offset: i64,
    offset_delta: i32,
    timestamp: i64,
}

impl Written {
    fn first_sequence(&self) -> i32 {
        // Sequence numbers wrap at 2³¹.
        self.last_sequence.wrapping_sub(self.offset_delta) & i32::MAX
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Producer {
    epoch: ProducerEpoch,
    /// The last batches, oldest first. Only the first `len` are valid.
    written: [Written; REMEMBERED],
    len: u8,
    coordinator_epoch: i32,
    transaction_start: Option<Offset>,
    last_timestamp: Timestamp,
    /// The monotonic time of its last write, or of the start if that is later. Timestamps of records can be arbitrarily old, and the wall
    /// clock may be wrong when the node starts.
    written_at: Timestamp,
}

impl Producer {
    fn new(epoch: ProducerEpoch) -> Self {
        Self {
            epoch,
            written: [Written::default(); REMEMBERED],
            len: 0,
            coordinator_epoch: -1,
            transaction_start: None,
            last_timestamp: Timestamp::NONE,
            written_at: Timestamp::NONE,
        }
    }

    fn written(&self) -> &[Written] {
        self.written.get(..usize::from(self.len)).unwrap_or_default()
    }

    fn push(&mut self, written: Written) {
        if usize::from(self.len) == REMEMBERED {
            self.written.rotate_left(1);
        } else {
            self.len += 1;
        }
        if let Some(last) = usize::from(self.len).checked_sub(1).and_then(|last| self.written.get_mut(last)) {
            *last = written;
        }
    }

    fn within_transaction(&self, id: ProducerId, transactional: bool) -> Result<SequenceCheck, ProducerError> {
        match self.transaction_start {
            Some(start) if !transactional => Err(ProducerError::InTransaction { id, start }),
            _ => Ok(SequenceCheck::New),
        }
    }

    fn enter(&mut self, epoch: ProducerEpoch) {
        if epoch != self.epoch {
            self.epoch = epoch;
            self.len = 0;
        }
    }
}

/// The producers of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Producers(BTreeMap<ProducerId, Producer>, Transactions);

impl Producers {
    /// Checks the epoch and the sequence number of a client's batch.
    pub(crate) fn check(&self, header: &BatchHeader) -> Result<SequenceCheck, ProducerError> {
        let id = header.producer_id;
        if !id.is_some() {
            return Ok(SequenceCheck::New);
        }
        if header.producer_epoch < ProducerEpoch::new(0) || header.base_sequence < 0 {
            let (epoch, sequence) = (header.producer_epoch, header.base_sequence);
            return Err(ProducerError::Malformed { id, epoch, sequence });
        }
        // An unknown producer can begin with any sequence number, because its records may have been deleted.
        let Some(producer) = self.0.get(&id) else { return Ok(SequenceCheck::New) };
        if header.producer_epoch < producer.epoch {
            return Err(ProducerError::Fenced { id, current: producer.epoch, got: header.producer_epoch });
        }
        let got = header.base_sequence;
        let transactional = header.attributes.is_transactional();
        let out_of_order =
            |expected| Err(ProducerError::OutOfOrder { id, epoch: header.producer_epoch, expected, got });
        if header.producer_epoch > producer.epoch {
            return match got {
                0 => producer.within_transaction(id, transactional),
                _ => out_of_order(0),
            };
        }
        let last_sequence = header.last_sequence();
        let known = producer.written().iter().rev();
        if let Some(written) = known.into_iter().find(|w| w.first_sequence() == got && w.last_sequence == last_sequence)
        {
            return Ok(SequenceCheck::Duplicate {
                base_offset: Offset::new(written.last_offset - i64::from(written.offset_delta)),
                last_offset: Offset::new(written.last_offset),
                timestamp: Timestamp::new(written.timestamp),
            });
        }
        // After a transaction marker without records, as after a new epoch, sequence numbers begin at 0.
        let expected = producer.written().last().map_or(0, |last| add_sequence(last.last_sequence, 1));
        if got == expected { producer.within_transaction(id, transactional) } else { out_of_order(expected) }
    }

    /// Returns the number of records that plugins have added to this batch, if it is in the log already. It then ends with the same sequence.
    pub(crate) fn added_to(&self, header: &BatchHeader) -> Option<i32> {
        let producer = self.0.get(&header.producer_id).filter(|producer| producer.epoch == header.producer_epoch)?;
        let written = producer.written().iter().rfind(|written| written.last_sequence == header.last_sequence())?;
        written.offset_delta.checked_sub(header.last_offset_delta).filter(|added| *added > 0)
    }

    /// Checks a batch that a coordinator writes: records of a transaction, or its marker. A `strict` marker must have an epoch
    /// that no record of its producer has (KIP-890). No epoch is higher than the last one, so a transaction with the last epoch is
    /// ended by a marker with the same epoch; otherwise it would stay open for ever.
    pub(crate) fn check_coordinators(
        &self,
        header: &BatchHeader,
        marker: Option<&Marker>,
        strict: bool,
    ) -> Result<(), ProducerError> {
        let id = header.producer_id;
        let Some(producer) = self.0.get(&id) else { return Ok(()) };
        let needs_higher = strict && producer.transaction_start.is_some() && producer.epoch != ProducerEpoch::LAST;
        let too_old =
            header.producer_epoch < producer.epoch || (needs_higher && header.producer_epoch == producer.epoch);
        if too_old {
            return Err(ProducerError::Fenced { id, current: producer.epoch, got: header.producer_epoch });
        }
        match marker {
            Some(marker) if marker.coordinator_epoch < producer.coordinator_epoch => {
                let (current, got) = (producer.coordinator_epoch, marker.coordinator_epoch);
                Err(ProducerError::CoordinatorFenced { id, current, got })
            }
            _ => Ok(()),
        }
    }

    /// Returns the entry for the index of aborted transactions if this marker, written at offset `at`, aborts a transaction.
    pub(crate) fn aborted_by(&self, marker: &Marker, at: Offset) -> Option<AbortedTransaction> {
        let first_offset = self.0.get(&marker.producer_id)?.transaction_start.filter(|_| !marker.committed)?;
        Some(AbortedTransaction {
            producer_id: marker.producer_id,
            first_offset,
            last_offset: at,
            last_stable_offset: self.1.stable_without(first_offset).unwrap_or(at.next()),
        })
    }

    /// Returns the first unstable offset. `committed` is the high watermark.
    pub(crate) fn first_unstable(&mut self, committed: Offset) -> Option<Offset> {
        self.1.first_unstable(committed)
    }

    pub(crate) const fn transactions(&self) -> &Transactions {
        &self.1
    }

    /// Updates the state for a batch that was appended at `base_offset`. `marker` is its transaction marker, if it has one. `now` is
    /// the time of the monotonic clock.
    pub(crate) fn update(
        &mut self,
        header: &BatchHeader,
        base_offset: Offset,
        marker: Option<&Marker>,
        now: Timestamp,
    ) {
        if !header.producer_id.is_some() {
            return;
        }
        let producer = self.0.entry(header.producer_id).or_insert_with(|| Producer::new(header.producer_epoch));
        if header.producer_epoch < producer.epoch {
            return;
        }
        producer.enter(header.producer_epoch);
        (producer.last_timestamp, producer.written_at) = (header.max_timestamp, now);
        if header.attributes.is_control() {
            if let Some(marker) = marker {
                producer.coordinator_epoch = marker.coordinator_epoch;
                if let Some(first) = producer.transaction_start.take() {
                    self.1.end(first, base_offset);
                }
            }
            return;
        }
        if header.attributes.is_transactional() && producer.transaction_start.is_none() {
            producer.transaction_start = Some(base_offset);
            self.1.begin(base_offset);
        }
        // Batches of a coordinator have no sequence number.
        if header.base_sequence < 0 {
            return;
        }
        producer.push(Written {
            last_sequence: header.last_sequence(),
            last_offset: base_offset.plus(header.last_offset_delta.into()).get(),
            offset_delta: header.last_offset_delta,
            timestamp: header.max_timestamp.get(),
        });
    }

    /// Returns the open transactions: their producers and first offsets.
    pub(crate) fn open_transactions(&self) -> impl Iterator<Item = (ProducerId, Offset)> {
        self.0.iter().filter_map(|(id, producer)| Some((*id, producer.transaction_start?)))
    }

    /// Removes the producer's open transaction, which has ended and has no records left.
    pub(crate) fn forget_transaction(&mut self, id: ProducerId) {
        if let Some(first) = self.0.get_mut(&id).and_then(|producer| producer.transaction_start.take()) {
            self.1.forget(first);
        }
    }

    /// Removes all open transactions, because the log has no records.
    pub(crate) fn forget_transactions(&mut self) {
        self.0.values_mut().for_each(|producer| producer.transaction_start = None);
        self.1 = Transactions::default();
    }

    /// Removes producers that have not written for `after_ms`.
    pub(crate) fn expire(&mut self, now: Timestamp, after_ms: i64) {
        self.0.retain(|_, producer| producer.transaction_start.is_some() || now.since(producer.written_at) < after_ms);
    }

    /// Removes the producers that have no open transaction and for which `is_kept` returns false.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(ProducerId) -> bool) {
        self.0.retain(|id, producer| producer.transaction_start.is_some() || is_kept(*id));
    }

    /// Begins the idle time of all producers now. A snapshot has only the timestamps of their records.
    pub(crate) fn loaded_at(&mut self, now: Timestamp) {
        self.0.values_mut().for_each(|producer| producer.written_at = now);
    }

    /// Returns the last write of each producer, which log compaction retains.
    pub(crate) fn last_written(&self) -> LastOfProducers {
        let last = |producer: &Producer| LastWritten {
            offset: producer.written().last().map(|last| Offset::new(last.last_offset)),
            epoch: producer.epoch,
        };
        self.0.iter().map(|(&id, producer)| (id, last(producer))).into_map()
    }

    /// Returns all producers.
    pub(crate) fn facts(&self) -> impl Iterator<Item = ProducerFacts> {
        self.0.iter().map(|(&id, producer)| ProducerFacts {
            id,
            epoch: producer.epoch,
            last_sequence: producer.written().last().map_or(-1, |last| last.last_sequence),
            last_timestamp: producer.last_timestamp,
            coordinator_epoch: producer.coordinator_epoch,
            transaction_start: producer.transaction_start,
        })
    }

    /// Returns the producers whose stored batches all end at or after an offset, each with the last sequence of the oldest one.
    pub(crate) fn new_since(&self, offset: Offset) -> impl Iterator<Item = (ProducerId, ProducerEpoch, i32)> {
        self.0.iter().filter_map(move |(&id, producer)| {
            let oldest = producer.written().first().filter(|oldest| oldest.last_offset >= offset.get())?;
            Some((id, producer.epoch, oldest.last_sequence))
        })
    }

    pub(crate) fn coordinator_epoch(&self, id: ProducerId) -> Option<i32> {
        self.0.get(&id).map(|producer| producer.coordinator_epoch)
    }

    /// Returns the smallest size that a snapshot can have, without a look at each producer.
    pub(crate) fn least_snapshot_bytes(&self) -> u64 {
        (self.0.len() * ENTRY_LEN) as u64
    }

    /// Encodes a snapshot.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let count: usize = self.0.values().map(|producer| producer.written().len().max(1)).sum();
        let mut to = Writer::new(BytesMut::with_capacity(size_of::<i32>() + count * ENTRY_LEN), false);
        to.length(count);
        for (&id, producer) in &self.0 {
            let nothing = [Written {
                last_sequence: -1,
                last_offset: -1,
                offset_delta: 0,
                timestamp: producer.last_timestamp.get(),
            }];
            let written = if producer.len == 0 { &nothing } else { producer.written() };
            for (i, one) in written.iter().enumerate() {
                // The last entry contains the time of the producer's last write, which can be that of a marker.
                let last = i + 1 == written.len();
                let timestamp = if last { producer.last_timestamp.get() } else { one.timestamp };
                to.i64(id.get()).i16(producer.epoch.get());
                to.i32(one.last_sequence).i64(one.last_offset).i32(one.offset_delta).i64(timestamp);
                to.i32(producer.coordinator_epoch).i64(producer.transaction_start.map_or(-1, Offset::get));
            }
        }
        let entries = to.into_inner();
        [&VERSION.to_be_bytes()[..], &crc(&entries).to_be_bytes(), &entries].concat()
    }

    /// Decodes a snapshot. Fails if it is not valid.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, LogStateError> {
        let mut read = Reader::new(bytes);
        let version = read.i16()?;
        if version != VERSION {
            return Err(LogStateError::SnapshotVersion(version));
        }
        let expected = read.i32()?.cast_unsigned();
        let found = crc(bytes.get(CRC_FROM..).unwrap_or_default());
        if found != expected {
            return Err(LogStateError::SnapshotChecksum { expected, found });
        }
        let count = read.i32()?;
        if usize::try_from(count).ok().and_then(|count| count.checked_mul(ENTRY_LEN)) != Some(read.left()) {
            return Err(LogStateError::SnapshotSize { entries: count, bytes: read.left() });
        }
        let mut producers = Self::default();
        for _ in 0..count {
            producers.decode_entry(&mut read)?;
        }
        // Only the transaction in the producer's last entry is valid. One in an earlier entry would stay open forever.
        for first in producers.0.values().filter_map(|producer| producer.transaction_start) {
            producers.1.begin(first);
        }
        Ok(producers)
    }

    fn decode_entry(&mut self, read: &mut Reader<'_>) -> Result<(), WireError> {
        let (id, epoch) = (ProducerId::new(read.i64()?), ProducerEpoch::new(read.i16()?));
        let written = Written {
            last_sequence: read.i32()?,
            last_offset: read.i64()?,
            offset_delta: read.i32()?,
            timestamp: read.i64()?,
        };
        let (coordinator_epoch, transaction_start) = (read.i32()?, read.i64()?);
        let producer = self.0.entry(id).or_insert_with(|| Producer::new(epoch));
        producer.enter(epoch);
        producer.coordinator_epoch = coordinator_epoch;
        producer.transaction_start = (transaction_start >= 0).then(|| Offset::new(transaction_start));
        producer.last_timestamp = Timestamp::new(written.timestamp);
        producer.written_at = producer.last_timestamp;
        if written.last_offset >= 0 {
            producer.push(written);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::LeaderEpoch;
    use millrace_model::batch::Attributes;

    /// `00000000000000005007.snapshot` of Kafka 4.3.1: one producer with one batch.
    const KAFKAS: &str = "00019249ef0100000001000000000000000000000000138e000000000000138e00000049000001a1fdbf5eb9ffffffffffffffffffffffff";

    fn bytes(hex: &str) -> Vec<u8> {
        (0..hex.len() / 2).map(|i| u8::from_str_radix(&hex[2 * i..2 * i + 2], 16).unwrap()).collect()
    }

    fn header(epoch: i16, sequence: i32, records: i32) -> BatchHeader {
        BatchHeader {
            base_offset: Offset::ZERO,
            batch_length: 100,
            leader_epoch: LeaderEpoch::NONE,
            crc: 0,
            attributes: Attributes::new(0),
            last_offset_delta: records - 1,
            base_timestamp: Timestamp::new(1000),
            max_timestamp: Timestamp::new(1000),
            producer_id: ProducerId::new(9),
            producer_epoch: ProducerEpoch::new(epoch),
            base_sequence: sequence,
            records_count: records,
        }
    }

    #[test]
    fn only_the_transaction_in_a_producers_last_snapshot_entry_is_open() {
        let mut snapshot = Producers::default();
        let mut with = header(0, 0, 1);
        with.attributes = Attributes::new(0).with_transactional(true);
        snapshot.update(&with, Offset::new(3), None, Timestamp::new(1000));
        snapshot.update(&BatchHeader { base_sequence: 1, ..with }, Offset::new(4), None, Timestamp::new(1000));
        let mut bytes = snapshot.encode();
        let last = bytes.len() - 8;
        bytes[last..last + 8].copy_from_slice(&(-1_i64).to_be_bytes());
        let crc = millrace_model::batch::crc(&bytes[CRC_FROM..]);
        bytes[2..CRC_FROM].copy_from_slice(&crc.to_be_bytes());
        let mut read = Producers::decode(&bytes).unwrap();
        assert_eq!(read.facts().next().unwrap().transaction_start, None);
        assert_eq!(read.first_unstable(Offset::new(9)), None, "nothing would ever end it");
    }

    #[test]
    fn a_snapshot_of_kafka_is_read_and_written_as_the_same_bytes() {
        let producers = Producers::decode(&bytes(KAFKAS)).unwrap();
        let facts: Vec<_> = producers.facts().collect();
        assert_eq!((facts[0].id.get(), facts[0].epoch.get(), facts[0].last_sequence), (0, 0, 5006));
        assert_eq!(producers.encode(), bytes(KAFKAS));
    }

    #[test]
    fn a_snapshot_with_any_damaged_byte_is_rejected() {
        let good = bytes(KAFKAS);
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 0x10;
            assert!(Producers::decode(&bad).is_err(), "byte {at}");
            assert!(Producers::decode(&good[..at]).is_err(), "cut at {at}");
        }
    }

    #[test]
    fn sequence_numbers_wrap_and_epochs_fence_as_in_kafka() {
        let mut producers = Producers::default();
        let first = header(0, i32::MAX - 1, 3);
        assert_eq!(producers.check(&first), Ok(SequenceCheck::New), "a producer that is not known begins anywhere");
        producers.update(&first, Offset::new(10), None, Timestamp::new(1000));
        assert_eq!(first.last_sequence(), 0);
        assert_eq!(producers.check(&header(0, 1, 1)), Ok(SequenceCheck::New));
        let SequenceCheck::Duplicate { base_offset, last_offset, .. } = producers.check(&first).unwrap() else {
            panic!()
        };
        assert_eq!((base_offset.get(), last_offset.get()), (10, 12));
        assert!(matches!(
            producers.check(&header(0, 2, 1)),
            Err(ProducerError::OutOfOrder { expected: 1, got: 2, .. })
        ));
        assert!(matches!(producers.check(&header(1, 5, 1)), Err(ProducerError::OutOfOrder { expected: 0, .. })));
        assert_eq!(producers.check(&header(1, 0, 1)), Ok(SequenceCheck::New));
        producers.update(&header(1, 0, 1), Offset::new(13), None, Timestamp::new(1000));
        assert!(matches!(producers.check(&header(0, 1, 1)), Err(ProducerError::Fenced { .. })));
        assert!(matches!(producers.check(&header(-1, 0, 1)), Err(ProducerError::Malformed { .. })));
        assert_eq!(Producers::decode(&producers.encode()), Ok(producers.clone()));
        producers.expire(Timestamp::new(5000), 4000);
        assert_eq!(producers.facts().count(), 0);
    }

    /// The same mistake led to duplicates in Kafka (apache/kafka#13040).
    #[test]
    fn producers_of_records_with_old_timestamps_are_remembered_as_long_as_others() {
        let mut producers = Producers::default();
        producers.update(&header(0, 0, 1), Offset::new(0), None, Timestamp::new(1_000_000));
        producers.expire(Timestamp::new(1_003_000), 4000);
        assert_eq!(producers.facts().count(), 1);
        let mut read = Producers::decode(&producers.encode()).unwrap();
        read.loaded_at(Timestamp::new(1_003_000));
        read.expire(Timestamp::new(1_006_000), 4000);
        assert_eq!(read.facts().count(), 1);
        read.expire(Timestamp::new(1_007_000), 4000);
        assert_eq!(read.facts().count(), 0);
    }

    fn transactional(epoch: i16, sequence: i32) -> BatchHeader {
        BatchHeader { attributes: Attributes::new(0).with_transactional(true), ..header(epoch, sequence, 2) }
    }

    fn marker(epoch: i16, committed: bool) -> (BatchHeader, Marker) {
        let attributes = Attributes::new(0).with_transactional(true).with_control(true);
        let header = BatchHeader { attributes, ..header(epoch, -1, 1) };
        let (producer_id, producer_epoch) = (header.producer_id, header.producer_epoch);
        (header, Marker { producer_id, producer_epoch, committed, coordinator_epoch: 3 })
    }

    #[test]
    fn a_transaction_holds_back_the_last_stable_offset_until_its_marker_is_committed() {
        let mut producers = Producers::default();
        producers.update(&transactional(0, 0), Offset::new(10), None, Timestamp::new(1000));
        producers.update(&transactional(0, 2), Offset::new(12), None, Timestamp::new(1000));
        assert_eq!(producers.first_unstable(Offset::new(14)), Some(Offset::new(10)));
        let refused = producers.check(&header(0, 4, 1));
        assert!(matches!(refused, Err(ProducerError::InTransaction { .. })), "{refused:?}");
        let read = Producers::decode(&producers.encode()).unwrap();
        assert_eq!(read, producers, "a snapshot knows of the open transaction");

        let (header, end) = marker(1, false);
        let aborted = producers.aborted_by(&end, Offset::new(14)).unwrap();
        assert_eq!((aborted.first_offset.get(), aborted.last_offset.get()), (10, 14));
        assert_eq!(aborted.last_stable_offset.get(), 15);
        producers.update(&header, Offset::new(14), Some(&end), Timestamp::new(1000));
        assert_eq!(producers.first_unstable(Offset::new(14)), Some(Offset::new(10)), "the marker is not committed");
        assert_eq!(producers.first_unstable(Offset::new(15)), None);
        assert_eq!(producers.aborted_by(&end, Offset::new(15)), None, "there is nothing left to abort");
        assert_eq!(producers.check(&transactional(1, 0)), Ok(SequenceCheck::New), "the marker's epoch begins anew");
        assert!(matches!(producers.check(&transactional(0, 4)), Err(ProducerError::Fenced { .. })));
    }

    #[test]
    fn a_transaction_with_the_last_epoch_can_be_ended() {
        let mut producers = Producers::default();
        producers.update(&transactional(i16::MAX, 0), Offset::new(0), None, Timestamp::new(1000));
        let (header, end) = marker(i16::MAX, true);
        assert_eq!(producers.check_coordinators(&header, Some(&end), true), Ok(()));
        producers.update(&header, Offset::new(2), Some(&end), Timestamp::new(1000));
        assert_eq!(producers.first_unstable(Offset::new(3)), None);
    }

    #[test]
    fn markers_of_an_older_epoch_or_an_older_coordinator_are_rejected() {
        let mut producers = Producers::default();
        producers.update(&transactional(1, 0), Offset::new(0), None, Timestamp::new(1000));
        let check = |producers: &Producers, epoch, strict| {
            let (header, marker) = marker(epoch, true);
            producers.check_coordinators(&header, Some(&marker), strict)
        };
        assert!(matches!(check(&producers, 0, false), Err(ProducerError::Fenced { .. })));
        assert!(check(&producers, 1, false).is_ok());
        assert!(matches!(check(&producers, 1, true), Err(ProducerError::Fenced { .. })), "a repeated marker");
        assert!(check(&producers, 2, true).is_ok());
        let (header, end) = marker(2, true);
        producers.update(&header, Offset::new(2), Some(&end), Timestamp::new(1000));
        let old = Marker { coordinator_epoch: 2, ..end };
        let refused = producers.check_coordinators(&header, Some(&old), false);
        assert!(matches!(refused, Err(ProducerError::CoordinatorFenced { current: 3, got: 2, .. })));
    }
}
