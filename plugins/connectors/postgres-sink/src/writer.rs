//! Applies the changes of a batch in order, and finds the records that the server refuses.
//!
//! A run that fails is halved until single records are left. This also helps a run that fails only because its changes are applied
//! together, such as two rows that exchange the values of a unique column by way of a third value.

use crate::change::{Change, Changes};
use crate::statement::Run;
use crate::table::Table;
use crate::transaction::{Transaction, WriteError};
use millrace::connector::Error;

pub struct Writer<'w> {
    pub transaction: &'w mut Transaction,
    pub table: &'w Table,
    pub all: &'w Changes<'w>,
    /// The buffer for the data of `COPY`.
    pub data: &'w mut Vec<u8>,
    /// The index of each rejected record with the reason.
    pub rejected: &'w mut Vec<(usize, String)>,
    pub topic: &'w str,
    /// The indexes of the records that are change events, in ascending order.
    pub events: &'w [usize],
    /// The record that waits for another partition, with the reason. No later one is written.
    pub waiting: Option<(usize, String)>,
}

impl<'w> Writer<'w> {
    /// Returns the record that waits, if there is one.
    pub fn write_all(mut self) -> Result<Option<(usize, String)>, Error> {
        self.write(&self.all.list)?;
        Ok(self.waiting)
    }

    /// The original table has accepted a change event. So the change that frees its unique value may be in a partition that is behind.
    fn may_wait(&mut self, record: usize) -> Result<bool, Error> {
        Ok(self.events.binary_search(&record).is_ok() && self.transaction.has_several_partitions(self.topic)?)
    }

    fn write(&mut self, mut changes: &'w [Change]) -> Result<(), Error> {
        while let Some(run) = Run::first(self.table, self.all, changes).filter(|_| self.waiting.is_none()) {
            // The changes of a record succeed or fail together, so a run must not end between them.
            let whole = record_start(changes, run.changes.len());
            let length = if whole > 0 { whole } else { first_record(changes) };
            let (head, rest) = changes.split_at(length);
            let single = head.first().filter(|_| first_record(head) == head.len()).map(|change| change.record);
            match (self.attempt(head), single) {
                (Ok(()), _) => {}
                (Err(WriteError::Failed(error)), _) => return Err(error),
                (Err(WriteError::Duplicate(reason)), Some(record)) if self.may_wait(record)? => {
                    self.waiting = Some((record, reason));
                }
                (Err(WriteError::Rejected(reason) | WriteError::Duplicate(reason)), Some(record)) => {
                    self.rejected.push((record, reason));
                }
                (Err(_), None) => {
                    let (first, second) = head.split_at(record_start(head, head.len() / 2).max(first_record(head)));
                    self.write(first)?;
                    self.write(second)?;
                }
            }
            changes = rest;
        }
        Ok(())
    }

    /// Applies one run, or the two runs of one record. Of these, only the second can have a `COPY`.
    fn attempt(&mut self, mut changes: &'w [Change]) -> Result<(), WriteError> {
        let mut statements = Vec::new();
        while let Some(run) = Run::first(self.table, self.all, changes) {
            statements.push(run.statements(self.data));
            changes = changes.split_at(run.changes.len()).1;
        }
        self.transaction.attempt(&statements.join("; "), Some(self.data.as_slice()).filter(|data| !data.is_empty()))
    }
}

/// Returns the number of changes of the first record.
fn first_record(changes: &[Change]) -> usize {
    changes.chunk_by(|first, second| first.record == second.record).next().map_or(0, <[Change]>::len)
}

/// Returns the index of the first change of the record that has the change at `index`, or the length if there is none.
fn record_start(changes: &[Change], index: usize) -> usize {
    changes.get(index).map_or(changes.len(), |found| changes.partition_point(|change| change.record < found.record))
}
