//! The settings of a connector, as `wit/connector.wit` defines them.

use millrace_model::Message;
use std::fmt;

/// The type of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldType {
    /// Any text.
    Text,
    /// A text that is never shown.
    Password,
    /// `true` or `false`.
    Boolean,
    /// A signed 64-bit integer.
    Integer,
    /// Texts that are separated by commas.
    Texts,
}

/// The definition of a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// Its name. A name that ends with a dot stands for all settings that begin with it.
    pub name: String,
    /// Its type.
    pub kind: FieldType,
    /// Whether a config without it is refused.
    pub required: bool,
    /// The value for a config without it.
    pub default: Option<String>,
    /// Its description.
    pub documentation: String,
}

impl Field {
    /// Returns true if this is the definition of the setting with this name.
    pub fn defines(&self, name: &str) -> bool {
        if self.name.ends_with('.') { name.starts_with(&self.name) } else { name == self.name }
    }
}

/// A setting that is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldProblem {
    /// The name of the setting.
    pub field: String,
    /// What is wrong.
    pub reason: String,
    /// Whether the setting is required and has no value. The reason then names the setting itself.
    pub is_missing: bool,
    /// The part of the reason that a transform or a predicate has written, if that refuses its config.
    pub of_plugin: Option<Box<str>>,
    /// Whether the broker has found it in the config alone. The text then names no topic that the config does not name.
    pub is_of_config: bool,
}

impl FieldProblem {
    /// Returns the problem of a setting whose value is refused.
    pub const fn new(field: String, reason: String) -> Self {
        Self { field, reason, is_missing: false, of_plugin: None, is_of_config: false }
    }

    /// Marks it as a problem that the broker has found in the config alone.
    #[must_use]
    pub const fn of_config(mut self) -> Self {
        self.is_of_config = true;
        self
    }

    /// Returns the reason as a message.
    pub fn message(&self) -> Message {
        self.marked(self.reason.clone())
    }

    fn marked(&self, text: String) -> Message {
        if self.is_of_config { Message::own(text) } else { text.into() }
    }

    /// Returns the problem of a required setting without a value.
    pub fn missing(field: &str) -> Self {
        // These are the words of Kafka, for which scripts may look.
        let reason = format!("Missing required configuration \"{field}\" which has no default value.");
        Self { field: field.to_owned(), reason, is_missing: true, of_plugin: None, is_of_config: true }
    }
}

impl fmt::Display for FieldProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.marked(format!("{}: {}", self.field, self.reason)))
    }
}
