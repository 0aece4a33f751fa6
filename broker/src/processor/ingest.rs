//! Appends records that arrive over HTTP. They are one batch with `acks=all`, so they pass the topic's plugins, and all are stored or none.

use super::error::FollowError;
use super::producer::{addressed, refusal};
use super::{Parts, Processor};
use crate::partition::RecordRejection;
use bytes::Bytes;
use millrace_model::builder::BatchBuilder;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Batch, Offset, PartitionId, TopicPartition, partition_of_key};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::ProduceRequest;
use std::time::Duration;

/// How long a broker waits for the in-sync replicas.
const TIMEOUT_MS: i32 = 8_000;
/// The most bytes of all copies of the key.
const KEY_BYTES: usize = 8 << 20;
/// The number of attempts, and the pause between two, while a partition gets another leader.
const ATTEMPTS: (usize, Duration) = (30, Duration::from_millis(100));

/// The reason why records were not acknowledged.
#[derive(Debug)]
pub enum IngestError {
    /// There is no such topic or partition, or nothing can be written to it.
    NotFound(String),
    /// The topic refuses them for this reason, because of these records.
    Refused(String, Vec<RecordRejection>),
    /// They cannot be stored now. They may be stored nevertheless.
    Unavailable(String),
}

impl From<FollowError> for IngestError {
    fn from(error: FollowError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl Processor {
    /// Appends values with a common key to one partition. Returns the partition and the offset of the first.
    ///
    /// # Errors
    /// Fails unless all in-sync replicas have the records.
    pub async fn ingest(
        &self,
        topic: &str,
        partition: Option<i32>,
        key: Option<&[u8]>,
        values: &[Bytes],
    ) -> Result<(PartitionId, Offset), IngestError> {
        let (parts, image) = (&*self.parts, self.parts.cluster.image());
        let found = image.topic(topic).filter(|it| it.view_of.is_none() && !it.name.starts_with("__"));
        let topic = found
            .ok_or_else(|| IngestError::NotFound(format!("there is no topic {topic:.250} that accepts records")))?;
        let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let chosen =
            partition.unwrap_or_else(|| partition_of_key(key.unwrap_or(&parts.random.u64().to_le_bytes()), partitions));
        let at = image.locate(&topic.name, PartitionId::new(chosen));
        let at = at.ok_or_else(|| IngestError::NotFound(format!("{} has no partition {chosen}", topic.name)))?;
        if key.map_or(0, <[u8]>::len).saturating_mul(values.len()) > KEY_BYTES {
            return Err(IngestError::Refused(
                format!("the keys of the records have more than {KEY_BYTES} bytes together"),
                Vec::new(),
            ));
        }
        let (mut batch, now) = (BatchBuilder::new(), parts.clock.now());
        values
            .iter()
            .try_for_each(|value| batch.append(now, key, Some(value), HeaderSource::None))
            .map_err(FollowError::new)?;
        let batch = batch.build().map_err(FollowError::new)?;
        for _ in 0..ATTEMPTS.0 {
            if let Some(offset) = append(parts, &topic.name, at, &batch).await? {
                return Ok((at.partition, offset));
            }
            tokio::time::sleep(ATTEMPTS.1).await;
        }
        Err(IngestError::Unavailable(format!("partition {chosen} of {} has no leader", topic.name)))
    }
}

/// Returns `None` if the partition has no leader, so that the batch is certainly not stored.
async fn append(parts: &Parts, topic: &str, at: TopicPartition, batch: &Batch) -> Result<Option<Offset>, IngestError> {
    let Ok((leader, data)) = addressed(&parts.cluster.image(), at, batch) else { return Ok(None) };
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(TIMEOUT_MS).with_topic_data(vec![data]);
    let answer =
        parts.brokers.ask(leader, &request).await?.responses.into_iter().flat_map(|it| it.partition_responses).next();
    let answer = answer.ok_or_else(|| FollowError::new("the response to Produce has no partition"))?;
    if ErrorCode::from_code(answer.error_code) == Some(ErrorCode::UnknownTopicId) {
        // The leader has not heard of the topic yet.
        return Ok(None);
    }
    let offset = Offset::new(answer.base_offset);
    refusal(topic, answer)?.map_or(Ok(Some(offset)), |it| Err(IngestError::Refused(it.reason, it.records)))
}
