//! The record by which a mirror recognises the log that it has copied.
//!
//! A record is compared, not its batch, because compaction rewrites batches.

use millrace_model::batch::crc;
use millrace_model::record::{RecordView, Records};
use millrace_model::validate::DECOMPRESSED_LIMIT;
use millrace_model::{Batch, rewrite};
use serde::{Deserialize, Serialize};

/// What the source had at an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Anchor {
    pub offset: i64,
    /// The checksum of the record's timestamp, key and value, or `None` if the source had deleted it.
    pub checksum: Option<u32>,
}

impl Anchor {
    /// Returns the last record of these batches.
    pub fn last_of(batches: &[Batch]) -> Option<Self> {
        batches.iter().rev().find_map(|batch| Self::last_upto(batch, i64::MAX))
    }

    /// Returns the last record of a batch whose offset is at most `limit`.
    pub fn last_upto(batch: &Batch, limit: i64) -> Option<Self> {
        let header = batch.header();
        let plain = rewrite::plain_records(batch, DECOMPRESSED_LIMIT).ok()?;
        let offset = |record: &RecordView<'_>| header.base_offset.plus(record.offset_delta().into()).get();
        let records = Records::new(&plain, header.records_count).map_while(Result::ok);
        let record = records.take_while(|record| offset(record) <= limit).last()?;
        let timestamp = match header.attributes.is_log_append_time() {
            true => header.max_timestamp,
            false => header.base_timestamp.plus_ms(record.timestamp_delta()),
        };
        let [key, value] = [record.key(), record.value()].map(|bytes| bytes.map_or(-1, |bytes| crc(bytes).into()));
        let checksum = crc([timestamp.get(), key, value].map(i64::to_be_bytes).as_flattened());
        Some(Self { offset: offset(&record), checksum: Some(checksum) })
    }
}
