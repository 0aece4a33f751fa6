//! Session windows. Their times are microseconds.
//!
//! | key | value |
//! |---|---|
//! | `m KEY START`, with the bits of the start inverted | the end of an open session, the end for which it waits, and its accumulators |
//! | `w TIME KEY` | the key and the start of a session, as a row. If that has grown meanwhile, it waits again |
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
use sql_expr::aggregate::Accumulator;
use sql_expr::plan::Sessions;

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
        let start = key.pop().ok_or(FOREIGN)?;
        let name = name_of(MEMBER, &key, !rows::micros(&start)?);
        let mut session = Session::read(&name, &context.state.get(&name).ok_or(FOREIGN)?, self)?;
        let time = closes_at(session.end);
        if time > entry.time {
            context.state.delete(&entry.name);
            context.postpone(Waiting { name: entries::waiting(time, &key), time, value: entry.value.clone() });
            session.awaited = session.end;
            context.state.put(name, session.bytes());
            return Ok(());
        }
        let last_millisecond = session.end.div_euclid(1000) - 1;
        let bounds = [session.start, session.end].map(|time| rows::time_like(&start, time));
        if let Some(calls) = &self.calls {
            key.extend(bounds);
            append_results(calls, &session.accumulators, &mut key);
            context.emit(key, true);
        } else {
            let (page, rest) = context.page(&name_of(ROW, &key, session.start), &name_of(ROW, &key, session.end));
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

/// An open session.
struct Session {
    start: i64,
    end: i64,
    /// Its end when it began to wait. So a row that extends it writes only one entry.
    awaited: i64,
    accumulators: Vec<Accumulator>,
}

impl Session {
    fn read(name: &[u8], mut value: &[u8], sessions: &Sessions) -> Outcome<Self> {
        Ok(Self {
            start: !read_number(&mut &name[name.len() - 8..])?,
            end: read_number(&mut value)?,
            awaited: read_number(&mut value)?,
            accumulators: read_accumulators(sessions.calls.as_deref().unwrap_or_default(), &mut value)?,
        })
    }

    fn bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(64);
        bytes.extend_from_slice([self.end, self.awaited].map(number_bytes).as_flattened());
        self.accumulators.iter().for_each(|accumulator| accumulator.write(&mut bytes));
        bytes
    }
}

/// Returns the sessions of a key that overlap or touch a period, the earliest last.
fn touched(sessions: &Sessions, key: &[Value], [start, mut end]: [i64; 2], context: &Context) -> Outcome<Vec<Session>> {
    let (beyond, mut found) = (name_of(MEMBER, key, i64::MAX), Vec::new());
    while end >= start
        && let Some((name, value)) = context.state.first(&name_of(MEMBER, key, !end), &beyond)
    {
        let session = Session::read(&name, &value, sessions)?;
        end = session.start - 1;
        found.extend(Some(session).filter(|session| session.end >= start));
    }
    Ok(found)
}

fn add(sessions: &Sessions, row: &[Value], context: &mut Context) -> Outcome {
    let (key, time) = (&row[..sessions.keys], rows::micros(&row[sessions.time])?);
    let end = time.checked_add(sessions.gap.saturating_mul(1000));
    let end = end.ok_or("the time of the row is too far away for a session")?;
    let mut later = touched(sessions, key, [time, end], context)?;
    let around = later.pop_if(|session| session.start <= time);
    if !context.admits(closes_at(around.as_ref().map_or(time, |session| session.end))) {
        return Ok(());
    }
    let (calls, is_new) = (sessions.calls.as_deref().unwrap_or_default(), around.is_none());
    let mut session = around.unwrap_or_else(|| Session {
        start: time,
        end,
        awaited: end,
        accumulators: calls.iter().map(|call| call.function.start()).collect(),
    });
    session.end = later.first().map_or(session.end.max(end), |last| last.end);
    for (call, accumulator) in calls.iter().zip(&mut session.accumulators) {
        argument(call, row).map(|value| accumulator.add(value)).transpose()?;
    }
    for other in later {
        session.accumulators.iter_mut().zip(&other.accumulators).try_for_each(|(own, other)| own.merge(other))?;
        context.state.delete(name_of(MEMBER, key, !other.start));
        context.state.delete(entries::waiting(closes_at(other.awaited), key));
    }
    context.state.put(name_of(MEMBER, key, !session.start), session.bytes());
    if is_new {
        let waiting = [key, &row[sessions.time..=sessions.time]].concat();
        context.state.put(entries::waiting(closes_at(end), key), rows::row_bytes(&waiting));
        context.wake_for(closes_at(end));
    }
    // This tells an `idle-timeout` how far the session reaches now.
    context.wake_for(closes_at(session.end));
    if sessions.calls.is_none() {
        context.count(&[name_of(ROW, key, time), rows::row_bytes(row)].concat(), 1)?;
    }
    Ok(())
}
