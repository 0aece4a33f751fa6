//! Which dead letters of a partition redrives have sent back, left out or discarded.

use millrace_model::Offset;
use rangemap::RangeSet;
use std::ops::Range;

/// The beginnings of the words in the metadata.
const PASSED: &str = "passed=";
const DISCARDED: &str = "discarded=";
const FORGOTTEN: &str = "forgotten=";
/// Maximum number of discarded ranges that are stored.
const MAX_DISCARDED: usize = 700;
/// Maximum number of bytes of a range.
const RANGE_BYTES: usize = 40;
/// The bytes of the two words about discarded dead letters without their ranges.
const DISCARDED_FRAME: usize = 42;

/// The offsets of one partition that redrives have passed.
///
/// It is stored as an offset of the group `millrace-redrive/TOPIC`, which is the first that is not passed. If later
/// dead letters were chosen, its metadata has the word `passed=GAP,LENGTH,GAP,LENGTH…`. The first gap counts from
/// offset 0, and each other one from the end of the range before it. Readers skip words that they do not know.
///
/// The word `discarded=` lists in the same way the passed offsets whose records were not sent back. If they are too many, the
/// oldest are left out, and the word `forgotten=OFFSET` says where the list begins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    passed: RangeSet<Offset>,
    discarded: RangeSet<Offset>,
    /// Before this offset, it is no longer known which dead letters were discarded.
    forgotten: Option<Offset>,
}

/// Returns the rest of the word with this beginning.
fn word<'a>(metadata: &'a str, beginning: &str) -> Option<&'a str> {
    metadata.split(' ').find_map(|word| word.strip_prefix(beginning))
}

fn parse_ranges(list: &str) -> RangeSet<Offset> {
    let mut numbers = list.split(',').map_while(|text| text.parse::<i64>().ok().filter(|number| *number >= 0));
    let mut ranges = RangeSet::new();
    let mut end = Offset::ZERO;
    while let Some((gap, length)) = numbers.next().zip(numbers.next()) {
        let start = end.plus(gap);
        end = start.plus(length);
        if start < end {
            ranges.insert(start..end);
        }
    }
    ranges
}

fn write_ranges(ranges: &[&Range<Offset>]) -> String {
    let mut numbers = Vec::new();
    let mut end = Offset::ZERO;
    for range in ranges {
        numbers.push(format!("{},{}", range.start.since(end), range.end.since(range.start)));
        end = range.end;
    }
    numbers.join(",")
}

impl Progress {
    /// The most bytes of [`Self::metadata`]. The group coordinator stores slightly more.
    pub const MOST_BYTES: usize = 30_000;

    /// Reads a committed offset and its metadata.
    pub fn parse(offset: Offset, metadata: &str) -> Self {
        let mut progress = Self {
            passed: parse_ranges(word(metadata, PASSED).unwrap_or_default()),
            discarded: parse_ranges(word(metadata, DISCARDED).unwrap_or_default()),
            forgotten: word(metadata, FORGOTTEN).and_then(|text| text.parse().ok()).map(Offset::new),
        };
        progress.pass(Offset::ZERO..offset);
        progress
    }

    /// Returns the first offset that is not passed.
    pub fn offset(&self) -> Offset {
        self.passed.get(&Offset::ZERO).map_or(Offset::ZERO, |range| range.end)
    }

    /// Returns the text that is committed with [`Self::offset`]. It is empty if no later offset is passed and none is
    /// discarded.
    pub fn metadata(&self) -> String {
        let mut words = Vec::new();
        let later: Vec<_> = self.passed.iter().filter(|range| range.start > Offset::ZERO).collect();
        if !later.is_empty() {
            words.push(format!("{PASSED}{}", write_ranges(&later)));
        }

        // The passed offsets decide what is sent, so the discarded ones get only the room that they leave.
        let room = Self::MOST_BYTES.saturating_sub(words.concat().len() + DISCARDED_FRAME);
        let discarded: Vec<_> = self.discarded.iter().collect();
        let (older, newer) = discarded.split_at(discarded.len().saturating_sub(MAX_DISCARDED.min(room / RANGE_BYTES)));
        if !newer.is_empty() {
            words.push(format!("{DISCARDED}{}", write_ranges(newer)));
        }
        if let Some(offset) = older.last().map(|range| range.end).max(self.forgotten) {
            words.push(format!("{FORGOTTEN}{offset}"));
        }
        words.join(" ")
    }

    /// Adds offsets, of which there may be none.
    pub fn pass(&mut self, offsets: Range<Offset>) {
        if !offsets.is_empty() {
            self.passed.insert(offsets);
        }
    }

    /// Notes that the records of passed offsets were not sent back.
    pub fn discard(&mut self, offsets: Range<Offset>) {
        if !offsets.is_empty() {
            self.discarded.insert(offsets);
        }
    }

    /// Returns whether the dead letter at a passed offset was discarded or left out, if that is still known.
    pub fn is_discarded(&self, offset: Offset) -> Option<bool> {
        let is_listed = self.discarded.contains(&offset);
        (is_listed || self.forgotten.is_none_or(|end| offset >= end)).then_some(is_listed)
    }

    /// Returns true if no redrive takes the dead letter at this offset any more.
    pub fn has_passed(&self, offset: Offset) -> bool {
        self.passed.contains(&offset)
    }

    /// Returns how many of these offsets are not passed.
    pub fn remaining(&self, offsets: &Range<Offset>) -> u64 {
        if offsets.is_empty() {
            return 0;
        }
        self.passed.gaps(offsets).map(|gap| gap.end.since(gap.start).unsigned_abs()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(start: i64, end: i64) -> Range<Offset> {
        Offset::new(start)..Offset::new(end)
    }

    #[test]
    fn chosen_offsets_are_stored_until_the_offset_reaches_them() {
        let mut progress = Progress::parse(Offset::new(3), "");
        [range(5, 7), range(10, 11), range(8, 8)].into_iter().for_each(|offsets| progress.pass(offsets));
        assert_eq!((progress.offset().get(), progress.metadata().as_str()), (3, "passed=5,2,3,1"));
        assert_eq!(Progress::parse(Offset::new(3), "later passed=5,2,3,1"), progress);
        assert_eq!(progress.remaining(&range(0, 12)), 6);
        progress.pass(range(3, 10));
        assert_eq!((progress.offset().get(), progress.metadata().as_str()), (11, ""));
    }

    #[test]
    fn the_newest_discarded_offsets_are_stored_and_the_older_ones_become_unknown() {
        let mut progress = Progress::parse(Offset::new(2000), "");
        progress.discard(range(0, 1));
        assert_eq!(progress.metadata(), "discarded=0,1");
        (1..1000).for_each(|number| progress.discard(range(2 * number, 2 * number + 1)));
        let stored = Progress::parse(Offset::new(2000), &progress.metadata());
        let known = [0, 598, 599, 600, 1998, 1999].map(|offset| stored.is_discarded(Offset::new(offset)));
        assert_eq!(known, [None, None, Some(false), Some(true), Some(true), Some(false)]);
        assert_eq!(stored.metadata(), progress.metadata());
    }

    #[test]
    fn metadata_that_a_client_has_written_passes_nothing() {
        for text in ["passed=", "passed=4", "passed=-4,9", "passed=4,0", "passed=9223372036854775807,9", "4,9"] {
            assert_eq!(Progress::parse(Offset::new(-1), text), Progress::default(), "{text}");
        }
    }
}
