//! What keeps the run of a connector from working at full speed.

use serde::{Deserialize, Serialize};
use std::fmt::Display;

/// What a [`Trace`] reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TraceKind {
    /// An error. Its text can quote records.
    Error,
    /// The task works, but only as fast as a quota allows.
    Throttled,
    /// Some parts of the task need an operator, and the others go on.
    PartlyStopped,
    /// The owner of the connector lacks a right. The text quotes no record.
    MissingRight,
}

/// The reason that a run reports with its state. Kafka Connect has a stack trace in its place.
// Nodes of metadata version 13 get only the text, and tell the kind from the words that the constructors add.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trace {
    /// Its kind.
    pub kind: TraceKind,
    /// What operators are shown.
    pub text: String,
}

impl Trace {
    /// Returns the trace for an error.
    pub const fn error(text: String) -> Self {
        Self { kind: TraceKind::Error, text }
    }

    /// Returns the trace of a task that a quota slows down.
    pub fn throttled(cause: &dyn Display) -> Self {
        Self { kind: TraceKind::Throttled, text: format!("throttled: {cause}") }
    }

    /// Returns the trace of a task in which some parts have stopped with these errors.
    pub fn partly_stopped(errors: &str) -> Self {
        let text = format!("a part of the task has stopped, and the rest goes on: {errors}");
        Self { kind: TraceKind::PartlyStopped, text }
    }

    /// Returns the trace of a run that waits because its owner was denied a right.
    pub fn missing_right(denied: &dyn Display) -> Self {
        let text = format!("the owner {denied}; grant the right, and it continues by itself");
        Self { kind: TraceKind::MissingRight, text }
    }
}
