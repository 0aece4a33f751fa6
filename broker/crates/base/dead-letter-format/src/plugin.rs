//! The dead letters of plugins.

use crate::headers::{ATTACHMENT_HEADER, BATCH_HEADER, OMITTED_HEADER, PLUGIN_HEADERS, TIMESTAMP_HEADER};
use crate::times::{Header, undelayed};
use millrace_metadata::PluginReference;
use millrace_model::PartitionId;
use millrace_model::record::RecordView;

/// The offset in the dead letter of a record that was never stored.
const NO_OFFSET: &str = "-1";

/// Makes the headers for the dead letters of one plugin and one partition. Numbers and marks are given as text.
#[derive(Debug)]
pub struct PluginHeaders([String; 4]);

impl PluginHeaders {
    /// Formats the values that all these dead letters have in common.
    pub fn new(topic: &str, partition: PartitionId, plugin: &PluginReference) -> Self {
        Self([topic.to_owned(), partition.to_string(), plugin.to_string(), plugin.hash.to_string()])
    }

    /// Returns the headers of a record, followed by those of the produce stage.
    pub fn at_produce<'a>(
        &'a self,
        record: &RecordView<'a>,
        timestamp: &'a str,
        reason: &'a str,
        mark: &'a str,
    ) -> Vec<Header<'a>> {
        self.after_own(record, [NO_OFFSET, timestamp, reason], header((BATCH_HEADER, mark)))
    }

    /// Returns the headers of a record, followed by those of the follow stage.
    pub fn at_follow<'a>(
        &'a self,
        record: &RecordView<'a>,
        offset: &'a str,
        timestamp: &'a str,
        reason: &'a str,
        mark: &'a str,
    ) -> Vec<Header<'a>> {
        self.after_own(record, [offset, timestamp, reason], header((ATTACHMENT_HEADER, mark)))
    }

    /// Returns the headers of a dead letter of the follow stage that only names its record.
    pub fn without_record<'a>(&'a self, offset: &'a str, reason: &'a str, mark: &'a str) -> Vec<Header<'a>> {
        self.added(offset, reason).chain([(ATTACHMENT_HEADER, mark), (OMITTED_HEADER, "true")].map(header)).collect()
    }

    /// Returns [`PLUGIN_HEADERS`] with their values.
    fn added<'a>(&'a self, offset: &'a str, reason: &'a str) -> impl Iterator<Item = Header<'a>> {
        let [topic, partition, plugin, component] = self.0.each_ref().map(String::as_str);
        PLUGIN_HEADERS.into_iter().zip([topic, partition, offset, plugin, component, reason]).map(header)
    }

    /// The reason stays the last header, so the timestamp and the mark precede it.
    fn after_own<'a>(
        &'a self,
        record: &RecordView<'a>,
        [offset, timestamp, reason]: [&'a str; 3],
        mark: Header<'a>,
    ) -> Vec<Header<'a>> {
        let own = record.headers().iter().map(|header| undelayed((header.key, header.value)));
        let mut all: Vec<_> = own.chain(self.added(offset, reason)).collect();
        all.insert(all.len() - 1, header((TIMESTAMP_HEADER, timestamp)));
        all.insert(all.len() - 1, mark);
        all
    }
}

fn header<'a>((name, value): (&'a str, &'a str)) -> Header<'a> {
    (name.as_bytes(), Some(value.as_bytes()))
}
