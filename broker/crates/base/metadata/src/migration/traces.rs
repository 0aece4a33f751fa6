//! Reads the traces of connectors that nodes of metadata version 13 send, and that earlier logs and snapshots have.

use crate::trace::TraceKind;

/// Returns the kind of a trace that was reported as a text only, as all are before metadata version 14.
pub fn kind_of_trace(text: &str) -> TraceKind {
    if text.starts_with("throttled: ") {
        TraceKind::Throttled
    } else if text.starts_with("a part of the task has stopped, and the rest goes on: ") {
        TraceKind::PartlyStopped
    } else if text.starts_with("the owner ") && text.ends_with("; grant the right, and it continues by itself") {
        TraceKind::MissingRight
    } else {
        TraceKind::Error
    }
}
