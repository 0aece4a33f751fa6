//! The topics to which the files of a node give plugins. Only an apply creates them, so no record is stored without these.
//!
//! A node knows its own reservations at once and in every metadata version. From version 14 on, the other nodes know them too.

use super::error::ProposeError;
use super::handle::ClusterHandle;
use millrace_metadata::{ApplyError, Command, MetadataVersion, Reservation};
use millrace_model::{Message, NodeId, lock, own_words};
use std::collections::BTreeMap;
use thiserror::Error;

/// The reasons for which a node reserves topics, by their names.
pub(super) type Reservations = BTreeMap<String, Reservation>;

/// A topic that must be created from its file.
#[own_words]
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "the topic {name} must come from its file, because a file of node {node} {}; run `millrace apply` with that file, or \
     remove the file from the node",
    Message::from(reason.description())
)]
pub struct ReservedTopic {
    name: String,
    node: NodeId,
    /// What the file has.
    pub reason: Reservation,
}

impl From<ReservedTopic> for ProposeError {
    fn from(reserved: ReservedTopic) -> Self {
        Self::Refused(ApplyError::Request { reason: Message::of(&reserved) })
    }
}

impl ClusterHandle {
    /// Replaces the topics that this node reserves.
    ///
    /// # Errors
    /// Fails if the other nodes were not told. They are then reserved only on this node, and the caller tries again.
    pub async fn reserve_topics(&self, names: Reservations) -> Result<(), ProposeError> {
        lock(self.reserved()).clone_from(&names);
        let image = self.image();
        let id = self.node_id();
        let is_outdated = image.broker(id).is_some_and(|broker| broker.reserved != names);
        if is_outdated && !self.is_alone() && image.version() >= MetadataVersion::V14 {
            self.propose(Command::ReserveTopics { id, names }).await?;
        }
        Ok(())
    }

    /// Decides whether a topic may be created without its file. Whatever creates a topic for a client or a task asks this.
    ///
    /// # Errors
    /// Fails if the topic does not exist, and a node has reserved it.
    pub fn check_unreserved(&self, name: &str) -> Result<(), ReservedTopic> {
        let image = self.image();
        if image.topic(name).is_some() {
            return Ok(());
        }
        let own = lock(self.reserved()).get(name).map(|reason| (*reason, self.node_id()));
        let others = image.brokers().filter(|broker| broker.id() != self.node_id());
        let of_others = others.filter_map(|broker| Some((*broker.reserved.get(name)?, broker.id())));
        match own.into_iter().chain(of_others).min() {
            Some((reason, node)) => Err(ReservedTopic { name: name.to_owned(), node, reason }),
            None => Ok(()),
        }
    }
}
