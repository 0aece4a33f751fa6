//! How far the partitions have followed the metadata.
//!
//! An image is applied without waiting for a disk. What has to wait, such as the removal of a log or the change of a
//! partition whose write is blocked, is finished in the background.

use super::partitions::Partitions;
use futures::future::BoxFuture;
use millrace_model::{IntoOrdered as _, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;

/// A disk that works needs much less for the rest of an image.
const SHORT_WAIT: Duration = Duration::from_millis(5);

#[derive(Debug, Default)]
struct State {
    /// The index of the last image that was applied.
    index: u64,
    /// The topics for which work remains, by the index of its image and a number of its own.
    unfinished: BTreeMap<(u64, u64), TopicId>,
    numbers: u64,
}

impl State {
    /// Returns true if the images up to this index are applied to the topics that matter.
    fn has_applied(&self, index: u64, matters: impl Fn(&TopicId) -> bool) -> bool {
        self.index >= index && !self.unfinished.range(..=(index, u64::MAX)).any(|(_, topic)| matters(topic))
    }
}

/// The progress of the partitions of a node.
#[derive(Debug, Default)]
pub(super) struct Applied(watch::Sender<State>);

/// A part of an image that counts as applied when this is dropped.
#[derive(Debug)]
pub(super) struct Unfinished {
    state: watch::Sender<State>,
    key: (u64, u64),
}

impl Applied {
    /// Records that a topic's part of the image with this index is left to the background.
    pub(super) fn postpone(&self, index: u64, topic: TopicId) -> Unfinished {
        let mut key = (index, 0);
        self.0.send_modify(|state| {
            state.numbers += 1;
            key.1 = state.numbers;
            state.unfinished.insert(key, topic);
        });
        Unfinished { state: self.0.clone(), key }
    }

    /// Records that all other parts of the image are applied.
    pub(super) fn reach(&self, index: u64) {
        self.0.send_modify(|state| state.index = index);
    }

    async fn until(&self, holds: impl FnMut(&State) -> bool) {
        // The sender lives as long as the partitions.
        _ = self.0.subscribe().wait_for(holds).await;
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        self.state.send_modify(|state| _ = state.unfinished.remove(&self.key));
    }
}

impl Partitions {
    /// Returns when the metadata up to this index has been applied to the partitions that are open. See
    /// [`Self::opened`] for the others.
    pub fn in_line_with(&self, index: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.local().applied.until(|state| state.has_applied(index, |_| true)).await;
        })
    }

    /// Like [`Self::in_line_with`], but waits only for the partitions of these topics.
    pub fn topics_in_line_with<'a>(&'a self, index: u64, topics: &'a BTreeSet<TopicId>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            self.local().applied.until(|state| state.has_applied(index, |topic| topics.contains(topic))).await;
        })
    }

    /// Like [`Self::in_line_with`], but does not wait for partitions whose disk blocks. The caller must look again at
    /// those that it finds unchanged.
    pub fn nearly_in_line_with(&self, index: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.local().applied.until(|state| state.index >= index).await;
            _ = tokio::time::timeout(SHORT_WAIT, self.in_line_with(index)).await;
        })
    }

    /// Waits like [`Self::nearly_in_line_with`], and returns the topics that are not in line with this index yet.
    pub fn topics_behind(&self, index: u64) -> BoxFuture<'_, BTreeSet<TopicId>> {
        Box::pin(async move {
            self.nearly_in_line_with(index).await;
            let state = self.local().applied.0.borrow();
            state.unfinished.range(..=(index, u64::MAX)).map(|(_, topic)| *topic).into_set()
        })
    }
}
