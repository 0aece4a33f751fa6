//! Reads the rows of a CSV file. [`text_lines::csv`] splits them into cells.

use crate::format::Next;
use crate::text::Text;
use text_lines::csv::{Cells, Malformed};

pub use text_lines::csv::{Cell, Dialect};

const TOO_MANY: &str = "has more than 16384 fields";
const AFTER_QUOTE: &str =
    "has text after a closing quote; write a quote within quotes twice, or set `csv.quote` to `none`";
const NEVER_CLOSED: &str = "has a quote that is never closed; correct the file, or set `csv.quote` to `none`";

/// The row that was parsed last.
#[derive(Default)]
pub struct Row {
    cells: Cells,
    /// The reason why the row is not valid.
    pub fault: Option<&'static str>,
    /// True if it begins with a byte order mark, as the header row of a further file does if files were joined.
    pub has_mark: bool,
    /// True if the parser has looked beyond the bytes that it has used.
    pub has_looked_ahead: bool,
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
            let unmarked = if start == 0 { text_lines::text_without_mark(&decoded) } else { &decoded };
            self.has_mark |= unmarked.len() < decoded.len();
            let fault = match self.cells.add_line(unmarked, dialect) {
                Ok(false) => return row,
                Ok(true) if used > length => {
                    let end = rest.get(length..used).unwrap_or_default();
                    self.cells.add_line_end(&text.string(end).unwrap_or_default());
                    start += used;
                    continue;
                }
                Ok(true) => NEVER_CLOSED,
                Err(Malformed::TooManyCells) => TOO_MANY,
                Err(Malformed::TextAfterQuote) => AFTER_QUOTE,
            };
            self.cells.clear();
            (self.fault, self.has_looked_ahead) = (Some(fault), start > 0);
            return first;
        }
    }

    /// Returns the number of cells. A malformed row has none.
    pub fn width(&self) -> usize {
        self.cells.width()
    }

    pub fn cells(&self) -> impl Iterator<Item = Cell<'_>> {
        self.cells.iter()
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
