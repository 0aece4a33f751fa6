//! Remembers the offsets at which views have shown no record, so that counting the backlog of a consumer does not run the plugins again on all
//! that the consumer has passed.
//!
//! The ranges outlast a change of the plugins' tables, because a consumer does not return to records that it has passed.

use crate::Reading;
use millrace_model::{Batch, ContentHash, Offset, PartitionId, TopicId, lock};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;

/// The number of entries at which all are forgotten.
const MOST_ENTRIES: usize = 20_000;
/// The most ranges of an entry. Those with the lowest offsets are forgotten first.
const MOST_RANGES: usize = 16;

/// A view, its generation, a partition, and the caller if the plugins use it.
type Key = (TopicId, u64, PartitionId, Option<ContentHash>);

/// Sorted ranges of offsets that neither overlap nor touch.
#[derive(Debug, Default)]
pub(super) struct HiddenOffsets(Mutex<BTreeMap<Key, Vec<Range<Offset>>>>);

fn key(reading: &Reading<'_>, partition: PartitionId) -> Key {
    (reading.view.id, reading.view.generation, partition, reading.fingerprint)
}

fn is_empty(batch: &Batch) -> bool {
    batch.header().records_count == 0 || batch.header().attributes.is_control()
}

impl HiddenOffsets {
    /// Notes the consecutive batches that a view has shown from an offset on.
    pub fn note(&self, reading: &Reading<'_>, (partition, mut from): (PartitionId, Offset), shown: &[Batch]) {
        if !shown.iter().any(is_empty) {
            return;
        }
        let mut all = lock(&self.0);
        if all.len() >= MOST_ENTRIES {
            all.clear();
        }
        let ranges = all.entry(key(reading, partition)).or_default();
        for last in shown.chunk_by(|one, next| is_empty(one) == is_empty(next)).filter_map(<[Batch]>::last) {
            let end = last.header().next_offset();
            if is_empty(last) && from < end {
                insert(ranges, from..end);
            }
            from = end;
        }
    }

    /// Returns the first offset from this one on that is not known to be hidden.
    pub fn skip(&self, reading: &Reading<'_>, partition: PartitionId, from: Offset) -> Offset {
        let all = lock(&self.0);
        let mut ranges = all.get(&key(reading, partition)).into_iter().flatten();
        ranges.find(|range| range.contains(&from)).map_or(from, |range| range.end)
    }
}

fn insert(ranges: &mut Vec<Range<Offset>>, mut new: Range<Offset>) {
    ranges.retain(|old| {
        let is_apart = old.end < new.start || new.end < old.start;
        if !is_apart {
            new = old.start.min(new.start)..old.end.max(new.end);
        }
        is_apart
    });
    ranges.insert(ranges.partition_point(|old| old.start < new.start), new);
    if ranges.len() > MOST_RANGES {
        ranges.remove(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_that_touch_are_joined_and_the_lowest_are_forgotten() {
        let (mut ranges, range) = (Vec::new(), |start, end| Offset::new(start)..Offset::new(end));
        for (start, end) in [(5, 7), (0, 2), (9, 10), (2, 6)] {
            insert(&mut ranges, range(start, end));
        }
        assert_eq!(ranges, [range(0, 7), range(9, 10)]);
        (10..25).for_each(|at| insert(&mut ranges, range(2 * at, 2 * at + 1)));
        assert_eq!((ranges.len(), &ranges[0]), (MOST_RANGES, &range(9, 10)));
    }
}
