//! The log lines of one topic's plugins, or of one connector. The topic that stores them has those of all, so only administrators read it.

use crate::ControlError;
use futures::future::BoxFuture;
use millrace_api::{LogsAnswer, LogsQuery};
use millrace_client::{OffsetSpec, Retry};
use millrace_metadata::PLUGIN_LOGS;
use millrace_model::{Offset, PartitionId};
use millrace_topic_io::{TopicError, TopicIo};
use std::collections::VecDeque;
use std::time::Duration;

/// The most lines of a response.
const MOST: usize = 10_000;
/// The first line creates the topic of the logs, whose leader then needs a moment to open it.
const WHILE_OPENING: Retry<TopicError> = Retry::within(Duration::from_secs(3));

/// Returns the last lines that a topic or a connector has logged. The caller must be authorized.
pub fn read_log<'a>(
    io: &'a TopicIo,
    subject: &'a str,
    query: LogsQuery,
) -> BoxFuture<'a, Result<LogsAnswer, ControlError>> {
    Box::pin(async move { WHILE_OPENING.run(|| read(io, subject, query)).await.map_err(ControlError::unavailable) })
}

async fn read(io: &TopicIo, subject: &str, LogsQuery { from, last }: LogsQuery) -> Result<LogsAnswer, TopicError> {
    let (image, partition) = (io.cluster.image(), PartitionId::new(0));
    let Some(logs) = image.topic(PLUGIN_LOGS) else { return Ok(LogsAnswer::default()) };
    let mut next = io.client.offset(logs, partition, OffsetSpec::LogStart).await?.max(Offset::new(from));
    let (end, mut lines) = (io.client.offset(logs, partition, OffsetSpec::LastStable).await?, VecDeque::new());
    while next < end {
        let chunk = io.read(logs, partition, next..end).await?;
        let own = chunk.owned_records()?.into_iter().filter(|(_, it)| it.key.as_deref() == Some(subject.as_bytes()));
        lines.extend(own.filter_map(|(_, record)| record.value));
        lines.drain(..lines.len().saturating_sub(last.unwrap_or(MOST).min(MOST)));
        next = chunk.next;
    }
    let lines = lines.iter().filter_map(|line| serde_json::from_slice(line).ok()).collect();
    Ok(LogsAnswer { lines, next: end.get() })
}
