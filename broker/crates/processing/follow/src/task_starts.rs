//! Which tasks have committed their first offset. A change of topic files is in force when all of them have one.

use futures::future::BoxFuture;
use millrace_model::TopicId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long a change of topic files waits for the first offsets.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
struct Progress {
    /// The index of the last metadata for which tasks were started.
    index: u64,
    /// The tasks without an offset: their topics and numbers.
    starting: BTreeSet<(TopicId, u64)>,
    /// The number of the next task.
    next: u64,
}

/// The tasks of a topic have not started in time.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("its plugins at the follow stage have not started within {} s; the broker tries it again", TIMEOUT.as_secs())]
pub struct StartTimeout;

/// The progress of the tasks of this node. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct TaskStarts(Arc<watch::Sender<Progress>>);

impl TaskStarts {
    /// Waits until the plugins at the follow stage have an offset in each partition of the topic that this node leads.
    /// They process every record that is produced later. Metadata up to this index is taken into account.
    ///
    /// # Errors
    /// Fails if that takes too long.
    pub fn ready(&self, topic: TopicId, index: u64) -> BoxFuture<'_, Result<(), StartTimeout>> {
        Box::pin(async move {
            let mut progress = self.0.subscribe();
            let is_ready = |progress: &Progress| {
                progress.index >= index && !progress.starting.iter().any(|(starting, _)| *starting == topic)
            };
            let waited = tokio::time::timeout(TIMEOUT, progress.wait_for(is_ready)).await;
            waited.map(drop).map_err(|_| StartTimeout)
        })
    }

    /// Records that the tasks for the metadata up to this index were started.
    pub(crate) fn advance(&self, index: u64) {
        self.0.send_modify(|progress| progress.index = index);
    }

    /// Adds a task without an offset.
    pub(crate) fn start(&self, topic: TopicId) -> StartingTask {
        let mut task = (topic, 0);
        self.0.send_modify(|progress| {
            task.1 = progress.next;
            progress.next += 1;
            progress.starting.insert(task);
        });
        StartingTask { task, task_starts: self.clone() }
    }
}

/// A task that may have no offset yet. Nobody waits for it after it was dropped.
#[derive(Debug)]
pub(crate) struct StartingTask {
    task: (TopicId, u64),
    task_starts: TaskStarts,
}

impl StartingTask {
    /// Records that the task has an offset.
    pub fn has_offset(&self) {
        self.task_starts.0.send_if_modified(|progress| progress.starting.remove(&self.task));
    }
}

impl Drop for StartingTask {
    fn drop(&mut self) {
        self.has_offset();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn a_change_waits_for_the_tasks_of_its_topic_until_they_have_an_offset_or_end() {
        let task_starts = TaskStarts::default();
        let [one, other] = [1, 2].map(|number| TopicId::new(uuid::Uuid::from_u128(number)));
        assert!(task_starts.ready(one, 1).now_or_never().is_none(), "the metadata was not applied");
        let (first, second) = (task_starts.start(one), task_starts.start(one));
        task_starts.advance(1);
        assert_eq!(task_starts.ready(other, 1).now_or_never(), Some(Ok(())));
        first.has_offset();
        assert!(task_starts.ready(one, 1).now_or_never().is_none());
        drop(second);
        assert_eq!(task_starts.ready(one, 1).now_or_never(), Some(Ok(())));
    }
}
