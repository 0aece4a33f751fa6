//! Conditions on the broker's clock, such as `day > current_date - 30`. The stream time of this step is that clock.
//!
//! | key | value |
//! |---|---|
//! | `w TIME ROW` | the [`Copies`] of a row for which the outcome of the condition changes at this time |
//! | `r ROW` | that time, if rows can be retracted |
//!
//! A row whose outcome cannot change any more is not kept. Its retraction has that outcome, too.

use super::entries::{self, Waiting};
use super::moving_bound::MovingBound;
use super::{Context, ROWS_PER_CALL, StatefulOperator};
use crate::input::Delta;
use crate::rows::{self, FOREIGN, Row, RowChange, number_bytes, read_number};
use crate::{Outcome, withheld};
use millrace::Record;
use sql_expr::plan::{ClockComparison, ClockFilter};
use sql_expr::{Program, Value};

const DUE: u8 = b'r';

/// What the state knows about equal rows.
#[derive(Default)]
struct Copies {
    count: i64,
    /// The number of those that the later steps have. It follows the condition over several calls if they are many.
    shown: i64,
    /// The reason for which all are withheld, or nothing.
    fault: String,
}

impl Copies {
    fn read(mut bytes: &[u8]) -> Outcome<Self> {
        let count = read_number(&mut bytes)?;
        let shown = read_number(&mut bytes)?;
        Ok(Self { count, shown, fault: str::from_utf8(bytes).map_err(|_| FOREIGN)?.to_owned() })
    }

    fn bytes(&self) -> Vec<u8> {
        [&number_bytes(self.count)[..], &number_bytes(self.shown), self.fault.as_bytes()].concat()
    }

    /// Changes their number by `weight`, gives them an outcome, and yields at most `limit` of the changes that follow
    /// from that. Returns true if those were all.
    fn update(&mut self, row: &Row, weight: i64, outcome: &Outcome<bool>, limit: i64, context: &mut Context) -> bool {
        if !self.fault.is_empty() {
            withheld::note(&self.fault, -self.count);
        }
        self.count += weight;
        self.fault = outcome.clone().err().unwrap_or_default();
        if !self.fault.is_empty() {
            withheld::note(&self.fault, self.count);
        }
        let wanted = if *outcome == Ok(true) { self.count } else { 0 };
        let change = (wanted - self.shown).clamp(-limit, limit);
        if change != 0 {
            context.emit_times(row.clone(), change);
        }
        self.shown += change;
        self.shown == wanted
    }
}

/// A [`ClockFilter`] that is ready to run.
pub struct ByClock {
    condition: Program,
    comparisons: Vec<(Program, MovingBound)>,
    retracts: bool,
}

impl StatefulOperator for ByClock {
    fn process(&self, _: &Record, delta: Delta, context: &mut Context) -> Outcome {
        delta.changes.into_iter().try_for_each(|change| self.apply(change, context))
    }

    fn close(&self, entry: &Waiting, context: &mut Context) -> Outcome {
        let mut row = rows::read_row(&mut &entry.name[entries::waiting(0, &[]).len()..])?;
        let mut copies = Copies::read(&entry.value)?;
        let now = context.state.time();
        let outcome = self.outcome(&mut row, now);
        let limit = ROWS_PER_CALL.saturating_sub(context.rows).max(1) as i64;
        let is_done = copies.update(&row, 0, &outcome, limit, context);
        let due = if is_done { self.next_change(&mut row, now, &outcome) } else { Some(entry.time) };
        self.store(&rows::row_bytes(&row), copies, Some(entry.time), due, context)?;
        // A row that yields nothing is work, too.
        context.rows += 1;
        context.flush(None)
    }
}

impl ByClock {
    pub fn new(ClockFilter { condition, comparisons, retracts }: ClockFilter) -> Outcome<Self> {
        let mut compiled = Vec::new();
        for ClockComparison { value, bound } in comparisons {
            compiled.push((value.compile()?, MovingBound::new(bound.compile()?)));
        }
        Ok(Self { condition: condition.compile()?, comparisons: compiled, retracts })
    }

    fn apply(&self, change: RowChange, context: &mut Context) -> Outcome {
        let weight = change.weight();
        let mut row = change.row;
        let now = context.state.time();
        let outcome = self.outcome(&mut row, now);
        if weight > 0 && !context.step.before.withholds() {
            outcome.clone()?;
        }
        let next = self.next_change(&mut row, now, &outcome);
        let name = rows::row_bytes(&row);
        let stored_for = if self.retracts { context.number(&due_name(&name))? } else { None };
        let mut copies = match stored_for {
            Some(time) => Copies::read(&context.state.get(waiting_name(time, &name)).ok_or(FOREIGN)?)?,
            None if weight > 0 => Copies::default(),
            // The row would be stored if its insertion had arrived.
            None if next.is_some() => return Ok(()),
            None => {
                let shown = i64::from(outcome == Ok(true));
                Copies { count: 1, shown, fault: outcome.clone().err().unwrap_or_default() }
            }
        };
        // If equal rows are overdue, the call without records for them does the rest.
        let is_done = copies.update(&row, weight, &outcome, 1, context);
        let due = if is_done { next.filter(|_| copies.count > 0) } else { stored_for };
        self.store(&name, copies, stored_for, due, context)
    }

    /// Moves the entry of a row from one time to another.
    fn store(
        &self,
        row: &[u8],
        mut copies: Copies,
        from: Option<i64>,
        to: Option<i64>,
        context: &mut Context,
    ) -> Outcome {
        if from != to {
            if let Some(time) = from {
                context.state.delete(waiting_name(time, row));
            }
            match to {
                Some(time) if self.retracts => context.state.put(due_name(row), number_bytes(time)),
                None if self.retracts => context.state.delete(due_name(row)),
                _ => {}
            }
        }
        let Some(time) = to else { return Ok(()) };
        let name = waiting_name(time, row);
        // Without retractions, equal rows find each other only here. They have the same outcome until that time.
        if !self.retracts
            && from != to
            && let Some(stored) = context.state.get(&name)
        {
            let others = Copies::read(&stored)?;
            copies.count += others.count;
            copies.shown += others.shown;
        }
        context.state.put(name, copies.bytes());
        context.state.wake_at(time);
        Ok(())
    }

    /// Returns whether the condition holds for a row at a time. The row stays as it is.
    fn outcome(&self, row: &mut Row, time: i64) -> Outcome<bool> {
        row.push(Value::TimestampTz(time.saturating_mul(1000)));
        let outcome = self.condition.holds(row);
        row.pop();
        Ok(outcome?)
    }

    /// Returns the first time after `now` at which a row has another outcome than its present one.
    fn next_change(&self, row: &mut Row, now: i64, outcome: &Outcome<bool>) -> Option<i64> {
        // A comparison with a value that is null or fails is the same at all times.
        let mut compared = Vec::with_capacity(self.comparisons.len());
        for (value, bound) in &self.comparisons {
            compared.extend(value.eval(row).ok().filter(|value| !value.is_null()).map(|value| (value, bound)));
        }
        let mut time = now;
        loop {
            time = compared.iter().filter_map(|(value, bound)| bound.next_change(value, time)).min()?;
            if self.outcome(row, time) != *outcome {
                return Some(time);
            }
        }
    }
}

fn waiting_name(time: i64, row: &[u8]) -> Vec<u8> {
    [&entries::waiting(time, &[]), row].concat()
}

fn due_name(row: &[u8]) -> Vec<u8> {
    [&[DUE], row].concat()
}

#[cfg(test)]
mod tests;
