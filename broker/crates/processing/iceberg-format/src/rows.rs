//! Rows in memory: an arena of cells and bytes, so that no value needs an allocation.
//!
//! A producer takes a [`Rows::mark`], reserves the cells of a row, sets them in any order, and then either pushes the
//! row or rolls back. [`Type`](crate::Type) says which cell holds which type.

use std::ops::Range;

/// A range of the cells or the bytes of an arena.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    start: u32,
    end: u32,
}

impl Span {
    /// The span of no cells or bytes. As a struct or a row, all of its fields are null.
    pub const EMPTY: Self = Self { start: 0, end: 0 };

    /// Creates it. The caller must keep an arena below 4 GiB.
    #[inline(always)]
    pub const fn new(start: usize, end: usize) -> Self {
        assert!(start <= end && end <= u32::MAX as usize, "a span is outside of any arena");
        Self { start: start as u32, end: end as u32 }
    }

    /// Returns the number of cells or bytes.
    #[inline(always)]
    pub const fn len(self) -> usize {
        (self.end - self.start) as usize
    }

    /// Returns true if it has no cells or bytes.
    #[inline(always)]
    pub const fn is_empty(self) -> bool {
        self.start == self.end
    }

    /// Returns its indexes.
    #[inline(always)]
    pub const fn range(self) -> Range<usize> {
        self.start as usize..self.end as usize
    }
}

/// A value. Its spans have a meaning only in the arena that made them.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
// With all values in the second word, a cell is moved in two registers.
#[repr(u64)]
pub enum Cell {
    /// Null, of any type.
    #[default]
    Null,
    /// A boolean.
    Boolean(bool),
    /// An int, a long, a date, a time or a timestamp.
    Integer(i64),
    /// A float or a double.
    Float(f64),
    /// A string, a UUID, a decimal or other bytes.
    Bytes(Span),
    /// The fields of a struct, the elements of a list, or the keys and values of a map in turn.
    Nested(Span),
}

const _: () = assert!(size_of::<Cell>() == 16);

/// A state of an arena, to which it can be rolled back.
#[derive(Clone, Copy, Debug, Default)]
pub struct Mark {
    cells: usize,
    bytes: usize,
    rows: usize,
}

/// A sequence of rows. A row is the [`Span`] of its columns.
#[derive(Clone, Debug, Default)]
pub struct Rows {
    cells: Vec<Cell>,
    bytes: Vec<u8>,
    roots: Vec<Span>,
}

#[expect(clippy::indexing_slicing, reason = "a span of another arena is a bug, which must not turn into wrong values")]
impl Rows {
    /// Makes room for the rows of records of about this size, so that the arena need not be copied as it grows.
    pub fn make_room(&mut self, bytes: usize) {
        self.cells.reserve(bytes / 8);
        self.bytes.reserve(bytes);
    }

    /// Returns the number of rows.
    #[inline]
    pub const fn len(&self) -> usize {
        self.roots.len()
    }

    /// Returns true if it has no rows.
    pub const fn is_empty(&self) -> bool {
        self.roots.is_empty()
    }

    /// Returns the bytes of memory in use.
    #[inline]
    pub const fn size(&self) -> usize {
        self.cells.len() * size_of::<Cell>() + self.bytes.len() + self.roots.len() * size_of::<Span>()
    }

    /// Returns the rows in their order.
    #[inline(always)]
    pub fn roots(&self) -> &[Span] {
        &self.roots
    }

    /// Returns the cells of a row or of a [`Cell::Nested`].
    #[inline(always)]
    pub fn cells(&self, span: Span) -> &[Cell] {
        &self.cells[span.range()]
    }

    /// Returns the bytes of a [`Cell::Bytes`].
    #[inline(always)]
    pub fn bytes(&self, span: Span) -> &[u8] {
        &self.bytes[span.range()]
    }

    /// Returns the unscaled number of a decimal, or `None` unless the span has 16 bytes.
    #[inline]
    pub fn decimal(&self, span: Span) -> Option<i128> {
        self.bytes(span).try_into().ok().map(i128::from_be_bytes)
    }

    /// Returns a field of a row or a struct. A field beyond its end is null.
    #[inline(always)]
    pub fn get(&self, parent: Span, position: usize) -> Cell {
        if position < parent.len() { self.cells[parent.start as usize + position] } else { Cell::Null }
    }

    /// Returns the value at a [`Schema::path`](crate::Schema::path). It is null if a struct around it is null.
    #[inline]
    pub fn at(&self, row: Span, path: &[usize]) -> Cell {
        let mut cell = Cell::Nested(row);
        for &position in path {
            let Cell::Nested(parent) = cell else { return Cell::Null };
            cell = self.get(parent, position);
        }
        cell
    }

    /// Adds null cells for a row or a nested value.
    #[inline]
    pub fn reserve(&mut self, count: usize) -> Span {
        let span = Span::new(self.cells.len(), self.cells.len() + count);
        self.cells.resize(span.range().end, Cell::Null);
        span
    }

    /// Sets one of the reserved cells. The position must be within the span.
    #[inline(always)]
    pub fn set(&mut self, parent: Span, position: usize, cell: Cell) {
        self.cells[parent.range()][position] = cell;
    }

    /// Adds cells that the caller has gathered, such as the elements of a list whose length was not known.
    #[inline]
    pub fn add_cells(&mut self, cells: &[Cell]) -> Span {
        let start = self.cells.len();
        self.cells.extend_from_slice(cells);
        Span::new(start, self.cells.len())
    }

    /// Adds bytes, and returns their cell.
    #[inline(always)]
    pub fn add_bytes(&mut self, bytes: &[u8]) -> Cell {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(bytes);
        Cell::Bytes(Span::new(start, self.bytes.len()))
    }

    /// Adds the bytes that a function appends, and returns their cell with the result of the function.
    #[inline]
    pub fn add_bytes_with<T>(&mut self, append: impl FnOnce(&mut Vec<u8>) -> T) -> (Cell, T) {
        let start = self.bytes.len();
        let result = append(&mut self.bytes);
        (Cell::Bytes(Span::new(start, self.bytes.len())), result)
    }

    /// Adds the unscaled number of a decimal, and returns its cell.
    #[inline]
    pub fn add_decimal(&mut self, unscaled: i128) -> Cell {
        self.add_bytes(&unscaled.to_be_bytes())
    }

    /// Makes cells the next row.
    #[inline]
    pub fn push(&mut self, row: Span) {
        self.roots.push(row);
    }

    /// Returns the present state.
    #[inline]
    pub const fn mark(&self) -> Mark {
        Mark { cells: self.cells.len(), bytes: self.bytes.len(), rows: self.roots.len() }
    }

    /// Removes the rows, cells and bytes that were added since a mark.
    pub fn roll_back(&mut self, mark: Mark) {
        self.cells.truncate(mark.cells);
        self.bytes.truncate(mark.bytes);
        self.roots.truncate(mark.rows);
    }

    /// Removes everything, and keeps the memory.
    pub fn clear(&mut self) {
        self.roll_back(Mark::default());
    }

    /// Copies a value of another arena, and returns its cell in this one. Within one arena, a cell can be used twice.
    #[inline]
    pub fn copy_value(&mut self, from: &Self, cell: Cell) -> Cell {
        match cell {
            Cell::Bytes(span) => self.add_bytes(from.bytes(span)),
            Cell::Nested(span) => Cell::Nested(self.copy_cells(from, span)),
            plain => plain,
        }
    }

    /// Copies a row or the parts of a nested value of another arena. It does not push a row.
    pub fn copy_cells(&mut self, from: &Self, span: Span) -> Span {
        let copy = self.add_cells(from.cells(span));
        for index in copy.range() {
            self.cells[index] = self.copy_value(from, self.cells[index]);
        }
        copy
    }

    /// Copies a row of another arena, and pushes it.
    pub fn copy_row(&mut self, from: &Self, row: Span) -> Span {
        let copy = self.copy_cells(from, row);
        self.push(copy);
        copy
    }
}
