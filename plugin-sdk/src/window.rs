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

mod engine;
pub(crate) mod zones;

use crate::describe::{self, CalendarPeriod, CalendarUnit, Hops, WindowShape};
use crate::{NewRecord, State};
use engine::calendar::Unit;
use engine::keys::{self, Bounds};
use engine::rejection::Rejection;
use engine::search::{self, Entry};
pub use engine::table::Period;
use engine::table::{Grouping, Shape, WindowsConfig};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The most windows that close in one call of the plugin, whose memory and time are limited. Each window that a record changes
/// after that lets another one close.
const MOST_CLOSED: usize = 10_000;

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
/// `grace` is the time for which a window accepts records after its end. A topic file must state it. `late` is `"drop"`, the default, or `"reject"`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "WindowsConfig")]
pub struct Windows {
    grouping: Grouping,
    zone: Option<ZoneName>,
}

/// Serde would borrow a plain `&str` from its input.
#[derive(Clone, Copy, Debug)]
struct ZoneName(&'static str);

impl TryFrom<WindowsConfig> for Windows {
    type Error = String;

    fn try_from(config: WindowsConfig) -> Result<Self, String> {
        // A config lives as long as its instance, and this type is `Copy`.
        let zone = config.zone.clone().map(|zone| ZoneName(zone.leak()));
        let grouping = Grouping::new(config, zones::zone_rules).map_err(|error| error.to_string())?;
        Ok(Self { grouping, zone })
    }
}

impl From<Windows> for describe::Windows {
    fn from(Windows { grouping, zone }: Windows) -> Self {
        let shape = match grouping.shape {
            Shape::Hopping { size, every } => WindowShape::Hopping(Hops { size, every }),
            Shape::Sliding { size } => WindowShape::Sliding(size),
            Shape::Session { gap } => WindowShape::Session(gap),
            Shape::Calendar(calendar) => {
                let unit = match calendar.unit {
                    Unit::Day => CalendarUnit::Day,
                    Unit::Week => CalendarUnit::Week,
                    Unit::Month => CalendarUnit::Month,
                    Unit::Year => CalendarUnit::Year,
                };
                WindowShape::Calendar(CalendarPeriod { unit, zone: zone.map(|name| name.0.to_owned()) })
            }
        };
        Self { shape, grace: grouping.grace }
    }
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
    /// Fails if the time is negative, if the key has more than 8,000 KiB, if the record is late and `late` is `"reject"`, or if the state has values of another type.
    pub fn add<T: Clone + Serialize + DeserializeOwned>(
        &self,
        state: &mut State,
        key: &[u8],
        time: i64,
        value: T,
        merge: impl Fn(T, T) -> T,
    ) -> Result<Vec<Window<T>>, String> {
        let stream_time = state.time();
        let mut addition = Addition { state, key, value, merge, changed: Vec::with_capacity(1) };
        if !self.grouping.add(&mut addition, key, time, stream_time)? {
            addition.state.report_late();
        }
        if let Some(end) = addition.changed.iter().map(|window| window.end).min() {
            addition.state.wake_at(end + self.grouping.grace);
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
        let grace = self.grouping.grace;
        if state.time() - grace < state.first_end {
            return Ok(Vec::new());
        }
        let [first, after_last] = keys::WINDOWS;
        let open = keys::after_windows(state.time() - grace);
        let entries: Vec<_> = state.scan(first, Some(&open)).take(MOST_CLOSED - state.closed_windows).collect();
        state.closed_windows += entries.len();
        let take = |(name, value): Entry| {
            state.delete(&name);
            let (key, (start, end)) = keys::read_window(&name)?;
            Ok(Window { key: key.to_vec(), start, end, value: decode(&value)? })
        };
        let closed = entries.into_iter().map(take).collect();
        let next = state.first_key(first, after_last);
        let next = next.map(|name| keys::read_window(&name).map(|(_, (_, end))| end)).transpose()?;
        state.first_end = next.unwrap_or(i64::MAX);
        // The broker has forgotten the earlier requests before a call without records.
        if let Some(end) = next.filter(|_| state.index.is_none()) {
            state.wake_at(end + grace);
        }
        closed
    }
}

/// Merges the value of one record into its windows, and stores them at once.
struct Addition<'a, T, M> {
    state: &'a mut State,
    key: &'a [u8],
    value: T,
    merge: M,
    changed: Vec<Window<T>>,
}

impl<T: Clone + Serialize + DeserializeOwned, M: Fn(T, T) -> T> search::Addition for Addition<'_, T, M> {
    type Error = String;

    fn get(&mut self, name: &[u8]) -> Result<Option<Vec<u8>>, String> {
        Ok(self.state.get(name))
    }

    fn scan(&mut self, from: &[u8], until: &[u8]) -> Result<Vec<Entry>, String> {
        Ok(self.state.scan(from, Some(until)).collect())
    }

    fn sessions(&mut self) -> Result<Option<Vec<u8>>, String> {
        Ok(self.state.kept(keys::sessions(self.key)).map(|(list, _)| list))
    }

    fn update_window(&mut self, bounds: Bounds) -> Result<(), String> {
        let mut name = std::mem::take(&mut self.state.window_name);
        name.set(bounds, self.key);
        let merged = self.merged(self.state.get(&name.bytes));
        let stored = merged.and_then(|value| self.store(&name.bytes, bounds, value));
        self.state.window_name = name;
        stored
    }

    fn set_window(&mut self, bounds: Bounds, stored: Vec<Vec<u8>>) -> Result<(), String> {
        self.store(&keys::window(self.key, bounds), bounds, self.merged(stored)?)
    }

    fn update_time(&mut self, name: Vec<u8>, expires: i64) -> Result<(), String> {
        let value = self.merged(self.state.get(&name))?;
        self.state.keep_until(name, serde_json::to_vec(&value).map_err(unstorable)?, expires);
        Ok(())
    }

    fn set_sessions(&mut self, joined: Vec<Bounds>, list: Vec<u8>, expires: i64) {
        joined.into_iter().for_each(|bounds| self.state.delete(keys::window(self.key, bounds)));
        self.state.keep_until(keys::sessions(self.key), list, expires);
    }
}

impl<T: Clone + Serialize + DeserializeOwned, M: Fn(T, T) -> T> Addition<'_, T, M> {
    /// Returns the value of the record, merged with stored ones.
    fn merged(&self, stored: impl IntoIterator<Item = Vec<u8>>) -> Result<T, String> {
        stored.into_iter().try_fold(self.value.clone(), |value, json| Ok((self.merge)(decode(&json)?, value)))
    }

    fn store(&mut self, name: &[u8], (start, end): Bounds, value: T) -> Result<(), String> {
        let mut json = std::mem::take(&mut self.state.window_value);
        json.clear();
        serde_json::to_writer(&mut json, &value).map_err(unstorable)?;
        self.state.put(name, &json);
        self.state.window_value = json;
        self.state.first_end = self.state.first_end.min(end);
        self.changed.push(Window { key: self.key.to_vec(), start, end, value });
        Ok(())
    }
}

/// The key of a window in the state. Consecutive records mostly have the same times, which are then not written again.
#[derive(Debug, Default)]
pub(crate) struct WindowName {
    bytes: Vec<u8>,
    /// The bounds, and the number of bytes before the record's key.
    prefix: Option<(Bounds, usize)>,
}

impl WindowName {
    #[inline]
    fn set(&mut self, bounds: Bounds, key: &[u8]) {
        match self.prefix {
            Some((known, len)) if known == bounds => self.bytes.truncate(len),
            _ => {
                self.bytes = keys::window_prefix(bounds);
                self.prefix = Some((bounds, self.bytes.len()));
            }
        }
        self.bytes.extend_from_slice(key);
    }
}

fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T, String> {
    serde_json::from_slice(json).map_err(|_| Rejection::ForeignEntry.to_string())
}

fn unstorable(error: serde_json::Error) -> String {
    format!("the value of a window cannot be stored: {error}")
}
