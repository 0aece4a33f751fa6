//! `GROUP BY`.
//!
//! The head of a group has the number of its rows, its accumulators, and its key as its first row has spelled it. With retractions,
//! a call that is distinct or that must find the next extreme has a member for each argument, with its count and its value.

use super::entries::{self, END_OF_INPUT, MEMBER, Waiting};
use super::windows::WindowedRows;
use super::{Context, ROWS_PER_CALL, StatefulOperator, distinct};
use crate::input::Delta;
use crate::mini_batch::is_harmless;
use crate::rows::{self, FOREIGN, Row, RowChange, number_bytes, read_number};
use crate::{Outcome, withheld};
use millrace::Record;
use sql_expr::aggregate::Accumulator;
use sql_expr::plan::{Aggregate, AggregateCall};
use sql_expr::{Direction, Value, codec};
use std::cmp::Ordering;

/// Returns the argument of a call, unless its filter leaves the row out.
pub fn argument<'a>(call: &AggregateCall, row: &'a [Value]) -> Option<&'a Value> {
    let counts = call.filter.is_none_or(|filter| rows::is_true(&row[filter]));
    counts.then(|| call.argument.map_or(&Value::Boolean(true), |column| &row[column]))
}

/// Fails if a call would refuse its argument in any group, as `sum` does with a number that has too many digits.
fn check_arguments(calls: &[AggregateCall], row: &[Value]) -> Outcome {
    for call in calls {
        if let Some(value) = argument(call, row).filter(|value| !is_harmless(value)) {
            call.function.start().add(value)?;
        }
    }
    Ok(())
}

pub fn read_accumulators(calls: &[AggregateCall], bytes: &mut &[u8]) -> Outcome<Vec<Accumulator>> {
    let mut accumulators = Vec::with_capacity(calls.len());
    for call in calls {
        accumulators.push(call.function.read(bytes)?);
    }
    Ok(accumulators)
}

pub fn append_results(calls: &[AggregateCall], accumulators: &[Accumulator], row: &mut Row) {
    row.extend(calls.iter().zip(accumulators).map(|(call, accumulator)| call.function.finish(accumulator)));
}

struct Group<'a> {
    rows: i64,
    accumulators: Vec<Accumulator>,
    key: &'a [u8],
}

impl<'a> Group<'a> {
    fn read(calls: &[AggregateCall], mut bytes: &'a [u8]) -> Outcome<Self> {
        Ok(Self { rows: read_number(&mut bytes)?, accumulators: read_accumulators(calls, &mut bytes)?, key: bytes })
    }

    fn bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(8 + 32 * self.accumulators.len() + self.key.len());
        bytes.extend_from_slice(&number_bytes(self.rows));
        self.accumulators.iter().for_each(|accumulator| accumulator.write(&mut bytes));
        bytes.extend_from_slice(self.key);
        bytes
    }

    fn result(&self, calls: &[AggregateCall]) -> Outcome<Row> {
        let mut row = rows::read_row(&mut { self.key })?;
        append_results(calls, &self.accumulators, &mut row);
        Ok(row)
    }
}

impl StatefulOperator for Aggregate {
    fn process(&self, _: &Record, mut delta: Delta, context: &mut Context) -> Outcome {
        if context.step.before.withholds() {
            withheld::remove_faulty(&mut delta.changes, &|row| check_arguments(&self.calls, row));
        }
        if let Some(end) = self.held_by {
            let rows = WindowedRows { keys: self.keys, end, retracts: self.retracts };
            return rows.update(delta.changes, context, &|head, run, context| {
                update(self, head, &run[0].row[..self.keys], run, context)
            });
        }
        entries::sort_by_window(&mut delta.changes, self.window_end);
        entries::runs(&delta.changes, self.keys)
            .try_for_each(|run| open_and_update(self, &run[0].row[..self.keys], run, context))
    }

    fn close(&self, entry: &Waiting, context: &mut Context) -> Outcome {
        if self.window_end.is_some() && self.calls.iter().any(|call| call.is_distinct) {
            context.rows += context.delete_members(&entry.name, ROWS_PER_CALL);
            if context.rows >= ROWS_PER_CALL {
                return context.flush(Some(entry.time - 1));
            }
        }
        context.state.delete(&entry.name);
        context.emit(Group::read(&self.calls, &entry.value)?.result(&self.calls)?, true);
        // The results of one window are written together, so that they can share a mini-batch.
        let has_more = context.rows < ROWS_PER_CALL && context.due.last().is_some_and(|next| next.time == entry.time);
        if has_more { Ok(()) } else { context.flush(Some(entry.time - 1)) }
    }

    fn resume(&self, context: &mut Context) -> Outcome {
        let has_ended = self.waits_for_end && context.state.time() >= END_OF_INPUT;
        if self.keys == 0 && !has_ended && context.state.get([entries::GROUP]).is_none() {
            open_and_update(self, &[], &[], context)?;
        }
        context.flush(None)
    }

    fn delay(&self) -> Option<i64> {
        self.window_end.map(|_| 0)
    }
}

/// Updates a group, unless its window has closed.
fn open_and_update(aggregate: &Aggregate, key: &[Value], changes: &[RowChange], context: &mut Context) -> Outcome {
    let head = if aggregate.waits_for_end {
        Some(context.open_until_end(key))
    } else {
        context.open_group(key, aggregate.window_end, aggregate.retracts)?
    };
    head.map_or(Ok(()), |head| update(aggregate, &head, key, changes, context))
}

fn update(aggregate: &Aggregate, head: &[u8], key: &[Value], changes: &[RowChange], context: &mut Context) -> Outcome {
    let (calls, is_updating) = (&aggregate.calls, aggregate.window_end.is_none() && !aggregate.waits_for_end);
    let (stored, spelled);
    let mut group = if let Some(found) = context.state.get(head) {
        stored = found;
        let group = Group::read(calls, &stored)?;
        if is_updating {
            context.emit(group.result(calls)?, false);
        }
        group
    } else {
        spelled = rows::row_bytes(key);
        Group { rows: 0, accumulators: calls.iter().map(|call| call.function.start()).collect(), key: &spelled }
    };
    if aggregate.retracts {
        for change in changes {
            // An empty group gets a retraction only after it has expired.
            if change.is_insertion || group.rows > 0 {
                group.rows += change.weight();
                accumulate(calls, head, &mut group.accumulators, change, context)?;
            }
        }
    } else {
        group.rows += changes.len() as i64;
        for (call, accumulator) in calls.iter().zip(&mut group.accumulators).filter(|(call, _)| !call.is_distinct) {
            changes.iter().filter_map(|change| argument(call, &change.row)).try_for_each(|it| accumulator.add(it))?;
        }
        distinct::add(calls, head, &mut group.accumulators, changes, context)?;
    }
    if group.rows == 0 && !key.is_empty() {
        context.delete_group(head);
        return Ok(());
    }
    context.put(head, group.bytes());
    if is_updating {
        context.emit(group.result(calls)?, true);
    }
    Ok(())
}

/// Applies a change to a group whose rows can be retracted.
fn accumulate(
    calls: &[AggregateCall],
    head: &[u8],
    accumulators: &mut [Accumulator],
    change: &RowChange,
    context: &mut Context,
) -> Outcome {
    for ((position, call), accumulator) in (0_u16..).zip(calls).zip(accumulators) {
        let Some(value) = argument(call, &change.row) else { continue };
        let extreme = call.function.extreme();
        if extreme.is_none() && !call.is_distinct {
            if change.is_insertion {
                accumulator.add(value)?
            } else {
                accumulator.retract(value)?
            }
            continue;
        }
        if extreme.is_some() && value.is_null() {
            continue;
        }
        let mut member = [&[MEMBER], &head[1..], &position.to_be_bytes()].concat();
        let prefix = member.len();
        Direction { is_descending: extreme == Some(Ordering::Greater), nulls_first: false }.write(value, &mut member);
        let Some(value) = count_member(&member, value, change, context)? else { continue };
        if change.is_insertion {
            accumulator.add(&value)?;
        } else if extreme.is_none() {
            accumulator.retract(&value)?;
        } else {
            *accumulator = call.function.start();
            if let Some(next) = context.state.first_key(&member[..prefix], &entries::after(&member[..prefix])) {
                accumulator.add(&read_member(&context.state.get(next).ok_or(FOREIGN)?)?.1)?;
            }
        }
    }
    Ok(())
}

fn read_member(mut bytes: &[u8]) -> Outcome<(i64, Value)> {
    Ok((read_number(&mut bytes)?, codec::read(&mut bytes)?))
}

/// Counts an argument. Returns it, as it was first spelled, if it is new to its group or has left it.
fn count_member(member: &[u8], value: &Value, change: &RowChange, context: &mut Context) -> Outcome<Option<Value>> {
    let stored = context.state.get(member);
    let (before, value) = stored.as_deref().map_or_else(|| Ok((0, value.clone())), read_member)?;
    let count = before + change.weight();
    if count > 0 {
        let mut bytes = number_bytes(count).to_vec();
        codec::write(&value, &mut bytes);
        context.put(member, bytes);
    } else {
        context.state.delete(member);
    }
    Ok(((before > 0) != (count > 0)).then_some(value))
}
