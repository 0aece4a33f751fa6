//! Waits for events, and ends a test that hangs. The limits here only detect hangs: no test may depend on them.

use std::fmt::{Debug, Display};
use std::io::Write as _;
use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, Once, PoisonError};
use std::time::{Duration, Instant};

/// The time after which a test gives up waiting for an event. A busy machine needs much less.
pub const PATIENCE: Duration = Duration::from_mins(3);

/// The limit for every operation. Clients respond much faster.
const LONGEST: Duration = Duration::from_mins(10);

/// The running operations: number, start, test, and description.
static UNDER_WAY: Mutex<Vec<(u64, Instant, String, String)>> = Mutex::new(Vec::new());

/// Runs an operation that waits for another process. If it takes more than ten minutes, prints its description and ends
/// the test run.
pub fn during<T>(what: &impl Display, act: impl FnOnce() -> T) -> T {
    static NUMBERS: AtomicU64 = AtomicU64::new(0);
    static WATCH: Once = Once::new();
    WATCH.call_once(|| drop(std::thread::spawn(watch)));
    let number = NUMBERS.fetch_add(1, Ordering::Relaxed);
    let test = std::thread::current().name().unwrap_or("a thread").to_owned();
    let mut what = what.to_string();
    what.truncate(what.floor_char_boundary(300));
    UNDER_WAY.lock().unwrap_or_else(PoisonError::into_inner).push((number, Instant::now(), test, what));
    let _ended = Ended(number);
    act()
}

/// Waits until `get` returns something for which `is_reached` is true, and returns that. Fails after [`PATIENCE`].
#[track_caller]
pub fn until<T: Debug>(get: impl FnMut() -> T, is_reached: impl Fn(&T) -> bool) -> T {
    match within(PATIENCE, get, is_reached) {
        Ok(found) => found,
        Err(last) => panic!("still {:.2000}", format!("{last:?}")),
    }
}

/// Waits like [`until`], for a caller that reports a failure itself. After `limit`, the last value is the error.
pub fn within<T>(limit: Duration, mut get: impl FnMut() -> T, is_reached: impl Fn(&T) -> bool) -> Result<T, T> {
    let began = Instant::now();
    loop {
        let asked = Instant::now();
        let found = get();
        if is_reached(&found) {
            return Ok(found);
        }
        if began.elapsed() >= limit {
            return Err(found);
        }
        std::thread::sleep(backoff(began.elapsed(), asked.elapsed()));
    }
}

/// Returns the pause between two attempts. It adds about a twentieth to the time of a wait. An expensive attempt,
/// such as one that starts a process, is repeated less often, so that it leaves the processors to the broker. That
/// adds up to a fifth.
fn backoff(waited: Duration, attempt: Duration) -> Duration {
    let by_cost = (4 * attempt).min((waited / 5).clamp(Duration::from_millis(100), Duration::from_millis(400)));
    (waited / 20).clamp(Duration::from_millis(5), Duration::from_millis(500)).max(by_cost)
}

/// Returns the running operations with their times.
pub fn under_way() -> Vec<String> {
    let all = UNDER_WAY.lock().unwrap_or_else(PoisonError::into_inner);
    all.iter().map(|(_, since, _, what)| format!("for {:?}: {what}", since.elapsed())).collect()
}

struct Ended(u64);

impl Drop for Ended {
    fn drop(&mut self) {
        UNDER_WAY.lock().unwrap_or_else(PoisonError::into_inner).retain(|(number, ..)| *number != self.0);
    }
}

fn watch() {
    loop {
        std::thread::sleep(Duration::from_secs(5));
        for (_, since, test, what) in UNDER_WAY.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            if since.elapsed() > LONGEST {
                // This is written directly to standard error, because libtest captures the output of tests.
                drop(writeln!(std::io::stderr(), "\n*** {test} has waited for {:?}: {what}\n", since.elapsed()));
                std::process::abort();
            }
        }
    }
}

/// Holds a client that joins its own threads when it is dropped. The drop happens in another thread, and this one waits
/// for it for at most a minute, because closing a librdkafka consumer can hang (confluentinc/librdkafka#4519,
/// fede1024/rust-rdkafka#509).
pub struct Closing<T: Send + 'static>(Option<T>);

impl<T: Send> Closing<T> {
    /// Wraps a client.
    pub const fn new(client: T) -> Self {
        Self(Some(client))
    }
}

impl<T: Send> Deref for Closing<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("there until it is dropped")
    }
}

impl<T: Send> Drop for Closing<T> {
    fn drop(&mut self) {
        let (closed, outcome) = mpsc::channel::<()>();
        let client = self.0.take();
        std::thread::spawn(move || {
            drop(client);
            drop(closed);
        });
        if outcome.recv_timeout(Duration::from_mins(1)) == Err(RecvTimeoutError::Timeout) {
            let what = std::any::type_name::<T>();
            drop(writeln!(std::io::stderr(), "\n*** abandoned a {what} that did not close within a minute\n"));
        }
    }
}
