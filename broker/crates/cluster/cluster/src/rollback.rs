//! A node whose data directory was rolled back, as the marks of the other nodes show (`marks`).
//!
//! It has forgotten votes and entries, like a node with an empty disk, and gets their upper bound from the other voters
//! in the same way (`returning`). Until then it neither votes, nor campaigns, nor confirms entries. But Raft runs, and
//! the node answers the same question of others. So several nodes that were rolled back do not wait for each other.

use super::joining::{ask, early};
use super::marks::Verdict;
use super::messages::{NodeStatus, RequestError, Standing};
use super::quorum::Quorum;
use super::returning::{await_entries, recall};
use super::salvage::ACCEPT_LOSS;
use super::types::{Vote, node_id};
use super::witness::Confirmed;
use millrace_model::{IntoOrdered as _, NodeId, join_all};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time for which a node that starts waits for the responses to its first probes.
const FIRST_PROBES: Duration = Duration::from_millis(300);
/// The time between two rounds of questions.
const INTERVAL: Duration = Duration::from_millis(50);
/// How often the reason for waiting is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Makes this node answer for what it has forgotten, if it turns out to be behind. `is_lacking` is true if the start
/// has listed lost entries already.
pub(super) async fn run(quorum: Arc<Quorum>, is_lacking: bool) {
    let seen_by = loop {
        match quorum.marks.verdict() {
            Verdict::Pending => sleep(INTERVAL).await,
            Verdict::Behind(node) => break node,
            Verdict::Settled(_) => return,
        }
    };
    let cause = format!("the data directory is an old copy, and lacks changes that node {seen_by} has seen");
    tracing::error!(cause, "this node asks the other voters what it has forgotten");
    let Some(confirmed) = quorum.await_bound(&cause).await else {
        quorum.marks.settle(None);
        return;
    };
    while let Err(error) = quorum.group.log.owe(confirmed.clone()).await {
        tracing::error!(%error, "the metadata log cannot be written; trying again");
        sleep(super::machine::RETRY).await;
    }
    quorum.marks.settle(confirmed.vote);
    if !is_lacking {
        await_entries(quorum, cause).await;
    }
}

/// Returns an upper bound of what the node `me` can have confirmed, or the reason why it must wait. Returns `None` if
/// the node is the only voter, because waiting would not help.
fn bound(me: NodeId, own: &Standing, statuses: &[NodeStatus], is_early: bool) -> Result<Option<Confirmed>, String> {
    let standings = statuses.iter().filter_map(|status| status.standing.as_ref()).chain([own]);
    let newest = standings.filter(|it| !it.voters.is_empty()).max_by_key(|it| it.confirmed.last);
    let is_only_voter = newest.is_some_and(|it| it.voters == [vec![me]]);
    if is_only_voter {
        return Ok(None);
    }
    let statuses: Vec<&NodeStatus> = statuses.iter().collect();
    recall(me, &statuses, is_early).map(Some)
}

impl Quorum {
    /// Asks the other nodes until [`bound`] has a result.
    async fn await_bound(&self, cause: &str) -> Option<Confirmed> {
        let mut addresses = self.seeds.iter().cloned().into_set();
        let mut logged = Instant::now();
        loop {
            let own = self.standing();
            addresses.extend(own.addresses.values().cloned());
            let statuses = self.statuses_at(&addresses).await;
            let reason = match bound(self.me, &own, &statuses, self.started.elapsed() < early(&self.pace.options)) {
                Ok(confirmed) => return confirmed,
                Err(reason) => reason,
            };
            // The old journal may lack voters, or their addresses.
            for standing in statuses.iter().filter_map(|status| status.standing.as_ref()) {
                addresses.extend(standing.addresses.values().cloned());
            }
            let reason = format!(
                "{cause}: {reason}. To continue without a voter that is lost for good, create the empty file \
                 cluster/{ACCEPT_LOSS} in the data directory of this node, and restart it"
            );
            self.progress.set(&reason);
            if logged.elapsed() >= LOG_INTERVAL {
                logged = Instant::now();
                tracing::warn!(reason, "this node cannot take part in its cluster yet");
            }
            sleep(INTERVAL).await;
        }
    }

    /// Returns the statuses of the other nodes of this cluster that answer at these addresses.
    async fn statuses_at(&self, addresses: &BTreeSet<String>) -> Vec<NodeStatus> {
        let mut questions = Vec::new();
        for address in addresses {
            if !address.is_empty() && *address != self.member.addr {
                questions.push(ask(&self.client.peers, address));
            }
        }
        let mut statuses: Vec<NodeStatus> = join_all(questions).await.into_iter().flatten().collect();
        statuses.retain(|status| status.node != self.me && status.cluster.as_ref() == Some(&self.cluster));
        statuses
    }

    /// Returns false while this node is behind, or while the nodes that run have had no time to tell it so.
    pub(super) fn takes_part(&self) -> bool {
        match self.marks.verdict() {
            Verdict::Pending if self.marks.has_voted() && self.started.elapsed() < FIRST_PROBES => {
                let members = self.members();
                let mut others = members.keys().copied().filter_map(node_id).filter(|node| *node != self.me);
                !members.is_empty() && others.all(|node| self.links.probed(node).is_some())
            }
            Verdict::Pending | Verdict::Settled(_) => true,
            Verdict::Behind(_) => false,
        }
    }

    /// Returns true if this node may elect a controller together with another one. That one may have started after the
    /// first probes, so it must have answered one.
    pub(super) fn may_elect_with(&self, node: NodeId) -> bool {
        let must_answer =
            self.marks.verdict() == Verdict::Pending && self.marks.has_voted() && self.member_of(node).is_some();
        // A probe is compared before it counts as answered, so the verdict is read again after that.
        (!must_answer || self.links.reached(node).is_some()) && self.takes_part()
    }

    /// Checks a request of Raft with this vote. Returns a higher vote that this node may have given and Raft has
    /// forgotten. Fails if the node takes no part yet.
    pub(super) fn forgotten_vote(&self, asked: &Vote) -> Result<Option<Vote>, RequestError> {
        if !self.takes_part() {
            return Err(RequestError::NotJoined);
        }
        let Verdict::Settled(Some(vote)) = self.marks.verdict() else { return Ok(None) };
        let leader = vote.leader_id;
        Ok((leader > asked.leader_id).then(|| Vote::new(leader.term, leader.node_id)))
    }
}
