//! Rows with what each of them does to a table.

use crate::{Cell, Mark, Rows, Span};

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

/// What a change needs of an earlier row, because its source leaves out unchanged large values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lookup {
    /// The index of the change.
    pub index: usize,
    /// The number that the deletion and the upsert for a changed key share. The upsert keeps values of the deleted row.
    pub key_change: Option<i64>,
    /// The positions of the null columns that must not replace a [large](Self::is_large) value.
    pub doubtful_nulls: Vec<usize>,
}

impl Lookup {
    /// PostgreSQL stores the largest values of a row apart if that has about 2,000 bytes. This limit leaves a margin.
    pub const LARGE_ROW: usize = 1500;

    /// Returns true if a value can be the largest of a large row with so many columns.
    pub fn is_large(rows: &Rows, value: Cell, columns: usize) -> bool {
        stored_size(rows, value) * columns > Self::LARGE_ROW
    }

    /// Returns true if PostgreSQL may store a value apart: its row is still large if no other value is larger.
    pub fn is_large_in(rows: &Rows, value: Cell, row: Span) -> bool {
        let own = stored_size(rows, value);
        own * row.len() > Self::LARGE_ROW
            && rows.cells(row).iter().map(|it| stored_size(rows, *it).min(own)).sum::<usize>() > Self::LARGE_ROW
    }
}

/// Returns about the bytes that a value takes in PostgreSQL.
fn stored_size(rows: &Rows, value: Cell) -> usize {
    match value {
        Cell::Null => 0,
        Cell::Bytes(span) => 4 + span.len(),
        Cell::Nested(span) => rows.cells(span).iter().fold(24, |sum, part| sum + stored_size(rows, *part)),
        _ => 8,
    }
}

/// A sequence of changes of one table.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    /// The arena. A row is built in it, and then pushed with [`Changes::push`].
    pub rows: Rows,
    /// The operation of each row.
    pub operations: Vec<Operation>,
    /// The lookups that some of the changes need, in their order.
    pub lookups: Vec<Lookup>,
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
        self.lookups.truncate(self.lookups.partition_point(|it| it.index < self.rows.len()));
    }

    /// Removes everything, and keeps the memory.
    pub fn clear(&mut self) {
        self.roll_back(Mark::default());
    }
}
