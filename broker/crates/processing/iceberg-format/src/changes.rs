//! Rows with what each of them does to a table.

use crate::{Mark, Rows, Span};

/// What a row does to a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Adds the row.
    Append,
    /// Adds the row, and deletes the earlier row with its key.
    Upsert {
        /// The positions of the columns that keep the value of the earlier row. Their cells are reserved and null.
        kept: Vec<usize>,
        /// If there is no earlier row, a provisional upsert with kept columns is skipped. Another one is an error.
        is_provisional: bool,
    },
    /// Deletes the row with this key. Only the key columns are set.
    Delete,
    /// Deletes all rows. Its own row is [`Span::EMPTY`].
    Truncate,
}

/// A sequence of changes of one table.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    /// The arena. A row is built in it, and then pushed with [`Changes::push`].
    pub rows: Rows,
    /// The operation of each row.
    pub operations: Vec<Operation>,
}

impl Changes {
    /// Returns the number of changes.
    pub const fn len(&self) -> usize {
        self.operations.len()
    }

    /// Returns true if it has no changes.
    pub const fn is_empty(&self) -> bool {
        self.operations.is_empty()
    }

    /// Returns about the bytes of memory in use.
    pub const fn size(&self) -> usize {
        self.rows.size() + self.operations.len() * size_of::<Operation>()
    }

    /// Adds a change, whose row is in [`Self::rows`].
    #[inline]
    pub fn push(&mut self, operation: Operation, row: Span) {
        self.rows.push(row);
        self.operations.push(operation);
    }

    /// Returns the changes in their order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&Operation, Span)> + ExactSizeIterator {
        self.operations.iter().zip(self.rows.roots().iter().copied())
    }

    /// Removes what was added since a mark of [`Self::rows`].
    pub fn roll_back(&mut self, mark: Mark) {
        self.rows.roll_back(mark);
        self.operations.truncate(self.rows.len());
    }

    /// Removes everything, and keeps the memory.
    pub fn clear(&mut self) {
        self.roll_back(Mark::default());
    }
}
