//! Brings the metadata of any release to [`MetadataVersion::OLDEST`] before this node serves.
//!
//! The migration is one entry of the Raft log, so a node that is killed has either none of it or all. Nodes of the last
//! release accept that entry, and can go on running. Those of earlier releases must all have been stopped.

use super::error::{ClusterError, ProposeError};
use super::handle::ClusterHandle;
use super::versions::VersionInfo;
use millrace_metadata::{Command, MetadataVersion};
use millrace_model::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;

/// The time after which the other nodes are asked again.
const PAUSE: Duration = Duration::from_millis(250);

impl ClusterHandle {
    /// Returns when the image has at least the oldest version at which a node serves.
    ///
    /// # Errors
    /// Fails if a running node does not accept that version, or if this node cannot write its metadata.
    pub(super) async fn migrate(&self) -> Result<(), ClusterError> {
        let has_others = self.quorum().is_some();
        // The image may also be old because the node still replays its log. The command then changes nothing.
        while self.image().version() < MetadataVersion::OLDEST {
            if has_others && !is_majority_ready(&self.versions().await, &self.voters())? {
                tokio::time::sleep(PAUSE).await;
                continue;
            }
            let from = self.image().version();
            match self.propose(Command::Upgrade(MetadataVersion::OLDEST)).await {
                Ok(_) => tracing::info!(%from, to = %MetadataVersion::OLDEST, "raised the metadata version"),
                Err(ProposeError::Refused(_)) if self.image().version() > MetadataVersion::OLDEST => {}
                Err(error @ (ProposeError::Refused(_) | ProposeError::Stopped { .. })) => return Err(error.into()),
                Err(error) if !has_others => return Err(error.into()),
                Err(error) => {
                    tracing::warn!(%error, "the metadata version cannot be raised yet; trying again");
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
        Ok(())
    }
}

/// Returns true if enough voters have answered to commit the migration.
///
/// It does not wait for all nodes, because one that is lost could only be removed from a cluster that serves. A node
/// that comes later with an old release is refused.
fn is_majority_ready(answers: &BTreeMap<NodeId, Option<VersionInfo>>, voters: &[NodeId]) -> Result<bool, ClusterError> {
    let mut ready = 0;
    for (node, answer) in answers {
        let Some(answer) = answer else { continue };
        if answer.max_metadata_version < MetadataVersion::OLDEST.level() {
            return Err(ClusterError::OldNode { node: *node, max: answer.max_metadata_version });
        }
        if voters.contains(node) {
            ready += 1;
        }
    }
    Ok(ready > voters.len() / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decides for the voters 1 to 3 and the broker 4, which accept these versions or do not answer.
    fn decide(levels: [Option<i16>; 4]) -> Result<bool, ClusterError> {
        let answer = |max_metadata_version| VersionInfo { release: None, max_metadata_version };
        let answers = (1..).map(NodeId::new).zip(levels.map(|level| level.map(answer))).collect();
        is_majority_ready(&answers, &[1, 2, 3].map(NodeId::new))
    }

    #[test]
    fn the_migration_waits_for_a_majority_of_the_voters_and_not_for_a_lost_node() {
        assert!(!decide([Some(14), None, None, Some(14)]).unwrap());
        assert!(decide([Some(14), Some(13), None, None]).unwrap());
    }

    #[test]
    fn a_running_node_of_an_earlier_release_ends_the_start() {
        let error = decide([Some(14), Some(14), Some(14), Some(12)]).unwrap_err().to_string();
        assert!(error.starts_with("node 4 accepts metadata versions only up to 12"), "{error}");
    }
}
