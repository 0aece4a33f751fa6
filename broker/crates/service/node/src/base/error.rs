//! The errors of a node's start.

use millrace_backup::OwnerError;
use millrace_bucket::OpenError;
use millrace_cluster::{ClusterError, ProposeError};
use millrace_storage::StorageError;
use std::path::PathBuf;
use thiserror::Error;

/// The reason why a node does not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The data directory contains a cluster, but `meta.properties` is missing or damaged.
    #[error(
        "{}/meta.properties is missing or damaged, so the node and the cluster of this data directory are not known: restore the \
         file from a backup (version=1, node.id, cluster.id, directory.id)",
        path.display()
    )]
    NoIdentity {
        /// The data directory.
        path: PathBuf,
    },
    /// The data directory cannot be used.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The cluster's metadata cannot be used.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The cluster refused a command of the starting node.
    #[error("the cluster refused a command of this node: {0}")]
    Propose(#[from] ProposeError),
    /// The data directory belongs to another node.
    #[error("{} belongs to node {found}, not to node {asked}: start with --node-id {found}, or with another --data-dir", path.display())]
    OtherNode {
        /// The data directory.
        path: PathBuf,
        /// The node that it belongs to.
        found: i32,
        /// This node.
        asked: i32,
    },
    /// The data directory has Kafka's data, and the user has not agreed to a takeover.
    #[error(
        "{} has Kafka's data, and a takeover cannot be undone: stop Kafka, back up the directory, and add --take-over; to leave \
         the data as it is, choose an empty directory with --data-dir",
        path.display()
    )]
    TakeOver {
        /// The data directory.
        path: PathBuf,
    },
    /// Kafka has dynamic configs of listeners, TLS or SASL that differ from the file of the node.
    #[error(
        "Kafka's data is not taken over, because these dynamic configs of listeners, TLS or SASL differ from the file and would be \
         lost: {keys}; copy their values to the file, or delete them in Kafka. `kafka-configs.sh --entity-type brokers \
         --entity-name {node}` shows them with --describe, except for passwords, and deletes them with --alter --delete-config"
    )]
    DynamicSecurity {
        /// The names of the configs.
        keys: String,
        /// This node.
        node: i32,
    },
    /// Kafka has records that are not in the directories of this broker.
    #[error("Kafka's data is not taken over, because these partitions {reason}: {partitions}; {next_step}")]
    LeftBehind {
        /// The first of the partitions.
        partitions: String,
        /// What they have in common.
        reason: &'static str,
        /// What an operator should do.
        next_step: &'static str,
    },
    /// One of several data directories does not fit the others.
    #[error("data-dir: {} {reason}", path.display())]
    Directory {
        /// The data directory.
        path: PathBuf,
        /// What is wrong, and the next step.
        reason: &'static str,
    },
    /// The broker configs are not valid.
    #[error("{0}")]
    Config(String),
    /// A socket cannot be bound.
    #[error("{option} {address}: {source}{}", if source.kind() == std::io::ErrorKind::AddrInUse { ": another program listens there; choose another port" } else { "" })]
    Listen {
        /// The option that names the address.
        option: &'static str,
        /// The address.
        address: String,
        /// The error of the system.
        source: std::io::Error,
    },
    /// The key, the credentials or the certificates of the bucket cannot be used.
    #[error(transparent)]
    Store(#[from] OpenError),
    /// The bucket is that of another cluster, has another key, or is in a store that ignores conditions.
    #[error(transparent)]
    Bucket(Box<OwnerError>),
    /// Plugins cannot run.
    #[error("plugins cannot run on this node: {0}")]
    Plugins(String),
}
