//! Group commit: the proposals that arrive while an entry is written become the next entry, which needs one fsync.
//!
//! A node that is not the controller forwards its proposals there in the same way. A proposal is repeated only if it certainly is in no log. If the
//! controller fails while it has a proposal, the result is unknown, and the caller gets [`ProposeError::Unknown`].
//!
//! The size of an entry is limited, because the other nodes get it in one request.

use super::error::ProposeError;
use super::messages::{NodeRequest, ProposalResult};
use super::proposal::{AnswerSender, Applied, PendingProposal};
use super::quorum::{Group, Quorum};
use super::types::{Member, Outcome, Proposal};
use millrace_metadata::Command;
use millrace_model::{Message, NodeId, message};
use openraft::error::{ClientWriteError, RaftError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// The capacity of the queue, and the most proposals in one entry.
pub(super) const QUEUE: usize = 1024;

/// The size up to which commands are put into one entry. A larger command is alone in its entry.
const LARGEST_ENTRY: usize = 4 << 20;

/// The size by which the journal grows until a snapshot is written, even if there are few entries.
const SNAPSHOT_BYTES: u64 = 4 << 20;

/// The least time after which a node without a controller tries again.
const SHORTEST_RETRY: Duration = Duration::from_millis(10);

/// The time for the response of the controller. The callers have timeouts of their own.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns how many of the first proposals fit into one entry, at least one.
fn fitting(waiting: &[PendingProposal]) -> usize {
    let mut bytes = 0;
    let fits = |pending: &&PendingProposal| {
        bytes += pending.bytes;
        bytes <= LARGEST_ENTRY
    };
    waiting.iter().take_while(fits).count().max(1)
}

/// Writes or forwards proposals.
pub(super) struct Proposer {
    pub(super) group: Group,
    /// `None` on a node that is its own cluster.
    pub(super) quorum: Option<Arc<Quorum>>,
}

impl Proposer {
    /// Handles proposals until all handles are dropped.
    pub(super) async fn run(self, mut queue: mpsc::Receiver<PendingProposal>) {
        let mut waiting = Vec::new();
        while !waiting.is_empty() || queue.recv_many(&mut waiting, QUEUE).await > 0 {
            let later = waiting.split_off(fitting(&waiting).min(waiting.len()));
            self.commit(std::mem::replace(&mut waiting, later)).await;
            if self.group.log.has_grown_by(SNAPSHOT_BYTES) {
                // This fails only if Raft has stopped. The next proposal then returns that error.
                drop(self.group.raft.trigger().snapshot().await);
            }
        }
    }

    /// Tries until each proposal has a result or nobody waits for it any more.
    async fn commit(&self, mut batch: Vec<PendingProposal>) {
        loop {
            batch.retain(|pending| !pending.answer.is_closed());
            if batch.is_empty() {
                return;
            }
            let (commands, callers): (Vec<_>, Vec<_>) = batch
                .into_iter()
                .map(|pending| (pending.command, (pending.answer, pending.is_forwarded, pending.bytes)))
                .unzip();
            let proposal = Proposal::new(commands);
            let written = self.write(&proposal).await;
            let error = match written {
                Ok((index, outcome)) => {
                    for ((answer, ..), result) in callers.into_iter().zip(outcome) {
                        // The caller may have stopped waiting.
                        drop(answer.send(Ok(Applied { index, result })));
                    }
                    return;
                }
                Err(error) => error,
            };
            let (Some(quorum), ProposeError::NotController { .. }) = (&self.quorum, &error) else {
                return fail(callers.into_iter().map(|(answer, ..)| answer), &error);
            };
            let commands = Arc::unwrap_or_clone(proposal.commands).into_iter();
            let pending = commands.zip(callers);
            let pending = pending.map(|(command, (answer, is_forwarded, bytes))| PendingProposal {
                command,
                bytes,
                answer,
                is_forwarded,
            });
            let (forwarded, own): (Vec<_>, Vec<_>) = pending.partition(|pending| pending.is_forwarded);
            fail(forwarded.into_iter().map(|pending| pending.answer), &error);
            batch = quorum.forward(own).await;
        }
    }

    /// Writes an entry, if this node is the controller. After [`ProposeError::NotController`], the entry was not appended.
    async fn write(&self, proposal: &Proposal) -> Result<(u64, Outcome), ProposeError> {
        // A controller that the others cannot reach would keep them from an election with its entries.
        if self.quorum.as_ref().is_some_and(|quorum| quorum.is_controller() && !quorum.has_majority()) {
            return Err(ProposeError::NotController { controller: None });
        }
        let written = self.group.raft.client_write(proposal.clone());
        let written = match &self.quorum {
            None => written.await,
            Some(quorum) => tokio::select! {
                biased;
                written = written => written,
                // The entry may be in the log of the new controller or not.
                () = quorum.deposed() => return Err(unknown("another controller was elected")),
            },
        };
        written.map(|response| (response.log_id.index, response.data)).map_err(|error| failure(error, proposal))
    }
}

fn fail(answers: impl Iterator<Item = AnswerSender>, error: &ProposeError) {
    answers.for_each(|answer| drop(answer.send(Err(error.clone()))));
}

fn unknown(reason: impl Into<Message>) -> ProposeError {
    ProposeError::Unknown { reason: reason.into() }
}

fn failure(error: RaftError<u64, ClientWriteError<u64, Member>>, proposal: &Proposal) -> ProposeError {
    match error {
        // openraft returns this error also if the entry was appended and then replaced by another controller.
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) if proposal.is_appended() => {
            unknown("another controller was elected")
        }
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            ProposeError::NotController { controller: forward.leader_id.and_then(super::types::node_id) }
        }
        other => ProposeError::Stopped { reason: other.to_string().into() },
    }
}

impl Quorum {
    fn retry_pause(&self) -> Duration {
        self.pace.options.retry_backoff.max(SHORTEST_RETRY)
    }

    /// Waits until this node was the controller for some time and is not any more. An entry that is not answered then may never be.
    async fn deposed(&self) {
        let mut metrics = self.group.raft.server_metrics();
        drop(metrics.wait_for(|metrics| metrics.state.is_leader()).await);
        drop(metrics.wait_for(|metrics| !metrics.state.is_leader()).await);
        // The entry may have been committed just before.
        tokio::time::sleep(self.pace.recent()).await;
    }

    /// Forwards proposals to the controller. Returns those that have to be sent again.
    async fn forward(&self, batch: Vec<PendingProposal>) -> Vec<PendingProposal> {
        if batch.is_empty() {
            return batch;
        }
        let Some((controller, address)) = self.controller_address() else {
            tokio::time::sleep(self.retry_pause()).await;
            return batch;
        };
        let request = NodeRequest::Propose(batch.iter().map(|pending| pending.command.clone()).collect());
        let sent = self.proposals.ask::<Vec<ProposalResult>>((controller, &address), &request, FORWARD_TIMEOUT);
        let results = tokio::select! {
            biased;
            results = sent => results,
            () = self.succeeded(controller) => {
                return give_up(batch, unknown(message!("node {controller} was the controller and failed")));
            }
        };
        match results {
            Ok(results) if results.len() == batch.len() => {
                let again: Vec<_> =
                    batch.into_iter().zip(results).filter_map(|(one, result)| answer(one, result)).collect();
                if !again.is_empty() {
                    tokio::time::sleep(self.retry_pause()).await;
                }
                again
            }
            Ok(results) => give_up(batch, unknown(message!("node {controller} returned {} results", results.len()))),
            Err(error) if error.had_no_effect() => {
                tracing::debug!(%controller, %error, "a proposal could not be forwarded; trying again");
                tokio::time::sleep(self.retry_pause()).await;
                batch
            }
            Err(error) => give_up(batch, unknown(Message::of(&error))),
        }
    }

    /// Waits until a controller is elected again. That may be the same node after a power loss, which closes no connection.
    async fn succeeded(&self, controller: NodeId) {
        let id = u64::try_from(controller.get()).ok();
        let mut metrics = self.group.raft.server_metrics();
        let asked = (id, metrics.borrow().vote.leader_id().get_term());
        let elected = metrics
            .wait_for(|it| it.current_leader.is_some() && (it.current_leader, it.vote.leader_id().get_term()) != asked);
        drop(elected.await);
        tokio::time::sleep(self.retry_pause()).await;
    }

    /// Puts forwarded proposals into the queue of this node, and waits for the results.
    pub(super) async fn take_proposals(&self, commands: Vec<Command>) -> Vec<ProposalResult> {
        let mut answers = Vec::with_capacity(commands.len());
        for command in commands {
            answers.push(match PendingProposal::new(command, true) {
                Ok((pending, answered)) => Ok(self.queue.send(pending).await.is_ok().then_some(answered)),
                Err(error) => Err(ProposalResult::Unknown { reason: error.to_string() }),
            });
        }
        let mut results = Vec::with_capacity(answers.len());
        for answered in answers {
            results.push(match answered {
                Err(refused) => refused,
                Ok(None) => ProposalResult::NotController,
                Ok(Some(answered)) => match answered.await {
                    Ok(Ok(Applied { index, result })) => ProposalResult::Applied { index, result },
                    Ok(Err(ProposeError::NotController { .. })) => ProposalResult::NotController,
                    Ok(Err(error)) => ProposalResult::Unknown { reason: error.to_string() },
                    Err(_) => ProposalResult::Unknown { reason: "the controller shuts down".to_owned() },
                },
            });
        }
        results
    }
}

/// Fails all proposals. None of them has to be sent again.
fn give_up(batch: Vec<PendingProposal>, error: ProposeError) -> Vec<PendingProposal> {
    fail(batch.into_iter().map(|pending| pending.answer), &error);
    Vec::new()
}

/// Passes a result on. Returns the proposal if it has to be sent again.
fn answer(pending: PendingProposal, result: ProposalResult) -> Option<PendingProposal> {
    let answer = match result {
        ProposalResult::NotController => return Some(pending),
        ProposalResult::Applied { index, result } => Ok(Applied { index, result }),
        ProposalResult::Unknown { reason } => Err(unknown(reason)),
    };
    drop(pending.answer.send(answer));
    None
}
