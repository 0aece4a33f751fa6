//! Reads the committed records of a partition.

use crate::{SMALL_JOB, TopicError, TopicIo};
use futures::future::BoxFuture;
use millrace_client::AbortedProducers;
use millrace_model::builder::BatchBuilder;
use millrace_model::codec::Compression;
use millrace_model::record::{NewRecord, OwnedRecord, RecordView, Records};
use millrace_model::validate::DECOMPRESSED_LIMIT;
use millrace_model::{Batch, BatchError, BatchHeader, Offset, Timestamp, rewrite};
use millrace_partition::{Batches, PartitionHandle, ReadRequest};
use std::ops::Range;

/// The most bytes that one read takes from the log, unless the first batch is larger.
pub const READ: u32 = 1 << 20;
/// No batch is added to records that have this many bytes when they are decompressed.
const ENOUGH: usize = 1 << 20;
/// The most records of a chunk. A small compressed batch can have millions, and each needs an index and perhaps a dead letter.
const MOST_RECORDS: usize = 1 << 16;

/// Committed records of a partition.
#[derive(Debug)]
pub struct Chunk {
    /// The records of several batches in one uncompressed batch, numbered from 0. `None` if there are none.
    pub records: Option<Batch>,
    /// The offset of each record.
    pub offsets: Vec<Offset>,
    /// The codec of the last batch.
    pub codec: Compression,
    /// The offset at which the next records begin.
    pub next: Offset,
    /// The leader epoch of the last batch that was read, if there was one.
    pub last_epoch: Option<i32>,
    /// Why the records at `next` cannot be read, and the offset after their batch. The broker stores compressed batches without reading their records.
    pub unreadable: Option<(TopicError, Offset)>,
}

impl Chunk {
    /// Returns no records, after which the next ones begin at an offset.
    pub const fn empty(next: Offset) -> Self {
        Self { records: None, offsets: Vec::new(), codec: Compression::None, next, last_epoch: None, unreadable: None }
    }

    /// Calls `visit` with each record.
    pub fn for_each(&self, mut visit: impl FnMut(RecordView<'_>)) -> Result<(), TopicError> {
        let Some(batch) = &self.records else { return Ok(()) };
        let section = batch.records_section();
        let mut records = Records::new(&section, batch.header().records_count);
        Ok(records.try_for_each(|record| record.map(&mut visit))?)
    }

    /// Returns copies of its records, with their offsets.
    pub fn owned_records(&self) -> Result<Vec<(Offset, OwnedRecord)>, TopicError> {
        let (Some(batch), mut records) = (&self.records, Vec::new()) else { return Ok(Vec::new()) };
        self.for_each(|record| records.push(OwnedRecord::of(NewRecord::of(batch.header(), &record))))?;
        Ok(self.offsets.iter().copied().zip(records).collect())
    }
}

/// Reads at most `most` committed records with offsets in `range`, whose end may be within a batch.
pub fn read<'a>(
    io: &'a TopicIo,
    partition: &'a PartitionHandle,
    range: Range<Offset>,
    most: usize,
) -> BoxFuture<'a, Result<Chunk, TopicError>> {
    Box::pin(async move {
        let request = ReadRequest::new(range.start, partition.last_stable_offset(), READ);
        let read = partition.read(ReadRequest { lists_aborted: true, ..request });
        let Batches { slice, aborted, .. } = read.batches().await?;
        let aborted = AbortedProducers::new(aborted.iter().map(|it| (it.first_offset, it.producer_id)).collect());
        // The read has brought the slice into the page cache.
        let bytes = slice.len() as usize;
        let load = move || -> Result<Vec<Batch>, TopicError> {
            Ok(Batch::all(slice.to_bytes()?).collect::<Result<_, BatchError>>()?)
        };
        if bytes > SMALL_JOB {
            return io.compute(move || merge(load()?, aborted, range, most)).await?;
        }
        let batches = load()?;
        io.compute_for(plain_bytes(&batches), move || merge(batches, aborted, range, most)).await?
    })
}

/// Returns the size of batches. One that is compressed can have any size.
pub fn plain_bytes(batches: &[Batch]) -> usize {
    let is_plain = |batch: &Batch| matches!(Compression::of(batch.header().attributes), Ok(Compression::None));
    if batches.iter().all(is_plain) { batches.iter().map(|batch| batch.bytes().len()).sum() } else { usize::MAX }
}

/// Returns at most `most` committed records with offsets in `range`, from consecutive batches of a log.
pub fn merge(
    batches: Vec<Batch>,
    mut aborted: AbortedProducers,
    range: Range<Offset>,
    most: usize,
) -> Result<Chunk, TopicError> {
    let (mut records, mut offsets) = (BatchBuilder::new(), Vec::new());
    let in_range = usize::try_from(range.end.since(range.start)).unwrap_or(0);
    records.reserve(expected_bytes(&batches, most.min(in_range)));
    let (mut codec, mut next, mut last_epoch, mut unreadable) = (Compression::None, range.start, None, None);
    for batch in batches {
        let header = batch.header();
        if records.len() >= ENOUGH || next >= range.end {
            break;
        }
        last_epoch = Some(header.leader_epoch.get());
        if aborted.admits(&batch) && !header.attributes.is_control() && header.records_count > 0 {
            codec = Compression::of(header.attributes).unwrap_or(codec);
            let appended = append(&mut records, &mut offsets, &batch, &range, most.min(MOST_RECORDS));
            if let Some(rest) = appended.transpose() {
                next = rest
                    .as_ref()
                    .copied()
                    .unwrap_or_else(|_| offsets.last().map_or(next, |last| next.max(last.next())));
                unreadable = rest.err().map(|error| (error, header.next_offset()));
                break;
            }
        }
        next = header.next_offset().min(range.end);
    }
    let records = if records.is_empty() { None } else { Some(records.build()?) };
    Ok(Chunk { records, offsets, codec, next, last_epoch, unreadable })
}

/// Estimates the size of a chunk with at most `most` records of some batches, so that it need not be moved as it grows.
fn expected_bytes(batches: &[Batch], most: usize) -> usize {
    // The deltas of a record are larger in a chunk than in its batch.
    const GROWTH: usize = 4;
    let bytes: usize = batches.iter().map(|batch| batch.bytes().len()).sum();
    let count: usize = batches.iter().map(|batch| batch.header().records_count.unsigned_abs() as usize).sum();
    let of_record = bytes / count.max(1) + GROWTH;
    (of_record * count.min(most).min(MOST_RECORDS)).min(2 * ENOUGH)
}

/// Appends the records of a batch with offsets in `range` until there are `most`. Returns the offset of the first one that is left.
fn append(
    records: &mut BatchBuilder,
    offsets: &mut Vec<Offset>,
    batch: &Batch,
    range: &Range<Offset>,
    most: usize,
) -> Result<Option<Offset>, TopicError> {
    let header = batch.header();
    let plain = rewrite::plain_records(batch, DECOMPRESSED_LIMIT)?;
    let mut possible = header.base_offset..header.next_offset();
    for record in Records::preloaded(&plain, header.records_count) {
        let record = record?;
        let offset = header.base_offset.plus(record.offset_delta().into());
        if !possible.contains(&offset) {
            return Err(TopicError::OffsetsOutOfOrder);
        }
        possible.start = offset.next();
        if !range.contains(&offset) {
            continue;
        }
        if offsets.len() >= most {
            return Ok(Some(offset));
        }
        records.append_copy(timestamp(header, &record), &record)?;
        offsets.push(offset);
    }
    Ok(None)
}

/// Returns the timestamp of a record. Of a compressed batch, only the largest timestamp in the header was validated, so no record counts as
/// later. One far in the future would close all windows and expire all state.
fn timestamp(header: &BatchHeader, record: &RecordView<'_>) -> Timestamp {
    let own = header.base_timestamp.plus_ms(record.timestamp_delta());
    match header.attributes.is_log_append_time() {
        true => header.max_timestamp,
        // Some old producers do not set it, and a stored batch can be as they have sent it.
        false if header.max_timestamp < header.base_timestamp => own,
        false => own.min(header.max_timestamp),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::record::encode::HeaderSource;

    fn batch(times: impl IntoIterator<Item = i64>, value: &[u8]) -> Batch {
        let mut batch = BatchBuilder::new().compression(Compression::Zstd, None);
        for time in times {
            batch.append(Timestamp::new(time), None, Some(value), HeaderSource::None).unwrap();
        }
        batch.build().unwrap()
    }

    fn merged(batch: Batch) -> Chunk {
        merge(vec![batch], AbortedProducers::new(Vec::new()), Offset::ZERO..Offset::new(i64::MAX), usize::MAX).unwrap()
    }

    #[test]
    fn no_record_is_later_than_the_header_of_its_batch_says() {
        let forged = rewrite::stamp_create_time(batch([10, i64::MAX / 2, 15], b""), Timestamp::new(20));
        let mut times = Vec::new();
        merged(forged).for_each(|record| times.push(10 + record.timestamp_delta())).unwrap();
        assert_eq!(times, [10, 20, 15]);
    }

    #[test]
    fn a_batch_with_very_many_records_is_read_in_parts() {
        let chunk = merged(batch(std::iter::repeat_n(0, MOST_RECORDS + 1), b""));
        assert_eq!((chunk.offsets.len(), chunk.next.get()), (MOST_RECORDS, MOST_RECORDS as i64));
    }

    #[test]
    fn a_batch_that_a_compacted_topic_accepts_can_be_read() {
        assert_eq!(merged(batch([0], &vec![0; 129 << 20])).offsets.len(), 1);
    }
}
