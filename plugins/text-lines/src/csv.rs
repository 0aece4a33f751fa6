//! Splits a row of CSV (RFC 4180) into cells.
//!
//! Spaces may surround a quoted cell, and a quote within a cell that does not begin with one is a letter. Any other use of quotes
//! makes the row malformed, because its cells would be a guess.

use std::ops::Range;

/// The maximum number of cells in a row. Spreadsheets have no more columns.
pub const MAX_CELLS: usize = 16_384;

/// The reason why a row has no cells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Malformed {
    /// The row has more than [`MAX_CELLS`].
    TooManyCells,
    /// Something else than a separator follows a closing quote.
    TextAfterQuote,
}

#[derive(Clone, Copy)]
pub struct Dialect {
    /// An ASCII character, like the quote.
    pub separator: u8,
    pub quote: Option<u8>,
}

#[derive(Clone, Copy)]
pub struct Cell<'a> {
    pub text: &'a str,
    pub is_quoted: bool,
}

/// How a cell is written, and so where its text is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Spelling {
    Plain,
    Quoted,
    Joined,
}

/// The cells of one row.
#[derive(Default)]
pub struct Cells {
    /// The lines of the row. One copy of each is faster than one for each cell.
    lines: String,
    /// The cells that have a quote or a line break.
    joined: String,
    cells: Vec<(Spelling, Range<usize>)>,
    /// The beginning in `joined` of a cell whose quote is open.
    open: Option<usize>,
}

/// Returns the position of the first byte from a position on that is wanted, or else the length. Cells are too short for a search by words.
#[inline]
fn find(line: &str, from: usize, is_wanted: impl Fn(u8) -> bool) -> usize {
    let rest = line.as_bytes().get(from..).unwrap_or_default();
    rest.iter().position(|byte| is_wanted(*byte)).map_or(line.len(), |at| from + at)
}

impl Cells {
    /// Begins the next row.
    #[inline]
    pub fn clear(&mut self) {
        self.lines.clear();
        self.joined.clear();
        self.cells.clear();
        self.open = None;
    }

    /// Adds the end of a line that has ended within quotes.
    pub fn add_line_end(&mut self, end: &str) {
        self.joined.push_str(end);
    }

    /// Adds the cells of a line. Returns true if it ends within quotes.
    pub fn add_line(&mut self, line: &str, Dialect { separator, quote }: Dialect) -> Result<bool, Malformed> {
        let (base, mut at) = (self.lines.len(), 0);
        self.lines.push_str(line);
        let byte = |at: usize| line.as_bytes().get(at).copied();
        let after_spaces = |from| find(line, from, |next| next != b' ' || next == separator);
        while self.cells.len() < MAX_CELLS {
            let first = after_spaces(at);
            let end = match quote.filter(|_| self.open.is_some() || byte(first) == quote) {
                None => {
                    let end = find(line, at, |next| next == separator);
                    self.cells.push((Spelling::Plain, base + at..base + end));
                    end
                }
                Some(quote) => match self.add_quoted(line, if self.open.is_some() { at } else { first + 1 }, quote) {
                    Some(closing) => after_spaces(closing + 1),
                    None => return Ok(true),
                },
            };
            match byte(end) {
                None => return Ok(false),
                Some(next) if next == separator => at = end + 1,
                Some(_) => return Err(Malformed::TextAfterQuote),
            }
        }
        Err(Malformed::TooManyCells)
    }

    /// Adds a quoted cell whose text begins or continues at a position of the last line. Returns the position of its closing quote.
    fn add_quoted(&mut self, line: &str, mut at: usize, quote: u8) -> Option<usize> {
        let base = self.lines.len() - line.len();
        loop {
            let end = find(line, at, |next| next == quote);
            let is_closed = end < line.len() && line.as_bytes().get(end + 1) != Some(&quote);
            if is_closed && self.open.is_none() {
                self.cells.push((Spelling::Quoted, base + at..base + end));
                return Some(end);
            }
            let start = *self.open.get_or_insert(self.joined.len());
            self.joined.push_str(line.get(at..end)?);
            if is_closed {
                self.cells.push((Spelling::Joined, start..self.joined.len()));
                self.open = None;
                return Some(end);
            } else if end == line.len() {
                return None;
            }
            self.joined.push(quote.into());
            at = end + 2;
        }
    }

    /// Returns the number of cells.
    #[inline]
    pub fn width(&self) -> usize {
        self.cells.len()
    }

    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = Cell<'_>> {
        self.cells.iter().map(|(spelling, range)| {
            let text = if *spelling == Spelling::Joined { &self.joined } else { &self.lines };
            Cell { text: text.get(range.clone()).unwrap_or_default(), is_quoted: *spelling != Spelling::Plain }
        })
    }
}
