//! Reads dead letters: the record as it was, and where it has failed.

use crate::headers::{
    ATTACHMENT_HEADER, BATCH_HEADER, CONNECTOR_HEADERS, LAYOUT_HEADER, OMITTED_HEADER, PLUGIN_HEADERS, QUEUE_HEADERS,
    STAGE_HEADER, TIMESTAMP_HEADER, TOPIC_ID_HEADER, TRUNCATED_HEADER,
};
use crate::marks::{AttachmentMark, BatchMark};
use crate::times::{last_first_header, restore_delivery_time};
use millrace_model::record::OwnedRecord;
use millrace_model::{Offset, PartitionId, Timestamp};

/// Who has failed on the record of a dead letter.
#[derive(Debug)]
#[expect(missing_docs, reason = "the fields need no explanation")]
pub enum Sender {
    /// A plugin at the produce stage. A stored dead letter can lack the mark.
    Produce(Option<BatchMark>),
    /// A plugin at the follow stage, with the name and the hash of its component. A stored dead letter can lack the
    /// mark.
    Follow { mark: Option<AttachmentMark>, plugin: String, component: String },
    /// The sink with this name, or one of its transforms.
    Sink(String),
    /// The source with this name, or one of its transforms. It is unread if the source itself could not make a record
    /// of it.
    Source { connector: String, is_unread: bool },
    /// A share group. Kafka's dead letters do not have the id of the topic.
    Queue { group: String, topic_id: Option<String> },
}

/// A dead letter.
#[derive(Debug)]
#[expect(missing_docs, reason = "the other fields need no explanation")]
pub struct DeadLetter {
    /// The record without the headers of the dead letter.
    pub record: OwnedRecord,
    /// False if the dead letter has only a part of the record, or none.
    pub is_whole: bool,
    /// The time of the dead letter itself.
    pub written: Timestamp,
    pub topic: String,
    pub partition: PartitionId,
    /// The offset of the record in its topic, or -1 if it was never stored.
    pub offset: Offset,
    pub sender: Sender,
    /// The plugin that has failed as `name@version`, unless it is the dead letter of a connector or a share group.
    pub plugin: String,
    /// Why the record has failed.
    pub reason: String,
    /// The value of [`LAYOUT_HEADER`], if the record is a row of a query.
    pub layout: Option<String>,
}

impl DeadLetter {
    /// Returns `None` if the record is no dead letter. If its record was a dead letter itself, the last headers count.
    pub fn read(mut record: OwnedRecord) -> Option<Self> {
        let [first, partition, offset, plugin, component, reason] = PLUGIN_HEADERS;
        let added = record.headers.split_off(last_first_header(&record.headers)?);
        let text = |name: &str| str::from_utf8(added.iter().find(|(key, _)| key == name.as_bytes())?.1.as_ref()?).ok();
        let written = record.timestamp;
        record.timestamp = text(TIMESTAMP_HEADER).and_then(|time| time.parse().ok()).map_or(written, Timestamp::new);
        let layout = text(LAYOUT_HEADER).map(str::to_owned);
        let reasons = [reason, CONNECTOR_HEADERS[5], QUEUE_HEADERS[5]];
        let reason = reasons.into_iter().find_map(text).unwrap_or_default().to_owned();
        let plugin = text(plugin).unwrap_or_default().to_owned();
        let mut is_whole = text(OMITTED_HEADER).is_none();
        let (topic, (partition, offset), sender) = match (QUEUE_HEADERS.map(text), text(first)) {
            ([Some(topic), Some(partition), Some(offset), Some(group), ..], _) => {
                let topic_id = text(TOPIC_ID_HEADER).map(str::to_owned);
                is_whole &= topic_id.is_some();
                (topic, partition_and_offset(partition, offset)?, Sender::Queue { group: group.to_owned(), topic_id })
            }
            (_, Some(topic)) => {
                let (partition, offset) = partition_and_offset(text(partition)?, text(offset)?)?;
                let sender = if offset < Offset::ZERO {
                    Sender::Produce(text(BATCH_HEADER).and_then(BatchMark::parse))
                } else {
                    Sender::Follow {
                        mark: text(ATTACHMENT_HEADER).and_then(AttachmentMark::parse),
                        plugin: plugin.split('@').next().unwrap_or_default().to_owned(),
                        component: text(component).unwrap_or_default().to_owned(),
                    }
                };
                (topic, (partition, offset), sender)
            }
            (_, None) => {
                let [topic, partition, offset, connector, ..] = CONNECTOR_HEADERS.map(text);
                let connector = connector?.to_owned();
                is_whole = text(TRUNCATED_HEADER).is_none();
                if let Some((partition, offset)) = partition.zip(offset) {
                    (topic?, partition_and_offset(partition, offset)?, Sender::Sink(connector))
                } else {
                    let is_unread = text(STAGE_HEADER)? == "TASK_POLL";
                    (topic?, (PartitionId::new(0), Offset::new(-1)), Sender::Source { connector, is_unread })
                }
            }
        };
        // The time of a share group's record has passed or is invalid, so only other records get theirs back.
        if !matches!(sender, Sender::Queue { .. }) {
            restore_delivery_time(&mut record.headers, Vec::from);
        }
        let topic = topic.to_owned();
        Some(Self { record, is_whole, written, topic, partition, offset, sender, plugin, reason, layout })
    }
}

fn partition_and_offset(partition: &str, offset: &str) -> Option<(PartitionId, Offset)> {
    match (partition.parse(), offset.parse()) {
        (Ok(partition @ 0..), Ok(offset @ -1..)) if offset < i64::MAX => {
            Some((PartitionId::new(partition), Offset::new(offset)))
        }
        _ => None,
    }
}
