//! The addition of a value to the windows of a key. A [`Search`] reads what the guest must merge, and the [`Addition`] stores its results.

use super::config::Windows;
use super::keys::{self, Bounds, LARGEST};
use super::table::{Late, Shape};
use super::{WindowError, weight};
use crate::keyed::{Entries, OVERHEAD};
use millrace_plugin_types::Fault;
use wasmtime::component::{ComponentType, Lower};

/// Maximum number of bytes of a key. An entry of the state may have 512 KiB, including times and the value.
const LONGEST_KEY: usize = 500 << 10;

/// A value that the guest must compute; see `wit/windows.wit`.
#[derive(Debug, PartialEq, ComponentType, Lower)]
#[component(record)]
pub(super) struct Merge {
    pub bounds: Option<Bounds>,
    pub stored: Vec<Vec<u8>>,
}

/// The changes of the state that wait for the results of the guest.
#[derive(Debug, Default)]
pub(crate) struct Addition {
    key: Vec<u8>,
    /// Where the result of each merge is stored.
    targets: Vec<Target>,
    /// The sessions that become part of the new one.
    joined: Vec<Bounds>,
    /// The new list of the key's sessions, and the time at which it expires.
    sessions: Option<(Vec<u8>, i64)>,
}

#[derive(Debug)]
enum Target {
    Window(Bounds),
    /// The value at a timestamp, for the sliding windows that later records open.
    Time {
        time: i64,
        expires: i64,
    },
}

impl Windows {
    /// Finds the open windows of a key at a time. It reads at most `memory` bytes, and changes no entry.
    pub(super) fn begin_add(
        &self,
        entries: &mut Entries,
        (key, time, index): (Vec<u8>, i64, u32),
        memory: u64,
    ) -> Result<Vec<Merge>, WindowError> {
        entries.event_time.addition = None;
        if !(0..=LARGEST).contains(&time) {
            return Err(WindowError::Rejected(format!("the timestamp {time} is in no window")));
        }
        if key.len() > LONGEST_KEY {
            let reason = format!("the key has {} bytes; that of a window may have {LONGEST_KEY}", key.len());
            return Err(WindowError::Rejected(reason));
        }
        let closed = entries.time.saturating_sub(self.grace);
        let addition = Addition { key, ..Addition::default() };
        let mut search = Search { entries, time, closed, grace: self.grace, memory, read: 0, addition, merges: vec![] };
        match self.shape {
            Shape::Hopping { size, every } => search.hopping(size, every)?,
            Shape::Sliding { size } => search.sliding(size)?,
            Shape::Session { gap } => search.session(gap)?,
            Shape::Calendar(calendar) => search.update(calendar.window(time))?,
        }
        let Search { addition, merges, .. } = search;
        let is_late = merges.iter().all(|merge| merge.bounds.is_none());
        if is_late && self.late == Late::Reject {
            let behind = entries.time.saturating_sub(time);
            let reason =
                format!("the record is late: it is {behind} ms behind the stream time, and its windows are closed");
            return Err(WindowError::Rejected(reason));
        }
        if is_late {
            entries.report_late(index)?;
        }
        entries.event_time.addition = Some(addition);
        Ok(merges)
    }

    /// Stores the results of the merges that [`Self::begin_add`] has returned.
    pub(super) fn finish_add(&self, entries: &mut Entries, values: &[Vec<u8>]) -> Result<(), Fault> {
        let addition = entries.event_time.addition.take().filter(|addition| addition.targets.len() == values.len());
        let Some(Addition { key, targets, joined, sessions }) = addition else {
            return Err(Fault::Trap("`finish-add` needs one value for each merge of the last `begin-add`".to_owned()));
        };
        joined.into_iter().try_for_each(|bounds| entries.delete(&keys::window(&key, bounds)))?;
        if let Some((list, expires)) = sessions {
            entries.put(&keys::sessions(&key), &list, Some(expires))?;
        }
        for (target, value) in targets.into_iter().zip(values) {
            match target {
                Target::Time { time, expires } => entries.put(&keys::time(&key, time), value, Some(expires))?,
                Target::Window(bounds @ (_, end)) => {
                    let name = keys::window(&key, bounds);
                    entries.put(&name, value, None)?;
                    entries.wake_at(end + self.grace);
                    // Otherwise the windows of small records could open faster than they close, until the state is full.
                    entries.event_time.closed = entries.event_time.closed.saturating_sub(weight(&name, value));
                }
            }
        }
        Ok(())
    }
}

/// The search for the windows of one record. It finds no merge with bounds if the record is late.
struct Search<'a> {
    entries: &'a mut Entries,
    time: i64,
    /// Windows that end at this time or before are closed.
    closed: i64,
    grace: i64,
    /// Maximum number of bytes that may be read, and those that were.
    memory: u64,
    read: u64,
    addition: Addition,
    merges: Vec<Merge>,
}

impl Search<'_> {
    fn hopping(&mut self, size: i64, every: i64) -> Result<(), Fault> {
        let mut numbers = (self.time - size + every).max(0) / every..=self.time / every;
        numbers.try_for_each(|number| self.update((number * every, number * every + size)))
    }

    fn sliding(&mut self, size: i64) -> Result<(), WindowError> {
        let time = self.time;
        if time + size <= self.closed {
            return Ok(());
        }
        let ending_with = |last: i64| ((last + 1 - size).max(0), last + 1);
        let [mut from, own, until] =
            [ending_with(time).0, time, time + size].map(|at| keys::time(&self.addition.key, at));
        let mut earlier = Vec::new();
        let mut later = Vec::new();
        loop {
            let page = self.entries.scan(&from, Some(&until), u32::MAX)?;
            let Some((last, _)) = page.last() else { break };
            from = [last.as_slice(), &[0]].concat();
            for (name, value) in page {
                self.count(name.len() + value.len())?;
                match keys::read_time(&name)? {
                    other if other <= time => earlier.push(value),
                    other => later.push(other),
                }
            }
        }
        if time >= self.closed {
            self.push(Target::Window(ending_with(time)), earlier);
        }
        later.into_iter().try_for_each(|last| self.update(ending_with(last)))?;
        let stored = Vec::from_iter(self.get(&own)?);
        self.push(Target::Time { time, expires: time + size + self.grace }, stored);
        Ok(())
    }

    fn session(&mut self, gap: i64) -> Result<(), WindowError> {
        let list = self.entries.kept(&keys::sessions(&self.addition.key))?;
        let mut sessions = list.map_or(Ok(Vec::new()), |(list, _)| keys::read_sessions(&list))?;
        // A record before the end of a closed session would begin one that overlaps it.
        let closed_until = sessions.iter().map(|(_, end)| *end).filter(|end| *end <= self.closed).fold(0, i64::max);
        if self.time < closed_until {
            return Ok(());
        }
        sessions.retain(|(_, end)| *end >= closed_until);
        let time = self.time;
        let mut stored = Vec::new();
        let mut start = time;
        let mut end = time + gap;
        for joined in sessions.extract_if(.., |(start, end)| *start < time + gap && time < *end) {
            stored.extend(self.get(&keys::window(&self.addition.key, joined))?);
            self.addition.joined.push(joined);
            (start, end) = (start.min(joined.0), end.max(joined.1));
        }
        if end > self.closed {
            let last_end = sessions.iter().map(|(_, end)| *end).fold(end, i64::max);
            sessions.push((start, end));
            self.addition.sessions = Some((keys::write_sessions(&sessions), last_end + gap + self.grace));
            self.push(Target::Window((start, end)), stored);
        }
        Ok(())
    }

    /// Adds the record to a window unless it is closed.
    fn update(&mut self, bounds @ (_, end): Bounds) -> Result<(), Fault> {
        if end > self.closed {
            let stored = self.get(&keys::window(&self.addition.key, bounds))?;
            self.push(Target::Window(bounds), Vec::from_iter(stored));
        }
        Ok(())
    }

    fn push(&mut self, target: Target, stored: Vec<Vec<u8>>) {
        let bounds = if let Target::Window(bounds) = target { Some(bounds) } else { None };
        self.merges.push(Merge { bounds, stored });
        self.addition.targets.push(target);
    }

    fn get(&mut self, name: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        let value = self.entries.get(name)?.map(|value| value.to_vec());
        self.count(name.len() + value.as_ref().map_or(0, Vec::len)).map(|()| value)
    }

    /// Counts an entry that was read. No tick interrupts the host, so this limits its time as well as its memory.
    fn count(&mut self, bytes: usize) -> Result<(), Fault> {
        self.read += OVERHEAD + bytes as u64;
        if self.read > self.memory { Err(Fault::Memory(self.memory)) } else { Ok(()) }
    }
}
