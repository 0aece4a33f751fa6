//! The transactional producer of an attachment or a connector. Output batches and the new position are committed in one transaction (KIP-98, KIP-890).
//!
//! The position is the offset of a consumer group, so Kafka's tools and the metrics show the lag of the attachment.

use super::Parts;
use super::error::FollowError;
use super::history::VersionHistory;
use super::output::{OutputBatch, Refusal};
use super::progress::Progress;
use millrace_metadata::{Command, Image};
use millrace_model::batch::add_sequence;
use millrace_model::{
    Batch, LeaderEpoch, NodeId, Offset, PartitionId, ProducerEpoch, ProducerId, TopicId, TopicPartition, rewrite,
};
use millrace_partition::RecordRejection;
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
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time after which the coordinator aborts a transaction whose producer has gone and has no successor.
const TRANSACTION_TIMEOUT_MS: i32 = 30_000;
/// How long a broker waits for the in-sync replicas of an output partition.
const PRODUCE_TIMEOUT_MS: i32 = 8_000;
/// How long a patient producer repeats a request that fails, and the pause before each attempt. This is enough for the failover of a node that has ended.
const PATIENCE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_millis(50));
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
    /// The leader epoch of the partition under which the task runs. It is committed with the position.
    pub epoch: LeaderEpoch,
}

/// The position of a task that has fenced the earlier ones.
#[derive(Debug)]
pub(super) struct Claim {
    pub producer: Producer,
    /// The position as the task has found it, if there was one, with the leader epoch under which it was committed.
    pub found: Option<(Offset, LeaderEpoch)>,
    /// The versions that are committed with each position.
    pub history: VersionHistory,
    /// The times that are committed with each position.
    pub progress: Progress,
}

impl PositionKey {
    /// Returns the transactional id of the task.
    fn transactional_id(&self) -> String {
        format!("{}/{}", self.group, self.partition)
    }

    /// Fences the earlier tasks, and reads the committed position.
    ///
    /// The producer epoch fences the producer before it, but a former leader could get a new one. So the caller must soon commit a position that has
    /// another leader epoch again.
    ///
    /// # Errors
    /// Fails if the task of a later leader has committed.
    pub async fn claim(&self, parts: &Arc<Parts>) -> Result<Claim, FollowError> {
        // Without this first look, each attempt of a former leader would abort a transaction of its successor.
        self.committed(parts, Pending::Ignore).await?;
        let producer = Producer::begin(Arc::clone(parts), &self.transactional_id()).await?;
        let saved = self.committed(parts, Pending::Fail).await?;
        let history = saved.as_ref().map(|saved| VersionHistory::parse(&saved.metadata).1).unwrap_or_default();
        let progress = saved.as_ref().map(|saved| Progress::parse(&saved.metadata)).unwrap_or_default();
        let found = saved.map(|saved| (Offset::new(saved.offset), saved.leader_epoch));
        Ok(Claim { producer, found, history, progress })
    }

    /// Commits the open transaction with a new position.
    pub async fn commit(&self, claim: &mut Claim, position: Offset) -> Result<(), FollowError> {
        let offset = GroupOffset {
            topic: Arc::clone(&self.topic),
            partition: self.partition,
            offset: position.get(),
            leader_epoch: self.epoch,
            metadata: format!("{}{}{}", self.since, claim.history, claim.progress),
        };
        claim.producer.commit_with(&self.group, &[offset]).await
    }

    async fn committed(&self, parts: &Parts, pending: Pending) -> Result<Option<GroupOffset>, FollowError> {
        let wanted = [(Arc::clone(&self.topic), self.partition)];
        let Some(saved) = group_offsets(parts, &self.group, Some(&wanted), pending).await?.pop() else {
            return Ok(None);
        };
        let (since, _) = VersionHistory::parse(&saved.metadata);
        if since > Some(self.since) && parts.cluster.live_controller().is_none() {
            return Err(FollowError::new("the plugin was reset while this node had no controller"));
        }
        if since != Some(self.since) {
            return Ok(None);
        }
        if saved.leader_epoch > self.epoch && !self.is_of_current_leader(parts).await {
            return Err(FollowError::new(format!("the leader with the epoch {} has taken over", saved.leader_epoch)));
        }
        Ok(Some(saved))
    }

    /// Returns true if the controller confirms the leader epoch. A position can have a higher one after the metadata was recovered from an old copy.
    async fn is_of_current_leader(&self, parts: &Parts) -> bool {
        parts.cluster.propose(Command::BARRIER).await.is_ok()
            && (parts.cluster.image().topic(&self.topic))
                .and_then(|topic| topic.partition(PartitionId::new(self.partition)))
                .is_some_and(|partition| partition.leader_epoch == self.epoch)
    }
}

/// What a read of offsets does while a transaction may change one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pending {
    Fail,
    Ignore,
}

/// The offset of a consumer group in a partition.
#[derive(Clone, Debug)]
pub(super) struct GroupOffset {
    pub topic: Arc<str>,
    pub partition: i32,
    pub offset: i64,
    pub leader_epoch: LeaderEpoch,
    pub metadata: String,
}

/// Returns the offsets that a group has committed in these partitions, or in all.
pub(super) async fn group_offsets(
    parts: &Parts,
    group: &str,
    wanted: Option<&[(Arc<str>, i32)]>,
    pending: Pending,
) -> Result<Vec<GroupOffset>, FollowError> {
    let topic = |same: &[(Arc<str>, i32)]| {
        let topic = OffsetFetchRequestTopics::default().with_name(TopicName(text(&same.first()?.0)));
        Some(topic.with_partition_indexes(same.iter().map(|(_, partition)| *partition).collect()))
    };
    let asked = OffsetFetchRequestGroup::default()
        .with_group_id(GroupId(text(group)))
        .with_member_id(None)
        .with_member_epoch(-1)
        .with_topics(wanted.map(|wanted| wanted.chunk_by(|a, b| a.0 == b.0).filter_map(topic).collect()));
    let request = OffsetFetchRequest::default().with_groups(vec![asked]).with_require_stable(pending == Pending::Fail);
    let coordinator = parts.groups.coordinator_of(group).await.map_err(FollowError::new)?;
    let answer = parts.brokers.ask(coordinator, &request).await?.groups.into_iter().next();
    let answer = answer.ok_or_else(|| FollowError::new("the response to OffsetFetch has no group"))?;
    check("OffsetFetch", answer.error_code)?;
    let (mut saved, image) = (Vec::new(), parts.cluster.image());
    for topic in answer.topics {
        // Newer versions of the response have the topic's id, older ones its name.
        let name = image.topic_by_id(TopicId::new(topic.topic_id)).map_or(topic.name.as_str(), |found| &found.name);
        for it in topic.partitions {
            check("OffsetFetch", it.error_code)?;
            let (partition, offset, metadata) =
                (it.partition_index, it.committed_offset, it.metadata.unwrap_or_default().to_string());
            let leader_epoch = LeaderEpoch::new(it.committed_leader_epoch);
            saved.extend((offset >= 0).then(|| GroupOffset {
                topic: name.into(),
                partition,
                offset,
                leader_epoch,
                metadata,
            }));
        }
    }
    Ok(saved)
}

/// A transactional producer. After an error, the caller must create another one, which aborts the open transaction.
#[derive(Debug)]
pub(super) struct Producer {
    parts: Arc<Parts>,
    id: TransactionalId,
    producer: (ProducerId, ProducerEpoch),
    /// The next sequence number of each partition in this transaction.
    sequences: BTreeMap<TopicPartition, i32>,
    /// Whether it repeats requests that fail. All of them are idempotent.
    pub is_patient: bool,
}

impl Producer {
    /// Gets a new epoch for the transactional id. Transactions of earlier producers with this id are then committed or aborted, and their
    /// later requests fail.
    pub async fn begin(parts: Arc<Parts>, id: &str) -> Result<Self, FollowError> {
        let coordinator = parts.transactions.coordinator_of(id).await.map_err(FollowError::new)?;
        let id = TransactionalId(text(id));
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(id.clone()))
            .with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS)
            .with_producer_id((-1).into())
            .with_producer_epoch(-1);
        let (until, mut pause) = (Instant::now() + PATIENCE.0, Duration::from_millis(5));
        let mut answer = parts.brokers.ask(coordinator, &request).await?;
        // The coordinator first has to end the transaction of the earlier producer.
        while answer.error_code == ErrorCode::ConcurrentTransactions.code() && Instant::now() < until {
            sleep(pause).await;
            (answer, pause) = (parts.brokers.ask(coordinator, &request).await?, PATIENCE.1.min(2 * pause));
        }
        check("InitProducerId", answer.error_code)?;
        let producer = (ProducerId::new(answer.producer_id.0), ProducerEpoch::new(answer.producer_epoch));
        Ok(Self { parts, id, producer, sequences: BTreeMap::new(), is_patient: false })
    }

    /// Makes a request, several times if the producer is patient. Returns the response, and whether it was repeated.
    async fn repeat<T, F>(&self, request: impl Fn() -> F) -> Result<(T, bool), FollowError>
    where
        F: Future<Output = Result<T, FollowError>>,
    {
        let (until, mut is_repeated) = (Instant::now() + PATIENCE.0, false);
        loop {
            match request().await {
                Err(_) if self.is_patient && Instant::now() < until => is_repeated = true,
                outcome => return Ok((outcome?, is_repeated)),
            }
            sleep(PATIENCE.1).await;
        }
    }

    /// Appends batches to partitions of any broker as part of the transaction. The batches of a partition are appended in order. Returns the
    /// records that the partitions refuse for good. All others are appended.
    pub async fn produce(&mut self, mut batches: Vec<OutputBatch>) -> Result<Vec<RecordRejection>, FollowError> {
        let mut refused = Vec::new();
        while !batches.is_empty() {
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
            let send = || async {
                let (image, mut brokers) = (self.parts.cluster.image(), BTreeMap::<NodeId, Vec<_>>::new());
                for (at, batch) in &first {
                    let (leader, data) = addressed(&image, *at, &batch.batch)?;
                    brokers.entry(leader).or_default().push(data);
                }
                let requests = brokers.into_iter().map(|(broker, data)| self.produce_to(&image, broker, data));
                futures::future::try_join_all(requests).await
            };
            let (answers, is_repeated) = self.repeat(send).await?;
            batches = Vec::new();
            for (at, refusal) in answers.into_iter().flatten() {
                let Some(batch) = first.remove(&at) else { continue };
                let Some(refusal) = refusal else { continue };
                // A leader checks a batch before it looks for duplicates, so an earlier attempt may have stored this one.
                if is_repeated {
                    return Err(FollowError::new(refusal.reason));
                }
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

    /// Commits the transaction with offsets of a group.
    pub async fn commit_with(&mut self, group: &str, offsets: &[GroupOffset]) -> Result<(), FollowError> {
        if offsets.is_empty() {
            return self.commit_records().await;
        }
        self.add_offsets(group, offsets).await?;
        self.end().await
    }

    /// Adds offsets of a group to the transaction.
    pub async fn add_offsets(&self, group: &str, offsets: &[GroupOffset]) -> Result<(), FollowError> {
        let partition = |it: &GroupOffset| {
            TxnOffsetCommitRequestPartition::default()
                .with_partition_index(it.partition)
                .with_committed_offset(it.offset)
                .with_committed_leader_epoch(it.leader_epoch.get())
                .with_committed_metadata(Some(text(&it.metadata)))
        };
        let topic = |same: &[GroupOffset]| {
            let topic = TxnOffsetCommitRequestTopic::default().with_name(TopicName(text(&same.first()?.topic)));
            Some(topic.with_partitions(same.iter().map(partition).collect()))
        };
        let (id, epoch) = self.producer;
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(self.id.clone())
            .with_group_id(GroupId(text(group)))
            .with_producer_id(id.get().into())
            .with_producer_epoch(epoch.get())
            .with_generation_id(-1)
            .with_topics(offsets.chunk_by(|a, b| a.topic == b.topic).filter_map(topic).collect());
        let send = || async {
            let coordinator = self.parts.groups.coordinator_of(group).await.map_err(FollowError::new)?;
            let answer = self.parts.brokers.ask(coordinator, &request).await?;
            let mut partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.try_for_each(|partition| check("TxnOffsetCommit", partition.error_code))
        };
        self.repeat(send).await.map(drop)
    }

    /// Commits the transaction without a new position. Without records, there is none to commit.
    pub async fn commit_records(&mut self) -> Result<(), FollowError> {
        if self.sequences.is_empty() { Ok(()) } else { self.end().await }
    }

    async fn end(&mut self) -> Result<(), FollowError> {
        let (id, epoch) = self.producer;
        let request = EndTxnRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(id.get().into())
            .with_producer_epoch(epoch.get())
            .with_committed(true);
        let send = || async {
            let coordinator = self.parts.transactions.coordinator_of(&self.id).await.map_err(FollowError::new)?;
            let answer = self.parts.brokers.ask(coordinator, &request).await?;
            check("EndTxn", answer.error_code).map(|()| answer)
        };
        let (answer, _) = self.repeat(send).await?;
        // Every transaction has an epoch of its own, in which the sequence numbers begin again.
        self.producer = (ProducerId::new(answer.producer_id.0), ProducerEpoch::new(answer.producer_epoch));
        self.sequences.clear();
        Ok(())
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
pub(super) fn refusal(topic: &str, partition: PartitionProduceResponse) -> Result<Option<Refusal>, FollowError> {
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
