//! Mutes a connection whose client has exceeded a quota: it reads and starts no request, but sends the responses of started ones (KIP-219).

use futures::future::BoxFuture;
use millrace_model::lock;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::Context;
use std::time::Duration;
use tokio::time::Instant;

/// The mute of a connection. Once the connection runs, only its own task uses this.
#[derive(Default, derive_more::Debug)]
#[debug("Mute({:?})", self.remaining())]
pub(super) struct Mute {
    /// True if there is a `period`, so that other connections take no lock.
    is_on: AtomicBool,
    period: Mutex<Option<Box<Period>>>,
    has_waited: AtomicBool,
}

struct Period {
    until: Instant,
    /// Completes at that time, or when the reason has gone.
    end: BoxFuture<'static, ()>,
}

impl Mute {
    /// Mutes the connection for a time, or until `lifted` completes. A longer mute stays as it is.
    pub(super) fn extend(&self, time: Duration, lifted: impl Future<Output = ()> + Send + 'static) {
        if time > self.remaining() {
            let until = Instant::now() + time;
            let end = Box::pin(async move { tokio::time::timeout_at(until, lifted).await.unwrap_or_default() });
            *lock(&self.period) = Some(Box::new(Period { until, end }));
            self.is_on.store(true, Relaxed);
        }
    }

    /// Returns the time for which the connection stays muted.
    pub(super) fn remaining(&self) -> Duration {
        lock(&self.period).as_ref().map_or(Duration::ZERO, |it| it.until.saturating_duration_since(Instant::now()))
    }

    /// Returns true if the last call of [`Self::holds`] did, or a mute has begun since.
    pub(super) fn is_on(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    /// Returns true if the connection is muted. Its task is then woken at the end.
    #[inline]
    pub(super) fn holds(&self, cx: &mut Context<'_>) -> bool {
        if self.is_on() && lock(&self.period).take_if(|period| period.end.as_mut().poll(cx).is_ready()).is_some() {
            self.is_on.store(false, Relaxed);
            self.has_waited.store(true, Relaxed);
        }
        self.is_on()
    }

    /// Returns true if a mute has ended since the last call.
    pub(super) fn take_waited(&self) -> bool {
        self.has_waited.swap(false, Relaxed)
    }
}
