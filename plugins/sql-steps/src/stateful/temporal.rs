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
use sql_plan::{JoinKind, TemporalJoin};

const VERSION: u8 = b'v';
const NEWEST: &[u8] = b"z";
const JOINED_EARLY: u8 = b'j';

fn early_row(key: &[Value]) -> Vec<u8> {
    entries::hashed(JOINED_EARLY, &rows::key_bytes(&[GROUP], key))
}

/// Returns the time from which an update of the right side holds, and notes it for the new rows.
fn time_of_update(mut time: i64, changes: &[RowChange], context: &mut Context) -> Outcome<i64> {
    // The retractions come first.
    for RowChange { row, is_insertion } in changes {
        let mut name = vec![VERSION];
        rows::write_row(row, &mut name);
        if *is_insertion {
            context.state.keep_until(name, rows::number_bytes(time), time.saturating_add(context.step.grace + 1));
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
        // A late version is not dropped, because it still holds for later rows.
        let mut since = record.timestamp().max(context.watermark());
        if port == 1 && self.join.retracts {
            since = time_of_update(since, &changes, context)?;
        }
        if context.number(NEWEST)?.is_none_or(|newest| newest < record.timestamp()) {
            context.state.put(NEWEST, rows::number_bytes(record.timestamp()));
        }
        for RowChange { mut row, is_insertion } in changes {
            // A row that is behind the others must not wait for the versions that arrive after it.
            let mut order = 0;
            let micros = if port == 0 {
                // For a row that is behind the others, the present version is right unless its key has had a later one.
                let time = rows::millis(&row[self.join.time])?;
                order = context.is_open(time + 1).into();
                let is_timely = order == 1 || context.is_latest(&row[..self.join.keys], time)? == Some(true);
                if !context.note_row(is_timely) {
                    continue;
                }
                rows::micros(&row[self.join.time])?.max(context.watermark().saturating_mul(1000))
            } else if row[..self.join.keys].iter().any(Value::is_null) {
                continue;
            } else {
                context.note_latest(&row[..self.join.keys], record.timestamp())?;
                if record.timestamp() <= context.watermark() {
                    let early = context.number(&early_row(&row[..self.join.keys]))?;
                    context.note_row(early.is_none_or(|time| time < record.timestamp()));
                }
                row.extend((!self.join.retracts).then(|| Value::TimestampTz(record.timestamp().saturating_mul(1000))));
                since.saturating_mul(1000)
            };
            let mut value = vec![FORMAT, port];
            rows::write_change(&row, is_insertion, &mut value);
            context.hold(micros, &[order], &value)?;
        }
        Ok(())
    }

    fn close(&self, entry: &Waiting, context: &mut Context) -> Outcome {
        context.state.delete(&entry.name);
        let (port, mut change) = rows::open(Some(&entry.value))?;
        let (change, time) = (rows::read_change(&mut change)?, entry.time - 1);
        if port == 0 { self.look_up(change.row, time, context) } else { self.change_version(change, time, context) }
    }

    fn delay(&self) -> Option<i64> {
        Some(0)
    }
}
