//! The log of the process with its levels and its recent lines, and the rules for what a support bundle may show.
//!
//! A process has one subscriber of `tracing`, so the state of this crate is global. The nodes of a sandbox share it.
//!
//! Invariants:
//! - One filter decides about a line before any layer sees it, so a disabled line costs one comparison.
//! - A text reaches a support bundle only if a list in `diagnostics/redaction.rs` allows it. A new field of the log, a
//!   new kind of problem and a new setting are hidden until they are listed there.

mod levels;
mod lines;
mod machine;
mod recent;
pub mod redaction;
mod targets;

pub use levels::{Level, LevelError, LogLevels, Logger, ROOT, logger_name};
pub use lines::{LineLayer, WriteLine, error_line, log_panics};
pub use machine::usable_memory;
pub use recent::recent_lines;
pub use targets::log_filter;

use serde_json::{Map, Value, json};

/// Returns what a support bundle has about the process. It is also known while the node starts.
pub fn describe_process() -> Map<String, Value> {
    let levels = LogLevels::lock().map(|levels| levels.configured()).ok();
    let mut process = Map::new();
    process.insert("version".to_owned(), env!("CARGO_PKG_VERSION").into());
    process.insert("log_levels".to_owned(), json!(levels));
    process.insert("machine".to_owned(), machine::describe());
    process
}
