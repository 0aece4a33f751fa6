//! What the earlier bytes of a file mean for the next ones.
//!
//! The encoding and the columns are read from the beginning of the file, also when a task continues in the middle.

use crate::config::{Config, Format, parse_separator};
use crate::directory::File;
use crate::header::{self, Found, Options};
use crate::sample::Head;
use crate::table::Table;
use crate::text::Text;
use encoding_rs::Encoding;
use millrace::{Level, log};
use serde::{Deserialize, Serialize};
use std::io;
use text_lines::{NotText, Units};

/// The bytes of the first read of a file's beginning.
const HEAD: usize = 64 << 10;
const TRUNCATED: &str =
    "it was truncated while it was written, and has lost its header row; name the columns in `csv.columns`";
const NO_TABLE: &str = "it begins with more than `max.line.bytes` without a row; correct the file or `csv.header.line`";

/// The part of an offset that belongs to the syntax.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Saved {
    /// True within a line that was rejected because it is too long.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub skipping: bool,
    /// The number of line ends before the position. It is unknown unless the file was read from its beginning.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lines: Option<u64>,
    /// The number of zeros at the beginning. A writer leaves them if it keeps its position after a truncation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hole: Option<u64>,
    /// The findings about a CSV file. More rows must not change them.
    #[serde(skip_serializing_if = "Option::is_none")]
    separator: Option<char>,
    #[serde(skip_serializing_if = "Option::is_none")]
    header_line: Option<u64>,
}

pub struct Syntax {
    pub saved: Saved,
    pub state: State,
    /// The position of the first row of totals that this task has read.
    pub totals: Option<u64>,
}

pub enum State {
    /// More bytes are needed. `is_waiting` is false if those so far are a header row or blank.
    Unknown { is_waiting: bool },
    /// The position is within a hole.
    Hole,
    /// The text is known. The first record is at `start`.
    Known { text: Text, start: u64, table: Option<Box<Table>> },
}

/// The settings that decide the syntax.
pub struct Rules {
    encoding: Option<&'static Encoding>,
    csv: Option<Options>,
    is_raw: bool,
    pub most_bytes: usize,
}

/// A file, and how far it has been read.
#[derive(Clone, Copy)]
pub struct Place<'a> {
    pub file: &'a File,
    pub name: &'a str,
    pub position: u64,
    pub size: u64,
    /// True if the file will not grow.
    pub is_finished: bool,
}

pub fn invalid(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.into())
}

impl Rules {
    pub fn new(config: &Config) -> Result<Self, millrace::connector::Problem> {
        Ok(Self {
            encoding: config.encoding()?,
            csv: config.csv()?,
            is_raw: config.format == Format::Lines,
            most_bytes: config.max_line_bytes,
        })
    }
}

impl Syntax {
    pub fn new(saved: Saved) -> Self {
        Self { saved, state: State::Unknown { is_waiting: false }, totals: None }
    }

    /// Returns true if the bytes that are not read yet should have become a record.
    pub fn is_waiting(&self) -> bool {
        !matches!(self.state, State::Unknown { is_waiting: false })
    }

    /// Reads the beginning of the file, unless it is known.
    pub fn prepare(&mut self, rules: &Rules, place: Place<'_>) -> io::Result<()> {
        let hole = self.saved.hole.unwrap_or(0);
        // No fingerprint proves that the beginning is still the same.
        if place.position == hole {
            *self = Self::new(Saved { lines: Some(0), hole: self.saved.hole, ..Saved::default() });
        }
        let rest = usize::try_from(place.size.saturating_sub(hole)).unwrap_or(usize::MAX);
        let mut length = rest.min(HEAD);
        while !matches!(self.state, State::Known { .. }) {
            let bytes = place.file.read(hole, length)?;
            let is_most = length > 2 * rules.most_bytes + HEAD;
            self.state = self.examine(rules, place, &bytes, length == rest, is_most)?;
            if length == rest || matches!(self.state, State::Hole | State::Known { .. }) {
                break;
            } else if is_most {
                return Err(invalid(NO_TABLE));
            }
            length = rest.min(4 * length).min(2 * rules.most_bytes + HEAD + 1);
        }
        Ok(())
    }

    /// Returns the state for the bytes after the hole. `is_end` says that the file has no more, and `is_most` that no more are read.
    fn examine(
        &mut self,
        rules: &Rules,
        place: Place<'_>,
        bytes: &[u8],
        is_end: bool,
        is_most: bool,
    ) -> io::Result<State> {
        let (hole, is_last) = (self.saved.hole.unwrap_or(0), is_end && place.is_finished);
        let text = Text::detect(bytes, is_last, rules.encoding).map_err(|why| match why {
            NotText::NoMark => invalid(format!("it {why}, or set `encoding` to utf-16le or utf-16be")),
            _ => invalid(format!("it {why}")),
        })?;
        if place.position == hole && bytes.starts_with(if hole == 0 { &[0, 0] } else { &[0] }) {
            return Ok(State::Hole);
        }
        let Some(mut text) = text else { return Ok(State::Unknown { is_waiting: true }) };
        let (start, bytes) = (hole + text.form.mark() as u64, bytes.split_at(text.form.mark()).1);
        let Some(options) = &rules.csv else {
            // A log may begin with a progress bar, whose CRs end no lines.
            if rules.is_raw && text.form.units() == Units::Bytes && bytes.contains(&b'\n') {
                text.form.line(b"\n", false);
            }
            // The end of the first line decides about the later ones.
            let is_known = place.position <= start || text.form.line(bytes, false).is_some() || is_end || is_most;
            return Ok(if is_known {
                State::Known { text, start, table: None }
            } else {
                State::Unknown { is_waiting: true }
            });
        };
        let mut options = options.clone();
        options.separator = options.separator.or_else(|| parse_separator(&self.saved.separator?.to_string()));
        options.header_line = options.header_line.or(self.saved.header_line).filter(|_| hole == 0);
        if hole > 0 && options.columns.is_none() {
            return Err(invalid(TRUNCATED));
        }
        let head = Head { text, bytes, start: (start, 0), is_last };
        Ok(match header::find(head, &options, place.position).map_err(invalid)? {
            Found::Nothing { is_waiting } => State::Unknown { is_waiting },
            Found::Table(table, doubt) => {
                self.adopt(&table, doubt, place);
                State::Known { text, start: table.start.0, table: Some(Box::new(table)) }
            }
        })
    }

    fn adopt(&mut self, table: &Table, doubt: Option<String>, Place { name, position, .. }: Place<'_>) {
        if let Some(doubt) = doubt {
            log(Level::Warn, &format!("{name} is continued as it was begun, but {doubt}"));
        } else if let Some(line @ 2..) = table.header_line.filter(|_| self.saved.header_line.is_none()) {
            log(Level::Info, &format!("{name} has its header row in line {line}; the lines above it are skipped"));
        }
        self.saved.separator = (!table.lacks_separator).then_some(table.dialect.separator.into());
        self.saved.header_line = table.header_line;
        if position <= table.start.0 {
            self.saved.lines = Some(table.start.1);
        }
    }
}
