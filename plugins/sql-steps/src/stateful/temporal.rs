//! Joins each left row with the right rows of its time.
//!
//! The rows of both sides wait until they can be taken in the order of their times, the right ones first. So the head of a key needs
//! only the present right rows. If each replaces the last one, it has its timestamp as a further column. Otherwise the entry
//! `v ROW` has the time of a right row that waits, and an update of that row does not take effect before this time.
//!
//! `z` has the latest time of all rows. A left row that is joined within the grace period of that is *early*, because only a
//! pause has ended its wait. `j HASH` then has its time, so that a version which it has missed counts as late.

use super::entries::{self, GROUP, Waiting};
use super::{Context, StatefulOperator};
use crate::Outcome;
use crate::input::Delta;
use crate::operators::Condition;
use crate::rows::{self, FORMAT, Row, RowChange};
use millrace::Record;
use sql_expr::Value;
use sql_expr::plan::{JoinKind, TemporalJoin};

const VERSION: u8 = b'v';
const NEWEST: &[u8] = b"z";
const JOINED_EARLY: u8 = b'j';
/// The first byte of [`order_by_time`], and the order of a left row that is in time.
const BY_TIME: u8 = 0;
const AFTER_VERSIONS: u8 = 1;

fn early_row(key: &[Value]) -> Vec<u8> {
    entries::hashed(JOINED_EARLY, &rows::key_bytes(&[GROUP], key))
}

/// Returns the order of a waiting version, or of a left row that is behind the watermark. All that are behind wait for
/// the same time, so this puts them into the order of their own times, with the versions first.
fn order_by_time(time: i64, port: u8) -> Vec<u8> {
    [&[BY_TIME][..], &rows::number_bytes(time), &[1 - port]].concat()
}

fn waiting_value(port: u8, row: &[Value], is_insertion: bool) -> Vec<u8> {
    let mut value = vec![FORMAT, port];
    rows::write_change(row, is_insertion, &mut value);
    value
}

/// Returns the time of an update of the right side, and notes it for the new rows.
fn time_of_update(mut time: i64, changes: &[RowChange], context: &mut Context) -> Outcome<i64> {
    // The retractions come first.
    for RowChange { row, is_insertion } in changes {
        let mut name = vec![VERSION];
        rows::write_row(row, &mut name);
        if *is_insertion {
            let until = time.max(context.watermark()).saturating_add(context.step.grace + 1);
            context.state.keep_until(name, rows::number_bytes(time), until);
        } else {
            time = time.max(context.number(&name)?.unwrap_or(time));
        }
    }
    Ok(time)
}

/// A [`TemporalJoin`] that is ready to run.
pub struct TemporalJoiner {
    join: TemporalJoin,
    condition: Condition,
}

impl TemporalJoiner {
    pub fn new(join: TemporalJoin) -> Outcome<Self> {
        Ok(Self { condition: Condition::new(join.condition.as_ref())?, join })
    }

    /// Lets a left row wait. If it is behind, the present version is right unless a later one of its key has taken effect.
    fn hold_row(&self, RowChange { row, is_insertion }: &RowChange, context: &mut Context) -> Outcome {
        let time = rows::millis(&row[self.join.time])?;
        let is_in_time = context.is_open(time + 1);
        let is_timely = is_in_time || context.is_latest(&row[..self.join.keys], time)? == Some(true);
        if context.note_row(is_timely) {
            let order = if is_in_time { vec![AFTER_VERSIONS] } else { order_by_time(time, 0) };
            let micros = rows::micros(&row[self.join.time])?.max(context.watermark().saturating_mul(1000));
            context.hold_back(micros, &order, &waiting_value(0, row, *is_insertion))?;
        }
        Ok(())
    }

    /// Lets a right row wait, which has a timestamp and holds from a time on. A late one still holds for later rows.
    fn hold_version(&self, change: RowChange, (timestamp, time): (i64, i64), context: &mut Context) -> Outcome {
        let RowChange { mut row, is_insertion } = change;
        let keys = self.join.keys;
        if row[..keys].iter().any(Value::is_null) {
            return Ok(());
        }
        if timestamp <= context.watermark() {
            let early = context.number(&early_row(&row[..keys]))?;
            context.note_row(early.is_none_or(|early| early < timestamp));
        }
        row.extend((!self.join.retracts).then(|| Value::TimestampTz(timestamp.saturating_mul(1000))));
        let micros = time.max(context.watermark()).saturating_mul(1000);
        let due = context.hold_back(micros, &order_by_time(time, 1), &waiting_value(1, &row, is_insertion))?;
        context.note_upcoming(&row[..keys], due, time);
        Ok(())
    }

    fn change_version(&self, change: RowChange, time: i64, context: &mut Context) -> Outcome {
        let head = context.group(&change.row[..self.join.keys], time)?;
        let mut list = context.list(&head)?;
        let written_at = |change: &RowChange| rows::micros(&change.row[self.join.width]);
        if self.join.retracts {
            // A retraction with an earlier timestamp than its row stays in the list until that arrives.
            list.push(change);
            rows::consolidate(&mut list);
        } else if list.first().map(written_at).transpose()? <= Some(written_at(&change)?) {
            list = vec![change];
        }
        context.set_list(&head, &list).map(drop)
    }

    fn look_up(&self, mut row: Row, time: i64, context: &mut Context) -> Outcome {
        let TemporalJoin { keys, width, kind, .. } = self.join;
        let (own_time, head) = (rows::millis(&row[self.join.time])?, context.group(&row[..keys], time)?);
        if context.number(NEWEST)?.is_some_and(|newest| newest <= own_time.saturating_add(context.step.grace)) {
            let name = early_row(&row[..keys]);
            let latest = own_time.max(context.number(&name)?.unwrap_or(own_time));
            context.state.keep_until(name, rows::number_bytes(latest), latest.saturating_add(entries::DAY));
        }
        for partner in context.list(&head)?.iter().filter(|partner| partner.is_insertion) {
            let joined = [&row, &partner.row[..width]].concat();
            if self.condition.holds(&joined)? {
                context.emit(joined, true);
            }
        }
        if context.changes.is_empty() && kind == JoinKind::Left {
            row.resize(row.len() + width, Value::Null);
            context.emit(row, true);
        }
        context.flush(Some(own_time))
    }
}

impl StatefulOperator for TemporalJoiner {
    fn process(&self, record: &Record, Delta { port, changes, .. }: Delta, context: &mut Context) -> Outcome {
        let time_of_versions = match port == 1 && self.join.retracts {
            true => time_of_update(record.timestamp(), &changes, context)?,
            false => record.timestamp(),
        };
        if context.number(NEWEST)?.is_none_or(|newest| newest < record.timestamp()) {
            context.state.put(NEWEST, rows::number_bytes(record.timestamp()));
        }
        for change in changes {
            match port {
                0 => self.hold_row(&change, context)?,
                _ => self.hold_version(change, (record.timestamp(), time_of_versions), context)?,
            }
        }
        Ok(())
    }

    fn close(&self, entry: &Waiting, context: &mut Context) -> Outcome {
        context.state.delete(&entry.name);
        let (port, mut change) = rows::open(Some(&entry.value))?;
        let (change, time) = (rows::read_change(&mut change)?, entry.time - 1);
        if port == 0 {
            context.tick_if_behind(entry, rows::millis(&change.row[self.join.time])?);
            return self.look_up(change.row, time, context);
        }
        // A stored entry can lack the time in its order.
        if let [BY_TIME, own_time @ .., _] = entry.order() {
            context.note_latest(&change.row[..self.join.keys], entry.time, rows::read_number(&mut &*own_time)?)?;
        }
        self.change_version(change, time, context)
    }

    fn delay(&self) -> Option<i64> {
        Some(0)
    }
}
