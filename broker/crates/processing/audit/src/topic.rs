//! Writes the records of the audit log to its topic, which the first record creates.
//!
//! A batch is tried until all in-sync replicas have it, so a failover can store it twice.

use super::queue::Queue;
use super::{AuditLog, EventKind};
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_client::{Acks, PartitionRef};
use millrace_metadata::{AUDIT_TOPIC, Command, NewPartitions};
use millrace_model::builder::BatchBuilder;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{PartitionId, ProblemSubject, Timestamp, lock};
use millrace_problems::Code;
use millrace_topic_io::{TopicError, TopicIo};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The target of the log lines about the topic. That of this crate, `millrace_audit`, has only the events.
const TARGET: &str = "millrace_topic_io::audit";
const INTERVAL: Duration = Duration::from_millis(250);
/// Writes may fail for this long before that is a problem, because the topic may be new or get another leader.
const PATIENCE: Duration = Duration::from_secs(30);
/// The time that a node that stops gives its last records.
const LAST_WRITE: Duration = Duration::from_secs(3);
const CONFIG: [(&str, &str); 5] = [
    ("cleanup.policy", "delete"),
    ("retention.ms", "7776000000"),
    ("retention.bytes", "268435456"),
    ("segment.bytes", "33554432"),
    ("max.message.bytes", "1048588"),
];

impl AuditLog {
    /// Ends the periods and stores the records, until it is dropped.
    pub fn run(self: Arc<Self>, io: Arc<TopicIo>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if self.settings.is_none() {
                return std::future::pending().await;
            }
            let problem = io.cluster.problems().slot(Code::AuditNotStored, ProblemSubject::node(self.node));
            let (mut succeeded, mut is_reported) = (Instant::now(), false);
            loop {
                sleep(INTERVAL).await;
                self.close_windows(false);
                match self.store(&io).await {
                    Ok(()) => {
                        problem.clear();
                        (succeeded, is_reported) = (Instant::now(), false);
                    }
                    Err(error) if succeeded.elapsed() < PATIENCE => {
                        tracing::debug!(target: TARGET, %error, "audit records wait");
                    }
                    Err(error) => {
                        if !std::mem::replace(&mut is_reported, true) {
                            tracing::warn!(
                                target: TARGET,
                                %error,
                                "the audit topic cannot be written; the events are only in this log"
                            );
                        }
                        let next_step = format!(
                            "fix the listed problems of the topic {AUDIT_TOPIC}. Keep the log output of this \
                             node, because it may be the only record of the audit events"
                        );
                        problem.report(format!("the audit topic {AUDIT_TOPIC} cannot be written: {error}"), next_step);
                    }
                }
            }
        })
    }

    /// Returns when the topic has all records so far.
    pub fn flush<'a>(&'a self, io: &'a TopicIo) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            while self.store(io).await.is_err() {
                sleep(INTERVAL).await;
            }
        })
    }

    /// Records what has only been counted, and tries to store all records, because the node stops.
    pub fn finish<'a>(&'a self, io: &'a TopicIo) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            self.close_windows(true);
            if timeout(io.cluster.stretch(LAST_WRITE), self.flush(io)).await.is_err() {
                tracing::warn!(
                    target: TARGET,
                    "the last events could not be stored in the audit topic; they are only in this log"
                );
            }
        })
    }

    /// Writes until the queues are empty. The kinds take turns, and one whose partition fails does not hold up the others.
    async fn store(&self, io: &TopicIo) -> Result<(), TopicError> {
        let _writing = self.writing.lock().await;
        let (mut kinds, mut outcome) = (std::collections::VecDeque::from(EventKind::ALL), Ok(()));
        while let Some(kind) = kinds.pop_front() {
            let records = lock(&self.queues).get(&kind).map(Queue::batch).unwrap_or_default();
            if records.is_empty() {
                continue;
            }
            match write(io, kind, &records).await {
                Ok(()) => {
                    lock(&self.queues).entry(kind).or_default().stored(records.len(), kind, self.node.get());
                    kinds.push_back(kind);
                }
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }
}

async fn write(io: &TopicIo, kind: EventKind, records: &[(i64, Bytes)]) -> Result<(), TopicError> {
    let mut batch = BatchBuilder::new();
    for (time_ms, value) in records {
        batch.append(Timestamp::new(*time_ms), None, Some(value), HeaderSource::None)?;
    }
    prepare(io, kind).await?;
    let image = io.cluster.image();
    let topic = image.topic(AUDIT_TOPIC).ok_or_else(|| TopicError::Missing(AUDIT_TOPIC.to_owned()))?;
    let partition = PartitionRef::of(topic, PartitionId::new(kind.partition()));
    io.client.append(&partition, &batch.build()?, Acks::ALL).await?;
    Ok(())
}

/// Creates the topic, or adds the partition of a kind if the topic lacks it.
async fn prepare(io: &TopicIo, kind: EventKind) -> Result<(), TopicError> {
    let total = EventKind::ALL.map(EventKind::partition).into_iter().max().unwrap_or(0) + 1;
    let command = match io.cluster.image().topic(AUDIT_TOPIC) {
        Some(topic) if topic.partition(PartitionId::new(kind.partition())).is_some() => return Ok(()),
        Some(topic) => {
            let more = NewPartitions { topic: topic.id, total, assignment: None, seed: io.random.u64() };
            Command::CreatePartitions { topics: vec![more] }
        }
        None => {
            let config = CONFIG.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            Command::CreateTopics { topics: vec![io.new_topic(AUDIT_TOPIC, total, io.internal_factor(), config)] }
        }
    };
    io.cluster.propose(Command::All(vec![command])).await?;
    Ok(())
}
