//! openraft's runtime: tokio for tasks and timers, [`Random`] for randomness.
//!
//! openraft gets random numbers from a function without a receiver. The source is therefore a task-local value, which tasks that are
//! spawned inside [`with_random`] inherit.

use super::pace::LEASE;
use futures::FutureExt;
use millrace_model::Random;
use openraft::{AsyncRuntime, OptionalSend, TokioInstant, TokioRuntime};
use rand::RngCore;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// The timeout that openraft is given for a request for a vote. It must be below the lease of the leader, which delays
/// every failover. That is too short for a slow network, so this runtime ignores it, and `network` applies another one.
pub(super) const IGNORED_VOTE_TIMEOUT: Duration = LEASE.saturating_sub(Duration::from_millis(1));

tokio::task_local! {
    static RANDOM: Arc<dyn Random>;
}

/// Runs a future and the tasks that it spawns with this source of randomness.
pub(super) async fn with_random<F: Future>(random: Arc<dyn Random>, future: F) -> F::Output {
    RANDOM.scope(random, future).await
}

/// Random numbers from the source of the task. Outside of [`with_random`] they are 0, which is deterministic; openraft uses them only to
/// spread elections over time.
#[derive(Debug)]
pub(super) struct SeamedRng(Option<Arc<dyn Random>>);

impl RngCore for SeamedRng {
    fn next_u32(&mut self) -> u32 {
        u32::try_from(self.next_u64() >> 32).unwrap_or(0)
    }

    fn next_u64(&mut self) -> u64 {
        self.0.as_ref().map_or(0, |random| random.u64())
    }

    fn fill_bytes(&mut self, into: &mut [u8]) {
        match &self.0 {
            Some(random) => random.fill(into),
            None => into.fill(0),
        }
    }

    fn try_fill_bytes(&mut self, into: &mut [u8]) -> Result<(), rand::Error> {
        self.fill_bytes(into);
        Ok(())
    }
}

/// openraft's runtime; see the module documentation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SeamedRuntime;

impl AsyncRuntime for SeamedRuntime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = TokioInstant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = SeamedRng;
    type OneshotSender<T: OptionalSend> = <TokioRuntime as AsyncRuntime>::OneshotSender<T>;
    type OneshotReceiver<T: OptionalSend> = <TokioRuntime as AsyncRuntime>::OneshotReceiver<T>;
    type OneshotReceiverError = <TokioRuntime as AsyncRuntime>::OneshotReceiverError;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        // With the boxes, the future and tokio's code for a task are compiled once.
        let future = future.boxed();
        TokioRuntime::spawn(match RANDOM.try_with(Arc::clone) {
            Ok(random) => with_random(random, future).boxed(),
            Err(_) => future,
        })
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(if duration == IGNORED_VOTE_TIMEOUT { Duration::MAX } else { duration }, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        SeamedRng(RANDOM.try_with(Arc::clone).ok())
    }

    fn oneshot<T: OptionalSend>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>) {
        TokioRuntime::oneshot()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct Seven;
    impl Random for Seven {
        fn fill(&self, into: &mut [u8]) {
            into.fill(7);
        }
    }

    #[tokio::test]
    async fn spawned_tasks_inherit_the_source_of_randomness() {
        let nested = || SeamedRuntime::spawn(async { SeamedRuntime::thread_rng().next_u32() });
        let inside = with_random(Arc::new(Seven), async { SeamedRuntime::spawn(async move { nested().await }).await });
        assert_eq!(inside.await.unwrap().unwrap(), 0x0707_0707);
        assert_eq!(SeamedRuntime::thread_rng().next_u64(), 0);
    }
}
