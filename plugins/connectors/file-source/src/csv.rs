//! Splits a row of CSV (RFC 4180) into cells.
//!
//! Spaces may surround a quoted cell, and a quote within a cell that does not begin with one is a letter. Any other use of quotes
//! makes the row malformed, because its cells would be a guess.

use crate::format::Next;
use crate::text::Text;
use std::ops::Range;

/// The most cells of a row. Spreadsheets have no more columns.
const MOST_CELLS: usize = 16_384;
const TOO_MANY: &str = "has more than 16384 fields";
const AFTER_QUOTE: &str =
    "has text after a closing quote; write a quote within quotes twice, or set `csv.quote` to `none`";
const NEVER_CLOSED: &str = "has a quote that is never closed; correct the file, or set `csv.quote` to `none`";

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

/// The row that was parsed last.
#[derive(Default)]
pub struct Row {
    /// The lines of the row. One copy of each is faster than one for each cell.
    lines: String,
    /// The cells that have a quote or a line break.
    joined: String,
    cells: Vec<(Spelling, Range<usize>)>,
    /// The beginning in `joined` of a cell whose quote is open.
    open: Option<usize>,
    /// The reason why the row is not valid.
    pub fault: Option<&'static str>,
    /// True if it begins with a byte order mark, as the header row of a further file does if files were joined.
    pub has_mark: bool,
    /// True if the parser has looked beyond the bytes that it has used.
    pub has_looked_ahead: bool,
}

/// Returns the position of the first byte from a position on that is wanted, or else the length. Cells are too short for a search by words.
#[inline]
fn find(line: &str, from: usize, is_wanted: impl Fn(u8) -> bool) -> usize {
    let rest = line.as_bytes().get(from..).unwrap_or_default();
    rest.iter().position(|byte| is_wanted(*byte)).map_or(line.len(), |at| from + at)
}

impl Row {
    /// Parses the first row. Of a malformed row only the first line is used, because the usual cause is a stray quote.
    pub fn parse<'a>(
        &mut self,
        text: &Text,
        dialect: Dialect,
        bytes: &'a [u8],
        is_last: bool,
        most: usize,
    ) -> Next<'a> {
        self.lines.clear();
        self.joined.clear();
        self.open = None;
        self.cells.clear();
        (self.fault, self.has_mark, self.has_looked_ahead) = (None, false, false);
        let (mut start, mut lines, mut first) = (0, 0, None);
        loop {
            let rest = bytes.split_at(start).1;
            let (length, used) = text.csv_line(rest).unwrap_or((rest.len(), rest.len()));
            if start + length > most {
                return Next::TooLong;
            } else if length == used && !is_last {
                return Next::Incomplete;
            }
            lines += u64::from(used > length);
            let row = Next::Complete { bytes: bytes.split_at(start + length).0, used: start + used, lines };
            let (first, line) = (*first.get_or_insert(row), rest.split_at(length).0);
            let decoded = text.string(line).unwrap_or_else(|reason| {
                self.fault = Some(reason);
                String::from_utf8_lossy(line)
            });
            self.has_mark |= start == 0 && decoded.starts_with('\u{feff}');
            let decoded = if start == 0 { decoded.trim_start_matches('\u{feff}') } else { &decoded };
            let fault = match self.add_line(decoded, dialect) {
                Ok(false) => return row,
                Ok(true) if used > length => {
                    let end = rest.get(length..used).unwrap_or_default();
                    self.joined.push_str(&text.string(end).unwrap_or_default());
                    start += used;
                    continue;
                }
                Ok(true) => NEVER_CLOSED,
                Err(fault) => fault,
            };
            self.cells.clear();
            (self.fault, self.has_looked_ahead) = (Some(fault), start > 0);
            return first;
        }
    }

    /// Adds the cells of a line. Returns true if it ends within quotes.
    fn add_line(&mut self, line: &str, Dialect { separator, quote }: Dialect) -> Result<bool, &'static str> {
        let (base, mut at) = (self.lines.len(), 0);
        self.lines.push_str(line);
        let byte = |at: usize| line.as_bytes().get(at).copied();
        let after_spaces = |from| find(line, from, |next| next != b' ' || next == separator);
        while self.cells.len() < MOST_CELLS {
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
                Some(_) => return Err(AFTER_QUOTE),
            }
        }
        Err(TOO_MANY)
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

    /// Returns the number of cells. A malformed row has none.
    pub fn width(&self) -> usize {
        self.cells.len()
    }

    pub fn cells(&self) -> impl Iterator<Item = Cell<'_>> {
        self.cells.iter().map(|(spelling, range)| {
            let text = if *spelling == Spelling::Joined { &self.joined } else { &self.lines };
            Cell { text: text.get(range.clone()).unwrap_or_default(), is_quoted: *spelling != Spelling::Plain }
        })
    }

    /// Returns true if a character is in a cell without quotes.
    pub fn has_bare(&self, character: u8) -> bool {
        self.cells().any(|cell| !cell.is_quoted && cell.text.as_bytes().contains(&character))
    }

    /// Returns true for a blank line, and for the bare separators that a spreadsheet writes for an empty row.
    pub fn is_blank(&self) -> bool {
        self.fault.is_none() && self.cells().all(|cell| !cell.is_quoted && cell.text.trim_start().is_empty())
    }

    /// Returns true if a space follows each separator that is not before a quote or an empty cell, and there is such a one.
    pub fn is_padded(&self) -> bool {
        let mut plain = self.cells().skip(1).filter(|cell| !cell.is_quoted && !cell.text.is_empty()).peekable();
        plain.peek().is_some() && plain.all(|cell| cell.text.starts_with(char::is_whitespace))
    }
}
