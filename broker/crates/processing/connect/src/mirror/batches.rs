//! Turns what the source has returned for a partition into the records of Produce requests.

use super::anchor::Anchor;
use super::error::MirrorError;
use bytes::Bytes;
use millrace_client::FetchedPartition;
use millrace_model::batch::MAGIC;
use millrace_model::builder::BatchBuilder;
use millrace_model::legacy::{Converter, LegacyError, LegacyMessage, entry_len, entry_magic};
use millrace_model::record::{NewRecord, RecordError, Records};
use millrace_model::validate::DECOMPRESSED_LIMIT;
use millrace_model::{Batch, Compression, Offset, rewrite};
use millrace_topic_io::chunk;
use std::collections::VecDeque;
use std::error::Error;

/// The largest batch for another cluster, before compression. It is below Kafka's default limit.
const LARGEST_BATCH: usize = 1_000_000;
/// Records that cannot be compressed grow by less than this fraction.
const GROWTH: usize = 64;

/// The records of one request for a partition.
#[derive(Debug, Default)]
pub(super) struct Parcel {
    /// The batches. There are none if the source had only what is not copied.
    pub records: Bytes,
    pub count: u64,
    /// For another cluster, the offset of each record in the source.
    pub offsets: Vec<Offset>,
    /// The offset of the source after them, and the leader epoch of the batch before that.
    pub next: i64,
    pub epoch: Option<i32>,
    /// The last record of the source before `next`, if only that can show that the source has changed.
    pub anchor: Option<Anchor>,
}

fn unreadable(offset: Offset, error: impl Error + Send + Sync + 'static) -> MirrorError {
    MirrorError::Unreadable { offset, source: Box::new(error) }
}

/// The batches of a response.
#[derive(Default)]
pub(super) struct Intact {
    pub batches: Vec<Batch>,
    /// Whether some were messages of the formats v0 and v1.
    has_converted: bool,
}

/// Returns the intact batches of a response up to the first that is not. Fails if that is the first one.
///
/// Messages of the formats v0 and v1 become batches, none of which has messages from both sides of `boundary`.
pub(super) fn intact(data: &FetchedPartition, from: Offset, boundary: Offset) -> Result<Intact, MirrorError> {
    let mut rest = data.records.clone();
    let mut found = Intact::default();
    let mut converter = Converter::new(DECOMPRESSED_LIMIT);
    let mut outcome = Ok(());
    while let (Ok(()), Some(prefix)) = (&outcome, rest.first_chunk()) {
        let is_message = entry_magic(prefix) < MAGIC;
        outcome = match entry_len(prefix) {
            // The last entry of a response may be incomplete.
            Ok(length) if length > rest.len() => break,
            Ok(length) if is_message => {
                found.has_converted = true;
                convert(&rest.split_to(length), &mut converter, boundary, &mut found.batches)
                    .map_err(|it| unreadable(from, it))
            }
            Ok(_) => {
                converter.finish(&mut found.batches).map_err(|error| unreadable(from, error))?;
                let batch = Batch::split_from(&mut rest).and_then(|batch| batch.check_crc().map(|()| batch));
                batch.map(|batch| found.batches.push(batch)).map_err(|error| unreadable(from, error))
            }
            Err(error) => Err(unreadable(from, error)),
        };
    }
    converter.finish(&mut found.batches).map_err(|error| unreadable(from, error))?;
    if found.batches.is_empty() { outcome.map(|()| found) } else { Ok(found) }
}

fn convert(
    mut entry: &[u8],
    converter: &mut Converter,
    boundary: Offset,
    batches: &mut Vec<Batch>,
) -> Result<(), LegacyError> {
    let message = LegacyMessage::split_from(&mut entry)?;
    converter.push(&message, batches)?;
    if message.offset < boundary { converter.finish(batches) } else { Ok(()) }
}

fn epoch_before(batches: &[Batch], next: Offset) -> Option<i32> {
    let last = batches.iter().rev().map(Batch::header).find(|header| header.base_offset < next);
    last.map(|header| header.leader_epoch.get()).filter(|epoch| *epoch >= 0)
}

/// Returns the batches from an offset on that a mirror topic with this end lacks, with their offsets and their codecs.
///
/// Markers and aborted batches leave gaps. If one is at the end, a batch without records takes its last offset, so that both logs end alike.
pub(super) fn with_offsets(
    data: FetchedPartition,
    from: Offset,
    mut end: Offset,
    lacks_id: bool,
) -> Result<Option<Parcel>, MirrorError> {
    let Intact { batches, has_converted } = intact(&data, from, end)?;
    let mut aborted = data.aborted;
    let mut records = Vec::with_capacity(data.records.len());
    let mut count = 0;
    let mut next = from;
    for batch in &batches {
        let header = batch.header();
        next = next.max(header.next_offset());
        let has_records = aborted.admits(batch) && !header.attributes.is_control() && header.records_count > 0;
        if !has_records || header.next_offset() <= end.max(from) {
            continue;
        }
        if header.base_offset < end {
            return Err(MirrorError::OtherBatches(end));
        }
        rewrite::copy_without_producer(batch, &mut records);
        (count, end) = (count + u64::from(header.records_count.unsigned_abs()), header.next_offset());
    }
    // Without a batch, the offset could be within one that follows, unless the log ends there.
    if end < next && (next > from || next == data.high_watermark) {
        records.extend_from_slice(rewrite::placeholder(next.plus(-1))?.bytes());
    }
    let epoch = epoch_before(&batches, next);
    let is_new = next > from || !records.is_empty();
    let anchor = if lacks_id || has_converted { Anchor::last_of(&batches) } else { None };
    Ok(is_new.then(|| Parcel { records: records.into(), count, offsets: Vec::new(), next: next.get(), epoch, anchor }))
}

/// Returns the first records from an offset on as a producer sends them: in batches of a limited size, without gaps.
pub(super) fn as_produced(
    data: FetchedPartition,
    from: Offset,
    most_bytes: usize,
) -> Result<VecDeque<Parcel>, MirrorError> {
    let batches = intact(&data, from, from)?.batches;
    let all = from..Offset::new(i64::MAX);
    let chunk = chunk::merge(batches.clone(), data.aborted, all, usize::MAX)?;
    if chunk.next == from {
        return chunk.unreadable.map_or(Ok(VecDeque::new()), |(error, _)| Err(unreadable(from, error)));
    }
    let parcel = |next: Offset| Parcel { next: next.get(), epoch: epoch_before(&batches, next), ..Parcel::default() };
    let Some(merged) = &chunk.records else { return Ok([parcel(chunk.next)].into()) };
    let most_bytes = LARGEST_BATCH.min(most_bytes - most_bytes / GROWTH);
    let section = merged.records_section();
    let mut records = Records::new(&section, merged.header().records_count).zip(&chunk.offsets).peekable();
    // With a weaker codec than its own, a record could be too large for the copy.
    let is_used = |codec: &Compression| batches.iter().any(|it| it.header().attributes.codec() == codec.id());
    let codecs = [Compression::Zstd, Compression::Gzip, Compression::Lz4, Compression::Snappy];
    let codec = codecs.into_iter().find(is_used).unwrap_or(Compression::None);
    let mut parcels = VecDeque::new();
    while records.peek().is_some() {
        let mut batch = BatchBuilder::new().compression(codec, None);
        let mut offsets = Vec::new();
        while let Some((record, offset)) = records.peek() {
            let record = NewRecord::of(merged.header(), record.as_ref().map_err(RecordError::clone)?);
            if !batch.is_empty() && batch.len() + record.bytes() > most_bytes {
                break;
            }
            record.append_to(&mut batch)?;
            offsets.push(**offset);
            records.next();
        }
        let next = offsets.last().filter(|_| records.peek().is_some()).map_or(chunk.next, |last| last.next());
        let records = batch.build()?.into_bytes();
        parcels.push_back(Parcel { records, count: offsets.len() as u64, offsets, ..parcel(next) });
    }
    Ok(parcels)
}
