//! Finds the moment at which a bound such as `now() - INTERVAL '1' HOUR` reaches a value. Times are in milliseconds.
//!
//! A bound ascends with the clock, so a search finds that moment without knowing how the bound is computed. But some have
//! *setbacks*: `localtimestamp` repeats an hour in autumn, and `now() - INTERVAL '1' MONTH` repeats February 28 on the last
//! days of March. They can pass a value several times.

use super::entries::DAY;
use sql_expr::{Program, Value};
use std::cell::{Cell, RefCell};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The clock does not reach this time, which is in the year 9892.
const END_OF_TIME: i64 = 250_000_000_000_000;
/// A bound passes one value for the last time at most this long after the first time.
const REPETITION: i64 = 4 * DAY;
/// The distance of the times at which a bound is examined for setbacks. Each setback is larger.
const SAMPLING: i64 = 15 * 60_000;
/// Maximum number of days whose setbacks are kept.
const MAX_DAYS: usize = 4096;

/// An expression of the clock. What it remembers only saves time.
pub struct MovingBound {
    program: Program,
    /// The result of the last search. That for the next row is usually close to it.
    hint: Cell<i64>,
    /// The times of the setbacks, by the number of their day.
    setbacks: RefCell<BTreeMap<i64, Vec<i64>>>,
}

impl MovingBound {
    pub const fn new(program: Program) -> Self {
        Self { program, hint: Cell::new(0), setbacks: RefCell::new(BTreeMap::new()) }
    }

    /// Returns its value at a time. It is null, and so after all values, if it is out of range.
    fn at(&self, time: i64) -> Value {
        self.program.eval(&[Value::TimestampTz(time.saturating_mul(1000))]).unwrap_or_default()
    }

    /// Returns the first time after `now` at which it is ordered differently against a value.
    pub fn next_change(&self, value: &Value, now: i64) -> Option<i64> {
        let order = self.at(now).compare(value);
        let has_changed = |time| self.at(time).compare(value) != order;
        let mut found = None;
        let mut doubtful = now + 1..=now + REPETITION;
        if order != Ordering::Greater {
            let time = search(now, self.hint.get(), &has_changed)?;
            self.hint.set(time);
            found = Some(time);
            doubtful = (now + 1).max(time - REPETITION)..=time;
        }
        // Before a setback, the bound may have passed the value already. With one, it may return behind it.
        for setback in self.setbacks(doubtful) {
            if has_changed(setback - 1) {
                return search(now, setback - 1, &has_changed);
            }
            if has_changed(setback) {
                return Some(setback);
            }
        }
        found
    }

    /// Returns those of some times at which it is lower than a millisecond before.
    fn setbacks(&self, times: RangeInclusive<i64>) -> Vec<i64> {
        let mut known = self.setbacks.borrow_mut();
        if known.len() > MAX_DAYS {
            known.clear();
        }
        let mut found = Vec::new();
        for day in (times.start() - 1).div_euclid(DAY)..=times.end().div_euclid(DAY) {
            let of_day = known.entry(day).or_insert_with(|| self.setbacks_after(day * DAY));
            found.extend(of_day.iter().copied().filter(|time| times.contains(time)));
        }
        found
    }

    /// Returns the setbacks within a day after a time.
    fn setbacks_after(&self, start: i64) -> Vec<i64> {
        let mut found = Vec::new();
        for sample in 0..DAY / SAMPLING {
            let time = start + sample * SAMPLING;
            let before = self.at(time);
            let is_lower = |later| self.at(later).compare(&before).is_lt();
            if is_lower(time + SAMPLING) {
                found.extend(search(time, time + SAMPLING, &is_lower));
            }
        }
        found
    }
}

/// Returns the first time after `after` from which a test holds. The steps double from a guess on, and then halve.
fn search(after: i64, guess: i64, holds: &dyn Fn(i64) -> bool) -> Option<i64> {
    let mut low = after;
    let mut high = guess.max(after + 1);
    let mut step = 1_i64;
    while !holds(high) {
        if high >= END_OF_TIME {
            return None;
        }
        low = high;
        high = END_OF_TIME.min(high + step);
        step *= 2;
    }
    while high - low > 1 {
        let time = (high - step).max(low.midpoint(high));
        if holds(time) {
            high = time;
        } else {
            low = time;
        }
        step = END_OF_TIME.min(2 * step);
    }
    Some(high)
}
