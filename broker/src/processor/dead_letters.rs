//! Records for the dead-letter topic: the records as they were, with headers that say where they come from and why they are there.

use super::error::FollowError;
use crate::partition::RecordRejection;
use millrace_metadata::PluginReference;
use millrace_model::builder::BatchBuilder;
use millrace_model::record::Records;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Batch, Offset, PartitionId, Timestamp};
use std::sync::Arc;

/// The headers that are appended to a dead letter, in this order.
pub const DEAD_LETTER_HEADERS: [&str; 6] = [
    "millrace.topic",
    "millrace.partition",
    "millrace.offset",
    "millrace.plugin",
    "millrace.component",
    "millrace.reason",
];

/// The last header of a dead letter without the key, value and headers of its record, which is only in its own topic.
pub const OMITTED_HEADER: &str = "millrace.omitted";

/// Where the records come from.
#[derive(Clone, Debug)]
pub(super) struct Origin {
    pub topic: Arc<str>,
    pub partition: PartitionId,
    /// The offset of each record.
    pub offsets: Arc<[Offset]>,
    pub plugin: PluginReference,
}

impl Origin {
    /// Returns the values of the headers that all letters have in common.
    fn common(&self) -> [String; 4] {
        [self.topic.to_string(), self.partition.to_string(), self.plugin.to_string(), self.plugin.hash.to_string()]
    }
}

/// Returns [`DEAD_LETTER_HEADERS`] with their values.
fn headers<'a>(
    [topic, partition, plugin, component]: &'a [String; 4],
    offset: &'a str,
    reason: &'a str,
) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> {
    let values = [topic, partition, offset, plugin, component, reason];
    DEAD_LETTER_HEADERS.iter().zip(values).map(|(name, value)| (name.as_bytes(), Some(value.as_bytes())))
}

/// Returns a batch with letters that only name their records, because these cannot be read or the dead-letter topic refuses them.
pub(super) fn reference(now: Timestamp, reason: &str, from: &Origin) -> Result<Batch, FollowError> {
    let (mut letters, common) = (BatchBuilder::new(), from.common());
    for offset in from.offsets.iter().map(Offset::to_string) {
        let headers: Vec<_> =
            headers(&common, &offset, reason).chain([(OMITTED_HEADER.as_bytes(), Some(&b"true"[..]))]).collect();
        letters.append(now, None, None, HeaderSource::Pairs(&headers)).map_err(FollowError::new)?;
    }
    letters.build().map_err(FollowError::new)
}

/// Returns the refused records in a batch. `refused` has their positions in `records`, in ascending order.
pub(super) fn collect(records: &Batch, refused: &[RecordRejection], from: &Origin) -> Result<Batch, FollowError> {
    let (header, common) = (records.header(), from.common());
    let mut refused = refused.iter().peekable();
    let mut letters = BatchBuilder::new();
    let section = records.records_section();
    for (at, (record, offset)) in (0..).zip(Records::new(&section, header.records_count).zip(&*from.offsets)) {
        let Some(refusal) = refused.next_if(|refusal| refusal.index == at) else { continue };
        let record = record.map_err(FollowError::new)?;
        let (own, offset) = (record.headers(), offset.to_string());
        let headers: Vec<_> = own
            .iter()
            .map(|header| (header.key, header.value))
            .chain(headers(&common, &offset, &refusal.reason))
            .collect();
        let timestamp = header.base_timestamp.plus_ms(record.timestamp_delta());
        let appended = letters.append(timestamp, record.key(), record.value(), HeaderSource::Pairs(&headers));
        appended.map_err(FollowError::new)?;
    }
    letters.build().map_err(FollowError::new)
}
