//! Gives dead letters back to the plugin, connector or share group that has failed on them, and to nobody else.
//!
//! ```text
//! dead-letter topic ──plan──▶ verdicts ─send─┬─▶ the topic: records that were never stored (stage produce, sources) ─┐
//!                                            ├─▶ the inbox of a plugin at the follow stage, or of a sink             ├─ one transaction
//!                                            ├─▶ progress: the offsets of the group millrace-redrive/TOPIC ──────────┘
//!                                            └─▶ a share group: the record in its topic becomes available again, before that transaction
//! ```
//!
//! Invariants:
//! - Dead letters are sent in the transaction that moves the progress over them, and a redrive fences the one before
//!   it. So none is sent twice, except to a share group if the redrive is interrupted.
//! - A record that a producer has sent is published only if its batch was stored and its transaction was committed (`batches`).
//! - Anybody who can write to a dead-letter topic can forge a dead letter. So it goes only to a sender that the
//!   metadata links with this topic (`provenance`), and the caller needs the rights to write there (`rights`).
//! - The progress passes only dead letters that were sent or discarded, or that are counted under a reason. Chosen
//!   ones can be passed while earlier ones wait (`progress`).
//!
//! 1. The node that gets the request reads the dead letters after the last redrive, and decides about each
//!    (`control-redrive/plan.rs`, `control-redrive/judge.rs`). The metadata must link the sender that a dead letter
//!    names with the dead-letter topic (`control-redrive/provenance.rs`).
//! 2. A dead letter of the produce stage names the end of the log before its batch. The log at that offset shows
//!    whether the batch was stored and committed (`control-redrive/batches.rs`). A dry run ends here.
//! 3. One transaction writes the records and the progress (`control-redrive/send.rs`). A record that its topic has
//!    already stored goes to the inbox of its reader.
//! 4. The task of that plugin or sink reads the inbox beside its topic, and commits both offsets
//!    (`follow/task/redriven.rs`, `connect/feed.rs`).

mod batches;
mod judge;
mod plan;
mod progress;
mod provenance;
mod queries;
mod rights;
mod routes;
mod send;
#[cfg(test)]
mod tests;
mod verdict;

use futures::future::BoxFuture;
use millrace_access::{Caller, Operation, Resource};
use millrace_api::{ErrorKind, RedriveReport, RedriveRequest};
use millrace_client::{Producer, Retry};
use millrace_connect::{Connectors, TaskError};
use millrace_control::requests::{RETRY, refusal, retried, unknown_topic};
use millrace_control::{ClusterMetadata, ControlError, ControlOptions, Guard, NodeHandles, required};
use millrace_metadata::{Command, Topic, redrive_group};
use millrace_model::{Message, Offset, ProblemSubject, own_words};
use millrace_share::Queues;
use millrace_shares::Tenant;
use millrace_topic_io::{Account, NamedLocks, TopicError, TopicIo};
use plan::RedrivePlan;
use std::sync::Arc;
use thiserror::Error;

/// The reason why a redrive has ended early. Another one continues there.
#[own_words]
#[derive(Debug, Error)]
pub(crate) enum RedriveError {
    #[error(transparent)]
    Topic(TopicError),
    #[error(transparent)]
    Transform(TaskError),
    #[error("a share group cannot take its records: {0}")]
    Queue(Message),
    #[error("the record of the dead letter at offset {0} was deleted meanwhile")]
    RecordDeleted(Offset),
    #[error("a record is refused again, and so is its dead letter: {0}")]
    DeadLetterRefused(String),
    #[error("{source} ({sent} records were sent back before)")]
    Interrupted { sent: u64, source: Box<Self> },
}

impl RedriveError {
    /// Returns true if another attempt would fail, too.
    fn is_permanent(&self) -> bool {
        matches!(self, Self::Topic(error) if error.is_permanent())
    }

    fn into_control(self) -> ControlError {
        let cause = if let Self::Interrupted { source, .. } = &self { source } else { &self };
        if cause.is_permanent() {
            refusal(ErrorKind::Conflict, Message::of(&self))
        } else {
            ControlError::unavailable(self)
        }
    }
}

impl<E: Into<TopicError>> From<E> for RedriveError {
    fn from(error: E) -> Self {
        Self::Topic(error.into())
    }
}

/// The parts of a running node through which records go back.
#[derive(Clone, Debug)]
struct Handles {
    io: Arc<TopicIo>,
    connectors: Connectors,
    queues: Queues,
}

/// Sends dead letters back.
#[derive(Debug)]
pub struct RedriveService {
    guard: Arc<Guard>,
    metadata: Arc<dyn ClusterMetadata>,
    handles: Option<Handles>,
    /// A redrive holds the lock of its topic, because it would fence another one.
    redriving: NamedLocks,
}

impl RedriveService {
    /// Returns the service of a node.
    pub fn new(options: &ControlOptions, node: Option<&NodeHandles>, guard: Arc<Guard>) -> Self {
        Self {
            guard,
            metadata: Arc::clone(&options.metadata),
            handles: node.map(|node| Handles {
                io: Arc::clone(&node.io),
                connectors: node.connectors.clone(),
                queues: node.queues.clone(),
            }),
            redriving: NamedLocks::default(),
        }
    }

    /// Sends the dead letters of a dead-letter topic back, discards them, or only counts them.
    ///
    /// # Errors
    /// Fails if there is no such topic or chosen dead letter, or if a leader or a coordinator does not answer.
    pub fn run<'a>(
        &'a self,
        caller: &'a Caller,
        name: &'a str,
        request: RedriveRequest,
    ) -> BoxFuture<'a, Result<RedriveReport, ControlError>> {
        Box::pin(async move {
            let is_change = !request.dry_run;
            self.guard.authorize(caller, Operation::Read, Resource::topic(name))?;
            if is_change {
                // It moves the progress, and appends the dead letters of records that are refused again.
                self.guard.authorize(caller, Operation::Write, Resource::topic(name))?;
            }
            let topic = self.metadata.image().topic(name).filter(|topic| topic.view_of.is_none()).cloned();
            let topic = topic.ok_or_else(|| unknown_topic(name))?;
            let handles = required(&self.handles)?.clone();
            let turn = self.redriving.of(name);
            if let Some(chosen) = &request.only {
                progress::check_chosen(&handles.io, &topic, chosen).await?;
            }
            let (sender, is_discard) = (caller.clone(), request.discard);
            // The task continues if this future is dropped, so no transaction stays open.
            let work = Box::pin(async move {
                if request.dry_run {
                    return dry_run(&handles, &topic, (&sender, &request)).await;
                }
                let _turn = turn.lock().await;
                run(&handles, &topic, (&sender, &request)).await
            });
            let task = tokio::spawn(Tenant::current().run(work));
            let report = task.await.map_err(ControlError::unavailable)?.map_err(RedriveError::into_control)?;
            if is_change && is_discard {
                let change = self.guard.changed(caller, "discard", name);
                tracing::info!(parent: &change, topic = name, records = report.discarded, "dead letters discarded");
            } else if is_change {
                let change = self.guard.changed(caller, "redrive", name);
                tracing::info!(parent: &change, topic = name, records = report.records, "dead letters sent back");
            }
            Ok(report)
        })
    }
}

/// Counts what a redrive would do.
async fn dry_run(
    handles: &Handles,
    topic: &Topic,
    request: (&Caller, &RedriveRequest),
) -> Result<RedriveReport, RedriveError> {
    let retry = Retry { is_retriable: |error: &RedriveError| !error.is_permanent(), ..Retry::within(RETRY) };
    Ok(retry.run(|| RedrivePlan::take(handles, topic, request)).await?.dry_run())
}

/// Sends the dead letters of a dead-letter topic back. If the future is dropped, a transaction may stay open.
async fn run(
    handles: &Handles,
    topic: &Topic,
    request: (&Caller, &RedriveRequest),
) -> Result<RedriveReport, RedriveError> {
    let (id, mut report, mut retries) = (redrive_group(&topic.name), RedriveReport::default(), None);
    let io = &handles.io;
    let account = Account::new(io, vec![request.0.clone()], ProblemSubject::topic_part(&topic.name, "redrive"));
    let outcome = loop {
        let attempt = async {
            let mut producer = Producer::transactional(&io.client, &id).await?;
            producer.set_meter(Arc::<Account>::clone(&account));
            let plan = RedrivePlan::take(handles, topic, request).await?;
            send::all(handles, topic, (producer, &account), &plan, &mut report).await
        };
        let Err(error) = attempt.await else { break Ok(()) };
        if error.is_permanent() {
            break Err(error);
        }
        // The time counts from the first error, because an attempt may send dead letters for much longer.
        if let Err(error) = retries.get_or_insert_with(|| Retry::<()>::within(RETRY).backoff()).after(error).await {
            break Err(error);
        }
    };
    // A new epoch aborts an open transaction, and is granted only when the markers of the last one are written.
    drop(retried(|| Producer::transactional(&io.client, &id)).await);
    // New metadata makes tasks look into their inboxes at once.
    drop(io.cluster.propose(Command::BARRIER).await);
    let sent = report.records;
    let interrupted =
        |error| if sent > 0 { RedriveError::Interrupted { sent, source: Box::new(error) } } else { error };
    outcome.map(|()| report).map_err(interrupted)
}
