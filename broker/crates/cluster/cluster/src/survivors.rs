//! Chooses the survivor that recovers a cluster (`recovery`).
//!
//! A node that was asked for a recovery takes no part in Raft until it has compared its metadata with that of all other
//! survivors. They all rank each other by the same facts, so an operator can ask any number of them.
//!
//! Invariants:
//! - At most one node becomes the only voter, and no survivor has a later entry than that node.
//! - No cluster is recovered while it is seen to have a controller, or while a node that was named as lost answers.

use super::error::ClusterError;
use super::joining::{ask, has_controller_answered};
use super::messages::{NodeStatus, RELEASE, Standing};
use super::options::{ClusterOptions, OtherNodes};
use super::recovery::{self, RecoveryError, RecoveryPlan};
use super::seams::Seams;
use super::types::LogId;
use super::witness::Confirmed;
use itertools::Itertools as _;
use millrace_model::{NodeId, join_all};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::time::{Instant, sleep};

/// The time between two rounds of questions.
const INTERVAL: Duration = Duration::from_millis(100);
/// How often the reason for waiting is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// How the wait of a node that was asked for a recovery ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Choice {
    /// This node becomes the only voter.
    ThisNode,
    /// The cluster has a controller, so this node starts as usual.
    NotNeeded,
}

/// Why a recovery waits.
#[derive(Debug, PartialEq, Eq, Error)]
enum Obstacle {
    #[error(
        "node {0} was named as lost, but runs; stop it, or delete the file cluster/recover here and restart this node"
    )]
    LostNodeRuns(NodeId),
    #[error(
        "these nodes may have newer metadata, and do not answer: {}; start them, or run `millrace cluster recover` again \
         with their ids in --lost",
        .0.iter().join(", ")
    )]
    Silent(Vec<NodeId>),
    #[error(
        "node {0} has newer metadata than this node; stop it, run `millrace cluster recover` there too, and start it"
    )]
    NotAsked(NodeId),
    #[error("node {0} recovers the cluster")]
    OtherRecovers(NodeId),
}

/// Carries out the recovery that an operator has asked for, or waits until another survivor has done so.
pub(super) async fn recover_if_asked(options: &ClusterOptions, seams: &Seams) -> Result<(), ClusterError> {
    let Some(others) = &options.others else { return Ok(()) };
    let Some(lost) = recovery::requested(&*seams.disk, &options.dir)? else { return Ok(()) };
    match RecoveryPlan::new(Arc::clone(&seams.disk), &options.dir, &lost) {
        Ok(plan) => {
            let own = status(options.node_id, others, &plan);
            if await_choice(&own, others, &plan, &lost).await == Choice::ThisNode {
                plan.carry_out()?;
                tracing::warn!(
                    lost = lost.iter().join(", "),
                    "this node has recovered the cluster, and is its only voter"
                );
            }
        }
        Err(RecoveryError::Files(error @ ClusterError::Io { .. })) => return Err(error),
        // After a crash between the recovery and the end of its request, this node is a majority already. Damaged
        // files are left to the rest of the start.
        Err(error) => tracing::warn!(%error, "the request for a recovery is dropped"),
    }
    recovery::end_request(&*seams.disk, &options.dir)
}

/// Returns what this node tells the others while it waits.
fn status(node: NodeId, others: &OtherNodes, plan: &RecoveryPlan) -> NodeStatus {
    let standing = Standing {
        confirmed: Confirmed { last: Some(plan.last), ..plan.state.confirmed() },
        voters: Vec::new(),
        addresses: BTreeMap::new(),
        running: BTreeSet::new(),
        has_controller: false,
        version: plan.image.version().level(),
        lacks_entries: false,
        offers_recovery: true,
    };
    NodeStatus {
        node,
        directory: others.directory,
        seeds: others.sorted_seeds(),
        cluster: plan.image.cluster_id().map(ToString::to_string),
        former_cluster: None,
        only_controller: others.only_controller,
        max_version: Some(others.max_version.level()),
        release: Some(RELEASE.to_owned()),
        protection: others.security.protection,
        admits_only_members: others.security.admits_only_members,
        members: BTreeMap::new(),
        standing: Some(standing),
    }
}

/// Asks the other nodes until nothing stands in the way of a choice.
async fn await_choice(own: &NodeStatus, others: &OtherNodes, plan: &RecoveryPlan, lost: &BTreeSet<NodeId>) -> Choice {
    others.requests.join(own.clone());
    let mut addresses = plan.addresses.clone();
    addresses.extend(own.seeds.iter().cloned());
    addresses.retain(|address| !address.is_empty() && *address != others.address);
    let mut logged: Option<Instant> = None;
    loop {
        let answers = join_all(addresses.iter().map(|address| ask(&others.peers, address))).await;
        let mut statuses: Vec<NodeStatus> = answers.into_iter().flatten().collect();
        // A stored address may belong to a stranger by now. A survivor with an empty disk names no cluster.
        statuses
            .retain(|status| status.node != own.node && (status.cluster.is_none() || status.cluster == own.cluster));
        let reason = match choose(own, &statuses, &plan.survivors, lost) {
            Ok(choice) => return choice,
            Err(obstacle) => format!("the recovery of the cluster waits: {obstacle}"),
        };
        others.progress.set(&reason);
        if logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            logged = Some(Instant::now());
            tracing::warn!(reason, "this node cannot take part in its cluster yet");
        }
        sleep(INTERVAL).await;
    }
}

/// Decides by the statuses of the other nodes that have answered.
fn choose(
    own: &NodeStatus,
    statuses: &[NodeStatus],
    survivors: &BTreeSet<NodeId>,
    lost: &BTreeSet<NodeId>,
) -> Result<Choice, Obstacle> {
    if has_controller_answered(own.node, &Vec::from_iter(statuses)) {
        return Ok(Choice::NotNeeded);
    }
    if let Some(status) = statuses.iter().find(|status| status.standing.is_some() && lost.contains(&status.node)) {
        return Err(Obstacle::LostNodeRuns(status.node));
    }
    let has_answered = |node: &NodeId| statuses.iter().any(|status| status.node == *node);
    let silent: Vec<NodeId> = survivors.iter().copied().filter(|node| !has_answered(node)).collect();
    if !silent.is_empty() {
        return Err(Obstacle::Silent(silent));
    }
    // A node that has just recovered the cluster is its only voter, and is about to be elected.
    let has_recovered =
        |status: &&NodeStatus| status.standing.as_ref().is_some_and(|standing| standing.voters == [vec![status.node]]);
    if let Some(status) = statuses.iter().find(has_recovered) {
        return Err(Obstacle::OtherRecovers(status.node));
    }
    let best = statuses.iter().max_by_key(|status| rank(status)).filter(|status| rank(status) > rank(own));
    let Some(best) = best else { return Ok(Choice::ThisNode) };
    if best.standing.as_ref().is_some_and(|standing| standing.offers_recovery) {
        Err(Obstacle::OtherRecovers(best.node))
    } else {
        Err(Obstacle::NotAsked(best.node))
    }
}

/// Ranks a node by its last entry. Among equals, one that was asked comes first, and then the lowest id.
fn rank(status: &NodeStatus) -> Option<(Option<LogId>, bool, Reverse<NodeId>)> {
    let standing = status.standing.as_ref().filter(|standing| !standing.lacks_entries)?;
    Some((standing.confirmed.last, standing.offers_recovery, Reverse(status.node)))
}
