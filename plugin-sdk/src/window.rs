//! Windows by record time, for aggregates.
//!
//! ```
//! use millrace::window::Windows;
//! use millrace::{NewRecord, Record, State};
//!
//! /// In the topic file: `config = { window = { tumbling = "1m", grace = "10s" } }`
//! #[derive(serde::Deserialize)]
//! struct Config {
//!     window: Windows,
//! }
//!
//! #[millrace::aggregate(wake = close)]
//! fn sum(record: &Record, state: &mut State, config: &Config) -> Result<Vec<NewRecord>, String> {
//!     let amount: u64 = record.json().map_err(|_| "the value is not a number")?;
//!     config.window.add(state, record.key().unwrap_or_default(), record.timestamp(), amount, |a, b| a + b)?;
//!     close(state, config)
//! }
//!
//! /// The broker also calls this when the stream time advances without a record.
//! fn close(state: &mut State, config: &Config) -> Result<Vec<NewRecord>, String> {
//!     let closed = config.window.take_closed::<u64>(state)?.into_iter();
//!     Ok(closed.map(|sum| sum.result().value(Some(sum.value.to_string().into()))).collect())
//! }
//! # fn main() {}
//! ```
//!
//! A window includes its start and excludes its end. It closes when the [stream time](State::time) reaches its end plus the grace period. A record
//! is late if all of its windows are closed. It is then [reported](State::report_late) to the broker.
//!
//! Begin the result of a closed window with [`Window::result`]. It then has a timestamp inside the window, so a later aggregate counts it in
//! the right period. [`NewRecord::new`] would have the timestamp of the record that closed the window.
//!
//! The windows use these keys of the state, so a plugin can have one [`Windows`]. Times have 19 digits, and values are JSON.
//!
//! | key | value |
//! |---|---|
//! | `window/END/START/KEY` | the value of a window |
//! | `sessions/KEY` | start and end of the key's open sessions, and of its last closed one |
//! | `times/LENGTH/KEY/TIME` | for sliding windows, the value of the key's records with this timestamp |

mod calendar;
mod table;
pub(crate) mod zones;

use crate::{NewRecord, State};
use calendar::Calendar;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
pub use table::Period;
use table::{Late, Shape, WindowsConfig};

/// The most windows that close in one call of the plugin, whose memory and time are limited. Each window that a record changes
/// after that lets another one close.
const MOST_CLOSED: usize = 10_000;
/// The largest timestamp and period. Sums of a few of them do not overflow.
const LARGEST: i64 = i64::MAX / 8;
/// The most bytes of a key. An entry of the state may have 512 KiB, including times and the value.
const LONGEST_KEY: usize = 500 << 10;
/// The digits of a time in a key.
const DIGITS: usize = 19;

/// How records are grouped by time. Serde deserializes it from a table:
///
/// | keys | windows |
/// |---|---|
/// | `tumbling = "1m"` | of this size, one after the other from the Unix epoch on |
/// | `hopping = "5m", every = "1m"` | of this size, which begin at this interval |
/// | `sliding = "1m"` | of this size, one for each timestamp of a key, which is its last millisecond |
/// | `session = "30m"` | from a key's first record until it has had none for this time |
/// | `calendar = "day", zone = "Europe/Berlin"` | each `day`, `week` (from Monday), `month` or `year` of this time zone; the default is UTC |
///
/// In a broker, the table must be part of the plugin's config if it has a `zone`, because the broker passes only the rules of those zones.
///
/// `grace` is the time for which a window accepts records after its end; the default is 0. `late` is `"drop"`, the default, or `"reject"`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "WindowsConfig")]
pub struct Windows {
    shape: Shape,
    grace: i64,
    late: Late,
}

/// A window of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Window<T> {
    /// The key.
    pub key: Vec<u8>,
    /// Its first millisecond.
    pub start: i64,
    /// The millisecond after its last one.
    pub end: i64,
    /// The merged values of its records.
    pub value: T,
}

impl<T> Window<T> {
    /// Begins the result of a closed window: a record with its key, its last millisecond as the timestamp, and no headers. The caller must set
    /// the value.
    pub fn result(&self) -> NewRecord {
        NewRecord::new().key(Some(self.key.clone())).timestamp(self.end - 1).without_headers()
    }
}

impl Windows {
    /// Adds the value of a record to its open windows, and returns them. `merge` combines two values; their order must not matter. Call
    /// [`Self::take_closed`] afterwards, even if you do not need its result.
    ///
    /// With sliding windows, this takes time in proportion to the number of the key's timestamps in a window.
    ///
    /// # Errors
    /// Fails if the time is negative, if the key has more than 500 KiB, if the record is late and `late` is `"reject"`, or if the state has values of another type.
    pub fn add<T: Clone + Serialize + DeserializeOwned>(
        &self,
        state: &mut State,
        key: &[u8],
        time: i64,
        value: T,
        merge: impl Fn(T, T) -> T,
    ) -> Result<Vec<Window<T>>, String> {
        if !(0..=LARGEST).contains(&time) {
            return Err(format!("the timestamp {time} is in no window"));
        }
        if key.len() > LONGEST_KEY {
            return Err(format!("the key has {} bytes; that of a window may have {LONGEST_KEY}", key.len()));
        }
        let (closed, changed) = (state.time() - self.grace, Vec::with_capacity(1));
        let mut addition = Addition { state, key, time, value, merge, closed, grace: self.grace, changed };
        let is_counted = match self.shape {
            Shape::Hopping { size, every } => addition.hopping(size, every)?,
            Shape::Sliding { size } => addition.sliding(size)?,
            Shape::Session { gap } => addition.session(gap)?,
            Shape::Calendar(calendar) => addition.calendar(&calendar)?,
        };
        if !is_counted && self.late == Late::Reject {
            let behind = addition.state.time() - time;
            return Err(format!(
                "the record is late: it is {behind} ms behind the stream time, and its windows are closed"
            ));
        }
        if !is_counted {
            addition.state.report_late();
        }
        if let Some(end) = addition.changed.iter().map(|window| window.end).min() {
            addition.state.wake_at(end + self.grace);
        }
        // Otherwise the windows of small records could open faster than they close, until the state is full.
        addition.state.closed_windows = addition.state.closed_windows.saturating_sub(addition.changed.len());
        Ok(addition.changed)
    }

    /// Removes the closed windows of all keys from the state, and returns them in the order of their ends. If more than 10,000 close in one call
    /// of the plugin, the others are returned in later calls.
    ///
    /// # Errors
    /// Fails if the state has values of another type.
    pub fn take_closed<T: DeserializeOwned>(&self, state: &mut State) -> Result<Vec<Window<T>>, String> {
        if state.time() - self.grace < state.first_end {
            return Ok(Vec::new());
        }
        let open = [&b"window/"[..], &digits((state.time() - self.grace).saturating_add(1).max(0))].concat();
        let entries = state.scan(b"window/", Some(&open));
        let entries: Vec<_> = entries.take(MOST_CLOSED - state.closed_windows).collect();
        state.closed_windows += entries.len();
        let take = |(name, value): (Vec<u8>, Vec<u8>)| {
            state.delete(&name);
            let mut parts = name.splitn(4, |byte| *byte == b'/').skip(1);
            let (end, start) = (read_time(parts.next())?, read_time(parts.next())?);
            Ok(Window { key: parts.next().unwrap_or_default().to_vec(), start, end, value: decode(&value)? })
        };
        let closed = entries.into_iter().map(take).collect();
        let next = state.first_key(b"window/", b"window0");
        let next = next.map(|name| read_time(name.split(|byte| *byte == b'/').nth(1))).transpose()?;
        state.first_end = next.unwrap_or(i64::MAX);
        // The broker has forgotten the earlier requests before a call without records.
        if let Some(end) = next.filter(|_| state.index.is_none()) {
            state.wake_at(end + self.grace);
        }
        closed
    }
}

/// The addition of one record to its windows. The method for each shape returns false if the record is late.
struct Addition<'a, T, M> {
    state: &'a mut State,
    key: &'a [u8],
    time: i64,
    value: T,
    merge: M,
    /// Windows that end at this time or before are closed.
    closed: i64,
    grace: i64,
    changed: Vec<Window<T>>,
}

impl<T: Clone + Serialize + DeserializeOwned, M: Fn(T, T) -> T> Addition<'_, T, M> {
    fn hopping(&mut self, size: i64, every: i64) -> Result<bool, String> {
        for number in (self.time - size + every).max(0) / every..=self.time / every {
            self.update(number * every, number * every + size)?;
        }
        Ok(!self.changed.is_empty())
    }

    fn calendar(&mut self, calendar: &Calendar) -> Result<bool, String> {
        let (start, end) = calendar.window(self.time);
        self.update(start, end)?;
        Ok(!self.changed.is_empty())
    }

    fn sliding(&mut self, size: i64) -> Result<bool, String> {
        let (key, time) = (self.key, self.time);
        if time + size <= self.closed {
            return Ok(false);
        }
        let prefix = [format!("times/{}/", key.len()).as_bytes(), key, b"/"].concat();
        let name = |time: i64| [&prefix, format!("{time:0DIGITS$}").as_bytes()].concat();
        let start = |last: i64| (last + 1 - size).max(0);
        let neighbours: Vec<_> = self.state.scan(&name(start(time)), Some(&name(time + size))).collect();
        let (mut value, mut later) = (self.value.clone(), Vec::new());
        for (other, stored) in neighbours {
            match read_time(other.get(prefix.len()..))? {
                other if other <= time => value = (self.merge)(decode(&stored)?, value),
                other => later.push(other),
            }
        }
        if time >= self.closed {
            self.store(start(time), time + 1, value)?;
        }
        later.into_iter().try_for_each(|last| self.update(start(last), last + 1))?;
        let at_this_time = self.merged(&name(time), self.value.clone())?;
        self.state.keep_until(name(time), encode(&at_this_time)?, time + size + self.grace);
        // Without an open window, the record is in no result unless a later one opens a window that contains it.
        Ok(!self.changed.is_empty())
    }

    fn session(&mut self, gap: i64) -> Result<bool, String> {
        let list = [b"sessions/", self.key].concat();
        let mut sessions: Vec<(i64, i64)> = self.state.kept(&list).map_or(Ok(Vec::new()), |(list, _)| decode(&list))?;
        // A record before the end of a closed session would begin one that overlaps it.
        let closed_until = sessions.iter().map(|(_, end)| *end).filter(|end| *end <= self.closed).fold(0, i64::max);
        if self.time < closed_until {
            return Ok(false);
        }
        sessions.retain(|(_, end)| *end >= closed_until);
        let (time, mut value) = (self.time, self.value.clone());
        let (mut start, mut end) = (time, time + gap);
        for joined in sessions.extract_if(.., |(start, end)| *start < time + gap && time < *end) {
            let name = self.name(joined.0, joined.1);
            value = self.merged(&name, value)?;
            self.state.delete(name);
            (start, end) = (start.min(joined.0), end.max(joined.1));
        }
        if end <= self.closed {
            return Ok(false);
        }
        let last_end = sessions.iter().map(|(_, end)| *end).fold(end, i64::max);
        sessions.push((start, end));
        self.state.keep_until(list, encode(&sessions)?, last_end + gap + self.grace);
        self.store(start, end, value).map(|()| true)
    }

    /// Adds the record to a window unless it is closed.
    fn update(&mut self, start: i64, end: i64) -> Result<(), String> {
        if end <= self.closed {
            return Ok(());
        }
        let mut name = std::mem::take(&mut self.state.window_name);
        name.set(start, end, self.key);
        let merged = self.merged(&name.bytes, self.value.clone());
        let stored = merged.and_then(|value| self.store_as(&name.bytes, start, end, value));
        self.state.window_name = name;
        stored
    }

    /// Merges a value with the stored one, if there is one.
    fn merged(&self, name: &[u8], value: T) -> Result<T, String> {
        Ok(match self.state.get(name) {
            Some(stored) => (self.merge)(decode(&stored)?, value),
            None => value,
        })
    }

    fn store(&mut self, start: i64, end: i64, value: T) -> Result<(), String> {
        self.store_as(&self.name(start, end), start, end, value)
    }

    fn store_as(&mut self, name: &[u8], start: i64, end: i64, value: T) -> Result<(), String> {
        let mut json = std::mem::take(&mut self.state.window_value);
        json.clear();
        serde_json::to_writer(&mut json, &value).map_err(unstorable)?;
        self.state.put(name, &json);
        self.state.window_value = json;
        self.state.first_end = self.state.first_end.min(end);
        self.changed.push(Window { key: self.key.to_vec(), start, end, value });
        Ok(())
    }

    fn name(&self, start: i64, end: i64) -> Vec<u8> {
        let mut name = WindowName::default();
        name.set(start, end, self.key);
        name.bytes
    }
}

/// The key of a window in the state. Consecutive records mostly have the same times, which are then not written again.
#[derive(Debug, Default)]
pub(crate) struct WindowName {
    bytes: Vec<u8>,
    /// The start and the end, and the number of bytes before the record's key.
    prefix: Option<(i64, i64, usize)>,
}

impl WindowName {
    #[inline]
    fn set(&mut self, start: i64, end: i64, key: &[u8]) {
        match self.prefix {
            Some((known_start, known_end, len)) if (known_start, known_end) == (start, end) => self.bytes.truncate(len),
            _ => {
                self.bytes = [&b"window/"[..], &digits(end), b"/", &digits(start), b"/"].concat();
                self.prefix = Some((start, end, self.bytes.len()));
            }
        }
        self.bytes.extend_from_slice(key);
    }
}

/// Returns a time that is not negative as it stands in a key. `format!` would take longer than all else for a record.
fn digits(mut time: i64) -> [u8; DIGITS] {
    let mut digits = [b'0'; DIGITS];
    for digit in digits.iter_mut().rev() {
        *digit += (time % 10) as u8;
        time /= 10;
    }
    digits
}

const FOREIGN: &str = "the state has an entry that is not of these windows; the plugin must begin anew";

fn read_time(digits: Option<&[u8]>) -> Result<i64, String> {
    digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok()).ok_or_else(|| FOREIGN.to_owned())
}

fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T, String> {
    serde_json::from_slice(json).map_err(|_| FOREIGN.to_owned())
}

fn encode(value: &impl Serialize) -> Result<Vec<u8>, String> {
    serde_json::to_vec(value).map_err(unstorable)
}

fn unstorable(error: serde_json::Error) -> String {
    format!("the value of a window cannot be stored: {error}")
}
