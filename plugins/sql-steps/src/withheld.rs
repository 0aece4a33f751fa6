//! Rows that fail, but can still be corrected. They are left out, and the broker counts them.
//!
//! The retraction of such a row fails in the same way as its insertion. So no step needs to remember it: the retraction
//! is left out too, and lowers the count. Only a table has no retractions in its records, so it stores a [`marker`].

use crate::Outcome;
use crate::rows::{Row, RowChange};
use sql_expr::Value;
use std::cell::RefCell;

thread_local! {
    /// By reason, what the current record has changed.
    static NOTED: RefCell<Vec<(String, i64)>> = const { RefCell::new(Vec::new()) };
}

/// Notes that so many rows are withheld, or that such rows are retracted if the weight is negative.
#[cold]
pub fn note(reason: &str, weight: i64) {
    NOTED.with_borrow_mut(|noted| match noted.iter_mut().find(|(known, _)| known == reason) {
        Some((_, sum)) => *sum += weight,
        None => noted.push((reason.to_owned(), weight)),
    });
}

/// Ends a record, or a call without records. Tells the broker what was noted, unless the outcome is a rejection.
#[inline]
pub fn report<T>(outcome: Outcome<T>) -> Outcome<T> {
    if NOTED.with_borrow(|noted| !noted.is_empty()) {
        report_noted(outcome.is_ok());
    }
    outcome
}

#[cold]
fn report_noted(is_accepted: bool) {
    for (reason, weight) in NOTED.take() {
        if is_accepted && weight != 0 {
            millrace::withhold(weight, &reason);
        }
    }
}

/// Removes the changes whose rows fail a check, and notes them.
pub fn remove_faulty(changes: &mut Vec<RowChange>, check: &dyn Fn(&[Value]) -> Outcome) {
    changes.retain(|change| check(&change.row).inspect_err(|reason| note(reason, change.weight())).is_ok());
}

/// Returns what a table stores in place of a row that fails. No other row has a negative time of day.
pub fn marker(reason: &str) -> Row {
    vec![Value::Time(-1), Value::text(reason)]
}

/// Removes the markers from the changes of a table, and notes them.
pub fn remove_markers(changes: &mut Vec<RowChange>) {
    changes.retain(|change| {
        let [Value::Time(-1), Value::Text(reason)] = change.row.as_slice() else { return true };
        note(reason, change.weight());
        false
    });
}

#[cfg(test)]
mod tests;
