//! The rows of sessions that are not aggregated. A retracted row can split its session.
//!
//! | key | value |
//! |---|---|
//! | `r KEY TIME ROW [NUMBER]` | the bounds with which the row was written as a row, or nothing |
//!
//! If the results have the end, any new row can correct all rows of its session, so these are held with that end. Otherwise a
//! change needs only the rows from one gap before it on.

use super::sessions::{KeySessions, Session, hold_time};
use super::{BYTES_PER_ROW, Stale, Sweeper, following};
use crate::Outcome;
use crate::rows::{self, FOREIGN, RowChange, number_bytes, read_number};
use crate::stateful::{Context, ROWS_PER_CALL, entries};
use sql_expr::Value;
use sql_expr::plan::UpdatedSessions;

const ROW: u8 = b'r';

/// Applies the changes of one key.
pub fn update(sessions: &KeySessions, changes: &[RowChange], context: &mut Context) -> Outcome {
    let mut stale = Vec::new();
    // With the insertions first, an update that keeps its time does not split its session for a moment.
    for change in changes.iter().filter(|change| change.is_insertion) {
        insert(sessions, &change.row, &mut stale, context)?;
    }
    for change in changes.iter().filter(|change| !change.is_insertion) {
        remove(sessions, &change.row, &mut stale, context)?;
    }
    super::correct(sessions.plan, sessions.key, stale, changes.len(), context)
}

/// Returns the beginning of the names of the rows with a time.
fn name_at(sessions: &KeySessions, time: i64) -> Vec<u8> {
    [&[ROW], sessions.key, &number_bytes(time)].concat()
}

fn rows_of(sessions: &KeySessions, session: &Session) -> Stale {
    Stale { from: name_at(sessions, session.start), until: name_at(sessions, session.end) }
}

/// Returns true if the rows of two sessions have different results.
const fn differ(sessions: &KeySessions, one: &Session, other: &Session) -> bool {
    one.start != other.start || sessions.plan.shows_end && one.end != other.end
}

fn insert(sessions: &KeySessions, row: &[Value], stale: &mut Vec<Stale>, context: &mut Context) -> Outcome {
    let time = rows::micros(&row[sessions.plan.time])?;
    let mut session = sessions.begin(row, time, time)?;
    let held = hold_time(sessions.plan, session.end, context);
    let touched = sessions.touched(&session, context)?;
    for old in &touched {
        sessions.absorb(&mut session, old.clone(), context)?;
    }
    sessions.store(&session, context)?;
    stale.extend(touched.iter().filter(|old| differ(sessions, old, &session)).map(|old| rows_of(sessions, old)));

    let mut name = name_at(sessions, time);
    rows::write_row(row, &mut name);
    if context.state.get(&name).is_some() {
        name.extend(context.next_sequence()?);
    }
    super::store(&name, &[], held, context);
    stale.push(Stale { from: name.clone(), until: name });
    Ok(())
}

fn remove(sessions: &KeySessions, row: &[Value], stale: &mut Vec<Stale>, context: &mut Context) -> Outcome {
    // A row that is not there has failed when it was inserted.
    let Ok(time) = rows::micros(&row[sessions.plan.time]) else { return Ok(()) };
    let mut start = name_at(sessions, time);
    rows::write_row(row, &mut start);
    let Some((name, written)) = context.state.first(&start, &entries::after(&start)) else { return Ok(()) };
    context.state.delete(name);
    retract(row, &written, context)?;

    let session = sessions.find(time, context)?.ok_or(FOREIGN)?;
    let next = first_time(sessions, time, session.end, context)?;
    if next == Some(time) {
        return Ok(());
    }
    let previous = last_time(sessions, time.saturating_sub(sessions.gap()), time, context)?;
    if previous.zip(next).is_some_and(|(previous, next)| next - previous <= sessions.gap()) {
        return Ok(());
    }
    sessions.delete(&session, context);
    let earlier = previous.map(|previous| (session.start, previous));
    let later = next.map(|next| (next, session.end - sessions.gap()));
    for (first, last) in earlier.into_iter().chain(later) {
        let part = sessions.begin(row, first, last)?;
        sessions.store(&part, context)?;
        stale.extend(differ(sessions, &session, &part).then(|| rows_of(sessions, &part)));
    }
    Ok(())
}

/// Retracts the result of a row, if it has one.
fn retract(row: &[Value], mut written: &[u8], context: &mut Context) -> Outcome {
    if !written.is_empty() {
        let bounds = rows::read_row(&mut written)?;
        context.emit([row, &bounds].concat(), false);
    }
    Ok(())
}

/// Returns the time of the first row from `start` on and before `end`.
fn first_time(sessions: &KeySessions, start: i64, end: i64, context: &Context) -> Outcome<Option<i64>> {
    let name = context.state.first_key(&name_at(sessions, start), &name_at(sessions, end));
    name.map(|name| read_number(&mut &name[1 + sessions.key.len()..])).transpose()
}

/// Returns the time of the last such row. A state cannot be read backwards, so this is a binary search.
fn last_time(sessions: &KeySessions, start: i64, mut end: i64, context: &Context) -> Outcome<Option<i64>> {
    let Some(mut last) = first_time(sessions, start, end, context)? else { return Ok(None) };
    while last < end - 1 {
        let middle = last.midpoint(end);
        match first_time(sessions, middle, end, context)? {
            Some(time) => last = time,
            None => end = middle,
        }
    }
    Ok(Some(last))
}

impl Sweeper for UpdatedSessions {
    fn sweep(&self, key: &[u8], mut stale: Stale, mut budget: usize, context: &mut Context) -> Outcome<Option<Stale>> {
        let sessions = KeySessions { plan: self, key };
        let end = following(&stale.until);
        let mut current: Option<Session> = None;
        let mut is_complete = true;
        while let Some((name, written)) = context.state.first(&stale.from, &end) {
            if budget == 0 || context.rows >= ROWS_PER_CALL {
                is_complete = false;
                break;
            }
            let mut rest = &name[1 + key.len()..];
            let time = read_number(&mut rest)?;
            if let Some(passed) = current.take_if(|session| session.end < time) {
                sessions.flush(&passed, context)?;
            }
            if current.is_none() {
                current = sessions.find(time, context)?;
            }
            let session = current.as_ref().ok_or(FOREIGN)?;
            let row = rows::read_row(&mut rest)?;
            let bounds = sessions.bounds(session, &row[self.time]);
            let value = rows::row_bytes(&bounds);
            if value != written {
                retract(&row, &written, context)?;
                context.emit([&row[..], &bounds].concat(), true);
                let needed_until = if self.shows_end { session.end } else { time + sessions.gap() };
                super::store(&name, &value, hold_time(self, needed_until, context), context);
            }
            context.rows += 1 + name.len() / BYTES_PER_ROW;
            budget -= 1;
            stale.from = following(&name);
        }
        if let Some(session) = current {
            sessions.flush(&session, context)?;
        }
        Ok((!is_complete).then_some(stale))
    }
}
