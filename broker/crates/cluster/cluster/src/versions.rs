//! Keeps nodes that do not know the metadata version out of the cluster.
//!
//! A new cluster gets the newest version that all its voters know. An upgrade needs the answers of all nodes. A node
//! that comes later and does not accept the version learns it from the response to its first heartbeat, and ends its
//! start.

use super::error::ClusterError;
use super::handle::ClusterHandle;
use super::messages::{NodeRequest, NodeStatus, RELEASE, max_level};
use super::quorum::Quorum;
use futures::future::BoxFuture;
use millrace_metadata::{Command, MetadataVersion};
use millrace_model::{IntoOrdered as _, NodeId, join_all};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use thiserror::Error;

/// The time in which a node must say which versions it knows.
const LIMIT: Duration = Duration::from_secs(3);

/// The versions of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VersionInfo {
    /// The version of its program, if it states that.
    pub release: Option<String>,
    /// The newest metadata version that it accepts.
    pub max_metadata_version: i16,
}

/// Why the metadata version cannot be raised.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum UpgradeError {
    /// A node does not know the version.
    #[error("node {0} accepts metadata versions up to {1}; upgrade it, or raise its max-metadata-version")]
    TooOld(NodeId, i16),
    /// A node may not know the version.
    #[error("node {0} does not say which metadata versions it knows; start it, or remove it from the cluster")]
    NoAnswer(NodeId),
}

impl ClusterHandle {
    /// Returns the newest metadata version that this node accepts.
    pub fn max_version(&self) -> MetadataVersion {
        let level = self.quorum().and_then(|quorum| quorum.member.max_version);
        level.and_then(|level| level.try_into().ok()).unwrap_or(MetadataVersion::NEWEST)
    }

    /// Asks all voters and brokers whether they accept a metadata version.
    ///
    /// # Errors
    /// Fails with the first node that does not, or that does not answer.
    pub fn check_upgrade(&self, version: MetadataVersion) -> BoxFuture<'_, Result<(), UpgradeError>> {
        Box::pin(async move {
            for (node, found) in self.versions().await {
                let level = found.ok_or(UpgradeError::NoAnswer(node))?.max_metadata_version;
                if level < version.level() {
                    return Err(UpgradeError::TooOld(node, level));
                }
            }
            Ok(())
        })
    }

    /// Asks all voters and brokers for their versions. `None` stands for a node that does not answer.
    pub fn versions(&self) -> BoxFuture<'_, BTreeMap<NodeId, Option<VersionInfo>>> {
        Box::pin(async move {
            let nodes = self.image().brokers().map(|broker| broker.id()).chain(self.voters()).into_set();
            let asked: Vec<_> = nodes.iter().map(|node| self.version_of(*node)).collect();
            nodes.into_iter().zip(join_all(asked).await).into_map()
        })
    }

    async fn version_of(&self, node: NodeId) -> Option<VersionInfo> {
        if node == self.node_id() {
            return Some(VersionInfo {
                release: Some(RELEASE.to_owned()),
                max_metadata_version: self.max_version().level(),
            });
        }
        let quorum = self.quorum()?;
        let status = quorum
            .proposals
            .ask::<NodeStatus>((node, &quorum.address(node)?), &NodeRequest::Status, LIMIT)
            .await
            .ok()?;
        Some(VersionInfo { release: status.release, max_metadata_version: max_level(status.max_version) })
    }

    /// Returns when this node learns that it does not accept the version of its cluster.
    pub(super) async fn refused_version(&self) -> ClusterError {
        let max = self.max_version();
        if let Some(quorum) = self.quorum()
            && let Ok(level) = quorum.required_version.subscribe().wait_for(|level| *level > max.level()).await
        {
            return ClusterError::MetadataVersion { level: *level, max };
        }
        std::future::pending().await
    }
}

impl Quorum {
    /// Returns the first command of a new cluster.
    pub(super) fn form_cluster(&self) -> Command {
        let form = Command::FormCluster { cluster_id: self.cluster.clone() };
        let common = self.members().values().map(|member| max_level(member.max_version)).min();
        let version = common.and_then(|level| MetadataVersion::try_from(level).ok()).unwrap_or_default();
        Command::All(vec![form, Command::Upgrade(version.max(MetadataVersion::OLDEST))])
    }
}
