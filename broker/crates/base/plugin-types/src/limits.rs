//! The options and limits of attachments and connectors.

use millrace_model::own_words;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;

/// The largest component file that is read, in bytes.
pub const MAX_COMPONENT: usize = 64 << 20;
/// The least memory of all plugins of a node, in bytes: one attachment with the default limits may use as much.
pub const LEAST_HOST_MEMORY: u64 = 16 << 20;

/// The limits of each instance of an attachment. The host raises both for a call with a large record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The most bytes of linear memory.
    pub memory: u64,
    /// The most CPU time for a call.
    pub time: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self { memory: 16 << 20, time: Duration::from_millis(20) }
    }
}

/// The reason why limits are not valid.
#[own_words]
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum LimitError {
    /// The memory limit is out of range.
    #[error("limits.memory is {given} bytes; it may be {} to {} bytes", Limits::MEMORY.0, Limits::MEMORY.1)]
    Memory {
        /// The value.
        given: u64,
    },
    /// The memory limit exceeds that of all plugins of the node together.
    #[error(
        "limits.memory is {} MiB, but the plugins of this node have {} MiB together (`memory` in the section [plugins] of its config)",
        given >> 20, host >> 20
    )]
    HostMemory {
        /// The value.
        given: u64,
        /// The memory of all plugins together.
        host: u64,
    },
    /// The time limit is out of range.
    #[error("limits.time is {given:?}; it may be {:?} to {:?}", Limits::TIME.0, Limits::TIME.1)]
    Time {
        /// The value.
        given: Duration,
    },
}

impl Limits {
    /// The valid range of `memory`, in bytes. The address space of wasm32 ends at 4 GiB.
    pub const MEMORY: (u64, u64) = (1 << 20, 4 << 30);
    /// The valid range of `time`.
    pub const TIME: (Duration, Duration) = (Duration::from_millis(1), Duration::from_secs(60));

    /// Checks both limits.
    ///
    /// # Errors
    /// Fails if a limit is out of range.
    pub fn check(&self) -> Result<(), LimitError> {
        if !(Self::MEMORY.0..=Self::MEMORY.1).contains(&self.memory) {
            return Err(LimitError::Memory { given: self.memory });
        }
        if !(Self::TIME.0..=Self::TIME.1).contains(&self.time) {
            return Err(LimitError::Time { given: self.time });
        }
        Ok(())
    }
}

/// The options of an attachment.
#[derive(Clone, Debug)]
pub struct AttachmentOptions {
    /// The plugin as `name@version`, for the log and for the guest.
    pub name: Arc<str>,
    /// The name of the topic, for the log and for the guest.
    pub topic: Arc<str>,
    /// The name of the stage, for the guest.
    pub stage: &'static str,
    /// The topics to which the attachment writes. A router or an aggregate chooses among them.
    pub outputs: Vec<String>,
    /// The topics of an aggregate with several inputs, beginning with that of its file. Otherwise it is empty.
    pub inputs: Vec<String>,
    /// Those of them whose records every partition gets.
    pub broadcast: Vec<String>,
    /// The config of the plugin as JSON.
    pub config: String,
    /// The texts that are removed from the log lines and the reasons of the plugin.
    pub secrets: Vec<String>,
    /// The limits of each instance.
    pub limits: Limits,
    /// Whether the guest may read the clocks.
    pub clock: bool,
    /// Whether the guest may read random numbers.
    pub random: bool,
}

/// The limits of an instance of a connector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectorLimits {
    /// The most bytes of linear memory.
    pub memory: u64,
    /// The most CPU time for a call.
    pub time: Duration,
    /// The longest duration of a call.
    pub wait: Duration,
}
