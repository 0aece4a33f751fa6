//! Converts between durations and the signed milliseconds of Kafka's protocol and of timestamps.

use std::time::Duration;

/// Returns the whole milliseconds of a duration, or `i64::MAX` if it has more.
pub fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// Returns the duration of a number of milliseconds. A negative number, as after a clock was set back, gives zero.
pub fn duration_of(millis: impl Into<i64>) -> Duration {
    Duration::from_millis(u64::try_from(millis.into()).unwrap_or(0))
}
