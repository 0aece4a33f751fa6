//! Reads the times in arguments. They include all forms in which `consume` and the console show a timestamp.

use millrace_config::units;
use millrace_model::{Clock, SystemClock, millis};
use std::time::Duration;

/// Returns the duration in `15m` or `1.5 h ago`.
pub fn age(text: &str) -> Option<Duration> {
    units::duration(text.strip_suffix("ago").unwrap_or(text)).ok()
}

/// Returns the milliseconds since 1970 of an age or a date.
pub fn moment(text: &str) -> Option<i64> {
    let ago = |age: Duration| SystemClock::default().now().get().saturating_sub(millis(age));
    age(text).map(ago).or_else(|| units::timestamp(text))
}
