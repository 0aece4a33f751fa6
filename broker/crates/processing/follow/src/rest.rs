//! Lets a loop that reads the progress of other chains rest while that cannot change.
//!
//! The tasks of this node announce their commits. Those of other nodes show in this node's replica of their partition of
//! `__consumer_offsets`, as do the commits of unrelated groups. Without such a replica, a loop that depends on them must not rest.

use crate::events::Event;
use crate::lineage::{CurrentLineage, Feeder, Lineage};
use futures::future::select_all;
use millrace_model::{Offset, TopicPartition};
use millrace_partition::{PartitionHandle, Waiter};
use millrace_topic_io::TopicIo;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// How long a loop goes on after an event. A commit is announced before its markers make it visible.
const SETTLING: Duration = Duration::from_secs(2);
/// The longest rest. It bounds the delay if the markers of a commit took longer than [`SETTLING`].
const LONGEST_REST: Duration = Duration::from_secs(30);

/// The events on which the readings of one loop depend.
pub(crate) struct Rest {
    current: Arc<CurrentLineage>,
    lineage: Arc<Lineage>,
    /// The changes of the lineage, and then the commits of each watched attachment.
    events: Vec<watch::Receiver<()>>,
    /// The partitions with the offsets of the watched attachments that have tasks on other nodes, and their high watermarks
    /// at the last reading. `None` if the commits of these tasks are not noticed.
    offset_logs: Option<Vec<(TopicPartition, Offset)>>,
    last_event: Instant,
    /// Whether the last reading began long enough after the last event.
    is_settled: bool,
}

impl Rest {
    pub fn new(current: Arc<CurrentLineage>) -> Self {
        let events = vec![current.changes()];
        let lineage = Arc::default();
        Self { current, lineage, events, offset_logs: None, last_event: Instant::now(), is_settled: false }
    }

    /// Returns the lineage for a reading that begins now. Commits on other nodes count as events only `with_other_nodes`.
    pub fn begin_reading(&mut self, io: &TopicIo, with_other_nodes: bool) -> Arc<Lineage> {
        let mut has_event = false;
        for event in &mut self.events {
            has_event |= event.borrow_and_update().has_changed();
        }
        let lineage = self.current.get();
        if !Arc::ptr_eq(&lineage, &self.lineage) {
            self.events.truncate(1);
            for feeder in &lineage.feeders {
                self.events
                    .push(self.current.events.subscribe(Event::Commit(feeder.topic, feeder.follow.name.clone())));
            }
            self.lineage = Arc::clone(&lineage);
            has_event = true;
        }
        let offset_logs = if with_other_nodes { offset_logs_of(io, &lineage.feeders) } else { None };
        has_event |= offset_logs != self.offset_logs;
        self.offset_logs = offset_logs;
        if has_event {
            self.last_event = Instant::now();
        }
        self.is_settled = self.last_event.elapsed() >= SETTLING;
        lineage
    }

    /// Returns true if the last reading has included the effects of all events before it.
    pub const fn is_settled(&self) -> bool {
        self.is_settled
    }

    /// Returns true if the commits of all watched tasks end a rest, on whichever nodes they run.
    pub const fn notices_all_commits(&self) -> bool {
        self.offset_logs.is_some()
    }

    /// Waits for the next event, but at most for `limit`. The future can be dropped at any point.
    pub async fn wait(&mut self, io: &TopicIo, limit: Duration) {
        let waiter = Waiter::new();
        let mut waiting = Vec::new();
        for (at, seen) in self.offset_logs.iter().flatten() {
            let Some(log) = io.partitions.replica(*at) else { return };
            waiting.push(log.wait(&waiter));
            // What has changed since the reading does not wake the waiter.
            if log.high_watermark() != *seen || !is_in_sync(io, &log) {
                return;
            }
        }
        let next = select_all(self.events.iter_mut().map(|event| Box::pin(event.changed())));
        tokio::select! {
            biased;
            _ = next => self.last_event = Instant::now(),
            // The next reading compares the high watermarks.
            () = waiter.woken() => {}
            () = sleep(limit.min(LONGEST_REST)) => {}
        }
        drop(waiting);
    }
}

/// Returns true if a replica of this node gets every record that is committed. Its waiters are woken when that ends.
pub(crate) fn is_in_sync(io: &TopicIo, replica: &PartitionHandle) -> bool {
    replica.assignment().isr.contains(&io.cluster.node_id())
}

/// Returns the [`Rest::offset_logs`] of some attachments.
fn offset_logs_of(io: &TopicIo, watched: &[Feeder]) -> Option<Vec<(TopicPartition, Offset)>> {
    let image = io.cluster.image();
    let mut logs = Vec::new();
    for feeder in watched.iter().filter(|feeder| !feeder.runs_here(io, &image)) {
        let at = feeder.offsets_partition(&image)?;
        let log = io.partitions.replica(at).filter(|log| is_in_sync(io, log))?;
        logs.push((at, log.high_watermark()));
    }
    Some(logs)
}
