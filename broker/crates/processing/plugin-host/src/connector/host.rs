//! The engine, the memory budget and the threads of the connectors.

use super::file_watch::Sleepers;
use crate::budget::{Budget, Holders, Share};
use crate::host::Host;
use crate::options::{Interruption, config};
use crate::priority::{self, Priority};
use crate::ticker::{RunningGuard, Ticker};
use millrace_model::{Clock, Random, lock};
use millrace_plugin_types::tls::Certificates;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};
use wasmtime::Engine;

/// The time for which an instance computes before others get its thread.
const TICK: Duration = Duration::from_millis(5);
/// Maximum number of threads that wait for files and name lookups of connectors.
const BLOCKING_THREADS: usize = 256;

/// What all instances of connectors share.
#[derive(Debug)]
pub(crate) struct ConnectorHost {
    pub engine: Engine,
    budget: Arc<Budget>,
    /// The share of each connector that has instances.
    shares: Mutex<BTreeMap<Arc<str>, Weak<Share>>>,
    pub(super) execution: Execution,
    pub(super) threads: Handle,
    pub(super) sleepers: Arc<Sleepers>,
    pub(super) certificates: Option<Arc<dyn Certificates>>,
    /// `None` in a simulation.
    runtime: Option<Runtime>,
}

/// How instances run.
#[derive(Debug)]
pub(super) enum Execution {
    /// On threads of their own, which they give up at each tick.
    Threads(Ticker),
    /// In the runtime of their node. Nothing depends on the time or the random numbers of the machine.
    Simulated { fuel_per_millisecond: u64, clock: Arc<dyn Clock>, random: Arc<dyn Random> },
}

impl ConnectorHost {
    /// Starts the engine and the threads.
    pub(crate) fn start(host: &Host) -> Result<Self, String> {
        // Instances live long, so a pool would save nothing and only limit their number.
        let engine =
            Engine::new(&config(host.options.interruption, host.layout)).map_err(|error| format!("{error:#}"))?;
        let (execution, runtime) = match host.options.interruption {
            Interruption::Epochs { .. } => {
                // Each call wakes other threads anyway, and idle ticks would fill the pauses between the polls of sources.
                let ticker = Ticker::start(&engine, [TICK; 2], 0).map_err(|error| error.to_string())?;
                (Execution::Threads(ticker), Some(start_threads()?))
            }
            Interruption::Fuel { per_millisecond } => {
                let clock = Arc::clone(&host.clock);
                let random = Arc::clone(&host.random);
                (Execution::Simulated { fuel_per_millisecond: per_millisecond, clock, random }, None)
            }
        };
        let threads = match &runtime {
            Some(runtime) => runtime.handle().clone(),
            None => Handle::try_current().map_err(|error| error.to_string())?,
        };
        Ok(Self {
            engine,
            budget: Budget::new(Holders::Connectors, host.options.connector_memory),
            shares: Mutex::default(),
            execution,
            threads,
            sleepers: Arc::default(),
            certificates: host.options.certificates.clone(),
            runtime,
        })
    }

    /// Returns a guard. Instances give way to others while it exists. A simulation needs none.
    pub(crate) fn running(&self) -> Option<RunningGuard<'_>> {
        match &self.execution {
            Execution::Threads(ticker) => Some(ticker.running()),
            Execution::Simulated { .. } => None,
        }
    }

    /// Returns the share of the budget for all instances of a connector.
    pub(super) fn share(&self, subject: &Arc<str>) -> Arc<Share> {
        let mut shares = lock(&self.shares);
        shares.get(subject).and_then(Weak::upgrade).unwrap_or_else(|| {
            let share = Arc::new(self.budget.share().of_connector());
            shares.retain(|_, other| other.strong_count() > 0);
            shares.insert(Arc::clone(subject), Arc::downgrade(&share));
            share
        })
    }

    /// Returns the bytes of linear memory that all instances use.
    pub(crate) fn memory(&self) -> u64 {
        self.budget.used()
    }
}

fn start_threads() -> Result<Runtime, String> {
    Builder::new_multi_thread()
        .enable_all()
        .thread_name("connector")
        .on_thread_start(|| priority::lower(Priority::Low))
        .max_blocking_threads(BLOCKING_THREADS)
        // Each poll of a task may take a whole tick.
        .event_interval(2)
        .global_queue_interval(2)
        .build()
        .map_err(|error| error.to_string())
}

impl Drop for ConnectorHost {
    fn drop(&mut self) {
        // A plain drop waits for the threads, and panics in a task.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}
