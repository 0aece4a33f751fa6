//! Waiting for the memory, or the pool slots, that the instances of other calls use.

use crate::budget::{Reservation, Share};
use crate::cancel::CancelToken;
use crate::threads::will_take_long;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// The most time for which a call waits while no call ahead of it gets its memory.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The time between two attempts.
const PAUSE: Duration = Duration::from_millis(2);

/// The waiting of one call, over all of its attempts.
#[derive(Debug)]
pub(crate) struct Waiter<'a> {
    pub(crate) share: &'a Arc<Share>,
    /// The most memory that the call may use.
    pub(crate) memory_limit: u64,
    pub(crate) cancel: &'a CancelToken,
    /// The sum of the pauses. A stall of the node counts as only one of them.
    waited: Duration,
    has_reserved: bool,
    /// The memory for the next attempt.
    pub(crate) reservation: Option<Reservation>,
}

impl<'a> Waiter<'a> {
    pub(crate) const fn new(share: &'a Arc<Share>, memory_limit: u64, cancel: &'a CancelToken) -> Self {
        Self { share, memory_limit, cancel, waited: Duration::ZERO, has_reserved: false, reservation: None }
    }

    /// Waits for a moment, so that another call can end. Returns false if the wait has timed out or the call is cancelled.
    pub(crate) fn pause(&mut self) -> bool {
        if self.waited >= TIMEOUT || self.cancel.is_cancelled() {
            return false;
        }
        // Plugins that have an instance do not wait for this thread.
        will_take_long();
        thread::sleep(PAUSE);
        self.waited += PAUSE;
        true
    }

    /// Waits until the bytes that an attempt has needed are reserved, or until `is_needless` returns true. Returns false like
    /// [`Self::pause`]. If an earlier reservation was too small, this one is for all the memory that the call may use.
    pub(crate) fn wait_for_memory(&mut self, needed: u64, mut is_needless: impl FnMut() -> bool) -> bool {
        let most = self.share.limit();
        if needed > most {
            return false;
        }
        let budget = self.share.budget();
        let mut served = budget.served();
        let reservation = self.share.reserve(if self.has_reserved { self.memory_limit.min(most) } else { needed });
        while self.pause() {
            if is_needless() {
                return true;
            }
            if reservation.try_complete() {
                self.reservation = Some(reservation);
                self.has_reserved = true;
                return true;
            }
            if std::mem::replace(&mut served, budget.served()) != served {
                self.waited = Duration::ZERO;
            }
        }
        false
    }
}
