//! Computes a function with `OVER` for one row, from its part of the carry.
//!
//! | call | its part |
//! |---|---|
//! | `rank`, `dense_rank` | the number of rows, the last rank, and the bytes of the last order |
//! | `first_value` | that value, as a row |
//! | a frame of `ROWS` with other bounds | the last arguments as a row, and an accumulator of the earlier ones |
//! | a frame that ends with the peers | with a distance, the last key and limit as a row; an accumulator of the frame up to the last row |
//! | all others | as in the head of [`over`] |

use super::following;
use super::over::{Entry, KeyRows};
use crate::Outcome;
use crate::rows::{self, FOREIGN, number_bytes, read_number};
use crate::stateful::aggregate::argument;
use crate::stateful::{Context, entries, over};
use sql_expr::Value;
use sql_expr::aggregate::Accumulator;
use sql_expr::plan::{AggregateCall, Bound, Frame, OverCall};
use std::collections::VecDeque;

/// The results that the peers of the last row share, so that a sweep reads them only once.
#[derive(Default)]
pub struct PeerResults {
    /// The beginning of their names.
    name: Vec<u8>,
    /// Each with the number of its call.
    results: Vec<(usize, Outcome<Value>)>,
}

/// A row among those of its key.
pub struct Position<'a> {
    pub rows: &'a KeyRows<'a>,
    pub entry: &'a Entry,
    /// The next entries, as far as the calls look ahead. There is at least one.
    pub upcoming: &'a VecDeque<Entry>,
    pub peer_results: &'a mut PeerResults,
}

impl Position<'_> {
    /// Returns the result of the call with this number. It reads its part of the carry, and writes that for the next row.
    pub fn advance(
        &mut self,
        number: usize,
        mut old: &[u8],
        new: &mut Vec<u8>,
        context: &mut Context,
    ) -> Outcome<Value> {
        let call = &self.rows.sequence.calls[number];
        let row = &self.entry.row;
        match call {
            OverCall::Rank | OverCall::DenseRank => self.rank(*call == OverCall::DenseRank, old, new),
            OverCall::Lead { column, offset, default } => {
                let found = self.rows_from_here().nth(*offset).map(|later| &later[*column]);
                Ok(found.or(default.map(|default| &row[default])).cloned().unwrap_or_default())
            }
            OverCall::Nth { column, .. } => {
                let mut first = if old.is_empty() { vec![row[*column].clone()] } else { rows::read_row(&mut old)? };
                rows::write_row(&first, new);
                Ok(first.pop().ok_or(FOREIGN)?)
            }
            OverCall::Framed { call: aggregate, frame: Frame { start, end: Bound::Rows(end) } } => {
                self.aggregate_rows(aggregate, *start, *end, call.look_back(), old, new)
            }
            OverCall::Framed { call: aggregate, .. } => {
                let mut accumulator = match call.distance() {
                    Some((_, limit)) => self.frame_before(aggregate, &row[limit], old, context)?,
                    None if old.is_empty() => aggregate.function.start(),
                    None => aggregate.function.read(&mut old)?,
                };
                add(aggregate, row, &mut accumulator)?;
                if let Some((key, limit)) = call.distance() {
                    rows::write_row(&[row[key].clone(), row[limit].clone()], new);
                }
                accumulator.write(new);
                self.with_later_peers(number, aggregate, accumulator, context)
            }
            OverCall::RowNumber | OverCall::Lag { .. } | OverCall::Aggregate { .. } => {
                over::advance(call, row, (!old.is_empty()).then_some(&mut old), new)
            }
        }
    }

    /// Returns the row, and those to which it looks ahead.
    fn rows_from_here(&self) -> impl Iterator<Item = &[Value]> {
        let entries = std::iter::once(self.entry).chain(self.upcoming);
        entries.filter(|entry| !entry.is_end()).map(|entry| &entry.row[..])
    }

    fn rank(&self, is_dense: bool, mut old: &[u8], new: &mut Vec<u8>) -> Outcome<Value> {
        let mut order = Vec::new();
        rows::write_order(&self.entry.row, &self.rows.sequence.order, &mut order);
        let [count, last] = if old.is_empty() { [0, 0] } else { [read_number(&mut old)?, read_number(&mut old)?] };
        let next = if is_dense { last + 1 } else { count + 1 };
        let rank = if old == order { last } else { next };
        // A dense rank needs no count, so a further peer leaves the later carries as they are.
        new.extend_from_slice([if is_dense { 0 } else { count + 1 }, rank].map(number_bytes).as_flattened());
        new.extend_from_slice(&order);
        Ok(Value::Integer(rank))
    }

    /// Aggregates a frame that ends a number of rows after the row. The carry has the last `kept` arguments.
    fn aggregate_rows(
        &self,
        call: &AggregateCall,
        start: Bound,
        end: i32,
        kept: usize,
        mut old: &[u8],
        new: &mut Vec<u8>,
    ) -> Outcome<Value> {
        let mut values = Vec::new();
        let mut earlier = call.function.start();
        if !old.is_empty() {
            values = rows::read_row(&mut old)?;
            earlier = call.function.read(&mut old)?;
        }
        let own = values.len();
        values.extend(self.rows_from_here().map(|row| argument(call, row).cloned().unwrap_or_default()));

        let first = if let Bound::Rows(rows) = start { own.saturating_add_signed(rows as isize) } else { 0 };
        let beyond = (own + 1).saturating_add_signed(end as isize);
        let mut accumulator = earlier.clone();
        let added = values.iter().take(beyond).skip(first).try_for_each(|value| accumulator.add(value));

        let (leaving, staying) = values[..=own].split_at((own + 1).saturating_sub(kept));
        if start == Bound::Unbounded {
            // An argument that cannot be added has failed a row already, and is left out from here on.
            leaving.iter().for_each(|value| _ = earlier.add(value));
        }
        rows::write_row(staying, new);
        earlier.write(new);
        added?;
        Ok(call.function.finish(&accumulator))
    }

    /// Returns an accumulator of the rows from `limit` on and before the row.
    fn frame_before(
        &self,
        call: &AggregateCall,
        limit: &Value,
        old: &[u8],
        context: &mut Context,
    ) -> Outcome<Accumulator> {
        let start = self.rows.name_at(limit);
        if let Some(moved) = self.move_frame(call, &start, old, context)? {
            return Ok(moved);
        }
        let mut accumulator = call.function.start();
        self.rows.visit(&start, &self.entry.name, context, &mut |row| add(call, row, &mut accumulator))?;
        Ok(accumulator)
    }

    /// Takes the rows before `start` out of the frame of the last row. Returns `None` if the frame must be read anew.
    fn move_frame(
        &self,
        call: &AggregateCall,
        start: &[u8],
        mut old: &[u8],
        context: &mut Context,
    ) -> Outcome<Option<Accumulator>> {
        if old.is_empty() {
            return Ok(None);
        }
        let [last_key, last_limit]: [Value; 2] = rows::read_row(&mut old)?.try_into().map_err(|_| FOREIGN)?;
        let mut accumulator = call.function.read(&mut old)?;
        let may_be_freed = self.rows.sequence.held_by.is_some()
            && rows::millis(&last_key).is_ok_and(|time| time.saturating_add(context.step.grace) < context.floor());
        if may_be_freed || *self.rows.name_at(&last_key) < *start {
            return Ok(None);
        }
        let mut is_exact = true;
        self.rows.visit(&self.rows.name_at(&last_limit), start, context, &mut |row| {
            let Some(value) = argument(call, row).filter(|value| !value.is_null()) else { return Ok(()) };
            is_exact &= match call.function.extreme() {
                Some(_) => value.compare(&call.function.finish(&accumulator)).is_ne(),
                None => accumulator.retract(value).is_ok(),
            };
            Ok(())
        })?;
        Ok(is_exact.then_some(accumulator))
    }

    /// Returns the result of a frame that ends with the peers of the row. `accumulator` has its rows up to this one.
    fn with_later_peers(
        &mut self,
        number: usize,
        call: &AggregateCall,
        mut accumulator: Accumulator,
        context: &mut Context,
    ) -> Outcome<Value> {
        let name = self.rows.peers_name(&self.entry.row);
        if !self.upcoming.front().is_some_and(|next| next.name.starts_with(&name)) {
            return Ok(call.function.finish(&accumulator));
        }
        if self.peer_results.name != name {
            *self.peer_results = PeerResults { name, results: Vec::new() };
        }
        if let Some((_, result)) = self.peer_results.results.iter().find(|(other, _)| *other == number) {
            return result.clone();
        }
        let start = following(&self.entry.name);
        let end = entries::after(&self.peer_results.name);
        let added = self.rows.visit(&start, &end, context, &mut |row| add(call, row, &mut accumulator));
        let result = added.map(|()| call.function.finish(&accumulator));
        self.peer_results.results.push((number, result.clone()));
        result
    }
}

fn add(call: &AggregateCall, row: &[Value], accumulator: &mut Accumulator) -> Outcome {
    argument(call, row).map(|value| accumulator.add(value)).transpose()?;
    Ok(())
}
