//! The transactional producer of an attachment. Output batches and the new position are committed in one transaction (KIP-98, KIP-890).
//!
//! The position is the offset of a consumer group, so Kafka's tools and the metrics show the lag of the attachment.

use super::Parts;
use super::error::FollowError;
use super::output::{OutputBatch, Refusal};
use crate::partition::RecordRejection;
use millrace_metadata::Image;
use millrace_model::batch::add_sequence;
use millrace_model::{Batch, NodeId, Offset, PartitionId, ProducerEpoch, ProducerId, TopicId, TopicPartition, rewrite};
use millrace_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use millrace_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use millrace_protocol::messages::produce_response::PartitionProduceResponse;
use millrace_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use millrace_protocol::messages::{
    EndTxnRequest, GroupId, InitProducerIdRequest, OffsetFetchRequest, ProduceRequest, TopicName, TransactionalId,
    TxnOffsetCommitRequest,
};
use millrace_protocol::{ErrorCode, StrBytes};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

/// The time after which the coordinator aborts a transaction whose producer has gone and has no successor.
const TRANSACTION_TIMEOUT_MS: i32 = 30_000;
/// How long a broker waits for the in-sync replicas of an output partition.
const PRODUCE_TIMEOUT_MS: i32 = 8_000;
/// The value of `acks` that waits for all in-sync replicas.
const ALL: i16 = -1;

/// The position of an attachment in a partition.
#[derive(Clone, Debug)]
pub(super) struct PositionKey {
    /// The consumer group.
    pub group: String,
    /// The topic's name.
    pub topic: Arc<str>,
    pub partition: i32,
    /// The index of the command that added the attachment. Positions of earlier attachments with the same name do not count.
    pub since: u64,
}

/// A transactional producer. After an error, the caller must create another one, which aborts the open transaction.
#[derive(Debug)]
pub(super) struct Producer {
    parts: Arc<Parts>,
    id: TransactionalId,
    position: PositionKey,
    producer: (ProducerId, ProducerEpoch),
    /// The next sequence number of each partition in this transaction.
    sequences: BTreeMap<TopicPartition, i32>,
}

impl Producer {
    /// Gets a new epoch for the transactional id. Transactions of earlier producers with this id are then committed or aborted, and their
    /// later requests fail.
    pub async fn begin(parts: Arc<Parts>, position: PositionKey) -> Result<Self, FollowError> {
        let id = format!("{}/{}", position.group, position.partition);
        let coordinator = parts.transactions.coordinator_of(&id).await.map_err(FollowError::new)?;
        let id = TransactionalId(text(&id));
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(id.clone()))
            .with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS)
            .with_producer_id((-1).into())
            .with_producer_epoch(-1);
        let answer = parts.brokers.ask(coordinator, &request).await?;
        check("InitProducerId", answer.error_code)?;
        let producer = (ProducerId::new(answer.producer_id.0), ProducerEpoch::new(answer.producer_epoch));
        Ok(Self { parts, id, position, producer, sequences: BTreeMap::new() })
    }

    /// Returns the committed position, or `None` if there is none.
    pub async fn position(&self) -> Result<Option<Offset>, FollowError> {
        let topic = OffsetFetchRequestTopics::default()
            .with_name(TopicName(text(&self.position.topic)))
            .with_partition_indexes(vec![self.position.partition]);
        let group = OffsetFetchRequestGroup::default()
            .with_group_id(GroupId(text(&self.position.group)))
            .with_member_id(None)
            .with_member_epoch(-1)
            .with_topics(Some(vec![topic]));
        let request = OffsetFetchRequest::default().with_groups(vec![group]).with_require_stable(true);
        let answer = self.parts.brokers.ask(self.group_coordinator().await?, &request).await?;
        let group = answer.groups.into_iter().next();
        let group = group.ok_or_else(|| FollowError::new("the response to OffsetFetch has no group"))?;
        check("OffsetFetch", group.error_code)?;
        let partition = group.topics.into_iter().flat_map(|topic| topic.partitions).next();
        let partition = partition.ok_or_else(|| FollowError::new("the response to OffsetFetch has no partition"))?;
        check("OffsetFetch", partition.error_code)?;
        let since = partition.metadata.and_then(|text| text.parse::<u64>().ok());
        if since > Some(self.position.since) && self.parts.cluster.live_controller().is_none() {
            return Err(FollowError::new("the plugin was reset while this node had no controller"));
        }
        let is_ours = since == Some(self.position.since);
        Ok((is_ours && partition.committed_offset >= 0).then(|| Offset::new(partition.committed_offset)))
    }

    /// Appends batches to partitions of any broker as part of the transaction. The batches of a partition are appended in order. Returns the
    /// records that the partitions refuse for good. All others are appended.
    pub async fn produce(&mut self, mut batches: Vec<OutputBatch>) -> Result<Vec<RecordRejection>, FollowError> {
        let mut refused = Vec::new();
        while !batches.is_empty() {
            let image = self.parts.cluster.image();
            // A request has one batch for each partition.
            let mut first = BTreeMap::new();
            let mut later = Vec::new();
            for batch in batches {
                match first.entry(batch.at) {
                    Entry::Vacant(entry) => {
                        entry.insert(self.stamped(batch));
                    }
                    Entry::Occupied(_) => later.push(batch),
                }
            }
            let mut brokers = BTreeMap::<NodeId, Vec<TopicProduceData>>::new();
            for (at, batch) in &first {
                let (leader, data) = addressed(&image, *at, &batch.batch)?;
                brokers.entry(leader).or_default().push(data);
            }
            let requests = brokers.into_iter().map(|(broker, data)| self.produce_to(&image, broker, data));
            let answers = futures::future::try_join_all(requests).await?;
            batches = Vec::new();
            for (at, refusal) in answers.into_iter().flatten() {
                let Some(batch) = first.remove(&at) else { continue };
                let Some(refusal) = refusal else { continue };
                // The partition expects the same sequence number again.
                self.sequences.insert(at, batch.batch.header().base_sequence);
                let (records, others) = self.parts.compute(move || batch.without_refused(refusal)).await??;
                refused.extend(records);
                batches.extend(others);
            }
            if !first.is_empty() {
                return Err(FollowError::new("the response to Produce lacks a partition"));
            }
            batches.append(&mut later);
        }
        Ok(refused)
    }

    /// Gives a batch the next sequence numbers of its partition.
    fn stamped(&mut self, mut batch: OutputBatch) -> OutputBatch {
        let (id, epoch) = self.producer;
        let next = self.sequences.entry(batch.at).or_insert(0);
        let count = batch.batch.header().records_count;
        batch.batch = rewrite::stamp_producer(batch.batch, id, epoch, *next);
        *next = add_sequence(*next, count);
        batch
    }

    /// Returns the outcome for each partition.
    async fn produce_to(
        &self,
        image: &Image,
        broker: NodeId,
        data: Vec<TopicProduceData>,
    ) -> Result<Vec<(TopicPartition, Option<Refusal>)>, FollowError> {
        let request = ProduceRequest::default()
            .with_transactional_id(Some(self.id.clone()))
            .with_acks(ALL)
            .with_timeout_ms(PRODUCE_TIMEOUT_MS)
            .with_topic_data(data);
        let answer = self.parts.brokers.ask(broker, &request).await?;
        let mut outcomes = Vec::new();
        for topic in answer.responses {
            // Newer versions of the response have the topic's id, older ones its name.
            let found = image.topic(&topic.name).or_else(|| image.topic_by_id(TopicId::new(topic.topic_id)));
            for partition in topic.partition_responses {
                let found = found.ok_or_else(|| FollowError::new("the response to Produce has an unknown topic"))?;
                outcomes.push((found.at(PartitionId::new(partition.index)), refusal(&found.name, partition)?));
            }
        }
        Ok(outcomes)
    }

    /// Commits the transaction with a new position.
    pub async fn commit(&mut self, position: Offset) -> Result<(), FollowError> {
        let partition = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(self.position.partition)
            .with_committed_offset(position.get())
            .with_committed_metadata(Some(text(&self.position.since.to_string())));
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(TopicName(text(&self.position.topic)))
            .with_partitions(vec![partition]);
        let (id, epoch) = self.producer;
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(self.id.clone())
            .with_group_id(GroupId(text(&self.position.group)))
            .with_producer_id(id.get().into())
            .with_producer_epoch(epoch.get())
            .with_generation_id(-1)
            .with_topics(vec![topic]);
        let answer = self.parts.brokers.ask(self.group_coordinator().await?, &request).await?;
        for partition in answer.topics.iter().flat_map(|topic| &topic.partitions) {
            check("TxnOffsetCommit", partition.error_code)?;
        }
        self.commit_records().await
    }

    /// Commits the transaction without a new position.
    pub async fn commit_records(&mut self) -> Result<(), FollowError> {
        let (id, epoch) = self.producer;
        let coordinator = self.parts.transactions.coordinator_of(&self.id).await.map_err(FollowError::new)?;
        let request = EndTxnRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(id.get().into())
            .with_producer_epoch(epoch.get())
            .with_committed(true);
        let answer = self.parts.brokers.ask(coordinator, &request).await?;
        check("EndTxn", answer.error_code)?;
        // Every transaction has an epoch of its own, in which the sequence numbers begin again.
        self.producer = (ProducerId::new(answer.producer_id.0), ProducerEpoch::new(answer.producer_epoch));
        self.sequences.clear();
        Ok(())
    }

    async fn group_coordinator(&self) -> Result<NodeId, FollowError> {
        self.parts.groups.coordinator_of(&self.position.group).await.map_err(FollowError::new)
    }
}

/// Returns the leader of a partition and the part of the request for it. Newer versions of the request have the topic's id, older ones its name.
pub(super) fn addressed(
    image: &Image,
    at: TopicPartition,
    batch: &Batch,
) -> Result<(NodeId, TopicProduceData), FollowError> {
    let found = image.partition(at).filter(|(_, partition)| partition.leader.get() >= 0);
    let (topic, partition) = found.ok_or_else(|| FollowError::new("a partition of the output has no leader"))?;
    let data = PartitionProduceData::default().with_index(at.partition.get()).with_records(Some(batch.bytes().clone()));
    let topic = TopicProduceData::default()
        .with_name(TopicName(text(&topic.name)))
        .with_topic_id(topic.id.get())
        .with_partition_data(vec![data]);
    Ok((partition.leader, topic))
}

/// Returns the reason if a partition of a topic refuses the batch for good, because of its records.
///
/// # Errors
/// Fails if the transaction has to be repeated.
fn refusal(topic: &str, partition: PartitionProduceResponse) -> Result<Option<Refusal>, FollowError> {
    let code = ErrorCode::from_code(partition.error_code);
    let Some(
        error @ (ErrorCode::MessageTooLarge
        | ErrorCode::RecordListTooLarge
        | ErrorCode::InvalidRecord
        | ErrorCode::InvalidTimestamp),
    ) = code
    else {
        return match partition.error_message {
            Some(message) => Err(FollowError::new(format!("an output does not accept records now: {message}"))),
            None => check("Produce", partition.error_code).map(|()| None),
        };
    };
    let refused = |message: Option<StrBytes>| match message {
        Some(message) => format!("the topic {topic} refuses the record: {message}"),
        None => format!("the topic {topic} refuses the record with {error}"),
    };
    let records = partition.record_errors.into_iter();
    let records =
        records.map(|it| RecordRejection { index: it.batch_index, reason: refused(it.batch_index_error_message) });
    Ok(Some(Refusal { records: records.collect(), reason: refused(partition.error_message) }))
}

pub(super) fn check(request: &str, code: i16) -> Result<(), FollowError> {
    match ErrorCode::from_code(code) {
        Some(ErrorCode::None) => Ok(()),
        Some(error) => Err(FollowError::new(format!("{request} failed with {error}"))),
        None => Err(FollowError::new(format!("{request} failed with the error code {code}"))),
    }
}

pub(super) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
