//! Writes records in a format.

use super::{Digits, Encoding, Number, Piece, Text};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millrace_api::to_hex;
use millrace_cli_base::error::CliError;
use millrace_cli_base::escape::as_lines;
use millrace_cli_base::kafka::Record;
use millrace_config::units::timestamp_text;

/// Writes the records of one topic.
pub struct RecordWriter<'a> {
    topic: &'a str,
    /// True if keys and values get escapes. Otherwise they are written as they are.
    is_terminal: bool,
    count: i64,
}

/// The key and the value of a record, or of one of its headers.
type Pair<'a> = (Option<&'a [u8]>, Option<&'a [u8]>);

impl<'a> RecordWriter<'a> {
    pub const fn new(topic: &'a str, is_terminal: bool) -> Self {
        Self { topic, is_terminal, count: 0 }
    }

    /// Appends a record.
    ///
    /// # Errors
    /// Fails if a number is too large for its modifier.
    pub fn write(&mut self, pieces: &[Piece], record: &Record, out: &mut Vec<u8>) -> Result<(), CliError> {
        self.count += 1;
        self.pieces(pieces, record, (record.key.as_deref(), record.value.as_deref()), out).map_err(|reason| {
            CliError::new(format!("the record at {}:{}: {reason}", record.partition, record.offset))
                .next("use a modifier with 32 or 64 bits; the length of null is -1")
        })
    }

    fn pieces(&self, pieces: &[Piece], record: &Record, pair: Pair<'_>, out: &mut Vec<u8>) -> Result<(), String> {
        let headers = || record.headers.iter().map(|(key, value)| (Some(key.as_bytes()), value.as_deref()));
        for piece in pieces {
            match piece {
                Piece::Literal(bytes) => out.extend(bytes),
                Piece::Text(text, encoding) => self.text(self.bytes(*text, pair), *encoding, out),
                Piece::Number(number, digits) => out.extend(written(self.number(*number, record, pair), *digits)?),
                Piece::Date => out.extend(timestamp_text(record.timestamp.get()).into_bytes()),
                Piece::Headers(pieces) => headers().try_for_each(|pair| self.pieces(pieces, record, pair, out))?,
                Piece::HeaderList => {
                    for (at, (key, value)) in headers().enumerate() {
                        out.extend((at > 0).then_some(b','));
                        self.text(key, Encoding::Plain, out);
                        out.push(b'=');
                        self.text(value, Encoding::Plain, out);
                    }
                }
            }
        }
        Ok(())
    }

    const fn bytes<'b>(&'b self, text: Text, (key, value): Pair<'b>) -> Option<&'b [u8]> {
        match text {
            Text::Topic => Some(self.topic.as_bytes()),
            Text::Key => key,
            Text::Value => value,
        }
    }

    fn number(&self, number: Number, record: &Record, pair: Pair<'_>) -> i64 {
        let count = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        match number {
            Number::Length(text) => self.bytes(text, pair).map_or(-1, |bytes| count(bytes.len())),
            Number::Headers => count(record.headers.len()),
            Number::Partition => record.partition.into(),
            Number::Offset => record.offset.get(),
            Number::Timestamp => record.timestamp.get(),
            Number::Count => self.count,
        }
    }

    fn text(&self, bytes: Option<&[u8]>, encoding: Encoding, out: &mut Vec<u8>) {
        let bytes = bytes.unwrap_or_default();
        match encoding {
            Encoding::Plain if self.is_terminal => out.extend(as_lines(bytes).into_bytes()),
            Encoding::Plain => out.extend(bytes),
            Encoding::Hex => out.extend(to_hex(bytes).into_bytes()),
            Encoding::Base64 => out.extend(STANDARD.encode(bytes).into_bytes()),
        }
    }
}

fn written(number: i64, digits: Digits) -> Result<Vec<u8>, String> {
    let big = |size: usize| {
        let fits = match size {
            1 => u8::try_from(number).is_ok(),
            2 => u16::try_from(number).is_ok(),
            4 => i32::try_from(number).is_ok(),
            _ => true,
        };
        let bytes = fits.then(|| Vec::from_iter(number.to_be_bytes().into_iter().skip(8 - size)));
        bytes.ok_or_else(|| format!("{number} does not fit into {} bits", 8 * size))
    };
    match digits {
        Digits::Decimal | Digits::Fixed(_) => Ok(number.to_string().into_bytes()),
        Digits::Hex(size) => Ok(to_hex(&big(size)?).into_bytes()),
        Digits::Big(size) => big(size),
        Digits::Little(size) => Ok(big(size)?.into_iter().rev().collect()),
    }
}
