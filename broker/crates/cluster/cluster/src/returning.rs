//! A member that has lost entries of its journal, its vote, or its whole disk.
//!
//! Raft relies on two promises of a voter: it accepts nothing below its vote, and it votes for no candidate that lacks
//! an entry which it has confirmed. A node can keep both without the entries, if it knows an upper bound of its vote
//! and of its last entry. It has them from its witness, or else from the other voters ([`recall`]), before Raft starts.
//! Its journal keeps them, so a restart changes nothing.
//!
//! Until its log reaches that entry, the node does not campaign, and refuses its vote to a candidate whose log does not
//! reach it either. It confirms new entries as any follower does. The controller notices by itself that the log of a
//! follower has become shorter (openraft's feature `loosen-follower-log-revert`).

use super::messages::{NodeStatus, Standing};
use super::quorum::Quorum;
use super::salvage::ACCEPT_LOSS;
use super::types::{Member, node_id};
use super::witness::Confirmed;
use millrace_model::{IntoOrdered as _, NodeId, ProblemSubject};
use millrace_problems::{Code, Repaired};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often a node looks whether it has caught up.
const INTERVAL: Duration = Duration::from_millis(50);
/// How often it logs that it has not.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Returns an upper bound of what the node `me` can have confirmed, or the reason why it must wait.
///
/// Whatever has counted was confirmed by a majority, so the answers must include another node of every majority. A
/// voter that does not answer could still complete a majority with an old confirmation of this node. That is excluded
/// if all who answer follow the same node, and that node is among them or is this one. `is_early` is true while
/// requests from before the start of this node may be under way.
pub(super) fn recall(me: NodeId, statuses: &[&NodeStatus], is_early: bool) -> Result<Confirmed, String> {
    let others = statuses.iter().filter(|status| status.node != me);
    let mut answers: BTreeMap<NodeId, &Standing> =
        others.filter_map(|status| Some((status.node, status.standing.as_ref()?))).into_map();
    let informed = answers.values().copied().filter(|it| !it.voters.is_empty());
    let Some(newest) = informed.max_by_key(|it| it.confirmed.last) else {
        return Err("this node has lost its metadata, and no node that answers knows the voters".to_owned());
    };
    let voters = newest.voters.iter().flatten().copied().into_set();
    answers.retain(|node, _| voters.contains(node));
    let meets_every_majority = |set: &Vec<NodeId>| {
        let answered = set.iter().filter(|node| answers.contains_key(*node)).count();
        answered + set.len() / 2 >= set.len()
    };
    let leaders = answers.values().map(|it| it.confirmed.vote.map(|vote| vote.leader_id)).into_set();
    let leader = leaders.first().copied().flatten().and_then(|leader| node_id(leader.node_id));
    let is_settled = leaders.len() == 1 && leader.is_some_and(|leader| leader == me || answers.contains_key(&leader));
    let missing = voters.iter().filter(|node| **node != me && !answers.contains_key(*node));
    let missing: Vec<String> = missing.map(ToString::to_string).collect();
    if !newest.voters.iter().all(meets_every_majority) || !missing.is_empty() && (is_early || !is_settled) {
        let need = match missing.as_slice() {
            [] => "it was the only voter".to_owned(),
            nodes => format!("it waits for these voters, which may know more than the others: {}", nodes.join(", ")),
        };
        return Err(format!(
            "this node has lost its metadata, and {need}. If a majority of the voters is lost for good, run \
             `millrace cluster recover` on a node that has its metadata"
        ));
    }
    let votes = answers.values().filter_map(|it| it.confirmed.vote);
    Ok(Confirmed {
        cluster: None,
        vote: votes.max_by_key(|vote| vote.leader_id),
        last: answers.values().filter_map(|it| it.confirmed.last).max(),
    })
}

/// Lists that this node lacks entries until it has them again, and then lists the repair. `cause` describes the damage,
/// if this start has found it.
pub(super) async fn await_entries(quorum: Arc<Quorum>, cause: String) {
    let subject = ProblemSubject::node(quorum.me);
    let slot = quorum.group.problems.slot(Code::MetadataDamaged, subject.clone());
    let next_step = format!(
        "start the other voters. If none of them has that entry, create the empty file cluster/{ACCEPT_LOSS} in the \
         data directory of this node, and restart it"
    );
    let mut logged = Instant::now();
    while let Some(owed) = quorum.group.log.owed() {
        let waiting = format!("{cause}; this node waits for a controller that has the entry {}", owed.index);
        quorum.progress.set(&format!("{waiting}; {next_step}"));
        if logged.elapsed() >= LOG_INTERVAL {
            logged = Instant::now();
            tracing::warn!(reason = waiting, next_step, "this node lacks metadata that it has confirmed");
        }
        slot.report(waiting, next_step.clone());
        sleep(INTERVAL).await;
    }
    quorum.progress.set("this node has its metadata again, and registers with the controller");
    quorum.group.problems.report_repair(Repaired::Metadata, subject, format!("{cause}; the controller has sent them"));
}

impl Quorum {
    /// Returns what a node without its metadata needs to know of this one.
    pub(super) fn standing(&self) -> Standing {
        let members = self.members().into_iter().filter(|(_, member)| *member != Member::lost());
        let members: Vec<NodeId> = members.filter_map(|(id, _)| node_id(id)).collect();
        let is_running = |node: &NodeId| self.links.answer(*node).is_some_and(|it| it.is_recent());
        let mut voters = self.voter_sets();
        // The membership of a node that lacks entries may be old.
        voters.retain(|set| !set.is_empty() && self.group.log.owed().is_none());
        Standing {
            confirmed: self.group.log.confirmed(),
            voters,
            addresses: members.iter().map(|node| (*node, self.address(*node).unwrap_or_default())).into_map(),
            running: members.iter().copied().filter(is_running).into_set(),
            has_controller: self.live_controller().is_some(),
            version: self.image().version().level(),
            lacks_entries: self.group.log.owed().is_some(),
            offers_recovery: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{LogId, Vote};
    use openraft::CommittedLeaderId;

    const ME: NodeId = NodeId::new(1);

    /// Returns the status of one of the voters 1 to `voters`, which follows `leader` and has the entries up to `last`.
    fn status(node: i32, voters: i32, leader: u64, last: u64) -> NodeStatus {
        let confirmed = Confirmed {
            cluster: None,
            vote: Some(Vote::new_committed(4, leader)),
            last: Some(LogId::new(CommittedLeaderId::new(3, 2), last)),
        };
        let standing = Standing {
            confirmed,
            voters: vec![(1..=voters).map(NodeId::new).collect()],
            addresses: BTreeMap::new(),
            running: [].into(),
            has_controller: true,
            version: 13,
            lacks_entries: false,
            offers_recovery: false,
        };
        NodeStatus {
            node: NodeId::new(node),
            directory: uuid::Uuid::nil(),
            seeds: Vec::new(),
            cluster: Some("x".to_owned()),
            former_cluster: None,
            only_controller: false,
            max_version: None,
            release: None,
            protection: None,
            admits_only_members: false,
            members: BTreeMap::new(),
            standing: Some(standing),
        }
    }

    #[test]
    fn one_of_three_voters_needs_both_others_and_takes_the_most_that_they_know() {
        let [second, third] = [status(2, 3, 2, 9), status(3, 3, 3, 7)];
        let reason = recall(ME, &[&second], false).unwrap_err();
        assert!(reason.contains("than the others: 3."), "{reason}");
        let confirmed = recall(ME, &[&second, &third], true).unwrap();
        assert_eq!((confirmed.vote, confirmed.last.unwrap().index), (Some(Vote::new_committed(4, 3)), 9));
    }

    #[test]
    fn one_of_five_voters_needs_three_others_among_which_is_their_controller() {
        let following = |leader| [2, 3, 4].map(|node| status(node, 5, leader, 9));
        assert!(recall(ME, &following(2).each_ref(), false).is_ok());
        assert!(recall(ME, &following(1).each_ref(), false).is_ok());
        assert!(recall(ME, &following(2).each_ref(), true).is_err(), "the fifth gets time to answer");
        assert!(recall(ME, &following(5).each_ref(), false).is_err(), "the fifth may count an old confirmation");
        assert!(recall(ME, &following(2).each_ref()[..2], false).is_err());
    }

    #[test]
    fn nodes_without_a_vote_cannot_speak_for_the_only_voter() {
        let reason = recall(ME, &[&status(2, 1, 1, 9)], false).unwrap_err();
        assert!(reason.contains("the only voter") && reason.contains("cluster recover"), "{reason}");
    }
}
