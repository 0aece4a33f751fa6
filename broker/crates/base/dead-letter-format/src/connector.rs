//! The dead letters of connectors, which have the headers that Kafka Connect adds (KIP-298).

use crate::headers::{CONNECTOR_HEADERS, STAGE_HEADER, TASK_HEADER, TIMESTAMP_HEADER, TRUNCATED_HEADER};
use crate::times::{Timestamps, undelayed};
use millrace_metadata::PluginReference;
use millrace_model::batch::HEADER_LEN;
use millrace_model::record::NewRecord;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Offset, PartitionId};

/// The bytes of the key and of the value that a dead letter keeps if it would be too large.
const KEPT: usize = 1024;

/// Where and why a connector has refused a record.
#[derive(Debug)]
#[expect(missing_docs, reason = "the other fields need no explanation")]
pub struct ErrorContext<'a> {
    pub topic: &'a str,
    /// Where a sink has read the record.
    pub read_from: Option<(PartitionId, Offset)>,
    pub connector: &'a str,
    pub task: Option<u32>,
    /// Kafka Connect's name for the stage.
    pub stage: &'a str,
    pub plugin: &'a PluginReference,
    pub reason: &'a str,
}

impl ErrorContext<'_> {
    /// Calls `write` with the dead letter of a record, for a topic whose batches have at most `most_bytes`.
    pub fn with_dead_letter<T>(
        &self,
        record: NewRecord<'_>,
        (most_bytes, timestamps): (usize, &Timestamps),
        write: impl FnOnce(NewRecord<'_>) -> T,
    ) -> T {
        let [topic, partition, offset, connector, class, message] = CONNECTOR_HEADERS;
        let timestamp = timestamps.for_record(Some(record.timestamp));
        let context = [
            (topic, Some(self.topic.to_owned())),
            (partition, self.read_from.map(|(partition, _)| partition.to_string())),
            (offset, self.read_from.map(|(_, offset)| offset.to_string())),
            (connector, Some(self.connector.to_owned())),
            (TASK_HEADER, self.task.map(|task| task.to_string())),
            (STAGE_HEADER, Some(self.stage.to_owned())),
            (class, Some(self.plugin.to_string())),
            (TIMESTAMP_HEADER, (timestamp != record.timestamp).then(|| record.timestamp.to_string())),
            (message, Some(self.reason.to_owned())),
        ];
        let added = context.iter().filter_map(|(name, text)| Some((name.as_bytes(), Some(text.as_ref()?.as_bytes()))));
        let headers: Vec<_> = record.headers.to_pairs().into_iter().map(undelayed).chain(added.clone()).collect();
        let whole = NewRecord { timestamp, headers: HeaderSource::Pairs(&headers), ..record };
        if HEADER_LEN + whole.bytes() <= most_bytes {
            return write(whole);
        }
        // A record that was refused for its size is also too large for this topic, unless that has a higher limit.
        let size = record.value.map_or(0, <[u8]>::len).to_string();
        let headers: Vec<_> = added.chain([(TRUNCATED_HEADER.as_bytes(), Some(size.as_bytes()))]).collect();
        let [key, value] = [record.key, record.value].map(|part| part.map(|part| part.get(..KEPT).unwrap_or(part)));
        write(NewRecord { timestamp, key, value, headers: HeaderSource::Pairs(&headers) })
    }
}
