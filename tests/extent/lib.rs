//! How many cases a test runs: a few by default, and all with `MILLRACE_FULL=1`, which the campaigns set.
//!
//! A test that loops over libraries, languages or seeds, or that has a size, states both extents with [`pick`] or
//! [`variable`]. Its assertions are the same in both, except those that need more cases or another JVM.
//!
//! An expensive test that is as a whole a further case of another one has the following attribute.
//! `.ci/campaign full` finds it by that text.
//!
//! ```text
//! #[ignore = "a further case: .ci/campaign full"]
//! ```

use std::str::FromStr;

/// Returns true if the tests run all their cases.
pub fn is_full() -> bool {
    std::env::var_os("MILLRACE_FULL").is_some_and(|value| value == "1")
}

/// Returns `full` if the tests run all their cases, and otherwise `usual`.
pub fn pick<T>(usual: T, full: T) -> T {
    if is_full() { full } else { usual }
}

/// Returns the number in an environment variable, or what [`pick`] returns if it is not set.
#[allow(clippy::panic, reason = "a test fails by panicking")]
pub fn variable<T: FromStr>(name: &str, usual: T, full: T) -> T {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name} is not a number: {text}")),
        Err(_) => pick(usual, full),
    }
}
