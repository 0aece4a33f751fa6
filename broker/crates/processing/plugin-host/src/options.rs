//! The options of a runtime, and those of its engines that follow from them.

use crate::compiler::Compiler;
use crate::layout::Layout;
use crate::precompiled::Precompiled;
use millrace_plugin_types::tls::Certificates;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use wasmtime::Config;

/// How guests that run too long are stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interruption {
    /// By an epoch that a separate thread increments: cheap, and as precise as the tick.
    Epochs {
        /// The time between two ticks. While a guest runs, it is a quarter of this.
        tick: Duration,
    },
    /// By counting instructions (fuel): slower, but deterministic. For simulations. Connectors then run in the tokio runtime
    /// that loads the first of them, and get the clock and the random numbers of the [`Runtime`](crate::Runtime).
    Fuel {
        /// The fuel for each millisecond of a time limit.
        per_millisecond: u64,
    },
}

impl Interruption {
    /// Returns the fuel for a time, or `None` if guests use no fuel.
    pub(crate) fn fuel_for(self, time: Duration) -> Option<u64> {
        let Self::Fuel { per_millisecond } = self else { return None };
        let microseconds = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        Some(microseconds.saturating_mul(per_millisecond) / 1000)
    }
}

/// The options of a runtime.
#[derive(Clone, Debug)]
pub struct RuntimeOptions {
    /// The directory for compiled components. They are not kept if it is `None`.
    pub cache: Option<PathBuf>,
    /// If other processes use that directory too, its most bytes. Files are then removed by their age, and not when this process stops using them.
    pub shared_cache: Option<u64>,
    /// Where components are compiled.
    pub compiler: Compiler,
    /// The code of components that need not be compiled. It is used only with a cache.
    pub precompiled: Precompiled,
    /// How guests are stopped.
    pub interruption: Interruption,
    /// Maximum number of instances of all plugins. Each reserves 4 GiB of address space, not of memory. If the process cannot have that much, only
    /// `memory` limits their number.
    pub instances: u32,
    /// Maximum number of bytes of linear memory that all instances may use together.
    pub memory: u64,
    /// The same for all instances of connectors.
    pub connector_memory: u64,
    /// What reads the certificates of connectors. Without it, they have no TLS on their sockets.
    pub certificates: Option<Arc<dyn Certificates>>,
    /// The largest component, in bytes.
    pub component_bytes: usize,
    /// The CPU time that an instance may use to start and to read its config.
    pub start_time: Duration,
    /// Whether plugins are asked for the texts and stacks of their exceptions. These may quote records, so a broker never asks.
    pub shows_exceptions: bool,
}

impl Default for RuntimeOptions {
    fn default() -> Self {
        Self {
            cache: None,
            shared_cache: None,
            compiler: Compiler::InProcess,
            precompiled: Precompiled::installed(),
            interruption: Interruption::Epochs { tick: Duration::from_millis(1) },
            instances: 1000,
            memory: 1 << 30,
            connector_memory: 1 << 30,
            certificates: None,
            component_bytes: 64 << 20,
            start_time: Duration::from_secs(2),
            shows_exceptions: false,
        }
    }
}

/// Returns the options of the engine, without its pool.
pub(crate) fn config(interruption: Interruption, layout: Layout) -> Config {
    let mut config = layout.config();
    match interruption {
        Interruption::Epochs { .. } => config.epoch_interruption(true),
        Interruption::Fuel { .. } => {
            config.consume_fuel(true).cranelift_nan_canonicalization(true).relaxed_simd_deterministic(true)
        }
    };
    config
}
