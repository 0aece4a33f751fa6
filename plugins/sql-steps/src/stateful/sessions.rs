//! Session windows. Their times are microseconds.
//!
//! | key | value |
//! |---|---|
//! | `m KEY END` | the start of an open session, and its accumulators |
//! | `w TIME KEY` | the key and the end of the session that closes then, as a row |
//! | `r KEY TIME ROW` | if the rows are not aggregated, the number of such rows |
//!
//! A row before the watermark counts only within an open session. So no session grows into one that has closed.

use super::aggregate::{append_results, argument, read_accumulators};
use super::entries::{self, MEMBER, Waiting};
use super::{Context, ROWS_PER_CALL, StatefulOperator};
use crate::Outcome;
use crate::input::Delta;
use crate::rows::{self, FOREIGN, number_bytes, read_number};
use millrace::Record;
use sql_expr::Value;
use sql_plan::Sessions;

const ROW: u8 = b'r';

/// Returns the watermark at which a session closes. A row at its very end still joins it.
const fn closes_at(end: i64) -> i64 {
    end.div_euclid(1000) + 1
}

fn name_of(tag: u8, key: &[Value], time: i64) -> Vec<u8> {
    let mut name = rows::key_bytes(&[tag], key);
    name.extend_from_slice(&number_bytes(time));
    name
}

impl StatefulOperator for Sessions {
    fn process(&self, _: &Record, delta: Delta, context: &mut Context) -> Outcome {
        delta.changes.iter().try_for_each(|change| add(self, &change.row, context))
    }

    fn close(&self, entry: &Waiting, context: &mut Context) -> Outcome {
        let mut key = rows::read_row(&mut &*entry.value)?;
        let end = key.pop().ok_or(FOREIGN)?;
        let (last_millisecond, name) = (rows::millis(&end)? - 1, name_of(MEMBER, &key, rows::micros(&end)?));
        let stored = context.state.get(&name).ok_or(FOREIGN)?;
        let stored = &mut &*stored;
        let start = read_number(stored)?;
        let bounds = [rows::time_like(&end, start), end];
        if let Some(calls) = &self.calls {
            key.extend(bounds);
            append_results(calls, &read_accumulators(calls, stored)?, &mut key);
            context.emit(key, true);
        } else {
            let (page, rest) = context.page(&name_of(ROW, &key, start), &entries::retagged(ROW, &name));
            for [member, count] in page {
                let mut row = rows::read_row(&mut &member[name.len()..])?;
                row.extend_from_slice(&bounds);
                context.emit_times(row, read_number(&mut &*count)?);
                context.state.delete(member);
            }
            if rest.is_some() {
                context.rows = ROWS_PER_CALL;
                return context.flush(Some(last_millisecond));
            }
        }
        context.state.delete(&entry.name);
        context.state.delete(name);
        context.flush(Some(last_millisecond))
    }

    fn delay(&self) -> Option<i64> {
        Some(1)
    }
}

/// A stored session.
struct Session {
    name: Vec<u8>,
    start: i64,
    end: i64,
    value: Vec<u8>,
}

/// Returns the sessions of a key that overlap or touch a period.
fn touched(key: &[Value], start: i64, end: i64, context: &Context) -> Outcome<Vec<Session>> {
    let (first, mut sessions) = (name_of(MEMBER, key, start), Vec::new());
    let prefix = first.len() - 8;
    for (name, value) in context.state.scan(&first, Some(&entries::after(&first[..prefix]))) {
        let session =
            Session { start: read_number(&mut &*value)?, end: read_number(&mut &name[prefix..])?, name, value };
        if session.start > end {
            break;
        }
        sessions.push(session);
    }
    Ok(sessions)
}

fn add(sessions: &Sessions, row: &[Value], context: &mut Context) -> Outcome {
    let (key, time) = (&row[..sessions.keys], rows::micros(&row[sessions.time])?);
    let own_end = time.checked_add(sessions.gap.saturating_mul(1000));
    let (mut start, mut end) = (time, own_end.ok_or("the time of the row is too far away for a session")?);
    let touched = touched(key, start, end, context)?;
    let around = touched.first().filter(|session| session.start <= time);
    if !context.admits(closes_at(around.map_or(time, |session| session.end))) {
        return Ok(());
    }
    let calls = sessions.calls.as_deref().unwrap_or_default();
    let mut accumulators = Vec::from_iter(calls.iter().map(|call| call.function.start()));
    for (call, accumulator) in calls.iter().zip(&mut accumulators) {
        argument(call, row).map(|value| accumulator.add(value)).transpose()?;
    }
    for session in &touched {
        (start, end) = (start.min(session.start), end.max(session.end));
        let others = read_accumulators(calls, &mut &session.value[8..])?;
        accumulators.iter_mut().zip(&others).try_for_each(|(accumulator, other)| accumulator.merge(other))?;
        if session.end != end {
            context.state.delete(&session.name);
            context.state.delete(entries::waiting(closes_at(session.end), key));
        }
    }
    let mut value = number_bytes(start).to_vec();
    accumulators.iter().for_each(|accumulator| accumulator.write(&mut value));
    context.state.put(name_of(MEMBER, key, end), value);
    if touched.last().is_none_or(|session| session.end != end) {
        let closing = [key, &[rows::time_like(&row[sessions.time], end)]].concat();
        context.state.put(entries::waiting(closes_at(end), key), rows::row_bytes(&closing));
        context.wake_for(closes_at(end));
    }
    if sessions.calls.is_none() {
        context.count(&[name_of(ROW, key, time), rows::row_bytes(row)].concat(), 1)?;
    }
    Ok(())
}
