//! The first batch of a transaction on a partition: the transaction coordinator has to agree before it is appended (KIP-890).

use super::{ADDS_PARTITIONS, BatchState, Failure, Production, Unverified, batches_of};
use crate::api::Context;
use crate::api::txn_wire::{self, Retries};
use crate::stalls::Writes;
use millrace_access::Identity;
use millrace_coordinator::txn::{ProducerIdentity, TxnError, TxnPartition};
use millrace_model::{ProducerEpoch, ProducerId};
use millrace_partition::{Admission, AppendCondition, AppendError, RefusalReason, waking_together};
use millrace_protocol::{ApiKey, ErrorCode};
use millrace_storage::ProducerError;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What the coordinator said about each partition; `None` if it agreed.
type Verdicts = BTreeMap<(ProducerId, Arc<str>, i32), Option<TxnError>>;

/// Asks the coordinator about the unverified batches and appends those for which it agrees. From version 12 on the question
/// itself adds the partitions to the transaction.
pub(super) async fn verify(production: &mut Production, transactional_id: &str) {
    let version = production.version;
    let context = Arc::clone(&production.context);
    let adds_partitions = version >= ADDS_PARTITIONS;
    let mut retries = Retries::new(&context, adds_partitions);
    let verdicts = loop {
        let asked = ask(&context, questions(production), transactional_id, adds_partitions);
        let writes = Writes::of(&context, &production.connection);
        let verdicts = writes.watch(asked, || txn_wire::unanswered(ApiKey::Produce)).await;
        // The coordinator answers `Concurrent` while the producer's last transaction is still ending.
        let concurrent = verdicts.values().flatten().copied().find(|error| *error == TxnError::Concurrent);
        if !retries.again(concurrent).await {
            break verdicts;
        }
        for batch in batches_of(&mut production.topics) {
            if let BatchState::Unverified(unverified) = batch {
                unverified.renew_guard();
            }
        }
    };
    waking_together(|| conclude_all(production, &verdicts));
}

/// Appends or refuses the unverified batches.
fn conclude_all(production: &mut Production, verdicts: &Verdicts) {
    let version = production.version;
    for (caller, batch) in production.batches_with_caller() {
        let BatchState::Unverified(unverified) = batch else { continue };
        let key = (
            unverified.batch.header().producer_id,
            Arc::clone(unverified.handle.topic()),
            unverified.handle.index().get(),
        );
        let verdict = verdicts.get(&key).copied().unwrap_or(Some(TxnError::Unknown));
        *batch = unverified.conclude(verdict, version, caller);
    }
}

/// Returns the partitions of the unverified batches by producer.
fn questions(production: &Production) -> BTreeMap<(ProducerId, ProducerEpoch), BTreeSet<TxnPartition>> {
    let batches = production.topics.iter().flat_map(|topic| &topic.partitions);
    let unverified_batches = batches.filter_map(|(_, batch)| match batch {
        BatchState::Unverified(unverified) => Some(&**unverified),
        _ => None,
    });
    let mut producers: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for unverified in unverified_batches {
        let header = unverified.batch.header();
        let partitions = producers.entry((header.producer_id, header.producer_epoch)).or_default();
        partitions.insert((Arc::clone(unverified.handle.topic()), unverified.handle.index().get()));
    }
    producers
}

/// Asks the coordinator once for each producer.
async fn ask(
    context: &Context,
    questions: BTreeMap<(ProducerId, ProducerEpoch), BTreeSet<TxnPartition>>,
    transactional_id: &str,
    adds_partitions: bool,
) -> Verdicts {
    let mut verdicts = BTreeMap::new();
    for ((producer, epoch), partitions) in questions {
        let identity = ProducerIdentity { id: producer, epoch };
        let answers = txn_wire::admit(context, transactional_id, identity, partitions, adds_partitions).await;
        for ((topic, index), verdict) in answers {
            verdicts.insert((producer, topic, index), verdict);
        }
    }
    verdicts
}

impl Unverified {
    /// Takes a new guard for the next question. The marker of the producer's last transaction may have been written since,
    /// which makes the old guard invalid.
    fn renew_guard(&mut self) {
        let header = self.batch.header();
        if let Admission::Verify(guard) = self.handle.admission(header.producer_id, header.producer_epoch) {
            self.guard = guard;
        }
    }

    /// Returns true if the partition knows nothing of the producer and this is not its first batch: that one was lost, or the
    /// topic was deleted and created again.
    fn is_first_missing(&self) -> bool {
        let header = self.batch.header();
        // Every transaction of these versions begins with sequence 0, so that the producers are rarely searched.
        header.base_sequence > 0
            && self.handle.producers().is_ok_and(|known| known.iter().all(|producer| producer.id != header.producer_id))
    }

    /// Appends the batch if the coordinator agreed.
    fn conclude(&self, verdict: Option<TxnError>, version: i16, caller: Option<&Arc<Identity>>) -> BatchState {
        let producer = self.batch.header().producer_id;
        if let Some(error) = verdict {
            let code = error_code(error, version);
            if code == ErrorCode::NotEnoughReplicas {
                // The producer retries after this error, and its later batches must not overtake this one.
                self.handle.postpone(self.guard, self.batch.header());
            } else {
                self.handle.abandon(producer, self.guard);
                let reason = if error == TxnError::Fenced { RefusalReason::Fenced } else { RefusalReason::Transaction };
                self.handle.report_refused(reason, &format_args!("producer {producer}: {error}"));
            }
            return BatchState::Done(Err(Failure::new(code, message(error, code).as_deref())));
        }
        if self.is_forbidden {
            self.handle.abandon(producer, self.guard);
            return BatchState::refused(ErrorCode::InvalidTopicException);
        }
        if version >= ADDS_PARTITIONS && self.is_first_missing() {
            self.handle.abandon(producer, self.guard);
            let epoch = self.batch.header().producer_epoch;
            let got = self.batch.header().base_sequence;
            let error = ProducerError::OutOfOrder { id: producer, epoch, expected: 0, got };
            self.handle.report_refused(RefusalReason::OutOfOrder, &error);
            return BatchState::Done(Err(Failure::of(error.into(), self.handle.log_start())));
        }
        let condition = AppendCondition { guard: Some(self.guard), ..AppendCondition::default() };
        match self.handle.append_for(caller, self.batch.clone(), condition).now() {
            Ok(Ok(appended)) => BatchState::appended(Ok(appended), self.handle.clone()),
            Ok(Err(error)) => {
                self.handle.abandon(producer, self.guard);
                let is_fenced = matches!(error, AppendError::Producer(ProducerError::Fenced { .. }));
                let failure = Failure::of(error, self.handle.log_start());
                // Kafka checks the epoch before it asks the coordinator, and does not report the log's start then.
                let log_start = if is_fenced { None } else { failure.log_start };
                BatchState::Done(Err(Failure { log_start, ..failure }))
            }
            Err(append) => BatchState::Appending(append, self.handle.clone()),
        }
    }
}

/// Returns the code of a batch for which the coordinator did not agree. Producers retry after NOT_ENOUGH_REPLICAS without
/// looking for another leader first.
const fn error_code(error: TxnError, version: i16) -> ErrorCode {
    match error {
        TxnError::Fenced => ErrorCode::InvalidProducerEpoch,
        TxnError::Concurrent | TxnError::Loading | TxnError::NotAvailable | TxnError::NotCoordinator => {
            ErrorCode::NotEnoughReplicas
        }
        TxnError::Abortable if version < 11 => ErrorCode::InvalidTxnState,
        error => txn_wire::code(error),
    }
}

/// Returns Kafka's message for the two codes whose names do not say what happened.
fn message(error: TxnError, code: ErrorCode) -> Option<String> {
    match code {
        ErrorCode::NotEnoughReplicas => Some(format!(
            "Unable to verify the partition has been added to the transaction. Underlying error: {}",
            txn_wire::code(error)
        )),
        ErrorCode::InvalidTxnState => Some("Partition was not added to the transaction".to_owned()),
        _ => None,
    }
}
