//! Reads text as editors and spreadsheets save it. The broker and the connectors share this crate, so that every way in
//! treats the same bytes alike.
//!
//! - A byte order mark at the beginning is removed.
//! - UTF-16 is decoded if it has a mark. Other bytes are never changed: they may be UTF-8, or no text at all. Well-known
//!   binary formats are refused by their names, and so is UTF-16 without a mark, whose zeros would pass for UTF-8.
//! - LF and CRLF end a line. A CR alone does so only if it ends the first line, because logs use it within their lines.

pub mod csv;
pub mod spreadsheet;
#[cfg(test)]
mod tests;

use encoding_rs::{Encoding, UTF_16BE, UTF_16LE};
use std::borrow::Cow;
use std::fmt;

/// The byte order mark of UTF-8.
pub const MARK: &[u8] = b"\xef\xbb\xbf";

/// The first bytes of formats that people take for text, and what to do with them.
const BINARY: [(&[u8], &str); 11] = [
    (b"\xff\xfe\0\0", "is UTF-32; save it as UTF-8"),
    (b"\0\0\xfe\xff", "is UTF-32; save it as UTF-8"),
    (b"\x1f\x8b\x08", "is compressed with gzip; unpack it first"),
    (b"\x28\xb5\x2f\xfd", "is compressed with Zstandard; unpack it first"),
    (b"\xfd7zX", "is compressed with xz; unpack it first"),
    (b"\x04\x22\x4d\x18", "is compressed with LZ4; unpack it first"),
    (b"BZh91AY&SY", "is compressed with bzip2; unpack it first"),
    (b"PK\x03\x04", "is a ZIP archive or a workbook (.xlsx, .ods); unpack it, or save the sheet as CSV"),
    (b"\xd0\xcf\x11\xe0", "is a workbook (.xls) or another Office file; save the sheet as CSV"),
    (b"PAR1\x15", "is a Parquet file; export it as text"),
    (b"Obj\x01", "is an Avro file; export it as text"),
];

/// The reason why bytes cannot be read. Its text continues a sentence whose subject is the input, and has the next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotText {
    /// The input has a well-known format that is not read.
    Binary(&'static str),
    /// The input looks like UTF-16, and has no byte order mark.
    NoMark,
    /// The input has half a character of UTF-16.
    NotUtf16,
    /// The input is not UTF-8, from this line on. The first line is 1.
    NotUtf8 { line: usize },
}

impl fmt::Display for NotText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Binary(reason) => f.write_str(reason),
            Self::NoMark => f.write_str("looks like UTF-16 without a byte order mark; save it as UTF-8"),
            Self::NotUtf16 => f.write_str("is not valid UTF-16; save it again as UTF-8"),
            Self::NotUtf8 { line } => write!(f, "is not UTF-8 in line {line}; save it as UTF-8"),
        }
    }
}

impl std::error::Error for NotText {}

/// The units in which an input has its characters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Units {
    /// UTF-8, or anything else in which the bytes 10 and 13 are LF and CR.
    #[default]
    Bytes,
    Utf16Le,
    Utf16Be,
}

impl Units {
    pub fn of(encoding: &Encoding) -> Self {
        if encoding == UTF_16LE {
            Self::Utf16Le
        } else if encoding == UTF_16BE {
            Self::Utf16Be
        } else {
            Self::Bytes
        }
    }
}

/// The encoding and the line ends of one input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Form {
    units: Units,
    mark: usize,
    /// Unknown until the first line has ended.
    cr_ends_lines: Option<bool>,
}

impl Form {
    /// Returns the form of an input without a mark, whose units are known.
    pub fn new(units: Units) -> Self {
        Self { units, ..Self::default() }
    }

    /// Returns the form of an input that begins with `head`, or `None` if that needs more bytes. `is_all` says that there are none.
    pub fn detect(head: &[u8], is_all: bool) -> Result<Option<Self>, NotText> {
        if let Some((_, reason)) = BINARY.iter().find(|(magic, _)| head.starts_with(magic)) {
            return Err(NotText::Binary(reason));
        }
        if head.len() < 4 && !is_all && !head.contains(&b'\n') {
            return Ok(None);
        }
        if let Some((encoding, mark)) = Encoding::for_bom(head) {
            return Ok(Some(Self { mark, ..Self::new(Units::of(encoding)) }));
        }
        let is_latin = |byte: u8| byte >= b' ' || byte.is_ascii_whitespace();
        match *head {
            [first, 0, second, 0, ..] | [0, first, 0, second, ..] if is_latin(first) && is_latin(second) => {
                Err(NotText::NoMark)
            }
            _ => Ok(Some(Self::default())),
        }
    }

    pub fn units(&self) -> Units {
        self.units
    }

    /// Returns the bytes of the byte order mark, which the caller must skip.
    pub fn mark(&self) -> usize {
        self.mark
    }

    /// Returns the bytes of one unit, such as LF.
    #[inline]
    pub fn width(&self) -> usize {
        if self.units == Units::Bytes { 1 } else { 2 }
    }

    /// Returns the unit that begins at a position.
    #[inline]
    pub fn unit(&self, bytes: &[u8], at: usize) -> Option<u16> {
        let rest = bytes.get(at..)?;
        match self.units {
            Units::Bytes => rest.first().copied().map(u16::from),
            Units::Utf16Le => rest.first_chunk().copied().map(u16::from_le_bytes),
            Units::Utf16Be => rest.first_chunk().copied().map(u16::from_be_bytes),
        }
    }

    /// Returns the position of the first CR or LF.
    #[inline]
    pub fn find_break(&self, bytes: &[u8]) -> Option<usize> {
        match self.units {
            Units::Bytes => find_break(bytes),
            _ => (0..bytes.len()).step_by(2).find(|&at| matches!(self.unit(bytes, at), Some(CR | LF))),
        }
    }

    /// Returns the first line without its end, and the number of bytes with it. Returns `None` if there is no complete line.
    /// `is_all` says that no bytes will follow, so that their end also ends a line.
    #[inline]
    pub fn line<'a>(&mut self, bytes: &'a [u8], is_all: bool) -> Option<(&'a [u8], usize)> {
        let width = self.width();
        // Where a CR ends a line at once, an LF after it is still a part of that end.
        let start = if self.cr_ends_lines == Some(true) && self.unit(bytes, 0) == Some(LF) { width } else { 0 };
        let mut from = start;
        while let Some(found) = self.find_break(bytes.get(from..)?) {
            let at = from + found;
            from = at + width;
            let (is_lone_cr, used) = match (self.unit(bytes, at), self.unit(bytes, from), self.cr_ends_lines) {
                (Some(LF), ..) => (false, from),
                (_, Some(LF), _) => (false, from + width),
                (_, None, None | Some(false)) if !is_all => return None,
                (_, Some(_), Some(false)) => continue,
                // A program that translates line ends twice writes CR CR LF.
                (_, Some(CR), None) => match self.unit(bytes, from + width) {
                    Some(LF) => continue,
                    None if !is_all => return None,
                    _ => (true, from),
                },
                _ => (true, from),
            };
            self.cr_ends_lines.get_or_insert(is_lone_cr);
            return Some((bytes.get(start..at)?, used));
        }
        bytes.get(start..).filter(|line| is_all && !line.is_empty()).map(|line| (line, bytes.len()))
    }

    /// Decodes whole characters of UTF-16. Other bytes stay as they are, even if they are not UTF-8.
    #[inline]
    pub fn to_utf8<'a>(&self, bytes: &'a [u8]) -> Result<Cow<'a, [u8]>, NotText> {
        let encoding = match self.units {
            Units::Bytes => return Ok(Cow::Borrowed(bytes)),
            Units::Utf16Le => UTF_16LE,
            Units::Utf16Be => UTF_16BE,
        };
        let text = encoding.decode_without_bom_handling_and_without_replacement(bytes).ok_or(NotText::NotUtf16)?;
        Ok(Cow::Owned(text.into_owned().into_bytes()))
    }
}

const CR: u16 = b'\r' as u16;
const LF: u16 = b'\n' as u16;

/// Looks at eight bytes at a time, and at single ones only if one of them is at most CR.
fn find_break(bytes: &[u8]) -> Option<usize> {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    let find = |bytes: &[u8]| bytes.iter().position(|byte| matches!(byte, b'\r' | b'\n'));
    let (words, rest) = bytes.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let number = u64::from_le_bytes(*word);
        if number.wrapping_sub(ONES * 14) & !number & (ONES * 128) != 0
            && let Some(at) = find(word)
        {
            return Some(8 * index + at);
        }
    }
    find(rest).map(|at| 8 * words.len() + at)
}

/// Returns a whole input without its mark, and decoded if it is UTF-16. A borrowed result is a part of `input`.
pub fn to_utf8(input: &[u8]) -> Result<Cow<'_, [u8]>, NotText> {
    let form = Form::detect(input, true)?.unwrap_or_default();
    form.to_utf8(input.get(form.mark..).unwrap_or_default())
}

/// Like [`to_utf8`], but fails if the result is not UTF-8.
pub fn to_text(input: &[u8]) -> Result<Cow<'_, str>, NotText> {
    match to_utf8(input)? {
        Cow::Owned(decoded) => String::from_utf8(decoded).map(Cow::Owned).map_err(|_| NotText::NotUtf16),
        // UTF-16 that begins in another script shows at its line feeds.
        Cow::Borrowed(bytes) if bytes.as_chunks::<2>().0.iter().any(|unit| matches!(unit, b"\n\0" | b"\0\n")) => {
            Err(NotText::NoMark)
        }
        Cow::Borrowed(bytes) => str::from_utf8(bytes).map(Cow::Borrowed).map_err(|error| NotText::NotUtf8 {
            line: lines(bytes.get(..=error.valid_up_to()).unwrap_or(bytes)).count(),
        }),
    }
}

/// Returns the lines of a result of [`to_utf8`], without their ends.
pub fn lines(mut text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut form = Form::default();
    std::iter::from_fn(move || {
        let (line, used) = form.line(text, true)?;
        text = text.get(used..)?;
        Some(line)
    })
}

/// Returns UTF-8 without its mark, for an input that can have no other encoding.
#[inline]
pub fn without_mark(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(MARK).unwrap_or(bytes)
}

/// Like [`without_mark`], for a text that another program has decoded with its mark.
#[inline]
pub fn text_without_mark(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}

/// Returns a line of JSON Lines without the mark that it has if files were joined. Returns `None` if the line is blank.
#[inline]
pub fn json_line(line: &[u8]) -> Option<&[u8]> {
    Some(without_mark(line)).filter(|line| !line.trim_ascii_start().is_empty())
}
