//! Elections of the controller.
//!
//! openraft's own elections are switched off: it draws its election timeout once for each process, so two candidates can tie for ever, and it has no
//! pre-vote, so a node that was cut off would depose the controller when it comes back. Here a node draws a new timeout for each campaign, and before
//! a campaign it asks the other voters whether they would vote for it. A voter that hears from the controller refuses. Therefore a flapping link
//! between two nodes changes nothing, and a node that reaches no majority does not increase the term.
//!
//! The times for answers and for votes double with each failure, so a delay that the probes do not measure only makes the election slower.

use super::messages::{Consent, NodeRequest, PreVote};
use super::pace::{LEASE, SILENCE, backed_off, vote_timeout};
use super::quorum::Quorum;
use super::types::ServerMetrics;
use futures::stream::{FuturesUnordered, StreamExt};
use itertools::Itertools as _;
use millrace_model::NodeId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Campaigns begin at a random moment of this period, so that candidates rarely tie.
const SPREAD: Duration = Duration::from_millis(150);
/// The time for the responses of the other voters on a fast network, at the first attempt.
const PRE_VOTE_TIMEOUT: Duration = Duration::from_millis(250);
/// How often a node without a controller logs what it waits for.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Campaigns whenever the controller is silent.
pub(super) async fn run(quorum: Arc<Quorum>) {
    let mut metrics = quorum.group.raft.server_metrics();
    // The other voters may start a moment later.
    let mut logged = Instant::now();
    // The rounds of questions without a majority, and the campaigns without a winner, since there was a controller.
    let mut unanswered = 0_u32;
    let mut lost = 0_u32;
    let mut accepted = quorum.contact.accepted();
    loop {
        if metrics.wait_for(|metrics| !metrics.state.is_leader()).await.is_err() {
            return;
        }
        quorum.contact.wait_for_silence(quorum.random_below(SPREAD)).await;
        if quorum.is_controller() || !quorum.may_campaign() {
            tokio::time::sleep(SPREAD).await;
            continue;
        }
        if std::mem::replace(&mut accepted, quorum.contact.accepted()) != accepted {
            unanswered = 0;
            lost = 0;
        }
        let vote = metrics.borrow().vote;
        let asked = Instant::now();
        let result = quorum.ask_voters(backed_off(PRE_VOTE_TIMEOUT, unanswered).min(quorum.pace.request())).await;
        unanswered = if matches!(result, PreVoteResult::NoMajority { .. }) { unanswered.saturating_add(1) } else { 0 };
        match result {
            PreVoteResult::Granted { after } => {
                // A node that has just started may not have measured the round trip yet. A vote takes as long as the question.
                let campaign = quorum.pace.campaign().max(asked.elapsed() * 2).max(SPREAD);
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
                let has_winner = |now: &ServerMetrics| now.vote != vote && now.current_leader.is_some();
                let limit = backed_off(campaign, lost).min(campaign.max(vote_timeout(&quorum.pace.options)));
                let is_decided = tokio::time::timeout(limit, metrics.wait_for(has_winner)).await.is_ok();
                lost = if is_decided { 0 } else { lost.saturating_add(1) };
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
        let backoff = backed_off(SPREAD, lost).min(quorum.pace.options.max_election_backoff);
        tokio::time::sleep(SPREAD + quorum.random_below(backoff)).await;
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
    async fn ask_voters(&self, limit: Duration) -> PreVoteResult {
        let voters = self.voters();
        let needed = voters.len() / 2; // and this node
        let mut questions: FuturesUnordered<_> =
            voters.iter().filter(|voter| **voter != self.me).map(|voter| self.ask_voter(*voter, limit)).collect();
        let (mut waits, mut missing) = (Vec::new(), Vec::new());
        let mut answered = 0;
        let began = Instant::now();
        // Once a majority has answered, a voter that is down must not hold up the next round.
        let mut deadline = None;
        loop {
            let next = match deadline {
                Some(deadline) => tokio::time::timeout_at(deadline, questions.next()).await.unwrap_or_default(),
                None => questions.next().await,
            };
            let Some((voter, consent)) = next else { break };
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
            if answered >= needed {
                deadline.get_or_insert_with(|| began + limit.max(began.elapsed() * 2));
            }
        }
        if waits.len() >= needed {
            return PreVoteResult::Granted { after: waits.into_iter().max().unwrap_or_default() };
        }
        if answered >= needed { PreVoteResult::Refused } else { PreVoteResult::NoMajority { missing } }
    }

    async fn ask_voter(&self, voter: NodeId, limit: Duration) -> (NodeId, Option<Consent>) {
        let Some(address) = self.address(voter) else { return (voter, None) };
        let question = NodeRequest::PreVote(PreVote { last: self.group.log.last() });
        let asked = self.raft_client.ask((voter, &address), &question, limit).await;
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
