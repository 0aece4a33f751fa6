//! Lets a transaction of a plugin or a connector store two records if it closely follows another one: its beginning and its
//! decision. Each further record would cost a sync or a round trip to the followers.
//!
//! - The completion of a commit is stored only if no other record follows soon. A coordinator that replays the log without it
//!   writes the markers again, which does no harm: the next transaction has no records until its beginning is committed.
//! - The beginning also names the partitions of the last transactions. To add one of those then needs no record. The decision
//!   names only the partitions that were added, unless another coordinator has taken over, which writes markers to all of them.
//!
//! Either way a failover can cost a needless marker, which takes an offset. So the transactions of clients store each step, as
//! in Kafka.

use super::types::TxnPartition;
use crate::runtime::machine::Tick;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The time after a commit within which the next transaction continues the series.
const MAX_PAUSE_MS: Tick = 500;
/// With more expected partitions than this, only those of the last transaction stay, so that the records remain small.
const MAX_EXPECTED: usize = 64;

/// The transactions of one transactional id that follow each other closely.
#[derive(Debug, Default)]
struct Series {
    /// The stored state of an ongoing transaction has all of these.
    expected: BTreeSet<TxnPartition>,
    /// When the completion of the last transaction is stored. `None` if a later record has made that needless.
    completion_due: Option<Tick>,
}

/// The series of a coordinator, by their transactional ids.
#[derive(Debug, Default)]
pub(super) struct AllSeries {
    by_id: BTreeMap<Arc<str>, Series>,
    completions: BTreeSet<(Tick, Arc<str>)>,
}

impl AllSeries {
    /// Notes a transaction with these partitions whose completion is not stored.
    pub fn completed(&mut self, id: &Arc<str>, mut partitions: BTreeSet<TxnPartition>, now: Tick) {
        let series = self.by_id.entry(Arc::clone(id)).or_default();
        if series.expected.union(&partitions).count() > MAX_EXPECTED {
            series.expected.clear();
        }
        series.expected.append(&mut partitions);
        let due = now.saturating_add(MAX_PAUSE_MS);
        series.completion_due = Some(due);
        self.completions.insert((due, Arc::clone(id)));
    }

    /// Returns the partitions that each record of an ongoing transaction must name, if the transaction is part of a series.
    pub fn expected(&self, id: &str) -> Option<&BTreeSet<TxnPartition>> {
        self.by_id.get(id).map(|series| &series.expected)
    }

    /// Notes that the log has a new record of a transactional id.
    pub fn stored(&mut self, id: &Arc<str>, continues_series: bool) {
        let Some(series) = self.by_id.get_mut(id) else { return };
        if let Some(due) = series.completion_due.take() {
            self.completions.remove(&(due, Arc::clone(id)));
        }
        if !continues_series {
            self.by_id.remove(id);
        }
    }

    /// Returns the time at which the next completion is due.
    pub fn next_due(&self) -> Option<Tick> {
        self.completions.first().map(|(due, _)| *due)
    }

    /// Ends a series whose completion is due, and returns its transactional id.
    pub fn pop_due(&mut self, now: Tick) -> Option<Arc<str>> {
        self.next_due().filter(|due| *due <= now)?;
        let (_, id) = self.completions.pop_first()?;
        self.by_id.remove(&id);
        Some(id)
    }
}
