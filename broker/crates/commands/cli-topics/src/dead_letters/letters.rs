//! Reads dead letters, and the records from which they were made.
//!
//! The offsets of the consumer group `millrace-redrive/TOPIC` say which ones were sent back.

use clap::Args;
use futures::future::LocalBoxFuture;
use millrace_cli_base::client::KafkaConnection;
use millrace_cli_base::error::CliError;
use millrace_cli_base::kafka::{Kafka, Record};
use millrace_dead_letter_format::Progress;
use millrace_dead_letter_format::headers::{OMITTED_HEADER, PLUGIN_HEADERS, TIMESTAMP_HEADER};
use millrace_dead_letter_format::times::restore_delivery_time;
use millrace_metadata::redrive_group;
use millrace_model::{IntoOrdered as _, Offset, Timestamp};
use std::collections::BTreeMap;
use std::ops::Range;

/// A dead-letter topic.
#[derive(Clone, Debug, Args)]
pub struct DeadLetterTopic {
    /// The dead-letter topic
    pub topic: String,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

impl DeadLetterTopic {
    /// Returns the offsets from the first one that was not sent back, and the progress, which may have passed later ones.
    /// They end where the partitions end now, so a record that fails again is not sent in circles.
    pub(super) async fn waiting(
        &self,
        kafka: &mut Kafka,
    ) -> Result<BTreeMap<i32, (Range<Offset>, Progress)>, CliError> {
        let ranges = kafka.ranges(&self.topic, None).await?;
        let committed = kafka.committed_with_metadata(&redrive_group(&self.topic)).await?;
        let with_progress = |(partition, range): (i32, Range<Offset>)| {
            let stored = committed.get(&(self.topic.clone(), partition));
            let progress =
                stored.map_or_else(Progress::default, |(offset, metadata)| Progress::parse(*offset, metadata));
            (partition, (range.start.max(progress.offset())..range.end, progress))
        };
        Ok(ranges.into_iter().map(with_progress).into_map())
    }
}

/// A text that does not name a record.
#[derive(Debug, thiserror::Error)]
#[error("write PARTITION:OFFSET, such as 0:17")]
pub struct NotPartitionAndOffset;

/// Parses `PARTITION:OFFSET`.
pub fn partition_and_offset(text: &str) -> Result<(i32, Offset), NotPartitionAndOffset> {
    match text.split_once(':').map(|(partition, offset)| (partition.parse(), offset.parse())) {
        Some((Ok(partition @ 0..), Ok(offset @ 0..))) => Ok((partition, Offset::new(offset))),
        _ => Err(NotPartitionAndOffset),
    }
}

/// Returns the record at an offset of a partition.
pub fn record_at<'a>(
    kafka: &'a mut Kafka,
    topic: &'a str,
    (partition, offset): (i32, Offset),
) -> LocalBoxFuture<'a, Result<Record, CliError>> {
    Box::pin(async move {
        let mut found = None;
        if kafka.ranges(topic, Some(partition)).await?.values().any(|range| range.contains(&offset)) {
            kafka.read(topic, partition, offset..offset.next(), &mut |record| found = Some(record)).await?;
        }
        found.ok_or_else(|| CliError::not_found(format!("{topic} has no committed record at {partition}:{offset}")))
    })
}

/// Returns the topic from which a dead letter came, and the record as it was there.
pub fn original<'a>(
    kafka: &'a mut Kafka,
    dead_letter: &'a Record,
) -> LocalBoxFuture<'a, Result<(String, Record), CliError>> {
    Box::pin(async move {
        let [topic, partition, offset, ..] = PLUGIN_HEADERS.map(|name| dead_letter.header(name).unwrap_or_default());
        // A record that was refused at the produce stage has the offset -1.
        let (Ok(partition @ 0..), Ok(offset @ -1..), false) = (partition.parse(), offset.parse(), topic.is_empty())
        else {
            return Err(CliError::new("it is not a dead letter: no headers name its topic, partition and offset"));
        };
        let at = (partition, Offset::new(offset));
        if dead_letter.headers.last().is_some_and(|(name, _)| name == OMITTED_HEADER) {
            return Ok((topic.to_owned(), record_at(kafka, topic, at).await?));
        }
        let mut record = Record { partition: at.0, offset: at.1, ..dead_letter.clone() };
        let own = dead_letter.headers.iter().rposition(|(name, _)| name == PLUGIN_HEADERS[0]).unwrap_or(0);
        let time = record.headers.split_off(own).into_iter().find(|(name, _)| name == TIMESTAMP_HEADER);
        restore_delivery_time(&mut record.headers, str::to_owned);
        let time = time.and_then(|(_, value)| String::from_utf8(value?).ok()?.parse().ok());
        record.timestamp = time.map_or(dead_letter.timestamp, Timestamp::new);
        Ok((topic.to_owned(), record))
    })
}
