//! The Produce request.

use crate::routing::{PartitionResults, only};
use crate::{Client, ClientError, Destination, ErrorResponse, PartitionRef, text, topic_name};
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_model::{Batch, Offset, TopicId};
use millrace_protocol::StrBytes;
use millrace_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use millrace_protocol::messages::produce_response::PartitionProduceResponse;
use millrace_protocol::messages::{ProduceRequest, TransactionalId};
use millrace_protocol::node::MIRROR_END_TAG;
use std::collections::BTreeMap;

/// The replicas that have the records when the leader answers.
#[derive(Clone, Copy, Debug)]
pub enum Acks {
    /// The leader alone.
    Leader,
    /// All in-sync replicas.
    All {
        /// How long the leader waits for them.
        timeout_ms: i32,
    },
}

impl Acks {
    /// All in-sync replicas, with a timeout that ends before that of a request between nodes.
    pub const ALL: Self = Self::All { timeout_ms: 8_000 };
}

/// The records for a partition.
#[derive(Clone, Debug)]
pub struct PartitionRecords {
    /// The partition.
    pub partition: PartitionRef,
    /// One batch, or any number of them for a mirror topic.
    pub records: Bytes,
    /// For a mirror topic, the offset at which its log must end. The batches then keep their offsets.
    pub mirror_end: Option<Offset>,
}

impl PartitionRecords {
    pub(crate) fn of(partition: &PartitionRef, batch: &Batch) -> Self {
        Self { partition: partition.clone(), records: batch.bytes().clone(), mirror_end: None }
    }
}

impl Client {
    /// Appends records to partitions of one leader. Returns the first offset in each.
    pub fn produce<'a>(
        &'a self,
        leader: Destination,
        records: &'a [PartitionRecords],
        acks: Acks,
        transactional_id: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Vec<Result<Offset, ClientError>>, ClientError>> {
        Box::pin(async move {
            let mut topics = BTreeMap::new();
            for PartitionRecords { partition, records, mirror_end } in records {
                let mut data = PartitionProduceData::default().with_index(partition.index.get());
                let end = mirror_end.map(|end| (MIRROR_END_TAG, Bytes::copy_from_slice(&end.get().to_be_bytes())));
                data.unknown_tagged_fields.extend(end);
                let topic = topics.entry((&partition.topic, partition.topic_id)).or_insert_with_key(|(name, id)| {
                    TopicProduceData::default().with_name(topic_name(name)).with_topic_id(id.get())
                });
                topic.partition_data.push(data.with_records(Some(records.clone())));
            }
            let request = match acks {
                Acks::Leader => ProduceRequest::default().with_acks(1),
                Acks::All { timeout_ms } => ProduceRequest::default().with_acks(-1).with_timeout_ms(timeout_ms),
            };
            let request = request
                .with_transactional_id(transactional_id.map(|id| TransactionalId(text(id))))
                .with_topic_data(topics.into_values().collect());
            let mut results = PartitionResults::new("Produce");
            for topic in self.ask(leader, &request).await?.responses {
                results.add(&topic.name, TopicId::new(topic.topic_id), topic.partition_responses, |it| it.index);
            }
            Ok(records.iter().map(|it| results.take(&it.partition).and_then(base_offset)).collect())
        })
    }

    /// Appends one batch at the leader of its partition, and returns its first offset.
    pub fn append<'a>(
        &'a self,
        partition: &'a PartitionRef,
        batch: &'a Batch,
        acks: Acks,
    ) -> BoxFuture<'a, Result<Offset, ClientError>> {
        Box::pin(async move {
            let leader = self.leader(partition).await?;
            only(self.produce(leader, &[PartitionRecords::of(partition, batch)], acks, None).await?)
        })
    }
}

fn base_offset(answer: PartitionProduceResponse) -> Result<Offset, ClientError> {
    if answer.error_code == 0 {
        return Ok(Offset::new(answer.base_offset));
    }
    let owned = |message: Option<StrBytes>| message.as_deref().map(str::to_owned);
    let records = answer.record_errors.into_iter().map(|it| (it.batch_index, owned(it.batch_index_error_message)));
    let (error_code, message) = (answer.error_code, owned(answer.error_message));
    let response = ErrorResponse { error_code, message, records: records.collect() };
    Err(ClientError::Refused { request: "Produce", response })
}
