//! Turns the bytes of a file into records.

use crate::config::{Config, Format};
use crate::csv::{Cell, Row};
use crate::syntax::{Rules, Saved, State, Syntax, invalid};
use crate::table::{Table, is_total};
use crate::text::Text;
use millrace::connector::{Polled, Problem, SourceRecord};
use millrace::{Level, log};
use std::io;
use text_lines::spreadsheet::unescape;

/// The bytes of a line that is too long that its dead letter gets.
const EXCERPT: usize = 1024;
const CONTINUED: &str =
    "continues a row that was read before its end was written; correct that record, and raise `last.line.wait.ms`";
pub const TOTALS: &str = "a row that looks like totals, which has become a record";
const JOINED: &str = "looks like another header row, with other columns or another order; move it and the rows below it to a file of \
    their own, or if it is a record, set `csv.header.check` to false";

/// Bytes of a file.
#[derive(Clone, Copy)]
pub struct Chunk<'a> {
    pub bytes: &'a [u8],
    /// The position of the first.
    pub position: u64,
    /// The last bytes before it.
    pub before: &'a [u8],
    /// True if the file has no more bytes now.
    pub is_end: bool,
    /// True if no more bytes will follow.
    pub is_last: bool,
    pub name: &'a str,
    pub origin: &'a str,
}

/// The beginning of some bytes.
#[derive(Clone, Copy)]
pub enum Next<'a> {
    /// A line or row without its end, the number of bytes with it, and the number of line ends in those.
    Complete {
        bytes: &'a [u8],
        used: usize,
        lines: u64,
    },
    Incomplete,
    TooLong,
}

pub struct Decoder {
    pub rules: Rules,
    topic: String,
    has_keys: bool,
    checks_json: bool,
    row: Row,
    object: Vec<u8>,
    /// True if the log has a warning about removed apostrophes.
    has_unescaped: bool,
}

fn check_json(line: &str) -> Result<(), String> {
    serde_json::from_str::<serde::de::IgnoredAny>(line).map(drop).map_err(|error| {
        // serde_json has its message only with the place in it.
        let error = error.to_string().replace(" at line 1 column ", " at column ");
        format!("is not JSON: {error}; write one value in each line")
    })
}

/// Returns true for JSON that no further bytes can make a longer value.
fn is_closed_json(text: &Text, line: &[u8]) -> bool {
    text.string(line).is_ok_and(|line| {
        line.trim_ascii_end().ends_with(['}', ']', '"']) && check_json(text_lines::text_without_mark(&line)).is_ok()
    })
}

/// Returns the bytes after the next line end.
fn skip_line<'a>(bytes: &'a [u8], text: &mut Text, is_csv: bool, saved: &mut Saved) -> &'a [u8] {
    let used = match is_csv {
        true => text.csv_line(bytes).map(|(_, used)| used),
        false => text.form.line(bytes, false).map(|(_, used)| used),
    };
    saved.skipping = used.is_none();
    saved.lines = saved.lines.map(|lines| lines + u64::from(used.is_some()));
    bytes.split_at(used.unwrap_or(bytes.len() - bytes.len() % text.form.width())).1
}

/// Returns the number of bytes before the first line of a chunk, and true if that line has begun earlier. The first record is at `start`.
fn beginning(chunk: &Chunk<'_>, text: &Text, start: u64, saved: &Saved) -> (usize, bool) {
    let width = text.form.width();
    match chunk.position.checked_sub(start) {
        None | Some(0) => (usize::try_from(start - chunk.position).unwrap_or(usize::MAX), false),
        // A stored offset can be within a line feed of UTF-16.
        Some(read) if read % width as u64 != 0 => (1, false),
        _ if text.ends_with(chunk.before, b'\r') => (width * usize::from(text.is(chunk.bytes, 0, b'\n')), false),
        _ => (0, !text.ends_with(chunk.before, b'\n') && !saved.skipping),
    }
}

/// Returns the error for the header of another table at the beginning of a chunk.
fn joined(chunk: &Chunk<'_>, saved: &Saved) -> io::Error {
    invalid(match saved.lines {
        Some(lines) => format!("line {} {JOINED}", lines + 1),
        None => format!("the line at byte {} {JOINED}", chunk.position),
    })
}

/// Logs that the row at a byte of the chunk looks like totals. Returns its position.
fn warn_of_totals(chunk: &Chunk<'_>, at: usize) -> u64 {
    log(Level::Warn, &format!("{} has {TOTALS}; leave that row out of future exports", chunk.name));
    chunk.position + at as u64
}

impl Decoder {
    pub fn new(config: Config) -> Result<Self, Problem> {
        Ok(Self {
            rules: Rules::new(&config)?,
            has_keys: config.file_pattern.is_some(),
            checks_json: config.format == Format::Json,
            topic: config.topic,
            row: Row::default(),
            object: Vec::new(),
            has_unescaped: false,
        })
    }

    /// Adds records until the poll is full. Returns the number of bytes that it has used. Fails if they begin with the header of another table.
    pub fn decode(&mut self, chunk: Chunk<'_>, syntax: &mut Syntax, polled: &mut Polled) -> io::Result<usize> {
        let Syntax { saved, state, totals } = syntax;
        let (text, start, table) = match state {
            State::Known { text, start, table } => (text, *start, table.as_deref()),
            State::Unknown { .. } => return Ok(if chunk.is_last { chunk.bytes.len() } else { 0 }),
            State::Hole => {
                let zeros = chunk.bytes.iter().take_while(|byte| **byte == 0).count();
                saved.hole = Some(chunk.position + zeros as u64);
                return Ok(zeros);
            }
        };
        let (skipped, is_within_line) = beginning(&chunk, text, start, saved);
        let mut rest = chunk.bytes.get(skipped..).unwrap_or_default();
        if saved.skipping {
            rest = skip_line(rest, text, table.is_some(), saved);
        }
        while !rest.is_empty() && !polled.is_full() {
            let at = chunk.bytes.len() - rest.len();
            match self.next(rest, text, table, &chunk) {
                Next::Complete { .. } if table.is_some_and(|table| table.ends_at(&self.row)) => {
                    // The records before it are stored first.
                    return if at == 0 { Err(joined(&chunk, saved)) } else { Ok(at) };
                }
                Next::Complete { bytes, used, lines } => {
                    let added = match is_within_line && at == 0 {
                        true if bytes.is_empty() => Ok(()),
                        true if table.is_some() => Err(CONTINUED.to_owned()),
                        _ => self.add(bytes, text, table, &chunk, polled),
                    };
                    if let Err(reason) = added {
                        self.reject(bytes, &chunk, at, saved, &reason, polled);
                    } else if table.is_some_and(|table| is_total(&self.row) && !table.skips(&self.row)) {
                        totals.get_or_insert_with(|| warn_of_totals(&chunk, at));
                    }
                    rest = rest.split_at(used).1;
                    saved.lines = saved.lines.map(|before| before + lines);
                }
                Next::Incomplete => break,
                Next::TooLong => {
                    let excerpt = rest.get(..EXCERPT).unwrap_or(rest);
                    let excerpt = excerpt.split_at(text.form.find_break(excerpt).unwrap_or(excerpt.len())).0;
                    let reason = format!("is longer than {} bytes (`max.line.bytes`)", self.rules.most_bytes);
                    self.reject(excerpt, &chunk, at, saved, &reason, polled);
                    rest = skip_line(rest, text, table.is_some(), saved);
                    break;
                }
            }
            // Quotes that are never closed could make each line cost `max.line.bytes`. The caller limits the sum.
            if self.row.has_looked_ahead {
                break;
            }
        }
        Ok(chunk.bytes.len() - rest.len())
    }

    fn next<'a>(&mut self, rest: &'a [u8], text: &mut Text, table: Option<&Table>, chunk: &Chunk<'_>) -> Next<'a> {
        let most = self.rules.most_bytes;
        if let Some(table) = table {
            return self.row.parse(text, table.dialect, rest, chunk.is_last, most);
        }
        let (bytes, used, lines) = match text.form.line(rest, false) {
            Some((bytes, used)) => (bytes, used, 1),
            None => {
                // What follows may still show that a last CR is a part of CRLF, so the form must not learn from it.
                let Some((bytes, used)) = { text.form }.line(rest, true) else {
                    return Next::Complete { bytes: &[], used: rest.len(), lines: 1 };
                };
                let is_closed = chunk.is_last || (chunk.is_end && self.checks_json && is_closed_json(text, bytes));
                if !is_closed && bytes.len() <= most {
                    return Next::Incomplete;
                }
                (bytes, used, u64::from(text.is(rest, used.saturating_sub(text.form.width()), b'\r')))
            }
        };
        if bytes.len() > most { Next::TooLong } else { Next::Complete { bytes, used, lines } }
    }

    /// Adds the record for a line or row. Fails with the reason if it is not valid.
    fn add(
        &mut self,
        line: &[u8],
        text: &Text,
        table: Option<&Table>,
        chunk: &Chunk<'_>,
        polled: &mut Polled,
    ) -> Result<(), String> {
        let key = self.has_keys.then_some(chunk.origin.as_bytes());
        let mut push = |value: &[u8]| polled.push(&self.topic, SourceRecord { key, ..SourceRecord::value(value) });
        match table {
            Some(table) if table.skips(&self.row) => {}
            Some(table) => {
                table.write(&self.row, &mut self.object)?;
                push(&self.object);
                let is_escaped = |cell: Cell<'_>| cell.is_quoted && unescape(cell.text) != cell.text;
                if table.guesses_escapes && !self.has_unescaped && self.row.cells().any(is_escaped) {
                    self.has_unescaped = true;
                    let what =
                        "begins like a file of file-sink, so apostrophes before numbers and formulas are removed";
                    log(
                        Level::Warn,
                        &format!("{} {what}; set `csv.escape.text` to confirm or prevent this", chunk.name),
                    );
                }
            }
            None if self.checks_json => {
                let line = text.string(line)?;
                if let Some(value) = text_lines::json_line(line.as_bytes()) {
                    check_json(line.split_at(line.len() - value.len()).1)?;
                    push(value);
                }
            }
            None => push(&text.bytes(line)?),
        }
        Ok(())
    }

    /// Adds the dead letter for a line that begins at a byte of the chunk.
    fn reject(&self, line: &[u8], chunk: &Chunk<'_>, at: usize, saved: &Saved, reason: &str, polled: &mut Polled) {
        let record =
            SourceRecord { key: self.has_keys.then_some(chunk.origin.as_bytes()), ..SourceRecord::value(line) };
        let (position, name) = (chunk.position + at as u64, chunk.name);
        let number = saved.lines.map(|lines| format!("; see line {}", lines + 1)).unwrap_or_default();
        polled.reject(&self.topic, record, format_args!("the line at byte {position} of {name} {reason}{number}"));
    }
}
