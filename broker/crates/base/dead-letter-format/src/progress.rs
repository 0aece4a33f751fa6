//! Which dead letters of a partition redrives have sent back, left out or discarded.

use millrace_model::Offset;
use rangemap::RangeSet;
use std::ops::Range;

/// The beginning of the word in the metadata that has the ranges.
const WORD: &str = "passed=";

/// The offsets of one partition that redrives have passed.
///
/// It is stored as an offset of the group `millrace-redrive/TOPIC`, which is the first that is not passed. If later
/// dead letters were chosen, its metadata has the word `passed=GAP,LENGTH,GAP,LENGTH…`. The first gap counts from
/// offset 0, and each other one from the end of the range before it. Readers skip words that they do not know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress(RangeSet<Offset>);

impl Progress {
    /// The most bytes of [`Self::metadata`]. The group coordinator stores slightly more.
    pub const MOST_BYTES: usize = 30_000;

    /// Reads a committed offset and its metadata.
    pub fn parse(offset: Offset, metadata: &str) -> Self {
        let list = metadata.split(' ').find_map(|word| word.strip_prefix(WORD)).unwrap_or_default();
        let mut numbers = list.split(',').map_while(|it| it.parse::<i64>().ok().filter(|number| *number >= 0));
        let (mut progress, mut end) = (Self::default(), Offset::ZERO);
        progress.pass(Offset::ZERO..offset);
        while let Some((gap, length)) = numbers.next().zip(numbers.next()) {
            let start = end.plus(gap);
            end = start.plus(length);
            progress.pass(start..end);
        }
        progress
    }

    /// Returns the first offset that is not passed.
    pub fn offset(&self) -> Offset {
        self.0.get(&Offset::ZERO).map_or(Offset::ZERO, |range| range.end)
    }

    /// Returns the text that is committed with [`Self::offset`]. It is empty if no later offset is passed.
    pub fn metadata(&self) -> String {
        let (mut numbers, mut end) = (Vec::new(), Offset::ZERO);
        for range in self.0.iter().filter(|range| range.start > Offset::ZERO) {
            numbers.push(format!("{},{}", range.start.since(end), range.end.since(range.start)));
            end = range.end;
        }
        if numbers.is_empty() { String::new() } else { format!("{WORD}{}", numbers.join(",")) }
    }

    /// Adds offsets, of which there may be none.
    pub fn pass(&mut self, offsets: Range<Offset>) {
        if !offsets.is_empty() {
            self.0.insert(offsets);
        }
    }

    /// Returns true if no redrive takes the dead letter at this offset any more.
    pub fn has_passed(&self, offset: Offset) -> bool {
        self.0.contains(&offset)
    }

    /// Returns how many of these offsets are not passed.
    pub fn remaining(&self, offsets: &Range<Offset>) -> u64 {
        if offsets.is_empty() {
            return 0;
        }
        self.0.gaps(offsets).map(|gap| gap.end.since(gap.start).unsigned_abs()).sum()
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
    fn metadata_that_a_client_has_written_passes_nothing() {
        for text in ["passed=", "passed=4", "passed=-4,9", "passed=4,0", "passed=9223372036854775807,9", "4,9"] {
            assert_eq!(Progress::parse(Offset::new(-1), text), Progress::default(), "{text}");
        }
    }
}
