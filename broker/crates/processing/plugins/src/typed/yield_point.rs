//! No tick interrupts the host while it decodes, and a few bytes can claim much work. So it checks its time now and then, as a guest does.

use super::TypedError;
use millrace_model::{Clock, Message};
use millrace_plugin_host::{CancelToken, GuestThreads};
use millrace_plugin_types::Fault;
use std::sync::Arc;

/// The records between two checks.
const RECORDS: usize = 16;
/// The time after which a job leaves its slot to other topics, in nanoseconds.
const SLOT_NS: u64 = 50_000_000;

/// The guest thread on which a batch is converted.
#[derive(Debug)]
pub(crate) struct YieldPoint {
    pub threads: Arc<dyn GuestThreads>,
    pub clock: Arc<dyn Clock>,
    pub cancel: CancelToken,
}

/// Returns what a loop calls before each record.
pub(super) fn between_records(yield_point: Option<&YieldPoint>) -> impl FnMut() -> Result<(), TypedError> {
    let mut records = 0;
    let mut began = None;
    move || {
        records += 1;
        let Some(YieldPoint { threads, clock, cancel }) = yield_point.filter(|_| records % RECORDS == 0) else {
            return Ok(());
        };
        let now = clock.monotonic_ns();
        if now.saturating_sub(*began.get_or_insert(now)) > SLOT_NS {
            threads.step_back();
        }
        if cancel.is_cancelled() { Err(TypedError::Waiting(Message::of(&Fault::Cancelled))) } else { Ok(()) }
    }
}
