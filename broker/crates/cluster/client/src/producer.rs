//! A producer with an id, so that a repeated batch is stored once. With a transactional id, its batches and the offsets
//! of a group are committed together (KIP-98, KIP-890).

use crate::{
    Acks, Client, ClientError, CoordinatorKind, Destination, ErrorResponse, GroupOffset, PartitionRecords,
    PartitionRef, Retry, check, group_id, text, topic_name,
};
use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use millrace_model::batch::add_sequence;
use millrace_model::{Batch, IntoOrdered as _, Offset, ProducerEpoch, ProducerId, rewrite};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use millrace_protocol::messages::{EndTxnRequest, InitProducerIdRequest, TransactionalId, TxnOffsetCommitRequest};
use millrace_protocol::node::{ABORTED_START_TAG, FENCE_TAG};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The time after which the coordinator aborts a transaction whose producer has gone and has no successor.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(30);
/// The coordinator first has to end the transaction of the earlier producer.
const WHILE_CONCURRENT: Retry<ClientError> = Retry {
    first_pause: Duration::from_millis(5),
    is_retriable: |error| error.code() == Some(ErrorCode::ConcurrentTransactions),
    ..Retry::within(Duration::from_secs(2))
};

/// Returns the timeout of transactions. One has many requests in a row, so it gets [`TRANSACTION_TIMEOUT`] once more for each whole
/// second that the network adds to a request.
fn transaction_timeout_ms(client: &Client) -> i32 {
    let added_seconds = client.stretch(Duration::ZERO).as_secs();
    let seconds = TRANSACTION_TIMEOUT.as_secs() * (1 + added_seconds);
    i32::try_from(seconds * 1000).unwrap_or(i32::MAX)
}

/// A producer. After an error of a transactional one, the caller must create another, which aborts the open transaction.
#[derive(Debug)]
pub struct Producer {
    client: Client,
    transactional_id: Option<String>,
    acks: Acks,
    id: ProducerId,
    epoch: ProducerEpoch,
    /// The next sequence number of each partition in this epoch.
    sequences: BTreeMap<PartitionRef, i32>,
    retry: Retry<ClientError>,
    meter: Option<Arc<dyn Meter>>,
    /// Whether the meter has withheld batches of the open transaction.
    is_incomplete: bool,
}

/// Counts what a producer writes.
pub trait Meter: Send + Sync + std::fmt::Debug {
    /// Decides about batches of this size.
    fn admit(&self, bytes: u64) -> Admission;
}

/// The decision of a [`Meter`]. After any other than `Send`, the commit fails with [`ClientError::Withheld`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The batches are sent.
    Send,
    /// They are dropped, and the caller goes on, so that the meter learns the size of the whole transaction.
    Count,
    /// They are dropped, and the caller gets the error at once.
    Refuse,
}

/// A batch that its partition refuses for good, because of its records. It is not stored.
#[derive(Debug)]
pub struct RefusedBatch {
    /// The batch.
    pub batch: Batch,
    /// The reason.
    pub response: ErrorResponse,
}

impl Producer {
    /// Repeats the requests of a transaction long enough for the failover of a node that has ended.
    pub const DURING_FAILOVER: Retry<ClientError> = Retry::within(Duration::from_secs(2));

    /// Returns a producer without transactions.
    pub fn idempotent(client: &Client, acks: Acks) -> BoxFuture<'_, Result<Self, ClientError>> {
        Box::pin(async move { Self::init(client, Destination::Any, None, acks).await })
    }

    /// Gets a new epoch for a transactional id. Transactions of earlier producers with this id are then committed or
    /// aborted, and their later requests fail.
    pub fn transactional<'a>(client: &'a Client, id: &'a str) -> BoxFuture<'a, Result<Self, ClientError>> {
        Box::pin(async move {
            let coordinator = client.coordinator(CoordinatorKind::Transaction, id).await?;
            client.retry(&WHILE_CONCURRENT, || Self::init(client, coordinator, Some(id), Acks::ALL)).await
        })
    }

    /// Fences the producer with a transactional id. Unlike [`Self::transactional`], it also succeeds if the markers of the
    /// last transaction cannot reach all partitions. Its outcome is decided then, but its records may not be stable yet.
    pub fn fence<'a>(client: &'a Client, id: &'a str) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let Err(error) = Self::transactional(client, id).await else { return Ok(()) };
            if error.code() != Some(ErrorCode::ConcurrentTransactions) {
                return Err(error);
            }
            // This comes second, because it makes the coordinator write all markers again.
            let request = Self::init_request(client, Some(id)).with_unknown_tagged_field(FENCE_TAG, Bytes::new());
            let coordinator = client.coordinator(CoordinatorKind::Transaction, id).await?;
            check("InitProducerId", client.ask(coordinator, &request).await?.error_code)
        })
    }

    /// Aborts the transaction of a transactional id that began at this time, and fences its producer. Fails with
    /// INVALID_TXN_STATE if that transaction has ended.
    pub fn abort_started_at<'a>(
        client: &'a Client,
        id: &'a str,
        started_ms: i64,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let coordinator = client.coordinator(CoordinatorKind::Transaction, id).await?;
            let start = Bytes::copy_from_slice(&started_ms.to_be_bytes());
            let request = &Self::init_request(client, Some(id)).with_unknown_tagged_field(ABORTED_START_TAG, start);
            let attempt = || async move { check("InitProducerId", client.ask(coordinator, request).await?.error_code) };
            client.retry(&WHILE_CONCURRENT, attempt).await
        })
    }

    fn init_request(client: &Client, id: Option<&str>) -> InitProducerIdRequest {
        InitProducerIdRequest::default()
            .with_transactional_id(id.map(|id| TransactionalId(text(id))))
            .with_transaction_timeout_ms(transaction_timeout_ms(client))
            .with_producer_id((-1).into())
            .with_producer_epoch(-1)
    }

    async fn init(client: &Client, to: Destination, id: Option<&str>, acks: Acks) -> Result<Self, ClientError> {
        let answer = client.ask(to, &Self::init_request(client, id)).await?;
        check("InitProducerId", answer.error_code)?;
        Ok(Self {
            client: client.clone(),
            transactional_id: id.map(str::to_owned),
            acks,
            id: ProducerId::new(answer.producer_id.0),
            epoch: ProducerEpoch::new(answer.producer_epoch),
            sequences: BTreeMap::new(),
            retry: Retry::NEVER,
            meter: None,
            is_incomplete: false,
        })
    }

    /// Sets how requests that fail are repeated; by default they are not. All of them are idempotent.
    pub const fn set_retry(&mut self, retry: Retry<ClientError>) {
        self.retry = retry;
    }

    /// Sets what counts its batches.
    pub fn set_meter(&mut self, meter: Arc<dyn Meter>) {
        self.meter = Some(meter);
    }

    fn check_complete(&self) -> Result<(), ClientError> {
        if self.is_incomplete { Err(ClientError::Withheld) } else { Ok(()) }
    }

    /// Appends batches, at most one for each partition, and returns the first offset of each. A partition gets its next
    /// batch only after this has returned, so its batches stay in order on whichever connections they travel.
    pub fn send(
        &mut self,
        batches: Vec<(PartitionRef, Batch)>,
    ) -> BoxFuture<'_, Result<Vec<Result<Offset, RefusedBatch>>, ClientError>> {
        Box::pin(async move {
            let bytes = batches.iter().map(|(_, batch)| batch.bytes().len() as u64).sum();
            let admission = self.meter.as_ref().map_or(Admission::Send, |meter| meter.admit(bytes));
            self.is_incomplete |= admission != Admission::Send;
            if admission == Admission::Count {
                return Ok(batches.iter().map(|_| Offset::new(-1)).map(Ok).collect());
            }
            self.check_complete()?;
            let stamp = |(partition, batch): (PartitionRef, Batch)| {
                let sequence = *self.sequences.entry(partition.clone()).or_default();
                (partition, rewrite::stamp_producer(batch, self.id, self.epoch, sequence))
            };
            let (batches, mut attempts): (Vec<_>, u32) = (batches.into_iter().map(stamp).collect(), 0);
            let attempt = || {
                attempts += 1;
                self.produce(&batches)
            };
            let outcomes = self.client.retry(&self.retry, attempt).await?;
            let each = batches.into_iter().zip(outcomes).map(|((partition, batch), outcome)| match outcome {
                Ok(offset) => {
                    self.sequences
                        .insert(partition, add_sequence(batch.header().base_sequence, batch.header().records_count));
                    Ok(Ok(offset))
                }
                // A leader checks a batch before it looks for duplicates, so an earlier attempt may have stored this one.
                Err(response) if attempts > 1 => Err(ClientError::Refused { request: "Produce", response }),
                Err(response) => Ok(Err(RefusedBatch { batch, response })),
            });
            each.collect()
        })
    }

    /// Sends the batches to all their leaders at once. Fails unless each is stored or refused for good.
    async fn produce(
        &self,
        batches: &[(PartitionRef, Batch)],
    ) -> Result<Vec<Result<Offset, ErrorResponse>>, ClientError> {
        let records = batches.iter().map(|(partition, batch)| PartitionRecords::of(partition, batch));
        let leaders = self.client.by_leader(records.enumerate().collect(), |(_, it)| &it.partition).await?;
        let requests = leaders.into_iter().map(|(leader, led)| async move {
            let (places, records): (Vec<_>, Vec<_>) = led.into_iter().unzip();
            let results = self.client.produce(leader, &records, self.acks, self.transactional_id.as_deref()).await?;
            let each = places.into_iter().zip(results).map(|(place, result)| match result {
                Err(ClientError::Refused { response, .. }) if response.is_of_records() => Ok((place, Err(response))),
                result => Ok((place, Ok(result?))),
            });
            each.collect::<Result<Vec<_>, ClientError>>()
        });
        let outcomes = try_join_all(requests).await?.into_iter().flatten().into_map();
        Ok(outcomes.into_values().collect())
    }

    /// Adds offsets of a group to the transaction. The future does not borrow the producer, which can send meanwhile.
    pub fn add_offsets(&self, group: &str, offsets: &[GroupOffset]) -> BoxFuture<'static, Result<(), ClientError>> {
        let partition = |it: &GroupOffset| {
            TxnOffsetCommitRequestPartition::default()
                .with_partition_index(it.partition)
                .with_committed_offset(it.offset)
                .with_committed_leader_epoch(it.leader_epoch.get())
                .with_committed_metadata(Some(text(&it.metadata)))
        };
        let topics = offsets.chunk_by(|a, b| a.topic == b.topic).filter_map(|same| {
            let topic = TxnOffsetCommitRequestTopic::default().with_name(topic_name(&same.first()?.topic));
            Some(topic.with_partitions(same.iter().map(partition).collect()))
        });
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(TransactionalId(text(self.transactional_id())))
            .with_group_id(group_id(group))
            .with_producer_id(self.id.get().into())
            .with_producer_epoch(self.epoch.get())
            .with_topics(topics.collect());
        let completeness = self.check_complete();
        let client = self.client.clone();
        let retry = Retry { ..self.retry };
        Box::pin(async move {
            completeness?;
            let attempt = || async {
                let coordinator = client.coordinator(CoordinatorKind::Group, &request.group_id).await?;
                let answer = client.ask(coordinator, &request).await?;
                let mut partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
                partitions.try_for_each(|partition| check("TxnOffsetCommit", partition.error_code))
            };
            client.retry(&retry, attempt).await
        })
    }

    /// Commits the transaction with offsets of a group.
    pub fn commit_with<'a>(
        &'a mut self,
        group: &'a str,
        offsets: &'a [GroupOffset],
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            if offsets.is_empty() {
                return self.commit_records().await;
            }
            self.add_offsets(group, offsets).await?;
            self.end().await
        })
    }

    /// Commits the transaction without offsets. Without records, there is none to commit.
    pub fn commit_records(&mut self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            self.check_complete()?;
            if self.sequences.is_empty() { Ok(()) } else { self.end().await }
        })
    }

    /// Commits the transaction, which must have records or offsets.
    pub fn commit(&mut self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(self.end())
    }

    async fn end(&mut self) -> Result<(), ClientError> {
        self.check_complete()?;
        let request = EndTxnRequest::default()
            .with_transactional_id(TransactionalId(text(self.transactional_id())))
            .with_producer_id(self.id.get().into())
            .with_producer_epoch(self.epoch.get())
            .with_committed(true);
        let attempt = || async {
            let coordinator = self.client.coordinator(CoordinatorKind::Transaction, self.transactional_id()).await?;
            let answer = self.client.ask(coordinator, &request).await?;
            check("EndTxn", answer.error_code).map(|()| answer)
        };
        let answer = self.client.retry(&self.retry, attempt).await?;
        // Every transaction has an epoch of its own, in which the sequence numbers begin again.
        (self.id, self.epoch) = (ProducerId::new(answer.producer_id.0), ProducerEpoch::new(answer.producer_epoch));
        self.sequences.clear();
        Ok(())
    }

    /// Returns an empty id for a producer without transactions, which no coordinator accepts.
    fn transactional_id(&self) -> &str {
        self.transactional_id.as_deref().unwrap_or_default()
    }
}
