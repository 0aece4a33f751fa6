//! Interval joins, and joins of windows.
//!
//! | key | value |
//! |---|---|
//! | `SIDE KEY TIME ROW` | a [`Stored`] |
//! | `w TIME SIDE ROW` | a [`Stored`] for a row that is a result unless it gets a partner |
//! | `w TIME d NUMBER` | the timestamp and the changes of results that must not overtake such rows |

use super::{Joiner, NEVER, SIDES, Stored, entry_name};
use crate::Outcome;
use crate::rows::{self, number_bytes, read_number};
use crate::stateful::Context;
use crate::stateful::entries::{self, Waiting};
use sql_expr::Value;
use sql_expr::plan::Interval;

const DEFERRED: u8 = b'd';

impl Joiner {
    /// Writes the results that have waited in an entry.
    pub(super) fn release(&self, entry: &Waiting, context: &mut Context) -> Outcome {
        context.state.delete(&entry.name);
        let (name, value) = (&mut &entry.name[9..], &mut &entry.value[..]);
        let [tag] = rows::take(name)?;
        if tag == DEFERRED {
            let timestamp = read_number(value)?;
            rows::read_changes(value)?.into_iter().for_each(|change| context.emit(change.row, true));
            return context.flush(Some(timestamp));
        }
        let (stored, side) = (Stored::read(value)?, usize::from(tag == SIDES[1]));
        self.emit_alone((side, &rows::read_row(name)?), false, stored.count, context);
        context.flush(Some(stored.timestamp))
    }

    /// Writes results, but only after the unmatched rows that are due. Their timestamp would make those late in the next step.
    fn flush_in_order(&self, timestamp: i64, context: &mut Context) -> Outcome {
        if context.changes.is_empty() || !self.is_outer() {
            return context.flush(Some(timestamp));
        }
        let now = entries::waiting(context.watermark(), &[]);
        if context.state.first_key(&now[..1], &entries::after(&now)).is_none() {
            return context.flush(Some(timestamp));
        }
        let (name, mut value) =
            ([&now[..], &[DEFERRED], &context.next_sequence()?].concat(), number_bytes(timestamp).to_vec());
        rows::write_changes(&std::mem::take(&mut context.changes), &mut value);
        context.state.put(name, value);
        Ok(())
    }

    pub(super) fn add_in_interval(
        &self,
        interval: &Interval,
        (side, row): (usize, &[Value]),
        timestamp: i64,
        context: &mut Context,
    ) -> Outcome {
        let Some(own) = self.prefix(side, row).filter(|_| !row[interval.times[side]].is_null()) else {
            self.emit_alone((side, row), false, 1, context);
            return self.flush_in_order(timestamp, context);
        };
        let time = rows::millis(&row[interval.times[side]])?;
        if !context.admits(time + 1) {
            return Ok(());
        }
        let period = partner_times(interval, side, row)?;
        let [start, end] = period.map(|time| [&[SIDES[1 - side]], &own[1..], &number_bytes(time)].concat());
        let (mut next, mut has_partner) = (Some(start).filter(|start| *start < end), false);
        while let Some(start) = next {
            let page;
            (page, next) = context.page(&start, &end);
            for [name, value] in page {
                let (other, stored) = (rows::read_row(&mut &name[end.len()..])?, Stored::read(&mut &*value)?);
                if !self.meet((side, row), &other, stored.count, context)? {
                    continue;
                }
                has_partner = true;
                if stored.partners == 0 && self.counts_partners(1 - side) {
                    Stored { partners: 1, ..stored }.put(&name, context);
                    context.state.delete(unmatched_name(interval, 1 - side, &other)?);
                    self.emit_alone((1 - side, &other), true, stored.count, context);
                }
                self.flush_in_order(timestamp.max(stored.timestamp), context)?;
            }
        }
        let added =
            Stored { count: 1, partners: has_partner.into(), timestamp, expires: period[1] + context.step.grace };
        add(&entry_name([&own[..], &number_bytes(time)].concat(), row), added, context)?;
        if has_partner {
            self.emit_alone((side, row), true, 1, context);
        } else if self.keeps_unmatched(side) {
            add(&unmatched_name(interval, side, row)?, Stored { expires: NEVER, ..added }, context)?;
            context.wake_for(period[1]);
        }
        self.flush_in_order(timestamp, context)
    }
}

/// Stores one more of equal rows.
fn add(name: &[u8], added: Stored, context: &mut Context) -> Outcome {
    let stored = Stored::get(name, context)?;
    Stored { count: stored.count + 1, timestamp: stored.timestamp.max(added.timestamp), ..added }.put(name, context);
    Ok(())
}

/// Returns the first time that a partner of a row can have, and the one after the last.
fn partner_times(&Interval { times, lower, upper }: &Interval, side: usize, row: &[Value]) -> Outcome<[i64; 2]> {
    let time = rows::millis(&row[times[side]])?;
    Ok(if side == 0 { [time + lower, time + upper + 1] } else { [time - upper, time - lower + 1] })
}

fn unmatched_name(interval: &Interval, side: usize, row: &[Value]) -> Outcome<Vec<u8>> {
    let mut prefix = entries::waiting(partner_times(interval, side, row)?[1], &[]);
    prefix.push(SIDES[side]);
    Ok(entry_name(prefix, row))
}
