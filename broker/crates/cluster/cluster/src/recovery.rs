//! Makes a node the only voter of its cluster, after a majority of the voters was lost for good.
//!
//! The command of the operator only leaves a request, because a stopped node cannot know what the other survivors have.
//! The next start asks them (`survivors`), and carries the recovery out if this node has the newest metadata.
//!
//! All entries of its log count as committed. They are replaced by a snapshot whose term and index are far above those of any other node, so the
//! other survivors install it in place of their own metadata. Lost nodes remain as [`Member::lost`]: if they return after all, they are refused.

use super::error::ClusterError;
use super::journal::{self, Journal, Record, State};
use super::snapshot::{SnapshotFile, SnapshotRecord};
use super::types::{LogId, Member, SnapshotMeta, StoredMembership, Vote, node_id};
use itertools::Itertools as _;
use millrace_metadata::{Image, RecoveryCost};
use millrace_model::{IntoOrdered as _, NodeId};
use millrace_storage::io::Disk;
use openraft::{CommittedLeaderId, EntryPayload, Membership};
use serde::Serialize;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use thiserror::Error;

/// The file in the directory of the metadata that asks for a recovery. It has the ids of the lost nodes, with commas.
const REQUEST: &str = "recover";
/// The largest request that is read.
const MAX_REQUEST: u64 = 1 << 20;
/// This must be a plausible step for `network::has_plausible_term`.
const SKIPPED_TERMS: u64 = 10_000;
/// Broker epochs and generations of plugins are indexes of the log, and must not be used twice.
const SKIPPED_ENTRIES: u64 = 1_000_000_000;

/// Why a cluster is not recovered.
#[derive(Debug, Error)]
pub enum RecoveryError {
    /// The metadata cannot be read or written.
    #[error(transparent)]
    Files(#[from] ClusterError),
    /// The node has no metadata.
    #[error("this node has no metadata of a cluster; recover the cluster on another node")]
    NoMetadata,
    /// The node is among the lost ones.
    #[error("node {0} is this node; name the nodes that are lost")]
    ThisNode(NodeId),
    /// A lost node is not a member.
    #[error("this node knows no node {0} in its cluster")]
    UnknownNode(NodeId),
    /// No recovery is needed.
    #[error(
        "a majority of the voters {0:?} is not lost; start them, and replace the lost nodes while the cluster runs"
    )]
    HasMajority(Vec<u64>),
}

/// What a recovery on this node does.
#[derive(Clone, Debug, Serialize)]
pub struct Recovery {
    /// The term of the node's last entry. The survivor with the highest term, and then the highest index, knows the most.
    pub term: u64,
    /// The index of that entry.
    pub index: u64,
    /// The other voters and brokers that are not lost.
    pub survivors: BTreeSet<NodeId>,
    /// What happens to the partitions.
    pub partitions: RecoveryCost,
}

/// Asks the node with the metadata in `dir` to recover its cluster at its next start, or with `dry_run` only says what
/// that would do. The caller must hold the lock of the data directory.
///
/// # Errors
/// Fails if the cluster has a majority without the lost nodes, or if the disk fails.
pub fn recover(
    disk: Arc<dyn Disk>,
    dir: &Path,
    lost: &BTreeSet<NodeId>,
    dry_run: bool,
) -> Result<Recovery, RecoveryError> {
    let plan = RecoveryPlan::new(Arc::clone(&disk), dir, lost)?;
    if !dry_run {
        let path = dir.join(REQUEST);
        let written = disk.replace_synced(&path, lost.iter().join(",").as_bytes());
        written.map_err(|source| ClusterError::Io { operation: "write", path, source })?;
    }
    let RecoveryPlan { last, survivors, partitions, .. } = plan;
    Ok(Recovery { term: last.leader_id.term, index: last.index, survivors, partitions })
}

/// Returns the lost nodes, if an operator has asked the node with the metadata in `dir` for a recovery.
pub(super) fn requested(disk: &dyn Disk, dir: &Path) -> Result<Option<BTreeSet<NodeId>>, ClusterError> {
    let path = dir.join(REQUEST);
    let bytes = match disk.read(&path, MAX_REQUEST) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(ClusterError::Io { operation: "read", path, source }),
    };
    let mut lost = BTreeSet::new();
    for id in String::from_utf8_lossy(&bytes).split(',') {
        let Ok(id) = id.trim().parse() else {
            let source = io::Error::other("it has no list of node ids; run `millrace cluster recover` again");
            return Err(ClusterError::Io { operation: "read", path, source });
        };
        lost.insert(NodeId::new(id));
    }
    Ok(Some(lost))
}

/// Removes the request for good, so that it cannot start another recovery.
pub(super) fn end_request(disk: &dyn Disk, dir: &Path) -> Result<(), ClusterError> {
    let path = dir.join(REQUEST);
    let removed = disk.remove_file(&path).and_then(|()| disk.sync_dir(dir));
    removed.map_err(|source| ClusterError::Io { operation: "remove", path, source })
}

/// A recovery on this node that has changed nothing yet.
pub(super) struct RecoveryPlan {
    journal: Journal,
    file: SnapshotFile,
    /// The content of the journal.
    pub(super) state: State,
    /// The last entry that the node has.
    pub(super) last: LogId,
    /// The other voters and brokers that are not lost.
    pub(super) survivors: BTreeSet<NodeId>,
    /// The stored addresses of all members and brokers, including the lost ones.
    pub(super) addresses: BTreeSet<String>,
    /// The metadata after the recovery.
    pub(super) image: Image,
    membership: Membership<u64, Member>,
    partitions: RecoveryCost,
}

impl RecoveryPlan {
    /// Reads the metadata in `dir`.
    pub(super) fn new(disk: Arc<dyn Disk>, dir: &Path, lost: &BTreeSet<NodeId>) -> Result<Self, RecoveryError> {
        let file = SnapshotFile::new(Arc::clone(&disk), dir);
        let (journal, state) = Journal::open(disk, &dir.join("journal"))?.ok_or(RecoveryError::NoMetadata)?;
        let snapshot = file.read()?;
        if state.purged > snapshot.as_ref().and_then(|record| record.meta.last_log_id) {
            // The entries between the snapshot and the journal are lost.
            return Err(RecoveryError::NoMetadata);
        }
        let (meta, image) = replay(snapshot, &state);
        let last = meta.last_log_id.filter(|_| image.cluster_id().is_some()).ok_or(RecoveryError::NoMetadata)?;
        let before = meta.last_membership.membership();
        let membership = only_voter(before, state.node, lost)?;
        let mut addresses = before.nodes().map(|(_, member)| member.addr.clone()).into_set();
        addresses.extend(image.brokers().filter_map(|broker| broker.registration.node_address.clone()));
        let (image, partitions) = image.recovered(lost);
        let nodes = before.voter_ids().filter_map(node_id).chain(image.brokers().map(|broker| broker.id()));
        let survivors = nodes.filter(|id| !lost.contains(id) && Some(*id) != node_id(state.node)).into_set();
        Ok(Self { journal, file, state, last, survivors, addresses, image, membership, partitions })
    }

    /// Makes this node the only voter. If that is interrupted, it can be planned again.
    pub(super) fn carry_out(mut self) -> Result<(), ClusterError> {
        let node = self.state.node;
        let term = self.state.vote.map_or(0, |vote| vote.leader_id().get_term()).saturating_add(SKIPPED_TERMS);
        let id = LogId::new(CommittedLeaderId::new(term, node), self.last.index.saturating_add(SKIPPED_ENTRIES));
        let meta = SnapshotMeta {
            last_log_id: Some(id),
            last_membership: StoredMembership::new(Some(id), self.membership),
            snapshot_id: format!("{term}-{}", id.index),
        };
        let snapshot = SnapshotRecord::new(meta, self.image.at(id.index));
        // The snapshot is the one step that takes effect: Raft then removes the entries before it. The vote must not be older.
        journal::encode(&Record::Vote(Vote::new(term, node)))
            .and_then(|vote| self.journal.append(&vote))
            .and_then(|()| self.file.write(&snapshot))
            .map_err(|source| ClusterError::Io { operation: "write", path: self.file.path().to_owned(), source })
    }
}

/// Applies the entries of the journal to the snapshot.
fn replay(snapshot: Option<SnapshotRecord>, state: &State) -> (SnapshotMeta, Image) {
    let (mut meta, mut image) = snapshot.map_or_else(Default::default, |record| (record.meta, record.image));
    let applied = meta.last_log_id;
    for entry in state.entries.iter().filter(|entry| Some(entry.log_id) > applied) {
        meta.last_log_id = Some(entry.log_id);
        match &entry.payload {
            EntryPayload::Normal(proposal) => {
                image =
                    proposal.commands.iter().fold(image, |image, command| image.apply(entry.log_id.index, command).0);
            }
            EntryPayload::Membership(next) => {
                meta.last_membership = StoredMembership::new(meta.last_log_id, next.clone())
            }
            EntryPayload::Blank => {}
        }
    }
    (meta, image)
}

/// Returns the members after a recovery on the node `me`.
fn only_voter(
    before: &Membership<u64, Member>,
    me: u64,
    lost: &BTreeSet<NodeId>,
) -> Result<Membership<u64, Member>, RecoveryError> {
    let mut members = before.nodes().map(|(id, member)| (*id, member.clone())).into_map();
    if !members.contains_key(&me) {
        return Err(RecoveryError::NoMetadata);
    }
    for node in lost {
        if node_id(me) == Some(*node) {
            return Err(RecoveryError::ThisNode(*node));
        }
        let member = u64::try_from(node.get()).ok().and_then(|id| members.get_mut(&id));
        *member.ok_or(RecoveryError::UnknownNode(*node))? = Member::lost();
    }
    let survives = |id: &&u64| members.get(id) != Some(&Member::lost());
    if before.get_joint_config().iter().all(|voters| voters.iter().filter(survives).count() > voters.len() / 2) {
        return Err(RecoveryError::HasMajority(before.voter_ids().collect()));
    }
    Ok(Membership::new(vec![[me].into_set()], members))
}
