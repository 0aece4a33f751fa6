//! How far the partitions have followed the metadata.
//!
//! An image is applied without waiting for a disk. What has to wait, such as the removal of a log or the change of a
//! partition whose write is blocked, is finished in the background.

pub(super) mod progress;

use super::partitions::Partitions;
use futures::future::BoxFuture;
use millrace_model::{IntoOrdered as _, TopicId};
use std::collections::BTreeSet;
use std::time::Duration;

/// A disk that works needs much less for the rest of an image.
const SHORT_WAIT: Duration = Duration::from_millis(5);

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
