//! The last image that was applied, and the work that remains of it and of earlier ones.

use millrace_model::TopicId;
use std::collections::BTreeMap;
use tokio::sync::watch;

#[derive(Debug, Default)]
pub(super) struct State {
    /// The index of the last image that was applied.
    pub(super) index: u64,
    /// The topics for which work remains, by the index of its image and a number of its own.
    pub(super) unfinished: BTreeMap<(u64, u64), TopicId>,
    numbers: u64,
}

impl State {
    /// Returns true if the images up to this index are applied to the topics that matter.
    pub(super) fn has_applied(&self, index: u64, matters: impl Fn(&TopicId) -> bool) -> bool {
        self.index >= index && !self.unfinished.range(..=(index, u64::MAX)).any(|(_, topic)| matters(topic))
    }
}

/// The progress of the partitions of a node.
#[derive(Debug, Default)]
pub(crate) struct Applied(pub(super) watch::Sender<State>);

impl Applied {
    /// Records that a topic's part of the image with this index is left to the background.
    pub(crate) fn postpone(&self, index: u64, topic: TopicId) -> Unfinished {
        let mut key = (index, 0);
        self.0.send_modify(|state| {
            state.numbers += 1;
            key.1 = state.numbers;
            state.unfinished.insert(key, topic);
        });
        Unfinished { state: self.0.clone(), key }
    }

    /// Records that all other parts of the image are applied.
    pub(crate) fn reach(&self, index: u64) {
        self.0.send_modify(|state| state.index = index);
    }

    pub(super) async fn until(&self, holds: impl FnMut(&State) -> bool) {
        // The sender lives as long as the partitions.
        _ = self.0.subscribe().wait_for(holds).await;
    }
}

/// A part of an image that counts as applied when this is dropped.
#[derive(Debug)]
pub(crate) struct Unfinished {
    state: watch::Sender<State>,
    key: (u64, u64),
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        self.state.send_modify(|state| _ = state.unfinished.remove(&self.key));
    }
}
