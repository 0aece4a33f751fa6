//! Parses one row of CSV, with the rules for cells that file-source has.

use crate::error::ParseError;
use text_lines::csv::{Cells, Dialect, MAX_CELLS, Malformed};
use toolkit::{Setting, Table, push_plain_name, push_string};

pub struct Csv {
    columns: Vec<String>,
    dialect: Dialect,
}

impl Csv {
    pub fn take(table: &mut Table) -> Result<Self, String> {
        let mut columns: Vec<String> = Vec::new();
        for column in table.require("columns")?.list()? {
            let name = column.text()?.to_owned();
            if name.is_empty() || columns.contains(&name) {
                return Err(column.error("each column needs a name of its own"));
            }
            columns.push(name);
        }
        let quotes = [("\"", Some(b'"')), ("'", Some(b'\'')), ("none", None)];
        let quote = table.take("quote").map_or(Ok(Some(b'"')), |setting| setting.one_of(&quotes))?;
        let separator = table.take("separator").map_or(Ok(b','), |setting| separator(&setting, quote))?;
        Ok(Self { columns, dialect: Dialect { separator, quote } })
    }

    pub fn parse(&self, row: &str) -> Result<Vec<u8>, ParseError> {
        let cells = self.split(row)?;
        if cells.width() != self.columns.len() {
            let reason = format!("has {} CSV cells, but columns has {} names", cells.width(), self.columns.len());
            return Err(ParseError::Malformed(reason));
        }
        let named_cells = || self.columns.iter().zip(cells.iter());
        // A single cell can equal the name of its column by chance.
        if cells.width() > 1 && named_cells().all(|(name, cell)| name.eq_ignore_ascii_case(cell.text.trim())) {
            return Err(ParseError::Malformed("is the header row of the CSV".to_owned()));
        }
        let mut out = vec![b'{'];
        for (name, cell) in named_cells() {
            push_plain_name(&mut out, name);
            push_string(&mut out, cell.text);
        }
        out.push(b'}');
        Ok(out)
    }

    fn split(&self, row: &str) -> Result<Cells, ParseError> {
        let mut cells = Cells::default();
        // The LF of a CRLF counts as an empty line here, which leaves the text of a quoted cell the same.
        let mut lines = row.split_inclusive(['\r', '\n']);
        let mut line = lines.next().unwrap_or_default();
        let reason = loop {
            let (content, end) = line.split_at(line.trim_end_matches(['\r', '\n']).len());
            match (cells.add_line(content, self.dialect), lines.next()) {
                (Ok(false), None) => return Ok(cells),
                (Ok(true), Some(next)) => {
                    cells.add_line_end(end);
                    line = next;
                }
                (Ok(false), Some(_)) => break "a second row follows; send each row as a record".to_owned(),
                (Ok(true), None) => break "a quote is never closed".to_owned(),
                (Err(Malformed::TextAfterQuote), _) => break "text follows a closing quote".to_owned(),
                (Err(Malformed::TooManyCells), _) => break format!("a row can have only {MAX_CELLS} cells"),
            }
        };
        Err(ParseError::Malformed(format!("is not CSV after {} cells: {reason}", cells.width())))
    }
}

fn separator(setting: &Setting, quote: Option<u8>) -> Result<u8, String> {
    match *setting.text()?.as_bytes() {
        [b't', b'a', b'b'] => Ok(b'\t'),
        [byte] if Some(byte) != quote && !matches!(byte, b'\r' | b'\n') => Ok(byte),
        _ => Err(setting.error("expected tab, or one ASCII character that is neither the quote nor a line end")),
    }
}
