//! The lines that plugins have logged, until the broker stores them.

use crate::bindings::describe::Description;
use crate::exceptions::Exceptions;
use crate::field_reports::FieldReports;
use millrace_model::{Timestamp, lock};
use millrace_plugin_types::custom_metrics::CustomMetrics;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

/// Maximum number of lines that wait for each topic. So one plugin does not displace the lines of others.
const MOST: usize = 200;

/// Maximum number of lines of an attachment in a second.
const LINES: u32 = 50;

/// Limits the lines of an attachment, and keeps its reports. Its instances share this, because a plugin gets a new instance with each trap.
#[derive(Debug, Default)]
pub(crate) struct SharedLog {
    /// The current second, and the lines in it.
    lines: Mutex<(i64, u32)>,
    is_muted: AtomicBool,
    pub(crate) field_reports: OnceLock<Arc<FieldReports>>,
    /// Gets the updates of the plugin's own metrics. Without it, they are discarded.
    pub(crate) metrics: OnceLock<Arc<CustomMetrics>>,
    pub(crate) exceptions: Exceptions,
    /// What the first instance has said about itself, if it exports `describe`.
    pub(crate) description: OnceLock<Arc<Description>>,
    /// Whether an instance has logged a description.
    pub(crate) has_logged_description: AtomicBool,
    /// Whether the plugin has said that it ignores the fields which its description does not list (`wit/describe.wit`).
    pub(crate) ignores_other_fields: AtomicBool,
}

impl SharedLog {
    /// Returns true if a line of the level `trace` is about a field to hide, and notes that.
    pub(crate) fn note_field(&self, line: &str) -> bool {
        line.starts_with("field to hide ") && self.field_reports.get_or_init(Arc::default).note(line)
    }

    /// Returns true if a line of the level `trace` describes the plugin, and notes that.
    pub(crate) fn note_description(&self, line: &str) -> bool {
        if line == "other fields are ignored" {
            self.ignores_other_fields.store(true, Ordering::Relaxed);
            return true;
        }
        let is_description = line.starts_with("effects: {") || line.starts_with("types wanted: ");
        if is_description {
            self.has_logged_description.store(true, Ordering::Relaxed);
        }
        is_description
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
