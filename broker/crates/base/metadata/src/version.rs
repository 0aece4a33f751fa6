//! Versions of the metadata. The version of a cluster determines which commands it uses and what they do, so that nodes of different releases
//! compute the same image during an upgrade.
//!
//! A release that adds a command, or changes the effect of one, adds a version. It must not propose the command before the cluster has that version.

use crate::{ApplyError, Command, Image, Response};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A version of the metadata that this release knows. Others cannot be decoded, so a node never applies what follows them in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "i16", into = "i16")]
#[repr(i16)]
pub enum MetadataVersion {
    /// The version of clusters that never set one.
    #[default]
    V1 = 1,
    /// Brokers can be drained, partitions are pinned, and the controller spreads replicas when brokers join or leave.
    /// Plugins can have state and tables, and can be paused, reset and rolled back.
    V2 = 2,
    /// If all replicas that could lead may have lost records, the one with the most complete log is elected. A move does not leave fewer
    /// copies of the committed records than `min.insync.replicas`.
    V3 = 3,
    /// Single replicas can be offline, so a failed data directory does not fence its broker. Plugins can have a rate, standbys and a
    /// circuit breaker.
    V4 = 4,
    /// A cancelled move restores the replicas from before it. If the last complete replica of a partition was unregistered and returns, the most
    /// complete log is elected.
    V5 = 5,
    /// The cluster has connectors, and plugins at the follow stage can have grants. Removed nodes leave the Raft group.
    V6 = 6,
    /// Plugins at the produce stage can have a dead-letter topic. Plugins need grants for the clock and for random numbers, and their configs can
    /// refer to secrets. Changelogs move with their topics.
    V7 = 7,
    /// The committed offset of a plugin at the follow stage names the versions that have processed its records. The
    /// cluster has the connector `mirror` and mirror topics.
    V8 = 8,
    /// The state machine checks the topics that plugins use.
    /// A broker can neither start nor be unfenced with the address or the data directory of another one.
    /// Filters and routers can retract keys.
    /// After a loss of records, the logs of all replicas are compared. A replica on a full disk stays online if its partition needs it.
    /// A plugin that a rollback adds again can continue at its offset.
    /// Aggregates have options for late records and idle partitions.
    V9 = 9,
    /// The cluster has ACLs, credentials, quotas and delegation tokens. Brokers have several listeners.
    /// Attachments and connectors have owners.
    V10 = 10,
    /// The cluster has share groups, streams groups, levels of features and subscriptions to the metrics of clients. Brokers can be
    /// cordoned. It has a schema registry, and ACLs for its subjects.
    V11 = 11,
    /// The image keeps the topics that plugins, connectors and queues have had, and the removals of users. Queues have owners. Internal
    /// topics that are in use cannot be deleted. Schemas can have Protobuf's editions. Plugins at the follow stage form chains, and
    /// aggregates can have several inputs.
    /// Tables can have a history, and plugins at every stage can have one. Sources report when they have caught up.
    /// The image keeps the recent losses of readers. Queues can hold back retention.
    /// Queues can keep the order of each key, and their jobs can expire and be cancelled.
    /// The cluster can have a bucket, in which partitions have archives. A query can define a topic.
    /// The cluster has the connector `iceberg`.
    V12 = 12,
    /// A node can return with an empty data directory. A partition can come back from the bucket, and a damaged archive can be
    /// written again. An attachment has the traits that its plugin has declared, and its results can name their outputs.
    /// A change of a topic can override its dependents. Several tasks of a query can read one merged topic.
    V13 = 13,
    /// The image knows which values files have set, which users belong to a set of files, and which topics a node's files reserve.
    /// Shared configs follow the node files. A partition records where its log has continued after a loss, and the registry skips ids
    /// in all contexts.
    V14 = 14,
}

impl MetadataVersion {
    /// The newest version that this release knows.
    pub const NEWEST: Self = Self::V14;

    /// Returns its number, which Kafka's tools call the level of a feature.
    pub const fn level(self) -> i16 {
        self as i16
    }
}

impl From<MetadataVersion> for i16 {
    fn from(version: MetadataVersion) -> Self {
        version.level()
    }
}

impl TryFrom<i16> for MetadataVersion {
    type Error = String;

    fn try_from(level: i16) -> Result<Self, String> {
        let known = [
            Self::V1,
            Self::V2,
            Self::V3,
            Self::V4,
            Self::V5,
            Self::V6,
            Self::V7,
            Self::V8,
            Self::V9,
            Self::V10,
            Self::V11,
            Self::V12,
            Self::V13,
            Self::V14,
        ];
        let found = known.into_iter().find(|version| version.level() == level);
        found.ok_or_else(|| format!("metadata version {level} is not among the known versions 1 to {}", Self::NEWEST))
    }
}

impl fmt::Display for MetadataVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.level().fmt(f)
    }
}

impl Command {
    /// Returns the first version that has the command. Its arguments can need a later one.
    pub(crate) const fn version(&self) -> MetadataVersion {
        match self {
            Self::Restore(crate::RestoreChange::Deletion(_)) | Self::AddOutputs { .. } => MetadataVersion::V13,
            Self::Override { .. } | Self::Schemas(crate::schemas::SchemaChange::Withdraw { .. }) => {
                MetadataVersion::V13
            }
            Self::ControlFollower { .. }
            | Self::MoveReplicas { .. }
            | Self::UnpinPartitions
            | Self::SetDrained { .. } => MetadataVersion::V2,
            Self::ReportCuts(_)
            | Self::ReportOldLogs { .. }
            | Self::ReportNodeFile { .. }
            | Self::Schemas(crate::schemas::SchemaChange::SkipIds { .. }) => MetadataVersion::V14,
            Self::ReportLostRecords { .. } | Self::ReportLogEnds { .. } => MetadataVersion::V3,
            Self::SetReplicasOffline { .. } => MetadataVersion::V4,
            Self::SetFromFile { .. } => MetadataVersion::V14,
            Self::RetireNode { .. } => MetadataVersion::V6,
            Self::YieldReplicas { .. } | Self::Expect(_) => MetadataVersion::V9,
            Self::Query { .. }
            | Self::Queue { .. }
            | Self::RecordLosses { .. }
            | Self::Bucket(_)
            | Self::Restore(_) => MetadataVersion::V12,
            Self::Security(_) => MetadataVersion::V10,
            Self::Schemas(_) | Self::SetFeature { .. } | Self::SetSubscription { .. } | Self::SetCordoned { .. } => {
                MetadataVersion::V11
            }
            Self::ReserveTopics { .. } => MetadataVersion::V14,
            _ => MetadataVersion::V1,
        }
    }
}

impl Image {
    /// Returns the metadata version of the cluster.
    pub const fn version(&self) -> MetadataVersion {
        self.version
    }

    /// Refuses a command that needs a later version than the cluster has.
    pub(crate) fn require(&self, needed: MetadataVersion) -> Result<(), ApplyError> {
        if self.version < needed {
            return Err(ApplyError::request(format!("the command needs metadata version {needed}")));
        }
        Ok(())
    }

    pub(crate) fn upgrade(&mut self, version: MetadataVersion) -> Result<Response, ApplyError> {
        if version < self.version {
            let reason = format!("the cluster has metadata version {}, and cannot return to {version}", self.version);
            return Err(ApplyError::Request { reason });
        }
        if self.version == MetadataVersion::V1 && version > self.version {
            // It is not known which of their replicas a person has chosen.
            self.pin_all(true);
        }
        self.version = version;
        Ok(Response::Done)
    }
}
