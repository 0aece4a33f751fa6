//! Timers by record time for guests in any language (`wit/timers.wit`). The host stores and orders them, and the guest handles those that fire.
//!
//! | key in the state | value |
//! |---|---|
//! | `timer/KEY` | the time of the key's timer |
//! | `timers/TIME/0/KEY` | the value of that timer |
//! | `timers/TIME/1/KEY` | a change by a record at `TIME` that was ahead of the stream time: the new time and value, or nothing to cancel |
//!
//! A time has 19 digits. Changelogs have these entries, so they must not change.
//!
//! Invariants:
//! - A timer sees the stream time of its own moment, whether a record or a call without records makes it fire.
//! - Timers change in the order of the records' times, also if records are ahead of the stream time.
//! - The guest has asked to be woken no later than the first entry under `timers/`.
//! - `plugin-sdk/src/native_timers.rs` gives the same results without a broker.

pub(crate) mod progress;

#[cfg(test)]
mod tests;

use crate::host_function::{define_function, state};
use crate::keyed::{Entries, KeyedStore};
use crate::state::State;
use millrace_plugin_types::Fault;
use progress::Firing;
use std::sync::MutexGuard;
use wasmtime::component::{ComponentType, LinkerInstance, Lower};

/// Maximum number of timers in a call with records. It is more than in one without, because the call is in vain if they do not suffice.
const MAX_WITH_RECORDS: usize = 10_000;
/// Maximum number of timers in a call without records.
const MAX_WITHOUT_RECORDS: usize = 1000;
/// Maximum number of bytes of the key and the value of a timer.
const LARGEST: usize = 64 << 10;
/// The digits of a time.
const DIGITS: usize = 19;
/// The beginning of the keys that are ordered by time.
const QUEUE: &[u8] = b"timers/";
/// What follows the time in such a key. Timers come first, because a record at their time is too late to change them.
const FIRE: &[u8] = b"/0/";
const CHANGE: &[u8] = b"/1/";

/// A timer that fires; see `wit/timers.wit`.
#[derive(Debug, PartialEq, ComponentType, Lower)]
#[component(record)]
struct Timer {
    key: Vec<u8>,
    time: i64,
    value: Vec<u8>,
    #[component(name = "stream-time")]
    stream_time: i64,
}

/// Defines the functions of the interface.
pub(crate) fn define<T: AsMut<State> + 'static>(instance: &mut LinkerInstance<'_, T>) -> wasmtime::Result<()> {
    define_function(instance, "declare", |host, ()| {
        if host.stores.state.is_some() {
            return Err(Fault::Trap("it can set up its timers only while it is configured".to_owned()).into());
        }
        host.has_timers = true;
        host.can_wake = true;
        Ok(())
    })?;
    define_function(instance, "set", |host, (key, time, value): (Vec<u8>, i64, Vec<u8>)| {
        Ok((declared(host)?.set_timer(&key, time, &value)?,))
    })?;
    define_function(instance, "cancel", |host, (key,): (Vec<u8>,)| Ok(declared(host)?.change_timer(&key, None)?))?;
    define_function(instance, "next", |host, ()| Ok((declared(host)?.next_timer()?,)))
}

fn declared(host: &State) -> wasmtime::Result<MutexGuard<'_, Entries>> {
    if !host.has_timers {
        return Err(Fault::Trap("it uses timers that it has not set up while it was configured".to_owned()).into());
    }
    state(host)
}

impl KeyedStore {
    /// Returns true if the last call has failed, or has rejected a record, while timers fired for that record. Then the record is not at fault.
    pub fn has_unfinished_timers(&self) -> bool {
        self.lock().event_time.timers.unfinished > 0
    }

    /// Makes the [unfinished timers](Self::has_unfinished_timers) [due](Self::is_due), so that they fire in calls without records. Returns
    /// false if the caller has made no such call since the last request.
    pub fn await_timers(&self) -> bool {
        let mut entries = self.lock();
        let timers = &mut entries.event_time.timers;
        let is_possible = !std::mem::replace(&mut timers.is_unanswered, true);
        timers.awaited = if is_possible { timers.target } else { 0 };
        is_possible
    }
}

impl Entries {
    /// Sets a timer. The inner error is the reason to reject the record.
    fn set_timer(&mut self, key: &[u8], time: i64, value: &[u8]) -> Result<Result<(), String>, Fault> {
        let bytes = key.len() + value.len();
        let reason = match self.event_time.timers.firing {
            _ if time < 0 => format!("the time {time} of a timer is negative"),
            _ if bytes > LARGEST => {
                format!("the key and the value of a timer have {bytes} bytes; they may have {LARGEST}")
            }
            // Timers could otherwise fire for ever without an advance of the time.
            Some(firing) if time <= firing.time => {
                format!("the timer at {} can only set timers for a later time, not for {time}", firing.time)
            }
            _ => return self.change_timer(key, Some((time, value))).map(Ok),
        };
        Ok(Err(reason))
    }

    /// Sets or cancels a timer as of the time of the current record.
    fn change_timer(&mut self, key: &[u8], timer: Option<(i64, &[u8])>) -> Result<(), Fault> {
        let at = self.record_time();
        // No timer has a longer key.
        if at == self.time || key.len() > LARGEST {
            return self.replace_timer(key, timer);
        }
        let change = timer.map(|(time, value)| [digits(time).as_slice(), value].concat());
        self.wake_at(at);
        self.put(&queued(at, CHANGE, key), &change.unwrap_or_default(), None)
    }

    fn replace_timer(&mut self, key: &[u8], timer: Option<(i64, &[u8])>) -> Result<(), Fault> {
        let name = by_key(key);
        if let Some(earlier) = self.get(&name)? {
            self.delete(&queued(split_time(&earlier)?.0, FIRE, key))?;
        }
        let Some((time, value)) = timer else { return self.delete(&name) };
        self.wake_at(time);
        self.put(&name, &digits(time), None)?;
        self.put(&queued(time, FIRE, key), value, None)
    }

    /// Removes the next timer that is due, and applies the changes before it.
    fn next_timer(&mut self) -> Result<Option<Timer>, Fault> {
        let is_waking = self.event_time.is_waking;
        let earlier = self.event_time.timers.firing.take();
        let (until, timestamp, mut reached) = match earlier {
            Some(firing) => (firing.stream_time, firing.timestamp, self.time),
            None => (self.time, self.event_time.timestamp, self.time_before_record()),
        };
        if is_waking {
            self.event_time.timers.is_unanswered = false;
        } else {
            self.event_time.timers.awaited = 0;
        }
        let mut has_begun = earlier.is_some();
        while let Some(name) = self.key_from(QUEUE)
            && let Some(rest) = name.strip_prefix(QUEUE)
        {
            let (time, rest) = split_time(rest)?;
            let timers = &mut self.event_time.timers;
            if time > until || is_waking && timers.taken >= MAX_WITHOUT_RECORDS {
                // The earlier requests are forgotten before a call without records.
                self.wake_at(time);
                break;
            }
            timers.unfinished += usize::from(!has_begun);
            (timers.target, has_begun, reached) = (until, true, reached.max(time));
            if timers.taken >= MAX_WITH_RECORDS {
                return Err(Fault::Trap(format!("more than {MAX_WITH_RECORDS} timers fire before one record")));
            }
            if let Some((key, value)) = self.take_queued(&name, rest)? {
                self.event_time.timers.firing = Some(Firing { time, stream_time: until, timestamp });
                self.time = reached;
                self.event_time.timestamp = reached;
                return Ok(Some(Timer { key: key.to_vec(), time, value, stream_time: reached }));
            }
        }
        self.event_time.timers.unfinished = self.event_time.timers.unfinished.saturating_sub(usize::from(has_begun));
        self.time = until;
        self.event_time.timestamp = timestamp;
        Ok(None)
    }

    /// Removes the entry whose name ends with `rest` after its time. Returns the key and the value of a timer, and applies a change.
    fn take_queued<'a>(&mut self, name: &[u8], rest: &'a [u8]) -> Result<Option<KeyAndValue<'a>>, Fault> {
        let value = self.get(name)?.ok_or_else(foreign)?;
        self.delete(name)?;
        // A large timer counts as several, so that the results of a call fit the guest's memory.
        self.event_time.timers.taken += 1 + (name.len() + value.len()) / 256;
        if let Some(key) = rest.strip_prefix(FIRE) {
            self.delete(&by_key(key))?;
            return Ok(Some((key, value.to_vec())));
        }
        let timer = if value.is_empty() { None } else { Some(split_time(&value)?) };
        self.replace_timer(rest.strip_prefix(CHANGE).ok_or_else(foreign)?, timer).map(|()| None)
    }
}

type KeyAndValue<'a> = (&'a [u8], Vec<u8>);

fn digits(time: i64) -> Vec<u8> {
    format!("{time:0DIGITS$}").into_bytes()
}

fn by_key(key: &[u8]) -> Vec<u8> {
    [b"timer/", key].concat()
}

fn queued(time: i64, kind: &[u8], key: &[u8]) -> Vec<u8> {
    [QUEUE, digits(time).as_slice(), kind, key].concat()
}

/// Returns the time at the beginning of some bytes, and the rest. A guest can also write these entries itself.
fn split_time(bytes: &[u8]) -> Result<(i64, &[u8]), Fault> {
    let (time, rest) = bytes.split_at_checked(DIGITS).ok_or_else(foreign)?;
    let time = str::from_utf8(time).ok().and_then(|time| time.parse::<i64>().ok());
    Ok((time.filter(|time| *time >= 0).ok_or_else(foreign)?, rest))
}

fn foreign() -> Fault {
    Fault::Trap("the state has a key that begins with `timer/` or `timers/` and is no timer; use other keys".to_owned())
}
