//! The objects that have been read, as a bounded number of offsets.
//!
//! Objects are ordered by time and key. The history names the newest objects that were read. Those that it has forgotten are at or
//! below its floor. An object is new if it is above the floor and not named, so it may arrive late and out of order.
//!
//! Invariants: at most one object is being read, and the floor does not pass an object that is waiting in the queue.

use millrace::connector::{Error, Offsets, Polled};
use object_storage::Object;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The offset of the source partition `{"key": …}`.
#[derive(Deserialize, Serialize)]
struct Entry {
    modified: i64,
    size: u64,
    version: String,
    /// The next byte or row. A finished object has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<u64>,
    /// Whether the object disappeared at that position. If it comes back, reading continues there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    gone: bool,
}

/// How far an object has been read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    At(u64),
    GoneAt(u64),
    Finished,
}

/// The offset of the source partition `{"floor": true}`.
#[derive(Deserialize, Serialize, PartialEq, Eq, PartialOrd, Ord)]
struct Floor {
    modified: i64,
    #[serde(default)]
    key: String,
}

pub struct History {
    entries: BTreeMap<String, Entry>,
    floor: Option<Floor>,
    capacity: usize,
}

impl History {
    pub fn restore(saved: &Offsets, capacity: usize) -> Result<Self, Error> {
        let mut history = Self { entries: BTreeMap::new(), floor: None, capacity };
        for (partition, offset) in &saved.0 {
            let invalid =
                |why| Error::fatal(format!("the offset of {partition} is not valid: {why}; correct or reset it"));
            match partition.get("key").and_then(Value::as_str) {
                Some(key) => drop(history.entries.insert(key.to_owned(), Entry::deserialize(offset).map_err(invalid)?)),
                None => history.floor = Some(Floor::deserialize(offset).map_err(invalid)?),
            }
        }
        Ok(history)
    }

    /// Returns the object that was being read, and the position in it.
    pub fn unfinished(&self) -> Option<(Object, u64)> {
        self.entries.iter().find_map(|(key, entry)| {
            let position = entry.position.filter(|_| !entry.gone)?;
            let (key, version) = (key.clone(), entry.version.clone());
            Some((Object { modified: entry.modified, key, size: entry.size, version }, position))
        })
    }

    /// Returns true if an object has not been read, or has another time or content now.
    pub fn is_new(&self, object: &Object) -> bool {
        match self.entries.get(&object.key) {
            Some(entry) => entry.gone || entry.modified != object.modified || entry.version != object.version,
            None => {
                self.floor.as_ref().is_none_or(|floor| (object.modified, &object.key) > (floor.modified, &floor.key))
            }
        }
    }

    /// Returns the position at which to read a new object, or `None` if all of the same content has been read.
    pub fn start(&self, object: &Object) -> Option<u64> {
        let same = self.entries.get(&object.key).filter(|entry| entry.version == object.version);
        same.map_or(Some(0), |entry| entry.position)
    }

    /// Saves the progress in an object, and forgets the oldest objects.
    pub fn record(&mut self, object: &Object, progress: Progress, polled: &mut Polled) {
        let (position, gone) = match progress {
            Progress::At(position) => (Some(position), false),
            Progress::GoneAt(position) => (Some(position), true),
            Progress::Finished => (None, false),
        };
        let entry =
            Entry { modified: object.modified, size: object.size, version: object.version.clone(), position, gone };
        polled.offset(&json!({"key": object.key}), &json!(entry));
        self.entries.insert(object.key.clone(), entry);
        while !matches!(progress, Progress::At(_))
            && self.entries.len() > self.capacity
            && let Some((modified, key)) = self.entries.iter().map(|(key, entry)| (entry.modified, key)).min()
            && (modified, key) <= (object.modified, &object.key)
        {
            let key = key.clone();
            self.entries.remove(&key);
            polled.offset(&json!({"key": key}), &Value::Null);
            self.floor = self.floor.take().max(Some(Floor { modified, key }));
            polled.offset(&json!({"floor": true}), &json!(self.floor));
        }
    }
}
