//! The first rows of a CSV file as one separator splits them, and which of them looks like the header.

use crate::csv::{Dialect, Row};
use crate::format::Next;
use crate::table::name;
use crate::text::Text;

const MOST_ROWS: usize = 40;
/// The most rows above a header.
const MOST_TITLES: usize = 20;
const TOO_LONG: &str = "is longer than `max.line.bytes`; correct the file, or raise the limit";

/// Bytes at the beginning of a file.
#[derive(Clone, Copy)]
pub struct Head<'a> {
    pub text: Text,
    pub bytes: &'a [u8],
    /// The position of the first, and the number of lines before it.
    pub start: (u64, u64),
    /// True if no more bytes will follow.
    pub is_last: bool,
}

impl Head<'_> {
    pub fn skip(&mut self, bytes: usize, lines: u64) {
        self.bytes = self.bytes.split_at(bytes).1;
        self.start = (self.start.0 + bytes as u64, self.start.1 + lines);
    }

    /// Returns false if there is no complete line.
    pub fn skip_line(&mut self) -> bool {
        self.text.csv_line(self.bytes).map(|(_, used)| self.skip(used, 1)).is_some()
    }
}

/// A row that is not blank.
pub struct Sampled {
    pub row: Row,
    pub line: u64,
    /// The position after it, and the number of lines before that.
    pub end: (u64, u64),
    follows_blank: bool,
    /// The number of cells with a text, and the number of the last one.
    filled: usize,
    extent: usize,
    /// True if a cell is a number, a date or a mail address.
    has_data: bool,
}

/// Returns true for digits with the signs of numbers, dates and times. A year alone is a common name of a column.
pub fn is_numeric(text: &str) -> bool {
    let is_year = text.len() == 4 && text.parse().is_ok_and(|year: u16| (1800..2200).contains(&year));
    text.trim_start_matches(['-', '+']).starts_with(|next: char| next.is_ascii_digit())
        && text.bytes().all(|byte| byte.is_ascii_digit() || b".,-+:/ TZE".contains(&byte))
        && !is_year
}

pub fn is_address(text: &str) -> bool {
    !text.contains(' ') && text.split_once('@').is_some_and(|(user, host)| !user.is_empty() && host.contains('.'))
}

impl Sampled {
    fn new(row: Row, line: u64, end: (u64, u64), follows_blank: bool) -> Self {
        let names = || row.cells().map(name);
        let filled = names().filter(|name| !name.is_empty()).count();
        let extent = (1..).zip(names()).filter(|(_, name)| !name.is_empty()).last().map_or(0, |(number, _)| number);
        let has_data = names().any(|name| is_numeric(name) || is_address(name));
        Self { row, line, end, follows_blank, filled, extent, has_data }
    }

    /// Returns true if it has a word for each of several columns, and no value.
    pub fn has_only_names(&self) -> bool {
        self.filled > 1 && self.named() == self.extent && !self.has_data
    }

    /// Returns true if a row has the right number of cells for this header.
    fn fits(&self, other: &Self) -> bool {
        (self.extent.max(1)..=self.row.width()).contains(&other.row.width())
    }

    fn is_comment(&self) -> bool {
        self.row.cells().next().is_some_and(|cell| cell.text.starts_with('#') || cell.text.starts_with("//"))
    }

    /// Returns true if the separators in this row seem to be punctuation, unlike those in a header below it.
    fn is_prose(&self, header: &Self) -> bool {
        // Some programs put a # before the first name of a header.
        let is_marked_header =
            header.fits(self) && self.row.cells().next().is_some_and(|cell| !cell.text.contains(' '));
        (self.is_comment() && !is_marked_header) || (self.row.is_padded() && !header.row.is_padded())
    }

    /// Returns the number of columns that this row would have as a header. The first one often has no name.
    fn named(&self) -> usize {
        if self.filled + 1 == self.extent && self.row.cells().next().is_some_and(|cell| name(cell).is_empty()) {
            self.extent
        } else {
            self.filled
        }
    }
}

pub struct Sample {
    pub dialect: Dialect,
    pub rows: Vec<Sampled>,
    /// True if bytes are left that are not in `rows`.
    pub has_rest: bool,
}

impl Sample {
    pub fn new(mut head: Head<'_>, dialect: Dialect, most_bytes: usize) -> Self {
        let (mut rows, mut follows_blank) = (Vec::new(), false);
        while rows.len() < MOST_ROWS && !head.bytes.is_empty() {
            let (mut row, line) = (Row::default(), head.start.1 + 1);
            match row.parse(&head.text, dialect, head.bytes, head.is_last, most_bytes) {
                Next::Complete { used, lines, .. } => head.skip(used, lines),
                Next::Incomplete => break,
                Next::TooLong => {
                    row = Row::default();
                    row.fault = Some(TOO_LONG);
                    if !head.skip_line() {
                        head.skip(head.bytes.len(), 0);
                    }
                }
            }
            if row.is_blank() {
                follows_blank = true;
            } else {
                rows.push(Sampled::new(row, line, head.start, std::mem::take(&mut follows_blank)));
            }
        }
        Self { dialect, rows, has_rest: !head.bytes.is_empty() }
    }

    /// Returns the rows above a row, the row, and those below it.
    pub fn around(&self, index: usize) -> Option<(&[Sampled], &Sampled, &[Sampled])> {
        Some((self.rows.get(..index)?, self.rows.get(index)?, self.rows.get(index + 1..)?))
    }

    /// Returns the index of the row that looks most like the header.
    pub fn header(&self) -> usize {
        (1..=MOST_TITLES).rfind(|&index| self.could_be_header(index)).unwrap_or(0)
    }

    /// Returns true if a row has more names than those above it, and most of those below fit it.
    fn could_be_header(&self, index: usize) -> bool {
        let Some((above, header, below)) = self.around(index) else { return false };
        let has_data = below.iter().any(|row| row.has_data);
        let is_less =
            |row: &Sampled| row.named() < header.filled || (row.is_prose(header) && (has_data || !header.fits(row)));
        let is_followed = match below.len() {
            0 => header.follows_blank || matches!(above, [title] if title.filled <= 1),
            rows => 2 * below.iter().filter(|row| header.fits(row)).count() >= rows,
        };
        header.filled > 1 && !header.has_data && is_followed && above.iter().all(is_less)
    }

    /// Returns true if the rows above a header are certainly no part of the table.
    pub fn has_only_titles_above(&self, index: usize, is_guess: bool) -> bool {
        let Some((above, header, below)) = self.around(index) else { return true };
        let is_title = |row: &Sampled| row.filled <= 1 || (row.is_prose(header) && !header.fits(row));
        let is_set_off = header.follows_blank || above.iter().all(Sampled::is_comment);
        // With commas, the same rows may be a table of one column whose values have this separator.
        let may_be_values = is_guess && self.dialect.separator != b',' && !above.iter().all(|row| header.fits(row));
        above.iter().all(is_title) && (is_set_off || (!may_be_values && below.iter().any(|row| row.has_data)))
    }

    /// Returns how many rows fit a header, and how many do so right below it. The separator of the file has the most.
    pub fn score(&self, index: usize) -> Option<(usize, usize)> {
        let (_, header, below) = self.around(index).filter(|(_, header, _)| header.row.width() > 1)?;
        let fits = |row: &&Sampled| header.fits(row);
        Some((below.iter().filter(fits).count(), below.iter().take_while(fits).count()))
    }
}
