//! Elections of the controller.
//!
//! openraft's own elections are switched off: it draws its election timeout once for each process, so two candidates can tie for ever, and it has no
//! pre-vote, so a node that was cut off would depose the controller when it comes back. Here a node draws a new timeout for each campaign, and before
//! a campaign it asks the other voters whether they would vote for it. A voter that hears from the controller refuses. Therefore a flapping link
//! between two nodes changes nothing, and a node that reaches no majority does not increase the term.

use super::contact::SILENCE;
use super::messages::{Consent, NodeRequest, PreVote};
use super::quorum::Quorum;
use futures::stream::{FuturesUnordered, StreamExt};
use itertools::Itertools as _;
use millrace_model::NodeId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Raft grants no vote for this time after it has accepted a request of the controller. openraft ends a request for a vote shortly before this time,
/// so it must suffice to sync a vote to a slow disk.
pub(super) const LEASE: Duration = Duration::from_millis(500);
/// Campaigns begin at a random moment of this period, so that candidates rarely tie.
const SPREAD: Duration = Duration::from_millis(150);
/// The time for the responses of the other voters.
const PRE_VOTE_TIMEOUT: Duration = Duration::from_millis(250);
/// How often a node without a controller logs what it waits for.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Campaigns whenever the controller is silent.
pub(super) async fn run(quorum: Arc<Quorum>) {
    let mut metrics = quorum.group.raft.server_metrics();
    // The other voters may start a moment later.
    let mut logged = Instant::now();
    loop {
        if metrics.wait_for(|metrics| !metrics.state.is_leader()).await.is_err() {
            return;
        }
        quorum.contact.wait_for_silence(quorum.random_below(SPREAD)).await;
        if quorum.is_controller() || !quorum.may_campaign() {
            tokio::time::sleep(SPREAD).await;
            continue;
        }
        let vote = metrics.borrow().vote;
        match quorum.ask_voters().await {
            PreVoteResult::Granted { after } => {
                tokio::time::sleep(after).await;
                // If this node has voted for another one meanwhile, a campaign would depose the winner.
                if quorum.contact.is_fresh() || metrics.borrow().vote != vote || !quorum.may_campaign() {
                    continue;
                }
                tracing::info!(node = %quorum.me, "the controller is silent; this node is a candidate");
                if let Err(error) = quorum.group.raft.trigger().elect().await {
                    tracing::error!(%error, "the metadata log has stopped; this node must be restarted");
                    return;
                }
                let elected = metrics.wait_for(|metrics| metrics.state.is_leader() || quorum.contact.is_fresh());
                drop(tokio::time::timeout(LEASE, elected).await);
            }
            PreVoteResult::Refused => {}
            PreVoteResult::NoMajority { missing } => {
                if logged.elapsed() >= LOG_INTERVAL {
                    logged = Instant::now();
                    let missing = missing.iter().join(", ");
                    tracing::warn!(
                        missing,
                        "the cluster has no controller, because a majority of the voters does not answer"
                    );
                }
            }
        }
        tokio::time::sleep(SPREAD + quorum.random_below(SPREAD)).await;
    }
}

/// The result of a question to all voters.
#[derive(Debug, PartialEq, Eq)]
enum PreVoteResult {
    /// A majority would vote for this node after this time.
    Granted { after: Duration },
    /// A majority answers, but it has a controller or later entries.
    Refused,
    /// These voters do not answer.
    NoMajority { missing: Vec<NodeId> },
}

impl Quorum {
    /// Returns true if this node is a voter, and has all entries that it has confirmed.
    fn may_campaign(&self) -> bool {
        self.takes_part() && self.group.log.owed().is_none() && self.voters().contains(&self.me)
    }

    /// Asks the other voters whether they would vote for this node.
    async fn ask_voters(&self) -> PreVoteResult {
        let voters = self.voters();
        let needed = voters.len() / 2; // and this node
        let mut questions: FuturesUnordered<_> =
            voters.iter().filter(|voter| **voter != self.me).map(|voter| self.ask_voter(*voter)).collect();
        let (mut waits, mut missing) = (Vec::new(), Vec::new());
        let mut answered = 0;
        while let Some((voter, consent)) = questions.next().await {
            match consent {
                Some(Consent { granted: true, after_ms }) => {
                    answered += 1;
                    waits.push(Duration::from_millis(after_ms).min(LEASE));
                }
                Some(Consent { granted: false, .. }) => answered += 1,
                None => missing.push(voter),
            }
            if waits.len() >= needed {
                break;
            }
        }
        if waits.len() >= needed {
            return PreVoteResult::Granted { after: waits.into_iter().max().unwrap_or_default() };
        }
        if answered >= needed { PreVoteResult::Refused } else { PreVoteResult::NoMajority { missing } }
    }

    async fn ask_voter(&self, voter: NodeId) -> (NodeId, Option<Consent>) {
        let Some(address) = self.address(voter) else { return (voter, None) };
        let question = NodeRequest::PreVote(PreVote { last: self.group.log.last() });
        let asked = self.client.ask((voter, &address), &question, PRE_VOTE_TIMEOUT).await;
        let consent = asked.inspect_err(|error| tracing::debug!(%voter, %error, "a voter does not answer"));
        (voter, consent.ok().filter(|_| self.may_elect_with(voter)))
    }

    /// Answers the question of a candidate.
    pub(super) fn consent(&self, from: NodeId, candidate: &PreVote) -> Consent {
        let has_controller = if self.is_controller() { self.has_authority() } else { self.contact.is_fresh() };
        let lease = (self.contact.accepted() + LEASE).saturating_duration_since(Instant::now());
        // One more millisecond, because the candidate waits for whole ones.
        let after_ms = if lease.is_zero() { 0 } else { u64::try_from(lease.as_millis()).unwrap_or(0) + 1 };
        let is_electable = self.may_elect_with(from) && candidate.last >= self.group.log.confirmed().last;
        Consent { granted: !has_controller && is_electable, after_ms }
    }
}

const _: () = assert!(
    SILENCE.as_millis() >= LEASE.as_millis(),
    "a candidate whose controller is silent rarely waits for the lease"
);
