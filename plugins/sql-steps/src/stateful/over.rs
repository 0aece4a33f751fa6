//! Functions of the earlier rows of a key. Rows wait until they can be taken in the order of their times.
//!
//! The head of a key has, for each call, the number of rows, an accumulator, or the last values as a row.

use super::aggregate::argument;
use super::entries::{GROUP, Waiting};
use super::ranges::RangeCall;
use super::{Context, StatefulOperator};
use crate::Outcome;
use crate::input::Delta;
use crate::rows::{self, RowChange};
use millrace::Record;
use sql_expr::Value;
use sql_expr::plan::{Over, OverCall};

impl StatefulOperator for Over {
    fn process(&self, _: &Record, delta: Delta, context: &mut Context) -> Outcome {
        for RowChange { row, .. } in &delta.changes {
            let (key, time) = (&row[..self.keys], rows::millis(&row[self.time])?);
            // A row that is behind the others still has its result, unless a later one of its key is final.
            let is_new = |context: &Context| context.state.get(rows::key_bytes(&[GROUP], key)).is_none();
            let is_timely = context.is_open(time + 1)
                || match self.keeps_first {
                    true => is_new(context),
                    false => context.is_latest(key, time)?.unwrap_or_else(|| is_new(context)),
                };
            if context.note_row(is_timely) {
                let mut order = Vec::new();
                rows::write_order(row, &self.order, &mut order);
                let due = context.hold_back(micros_of(self, row)?, &order, &rows::row_bytes(row))?;
                if !self.keeps_first {
                    context.note_upcoming(key, due, time);
                }
                for position in 0..self.calls.len() {
                    range_call(self, position).map_or(Ok(()), |call| call.note(row, context))?;
                }
            }
        }
        Ok(())
    }

    fn close(&self, entry: &Waiting, context: &mut Context) -> Outcome {
        context.state.delete(&entry.name);
        let mut row = rows::read_row(&mut &*entry.value)?;
        let time = rows::millis(&row[self.time])?;
        if !self.keeps_first {
            context.note_latest(&row[..self.keys], entry.time, time)?;
        }
        context.tick_if_behind(entry, time);
        let head = context.group(&row[..self.keys], entry.time - 1)?;
        let (stored, mut updated) = (context.state.get(&head), Vec::new());
        let mut stored = stored.as_deref();
        let mut fault = None;
        for (position, call) in self.calls.iter().enumerate() {
            let result = match range_call(self, position) {
                Some(call) => advance_range(&call, &row, stored.as_mut(), &mut updated, context),
                None => advance(call, &row, stored.as_mut(), &mut updated),
            };
            match result {
                Ok(result) => row.push(result),
                Err(reason) => fault = fault.or(Some(reason)),
            }
        }
        // A failed row leaves no trace, except in frames with `RANGE`, which have moved their members.
        if fault.is_none() || self.calls.iter().all(|call| matches!(call, OverCall::Framed { .. })) {
            context.state.put(head, updated);
        }
        if let Some(reason) = fault {
            return context.fail(row, &reason, time);
        }
        context.emit(row, true);
        context.flush(Some(time))
    }

    fn delay(&self) -> Option<i64> {
        Some(0)
    }
}

pub fn micros_of(over: &Over, row: &[Value]) -> Outcome<i64> {
    rows::micros(&row[over.time])
}

fn range_call(over: &Over, position: usize) -> Option<RangeCall<'_>> {
    let OverCall::Framed { call, frame } = &over.calls[position] else { return None };
    Some(RangeCall { over, position: position as u16, call, start: frame.start })
}

/// Like [`advance`], for a frame with `RANGE`. It appends its part also if it fails.
fn advance_range(
    range: &RangeCall,
    row: &[Value],
    stored: Option<&mut &[u8]>,
    updated: &mut Vec<u8>,
    context: &mut Context,
) -> Outcome<Value> {
    let function = &range.call.function;
    let mut accumulator = stored.map_or_else(|| Ok(function.start()), |bytes| function.read(bytes))?;
    let outcome = range.advance(row, &mut accumulator, context);
    accumulator.write(updated);
    outcome.map(|()| function.finish(&accumulator))
}

/// Returns the result of a call for the next row. It reads its part of the head, and appends the new one.
pub fn advance(call: &OverCall, row: &[Value], stored: Option<&mut &[u8]>, updated: &mut Vec<u8>) -> Outcome<Value> {
    match call {
        OverCall::RowNumber => {
            let number = stored.map_or(Ok(0), rows::read_number)? + 1;
            updated.extend_from_slice(&rows::number_bytes(number));
            Ok(Value::Integer(number))
        }
        OverCall::Lag { column, offset, default } => {
            let mut values = stored.map_or(Ok(Vec::new()), rows::read_row)?;
            values.push(row[*column].clone());
            let found = (values.len() > *offset).then(|| values.remove(0));
            rows::write_row(&values, updated);
            Ok(found.or_else(|| default.map(|column| row[column].clone())).unwrap_or_default())
        }
        OverCall::Aggregate { call, preceding: None } => {
            let mut accumulator =
                stored.map_or_else(|| Ok(call.function.start()), |bytes| call.function.read(bytes))?;
            argument(call, row).map(|value| accumulator.add(value)).transpose()?;
            accumulator.write(updated);
            Ok(call.function.finish(&accumulator))
        }
        OverCall::Aggregate { call, preceding: Some(preceding) } => {
            let (mut values, mut accumulator) = (stored.map_or(Ok(Vec::new()), rows::read_row)?, call.function.start());
            values.push(argument(call, row).cloned().unwrap_or_default());
            values.iter().try_for_each(|value| accumulator.add(value))?;
            rows::write_row(&values[values.len().saturating_sub(*preceding)..], updated);
            Ok(call.function.finish(&accumulator))
        }
        _ => Err("this function cannot take its rows in the order of time".to_owned()),
    }
}
