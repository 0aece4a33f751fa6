//! The type configuration of openraft.

use super::runtime::SeamedRuntime;
use millrace_metadata::{ApplyError, Command, Response};
use millrace_model::NodeId;
use serde::{Deserialize, Serialize};
use std::io::Cursor;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use uuid::Uuid;

/// The commands of one Raft entry.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Proposal {
    pub(super) commands: Arc<Vec<Command>>,
    /// Set when this node begins to append the entry to its log. An entry that the log does not have can be proposed again without being
    /// applied twice.
    #[serde(skip)]
    appended: Arc<AtomicBool>,
}

impl Proposal {
    pub(super) fn new(commands: Vec<Command>) -> Self {
        Self { commands: Arc::new(commands), appended: Arc::default() }
    }

    pub(super) fn set_appended(&self) {
        self.appended.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_appended(&self) -> bool {
        self.appended.load(Ordering::Relaxed)
    }
}

impl PartialEq for Proposal {
    fn eq(&self, other: &Self) -> bool {
        self.commands == other.commands
    }
}

/// The results of the commands of one entry, in their order.
pub(super) type Outcome = Vec<Result<Response, ApplyError>>;

/// A member of the Raft group, as the membership in the log describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Member {
    /// The address for the other nodes; empty for the only node of a cluster without a `[cluster]` table. The current address of a broker
    /// is in its registration.
    pub(super) addr: String,
    /// The id of its data directory. A node with the same node id and another directory is not this member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) directory: Option<Uuid>,
    /// Whether it is no broker, so that it gets no replicas.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) only_controller: bool,
    /// The newest metadata version that it accepted when it became a member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) max_version: Option<i16>,
}

impl Member {
    /// Returns what remains of a node that a recovery has given up. It has no address, and no data directory is its own.
    pub(super) const fn lost() -> Self {
        Self { addr: String::new(), directory: Some(Uuid::nil()), only_controller: true, max_version: None }
    }
}

openraft::declare_raft_types!(
    /// The types of the metadata group.
    pub(super) Types:
        D = Proposal,
        R = Outcome,
        NodeId = u64,
        Node = Member,
        Entry = openraft::Entry<Types>,
        SnapshotData = Cursor<Vec<u8>>,
        AsyncRuntime = SeamedRuntime,
);

pub(super) type Entry = openraft::Entry<Types>;
pub(super) type LogId = openraft::LogId<u64>;
pub(super) type Vote = openraft::Vote<u64>;
pub(super) type Raft = openraft::Raft<Types>;
pub(super) type StorageError = openraft::StorageError<u64>;
pub(super) type StoredMembership = openraft::StoredMembership<u64, Member>;
pub(super) type SnapshotMeta = openraft::SnapshotMeta<u64, Member>;
pub(super) type ServerMetrics = openraft::metrics::RaftServerMetrics<u64, Member>;

/// Converts a Raft id to a node id.
pub(super) fn node_id(raft_id: u64) -> Option<NodeId> {
    i32::try_from(raft_id).ok().map(NodeId::new)
}
