//! The addition of a value to the windows of a key. A [`Reading`] collects what the guest must merge, and the [`Addition`] stores its results.

use super::config::Windows;
use super::pending::{Addition, Target};
use super::{WindowError, weight};
use crate::keyed::{Entries, OVERHEAD};
use millrace_plugin_types::Fault;
use wasmtime::component::{ComponentType, Lower};
use window_engine::keys::{self, Bounds};
use window_engine::search::{self, Entry};

/// A value that the guest must compute; see `wit/windows.wit`.
#[derive(Debug, PartialEq, ComponentType, Lower)]
#[component(record)]
pub(super) struct Merge {
    pub bounds: Option<Bounds>,
    pub stored: Vec<Vec<u8>>,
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
        let stream_time = entries.time;
        let mut reading =
            Reading { entries, key: &key, memory, read: 0, addition: Addition::default(), merges: vec![] };
        let is_counted = self.add(&mut reading, &key, time, stream_time)?;
        let Reading { addition, merges, .. } = reading;
        if !is_counted {
            entries.report_late(index)?;
        }
        entries.event_time.addition = Some(Addition { key, ..addition });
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
                Target::Time { name, expires } => entries.put(&name, value, Some(expires))?,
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

/// Reads the stored values for one record, and notes where their results go.
struct Reading<'a> {
    entries: &'a mut Entries,
    key: &'a [u8],
    /// Maximum number of bytes that may be read, and those that were.
    memory: u64,
    read: u64,
    addition: Addition,
    merges: Vec<Merge>,
}

impl search::Addition for Reading<'_> {
    type Error = WindowError;

    fn get(&mut self, name: &[u8]) -> Result<Option<Vec<u8>>, WindowError> {
        let value = self.entries.get(name)?.map(|value| value.to_vec());
        self.count(name.len() + value.as_ref().map_or(0, Vec::len))?;
        Ok(value)
    }

    fn scan(&mut self, from: &[u8], until: &[u8]) -> Result<Vec<Entry>, WindowError> {
        let mut from = from.to_vec();
        let mut all = Vec::new();
        loop {
            let page = self.entries.scan(&from, Some(until), u32::MAX)?;
            let Some((last, _)) = page.last() else { return Ok(all) };
            from = [last.as_slice(), &[0]].concat();
            page.iter().try_for_each(|(name, value)| self.count(name.len() + value.len()))?;
            all.extend(page);
        }
    }

    fn sessions(&mut self) -> Result<Option<Vec<u8>>, WindowError> {
        Ok(self.entries.kept(&keys::sessions(self.key))?.map(|(list, _)| list))
    }

    fn update_window(&mut self, bounds: Bounds) -> Result<(), WindowError> {
        let stored = self.get(&keys::window(self.key, bounds))?;
        self.set_window(bounds, stored.into_iter().collect())
    }

    fn set_window(&mut self, bounds: Bounds, stored: Vec<Vec<u8>>) -> Result<(), WindowError> {
        self.merges.push(Merge { bounds: Some(bounds), stored });
        self.addition.targets.push(Target::Window(bounds));
        Ok(())
    }

    fn update_time(&mut self, name: Vec<u8>, expires: i64) -> Result<(), WindowError> {
        let stored = self.get(&name)?.into_iter().collect();
        self.merges.push(Merge { bounds: None, stored });
        self.addition.targets.push(Target::Time { name, expires });
        Ok(())
    }

    fn set_sessions(&mut self, joined: Vec<Bounds>, list: Vec<u8>, expires: i64) {
        self.addition.joined = joined;
        self.addition.sessions = Some((list, expires));
    }
}

impl Reading<'_> {
    /// Counts an entry that was read. No tick interrupts the host, so this limits its time as well as its memory.
    fn count(&mut self, bytes: usize) -> Result<(), Fault> {
        self.read += OVERHEAD + bytes as u64;
        if self.read > self.memory { Err(Fault::Memory(self.memory)) } else { Ok(()) }
    }
}
