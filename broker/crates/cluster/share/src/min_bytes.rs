//! Lets a fetch wait until its queues together have its `min_bytes`, or as many records as it can take.
//!
//! The queues divide what is missing among them, and each wakes the fetch when it has got its part. The sum cannot be
//! reached before one of them has. The fetch then counts again, so it is not woken for each record.

use crate::queue::WaitingFetch;
use std::sync::Arc;

/// A number of records and their estimated size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amount {
    pub records: i64,
    pub bytes: i64,
}

impl Amount {
    /// Reaches the goal of every fetch.
    pub const ENOUGH: Self = Self { records: 1 << 32, bytes: 1 << 32 };

    const fn reaches(self, goal: Self) -> bool {
        self.records >= goal.records || self.bytes >= goal.bytes
    }
}

/// Returns the amount at which each queue must wake a fetch, or `None` if they have enough together.
pub(crate) fn thresholds(available: &[Amount], goal: Amount) -> Option<Vec<Amount>> {
    let sum = Amount {
        records: available.iter().map(|it| it.records).sum(),
        bytes: available.iter().map(|it| it.bytes).sum(),
    };
    let queues = available.len().max(1) as i64;
    let part = |missing: i64| (missing + queues - 1) / queues;
    let (records, bytes) = (part(goal.records - sum.records), part(goal.bytes - sum.bytes));
    let each = available.iter().map(|it| Amount { records: it.records + records, bytes: it.bytes + bytes });
    (!sum.reaches(goal)).then(|| each.collect())
}

/// The fetches that wait for a queue to have more records, each with its threshold.
#[derive(Debug, Default)]
pub(crate) struct Watchers(Vec<(WaitingFetch, Amount)>);

impl Watchers {
    /// Adds a fetch, or replaces its threshold.
    pub fn set(&mut self, waiting: &WaitingFetch, threshold: Amount) {
        self.remove(waiting);
        self.0.push((Arc::clone(waiting), threshold));
    }

    pub fn remove(&mut self, waiting: &WaitingFetch) {
        self.0.retain(|(other, _)| !Arc::ptr_eq(other, waiting));
    }

    /// Wakes and removes the fetches whose thresholds are reached.
    pub fn wake(&mut self, available: Amount) {
        let reached = self.0.extract_if(.., |(_, threshold)| available.reaches(*threshold));
        reached.for_each(|(waiting, _)| waiting.notify_one());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    fn amount(records: i64, bytes: i64) -> Amount {
        Amount { records, bytes }
    }

    #[test]
    fn the_queues_divide_what_is_missing() {
        let (available, goal) = ([amount(1, 100), amount(0, 0)], amount(10, 1_001));
        assert_eq!(thresholds(&available, goal), Some(vec![amount(6, 551), amount(5, 451)]));
        assert_eq!(thresholds(&[amount(1, 600), amount(1, 401)], goal), None);
        assert_eq!(thresholds(&[amount(9, 9), amount(1, 1)], goal), None);
        assert_eq!(thresholds(&[Amount::ENOUGH], amount(u32::MAX.into(), u32::MAX.into())), None);
        assert_eq!(thresholds(&[], goal), Some(Vec::new()));
    }

    #[test]
    fn a_fetch_is_woken_once_and_only_at_its_threshold() {
        let (mut watchers, waiting) = (Watchers::default(), WaitingFetch::default());
        watchers.set(&waiting, amount(1, 1));
        watchers.set(&waiting, amount(10, 1_000));
        let woken = [amount(9, 999), amount(9, 1_000), amount(10, 1_000)].map(|available| {
            watchers.wake(available);
            waiting.notified().now_or_never().is_some()
        });
        assert_eq!(woken, [false, true, false]);
    }
}
