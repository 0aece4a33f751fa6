//! Turns JSON objects into rows of CSV (RFC 4180) in which a text stays a text in a spreadsheet.
//!
//! `file-source` recognizes these files by their beginning: a byte order mark, and a header row in which each name is quoted.

use json_scan::{Json, Kind, Scanner, ValueError};
use millrace::Record;
use std::collections::BTreeMap;
use std::io::{self, BufRead};
use text_lines::MARK;
use text_lines::spreadsheet::{needs_escape, unescape};

/// Spreadsheets have no more columns, and keep no more digits of a number.
const MOST_COLUMNS: usize = 16_384;
const MOST_DIGITS: usize = 15;
/// The most bytes of a header row.
pub const LONGEST_HEADER: usize = 1 << 20;

/// The columns of files, and the row that was made last.
#[derive(Clone)]
pub struct Table {
    separator: u8,
    escapes: bool,
    names: Vec<String>,
    indexes: BTreeMap<Vec<u8>, usize>,
    /// True if the config has the names, so that other fields are left out.
    is_selection: bool,
    row: Vec<u8>,
}

/// Returns the fields of a record.
fn fields(value: &[u8]) -> Result<Vec<(json_scan::Name<'_>, Json<'_>)>, ValueError> {
    let (mut scanner, mut fields) = (Scanner::new(value)?, Vec::new());
    if scanner.kind()? != Kind::Object {
        return Err(ValueError::Invalid("the value is no JSON object".to_owned()));
    }
    scanner.enter()?;
    while let Some(name) = scanner.next_field()? {
        fields.push((name, scanner.value()?));
    }
    scanner.end().map(|()| fields)
}

impl Table {
    /// Without names, the records decide the columns.
    pub fn new(separator: u8, escapes: bool, names: &[String]) -> Self {
        let is_selection = !names.is_empty();
        let mut table =
            Self { separator, escapes, names: Vec::new(), indexes: BTreeMap::new(), is_selection, row: Vec::new() };
        names.iter().for_each(|name| table.add_column(name));
        table
    }

    fn add_column(&mut self, name: &str) {
        self.indexes.insert(name.into(), self.names.len());
        self.names.push(name.to_owned());
    }

    /// Makes the row for a record. Returns true if it has added columns, which needs `may_grow`. Fails with the reason for a rejection.
    pub fn make_row(&mut self, record: Record<'_>, may_grow: bool) -> Result<bool, String> {
        let value = record.value().ok_or("a tombstone has no fields for a row of CSV")?;
        let fields = fields(value).map_err(|why| format!("{why}; `format` = csv needs JSON objects"))?;
        let names = fields.iter().map(|(name, _)| &name.plain).filter(|_| !self.is_selection);
        let new = Vec::from_iter(names.filter(|name| !self.indexes.contains_key(&***name)));
        if let Some(name) = new.first() {
            let bytes = self.indexes.keys().map(Vec::len).chain(new.iter().map(|name| name.len())).sum::<usize>();
            if !may_grow || self.names.len() + new.len() > MOST_COLUMNS || bytes > LONGEST_HEADER / 4 {
                let name: String = String::from_utf8_lossy(name).chars().take(100).collect();
                return Err(format!(
                    "the file has no column for the field {name:?}; list the columns in `csv.columns`"
                ));
            }
        }
        new.iter().for_each(|name| self.add_column(&String::from_utf8_lossy(name)));
        let mut cells = vec![None; self.names.len()];
        for (name, value) in &fields {
            if let Some(cell) = self.indexes.get(&*name.plain).and_then(|index| cells.get_mut(*index)) {
                *cell = Some(*value);
            }
        }
        if cells.iter().all(Option::is_none) {
            return Err("the value has none of the fields of the table; check `csv.columns`".to_owned());
        }
        let mut row = std::mem::take(&mut self.row);
        row.clear();
        self.write_cells(&mut row, &cells);
        self.row = row;
        Ok(!new.is_empty())
    }

    fn write_cells(&self, out: &mut Vec<u8>, cells: &[Option<Json<'_>>]) {
        // Readers skip a row of bare separators.
        if cells.iter().flatten().all(|value| value.kind == Kind::Null) {
            out.extend_from_slice(b"\"\"");
        }
        for (index, cell) in cells.iter().enumerate() {
            out.extend((index > 0).then_some(self.separator));
            let Some(value) = cell else { continue };
            let digits =
                || value.text.iter().skip_while(|byte| **byte == b'-').take_while(|byte| byte.is_ascii_digit());
            match value.kind {
                Kind::Null => {}
                Kind::True | Kind::False => out.extend_from_slice(value.text),
                Kind::Number if digits().count() <= MOST_DIGITS => out.extend_from_slice(value.text),
                _ => self.write_text(out, &value.content()),
            }
        }
        out.extend_from_slice(b"\r\n");
    }

    fn write_text(&self, out: &mut Vec<u8>, text: &str) {
        out.push(b'"');
        out.extend((self.escapes && needs_escape(text)).then_some(b'\''));
        for part in text.split_inclusive('"') {
            out.extend_from_slice(part.as_bytes());
            out.extend(part.ends_with('"').then_some(b'"'));
        }
        out.push(b'"');
    }

    /// Appends the last row. The first row of a file gets the header before it.
    pub fn write(&self, out: &mut Vec<u8>, is_first: bool) {
        if is_first {
            out.extend_from_slice(MARK);
            for (index, name) in self.names.iter().enumerate() {
                out.extend((index > 0).then_some(self.separator));
                self.write_text(out, name);
            }
            out.extend_from_slice(b"\r\n");
        }
        out.extend_from_slice(&self.row);
    }

    /// Takes the columns of a file that has this header row. Returns false if this table cannot have written it.
    pub fn continue_after(&mut self, header: &[u8]) -> bool {
        let Some(names) = self.parse_header(header) else { return false };
        if !self.is_selection {
            names.iter().for_each(|name| self.add_column(name));
        }
        self.names == names
    }

    fn parse_header(&self, header: &[u8]) -> Option<Vec<String>> {
        let mut rest = str::from_utf8(header.strip_prefix(MARK)?).ok()?.strip_suffix("\r\n")?;
        let mut names = Vec::new();
        loop {
            let mut parts = Vec::new();
            while let Some(quoted) = rest.strip_prefix('"') {
                let (part, after) = quoted.split_once('"')?;
                parts.push(part);
                rest = after;
            }
            let name = (!parts.is_empty()).then(|| parts.join("\""))?;
            names.push(if self.escapes { unescape(&name).to_owned() } else { name });
            if rest.is_empty() {
                return Some(names);
            }
            rest = rest.strip_prefix(char::from(self.separator))?;
        }
    }
}

/// Returns the length of the complete rows in bytes that a table has written, or that of only the first row.
pub fn complete_rows(mut bytes: impl BufRead, only_first: bool) -> io::Result<u64> {
    let (mut position, mut complete, mut is_quoted) = (0, 0, false);
    loop {
        let buffer = bytes.fill_buf()?;
        for byte in buffer {
            position += 1;
            is_quoted ^= *byte == b'"';
            if *byte == b'\n' && !is_quoted {
                complete = position;
                if only_first {
                    return Ok(complete);
                }
            }
        }
        match buffer.len() {
            0 => return Ok(complete),
            length => bytes.consume(length),
        }
    }
}
