//! Finds the open windows of a record, for every shape.
//!
//! It does not know the values of windows. An [`Addition`] merges them: the SDK does so at once, and the broker asks its guest.

use super::keys::{self, Bounds, LARGEST};
use super::rejection::Rejection;
use super::table::{Grouping, Late, Shape};

/// Maximum number of bytes of a key. An entry of the state may have 8 MiB, including times and the value.
const LONGEST_KEY: usize = 8000 << 10;

/// The name and the value of an entry of the state.
pub type Entry = (Vec<u8>, Vec<u8>);

/// The addition of one value to the windows of one key. No entry is read after it has been written.
pub trait Addition {
    type Error: From<Rejection>;

    fn get(&mut self, name: &[u8]) -> Result<Option<Vec<u8>>, Self::Error>;
    /// Returns the entries from one name on and before another.
    fn scan(&mut self, from: &[u8], until: &[u8]) -> Result<Vec<Entry>, Self::Error>;
    /// Returns the stored list of the key's sessions.
    fn sessions(&mut self) -> Result<Option<Vec<u8>>, Self::Error>;

    /// Merges the value into a window.
    fn update_window(&mut self, bounds: Bounds) -> Result<(), Self::Error>;
    /// Gives a window the value, merged with these stored ones.
    fn set_window(&mut self, bounds: Bounds, stored: Vec<Vec<u8>>) -> Result<(), Self::Error>;
    /// Merges the value into the entry of a timestamp.
    fn update_time(&mut self, name: Vec<u8>, expires: i64) -> Result<(), Self::Error>;
    /// Deletes the windows of the joined sessions, and stores the new list.
    fn set_sessions(&mut self, joined: Vec<Bounds>, list: Vec<u8>, expires: i64);
}

impl Grouping {
    /// Adds a value at a time to the open windows of a key. Returns false if the record is late.
    pub fn add<A: Addition>(
        &self,
        addition: &mut A,
        key: &[u8],
        time: i64,
        stream_time: i64,
    ) -> Result<bool, A::Error> {
        if !(0..=LARGEST).contains(&time) {
            return Err(Rejection::NoWindow { time }.into());
        }
        if key.len() > LONGEST_KEY {
            return Err(Rejection::LongKey { bytes: key.len(), limit: LONGEST_KEY }.into());
        }
        let closed = stream_time.saturating_sub(self.grace);
        let mut search = Search { addition, key, time, closed, grace: self.grace, is_counted: false };
        match self.shape {
            Shape::Hopping { size, every } => search.hopping(size, every)?,
            Shape::Sliding { size } => search.sliding(size)?,
            Shape::Session { gap } => search.session(gap)?,
            Shape::Calendar(calendar) => {
                search.update(calendar.window(time).map_err(|_| Rejection::NoWindow { time })?)?
            }
        }
        if !search.is_counted && self.late == Late::Reject {
            return Err(Rejection::Late { behind_ms: stream_time.saturating_sub(time) }.into());
        }
        Ok(search.is_counted)
    }
}

/// The search for the windows of one record.
struct Search<'a, A> {
    addition: &'a mut A,
    key: &'a [u8],
    time: i64,
    /// Windows that end at this time or before are closed.
    closed: i64,
    grace: i64,
    /// Whether the record is in an open window.
    is_counted: bool,
}

impl<A: Addition> Search<'_, A> {
    fn hopping(&mut self, size: i64, every: i64) -> Result<(), A::Error> {
        let mut numbers = (self.time - size + every).max(0) / every..=self.time / every;
        numbers.try_for_each(|number| self.update((number * every, number * every + size)))
    }

    fn sliding(&mut self, size: i64) -> Result<(), A::Error> {
        let time = self.time;
        if time + size <= self.closed {
            return Ok(());
        }
        let ending_with = |last: i64| ((last + 1 - size).max(0), last + 1);
        let [from, own, until] = [ending_with(time).0, time, time + size].map(|at| keys::time(self.key, at));
        let mut earlier = Vec::new();
        let mut later = Vec::new();
        for (name, value) in self.addition.scan(&from, &until)? {
            match keys::read_time(&name)? {
                other if other <= time => earlier.push(value),
                other => later.push(other),
            }
        }
        if time >= self.closed {
            self.is_counted = true;
            self.addition.set_window(ending_with(time), earlier)?;
        }
        later.into_iter().try_for_each(|last| self.update(ending_with(last)))?;
        // Also without an open window, a later record can open one that contains this time.
        self.addition.update_time(own, time + size + self.grace)
    }

    fn session(&mut self, gap: i64) -> Result<(), A::Error> {
        let mut sessions = self.addition.sessions()?.map_or(Ok(Vec::new()), |list| keys::read_sessions(&list))?;
        // A record before the end of a closed session would begin one that overlaps it.
        let closed_until = sessions.iter().map(|(_, end)| *end).filter(|end| *end <= self.closed).fold(0, i64::max);
        let time = self.time;
        if time < closed_until {
            return Ok(());
        }
        sessions.retain(|(_, end)| *end >= closed_until);
        let joined: Vec<Bounds> = sessions.extract_if(.., |(start, end)| *start < time + gap && time < *end).collect();
        let start = joined.iter().map(|(start, _)| *start).fold(time, i64::min);
        let end = joined.iter().map(|(_, end)| *end).fold(time + gap, i64::max);
        if end <= self.closed {
            return Ok(());
        }
        let mut stored = Vec::new();
        for bounds in &joined {
            stored.extend(self.addition.get(&keys::window(self.key, *bounds))?);
        }
        let last_end = sessions.iter().map(|(_, end)| *end).fold(end, i64::max);
        sessions.push((start, end));
        self.addition.set_sessions(joined, keys::write_sessions(&sessions), last_end + gap + self.grace);
        self.is_counted = true;
        self.addition.set_window((start, end), stored)
    }

    /// Adds the record to a window unless it is closed.
    fn update(&mut self, bounds @ (_, end): Bounds) -> Result<(), A::Error> {
        if end <= self.closed {
            return Ok(());
        }
        self.is_counted = true;
        self.addition.update_window(bounds)
    }
}
