//! Which tasks have committed their first offset. A change of topic files is in force when all of them have one.

use futures::future::BoxFuture;
use millrace_model::TopicId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long a change of topic files waits while no task of the node gets its first offset.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long it waits at most. Thousands of tasks can take minutes to start.
const LONGEST_WAIT: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
struct Progress {
    /// The index of the last metadata for which tasks were started.
    index: u64,
    /// The tasks without an offset: their topics and numbers.
    starting: BTreeSet<(TopicId, u64)>,
    /// The number of the next task.
    next: u64,
    /// When a task has last got its offset.
    advanced_at: Option<Instant>,
}

impl Progress {
    fn is_starting(&self, topic: TopicId) -> bool {
        self.starting.range((topic, 0)..=(topic, u64::MAX)).next().is_some()
    }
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
            let is_ready = |progress: &Progress| progress.index >= index && !progress.is_starting(topic);
            let began = Instant::now();
            let mut deadline = began + TIMEOUT;
            while timeout_at(deadline, progress.wait_for(is_ready)).await.is_err() {
                let advanced_at = self.0.borrow().advanced_at.unwrap_or(began);
                deadline = (advanced_at + TIMEOUT).min(began + LONGEST_WAIT);
                if deadline <= Instant::now() {
                    return Err(StartTimeout);
                }
            }
            Ok(())
        })
    }

    /// Records that the tasks for the metadata up to this index were started.
    pub(crate) fn advance(&self, index: u64) {
        self.0.send_modify(|progress| progress.index = index);
    }

    /// Adds a task without an offset.
    pub(crate) fn start(&self, topic: TopicId) -> StartingTask {
        let mut task = (topic, 0);
        self.0.send_if_modified(|progress| {
            task.1 = progress.next;
            progress.next += 1;
            progress.starting.insert(task);
            // This makes no topic ready, so nobody is woken.
            false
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
        self.task_starts.0.send_if_modified(|progress| {
            if !progress.starting.remove(&self.task) {
                return false;
            }
            progress.advanced_at = Some(Instant::now());
            // The waiters of all topics are woken, so only the last task of a topic does that.
            !progress.is_starting(self.task.0)
        });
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

    #[tokio::test(start_paused = true)]
    async fn a_change_waits_as_long_as_tasks_get_their_offsets() {
        let task_starts = TaskStarts::default();
        let [large, stuck] = [1, 2].map(|number| TopicId::new(uuid::Uuid::from_u128(number)));
        let tasks = [large; 5].map(|topic| task_starts.start(topic));
        let _stuck = task_starts.start(stuck);
        let one_by_one = async {
            for task in tasks {
                tokio::time::sleep(TIMEOUT / 2).await;
                task.has_offset();
            }
        };
        let began = Instant::now();
        let (of_large, of_stuck, ()) =
            tokio::join!(task_starts.ready(large, 0), task_starts.ready(stuck, 0), one_by_one);
        assert_eq!((of_large, of_stuck), (Ok(()), Err(StartTimeout)));
        assert_eq!(began.elapsed().as_secs(), 210);
    }
}
