//! How far a task at the follow stage has come in the time of its records. The tasks that read its outputs take their stream time from this.
//!
//! It is part of the metadata of the committed offset, so it is committed with the outputs that it describes. Readers
//! skip words that they do not know.
//!
//! ```text
//! 17 0:set-key@1.0.4:HASH lineage=17 read=1700000060000 written=1700000060000 time=1700000060000
//! ```

use crate::FollowError;
use millrace_model::Batch;
use millrace_model::record::Records;
use std::fmt;

/// Times are milliseconds since 1970, and 0 stands for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The [`Lineage::since`](super::lineage::Lineage::since) under which the times were taken, or 0 if none are kept.
    pub lineage: u64,
    /// The largest timestamp that the task has read.
    pub read: i64,
    /// The largest one that it has written.
    pub written: i64,
    /// Its watermark: the records that it writes later have at least this timestamp, unless they are out of order in their source.
    pub time: i64,
    /// Whether the plugin sets timestamps, so that those which it reads say nothing about its outputs.
    pub sets_times: bool,
    /// Whether it must not count as idle: other plugins write to its topic and are not idle, or it has open windows.
    pub waits: bool,
    /// Whether only its open windows keep it from being idle.
    pub has_open_windows: bool,
    /// Whether the plugin has closed a window without a record, and has given the result a time inside it.
    pub stamps_windows: bool,
    /// The time in the last [stamp](crate::stamp) that it has written.
    pub stamp: i64,
    /// Whether a result with a stamp has had another timestamp than its record. Unlike `sets_times`, this changes at a
    /// certain result, however the records are batched.
    pub has_new_timestamps: bool,
    /// The time to which the task on a source of a query has advanced during a [pause](crate::timekeeper::pauses).
    pub advanced: i64,
    /// The time of the last pause in its [time log](crate::time_log).
    pub logged: i64,
    /// Whether it follows a time log, because it has not caught up yet.
    pub replays: bool,
    /// The time to which a later task of a query asks its sources to advance. It is at least its stream time.
    pub asks: i64,
}

impl Progress {
    /// Reads the metadata of an offset.
    pub fn parse(metadata: &str) -> Self {
        let mut progress = Self::default();
        for word in metadata.split(' ') {
            match word.split_once('=').unwrap_or((word, "")) {
                ("lineage", number) => progress.lineage = number.parse().unwrap_or(0),
                ("read", time) => progress.read = time.parse().unwrap_or(0),
                ("written", time) => progress.written = time.parse().unwrap_or(0),
                ("time", time) => progress.time = time.parse().unwrap_or(0),
                ("stamp", time) => progress.stamp = time.parse().unwrap_or(0),
                ("advanced", time) => progress.advanced = time.parse().unwrap_or(0),
                ("logged", time) => progress.logged = time.parse().unwrap_or(0),
                ("asks", time) => progress.asks = time.parse().unwrap_or(0),
                ("replays", _) => progress.replays = true,
                ("sets-times", _) => progress.sets_times = true,
                ("new-timestamps", _) => progress.has_new_timestamps = true,
                ("waits", _) => progress.waits = true,
                ("open-windows", _) => progress.has_open_windows = true,
                ("stamps-windows", _) => progress.stamps_windows = true,
                _ => {}
            }
        }
        progress
    }

    /// Notes that a plugin has handled the first `handled` records of a batch. `results` is `None` if it has returned them unchanged. In a chain,
    /// the records of one step count as read, and the results of another as written.
    pub fn note(
        &mut self,
        records: &Batch,
        handled: Option<usize>,
        results: Option<&Batch>,
        (are_read, are_written): (bool, bool),
    ) -> Result<(), FollowError> {
        let read = match handled {
            None => records.header().max_timestamp.get(),
            Some(handled) => timestamps(records)?.into_iter().take(handled).max().unwrap_or(0),
        };
        self.read = self.read.max(if are_read { read } else { 0 });
        let results = results.unwrap_or(records).header();
        if results.records_count > 0 {
            let written = results.max_timestamp.get();
            self.written = self.written.max(if are_written { written } else { 0 });
            self.sets_times = self.sets_times || written != read && !timestamps(records)?.contains(&written);
        }
        Ok(())
    }

    /// Returns the watermark of a task with windows at the stream time `input`. `lifetime` is their size plus their grace period, if that is
    /// known, and `first_end` the earliest end of those that are open.
    ///
    /// Windows close in the order of their ends, so no result is before the last one. Nor is it before the oldest window that can still open.
    pub fn time_of_windows(&self, input: i64, lifetime: Option<i64>, first_end: Option<i64>) -> i64 {
        let oldest = lifetime.map_or(0, |lifetime| input.saturating_sub(lifetime));
        let first_result = first_end.map_or(i64::MAX, |end| end.saturating_sub(1).max(0));
        self.written.max(oldest).min(input).min(first_result)
    }

    /// Returns true if the results of open windows are expected to have times inside these windows. Some stored
    /// components give them the time at which they close, so nothing has to wait for those. Only the results tell the
    /// two kinds apart, unless the plugin has declared it.
    pub const fn owes_window_times(&self, is_declared: bool) -> bool {
        let emits_updates = self.written == self.read;
        self.sets_times || self.stamps_windows || is_declared && !emits_updates
    }
}

/// Returns the stream time that a task has committed with the metadata of its offset, if it has one.
pub fn committed_time(metadata: &str) -> Option<i64> {
    Some(Progress::parse(metadata).time).filter(|time| *time > 0)
}

/// Returns the timestamps of the records in an uncompressed batch.
pub(crate) fn timestamps(records: &Batch) -> Result<Vec<i64>, FollowError> {
    let header = records.header();
    let section = records.records_section();
    let deltas = Records::preloaded(&section, header.records_count).map(|record| record.map(|it| it.timestamp_delta()));
    deltas.map(|delta| Ok(header.base_timestamp.plus_ms(delta?).get())).collect()
}

impl fmt::Display for Progress {
    /// Writes each word after a space.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { lineage, read, written, time, stamp, advanced, logged, asks, .. } = *self;
        if lineage == 0 {
            return Ok(());
        }
        write!(f, " lineage={lineage} read={read} written={written} time={time}")?;
        let times = [("stamp", stamp), ("advanced", advanced), ("logged", logged), ("asks", asks)];
        for (word, time) in times.into_iter().filter(|(_, time)| *time > 0) {
            write!(f, " {word}={time}")?;
        }
        let flags = [
            (self.sets_times, " sets-times"),
            (self.waits, " waits"),
            (self.has_open_windows, " open-windows"),
            (self.stamps_windows, " stamps-windows"),
            (self.has_new_timestamps, " new-timestamps"),
            (self.replays, " replays"),
        ];
        flags.into_iter().filter(|(is_set, _)| *is_set).try_for_each(|(_, word)| f.write_str(word))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::VersionHistory;
    use millrace_model::Timestamp;
    use millrace_model::builder::BatchBuilder;
    use millrace_model::record::encode::HeaderSource;

    pub fn batch(times: &[i64]) -> Batch {
        let mut batch = BatchBuilder::new();
        times.iter().for_each(|time| batch.append(Timestamp::new(*time), None, None, HeaderSource::None).unwrap());
        batch.build().unwrap()
    }

    #[test]
    fn the_text_stays_readable_and_leaves_the_versions_as_they_are() {
        let progress = Progress {
            lineage: 17,
            read: 9,
            written: 8,
            time: 7,
            sets_times: true,
            waits: true,
            has_open_windows: true,
            stamps_windows: true,
            stamp: 6,
            has_new_timestamps: true,
            advanced: 5,
            logged: 4,
            replays: true,
            asks: 3,
        };
        let text = "17 0:p@1:00 lineage=17 read=9 written=8 time=7 stamp=6 advanced=5 logged=4 asks=3 \
             sets-times waits open-windows stamps-windows new-timestamps replays";
        assert_eq!((format!("17 0:p@1:00{progress}").as_str(), Progress::parse(text)), (text, progress));
        assert_eq!(VersionHistory::parse(text), VersionHistory::parse("17 0:p@1:00"));
        assert_eq!(Progress::parse("17 0:p@1:00"), Progress::default());
    }

    #[test]
    fn nothing_waits_for_windows_whose_results_have_the_time_at_which_they_close() {
        let quiet = Progress { read: 10, ..Progress::default() };
        assert!(quiet.owes_window_times(true) && !quiet.owes_window_times(false));
        assert!(!Progress { written: 10, ..quiet }.owes_window_times(true), "it emits updates");
        assert!(Progress { sets_times: true, ..quiet }.owes_window_times(false));
        assert!(Progress { stamps_windows: true, ..quiet }.owes_window_times(false));
    }

    #[test]
    fn the_time_of_windows_is_not_after_a_result_that_is_still_to_come() {
        // The windows have a size of 100 and a grace period of 30, and the stream time is 1010.
        let time = |written, lifetime, first_end| {
            Progress { written, ..Progress::default() }.time_of_windows(1010, lifetime, first_end)
        };
        assert_eq!(time(0, Some(130), Some(1100)), 880, "a straggler can open the window that ends at 1000");
        assert_eq!(time(899, Some(130), Some(1000)), 899);
        assert_eq!(time(199, Some(130), None), 880, "the time advances without results");
        assert_eq!(time(199, Some(130), Some(300)), 299, "a closed window is still in the state");
        assert_eq!(time(199, None, Some(1100)), 199);
        assert_eq!(time(5000, Some(130), None), 1010, "an update can be ahead of the stream time");
    }

    #[test]
    fn deferred_records_do_not_count_and_a_new_timestamp_is_noticed() {
        let mut progress = Progress::default();
        progress.note(&batch(&[10, 20, 30]), Some(2), Some(&batch(&[10])), (true, true)).unwrap();
        assert_eq!((progress.read, progress.written, progress.sets_times), (20, 10, false));
        progress.note(&batch(&[30]), None, Some(&batch(&[15])), (true, true)).unwrap();
        assert_eq!((progress.read, progress.written, progress.sets_times), (30, 15, true));
    }
}
