//! The difference between two images, from which the rest of the broker updates itself.

use crate::{Connector, Image, Partition, Topic};
use millrace_model::PartitionId;
use std::sync::Arc;

/// The change of one topic, partition or connector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change<T> {
    /// It was added.
    Added(T),
    /// It was removed.
    Removed(T),
    /// It was changed.
    Changed {
        /// The old value.
        before: T,
        /// The new value.
        after: T,
    },
}

impl<T> Change<T> {
    /// Returns the new value, or `None` if it was removed.
    pub const fn after(&self) -> Option<&T> {
        match self {
            Self::Added(after) | Self::Changed { after, .. } => Some(after),
            Self::Removed(_) => None,
        }
    }

    /// Returns the old value, or `None` if it was added.
    pub const fn before(&self) -> Option<&T> {
        match self {
            Self::Removed(before) | Self::Changed { before, .. } => Some(before),
            Self::Added(_) => None,
        }
    }

    fn of(before: Option<&T>, after: Option<&T>) -> Option<Self>
    where
        T: Clone + PartialEq,
    {
        match (before, after) {
            (None, Some(after)) => Some(Self::Added(after.clone())),
            (Some(before), None) => Some(Self::Removed(before.clone())),
            (Some(before), Some(after)) if before != after => {
                Some(Self::Changed { before: before.clone(), after: after.clone() })
            }
            _ => None,
        }
    }
}

impl Change<Arc<Topic>> {
    /// Returns the partitions that were added, removed or changed. All partitions of a topic that was removed were removed too.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionId, Change<&Partition>)> {
        let before = self.before().map_or(&[][..], |topic| &topic.partitions);
        let after = self.after().map_or(&[][..], |topic| &topic.partitions);
        let change = |at: usize| Change::of(before.get(at).as_ref(), after.get(at).as_ref());
        let changes = (0..before.len().max(after.len())).map(change);
        (0..).map(PartitionId::new).zip(changes).filter_map(|(id, change)| Some((id, change?)))
    }
}

/// The topics and connectors in which two images differ.
///
/// Topics are compared by id: a topic that was deleted and created again under the same name
/// is a `Removed` and an `Added`. Every `Removed` precedes every `Added`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Delta {
    /// Topics that were added, removed or changed.
    pub topics: Vec<Change<Arc<Topic>>>,
    /// Connectors that were added, removed or changed.
    pub connectors: Vec<Change<Arc<Connector>>>,
}

impl Delta {
    /// Returns the difference between an image and a newer one. Parts that both images share are not compared.
    pub fn between(old: &Image, new: &Image) -> Self {
        let mut topics = Vec::new();
        old.by_id.differences(&new.by_id, |before, after| match (before, after) {
            // An id that is used again under another name is another topic.
            (Some(before), Some(after)) if before.name != after.name => {
                topics.extend([Change::Removed(Arc::clone(before)), Change::Added(Arc::clone(after))]);
            }
            _ => topics.extend(Change::of(before, after)),
        });
        topics.sort_by_key(|change| !matches!(change, Change::Removed(_)));
        let mut connectors = Vec::new();
        old.connectors.differences(&new.connectors, |before, after| connectors.extend(Change::of(before, after)));
        Self { topics, connectors }
    }
}
