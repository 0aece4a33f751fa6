//! Splits a row of CSV (RFC 4180) into cells.
//!
//! Spaces may surround a quoted cell, and a quote within a cell that does not begin with one is a letter. Any other use of quotes
//! makes the row malformed, because its cells would be a guess.

use crate::format::Next;
use crate::text::Text;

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

/// The row that was parsed last.
#[derive(Default)]
pub struct Row {
    text: String,
    /// For each cell its end in `text`, and whether it is quoted.
    ends: Vec<(usize, bool)>,
    /// The reason why the row is not valid.
    pub fault: Option<&'static str>,
    /// True if it begins with a byte order mark, as the header row of a further file does if files were joined.
    pub has_mark: bool,
    /// True if the parser has looked beyond the bytes that it has used.
    pub has_looked_ahead: bool,
}

/// Splits a text at an ASCII character. Cells are too short for a search by words to pay.
#[inline]
fn split(text: &str, character: u8) -> Option<(&str, &str)> {
    let at = text.bytes().position(|byte| byte == character)?;
    text.get(..at).zip(text.get(at + 1..))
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
        self.text.clear();
        self.ends.clear();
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
            let fault = match self.add_line(decoded, dialect, start > 0) {
                Ok(false) => return row,
                Ok(true) if used > length => {
                    let end = rest.get(length..used).unwrap_or_default();
                    self.text.push_str(&text.string(end).unwrap_or_default());
                    start += used;
                    continue;
                }
                Ok(true) => NEVER_CLOSED,
                Err(fault) => fault,
            };
            self.ends.clear();
            (self.fault, self.has_looked_ahead) = (Some(fault), start > 0);
            return first;
        }
    }

    /// Adds the cells of a line. Returns true if it ends within quotes.
    fn add_line(&mut self, mut rest: &str, dialect: Dialect, mut is_in_quotes: bool) -> Result<bool, &'static str> {
        let (separator, quote) = (char::from(dialect.separator), dialect.quote.map(char::from));
        let is_padding = |next: char| next == ' ' && separator != ' ';
        loop {
            if self.ends.len() >= MOST_CELLS {
                return Err(TOO_MANY);
            }
            let opened = || rest.trim_start_matches(is_padding).strip_prefix(quote?);
            let quoted = if std::mem::take(&mut is_in_quotes) { Some(rest) } else { opened() };
            let (Some(mut quoted), Some(quote)) = (quoted, quote) else {
                let next = split(rest, dialect.separator);
                self.text.push_str(next.map_or(rest, |(cell, _)| cell));
                self.ends.push((self.text.len(), false));
                let Some((_, after)) = next else { return Ok(false) };
                rest = after;
                continue;
            };
            let after = loop {
                let Some((part, after)) = split(quoted, quote as u8) else {
                    self.text.push_str(quoted);
                    return Ok(true);
                };
                self.text.push_str(part);
                let Some(more) = after.strip_prefix(quote) else { break after.trim_start_matches(is_padding) };
                self.text.push(quote);
                quoted = more;
            };
            self.ends.push((self.text.len(), true));
            if after.is_empty() {
                return Ok(false);
            }
            rest = after.strip_prefix(separator).ok_or(AFTER_QUOTE)?;
        }
    }

    /// Returns the number of cells. A malformed row has none.
    pub fn width(&self) -> usize {
        self.ends.len()
    }

    pub fn cells(&self) -> impl Iterator<Item = Cell<'_>> {
        self.ends.iter().scan(0, |start, &(end, is_quoted)| {
            Some(Cell { text: self.text.get(std::mem::replace(start, end)..end)?, is_quoted })
        })
    }

    /// Returns true for a blank line, and for the bare separators that a spreadsheet writes for an empty row.
    pub fn is_blank(&self) -> bool {
        self.fault.is_none() && self.text.trim_start().is_empty() && self.cells().all(|cell| !cell.is_quoted)
    }

    /// Returns true if a space follows each separator that is not before a quote or an empty cell, and there is such a one.
    pub fn is_padded(&self) -> bool {
        let mut plain = self.cells().skip(1).filter(|cell| !cell.is_quoted && !cell.text.is_empty()).peekable();
        plain.peek().is_some() && plain.all(|cell| cell.text.starts_with(char::is_whitespace))
    }
}
