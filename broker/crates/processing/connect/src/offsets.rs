//! The offsets of sources, in the compacted topic `__connector_offsets`.
//!
//! Keys and values are those of Kafka Connect's offsets topic: `["NAME", PARTITION]` and `OFFSET`, as JSON. All offsets of a connector are in
//! one partition, which its name determines.

use crate::error::TaskError;
use crate::retry::retries;
use crate::topics;
use millrace_client::OffsetSpec;
use millrace_connector_config::TopicCreation;
use millrace_metadata::CONNECTOR_OFFSETS;
use millrace_model::record::NewRecord;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Compression, Offset, PartitionId, partition_of_key};
use millrace_plugin_host::RoutePartition;
use millrace_plugin_host::connector::{Failure, SourceOffset};
use millrace_plugin_types::ForeignJson;
use millrace_topic_io::TopicIo;
use millrace_topic_io::output::{Batches, Output, OutputBatch};
use serde_json::Value;
use std::collections::BTreeMap;

/// The number of partitions that a new topic gets. A task reads the whole partition of its connector when it starts.
const PARTITIONS: i32 = 8;
/// Small segments keep the part that is not compacted small.
const CONFIG: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("segment.bytes", "1048576"),
    ("max.message.bytes", "524288"),
    ("delete.retention.ms", "3600000"),
];
/// Maximum number of bytes of one source partition with its offset.
const MAX_OF_ONE: usize = 256 << 10;
/// Maximum number of bytes of all offsets of a connector.
const MAX_OF_ALL: usize = 8 << 20;

/// New offsets by source partition, both as JSON with sorted keys. `None` deletes an offset.
pub(crate) type Changes = BTreeMap<String, Option<String>>;

/// Adds an offset that a guest has returned.
pub(crate) fn add(changes: &mut Changes, SourceOffset { partition, offset }: &SourceOffset) -> Result<(), Failure> {
    if partition.len() + offset.as_ref().map_or(0, String::len) > MAX_OF_ONE {
        return Err(Failure::fatal(format!("an offset of the source has more than {MAX_OF_ONE} bytes")));
    }
    let sorted = |text: &String| match serde_json::from_str(text) {
        Ok(object @ ForeignJson::Object(_)) => serde_json::to_string(&object).map_err(Failure::fatal),
        _ => Err(Failure::fatal("a partition or an offset of the source is not a JSON object")),
    };
    changes.insert(sorted(partition)?, offset.as_ref().map(sorted).transpose()?);
    Ok(())
}

fn size(partition: &str, offset: Option<&String>) -> usize {
    offset.map_or(0, |offset| 64 + partition.len() + offset.len())
}

/// The saved offsets of one source.
#[derive(Debug)]
pub(crate) struct SavedOffsets {
    /// The beginning of its keys.
    prefix: String,
    output: Output,
    partition: PartitionId,
    /// The offsets by source partition.
    pub entries: BTreeMap<String, String>,
    /// Their size.
    bytes: usize,
}

impl SavedOffsets {
    /// Reads all offsets that were committed before this call.
    pub async fn read(io: &TopicIo, name: &str) -> Result<Self, Failure> {
        let factor = Some(io.internal_factor());
        let config = CONFIG.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let creation = TopicCreation { is_set: true, partitions: Some(PARTITIONS), factor, config };
        let output = topics::output(io, CONNECTOR_OFFSETS, &creation).await?;
        let partition = PartitionId::new(partition_of_key(name.as_bytes(), output.partitions));
        let mut saved =
            Self { prefix: format!("[{},", Value::from(name)), output, partition, entries: BTreeMap::new(), bytes: 0 };
        let mut retries = retries();
        let mut range = None;
        while let Err(error) = saved.catch_up(io, &mut range).await {
            if matches!(&error, TaskError::Topic(error) if error.is_permanent()) {
                let reason = format!("its offsets in {CONNECTOR_OFFSETS}-{partition} cannot be read: {error}");
                return Err(Failure::retriable(reason));
            }
            retries.after(error).await?;
        }
        Ok(saved)
    }

    /// Reads up to the high watermark of the first call. Fails while a transaction before that is open, which takes milliseconds.
    async fn catch_up(&mut self, io: &TopicIo, range: &mut Option<(Offset, Offset)>) -> Result<(), TaskError> {
        let image = io.cluster.image();
        let topic = image.topic_by_id(self.output.topic).ok_or(TaskError::OffsetsDeleted)?;
        let (next, end) = match range {
            Some(range) => range,
            None => {
                let start = io.client.offset(topic, self.partition, OffsetSpec::LogStart).await?;
                range.insert((start, io.client.offset(topic, self.partition, OffsetSpec::HighWatermark).await?))
            }
        };
        while next < end {
            let chunk = io.read(topic, self.partition, *next..*end).await?;
            chunk.for_each(|record| {
                let key = record.key().and_then(|key| key.strip_prefix(self.prefix.as_bytes())?.strip_suffix(b"]"));
                let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
                key.into_iter().for_each(|key| self.set(text(key), record.value().map(text)));
            })?;
            *next = chunk.next;
        }
        Ok(())
    }

    pub fn set(&mut self, partition: String, offset: Option<String>) {
        self.bytes = self.bytes + size(&partition, offset.as_ref()) - size(&partition, self.entries.get(&partition));
        match offset {
            Some(offset) => drop(self.entries.insert(partition, offset)),
            None => drop(self.entries.remove(&partition)),
        }
    }

    /// Returns the batches that store changes.
    pub fn batches(&self, io: &TopicIo, changes: &Changes) -> Result<Vec<OutputBatch>, Failure> {
        let changed = |all, (key, offset): (&String, &Option<String>)| {
            all + size(key, offset.as_ref()) - size(key, self.entries.get(key))
        };
        if changes.iter().fold(self.bytes, changed) > MAX_OF_ALL {
            return Err(Failure::fatal(format!("the offsets of the source have more than {MAX_OF_ALL} bytes")));
        }
        let mut batches = Batches::new(Compression::None);
        let timestamp = io.clock.now();
        for (partition, offset) in changes {
            let key = format!("{}{partition}]", self.prefix);
            let value = offset.as_ref().map(String::as_bytes);
            let record = NewRecord { timestamp, key: Some(key.as_bytes()), value, headers: HeaderSource::None };
            batches.append(&self.output, (self.partition, RoutePartition::Same), record, 0)?;
        }
        Ok(batches.close()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_of_an_offset_are_sorted_and_nothing_else_changes() {
        let private = r#"{"$serde_json::private::RawValue":"{}"}"#;
        let partition = r#"{"b": [1.5, -2, null, {"y": true, "x": "\n"}], "a": 18446744073709551615}"#;
        let mut changes = Changes::new();
        add(&mut changes, &SourceOffset { partition: partition.to_owned(), offset: Some(private.to_owned()) }).unwrap();
        let sorted = serde_json::from_str::<Value>(partition).unwrap().to_string();
        assert_eq!(changes, [(sorted, Some(private.to_owned()))].into());
    }
}
