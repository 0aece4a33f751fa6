//! The lines that plugins have logged, until the broker stores them.

use crate::bindings::describe::{Description, WantedTypes};
use crate::exceptions::Exceptions;
use crate::field_reports::FieldReports;
use millrace_model::{Timestamp, lock};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

/// Maximum number of lines that wait for each topic. So one plugin does not displace the lines of others.
const MOST: usize = 200;

/// Maximum number of bytes in a line with a declaration.
const DECLARATION: usize = 1 << 20;

/// Maximum number of lines of an attachment in a second.
const LINES: u32 = 50;

/// Limits the lines of an attachment, and keeps its reports. Its instances share this, because a plugin gets a new instance with each trap.
#[derive(Debug, Default)]
pub(crate) struct SharedLog {
    /// The current second, and the lines in it.
    lines: Mutex<(i64, u32)>,
    is_muted: AtomicBool,
    pub(crate) field_reports: FieldReports,
    pub(crate) exceptions: Exceptions,
    /// What the first instance has said about itself. This and the next two are set when that is configured, at the latest.
    pub(crate) description: OnceLock<Option<Arc<Description>>>,
    /// The types for which a component without a description has asked in a line.
    pub(crate) wanted_types: OnceLock<Option<WantedTypes>>,
    /// The JSON with which it has declared its effects on fields.
    pub(crate) effects: OnceLock<Option<String>>,
}

impl SharedLog {
    /// Returns true if a line of the level `trace` is the declaration of a component without a description, and keeps
    /// it.
    pub(crate) fn note_declaration(&self, line: &str) -> bool {
        match line.split_once(": ").filter(|_| line.len() <= DECLARATION) {
            Some(("types wanted", json)) => {
                let mut json = serde_json::Deserializer::from_str(json);
                self.wanted_types.get_or_init(|| LoggedTypes::deserialize(&mut json).ok());
            }
            Some(("effects", json)) if json.starts_with('{') => _ = self.effects.get_or_init(|| Some(json.to_owned())),
            _ => return false,
        }
        true
    }

    /// Counts a line, and returns true if it may be logged.
    pub(crate) fn admit(&self, now: Timestamp) -> bool {
        let second = now.get().div_euclid(1000);
        let mut lines = lock(&self.lines);
        *lines = (second, if lines.0 == second { lines.1.saturating_add(1) } else { 1 });
        lines.1 <= LINES && !self.is_muted.load(Ordering::Relaxed)
    }

    pub(crate) fn mute(&self) {
        self.is_muted.store(true, Ordering::Relaxed);
    }
}

/// A line that a plugin has logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    /// The broker's time.
    pub time: Timestamp,
    /// The plugin as `name@version`.
    pub plugin: Arc<str>,
    /// `trace`, `debug`, `info`, `warn` or `error`.
    pub level: &'static str,
    /// The text, without control characters.
    pub line: String,
}

/// Lines by the topic of their plugin, oldest first.
pub type LogLines = BTreeMap<Arc<str>, Vec<LogLine>>;

#[derive(Debug, Default)]
pub(crate) struct WaitingLines(Mutex<LogLines>);

impl WaitingLines {
    pub(crate) fn add(&self, topic: &Arc<str>, line: LogLine) {
        let mut topics = lock(&self.0);
        let lines = topics.entry(Arc::clone(topic)).or_default();
        if lines.len() < MOST {
            lines.push(line);
        }
    }

    pub(crate) fn take(&self) -> LogLines {
        std::mem::take(&mut lock(&self.0))
    }
}

/// The types that a component without a description wants, as it logs them in JSON.
#[derive(serde::Deserialize)]
#[serde(remote = "WantedTypes", default = "WantedTypes::default")]
struct LoggedTypes {
    key: Vec<Vec<String>>,
    value: Vec<Vec<String>>,
    tagged: bool,
    zeros: bool,
    texts: Vec<String>,
}
