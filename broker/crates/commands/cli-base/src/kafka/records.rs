//! Reads the records in fetched batches.

use millrace_model::codec::{Compression, decompress};
use millrace_model::record::Records;
use millrace_model::{Batch, Offset, Timestamp};

/// The most bytes in a fetch response, unless its first batch is larger.
pub(super) const MAX_BYTES: i32 = 16 << 20;
/// The most decompressed bytes of a batch.
const LARGEST_BATCH: usize = 256 << 20;

/// A fetched record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: Offset,
    /// Its timestamp.
    pub timestamp: Timestamp,
    /// Its key.
    pub key: Option<Vec<u8>>,
    /// Its value.
    pub value: Option<Vec<u8>>,
    /// Its headers, in their order.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

impl Record {
    /// Returns the last header with this name, if it is a text.
    pub fn header(&self, name: &str) -> Option<&str> {
        let (_, value) = self.headers.iter().rfind(|(key, _)| key == name)?;
        str::from_utf8(value.as_deref()?).ok()
    }
}

/// Appends the records of a batch to `out`, except those before `from`.
pub(super) fn read(batch: &Batch, partition: i32, from: Offset, out: &mut Vec<Record>) -> Result<(), String> {
    let header = batch.header();
    batch.check_crc().map_err(|error| error.to_string())?;
    if header.attributes.is_control() {
        return Ok(());
    }
    let codec = Compression::of(header.attributes).map_err(|error| error.to_string())?;
    let mut plain = Vec::new();
    decompress(codec, &batch.records_section(), LARGEST_BATCH, &mut plain).map_err(|error| error.to_string())?;
    for record in Records::new(&plain, header.records_count) {
        let record = record.map_err(|error| error.to_string())?;
        let offset = header.base_offset.plus(record.offset_delta().into());
        if offset < from {
            continue;
        }
        let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
        let header_pair = |header: millrace_model::record::HeaderView<'_>| {
            (String::from_utf8_lossy(header.key).into_owned(), owned(header.value))
        };
        let timestamp = if header.attributes.is_log_append_time() {
            header.max_timestamp
        } else {
            header.base_timestamp.plus_ms(record.timestamp_delta())
        };
        out.push(Record {
            partition,
            offset,
            timestamp,
            key: owned(record.key()),
            value: owned(record.value()),
            headers: record.headers().iter().map(header_pair).collect(),
        });
    }
    Ok(())
}
