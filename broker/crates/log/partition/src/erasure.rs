//! Meets the deadline by which a deleted row must have left a log, also if the log gets no further records.
//!
//! Kafka closes a segment only for a new batch, and judges its age by the timestamps of its records. Here, a log with a
//! deadline gets a *pass* twice in that time, by the clock: its active segment is closed, so that compaction or retention
//! can reach all of it, and a compacted log is cleaned if it has dirty records or tombstones that can go.

use super::handle::PartitionHandle;
use super::partitions::Partitions;
use millrace_model::{Offset, Timestamp, lock, millis};
use millrace_storage::clean::{CleanStats, KeptTombstones};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The most time from the opening of a log to its first pass. A node that restarts often would otherwise never make one.
const FIRST_PASS: Duration = Duration::from_secs(600);

/// The most passes that wait for their rounds.
const MOST_WAITING: usize = 16;

/// The passes of a partition.
#[derive(Debug, Default)]
pub(super) struct Erasure(Mutex<Passes>);

#[derive(Debug, Default)]
struct Passes {
    /// When the last one has begun, or else when the log was first seen with a deadline.
    since: Option<Timestamp>,
    has_had_one: bool,
    /// The offsets up to which passes still need a round of the cleaner.
    ends: BTreeSet<Offset>,
    /// Whether a round has run since the log was opened, and since the kept tombstones have changed.
    has_had_round: bool,
    /// The time at which the next tombstone can go, as of that round.
    next_expiry: Option<Timestamp>,
    /// Whether that round has left tombstones.
    has_tombstones: bool,
    /// What the last check against the other partitions has found.
    checked: Option<Arc<KeptTombstones>>,
}

impl Erasure {
    /// Returns true if a pass begins now.
    fn begin_pass(&self, now: Timestamp, interval: Duration) -> bool {
        let mut passes = lock(&self.0);
        let wait = if passes.has_had_one { interval } else { interval.min(FIRST_PASS) };
        // If the clock was set back, the last pass is too far ahead.
        let is_due = now.since(*passes.since.get_or_insert(now)).saturating_abs() >= millis(wait);
        if is_due {
            (passes.since, passes.has_had_one) = (Some(now), true);
        }
        is_due
    }

    /// Lets a pass wait for a round up to the end of a log, if that can remove anything.
    fn await_round(&self, end: Offset, is_dirty: bool, now: Timestamp) {
        let mut passes = lock(&self.0);
        // The log may have been truncated.
        passes.ends.retain(|earlier| *earlier < end);
        let has_work = is_dirty || !passes.has_had_round || passes.next_expiry.is_some_and(|time| time <= now);
        if has_work && passes.ends.len() < MOST_WAITING {
            passes.ends.insert(end);
        }
    }

    /// Returns true if a round up to an offset would complete a pass. The records of one can be too young for a time.
    pub(super) fn needs_round(&self, upto: Offset) -> bool {
        lock(&self.0).ends.first().is_some_and(|end| *end <= upto)
    }

    pub(super) fn note_round(&self, upto: Offset, stats: &CleanStats) {
        let mut passes = lock(&self.0);
        passes.ends.retain(|end| *end > upto);
        passes.has_had_round = true;
        passes.next_expiry = stats.next_expiry;
        passes.has_tombstones = stats.has_tombstones;
    }
}

impl Partitions {
    /// Begins the passes that are due. No log gets more than one in `least`.
    pub(super) async fn begin_passes(&self, least: Duration) {
        let now = self.options().clock.now();
        let due = self.select(|partition| {
            let deadline = partition.erasure_deadline();
            deadline.is_some_and(|it| partition.inner().erasure.begin_pass(now, least.max(it / 2)))
        });
        for partition in due {
            let (inner, active) = (Arc::clone(partition.inner()), partition.reader().active_base());
            let roll = move || Ok::<_, super::error::AppendError>(inner.lock().log()?.roll_unless_empty()?);
            if let Some(Err(error)) = self.options().offload.call(roll).await {
                tracing::debug!(partition = %partition.inner().name, %error, "a segment with deleted rows stays open");
            }
            if partition.reader().closed_after(active).is_some() {
                partition.inner().flush_behind();
            }
            let end = partition.reader().active_base();
            partition.inner().erasure.await_round(end, partition.first_dirty() < end, now);
        }
    }
}

impl PartitionHandle {
    /// Returns the time within which a deleted row must have left the log.
    pub fn erasure_deadline(&self) -> Option<Duration> {
        let rules = self.inner().rules();
        rules.table.deadline(&rules.settings)
    }

    /// Returns true if its tombstones stay until they are [checked](Self::set_kept_tombstones).
    pub fn shares_keys(&self) -> bool {
        let rules = self.inner().rules();
        rules.table.spans_partitions && rules.settings.compact
    }

    /// Returns true if the last round of the cleaner has left tombstones in the log.
    pub fn has_tombstones(&self) -> bool {
        lock(&self.inner().erasure.0).has_tombstones
    }

    /// Tells the cleaner which tombstones the other partitions of the topic still need.
    pub fn set_kept_tombstones(&self, kept: KeptTombstones) {
        let mut passes = lock(&self.inner().erasure.0);
        passes.has_had_round &= passes.checked.as_deref() == Some(&kept);
        passes.checked = Some(Arc::new(kept));
    }

    /// Returns the tombstones that stay beyond their time.
    pub(super) fn kept_tombstones(&self) -> Option<Arc<KeptTombstones>> {
        self.shares_keys().then(|| lock(&self.inner().erasure.0).checked.clone().unwrap_or_default())
    }
}
