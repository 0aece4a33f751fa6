//! The errors of a start and of proposals.

use crate::Protection;
use millrace_metadata::{ApplyError, MetadataVersion};
use millrace_model::{Message, NodeId, own_words};
use std::io;
use std::path::PathBuf;
use thiserror::Error;

/// The reason why the cluster cannot be opened.
#[derive(Debug, Error)]
pub enum ClusterError {
    /// An administrator has removed the broker while its process was paused or cut off.
    #[error("broker {id} was unregistered while it was running; if it is started again, it joins as a new broker")]
    Unregistered {
        /// This node.
        id: NodeId,
    },
    /// Another process is this node.
    #[error(
        "node {id} already runs at {address}, with a copy of this data directory; if that is the right one, disable this service, and \
         otherwise stop the other one first"
    )]
    Duplicate {
        /// This node.
        id: NodeId,
        /// The address of the other process.
        address: String,
    },
    /// The node has moved, and this is the directory that it has left behind.
    #[error(
        "node {id} has run at {address} since this data directory was copied, and has newer records there; disable this service. If that \
         directory is lost, create the empty file cluster/restored in this one, and start the node again"
    )]
    OldCopy {
        /// This node.
        id: NodeId,
        /// Its registered address.
        address: String,
    },
    /// The data directory is from another cluster than the seeds.
    #[error(
        "{} belongs to the cluster {ours}, but most of the seeds are nodes of {theirs}: check data-dir and seeds in the node file",
        path.display()
    )]
    ForeignDirectory {
        /// The directory with the metadata.
        path: PathBuf,
        /// Its cluster.
        ours: String,
        /// The cluster of the seeds.
        theirs: String,
    },
    /// The disk returned an error.
    #[error("{operation} {}: {source}", path.display())]
    Io {
        /// The operation that failed.
        operation: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// A file has damage that a crash cannot cause.
    #[error("{} is damaged at offset {offset}: {reason}", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The position of the damage.
        offset: u64,
        /// A description of the damage.
        reason: String,
    },
    /// A file is intact, but has content that this release does not know.
    #[error("{} was written by a newer release of Millrace; start this node with that release: {reason}", path.display())]
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// The error of the decoder.
        reason: String,
    },
    /// This node does not accept the metadata version of its cluster.
    #[error(
        "the cluster has metadata version {level}, and this node accepts versions up to {max}; upgrade it, or raise its max-metadata-version"
    )]
    MetadataVersion {
        /// The version of the cluster.
        level: i16,
        /// The newest version that this node accepts.
        max: MetadataVersion,
    },
    /// The cluster has a metadata version at which this node does not serve, and another node does not let it rise.
    #[error(
        "node {node} accepts metadata versions only up to {max}, and this release needs {oldest}. If its node file has \
         max-metadata-version, remove that; otherwise stop all nodes, and then start each with this release",
        oldest = MetadataVersion::OLDEST
    )]
    OldNode {
        /// The other node.
        node: NodeId,
        /// The newest version that it accepts.
        max: i16,
    },
    /// The directory belongs to another node.
    #[error("{} belongs to node {found}, but this is node {asked}", path.display())]
    OtherNode {
        /// The directory.
        path: PathBuf,
        /// The node that it belongs to.
        found: u64,
        /// This node.
        asked: NodeId,
    },
    /// The directory belongs to another cluster.
    #[error("{} belongs to the cluster {found}, not to {asked}", path.display())]
    OtherCluster {
        /// The directory.
        path: PathBuf,
        /// The cluster it belongs to.
        found: String,
        /// The cluster that was expected.
        asked: String,
    },
    /// The node belongs to a cluster with other nodes, and its options do not say how to reach them.
    #[error("{} belongs to a node of the cluster {cluster}; the node's file needs the [cluster] table", path.display())]
    NoOtherNodes {
        /// The directory.
        path: PathBuf,
        /// The cluster.
        cluster: String,
    },
    /// The node id is negative.
    #[error("{id} is not a valid node id; it must not be negative")]
    NodeId {
        /// The number.
        id: NodeId,
    },
    /// The node can neither form nor join a cluster.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The registration of this node was refused.
    #[error("this node could not register: {0}")]
    Register(#[from] ProposeError),
    /// Raft did not start, or has ended.
    #[error("the metadata log has failed: {reason}")]
    Raft {
        /// The reason.
        reason: String,
    },
}

/// Why a new node can neither form nor join a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum JoinError {
    /// The node would open a secured cluster.
    #[error("node {node} of the cluster {}, but {}", protection.description(), protection.advice())]
    Unprotected {
        /// A secured node.
        node: NodeId,
        /// What it has and this one lacks.
        protection: Protection,
    },
    /// The cluster has logins, and no means to tell a node from a stranger.
    #[error(
        "node {node} asks its clients for a login, and admits no new node or disk, because its cluster port asks for no proof; \
         give all nodes the same cluster-secret-file, or a certificate and an authority, in [security]. The manual has the \
         steps for a running cluster in security/tls.md"
    )]
    Unproven {
        /// A node that admits only members.
        node: NodeId,
    },
    /// Two nodes have different seeds.
    #[error(
        "a new cluster needs the same seeds in the [cluster] table of every node, but here they are {}, and at {address} they are {}",
        ours.join(", "), theirs.join(", ")
    )]
    DifferentSeeds {
        /// The address of the other node.
        address: String,
        /// The seeds of this node.
        ours: Vec<String>,
        /// The seeds of the other node.
        theirs: Vec<String>,
    },
    /// Two nodes have the same node id.
    #[error("the nodes at {first} and {second} both have node-id = {id}; every node of a cluster needs its own")]
    SameNodeId {
        /// The node id.
        id: NodeId,
        /// The address of one node.
        first: String,
        /// The address of the other node.
        second: String,
    },
    /// Two seeds are the same node.
    #[error("the seeds {first} and {second} are the same node; list every node once")]
    SameNode {
        /// One seed.
        first: String,
        /// The other seed.
        second: String,
    },
    /// The seeds or the data directory belong to different clusters.
    #[error("{first} belongs to the cluster {one}, but {second} belongs to {other}")]
    OtherCluster {
        /// A seed, or the data directory of this node.
        first: String,
        /// Its cluster.
        one: String,
        /// Another seed.
        second: String,
        /// Its cluster.
        other: String,
    },
    /// Another data directory has the node id, and the cluster cannot take the node back.
    #[error(
        "the cluster {cluster} has had node {node} with another data directory, and has given it up in a recovery: \
         restore that directory, or start this node with a node-id that was never used in the cluster"
    )]
    OtherDirectory {
        /// The cluster.
        cluster: String,
        /// This node.
        node: NodeId,
    },
    /// A member of the cluster is older than the nodes that this one can run beside.
    #[error(
        "node {node} runs a release that is too old to run beside this one; stop all nodes, and then start each with \
         this release"
    )]
    OldNode {
        /// The other node.
        node: NodeId,
    },
}

/// The reason why a proposal failed.
#[own_words]
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ProposeError {
    /// The state machine refused the command.
    #[error(transparent)]
    Refused(#[from] ApplyError),
    /// Another node is the controller.
    #[error("this node is not the controller")]
    NotController {
        /// The controller, if it is known.
        controller: Option<NodeId>,
    },
    /// The command is too large.
    #[error("the change takes {bytes} bytes, and the limit is {limit}; make it in several requests")]
    TooLarge {
        /// The size of the command.
        bytes: usize,
        /// The largest size.
        limit: usize,
    },
    /// The metadata has become too large for more.
    #[error(
        "the cluster metadata takes {bytes} bytes, and nothing can be added above {limit}; delete topics or configs first"
    )]
    MetadataFull {
        /// The size of the last snapshot.
        bytes: u64,
        /// The size above which nothing can be added.
        limit: u64,
    },
    /// The command was not committed in time. It may still take effect.
    #[error("the command was not committed within {ms} ms; it may still take effect")]
    TimedOut {
        /// The timeout.
        ms: u128,
    },
    /// The controller failed while it had the command.
    #[error("it is not known whether the command took effect: {reason}")]
    Unknown {
        /// The failure.
        reason: Message,
    },
    /// The node is shutting down, or its metadata log has failed.
    #[error("the metadata log has stopped: {reason}")]
    Stopped {
        /// The reason.
        reason: Message,
    },
}
