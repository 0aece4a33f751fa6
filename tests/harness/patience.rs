//! Ends the test run if an operation hangs, and prints which one.

use std::fmt::{Debug, Display};
use std::io::Write as _;
use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, Once, PoisonError};
use std::time::{Duration, Instant};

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

/// Waits until `get` returns something for which `is_reached` is true, and returns that. Fails after three minutes.
#[track_caller]
pub fn until<T: Debug>(mut get: impl FnMut() -> T, is_reached: impl Fn(&T) -> bool) -> T {
    let deadline = Instant::now() + Duration::from_mins(3);
    loop {
        let found = get();
        if is_reached(&found) {
            return found;
        }
        assert!(Instant::now() < deadline, "still {:.2000}", format!("{found:?}"));
        std::thread::sleep(Duration::from_millis(100));
    }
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
