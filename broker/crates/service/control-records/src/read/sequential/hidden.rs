//! Gives a query that reads all versions of a view's rows a tombstone for each record that the view leaves out.
//!
//! A query passes the tombstone of a table to none of its expressions, so it cannot show the key.

use millrace_client::FetchedPartition;
use millrace_metadata::Topic;
use millrace_model::builder::{BatchBuilder, Section};
use millrace_model::record::Records;
use millrace_model::record::encode::RecordParts;
use millrace_model::{Batch, BatchHeader, Compression, Offset, PartitionId};
use millrace_topic_io::chunk::{self, Chunk};
use millrace_topic_io::{TopicError, TopicIo, hidden};
use std::ops::Range;

/// Returns the first fetched records within a range as one batch, with those tombstones. A first batch that cannot be
/// read is returned as it is, so that it becomes a fault.
pub(super) async fn with_deletions(
    io: &TopicIo,
    (source, partition): (&Topic, PartitionId),
    unread: Range<Offset>,
    fetched: FetchedPartition,
) -> Result<Option<Batch>, TopicError> {
    let from = unread.start;
    // The offsets within a batch have 31 bits.
    let range = from..unread.end.min(from.plus(i32::MAX.into()));
    let (batches, aborted) = fetched.into_batches();
    let first = batches.first().cloned();
    let shown = io.compute(move || chunk::merge(batches, aborted, range, usize::MAX)).await??;
    if shown.next <= from {
        return Ok(first);
    }
    let all = hidden::with_deletions(io, (source, partition), from, shown).await?;
    io.compute(move || at_their_offsets(from, all)).await?.map(Some)
}

/// Returns a batch that covers the offsets of a chunk, which begin at `from`.
fn at_their_offsets(from: Offset, chunk: Chunk) -> Result<Batch, TopicError> {
    let delta = |offset: Offset| i32::try_from(offset.since(from)).unwrap_or(i32::MAX);
    let numbered = chunk.records.map_or_else(|| BatchBuilder::new().build(), Ok)?;
    let (records, mut section) = (numbered.records_section(), Section::default());
    for (record, &offset) in Records::new(&records, numbered.header().records_count).zip(&chunk.offsets) {
        let record = record?;
        section.push(&RecordParts {
            offset_delta: delta(offset),
            timestamp_delta: record.timestamp_delta(),
            key: record.key(),
            value: record.value(),
            headers: record.headers().into(),
        })?;
    }
    let header = BatchHeader { base_offset: from, last_offset_delta: delta(chunk.next) - 1, ..*numbered.header() };
    Ok(section.seal(header, Compression::None, None)?)
}
