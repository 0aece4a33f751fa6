//! Turns the bytes of a file into records.

use crate::config::{Config, Format};
use crate::csv::{Columns, Rows};
use crate::directory::File;
use memchr::memchr;
use millrace::connector::{Polled, SourceRecord};
use std::io;

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// The bytes of a line that is too long that its dead letter gets.
const EXCERPT: usize = 1024;

/// What the earlier bytes of a file mean for the next ones.
#[derive(Default)]
pub struct Syntax {
    /// True within a line that was rejected because it is too long.
    pub is_skipping: bool,
    /// The header row of a CSV file, once it is read.
    pub columns: Option<Columns>,
}

/// Bytes of a file.
#[derive(Clone, Copy)]
pub struct Chunk<'a> {
    pub bytes: &'a [u8],
    /// The position of the first.
    pub position: u64,
    /// True if no more bytes will follow.
    pub is_last: bool,
    pub name: &'a str,
    pub origin: &'a str,
}

/// The beginning of some bytes.
pub enum Next<'a> {
    /// A line or row without its end, and the number of bytes with it.
    Complete(&'a [u8], usize),
    Incomplete,
    TooLong,
}

pub struct Decoder {
    topic: String,
    has_keys: bool,
    checks_json: bool,
    most_bytes: usize,
    rows: Option<Box<Rows>>,
}

fn next_line(bytes: &[u8], is_last: bool, most_bytes: usize) -> Next<'_> {
    let (line, used) = memchr(b'\n', bytes).map_or((bytes, 0), |at| (bytes.split_at(at).0, at + 1));
    match line.strip_suffix(b"\r").unwrap_or(line) {
        line if line.len() > most_bytes => Next::TooLong,
        line if used > 0 => Next::Complete(line, used),
        line if is_last => Next::Complete(line, bytes.len()),
        _ => Next::Incomplete,
    }
}

fn check_json(line: &[u8]) -> Result<(), String> {
    let text = str::from_utf8(line).map_err(|_| "is not UTF-8")?;
    serde_json::from_str::<serde::de::IgnoredAny>(text).map(drop).map_err(|error| format!("is not JSON: {error}"))
}

fn header_too_long() -> io::Error {
    let reason = "its header row is longer than `max.line.bytes`; correct the file, or raise the limit";
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

impl Decoder {
    pub fn new(config: Config) -> Self {
        Self {
            has_keys: config.file_pattern.is_some(),
            checks_json: config.format == Format::Json,
            most_bytes: config.max_line_bytes,
            rows: config.separator().filter(|_| config.format == Format::Csv).map(Rows::new).map(Box::new),
            topic: config.topic,
        }
    }

    /// Reads the header row of a CSV file again, if the task continues after it.
    pub fn prepare(&mut self, file: &File, position: u64, syntax: &mut Syntax) -> io::Result<()> {
        if let Some(rows) = self.rows.as_mut().filter(|_| syntax.columns.is_none() && position > 0) {
            let bytes = file.read(0, position.min((self.most_bytes + EXCERPT) as u64) as usize)?;
            let bytes = bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&bytes);
            let blank = bytes.iter().take_while(|byte| b"\r\n".contains(byte)).count();
            match rows.next(bytes.split_at(blank).1, true, self.most_bytes) {
                Next::Complete([], _) | Next::Incomplete => {}
                Next::Complete(..) => syntax.columns = Some(rows.columns()),
                Next::TooLong => return Err(header_too_long()),
            }
        }
        Ok(())
    }

    /// Adds records until the poll is full. Returns the number of bytes that it has used.
    pub fn decode(&mut self, chunk: Chunk<'_>, syntax: &mut Syntax, polled: &mut Polled) -> io::Result<usize> {
        let mut rest = chunk.bytes.strip_prefix(BYTE_ORDER_MARK).filter(|_| chunk.position == 0).unwrap_or(chunk.bytes);
        if syntax.is_skipping {
            rest = skip_line(rest, syntax);
        }
        while !rest.is_empty() && !polled.is_full() {
            let position = chunk.position + (chunk.bytes.len() - rest.len()) as u64;
            let next = match &mut self.rows {
                Some(rows) => rows.next(rest, chunk.is_last, self.most_bytes),
                None => next_line(rest, chunk.is_last, self.most_bytes),
            };
            match next {
                Next::Complete(line, used) => {
                    if let Err(reason) = self.add(line, &chunk, syntax, polled) {
                        self.reject(line, &chunk, position, &reason, polled);
                    }
                    rest = rest.split_at(used).1;
                }
                Next::Incomplete => break,
                Next::TooLong if self.rows.is_some() && syntax.columns.is_none() => return Err(header_too_long()),
                Next::TooLong => {
                    let excerpt = rest.split(|&byte| byte == b'\n').next().unwrap_or_default();
                    let reason = format!("is longer than {} bytes (`max.line.bytes`)", self.most_bytes);
                    self.reject(excerpt.get(..EXCERPT).unwrap_or(excerpt), &chunk, position, &reason, polled);
                    rest = skip_line(rest, syntax);
                    // Quotes that are never closed could make each line cost that many bytes. The caller limits the sum.
                    break;
                }
            }
        }
        Ok(chunk.bytes.len() - rest.len())
    }

    /// Adds the record for a line or row. Fails with the reason if it is not valid.
    fn add(&mut self, line: &[u8], chunk: &Chunk<'_>, syntax: &mut Syntax, polled: &mut Polled) -> Result<(), String> {
        let value = match (&mut self.rows, &syntax.columns) {
            (Some(_), _) if line.is_empty() => return Ok(()),
            (Some(rows), Some(columns)) => rows.object(columns)?,
            (Some(rows), None) => {
                syntax.columns = Some(rows.columns());
                return Ok(());
            }
            (None, _) if !self.checks_json => line,
            (None, _) if line.trim_ascii().is_empty() => return Ok(()),
            (None, _) => check_json(line).map(|()| line)?,
        };
        let key = self.has_keys.then_some(chunk.origin.as_bytes());
        polled.push(&self.topic, SourceRecord { key, ..SourceRecord::value(value) });
        Ok(())
    }

    fn reject(&self, line: &[u8], chunk: &Chunk<'_>, position: u64, reason: &str, polled: &mut Polled) {
        let record =
            SourceRecord { key: self.has_keys.then_some(chunk.origin.as_bytes()), ..SourceRecord::value(line) };
        polled.reject(&self.topic, record, format_args!("the line at byte {position} of {} {reason}", chunk.name));
    }
}

/// Returns the bytes after the next line feed.
fn skip_line<'a>(bytes: &'a [u8], syntax: &mut Syntax) -> &'a [u8] {
    let end = memchr(b'\n', bytes);
    syntax.is_skipping = end.is_none();
    end.map_or(&[], |at| bytes.split_at(at + 1).1)
}
