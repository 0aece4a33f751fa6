//! All files of a task.
//!
//! A file is known from the time when it is found until it is deleted, also after its rotation. So a rotated file that is not known
//! has never been read, and no clock decides that.

use crate::config::{Config, Format, Selection};
use crate::directory::{Directory, if_found};
use crate::format::{Decoder, TOTALS};
use crate::rotation::Search;
use crate::tail::Tail;
use millrace::connector::{Error, Offsets, Polled};
use millrace::{Level, log};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, UNIX_EPOCH};

/// The number of files that stay open. The others are opened for each read.
const OPEN_FILES: usize = 64;
/// A poll ends after this many bytes, even if they contain no records.
const POLL_BYTES: usize = 8 << 20;
/// The time after which an incomplete record at the end of a file is a problem. A writer that is alive completes it sooner.
const LONGEST_WAIT: Duration = Duration::from_secs(10);
/// The time after which the last row of a CSV file that has appeared whole needs no line end.
const WHOLE_FILE_WAIT: Duration = Duration::from_secs(5);
/// The age that it needs besides if `file` names it, which is also the usual setting for a log.
const EXPORT_AGE: Duration = Duration::from_secs(60);
/// Programs buffer their output in multiples of this, so a file that ends there has probably more to come.
const BLOCK: u64 = 4096;
const MISSING: &str = "a line feed or a closing quote is missing";
const COMPLETE: &str = "complete the record in the file, or set last.line.wait.ms in the connector's config so that \
    the end of a file also ends a line";
const FIND: &str = "correct the path in the connector's config, or create the file, which the source then reads";
const WITHOUT_TOTALS: &str = "the row is already in the topic, so make the topic's consumers ignore that record, for \
    example by reading a view whose filter-fields plugin drops it. Leave the row of totals out of future exports. \
    This problem is listed until the file is replaced or removed, or the task restarts";

pub struct Files {
    selection: Selection,
    directory: Directory,
    /// The known files, the oldest first.
    tails: Vec<Tail>,
    /// The source partitions whose offsets must be deleted.
    obsolete: Vec<Value>,
    /// True until the first search of a new connector, which skips the files that were rotated before.
    is_new: bool,
    /// True if the next round must search the directory.
    must_search: bool,
    rotate_wait: Duration,
    last_line_wait: Option<Duration>,
    is_csv: bool,
}

/// Returns the error of a task for an error of a file.
pub fn failure(selection: &Selection, name: &str, error: &io::Error) -> Error {
    let retriable = error.kind() != io::ErrorKind::InvalidData;
    Error { reason: format!("cannot read {}: {error}", selection.path(name)), retriable }
}

impl Files {
    pub fn open(config: &Config, saved: &Offsets) -> Result<Self, Error> {
        let selection = config.selection()?;
        let directory = Directory::new(&selection.directory).ok_or_else(|| {
            Error::fatal(format!("{} is not granted; add this directory to `grants.read`", selection.directory))
        })?;
        let mut tails = Vec::new();
        for (partition, offset) in &saved.0 {
            tails.extend(Tail::restore(&selection, partition, offset)?);
        }
        tails.sort_by_key(|tail| (tail.fingerprint.is_none(), tail.sequence));
        // An offset without a fingerprint has no sequence number either.
        let mut next = 0;
        for tail in &mut tails {
            tail.sequence = tail.sequence.max(next);
            next = tail.sequence.saturating_add(1);
        }
        Ok(Self {
            is_new: tails.iter().all(|tail| tail.fingerprint.is_none()),
            selection,
            directory,
            tails,
            obsolete: Vec::new(),
            must_search: true,
            rotate_wait: Duration::from_millis(config.rotate_wait_ms),
            last_line_wait: config.last_line_wait_ms.map(Duration::from_millis),
            is_csv: config.format == Format::Csv,
        })
    }

    /// Returns true if the current round is not complete.
    pub fn has_unread(&self) -> bool {
        !self.must_search && self.tails.iter().any(|tail| tail.is_unread)
    }

    /// Returns true if the next round will begin to read a file, or go on to verify one.
    pub fn has_work(&self) -> bool {
        let has_preview = |tail: &Tail| tail.preview.is_some() && tail.stat.size == 0;
        self.tails.iter().any(|tail| has_preview(tail) || tail.content.is_verifying_in_background())
    }

    /// Returns the paths that must change before a round has anything to do, or none if time alone can give it work.
    pub fn watched(&self) -> Vec<String> {
        let is_selected = |tail: &&Tail| self.selection.contains(&tail.name);
        let is_settled = |tail: &Tail| match is_selected(&tail) {
            true => tail.is_at_rest() && (tail.stat.size == 0 || tail.content.is_trusted(tail.stat)),
            false => tail.is_at_rest() && tail.file.is_none() && tail.changed.elapsed() >= self.rotate_wait,
        };
        if self.must_search || self.has_work() || !self.tails.iter().all(is_settled) {
            return Vec::new();
        }
        let Selection { directory, name, is_pattern } = &self.selection;
        if !is_pattern {
            return vec![self.selection.path(name)];
        }
        let files = self.tails.iter().filter(is_selected).map(|tail| self.selection.path(&tail.name));
        files.chain([directory.clone()]).collect()
    }

    /// Begins a round. Returns false if files were rotated meanwhile, so that nothing may be read before another check.
    pub fn check(&mut self) -> Result<bool, Error> {
        if let Some(tail) = self.tails.iter_mut().find(|tail| tail.content.is_verifying_in_background()) {
            tail.verify_in_background(&self.directory).map_err(|error| failure(&self.selection, &tail.name, &error))?;
        }
        self.check_tails(false)?;
        let needs_search = |tail: &Tail| tail.is_missing || (tail.is_unread && tail.is_ambiguous());
        if self.must_search || self.tails.iter().any(needs_search) || self.has_new_name()? {
            self.must_search = true;
            self.check_tails(true)?;
            if !(Search { selection: &self.selection, directory: &self.directory }).run(&mut self.tails, self.is_new)? {
                return Ok(false);
            }
            self.is_new = false;
            if self.check_tails(false)? {
                return Ok(false);
            }
            self.must_search = false;
            Search { selection: &self.selection, directory: &self.directory }.sort_unread(&mut self.tails);
            self.forget_deleted();
        }
        self.plan();
        Ok(true)
    }

    /// Decides which files this round verifies, and in which it takes the end for the end of a line.
    fn plan(&mut self) {
        let rotated = self.tails.iter().filter(|tail| self.is_csv && tail.name != tail.origin);
        let logs: BTreeSet<String> = rotated.map(|tail| tail.origin.clone()).collect();
        for tail in self.tails.iter_mut().filter(|tail| tail.stat.size > 0) {
            let is_rotated = tail.is_missing || !self.selection.contains(&tail.name);
            let quiet = tail.changed.elapsed();
            if !is_rotated {
                tail.content.schedule(tail.position, tail.stat, quiet);
            }
            let is_old = || UNIX_EPOCH.elapsed().is_ok_and(|now| now.saturating_sub(tail.stat.modified) >= EXPORT_AGE);
            let is_export = self.is_csv
                && tail.is_whole
                && !tail.stat.size.is_multiple_of(BLOCK)
                && !logs.contains(&tail.origin)
                && (self.selection.is_pattern || is_old());
            let wait = self.last_line_wait.unwrap_or(if is_export { WHOLE_FILE_WAIT } else { Duration::MAX });
            let wait = if is_rotated { self.rotate_wait.min(wait) } else { wait };
            tail.is_finished = tail.position < tail.stat.size && quiet >= wait;
            tail.is_unread |= tail.is_finished || tail.content.is_verifying();
        }
    }

    /// Checks the files that may change, or all. Returns true if one has lost its name.
    ///
    /// The newest is checked first. So if a round sees a line in it, the round also sees all earlier lines in its predecessor.
    fn check_tails(&mut self, all: bool) -> Result<bool, Error> {
        let (mut open, mut has_lost) = (0, false);
        for tail in self.tails.iter_mut().rev() {
            let is_followed = self.selection.contains(&tail.name) || tail.changed.elapsed() < self.rotate_wait;
            let was_missing = tail.is_missing;
            if all || is_followed || tail.file.is_some() || tail.stat.size != tail.position || tail.is_unsaved {
                tail.check(&self.directory).map_err(|error| failure(&self.selection, &tail.name, &error))?;
            }
            has_lost |= tail.is_missing && !was_missing;
            open += usize::from(tail.file.is_some());
            if !tail.is_missing && (open > OPEN_FILES || !(is_followed || tail.is_unread)) {
                tail.file = None;
            }
        }
        Ok(has_lost)
    }

    fn has_new_name(&self) -> Result<bool, Error> {
        let Selection { name, is_pattern, .. } = &self.selection;
        if !is_pattern {
            let exists = || if_found(self.directory.stat(name)).map_err(|error| failure(&self.selection, name, &error));
            return Ok(!self.tails.iter().any(|tail| tail.name == *name) && exists()?.is_some());
        }
        let known: BTreeSet<&String> = self.tails.iter().map(|tail| &tail.name).collect();
        let names = if_found(self.directory.names()).map_err(|error| failure(&self.selection, "", &error))?;
        Ok(names.iter().flatten().any(|name| self.selection.contains(name) && !known.contains(name)))
    }

    /// A listing can miss a file that is being renamed. So a file counts as deleted only after `rotate.wait.ms`.
    ///
    /// A directory that is missing or empty may be a volume that is not mounted yet. Without their offsets, its files would be read again.
    fn forget_deleted(&mut self) {
        if !self.tails.iter().any(|tail| tail.is_missing) {
            return;
        }
        let Ok(names) = self.directory.names() else { return };
        let is_deleted = |tail: &mut Tail| {
            let is_read = if tail.file.is_none() { !names.is_empty() } else { tail.position >= tail.stat.size };
            tail.is_missing && is_read && tail.changed.elapsed() >= self.rotate_wait
        };
        for tail in self.tails.extract_if(.., is_deleted) {
            if tail.file.is_none() && self.selection.contains(&tail.name) {
                let (path, position) = (self.selection.path(&tail.name), tail.position);
                let what = "was truncated or removed, and no copy was found";
                log(Level::Warn, &format!("{path} {what}; any lines after byte {position} are lost"));
            }
            self.obsolete.extend(tail.saved_as);
        }
    }

    /// Continues the round until the poll is full. Returns true if a position has moved.
    pub fn read(&mut self, decoder: &mut Decoder, polled: &mut Polled) -> Result<bool, Error> {
        let (mut bytes, mut has_advanced) = (0, false);
        while !polled.is_full() && bytes < POLL_BYTES {
            let Some(tail) = self.tails.iter_mut().find(|tail| tail.is_unread) else { break };
            let (position, was_open) = (tail.position, tail.file.is_some());
            bytes += match tail.read(&self.directory, decoder, polled) {
                Ok(bytes) => bytes,
                // An error would discard the records so far. The next poll meets it again.
                Err(_) if has_advanced => break,
                Err(error) => return Err(failure(&self.selection, &tail.name, &error)),
            };
            has_advanced |= tail.position > position;
            if tail.file.is_none() {
                // The rest of this file must be found before its successor is read.
                self.must_search = true;
                return Ok(true);
            }
            if !was_open {
                tail.file = None;
            }
        }
        Ok(has_advanced)
    }

    /// Reports what an operator should look at although the task runs. A task has one entry in the list of problems.
    pub fn report_problem(&mut self, polled: &mut Polled) {
        if let Some(cause) = self.missing() {
            polled.report_waiting(&cause, FIND);
        } else if let Some(cause) = self.waiting() {
            polled.report_waiting(&cause, COMPLETE);
        } else if let Some(cause) = self.totals() {
            polled.report_waiting(&cause, WITHOUT_TOTALS);
        }
    }

    /// Says that there is nothing to read. A pattern may match no file for a while, as long as one is still known.
    fn missing(&self) -> Option<String> {
        let Selection { name, is_pattern, .. } = &self.selection;
        let is_found = |tail: &Tail| *is_pattern || tail.name == *name && !tail.is_missing;
        if self.must_search || self.tails.iter().any(is_found) {
            return None;
        }
        let path = self.selection.path(name);
        Some(if *is_pattern { format!("no file matches {path}") } else { format!("the file {path} does not exist") })
    }

    /// Describes the files in which this task has read a row of totals.
    fn totals(&self) -> Option<String> {
        let mut all = self.tails.iter().filter_map(|tail| Some((&tail.name, tail.syntax.totals?)));
        let ((name, position), more) = (all.next()?, all.count());
        let others = if more > 0 { format!("; {more} more files have such a row") } else { String::new() };
        Some(format!("at byte {position}, {} has {TOTALS}{others}", self.selection.path(name)))
    }

    /// Describes the files whose last bytes have not become a record for a long time.
    fn waiting(&mut self) -> Option<String> {
        let waits = |tail: &&mut Tail| {
            tail.incomplete_since.is_some_and(|since| since.elapsed() >= LONGEST_WAIT)
                && tail.position < tail.stat.size
                && tail.syntax.is_waiting()
        };
        let (mut first, mut count) = (None, 0);
        for tail in self.tails.iter_mut().filter(waits) {
            let (position, bytes) = (tail.position, tail.stat.size - tail.position);
            let path = || self.selection.path(&tail.name);
            let cause = || format!("{bytes} bytes wait in {} from byte {position} on: {MISSING}", path());
            first.get_or_insert_with(cause);
            if !std::mem::replace(&mut tail.has_warned, true) {
                log(Level::Warn, &format!("{}; {COMPLETE}", cause()));
            }
            count += 1;
        }
        let cause = first?;
        let others = if count > 1 { format!("; {} more files end like this", count - 1) } else { String::new() };
        Some(cause + &others)
    }

    /// Pretends that the files have not changed for a longer time.
    #[cfg(test)]
    pub fn age(&mut self, time: Duration) {
        self.tails.iter_mut().for_each(|tail| tail.changed -= time);
    }

    /// Adds the offsets that have changed. The deletions come first, because another file may have taken over a name.
    pub fn save(&mut self, polled: &mut Polled) {
        let unsaved = self.tails.iter_mut().filter(|tail| tail.is_unsaved);
        for partition in self.obsolete.drain(..).chain(unsaved.filter_map(|tail| tail.saved_as.take())) {
            polled.offset(&partition, &Value::Null);
        }
        for tail in self.tails.iter_mut().filter(|tail| tail.is_unsaved) {
            let partition = tail.partition(&self.selection);
            polled.offset(&partition, &tail.offset());
            (tail.saved_as, tail.is_unsaved) = (Some(partition), false);
        }
    }
}
