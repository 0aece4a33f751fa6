//! Regular joins.
//!
//! | key | value |
//! |---|---|
//! | `SIDE KEY ROW` | a [`Stored`] |
//! | `SIDE KEY ROW NUMBER` | a [`Stored`] for earlier equal rows |
//! | `SIDE KEY BUNDLE NUMBER` | rows that have come together, and that nothing can change or remove |
//! | `q NUMBER` | a [`Job`] |
//!
//! With [bounds on time](super::times), a `TIME` precedes each `ROW`.
//!
//! One row can have more partners than a call can handle. It then continues in calls without records, and later rows wait behind it.
//! The floor does not rise meanwhile.

use super::times::Places;
use super::{Joiner, NEVER, Stored, entry_name, pair};
use crate::Outcome;
use crate::rows::{self, FOREIGN, RowChange, number_bytes, read_number};
use crate::stateful::{Context, ROWS_PER_CALL, entries};
use sql_expr::Value;

const JOB: u8 = b'q';
/// No row has this many columns.
const BUNDLE: &[u8] = &[u8::MAX; 2];
/// The most rows of one entry, and the most changes of one job. A call can yield all their pairs.
const MOST_ROWS: usize = 50;
/// So many bytes of a pair are as much work for a call as a further row.
const BYTES_PER_ROW: usize = 4 << 10;

impl Stored {
    /// Returns an entry that has a row.
    fn find(name: Vec<u8>, context: &Context) -> Outcome<Option<(Vec<u8>, Self)>> {
        let latest = Self::get(&name, context)?;
        if latest.count > 0 {
            return Ok(Some((name, latest)));
        }
        let earlier = context.state.first_key(&name, &entries::after(&name));
        earlier.map(|name| Self::get(&name, context).map(|stored| (name, stored))).transpose()
    }
}

/// Changes of one side, one key and one time, and how far their partners have been found.
struct Job {
    side: usize,
    timestamp: i64,
    expires: i64,
    /// The entry of the next partner. It is empty until the job begins.
    next: Vec<u8>,
    /// Each with the number of its partners so far.
    changes: Vec<(RowChange, i64)>,
    /// Whether its record cannot be rejected, because the job is from the state or because retractions would be lost.
    must_pass: bool,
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
        Ok(Self { side, timestamp, expires, next, changes, must_pass: true })
    }
}

fn first_job(context: &Context) -> Option<(Vec<u8>, Vec<u8>)> {
    context.state.first(&[JOB], &[JOB + 1])
}

impl Joiner {
    /// Joins the changes of a record, and leaves for later calls what is too much for this one.
    pub(super) fn begin_jobs(
        &self,
        side: usize,
        changes: Vec<RowChange>,
        timestamp: i64,
        context: &mut Context,
    ) -> Outcome {
        let expiry = context.step.expiry.filter(|_| self.join.lasting_side != Some(side));
        let expires = expiry.map_or(NEVER, |expiry| context.time_of_arrival().saturating_add(expiry));
        let runs = entries::runs(&changes, self.join.keys)
            .flat_map(|run| run.chunk_by(|one, other| self.time(side, &one.row) == self.time(side, &other.row)))
            .flat_map(|run| run.chunks(MOST_ROWS));
        let (lengths, mut has_queue) = (Vec::from_iter(runs.map(<[_]>::len)), first_job(context).is_some());
        let must_pass = self.join.skips_faults && changes.iter().any(|change| !change.is_insertion);
        let mut changes = changes.into_iter().map(|change| (change, 0));
        for length in lengths {
            let changes: Vec<_> = changes.by_ref().take(length).collect();
            let expires = self.held_until(side, &changes[0].0.row, context).unwrap_or(expires);
            let mut job = Job { side, timestamp, expires, next: Vec::new(), changes, must_pass };
            has_queue = has_queue || !self.advance(&mut job, context)?;
            if has_queue {
                let name = [&[JOB][..], &context.next_sequence()?].concat();
                context.state.put(name, job.bytes());
                context.state.wake_at(0);
            }
        }
        Ok(())
    }

    pub(super) fn continue_job(&self, context: &mut Context) -> Outcome {
        let Some((name, value)) = first_job(context) else { return Ok(()) };
        let mut job = Job::read(&value)?;
        if self.advance(&mut job, context)? {
            context.state.delete(name)
        } else {
            context.state.put(name, job.bytes())
        }
        context.state.wake_at(0);
        context.flush(Some(job.timestamp))
    }

    /// Joins the changes of a job with a page of partners. Returns true if the job is done.
    fn advance(&self, job: &mut Job, context: &mut Context) -> Outcome<bool> {
        let side = job.side;
        let Some(Places { own, first_partner, after_partners, row_start }) = self.places(side, &job.changes[0].0.row)
        else {
            job.changes.iter().for_each(|(it, _)| self.emit_alone((side, &it.row), false, it.weight(), context));
            return Ok(true);
        };
        if job.next.is_empty() {
            self.remove_retracted(job, &own, context)?;
            job.next = first_partner;
        }
        let (page, next) = context.page(&job.next, &after_partners);
        // Only many partners can make too much of the job's own rows.
        let own_bytes = if page.len() > 1 { job.bytes().len() / job.changes.len().max(1) } else { 0 };
        for [name, value] in page {
            if context.rows >= 2 * ROWS_PER_CALL && !job.changes.is_empty() {
                job.next = name;
                return Ok(false);
            }
            let (mut row, mut value, before) = (&name[row_start..], &value[..], context.rows);
            let bytes = own_bytes + name.len() + value.len() / MOST_ROWS;
            if !row.starts_with(BUNDLE) {
                self.join_partner(job, &name, (&rows::read_row(&mut row)?, Stored::read(&mut value)?), context)?;
            }
            while !value.is_empty() {
                let single = Stored { count: 1, ..Stored::default() };
                self.join_partner(job, &name, (&rows::read_row(&mut value)?, single), context)?;
            }
            context.rows += (context.rows - before) * (bytes / BYTES_PER_ROW);
        }
        if let Some(next) = next.filter(|_| !job.changes.is_empty()) {
            job.next = next;
            return Ok(false);
        }
        self.store(job, &own, context).map(|()| true)
    }

    /// Adds the new rows of a job to the state. `own` is the beginning of their entries.
    fn store(&self, job: &Job, own: &[u8], context: &mut Context) -> Outcome {
        let side = job.side;
        let is_fixed = job.expires == NEVER && self.join.appends[side] && !self.counts_partners(side);
        if job.changes.len() > 1 && is_fixed && self.join.times.is_none() {
            let (name, mut value) = ([own, BUNDLE, &context.next_sequence()?].concat(), Vec::with_capacity(1024));
            job.changes.iter().for_each(|(change, _)| rows::write_row(&change.row, &mut value));
            context.state.put(name, value);
            return Ok(());
        }
        for (change, partners) in job.changes.iter().filter(|(change, _)| change.is_insertion) {
            let partners = if self.counts_partners(side) { *partners } else { 0 };
            let added = Stored { count: 1, partners, timestamp: job.timestamp, expires: job.expires };
            self.insert(added, &entry_name(own.to_vec(), &change.row), context)?;
            self.emit_alone((side, &change.row), partners > 0, 1, context);
        }
        Ok(())
    }

    /// Adds a row. Equal rows share an entry if they have the same fate, and if one call can yield them all.
    fn insert(&self, mut added: Stored, name: &[u8], context: &mut Context) -> Outcome {
        let earlier = Stored::get(name, context)?;
        if (earlier.partners, earlier.expires) == (added.partners, added.expires) && earlier.count < MOST_ROWS as i64 {
            added.count += earlier.count;
        } else if earlier.count > 0 {
            self.save(earlier, &[name, &context.next_sequence()?].concat(), context);
        }
        self.save(added, name, context);
        Ok(())
    }

    /// Removes the rows that a job retracts from the state. The job forgets those that have expired or were rejected.
    fn remove_retracted(&self, job: &mut Job, own: &[u8], context: &mut Context) -> Outcome {
        for (change, partners) in std::mem::take(&mut job.changes) {
            if !change.is_insertion {
                let name = entry_name(own.to_vec(), &change.row);
                let Some((name, stored)) = Stored::find(name, context)? else { continue };
                self.save(Stored { count: stored.count - 1, ..stored }, &name, context);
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
            let before = context.rows;
            match self.meet((job.side, &change.row), other, change.weight() * stored.count, context) {
                Ok(true) => {
                    *found += stored.count;
                    partners += change.weight();
                }
                Ok(false) => {}
                // The pair has failed before, so there is nothing to retract.
                Err(_) if !change.is_insertion => {}
                Err(reason) if job.must_pass => {
                    context.fail(pair(job.side, &change.row, other), &reason, job.timestamp)?
                }
                Err(reason) => return Err(reason),
            }
            // A comparison that yields nothing is work, too.
            context.rows = context.rows.max(before + 1);
        }
        if partners != stored.partners && self.counts_partners(1 - job.side) {
            self.save(Stored { partners, ..stored }, name, context);
            if (partners > 0) != (stored.partners > 0) {
                self.emit_alone((1 - job.side, other), stored.partners > 0, -stored.count, context);
                self.emit_alone((1 - job.side, other), partners > 0, stored.count, context);
            }
        }
        // Each partner gets a record of its own, so that a later step can find the results of one time late by themselves.
        if self.join.times.is_some() {
            context.flush(Some(job.timestamp.max(stored.timestamp)))?;
        }
        Ok(())
    }
}
