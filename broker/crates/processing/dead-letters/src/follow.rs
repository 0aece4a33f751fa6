//! Makes the dead letters of the follow stage. The task writes them in its transaction.

use millrace_dead_letter_format::headers::{ROW_SOURCES_HEADER, SOURCE_HEADER};
use millrace_dead_letter_format::plugin::PluginHeaders;
use millrace_dead_letter_format::times::Header;
use millrace_dead_letter_format::{AttachmentMark, split_mini_batch};
use millrace_metadata::PluginReference;
use millrace_model::builder::BatchBuilder;
use millrace_model::record::encode::HeaderSource;
use millrace_model::record::{NewRecord, Records};
use millrace_model::{Batch, Offset, PartitionId, Timestamp};
use millrace_partition::RecordRejection;
use millrace_topic_io::TopicError;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Where the records come from.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the other fields need no explanation")]
pub struct Origin {
    pub topic: Arc<str>,
    pub partition: PartitionId,
    /// The offset of each record.
    pub offsets: Arc<[Offset]>,
    pub plugin: PluginReference,
    pub mark: AttachmentMark,
    /// The further headers of all dead letters, if the plugin is the step of a query.
    pub of_query: Vec<(&'static str, String)>,
    /// What [`SOURCE_HEADER`] names, by the positions of the records.
    pub sources: BTreeMap<i32, SourceRecord>,
    /// Whether each row of a mini-batch gets a dead letter of its own.
    pub splits_mini_batches: bool,
}

/// A record in a source of a query.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the fields need no explanation")]
pub struct SourceRecord {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
}

impl SourceRecord {
    /// Returns the value of [`SOURCE_HEADER`] for the record that is `distance` offsets after this one.
    fn header(&self, distance: u32) -> String {
        format!("{} {}:{}", self.topic, self.partition, self.offset.saturating_add(distance.into()))
    }
}

impl Origin {
    /// Adds those about a query to the headers of a dead letter. The last header stays the last.
    fn with_query<'a>(&'a self, source: Option<&'a str>, mut headers: Vec<Header<'a>>) -> Vec<Header<'a>> {
        let last = headers.pop();
        let of_query = self.of_query.iter().map(|(name, value)| (*name, value.as_str()));
        let added = of_query.chain(source.map(|source| (SOURCE_HEADER, source)));
        headers.extend(added.map(|(name, value)| (name.as_bytes(), Some(value.as_bytes()))).chain(last));
        headers
    }
}

/// Returns a batch with dead letters that only name their records, because these cannot be read or the dead-letter
/// topic refuses them.
pub fn reference(now: Timestamp, reason: &str, from: &Origin) -> Result<Batch, TopicError> {
    let (mut dead_letters, common) =
        (BatchBuilder::new(), PluginHeaders::new(&from.topic, from.partition, &from.plugin));
    let mark = from.mark.to_string();
    for offset in from.offsets.iter().map(Offset::to_string) {
        let headers = from.with_query(None, common.without_record(&offset, reason, &mark));
        dead_letters.append(now, None, None, HeaderSource::Pairs(&headers))?;
    }
    Ok(dead_letters.build()?)
}

/// Returns the refused records in a batch. `refused` has their positions in `records`, in ascending order.
pub fn collect(
    now: Timestamp,
    records: &Batch,
    refused: &[RecordRejection],
    from: &Origin,
) -> Result<Batch, TopicError> {
    let (header, common) = (records.header(), PluginHeaders::new(&from.topic, from.partition, &from.plugin));
    let mark = from.mark.to_string();
    let mut refused = refused.iter().peekable();
    let mut dead_letters = BatchBuilder::new();
    let section = records.records_section();
    for (at, (record, offset)) in (0..).zip(Records::new(&section, header.records_count).zip(&*from.offsets)) {
        let Some(refusal) = refused.next_if(|refusal| refusal.index == at) else { continue };
        let record = record?;
        let (offset, timestamp) = (offset.to_string(), NewRecord::of(header, &record).timestamp.get().to_string());
        let mut headers = common.at_follow(&record, &offset, &timestamp, &refusal.reason, &mark);

        let row_sources = record.headers().last(ROW_SOURCES_HEADER.as_bytes()).filter(|_| from.splits_mini_batches);
        let rows = row_sources.and_then(|header| split_mini_batch(record.value()?, header.value?));
        let parts = match &rows {
            Some(rows) => {
                headers.retain(|(name, _)| *name != ROW_SOURCES_HEADER.as_bytes());
                rows.iter().map(|row| (row.distance, Some(row.value.as_slice()))).collect()
            }
            None => vec![(0, record.value())],
        };
        for (distance, value) in parts {
            let source = from.sources.get(&at).map(|source| source.header(distance));
            let headers = from.with_query(source.as_deref(), headers.clone());
            dead_letters.append(now, record.key(), value, HeaderSource::Pairs(&headers))?;
        }
    }
    Ok(dead_letters.build()?)
}
