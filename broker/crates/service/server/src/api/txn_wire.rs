//! Shared by the transactional APIs: error codes, and the request to the transaction coordinator before the first batch of a
//! transaction is appended to a partition.

use super::{Context, RequestContext};
use crate::stalls::{Hindrance, Obstacle};
use millrace_coordinator::txn::{AddPartitions, ProducerIdentity, TxnError, TxnPartition, TxnVersion};
use millrace_metadata::TRANSACTION_STATE;
use millrace_model::{IntoOrdered as _, ProducerEpoch, ProducerId};
use millrace_protocol::{ApiKey, ErrorCode};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a request is repeated while the last transaction of the producer is ending.
/// The ending takes three round trips between the nodes, which come on top.
const RETRY_FOR: Duration = Duration::from_millis(100);
/// The time between two attempts. It doubles from the first to the longest, because most markers take one sync or round trip.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(20);

/// Repeats the request to the coordinator while the markers of the producer's last transaction are being written. The caller
/// must take new guards before each attempt, because such a marker invalidates them.
pub(super) struct Retries {
    until: Option<Instant>,
    pause: Duration,
}

impl Retries {
    /// Only requests that add partitions are repeated. Older clients have added them before.
    pub(super) fn new(context: &Context, adds: bool) -> Self {
        Self { until: adds.then(|| Instant::now() + context.cluster.stretch(RETRY_FOR)), pause: FIRST_PAUSE }
    }

    /// Returns true after a short wait if the request should be repeated.
    pub(super) async fn again(&mut self, error: Option<TxnError>) -> bool {
        let again = error == Some(TxnError::Concurrent) && self.until.is_some_and(|until| Instant::now() < until);
        if again {
            tokio::time::sleep(self.pause).await;
            self.pause = LONGEST_PAUSE.min(2 * self.pause);
        }
        again
    }
}

/// Returns the error code of a transaction error.
pub(super) const fn code(error: TxnError) -> ErrorCode {
    match error {
        TxnError::NotAvailable => ErrorCode::CoordinatorNotAvailable,
        TxnError::Loading => ErrorCode::CoordinatorLoadInProgress,
        TxnError::NotCoordinator => ErrorCode::NotCoordinator,
        TxnError::InvalidRequest => ErrorCode::InvalidRequest,
        TxnError::InvalidTimeout => ErrorCode::InvalidTransactionTimeout,
        TxnError::Concurrent => ErrorCode::ConcurrentTransactions,
        TxnError::Fenced => ErrorCode::ProducerFenced,
        TxnError::IdMapping => ErrorCode::InvalidProducerIdMapping,
        TxnError::InvalidState => ErrorCode::InvalidTxnState,
        TxnError::Abortable => ErrorCode::TransactionAbortable,
        TxnError::IdNotFound => ErrorCode::TransactionalIdNotFound,
        TxnError::Unknown => ErrorCode::UnknownServerError,
    }
}

/// Returns the error code for an API whose clients know PRODUCER_FENCED since version `first`.
pub(super) fn code_since(first: i16, version: i16, error: TxnError) -> ErrorCode {
    match error {
        TxnError::Fenced if version < first => ErrorCode::InvalidProducerEpoch,
        error => code(error),
    }
}

/// Describes a request that waits for the transaction coordinator.
pub(super) fn unanswered(key: ApiKey) -> Obstacle {
    Obstacle::new(key, Hindrance::Coordinator, "the transaction coordinator has not stored the change yet")
}

/// Awaits the reply of the transaction coordinator, and notes whether the producer can go on.
pub(super) async fn watched<T>(
    cx: &RequestContext,
    reply: impl Future<Output = Result<T, TxnError>>,
) -> Result<T, TxnError> {
    let reply = cx.writes().watch(reply, || unanswered(cx.key)).await;
    match &reply {
        Err(error) if code(*error).is_retriable() => {
            let obstacle = Obstacle::new(cx.key, Hindrance::Coordinator, &error.to_string());
            cx.writes().refused(obstacle.with_error(code(*error)));
        }
        _ => cx.writes().answered(),
    }
    reply
}

/// Returns the producer of a request.
pub(super) const fn producer(id: i64, epoch: i16) -> ProducerIdentity {
    ProducerIdentity { id: ProducerId::new(id), epoch: ProducerEpoch::new(epoch) }
}

/// Asks the transaction coordinator whether partitions are part of a transaction, or adds them if `adds` is true. Returns the
/// error of each partition, `None` if there is none.
pub(super) async fn admit(
    context: &Context,
    id: &str,
    producer: ProducerIdentity,
    partitions: BTreeSet<TxnPartition>,
    adds: bool,
) -> BTreeMap<TxnPartition, Option<TxnError>> {
    let all = |partitions: BTreeSet<TxnPartition>, error| partitions.into_iter().map(|it| (it, error)).into_map();
    // Without this topic there was never a transaction, and no coordinator. A produce request must not create the topic.
    if context.cluster.image().topic(TRANSACTION_STATE).is_none() {
        return all(partitions, Some(TxnError::NotAvailable));
    }
    let version = if adds { TxnVersion::V2 } else { TxnVersion::V0 };
    let ask = AddPartitions { id: Arc::from(id), producer, partitions: partitions.clone(), version };
    match context.transactions.admit(ask, adds).await {
        Ok(verdicts) => verdicts.into_map(),
        Err(error) => all(partitions, Some(error)),
    }
}
