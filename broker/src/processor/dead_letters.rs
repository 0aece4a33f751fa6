//! Records for the dead-letter topic: the records as they were, with headers that say where they come from and why they are there.

use super::error::FollowError;
use crate::partition::RecordRejection;
use millrace_metadata::PluginReference;
use millrace_model::builder::BatchBuilder;
use millrace_model::record::Records;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Batch, Offset, PartitionId};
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

/// Where the records come from.
#[derive(Clone, Debug)]
pub(super) struct Origin {
    pub topic: Arc<str>,
    pub partition: PartitionId,
    /// The offset of each record.
    pub offsets: Arc<[Offset]>,
    pub plugin: PluginReference,
}

/// Returns the refused records in a batch. `refused` has their positions in `records`, in ascending order.
pub(super) fn collect(records: &Batch, refused: &[RecordRejection], from: &Origin) -> Result<Batch, FollowError> {
    let (plugin, component) = (from.plugin.to_string(), from.plugin.hash.to_string());
    let partition = from.partition.to_string();
    let header = records.header();
    let mut refused = refused.iter().peekable();
    let mut letters = BatchBuilder::new();
    let section = records.records_section();
    for (at, (record, offset)) in (0..).zip(Records::new(&section, header.records_count).zip(&*from.offsets)) {
        let Some(refusal) = refused.next_if(|refusal| refusal.index == at) else { continue };
        let record = record.map_err(FollowError::new)?;
        let offset = offset.to_string();
        let origin =
            DEAD_LETTER_HEADERS.iter().zip([&*from.topic, &partition, &offset, &plugin, &component, &refusal.reason]);
        let headers = record.headers();
        let headers = headers.iter().map(|header| (header.key, header.value));
        let headers = headers.chain(origin.map(|(name, value)| (name.as_bytes(), Some(value.as_bytes()))));
        let headers: Vec<_> = headers.collect();
        let timestamp = header.base_timestamp.plus_ms(record.timestamp_delta());
        let appended = letters.append(timestamp, record.key(), record.value(), HeaderSource::Pairs(&headers));
        appended.map_err(FollowError::new)?;
    }
    letters.build().map_err(FollowError::new)
}
