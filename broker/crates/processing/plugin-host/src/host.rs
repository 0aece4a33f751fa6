//! The state that all instances of a process share: the engine, the clock and randomness, and the memory budget.

use crate::budget::Budget;
use crate::cache::Cache;
use crate::compiler::Compiler;
use crate::connector::host::ConnectorHost;
use crate::layout::Layout;
use crate::logs::WaitingLines;
use crate::precompiled::Precompiled;
use crate::runtime::Interruption;
use crate::ticker::{RunningGuard, Ticker};
use millrace_model::{Clock, Random, lock};
use millrace_plugin_types::tls::Certificates;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use wasmtime::Engine;

pub(crate) struct Host {
    pub engine: Engine,
    pub layout: Layout,
    pub clock: Arc<dyn Clock>,
    pub random: Arc<dyn Random>,
    pub budget: Arc<Budget>,
    pub interrupt: Interruption,
    pub start_time: Duration,
    pub shows_exceptions: bool,
    /// The name and version of the host, which guests get with their config.
    pub host: String,
    pub component_bytes: usize,
    pub cache: Option<Cache>,
    pub compiler: Compiler,
    pub precompiled: Precompiled,
    pub logs: Arc<WaitingLines>,
    pub ticker: Option<Ticker>,
    /// Maximum number of bytes of linear memory that all connectors may use together.
    pub connector_memory: u64,
    pub certificates: Option<Arc<dyn Certificates>>,
    /// `None` until a connector is loaded.
    pub connectors: Mutex<Option<Arc<ConnectorHost>>>,
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("budget", &self.budget).field("interrupt", &self.interrupt).finish_non_exhaustive()
    }
}

impl Host {
    /// Returns the host of the connectors. The first call starts it.
    pub(crate) fn connectors(&self) -> Result<Arc<ConnectorHost>, String> {
        let mut started = lock(&self.connectors);
        match &*started {
            Some(host) => Ok(Arc::clone(host)),
            None => Ok(Arc::clone(started.insert(Arc::new(ConnectorHost::start(self)?)))),
        }
    }

    /// Returns a guard. Guests can be interrupted while it exists.
    pub(crate) fn running(&self) -> Option<RunningGuard<'_>> {
        self.ticker.as_ref().map(Ticker::running)
    }
}
