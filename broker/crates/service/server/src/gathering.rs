//! Sends the responses of a producer together, if its pipelined requests wait for the disk.
//!
//! A producer with a full pipeline sends one request for each response. If the responses leave one by one, the requests arrive
//! one by one, and most of them need a sync of their own. If they leave together, the next requests share their syncs.
//!
//! A response waits only for the requests that had been started when it became ready, and for at most [`MAX_DELAY`].

use millrace_model::lock;
use std::pin::Pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::Context;
use std::time::Duration;
use tokio::time::{Instant, Sleep};

/// Limits what a slow disk adds to the responses for other disks.
const MAX_DELAY: Duration = Duration::from_millis(4);
/// A client with smaller requests cares more for their latency, so its responses leave at once.
pub(super) const MIN_REQUEST_BYTES: usize = 8 << 10;

/// Decides when a connection sends its responses. Only the task of the connection uses it.
#[derive(Debug, Default)]
pub(super) struct Gathering {
    is_wanted: AtomicBool,
    delay: Mutex<Option<Delay>>,
}

#[derive(Debug)]
struct Delay {
    /// When the first unsent response became ready, or `None` if no response waits.
    since: Option<Instant>,
    /// It is used again, because a reset costs less than a new timer.
    timer: Pin<Box<Sleep>>,
}

impl Gathering {
    /// Notes whether the newest request is large, and waits only for the disk.
    pub(super) fn set_wanted(&self, is_wanted: bool) {
        let was_wanted = self.is_wanted.swap(is_wanted, Relaxed);
        if was_wanted && !is_wanted {
            *lock(&self.delay) = None;
        }
    }

    /// Returns true if the responses that are ready should wait. `oldest` is the start of the first unanswered request.
    pub(super) fn holds(&self, oldest: Option<Instant>, cx: &mut Context<'_>) -> bool {
        if !self.is_wanted.load(Relaxed) {
            return false;
        }
        let mut delay = lock(&self.delay);
        let delay = delay.get_or_insert_with(|| Delay { since: None, timer: Box::pin(tokio::time::sleep(MAX_DELAY)) });
        let Some(oldest) = oldest else {
            delay.since = None;
            return false;
        };
        let since = *delay.since.get_or_insert_with(|| {
            let now = Instant::now();
            delay.timer.as_mut().reset(now + MAX_DELAY);
            now
        });
        let holds = oldest <= since && delay.timer.as_mut().poll(cx).is_pending();
        if !holds {
            delay.since = None;
        }
        holds
    }
}
