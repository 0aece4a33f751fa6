//! Lists a sink that has not run for so long that its tables may keep deleted rows beyond `erase.within`.

use super::settings::IcebergSettings;
use crate::worker::Worker;
use millrace_config::units::show_age;
use millrace_iceberg_records::Mode;
use millrace_metadata::{Connector, RunState};
use millrace_model::{Clock, Timestamp, lock};
use millrace_problems::{Code, Probe, Slot};
use std::sync::{Arc, Mutex};
use tokio::sync::watch;

struct OverdueErasure {
    connector: watch::Receiver<Arc<Connector>>,
    clock: Arc<dyn Clock>,
    last_running: Mutex<Timestamp>,
    /// The part of `erase.within` that the maintenance does not need.
    spare_ms: i64,
    problem: Slot,
}

/// Returns the probe for a connector, unless it erases nothing.
pub(super) fn probe(Worker { io, connector, latest, .. }: &Worker) -> Option<Arc<dyn Probe>> {
    let IcebergSettings { layout, records, .. } = IcebergSettings::read(&connector.spec.settings).0;
    if !layout.maintains || records.mode == Mode::Append {
        return None;
    }
    Some(Arc::new(OverdueErasure {
        connector: latest.clone(),
        clock: Arc::clone(&io.clock),
        last_running: Mutex::new(io.clock.now()),
        spare_ms: i64::try_from(layout.erase_within.saturating_sub(layout.snapshot_retention).as_millis() / 4).ok()?,
        problem: io.cluster.problems().slot(Code::MaintenanceFailed, format!("connector {}", connector.name)),
    }))
}

impl Probe for OverdueErasure {
    fn check(&self) {
        let (now, mut last_running) = (self.clock.now(), lock(&self.last_running));
        if self.connector.borrow().runs().all(|(_, run)| run.state == RunState::Running && run.error().is_none()) {
            *last_running = now;
        }
        match now.since(*last_running) {
            idle if idle <= self.spare_ms => self.problem.clear(),
            idle => self.problem.report(
                format!(
                    "the sink has not worked for {}, so its tables may keep deleted rows for longer than erase.within",
                    show_age(idle)
                ),
                "resume the connector, or fix the cause that stops it",
            ),
        }
    }
}
