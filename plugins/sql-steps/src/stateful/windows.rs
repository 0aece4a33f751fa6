//! The groups of windows that never close. Each row corrects their results, until the floor has passed their end.
//!
//! The head of such a group is `g END KEY`, so the entries that the present rows need are close together. The head and the
//! members are held with one time, and are thus freed together.

use super::{Context, entries};
use crate::Outcome;
use crate::rows::{self, RowChange, number_bytes, read_number};

/// Applies the changes of one group, whose head has this key.
pub type Update<'a> = dyn Fn(&[u8], &[RowChange], &mut Context) -> Outcome + 'a;

/// The rows of an operator whose keys have a window.
#[derive(Clone, Copy)]
pub struct WindowedRows {
    /// The number of key columns.
    pub keys: usize,
    /// The key column with the end of the window.
    pub end: usize,
    /// Whether the rows are the corrected results of an earlier step.
    pub retracts: bool,
}

impl WindowedRows {
    /// Calls `update` for each group of a record, and reports the record as late if one of them is behind the floor.
    ///
    /// A late record of a stream changes no window. Corrections still reach the windows above the floor, because later
    /// ones retract their rows.
    pub fn update(self, mut changes: Vec<RowChange>, context: &mut Context, update: &Update) -> Outcome {
        // The earliest window comes first, so a late record is found before it has changed anything.
        entries::sort_by_window(&mut changes, Some(self.end));
        for run in entries::runs(&changes, self.keys) {
            let key = &run[0].row[..self.keys];
            let end = rows::millis(&key[self.end])?;
            if context.hold_window(end) < context.floor() {
                context.note_row(false);
                if self.retracts {
                    continue;
                }
                return Ok(());
            }
            let mut prefix = [entries::GROUP; 9];
            prefix[1..].copy_from_slice(&number_bytes(end));
            let head = rows::key_bytes(&prefix, key[..self.end].iter().chain(&key[self.end + 1..]));
            update(&head, run, context)?;
        }
        // With the retractions first, the writer need not search for changes that undo each other.
        context.changes.sort_by_key(|change| change.is_insertion);
        Ok(())
    }
}

impl Context<'_> {
    /// Lets [`Self::put`] hold its entries for the window with this end. Returns their time.
    const fn hold_window(&mut self, end: i64) -> i64 {
        let time = end.saturating_add(self.step.grace);
        self.window_time = Some(time);
        time
    }

    /// Does the same for the group with this head, in a call without records.
    pub(super) fn hold_group(&mut self, head: &[u8]) -> Outcome {
        self.hold_window(read_number(&mut &head[1..])?);
        Ok(())
    }

    /// Stores an entry of the current group. It is freed with the window of that group, if there is one.
    pub(super) fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        match self.window_time {
            Some(time) => self.hold(key, value, time),
            None => self.state.put(key, value),
        }
    }
}

#[cfg(test)]
mod tests;
