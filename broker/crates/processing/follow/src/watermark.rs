//! The watermark of a partition to which other plugins write: the time before which no further record is expected.
//!
//! ```text
//! survey ─slowest partition that is not idle─▶ mark: (time, end of the log) ─earliest record before that end─▶ watermark at an offset
//! ```
//!
//! As in Apache Flink, the watermark is the minimum over the upstream partitions that are not idle, and the maximum if all are. There are two
//! differences:
//! - An idle partition follows the others with a delay, instead of being ignored. If a producer begins to send to all partitions, the one that
//!   is processed first would otherwise make the records of the others late.
//! - A task that is behind reads ahead in its log. So it has an exact watermark for stored records, whichever release has written them.

use crate::FollowError;
use crate::progress::timestamps;
use crate::upstream::Survey;
use millrace_model::Offset;
use millrace_topic_io::chunk::Chunk;
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// The records that share an entry of the look-ahead.
const STRIDE: usize = 1024;
/// The number of samples of the largest timestamp within the delay of idle partitions.
const SAMPLES: u32 = 20;

/// A time that holds for all records from an offset on.
#[derive(Clone, Copy, Debug)]
struct Mark {
    time: i64,
    from: Offset,
}

/// What a task knows about the times of its further records.
#[derive(Debug)]
pub(crate) struct Watermark {
    /// The time that holds at the committed offset.
    reached: i64,
    mark: Mark,
    /// The offset up to which the log was read ahead.
    scanned: Offset,
    /// Offsets, each with the smallest timestamp from the one before it up to `scanned`. Both ascend.
    earliest: VecDeque<(Offset, i64)>,
    /// The largest timestamp upstream at recent moments.
    samples: VecDeque<(Instant, i64)>,
    /// The same before the delay of idle partitions.
    delayed: i64,
}

impl Default for Watermark {
    fn default() -> Self {
        let mark = Mark { time: 0, from: Offset::ZERO };
        let earliest = VecDeque::new();
        let samples = VecDeque::new();
        Self { reached: 0, mark, scanned: Offset::ZERO, earliest, samples, delayed: 0 }
    }
}

impl Watermark {
    /// Returns the watermark for the records from an offset on.
    pub fn at(&self, offset: Offset) -> i64 {
        let Mark { time, from } = self.mark;
        if offset >= from {
            return self.reached.max(time);
        }
        if self.scanned < from {
            return self.reached;
        }
        let next = self.earliest.get(self.earliest.partition_point(|(end, _)| *end <= offset));
        self.reached.max(next.map_or(time, |(_, earliest)| time.min(*earliest)))
    }

    /// Notes a committed offset, and a time that is known to hold there.
    pub fn pass(&mut self, offset: Offset, known: i64) {
        self.reached = self.at(offset).max(known);
        self.scanned = self.scanned.max(offset);
        self.earliest.drain(..self.earliest.partition_point(|(end, _)| *end <= offset));
    }

    /// Takes the time from a survey that has ended before the log had this end. `read` is the largest timestamp that the task has read itself,
    /// which counts if clients write to the topic. The time is at most `most`.
    pub fn update(&mut self, survey: &Survey, idle: Duration, times: [i64; 2], end: Offset) {
        let time = self.expected(survey, idle, times);
        // With a new mark for each survey, a few very old records in a long backlog would hold the time for ever.
        if self.reached >= self.mark.time && time > self.reached {
            self.mark = Mark { time, from: end };
        }
    }

    /// Returns the time of the records that are written after a survey. The arguments are those of [`Self::update`].
    pub fn expected(&mut self, survey: &Survey, idle: Duration, [read, most]: [i64; 2]) -> i64 {
        let latest = survey.latest().max(read);
        let is_new = |(at, time): &(Instant, i64)| *time < latest && at.elapsed() >= idle / SAMPLES;
        if self.samples.back().map_or(self.delayed < latest, is_new) {
            self.samples.push_back((Instant::now(), latest));
        }
        while let Some((_, time)) = self.samples.pop_front_if(|(at, _)| *at + idle <= survey.began) {
            self.delayed = time;
        }
        let (active, idle) = survey.slowest(idle);
        // Records that a plugin has left out release the time, but do not advance it.
        let written = survey.latest().max(self.delayed).min(most);
        active.into_iter().chain(idle.map(|time| time.max(self.delayed))).chain(survey.owed()).fold(written, i64::min)
    }

    /// Returns true if idle partitions will follow a later time, once a survey begins after their delay.
    pub fn awaits_delay(&self) -> bool {
        !self.samples.is_empty()
    }

    /// Returns the offsets that have to be read ahead before the mark says anything about earlier records.
    pub fn unscanned(&self) -> Range<Offset> {
        self.scanned..self.mark.from
    }

    /// Notes the first records of [`Self::unscanned`].
    pub fn scan(&mut self, chunk: &Chunk) -> Result<(), FollowError> {
        let times = chunk.records.as_ref().map(timestamps).transpose()?.unwrap_or_default();
        let records: Vec<_> = chunk.offsets.iter().zip(times).collect();
        // The last record has an entry of its own, because it may wait for its time.
        let (others, last) = records.split_at(records.len().saturating_sub(1));
        for group in others.chunks(STRIDE).chain([last]) {
            // A record without a timestamp is in no window.
            let earliest = group.iter().map(|(_, time)| *time).filter(|time| *time >= 0).min();
            let Some(((offset, _), earliest)) = group.last().zip(earliest) else { continue };
            self.earliest.truncate(self.earliest.partition_point(|(_, time)| *time < earliest));
            self.earliest.push_back((offset.next(), earliest));
        }
        self.scanned = chunk.unreadable.as_ref().map_or(chunk.next, |(_, after)| *after);
        Ok(())
    }
}

/// What the writers of a merged topic allow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Release {
    /// The stream time, unless an earlier record still waits.
    pub time: i64,
    /// The records with earlier stamps need not wait any longer.
    pub before: i64,
}

/// The releases of a merged topic. One holds only when all records that were in the log at its survey have been scanned.
#[derive(Debug, Default)]
pub(crate) struct Releases {
    pub current: Release,
    next: Option<(Release, Offset)>,
}

impl Releases {
    /// Takes the release from a survey that has ended before the log had this end. `time` is its [expected](Watermark::expected) time.
    pub fn update(&mut self, survey: &Survey, (time, idle): (i64, Duration), is_any_order: bool, end: Offset) {
        // A writer that is not idle can still write a record with its present time, which may precede that of another writer.
        let tied = survey.slowest(idle).0.filter(|_| survey.partitions.len() > 1);
        let before = match is_any_order {
            true => survey.slowest_reader().unwrap_or(i64::MAX),
            false => tied.unwrap_or(i64::MAX).min(time.saturating_add(1)).max(self.current.before),
        };
        self.propose(time, before, end);
    }

    /// Does the same for the task of a query. Its results do not depend on the order of ties, so those do not wait.
    pub fn update_in_query(&mut self, survey: &Survey, time: i64, is_any_order: bool, end: Offset) {
        let last = if is_any_order { survey.slowest_reader().unwrap_or(i64::MAX) } else { time.max(self.current.time) };
        self.propose(time, last.saturating_add(1), end);
    }

    fn propose(&mut self, time: i64, before: i64, end: Offset) {
        self.current.before = self.current.before.min(before);
        // With a new end for each survey, a task that is behind would never reach one.
        let is_worth_keeping = |(release, own_end): (Release, Offset)| release != self.current && own_end < end;
        if !self.next.is_some_and(is_worth_keeping) {
            self.next = Some((Release { time: time.max(self.current.time), before }, end));
        }
    }

    /// Notes the offset up to which the log is scanned.
    pub fn pass(&mut self, scanned: Offset) {
        if let Some((release, _)) = self.next.take_if(|(_, end)| *end <= scanned) {
            self.current = release;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::progress::tests::batch;
    use crate::upstream::Activity::{self, CaughtUp, Leaderless, Paused, Reading, Reconnecting, Waiting};
    use crate::upstream::tests::survey;

    const IDLE: Duration = Duration::from_secs(2);

    /// Returns the watermark of a task without a backlog at once, and after the delay of idle partitions.
    async fn times(partitions: &[(i64, Activity, u64)]) -> [i64; 2] {
        let (mut watermark, mut times) = (Watermark::default(), [0; 2]);
        for time in &mut times {
            watermark.update(&survey(partitions), IDLE, [0, i64::MAX], Offset::ZERO);
            watermark.pass(Offset::ZERO, 0);
            *time = watermark.at(Offset::ZERO);
            tokio::time::advance(IDLE).await;
        }
        times
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_partition_that_has_caught_up_is_idle_and_it_follows_with_a_delay() {
        for activity in [Reading, Waiting, Paused, Leaderless, Reconnecting] {
            assert_eq!(times(&[(900, CaughtUp, 9), (100, activity, 9)]).await, [100, 100], "{activity:?}");
        }
        assert_eq!(times(&[(900, CaughtUp, 9), (100, CaughtUp, 1)]).await, [100, 100]);
        assert_eq!(times(&[(900, CaughtUp, 9), (100, CaughtUp, 9)]).await, [100, 900]);
        assert_eq!(times(&[(900, Reading, 0), (500, Reading, 0), (0, CaughtUp, 9)]).await, [0, 500]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_partition_follows_only_up_to_a_result_that_it_owes() {
        let mut watermark = Watermark::default();
        let mut expected = |owes| {
            let mut survey = survey(&[(100, CaughtUp, 9), (900, CaughtUp, 9)]);
            survey.partitions.values_mut().next().unwrap().progress.owes = owes;
            watermark.expected(&survey, IDLE, [0, i64::MAX])
        };
        assert_eq!(expected(500), 100);
        tokio::time::advance(IDLE).await;
        assert_eq!([500, 5000, 0].map(expected), [500, 900, 900]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_record_waits_for_the_writers_that_can_still_write_one_with_its_time() {
        let before = |partitions: &[_], is_any_order, scanned| {
            let mut releases = Releases::default();
            releases.update(&survey(partitions), (100, IDLE), is_any_order, Offset::new(5));
            releases.pass(Offset::new(scanned));
            releases.current.before
        };
        let (quiet, idle, busy) = ([(100, CaughtUp, 1); 2], [(100, CaughtUp, 9); 2], [(100, Reading, 0)]);
        assert_eq!(before(&busy, false, 5), 101, "the only writer");
        assert_eq!([before(&quiet, false, 5), before(&idle, false, 5), before(&idle, false, 4)], [100, 101, 0]);
        assert_eq!([before(&quiet, true, 5), before(&busy, true, 5)], [i64::MAX, 100]);
    }

    #[test]
    fn a_release_waits_for_an_earlier_one_only_if_that_comes_sooner_and_advances() {
        let time_after = |proposals: &[(i64, i64)], scanned| {
            let mut releases = Releases { current: Release { time: 10, before: 11 }, next: None };
            for &(time, end) in proposals {
                releases.propose(time, time + 1, Offset::new(end));
            }
            releases.pass(Offset::new(scanned));
            releases.current.time
        };
        assert_eq!(time_after(&[(10, 5), (30, 9)], 9), 30, "the first one repeats the current release");
        assert_eq!(time_after(&[(20, 9), (30, 9)], 9), 30, "both hold at the same offset");
        assert_eq!(time_after(&[(20, 5), (30, 9)], 5), 20, "a task that is behind advances");
        assert_eq!(time_after(&[(10, 5), (30, 9)], 8), 10, "no release holds before its end");
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_in_a_backlog_is_that_of_its_earliest_unread_record() {
        let stride = STRIDE as i64;
        let times: Vec<_> = (5000..5000 + stride).chain(1000..1000 + stride).chain(7000..=7000 + stride).collect();
        let (end, mut watermark) = (Offset::new(times.len() as i64), Watermark::default());
        watermark.update(&survey(&[(9000, Reading, 0)]), IDLE, [0, i64::MAX], end);
        assert_eq!((watermark.at(Offset::new(stride)), watermark.unscanned()), (0, Offset::ZERO..end));
        let offsets = (0..end.get()).map(Offset::new).collect();
        watermark.scan(&Chunk { records: Some(batch(&times)), offsets, ..Chunk::empty(end) }).unwrap();
        let found = [0, stride, 2 * stride, 3 * stride, end.get()].map(|at| watermark.at(Offset::new(at)));
        assert_eq!(found, [1000, 1000, 7000, 7000 + stride, 9000]);
    }
}
