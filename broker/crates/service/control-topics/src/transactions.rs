//! Lists, describes and aborts transactions.
//!
//! The list comes from the reports of the nodes, because Kafka's requests do not name the client of a transaction. A description and an abort
//! send Kafka's requests with the rights of their caller.

use crate::groups::WHILE_LOADING;
use millrace_access::{Caller, Operation, Resource};
use millrace_api::{
    AbortAnswer, AbortRequest, ErrorKind, ExpectQuery, OpenTransaction, PageQuery, Revision, TransactionInfo,
    TransactionPartition,
};
use millrace_client::{Client, ClientError, CoordinatorKind, Destination, Producer, check, text, topic_name};
use millrace_control::requests::{client_for, failure, refusal, require_revision};
use millrace_control::stats::{ClusterStats, HANGING, Transactions, brokers};
use millrace_control::{
    ClusterMetadata, ControlError, ControlOptions, Guard, NodeHandles, PartialPage, open_transactions, required,
};
use millrace_metadata::{NO_LEADER, TRANSACTION_STATE, is_plugin_transaction};
use millrace_model::{Message, NodeId, PartitionId, message};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_transactions_response::TransactionState;
use millrace_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use millrace_protocol::messages::{DescribeTransactionsRequest, ProducerId, TransactionalId, WriteTxnMarkersRequest};
use millrace_topic_io::TopicIo;
use serde_json::json;
use std::sync::Arc;

/// The longest id that Kafka's protocol can carry.
const LONGEST_ID: usize = i16::MAX as usize;
/// Kafka's name for the state in which a transaction can be aborted.
const ONGOING: &str = "Ongoing";

/// Lists, describes and aborts transactions.
#[derive(Debug)]
pub struct TransactionService {
    guard: Arc<Guard>,
    metadata: Arc<dyn ClusterMetadata>,
    io: Option<Arc<TopicIo>>,
    stats: Option<Arc<ClusterStats>>,
}

impl TransactionService {
    /// Returns the service of a node.
    pub fn new(
        options: &ControlOptions,
        node: Option<&NodeHandles>,
        guard: Arc<Guard>,
        stats: Option<Arc<ClusterStats>>,
    ) -> Self {
        Self { guard, metadata: Arc::clone(&options.metadata), io: node.map(|node| Arc::clone(&node.io)), stats }
    }

    /// Returns a part of the unfinished transactions that the caller may describe, the oldest first. `search` looks at their ids.
    pub async fn list(&self, caller: &Caller, page: &PageQuery) -> Result<PartialPage<TransactionInfo>, ControlError> {
        self.guard.admit(caller)?;
        let Transactions { mut all, unanswered } = self.unfinished().await?;
        all.retain(|it| self.guard.may_describe_transaction(caller, it.id.as_deref()));
        let page = page.select(all, |it| it.id.as_deref().unwrap_or_default());
        Ok((page.map(|it| self.visible(caller, it)), unanswered))
    }

    /// Returns the oldest open transaction of each partition of a topic or a view that has one.
    ///
    /// # Errors
    /// Fails if the topic does not exist.
    pub async fn of_topic(&self, caller: &Caller, name: &str) -> Result<Vec<OpenTransaction>, ControlError> {
        open_transactions(&self.guard, &*self.metadata, &self.stats, caller, name).await
    }

    /// Returns the present or the last transaction of a transactional id.
    ///
    /// # Errors
    /// Fails if there is no such id, or if its coordinator does not answer.
    pub async fn describe(&self, caller: &Caller, id: &str) -> Result<TransactionInfo, ControlError> {
        self.guard.authorize(caller, Operation::Describe, Resource::transactional_id(id))?;
        if id.is_empty() || id.len() > LONGEST_ID {
            return Err(refusal(ErrorKind::InvalidRequest, message!("a transactional id has 1 to {LONGEST_ID} bytes")));
        }
        let unknown = || refusal(ErrorKind::NotFound, message!("there is no transactional id {id:.250}"));
        // Asking for a coordinator would create this topic.
        if self.metadata.image().topic(TRANSACTION_STATE).is_none() {
            return Err(unknown());
        }
        if let Some(found) = self.unfinished().await?.all.into_iter().find(|it| it.id.as_deref() == Some(id)) {
            return Ok(self.visible(caller, found));
        }
        let client = client_for(&self.io, caller)?;
        let state = match WHILE_LOADING.run(|| state_of(&client, id)).await {
            Err(error) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => return Err(unknown()),
            state => state.map_err(|error| failed(id, &error))?,
        };
        Ok(TransactionInfo {
            id: Some(id.to_owned()),
            producer_id: state.producer_id.0,
            producer_epoch: state.producer_epoch,
            state: state.transaction_state.to_string(),
            started_ms: (state.transaction_state.as_str() == ONGOING).then_some(state.transaction_start_time_ms),
            age_ms: None,
            timeout_ms: Some(state.transaction_timeout_ms),
            client: None,
            partitions: Vec::new(),
        })
    }

    /// Aborts the open transaction of a transactional id, and fences its producer, as a new producer with that id would.
    ///
    /// # Errors
    /// Fails like [`Self::describe`], if no transaction or another than the expected one is open, or if it belongs to a plugin, a
    /// connector or a redrive.
    pub async fn abort(
        &self,
        caller: &Caller,
        id: &str,
        AbortRequest { dry_run, expect }: AbortRequest,
    ) -> Result<AbortAnswer, ControlError> {
        self.guard.authorize(caller, Operation::Write, Resource::transactional_id(id))?;
        let transaction = self.describe(caller, id).await?;
        if is_plugin_transaction(id) {
            let reason =
                message!("the transaction {id:.250} belongs to the broker; pause its plugin or connector instead");
            return Err(refusal(ErrorKind::Conflict, reason));
        } else if expect.is_some() && (expect != transaction.started_ms || transaction.state != ONGOING) {
            return Err(ended(id));
        } else if transaction.state != ONGOING {
            let reason = message!("{id:.250} has no open transaction; its state is {}", transaction.state);
            return Err(refusal(ErrorKind::Conflict, reason));
        }
        if !dry_run {
            let client = client_for(&self.io, caller)?;
            // The producer can commit until the coordinator has the request.
            let aborted = match transaction.started_ms {
                Some(started_ms) => Producer::abort_started_at(&client, id, started_ms).await,
                None => Producer::transactional(&client, id).await.map(drop),
            };
            match aborted {
                Err(error) if error.code() == Some(ErrorCode::InvalidTxnState) => return Err(ended(id)),
                aborted => aborted.map_err(|error| failed(id, &error))?,
            }
            drop(self.guard.changed(caller, "abort-transaction", id));
            tracing::info!(?caller, transactional_id = ?id, "transaction aborted");
            required(&self.stats)?.expire_groups().await;
        }
        Ok(AbortAnswer { transaction, applied: !dry_run, revision: None })
    }

    /// Aborts a transaction that is open in partitions although no coordinator knows it, by writing its markers.
    ///
    /// # Errors
    /// Fails if the producer has no such transaction or another than the expected one, or if a leader refuses a marker.
    pub async fn abort_hanging(
        &self,
        caller: &Caller,
        producer_id: i64,
        dry_run: bool,
        expected: &ExpectQuery,
    ) -> Result<AbortAnswer, ControlError> {
        self.guard.authorize(caller, Operation::Alter, Resource::CLUSTER)?;
        // A marker would split a transaction that its coordinator still has. So the same offsets must be open before and after all
        // coordinators have denied it.
        let (before, transaction) = (self.hanging(producer_id).await?, self.hanging(producer_id).await?);
        if before.partitions != transaction.partitions {
            return Err(refusal(
                ErrorKind::Conflict,
                message!("the producer {producer_id} is still writing; try again"),
            ));
        }
        let revision = Revision::of(&json!([transaction.producer_epoch, transaction.partitions]));
        require_revision(expected, &revision, &message!("the transaction of the producer {producer_id}"))?;
        if !dry_run {
            let (client, subject) = (client_for(&self.io, caller)?, message!("of the producer {producer_id}"));
            for partition in &transaction.partitions {
                let Some(topic) = self.metadata.image().topic(&partition.topic).cloned() else { continue };
                let leader = topic.partition(PartitionId::new(partition.partition)).map_or(NO_LEADER, |it| it.leader);
                write_marker(&client, leader, &transaction, partition)
                    .await
                    .map_err(|error| failed(&subject, &error))?;
            }
            required(&self.stats)?.expire_groups().await;
        }
        Ok(AbortAnswer { transaction: self.visible(caller, transaction), applied: !dry_run, revision: Some(revision) })
    }

    async fn hanging(&self, producer_id: i64) -> Result<TransactionInfo, ControlError> {
        let found = self.unfinished().await?.all.into_iter().find(|it| it.producer_id == producer_id);
        let (kind, reason) = match found {
            Some(found) if found.state == HANGING => return Ok(found),
            Some(TransactionInfo { id: Some(_), .. }) => (
                ErrorKind::Conflict,
                "has a transaction that its coordinator knows; abort that by its transactional id",
            ),
            Some(_) => {
                (ErrorKind::Unavailable, "may have a coordinator that does not answer; start the missing brokers")
            }
            None => (ErrorKind::NotFound, "has no open transaction"),
        };
        Err(refusal(kind, message!("the producer {producer_id} {reason}", reason = Message::from(reason))))
    }

    async fn unfinished(&self) -> Result<Transactions, ControlError> {
        let nodes = brokers(&self.metadata.image());
        Ok(required(&self.stats)?.transactions(nodes).await)
    }

    fn visible(&self, caller: &Caller, mut transaction: TransactionInfo) -> TransactionInfo {
        transaction.partitions.retain(|it| self.guard.may_topic(caller, Operation::Describe, &it.topic));
        transaction
    }
}

async fn state_of(client: &Client, id: &str) -> Result<TransactionState, ClientError> {
    const NAME: &str = "DescribeTransactions";
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![TransactionalId(text(id))]);
    let coordinator = client.coordinator(CoordinatorKind::Transaction, id).await?;
    let state = client.ask(coordinator, &request).await?.transaction_states.pop();
    let state = state.ok_or_else(|| ClientError::Incomplete { request: NAME, missing: id.to_owned() })?;
    check(NAME, state.error_code).map(|()| state)
}

async fn write_marker(
    client: &Client,
    leader: NodeId,
    transaction: &TransactionInfo,
    at: &TransactionPartition,
) -> Result<(), ClientError> {
    let topic =
        WritableTxnMarkerTopic::default().with_name(topic_name(&at.topic)).with_partition_indexes(vec![at.partition]);
    // The leader lowers the coordinator epoch of a client's marker to one that fences no coordinator.
    let marker = WritableTxnMarker::default()
        .with_producer_id(ProducerId(transaction.producer_id))
        .with_producer_epoch(transaction.producer_epoch)
        .with_transaction_result(false)
        .with_coordinator_epoch(i32::MAX)
        .with_topics(vec![topic]);
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
    let response = client.ask(Destination::Broker(leader), &request).await?;
    let mut results = response.markers.iter().flat_map(|it| &it.topics).flat_map(|it| &it.partitions);
    results.try_for_each(|it| check("WriteTxnMarkers", it.error_code))
}

fn ended(id: &str) -> ControlError {
    let reason =
        message!("this transaction has ended, so nothing was aborted, and the producer of {id:.250} continues");
    refusal(ErrorKind::Conflict, reason)
}

fn failed(name: impl std::fmt::Display, error: &ClientError) -> ControlError {
    failure(&message!("the transaction {name:.250}"), error)
}
