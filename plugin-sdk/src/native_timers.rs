//! `wit/timers.wit` for unit tests, which have no broker. It has the broker's entries and errors, but no limit on the timers of a call.

use crate::bindings::timers::Timer;
use crate::native_state::{self as state, Firing};

/// The most bytes of the key and the value of a timer.
const LARGEST: usize = 64 << 10;
/// The digits of a time.
const DIGITS: usize = 19;
/// The beginning of the keys that are ordered by time. After the time, such a key has one of the next two texts.
const QUEUE: &[u8] = b"timers/";
const FIRE: &[u8] = b"/0/";
const CHANGE: &[u8] = b"/1/";

pub(crate) fn set(key: &[u8], time: i64, value: &[u8]) -> Result<(), String> {
    let bytes = key.len() + value.len();
    match state::firing() {
        _ if time < 0 => Err(format!("the time {time} of a timer is negative")),
        _ if bytes > LARGEST => {
            Err(format!("the key and the value of a timer have {bytes} bytes; they may have {LARGEST}"))
        }
        Some(firing) if time <= firing.time => {
            Err(format!("the timer at {} can only set timers for a later time, not for {time}", firing.time))
        }
        _ => {
            change(key, &[digits(time).as_slice(), value].concat());
            Ok(())
        }
    }
}

pub(crate) fn cancel(key: &[u8]) {
    change(key, b"");
}

pub(crate) fn next() -> Option<Timer> {
    let (times, mut reached) = state::end_firing();
    while let Some((name, value)) = state::scan(QUEUE, Some(b"timers0"), 1).pop() {
        let (time, rest) = split_time(&name[QUEUE.len()..]);
        if time > times.0 {
            state::wake_at(time);
            break;
        }
        state::delete(&name);
        reached = reached.max(time);
        let (kind, key) = rest.split_at(FIRE.len());
        if kind == FIRE {
            state::delete(&[b"timer/", key].concat());
            state::begin_firing(Firing { time, times }, reached);
            return Some(Timer { key: key.to_vec(), time, value, stream_time: reached });
        }
        replace(key, &value);
    }
    None
}

/// Changes a timer as of the time of the current record. `timer` has the new time and value, or is empty.
fn change(key: &[u8], timer: &[u8]) {
    let Some(at) = state::time_if_ahead() else { return replace(key, timer) };
    state::wake_at(at);
    state::put(&queued(at, CHANGE, key), timer, None);
}

fn replace(key: &[u8], timer: &[u8]) {
    let name = [b"timer/", key].concat();
    if let Some(earlier) = state::get(&name) {
        state::delete(&queued(split_time(&earlier).0, FIRE, key));
        state::delete(&name);
    }
    if !timer.is_empty() {
        let (time, value) = split_time(timer);
        state::wake_at(time);
        state::put(&name, &digits(time), None);
        state::put(&queued(time, FIRE, key), value, None);
    }
}

fn digits(time: i64) -> Vec<u8> {
    format!("{time:0DIGITS$}").into_bytes()
}

fn queued(time: i64, kind: &[u8], key: &[u8]) -> Vec<u8> {
    [QUEUE, digits(time).as_slice(), kind, key].concat()
}

fn split_time(bytes: &[u8]) -> (i64, &[u8]) {
    let split = bytes.split_at_checked(DIGITS);
    let read = split.and_then(|(time, rest)| Some((str::from_utf8(time).ok()?.parse().ok()?, rest)));
    read.expect("the keys of the state that begin with `timer/` or `timers/` are those of timers")
}
