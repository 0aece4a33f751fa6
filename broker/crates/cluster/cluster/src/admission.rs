//! Keeps nodes that would open a secured cluster out of it.
//!
//! Nodes tell each other in their status how they protect their clients. A node compares that with its own file when it
//! starts, so nodes that run are not disturbed while a cluster is secured one node after the other.

use super::error::JoinError;
use super::joining::ask;
use super::messages::NodeStatus;
use super::protection::NodeSecurity;
use super::quorum::Quorum;
use super::types::node_id;
use millrace_metadata::{AUDIT_TOPIC, Image};
use millrace_model::join_all;

impl NodeSecurity {
    /// Fails if another node has a protection that this one has omitted.
    pub(super) fn check_against<'a>(&self, others: impl Iterator<Item = &'a NodeStatus>) -> Result<(), JoinError> {
        for other in others {
            if let Some(protection) = other.protection.filter(|protection| self.omitted.contains(protection)) {
                return Err(JoinError::Unprotected { node: other.node, protection });
            }
        }
        Ok(())
    }
}

impl Quorum {
    /// Fails if the cluster was secured while this member was down. The image must be current.
    pub(super) async fn check_protection(&self) -> Result<(), JoinError> {
        // The question delays a start beside a node that does not answer, so a plainly open cluster is spared it.
        if self.security.omitted.is_empty() || !may_be_secured(&self.image()) {
            return Ok(());
        }
        let others = self.members().into_keys().filter_map(node_id).filter(|node| *node != self.me);
        let addresses: Vec<String> = others.filter_map(|node| self.address(node)).collect();
        let mut questions = Vec::new();
        for address in &addresses {
            questions.push(ask(&self.client.peers, address));
        }
        self.security.check_against(join_all(questions).await.iter().flatten())
    }
}

/// Returns true if the metadata has a trace of security. Certificates, tokens and the passwords of node files need no
/// stored user, but they come with another listener than `PLAINTEXT`, or with audit events.
fn may_be_secured(image: &Image) -> bool {
    image.security().revision > 0
        || image.brokers().any(|broker| !broker.registration.listeners.is_empty())
        || image.topic(AUDIT_TOPIC).is_some()
}
