//! Provides the journal with which a node starts: its own, a repaired one, or a new one.

use super::error::ClusterError;
use super::id::new_cluster_id;
use super::joining::{Newcomer, Origin, find_cluster};
use super::journal::{Journal, State};
use super::messages::{NodeStatus, RELEASE};
use super::options::{ClusterOptions, OtherNodes};
use super::salvage::{self, FileDamage, Files, Salvage};
use super::seams::Seams;
use super::snapshot::{SnapshotFile, SnapshotRecord};
use super::types::{Entry, LogId, Member, Proposal, Vote};
use millrace_metadata::{Command, MetadataVersion};
use millrace_model::{IntoOrdered as _, Random};
use openraft::{CommittedLeaderId, EntryPayload, Membership};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The files at the start.
pub(super) struct Opened {
    pub(super) journal: Journal,
    pub(super) state: State,
    pub(super) snapshot: Option<SnapshotRecord>,
    pub(super) finding: Finding,
}

/// What a start has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    /// The files are intact, or the node is new to a cluster with other nodes.
    Sound,
    /// There were no files. The node has founded a cluster of one voter, whose first entry registers the broker.
    Founded,
    /// The files had this damage. The entries that are lost come from the other nodes.
    Repairable(String),
    /// The files had this damage, and an operator has accepted the loss.
    Accepted(String),
}

/// Opens the journal. If there is none, or if it is damaged, founds a cluster or asks the other nodes what to do.
pub(super) async fn open(
    options: &ClusterOptions,
    seams: &Seams,
    snapshot_file: &SnapshotFile,
    node: u64,
) -> Result<Opened, ClusterError> {
    let (snapshot, files) = salvage::examine(&seams.disk, &options.dir, snapshot_file, node)?;
    let (state, finding) = match files {
        Files::Missing => return create(options, seams, node).await,
        Files::Intact(journal, mut state) => {
            check_owner(options, &state, node)?;
            let Some(owed) = state.owed.take_if(|_| options.accepts_loss) else {
                return Ok(Opened { journal, state, snapshot, finding: Finding::Sound });
            };
            (state, Finding::Accepted(format!("the node had lost entries of the metadata up to {}", owed.index)))
        }
        Files::Damaged(mut salvage) => {
            let may_have_lost_power = options.broker.as_ref().is_none_or(|broker| broker.lost_unsynced);
            let is_doubtful = salvage.may_have_old_witness || salvage.relies_on_witness && may_have_lost_power;
            // A single node has nobody to ask, and no other node relies on what it has confirmed.
            if is_doubtful && options.others.is_some() {
                salvage.is_loss_known = false;
            }
            check_owner(options, &salvage.state, node)?;
            repair(options, seams, salvage).await?
        }
    };
    let journal = salvage::rewrite(&seams.disk, &options.dir, &state, snapshot.is_some())?;
    Ok(Opened { journal, state, snapshot, finding })
}

fn check_owner(options: &ClusterOptions, state: &State, node: u64) -> Result<(), ClusterError> {
    let path = options.dir.clone();
    if state.node != node {
        return Err(ClusterError::OtherNode { path, found: state.node, asked: options.node_id });
    }
    match state.cluster.clone().filter(|_| options.others.is_none()) {
        Some(cluster) => Err(ClusterError::NoOtherNodes { path, cluster }),
        None => Ok(()),
    }
}

/// Creates the journal of a node that has no files.
async fn create(options: &ClusterOptions, seams: &Seams, node: u64) -> Result<Opened, ClusterError> {
    let (state, finding) = match &options.others {
        None => (founded(options, seams, node), Finding::Founded),
        Some(others) => (joined(options, others, &*seams.random, node, None).await?, Finding::Sound),
    };
    let journal = Journal::format(Arc::clone(&seams.disk), &options.dir.join("journal"), &state)?;
    if finding == Finding::Founded {
        tracing::info!(node, dir = %options.dir.display(), "formed a new cluster");
    }
    Ok(Opened { journal, state, snapshot: None, finding })
}

/// Returns the state with which a node with damaged files continues.
async fn repair(options: &ClusterOptions, seams: &Seams, salvage: Salvage) -> Result<(State, Finding), ClusterError> {
    let cause = salvage.cause();
    let lost = salvage.lost_entries();
    let Salvage { mut state, damage, is_loss_known, .. } = salvage;
    let node = state.node;
    tracing::error!(cause, "the metadata of this node is damaged");
    let Some(lost) = lost else { return Ok((state, Finding::Repairable(cause))) };
    if options.accepts_loss {
        salvage::keep_copy(&*seams.disk, &options.dir);
        state.owed = None;
        let state = match &options.others {
            _ if state.last().is_some() => state,
            None => founded(options, seams, node),
            Some(others) => joined(options, others, &*seams.random, node, None).await?,
        };
        return Ok((state, Finding::Accepted(cause)));
    }
    let Some(others) = &options.others else {
        // The lost entries can have revoked rights or passwords, so the node does not continue unasked.
        let FileDamage { path, offset, reason } = damage;
        let reason = format!("{reason}, so {lost} of the metadata are lost");
        return Err(ClusterError::Corrupt { path, offset, reason });
    };
    if !is_loss_known {
        state = joined(options, others, &*seams.random, node, Some(state)).await?;
    }
    Ok((state, Finding::Repairable(cause)))
}

/// Returns the log of a new cluster of one voter, in which the voter is already elected and has proposed the first commands. A node with
/// its own committed vote becomes the leader without an election, also after a restart.
fn founded(options: &ClusterOptions, seams: &Seams, node: u64) -> State {
    let cluster_id = options.cluster_id.clone().unwrap_or_else(|| new_cluster_id(&*seams.random));
    let register = options.broker.clone().map(Command::RegisterBroker);
    let form = [Command::FormCluster { cluster_id }, Command::Upgrade(MetadataVersion::NEWEST)];
    let commands = form.into_iter().chain(register).collect();
    let members = [(node, Member::default())].into_map();
    let membership = Membership::new(vec![[node].into_set()], members);
    let entry = |index, payload| Entry { log_id: LogId::new(CommittedLeaderId::new(1, node), index), payload };
    let entries = VecDeque::from([
        entry(0, EntryPayload::Membership(membership)),
        entry(1, EntryPayload::Normal(Proposal::new(commands))),
    ]);
    State { node, vote: Some(Vote::new_committed(1, node)), entries, ..State::default() }
}

/// Returns the log of a node that has found its cluster. The founder's log begins with the membership; the others get
/// all entries from a controller. `remains` is the intact part of a damaged journal.
async fn joined(
    options: &ClusterOptions,
    others: &OtherNodes,
    random: &dyn Random,
    node: u64,
    remains: Option<State>,
) -> Result<State, ClusterError> {
    let former_cluster = remains.as_ref().and_then(|it| it.cluster.clone()).or_else(|| options.cluster_id.clone());
    let status = NodeStatus {
        release: Some(RELEASE.to_owned()),
        node: options.node_id,
        directory: others.directory,
        seeds: others.sorted_seeds(),
        // A node with a part of its metadata keeps the others from forming a new cluster.
        cluster: former_cluster.clone().filter(|_| remains.is_some()),
        former_cluster,
        only_controller: others.only_controller,
        max_version: Some(others.max_version.level()),
        protection: others.security.protection,
        admits_only_members: others.security.admits_only_members,
        members: BTreeMap::new(),
        standing: None,
    };
    let newcomer = Newcomer {
        status,
        address: others.address.clone(),
        was_member: others.was_member || remains.is_some(),
        forms: others.forms && remains.is_none(),
    };
    let mut state = remains.unwrap_or_else(|| State { node, ..State::default() });
    let cluster = match find_cluster(&newcomer, others).await? {
        Origin::Formed { cluster, voters } => {
            let cluster = cluster.unwrap_or_else(|| new_cluster_id(random));
            tracing::info!(node, cluster, voters = ?voters.keys().collect::<Vec<_>>(), "forming a new cluster");
            let membership = Membership::new(vec![voters.keys().copied().into_set()], voters);
            state.entries.push_back(Entry { log_id: LogId::default(), payload: EntryPayload::Membership(membership) });
            cluster
        }
        Origin::Joined { cluster } => {
            tracing::info!(node, cluster, "joining a cluster");
            cluster
        }
        Origin::Returned { cluster, confirmed } => {
            tracing::warn!(node, cluster, "this node returns to its cluster without its metadata");
            state.owe(&confirmed);
            cluster
        }
    };
    Ok(State { cluster: Some(cluster), ..state })
}
