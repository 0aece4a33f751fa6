//! Turns the rows of a CSV file into JSON objects.

use crate::csv::{Cell, Dialect, Row};
use crate::header::SEPARATORS;
use crate::joined::Names;
use std::collections::BTreeSet;
use text_lines::spreadsheet::unescape;

/// The labels that spreadsheets give a row of totals.
const TOTALS: [&str; 6] = ["Total", "Totals", "Grand Total", "Sum", "Summe", "Gesamt"];

/// Returns the name in a cell of a header row, without the blank and invisible characters around it.
pub fn name(cell: Cell<'_>) -> &str {
    cell.text.trim_matches(|next: char| next.is_whitespace() || matches!(next, '\u{feff}' | '\u{200b}'))
}

pub struct Table {
    pub dialect: Dialect,
    /// The number of the line with the header row, if the file has one.
    pub header_line: Option<u64>,
    /// The position of the first row, and the number of lines before it.
    pub start: (u64, u64),
    /// True if the spaces around cells are padding.
    pub trims: bool,
    /// True if texts have the apostrophes of `file-sink`.
    pub unescapes: bool,
    /// True if that is concluded from the header row. Other programs write the same beginning.
    pub guesses_escapes: bool,
    /// True if the table has one column only because its first rows have no separator. They may have been titles.
    pub lacks_separator: bool,
    pub columns: Vec<Column>,
    /// The names of the header row, and those of `csv.columns`.
    pub headers: Vec<Names>,
    /// True if another header row stops the task.
    pub checks_headers: bool,
}

pub struct Column {
    has_name: bool,
    /// The name of the field as JSON text, followed by a colon.
    key: String,
}

/// Returns the columns with these names. A name that occurs again gets the number of its column.
pub fn columns<'a>(names: impl Iterator<Item = &'a str>, unescapes: bool) -> Vec<Column> {
    let mut seen = BTreeSet::new();
    let column = |(number, name): (usize, &str)| {
        let mut field = if unescapes { unescape(name) } else { name }.to_owned();
        while !seen.insert(field.clone()) {
            field = format!("{field}_{number}");
        }
        Column { has_name: !name.is_empty(), key: format!("{}:", serde_json::Value::from(field)) }
    };
    (1..).zip(names).map(column).collect()
}

/// Returns true if a row begins like one of totals.
pub fn is_total(row: &Row) -> bool {
    let label = row.cells().next().map_or("", |cell| cell.text.trim_end_matches(':'));
    TOTALS.iter().any(|total| label.eq_ignore_ascii_case(total))
}

impl Table {
    /// Returns true if a row is blank, or the header row again, as in files that were joined.
    pub fn skips(&self, row: &Row) -> bool {
        // `file-sink` writes a mark with each header, so a row without one is a record.
        let could_repeat = row.has_mark || (row.width() > 1 && !self.unescapes);
        row.is_blank() || (could_repeat && self.is_header(row))
    }

    /// Returns true if a row looks like the header of a table with other columns.
    pub fn ends_at(&self, row: &Row) -> bool {
        // A file that has a header row begins with it, or with its title.
        let begins_file = row.has_mark && self.header_line.is_some();
        let is_similar = |names: &Names| {
            names.are_mostly_in(row, 0)
                // The last row of a file may have had no line end.
                || names.are_mostly_in(row, self.columns.len())
                || (begins_file && names.could_be_names(row.cells()))
        };
        self.checks_headers && self.headers.iter().any(is_similar) && !row.is_blank() && !self.is_header(row)
    }

    fn is_header(&self, row: &Row) -> bool {
        self.headers.iter().any(|names| names.are_in(row))
    }

    /// Replaces `out` with a row as an object of strings. Fails with the reason if the row is not valid.
    pub fn write(&self, row: &Row, out: &mut Vec<u8>) -> Result<(), String> {
        row.fault.map_or(Ok(()), Err)?;
        if self.columns.get(row.width()..).is_none_or(|missing| missing.iter().any(|column| column.has_name)) {
            return Err(format!("has {} fields, but the table has {} columns", row.width(), self.columns.len()));
        }
        if self.lacks_separator && SEPARATORS.iter().any(|separator| row.has_bare(*separator)) {
            return Err(
                "has a separator, but the header row has none; set `csv.separator` or `csv.header.line`".to_owned()
            );
        }
        out.clear();
        out.push(b'{');
        for (column, cell) in self.columns.iter().zip(row.cells()) {
            let text = match cell.is_quoted {
                true if self.unescapes => unescape(cell.text),
                false if self.trims => cell.text.trim(),
                _ => cell.text,
            };
            // Spreadsheets write empty columns beside a table.
            if !column.has_name && text.is_empty() {
                continue;
            } else if out.len() > 1 {
                out.push(b',');
            }
            out.extend_from_slice(column.key.as_bytes());
            serde_json::to_writer(&mut *out, text).map_err(|error| error.to_string())?;
        }
        out.push(b'}');
        Ok(())
    }
}
