//! Timers by record time, for aggregates.
//!
//! ```
//! use millrace::testing::{self, TestBatch, TestRecord};
//! use millrace::timer::Timer;
//! use millrace::{NewRecord, Record, State};
//!
//! #[millrace::aggregate(timer = alert)]
//! fn heartbeat(record: &Record, state: &mut State) -> Result<Option<NewRecord>, String> {
//!     state.set_timer(record.key().unwrap_or_default(), state.record_time() + 30_000, "")?;
//!     Ok(None)
//! }
//!
//! fn alert(_timer: &Timer, _state: &mut State) -> NewRecord {
//!     NewRecord::new().value(Some("silent".into()))
//! }
//!
//! # fn main() {
//! let batch = TestBatch::from([TestRecord::new().key("pump").timestamp(1000)]);
//! assert_eq!(batch.aggregate_with_timers(heartbeat, alert), [Ok(vec![])]);
//! let expected = NewRecord::new().key(Some("pump".into())).value(Some("silent".into()));
//! assert_eq!(testing::fire_timers(60_000, alert), Ok(vec![expected.timestamp(31_000).without_headers()]));
//! # }
//! ```
//!
//! A timer fires when the [stream time](State::time) reaches it: before the record that advances the time is handled, or in a call without
//! records. Timers fire in the order of time and key. The function that gets them can use the state, set timers and emit. Unless it sets these
//! parts, a result has the timer's key and time, a null value and no headers. Its error stops the plugin under every fault policy.
//!
//! The timers use the keys of the state that begin with `timer/` and `timers/`.

use crate::{IntoEmitted, NewRecord, State};

#[cfg(target_arch = "wasm32")]
use crate::bindings::timers as host;
#[cfg(not(target_arch = "wasm32"))]
use crate::native_timers as host;

/// A timer that fires. It is no longer set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timer {
    /// The key.
    pub key: Vec<u8>,
    /// The time for which it was set.
    pub time: i64,
    /// The value with which it was set.
    pub value: Vec<u8>,
}

impl State {
    /// Sets the timer of a key, and replaces the one that it has. The [`aggregate`](macro@crate::aggregate) needs the argument `timer`.
    ///
    /// If the current record is ahead of the stream time, the timer changes when the stream time reaches the record.
    ///
    /// # Errors
    /// Fails if the time is negative, if key and value together have more than 64 KiB, or if a timer fires and the time is not after its own.
    pub fn set_timer(&mut self, key: impl AsRef<[u8]>, time: i64, value: impl AsRef<[u8]>) -> Result<(), String> {
        host::set(key.as_ref(), time, value.as_ref())
    }

    /// Removes the timer of a key, if it has one. For a record that is ahead of the stream time, it waits as [`Self::set_timer`] does.
    pub fn cancel_timer(&mut self, key: impl AsRef<[u8]>) {
        host::cancel(key.as_ref());
    }
}

/// Fires the timers that are due, and then calls `rest`. Returns the results of both.
#[doc(hidden)]
pub fn after_timers<T: IntoEmitted, R: IntoEmitted>(
    state: &mut State,
    mut fire: impl FnMut(&Timer, &mut State) -> T,
    rest: impl FnOnce(&mut State) -> R,
) -> Result<Vec<NewRecord>, String> {
    let (mut results, times) = (Vec::new(), (state.time, state.timestamp));
    while let Some(crate::bindings::timers::Timer { key, time, value, stream_time }) = host::next() {
        (state.time, state.timestamp) = (stream_time, stream_time);
        let timer = Timer { key, time, value };
        for mut result in fire(&timer, state).into_emitted()? {
            result.key.get_or_insert_with(|| Some(timer.key.clone()));
            result.value.get_or_insert_default();
            result.headers.get_or_insert_default();
            result.timestamp.get_or_insert(time);
            results.push(result);
        }
    }
    (state.time, state.timestamp) = times;
    state.has_read_time.set(false);
    results.extend(rest(state).into_emitted()?);
    Ok(results)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Record;
    use crate::testing::{self, TestBatch, TestRecord};

    fn heartbeat(record: &Record<'_>, state: &mut State) -> Result<Option<NewRecord>, String> {
        match record.key().unwrap() {
            b"bad" => return Err("no".to_owned()),
            b"stop" => state.cancel_timer("a"),
            key => state.set_timer(key, record.timestamp() + 30, "first")?,
        }
        Ok(None)
    }

    /// Emits the stream time, and repeats once.
    fn alert(timer: &Timer, state: &mut State) -> Result<NewRecord, String> {
        if timer.value == b"first" {
            state.set_timer(&timer.key, timer.time + 5, "")?;
        }
        Ok(NewRecord::new().value(Some(state.time().to_string().into())))
    }

    fn run(records: &[(&str, i64)]) -> Vec<Result<Vec<NewRecord>, String>> {
        let batch: TestBatch = records.iter().map(|(key, time)| TestRecord::new().key(key).timestamp(*time)).collect();
        batch.aggregate_with_timers(heartbeat, alert)
    }

    fn alerts(alerts: &[(&str, i64)]) -> Result<Vec<NewRecord>, String> {
        let result = |&(key, time): &(&str, i64)| {
            NewRecord::new()
                .key(Some(key.into()))
                .value(Some(time.to_string().into()))
                .timestamp(time)
                .without_headers()
        };
        Ok(alerts.iter().map(result).collect())
    }

    #[test]
    fn timers_fire_before_the_next_accepted_record_as_they_do_without_one() {
        let (records, expected) =
            ([("b", 1), ("a", 1), ("c", 2), ("c", 3)], [("a", 31), ("b", 31), ("c", 33), ("a", 36), ("b", 36)]);
        run(&records);
        assert_eq!(run(&[("bad", 99), ("a", 36)]), [Err("no".to_owned()), alerts(&expected)]);
        testing::clear_state();
        run(&records);
        assert_eq!(testing::fire_timers(36, alert), alerts(&expected));
    }

    #[test]
    fn a_heartbeat_that_is_ahead_of_the_stream_time_does_not_hide_a_gap() {
        assert_eq!(testing::fire_timers(1, alert), alerts(&[]));
        run(&[("a", 100), ("a", 150), ("a", 300), ("a", 120), ("stop", 310)]);
        assert_eq!(testing::fire_timers(1000, alert), alerts(&[("a", 150), ("a", 180), ("a", 185)]));
    }
}
