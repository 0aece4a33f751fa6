//! Regular joins and interval joins.
//!
//! | key | value |
//! |---|---|
//! | `SIDE KEY [TIME] ROW`, where the side is `0` or `1` | a [`Stored`]. Only an interval join has the time |
//! | `SIDE KEY ROW NUMBER` | in a regular join, a [`Stored`] for earlier equal rows |
//! | `w TIME SIDE ROW` | in an interval join, a [`Stored`] for a row that is a result unless it gets a partner |
//! | `w TIME d NUMBER` | the timestamp and the changes of results that must not overtake such rows |
//! | `q NUMBER` | a [`Job`] of a regular join |
//!
//! One row can have more partners than a call can handle. It then continues in calls without records, and later rows wait behind it.

use super::entries::{self, Waiting};
use super::{Context, ROWS_PER_CALL, StatefulOperator};
use crate::Outcome;
use crate::input::Delta;
use crate::operators::Condition;
use crate::rows::{self, FOREIGN, Row, RowChange, number_bytes, read_number};
use millrace::Record;
use sql_expr::Value;
use sql_plan::{Interval, Join, JoinKind};

const SIDES: [u8; 2] = *b"01";
const JOB: u8 = b'q';
const DEFERRED: u8 = b'd';
const NEVER: i64 = i64::MAX;

/// What a state knows about equal rows.
#[derive(Clone, Copy, Default)]
struct Stored {
    count: i64,
    /// The number of partners of each, if the results depend on it.
    partners: i64,
    timestamp: i64,
    expires: i64,
}

impl Stored {
    fn read(mut bytes: &[u8]) -> Outcome<Self> {
        let mut next = || read_number(&mut bytes);
        Ok(Self { count: next()?, partners: next()?, timestamp: next()?, expires: next()? })
    }

    fn get(name: &[u8], context: &Context) -> Outcome<Self> {
        context.state.get(name).map_or(Ok(Self::default()), |bytes| Self::read(&bytes))
    }

    /// Returns an entry of a regular join that has a row.
    fn find(name: Vec<u8>, context: &Context) -> Outcome<Option<(Vec<u8>, Self)>> {
        let latest = Self::get(&name, context)?;
        if latest.count > 0 {
            return Ok(Some((name, latest)));
        }
        let earlier = context.state.first_key(&name, &entries::after(&name));
        earlier.map(|name| Self::get(&name, context).map(|stored| (name, stored))).transpose()
    }

    /// Adds a row to a regular join. Equal rows share an entry if they have the same fate, and if one call can yield them all.
    fn insert(mut self, name: &[u8], context: &mut Context) -> Outcome {
        let earlier = Self::get(name, context)?;
        if (earlier.partners, earlier.expires) == (self.partners, self.expires) && earlier.count < ROWS_PER_CALL as i64
        {
            self.count += earlier.count;
        } else if earlier.count > 0 {
            earlier.put(&[name, &context.next_sequence()?].concat(), context);
        }
        self.put(name, context);
        Ok(())
    }

    fn put(self, name: &[u8], context: &mut Context) {
        let numbers = [self.count, self.partners, self.timestamp, self.expires].map(number_bytes);
        match self {
            Self { count: 0, .. } => context.state.delete(name),
            Self { expires: NEVER, .. } => context.state.put(name, numbers.as_flattened()),
            Self { expires, .. } => context.state.keep_until(name, numbers.as_flattened(), expires),
        }
    }
}

/// Changes of one side and one key, and how far their partners have been found.
struct Job {
    side: usize,
    timestamp: i64,
    expires: i64,
    /// The entry of the next partner. It is empty until the job begins.
    next: Vec<u8>,
    /// Each with the number of its partners so far.
    changes: Vec<(RowChange, i64)>,
}

impl Job {
    fn bytes(&self) -> Vec<u8> {
        let mut bytes =
            [self.side as i64, self.timestamp, self.expires, self.next.len() as i64].map(number_bytes).concat();
        bytes.extend_from_slice(&self.next);
        for (change, partners) in &self.changes {
            rows::write_change(&change.row, change.is_insertion, &mut bytes);
            bytes.extend_from_slice(&number_bytes(*partners));
        }
        bytes
    }

    fn read(mut bytes: &[u8]) -> Outcome<Self> {
        let mut number = || read_number(&mut bytes);
        let (side, timestamp, expires, length) = (number()? as usize, number()?, number()?, number()? as usize);
        let (next, mut changes) = (bytes.split_off(..length).ok_or(FOREIGN)?.to_vec(), Vec::new());
        while !bytes.is_empty() {
            changes.push((rows::read_change(&mut bytes)?, read_number(&mut bytes)?));
        }
        Ok(Self { side, timestamp, expires, next, changes })
    }
}

/// A [`Join`] that is ready to run.
pub struct Joiner {
    join: Join,
    condition: Condition,
}

impl StatefulOperator for Joiner {
    fn process(&self, record: &Record, delta: Delta, context: &mut Context) -> Outcome {
        let (side, timestamp) = (usize::from(delta.port), record.timestamp());
        if let Some(interval) = &self.join.interval {
            return delta
                .changes
                .iter()
                .try_for_each(|it| self.add_in_interval(interval, (side, &it.row), timestamp, context));
        }
        let expiry = context.step.expiry.filter(|_| self.join.lasting_side != Some(side));
        let expires = expiry.map_or(NEVER, |expiry| context.state.record_time().saturating_add(expiry));
        for run in entries::runs(&delta.changes, self.join.keys) {
            let changes = run.iter().map(|change| (change.clone(), 0)).collect();
            let mut job = Job { side, timestamp, expires, next: Vec::new(), changes };
            if first_job(context).is_some() || !self.advance(&mut job, context)? {
                let name = [&[JOB][..], &context.next_sequence()?].concat();
                context.state.put(name, job.bytes());
                context.state.wake_at(0);
            }
        }
        Ok(())
    }

    fn close(&self, entry: &Waiting, context: &mut Context) -> Outcome {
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

    fn resume(&self, context: &mut Context) -> Outcome {
        let Some(name) = first_job(context) else { return Ok(()) };
        let mut job = Job::read(&context.state.get(&name).ok_or(FOREIGN)?)?;
        if self.advance(&mut job, context)? {
            context.state.delete(name)
        } else {
            context.state.put(name, job.bytes())
        }
        context.state.wake_at(0);
        context.flush(Some(job.timestamp))
    }

    fn delay(&self) -> Option<i64> {
        let waits = self.is_outer();
        // The rows of a window are one millisecond before its end, by which they are joined.
        self.join.interval.map(|Interval { lower, upper, .. }| if waits { lower.abs().max(upper.abs()) + 1 } else { 0 })
    }
}

fn first_job(context: &Context) -> Option<Vec<u8>> {
    context.state.first_key(&[JOB], &[JOB + 1])
}

impl Joiner {
    pub fn new(join: Join) -> Outcome<Self> {
        Ok(Self { condition: Condition::new(join.condition.as_ref())?, join })
    }

    const fn keeps_unmatched(&self, side: usize) -> bool {
        matches!(
            (self.join.kind, side),
            (JoinKind::Full, _) | (JoinKind::Left | JoinKind::Anti, 0) | (JoinKind::Right, 1)
        )
    }

    const fn is_outer(&self) -> bool {
        self.keeps_unmatched(0) || self.keeps_unmatched(1)
    }

    const fn counts_partners(&self, side: usize) -> bool {
        self.keeps_unmatched(side) || matches!((self.join.kind, side), (JoinKind::Semi, 0))
    }

    /// Returns the beginning of the entries of a side that have the key of a row, unless that can match nothing.
    fn prefix(&self, side: usize, row: &[Value]) -> Option<Vec<u8>> {
        let key = &row[..self.join.keys];
        (!key.iter().any(Value::is_null)).then(|| rows::key_bytes(&[SIDES[side]], key))
    }

    /// Yields the result that a row has by itself, if it has any with or without partners.
    fn emit_alone(&self, (side, row): (usize, &[Value]), has_partner: bool, weight: i64, context: &mut Context) {
        match (self.join.kind, side, has_partner) {
            (JoinKind::Semi, 0, true) | (JoinKind::Anti, 0, false) => context.emit_times(row.to_vec(), weight),
            (_, _, false) if self.keeps_unmatched(side) => {
                context.emit_times(pair(side, row, &vec![Value::Null; self.join.widths[1 - side]]), weight);
            }
            _ => {}
        }
    }

    /// Returns true if two rows are partners, and yields them if the join yields pairs.
    fn meet(
        &self,
        (side, row): (usize, &[Value]),
        other: &[Value],
        weight: i64,
        context: &mut Context,
    ) -> Outcome<bool> {
        let joined = pair(side, row, other);
        let holds = self.condition.holds(&joined)?;
        if holds && !matches!(self.join.kind, JoinKind::Semi | JoinKind::Anti) {
            context.emit_times(joined, weight);
        }
        Ok(holds)
    }

    /// Joins the changes of a job with a page of partners. Returns true if the job is done.
    fn advance(&self, job: &mut Job, context: &mut Context) -> Outcome<bool> {
        let side = job.side;
        let Some(own) = self.prefix(side, &job.changes[0].0.row) else {
            job.changes.iter().for_each(|(it, _)| self.emit_alone((side, &it.row), false, it.weight(), context));
            return Ok(true);
        };
        let others = entries::retagged(SIDES[1 - side], &own);
        if job.next.is_empty() {
            self.remove_retracted(job, &own, context)?;
            job.next.clone_from(&others);
        }
        let (page, next) = context.page(&job.next, &entries::after(&others));
        for [name, value] in page {
            if context.rows >= 2 * ROWS_PER_CALL && !job.changes.is_empty() {
                job.next = name;
                return Ok(false);
            }
            self.join_partner(
                job,
                &name,
                (&rows::read_row(&mut &name[others.len()..])?, Stored::read(&value)?),
                context,
            )?;
        }
        if let Some(next) = next.filter(|_| !job.changes.is_empty()) {
            job.next = next;
            return Ok(false);
        }
        for (change, partners) in job.changes.iter().filter(|(change, _)| change.is_insertion) {
            let partners = if self.counts_partners(side) { *partners } else { 0 };
            let added = Stored { count: 1, partners, timestamp: job.timestamp, expires: job.expires };
            added.insert(&entry_name(own.clone(), &change.row), context)?;
            self.emit_alone((side, &change.row), partners > 0, 1, context);
        }
        Ok(true)
    }

    /// Removes the rows that a job retracts from the state. The job forgets those that have expired or were rejected.
    fn remove_retracted(&self, job: &mut Job, own: &[u8], context: &mut Context) -> Outcome {
        for (change, partners) in std::mem::take(&mut job.changes) {
            if !change.is_insertion {
                let name = entry_name(own.to_vec(), &change.row);
                let Some((name, stored)) = Stored::find(name, context)? else { continue };
                Stored { count: stored.count - 1, ..stored }.put(&name, context);
                self.emit_alone((job.side, &change.row), stored.partners > 0, -1, context);
            }
            job.changes.push((change, partners));
        }
        Ok(())
    }

    fn join_partner(
        &self,
        job: &mut Job,
        name: &[u8],
        (other, stored): (&[Value], Stored),
        context: &mut Context,
    ) -> Outcome {
        let mut partners = stored.partners;
        for (change, found) in &mut job.changes {
            if self.meet((job.side, &change.row), other, change.weight() * stored.count, context)? {
                *found += stored.count;
                partners += change.weight();
            }
        }
        if partners != stored.partners && self.counts_partners(1 - job.side) {
            Stored { partners, ..stored }.put(name, context);
            if (partners > 0) != (stored.partners > 0) {
                self.emit_alone((1 - job.side, other), stored.partners > 0, -stored.count, context);
                self.emit_alone((1 - job.side, other), partners > 0, stored.count, context);
            }
        }
        Ok(())
    }

    /// Writes results, but only after the unmatched rows that are due. Their timestamp would make those late in the next step.
    fn flush_in_order(&self, timestamp: i64, context: &mut Context) -> Outcome {
        let now = entries::waiting(context.watermark(), &[]);
        if context.changes.is_empty()
            || !self.is_outer()
            || context.state.first_key(&now[..1], &entries::after(&now)).is_none()
        {
            return context.flush(Some(timestamp));
        }
        let (name, mut value) =
            ([&now[..], &[DEFERRED], &context.next_sequence()?].concat(), number_bytes(timestamp).to_vec());
        rows::write_changes(&std::mem::take(&mut context.changes), &mut value);
        context.state.put(name, value);
        Ok(())
    }

    fn add_in_interval(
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
                let (other, stored) = (rows::read_row(&mut &name[end.len()..])?, Stored::read(&value)?);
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

fn pair(side: usize, row: &[Value], other: &[Value]) -> Row {
    if side == 0 { [row, other].concat() } else { [other, row].concat() }
}

fn entry_name(mut prefix: Vec<u8>, row: &[Value]) -> Vec<u8> {
    rows::write_row(row, &mut prefix);
    prefix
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
