//! What all parts of a node share: its environment, its guarded clock, its background tasks and the errors of its start.
//!
//! Invariants:
//! - A background task that panics or ends is logged and started again (`node/base/tasks.rs`), and blocking work always
//!   finds a thread.
//! - Time, randomness, files and threads are reached only through the traits in `node/base/seams.rs`. Only the watchdog
//!   of the disks has a thread of its own, and is not simulated.
//! - Nothing expires by a clock that is in doubt. Expiry uses `Clock::earliest`, timestamps use `Clock::now`, and
//!   timeouts use the monotonic clock. The first two differ while the wall clock contradicts the monotonic clock or
//!   those of other nodes (`node/base/clock.rs`).

pub mod clock;
mod error;
mod seams;
pub mod tasks;

pub use error::StartError;
pub use seams::{Seams, new_process_runtime, new_runtime};

/// The subdirectory of the data directory for the cluster metadata.
pub const CLUSTER_DIR: &str = "cluster";

/// The subdirectory of the data directory for the components of plugins.
pub const PLUGINS_DIR: &str = "plugins";

/// The file in the first data directory that shows an unfinished restore. Each line is a directory that it has written to.
pub const RESTORE_MARKER: &str = "restoring";

/// The file in the first data directory that describes a finished restore, until the audit log has that text.
pub const RESTORE_NOTE: &str = "restored";
