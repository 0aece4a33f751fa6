//! Increments wasmtime's epoch, so that guests that run too long can be interrupted. The thread sleeps while no guest runs, so an idle
//! broker uses no CPU.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::thread::Thread;
use std::time::Duration;
use wasmtime::Engine;

/// The number of ticks of all engines. wasmtime does not show its epochs.
static TICKS: AtomicU64 = AtomicU64::new(0);

/// Returns a number that changes with each tick.
pub(crate) fn ticks() -> u64 {
    TICKS.load(Ordering::Relaxed)
}

/// The thread that increments the epoch.
#[derive(Debug)]
pub(crate) struct Ticker {
    shared: Arc<Shared>,
    thread: Thread,
}

#[derive(Debug, Default)]
struct Shared {
    running: AtomicUsize,
    /// A guest has started since the last tick. Most calls end before a tick sees them.
    has_started: AtomicBool,
    asleep: AtomicBool,
}

/// The epoch advances while one exists.
#[derive(Debug)]
pub(crate) struct RunningGuard<'a>(&'a Shared);

impl Ticker {
    /// Starts the thread. `ticks` are the time until the next tick if no guest runs at one, and if one does.
    /// The thread sleeps after `idle_ticks` ticks without a guest.
    pub(crate) fn start(engine: &Engine, ticks: [Duration; 2], idle_ticks: u32) -> std::io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let weak = Arc::downgrade(&shared);
        let engine = engine.weak();
        let thread = std::thread::Builder::new().name("epoch-tick".into()).stack_size(64 << 10).spawn(move || {
            // Otherwise this thread could wait for milliseconds behind the very guest that it has to interrupt.
            crate::priority::shorten_slices();
            run(&weak, ticks, idle_ticks, || engine.upgrade().map(|engine| engine.increment_epoch()).is_some());
        })?;
        Ok(Self { shared, thread: thread.thread().clone() })
    }

    pub(crate) fn running(&self) -> RunningGuard<'_> {
        self.shared.running.fetch_add(1, Ordering::SeqCst);
        self.shared.has_started.store(true, Ordering::Relaxed);
        if self.shared.asleep.load(Ordering::SeqCst) {
            self.thread.unpark();
        }
        RunningGuard(&self.shared)
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        // The thread ends when it cannot upgrade its weak reference.
        self.shared = Arc::default();
        self.thread.unpark();
    }
}

impl Drop for RunningGuard<'_> {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Ordering::SeqCst);
    }
}

fn run(shared: &Weak<Shared>, [tick, short]: [Duration; 2], idle_ticks: u32, mut advance: impl FnMut() -> bool) {
    let mut idle = 0;
    while let Some(state) = shared.upgrade() {
        let is_running = state.running.load(Ordering::SeqCst) > 0;
        idle = if state.has_started.swap(false, Ordering::Relaxed) || is_running { 0 } else { idle + 1 };
        if idle <= idle_ticks {
            drop(state);
            std::thread::sleep(if is_running { short } else { tick });
            TICKS.fetch_add(1, Ordering::Relaxed);
            if !advance() {
                return;
            }
            continue;
        }
        // `asleep` is set before `running` is read again, so a guest that starts after that sees it and wakes the thread.
        state.asleep.store(true, Ordering::SeqCst);
        let nobody = state.running.load(Ordering::SeqCst) == 0;
        drop(state);
        if nobody {
            std::thread::park();
        }
        if let Some(state) = shared.upgrade() {
            state.asleep.store(false, Ordering::SeqCst);
        }
        idle = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_thread_sleeps_after_the_given_number_of_ticks_without_a_guest() {
        for (idle_ticks, expected) in [(0, 1), (5, 6)] {
            let shared = Arc::new(Shared { has_started: AtomicBool::new(true), ..Shared::default() });
            let (weak, count) = (Arc::downgrade(&shared), Arc::new(AtomicUsize::new(0)));
            let counted = Arc::clone(&count);
            let advance = move || {
                counted.fetch_add(1, Ordering::SeqCst);
                true
            };
            let thread = std::thread::spawn(move || run(&weak, [Duration::ZERO; 2], idle_ticks, advance));
            while !shared.asleep.load(Ordering::SeqCst) {
                std::thread::yield_now();
            }
            assert_eq!(count.load(Ordering::SeqCst), expected);
            drop(Ticker { shared, thread: thread.thread().clone() });
            thread.join().unwrap();
        }
    }
}
