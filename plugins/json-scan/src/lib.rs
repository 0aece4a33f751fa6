//! The code that the first-party plugins share: a JSON scanner, paths to fields, and the answer for records without JSON.
//!
//! The scanner validates a text (RFC 8259), refuses objects that have a name twice, and reports where each value begins and ends. It builds
//! no tree and copies nothing. The caller decides for each value whether to enter it or to skip it:
//!
//! ```text
//! scanner.kind()?  Object ─▶ enter, then key / (value) / more …   String, Number, … ─▶ skip
//! ```

pub mod action;
mod names;
pub mod number;
pub mod path;
pub mod tree;

pub use names::check_names;

use names::Names;
use std::borrow::Cow;
use std::fmt;
use std::ops::Range;

/// The maximum depth of nested objects and arrays. It bounds the stack that a recursive walk needs.
pub const MAX_DEPTH: u32 = 128;

/// The reason why a text is refused. It has no part of the text, because it is logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonError {
    /// The text is not JSON.
    Syntax {
        /// The offset of the byte at which the text stops being JSON.
        offset: usize,
        /// The reason.
        reason: &'static str,
    },
    /// The text is JSON, but an object has a name twice. No config of a plugin lets such a record pass.
    RepeatedName {
        /// The offset of the second one.
        offset: usize,
    },
}

impl fmt::Display for JsonError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Syntax { offset, reason } => write!(f, "invalid JSON at byte {offset}: {reason}"),
            Self::RepeatedName { offset } => {
                write!(f, "ambiguous JSON at byte {offset}: the object has this name twice; send each name once")
            }
        }
    }
}

impl std::error::Error for JsonError {}

/// The kind of a JSON value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `{…}`
    Object,
    /// `[…]`
    Array,
    /// `"…"`
    String,
    /// A number.
    Number,
    /// `true`
    True,
    /// `false`
    False,
    /// `null`
    Null,
}

/// Checks a whole text.
///
/// # Errors
/// Fails if it is not JSON, or if an object has a name twice.
pub fn check(text: &[u8]) -> Result<(), JsonError> {
    let mut scanner = Scanner::new(text)?;
    scanner.skip(0)?;
    scanner.end()
}

/// A cursor in a JSON text. What it has read counts only after [`Scanner::end`] has succeeded.
#[derive(Clone, Debug)]
pub struct Scanner<'a> {
    text: &'a [u8],
    at: usize,
    names: Names,
}

impl<'a> Scanner<'a> {
    /// Creates a scanner at the beginning of a text.
    ///
    /// # Errors
    /// Fails if the text is not valid UTF-8.
    pub fn new(text: &'a [u8]) -> Result<Self, JsonError> {
        match str::from_utf8(text) {
            Ok(_) => Ok(Self::at(text, 0)),
            Err(error) => Err(JsonError::Syntax { offset: error.valid_up_to(), reason: "not valid UTF-8" }),
        }
    }

    fn at(text: &'a [u8], at: usize) -> Self {
        Self { text, at, names: Names::new() }
    }

    /// Returns the offset of the next byte.
    pub fn offset(&self) -> usize {
        self.at
    }

    /// Skips white space and returns the kind of the next value.
    pub fn kind(&mut self) -> Result<Kind, JsonError> {
        self.space();
        Ok(match self.peek() {
            Some(b'{') => Kind::Object,
            Some(b'[') => Kind::Array,
            Some(b'"') => Kind::String,
            Some(b'-' | b'0'..=b'9') => Kind::Number,
            Some(b't') => Kind::True,
            Some(b'f') => Kind::False,
            Some(b'n') => Kind::Null,
            Some(_) if self.text.starts_with("\u{feff}".as_bytes()) => {
                return Err(self.error("expected a value, found a byte order mark"));
            }
            Some(_) => return Err(self.error("expected a value")),
            None => return Err(self.error("expected a value, found the end")),
        })
    }

    /// Enters an object or an array. Returns false if it is empty; then the scanner is behind it.
    pub fn enter(&mut self) -> Result<bool, JsonError> {
        let close = if self.peek() == Some(b'{') { b'}' } else { b']' };
        self.at += 1;
        self.space();
        if self.peek() == Some(close) {
            self.at += 1;
            return Ok(false);
        }
        if close == b'}' {
            self.names.begin_object();
        }
        Ok(true)
    }

    /// Reads the next key of an object and the colon. Escapes in the key are resolved.
    #[inline]
    pub fn key(&mut self) -> Result<Cow<'a, [u8]>, JsonError> {
        self.written_key().map(|(raw, escaped)| if escaped { Cow::Owned(unescape(raw)) } else { Cow::Borrowed(raw) })
    }

    /// Returns true if another value follows in an object (`close` is `}`) or in an array (`close` is `]`).
    #[inline]
    pub fn more(&mut self, close: u8) -> Result<bool, JsonError> {
        self.space();
        match self.peek() {
            Some(b',') => {
                self.at += 1;
                Ok(true)
            }
            Some(byte) if byte == close => {
                self.at += 1;
                if close == b'}' {
                    self.names.end_object(self.text);
                }
                Ok(false)
            }
            _ => Err(self.error("expected a comma or the end of the object or array")),
        }
    }

    /// Skips a value and returns its range. `depth` is the number of objects and arrays around the value.
    pub fn skip(&mut self, depth: u32) -> Result<Range<usize>, JsonError> {
        let kind = self.kind()?;
        let from = self.at;
        match kind {
            Kind::Object => {
                self.check_depth(depth)?;
                let mut more = self.enter()?;
                while more {
                    self.written_key()?;
                    self.skip(depth + 1)?;
                    more = self.more(b'}')?;
                }
            }
            Kind::Array => {
                self.check_depth(depth)?;
                let mut more = self.enter()?;
                while more {
                    self.skip(depth + 1)?;
                    more = self.more(b']')?;
                }
            }
            Kind::String => {
                self.string()?;
            }
            Kind::Number => self.number()?,
            Kind::True => self.word(b"true")?,
            Kind::False => self.word(b"false")?,
            Kind::Null => self.word(b"null")?,
        }
        Ok(from..self.at)
    }

    /// Fails if an object or array at this depth is nested too deeply.
    pub fn check_depth(&self, depth: u32) -> Result<(), JsonError> {
        if depth < MAX_DEPTH { Ok(()) } else { Err(self.error("nested deeper than 128 objects and arrays")) }
    }

    /// Fails if anything but white space is left, or if an object had a name twice.
    pub fn end(mut self) -> Result<(), JsonError> {
        self.space();
        if self.at == self.text.len() {
            self.names.check()
        } else {
            Err(self.error("expected the end after the value"))
        }
    }

    /// Reads a key and the colon. Returns the text between its quotes, and whether that has escapes.
    #[inline(always)]
    fn written_key(&mut self) -> Result<(&'a [u8], bool), JsonError> {
        self.space();
        if self.peek() != Some(b'"') {
            return Err(self.error("expected a key in quotes"));
        }
        let from = self.at;
        let escaped = self.string()?;
        let raw = &self.text[from + 1..self.at - 1];
        self.names.add(raw, escaped, from);
        self.space();
        if self.peek() != Some(b':') {
            return Err(self.error("expected a colon"));
        }
        self.at += 1;
        Ok((raw, escaped))
    }

    #[inline]
    fn peek(&self) -> Option<u8> {
        self.text.get(self.at).copied()
    }

    #[inline]
    fn space(&mut self) {
        while let Some(b' ' | b'\n' | b'\r' | b'\t') = self.peek() {
            self.at += 1;
        }
    }

    /// Skips a string. Returns true if it contains escapes.
    #[inline(always)]
    fn string(&mut self) -> Result<bool, JsonError> {
        self.at += 1;
        let mut escaped = false;
        loop {
            self.at += plain_prefix(&self.text[self.at..]);
            match self.peek() {
                Some(b'"') => {
                    self.at += 1;
                    return Ok(escaped);
                }
                Some(b'\\') => {
                    escaped = true;
                    self.escape()?;
                }
                Some(_) => return Err(self.error("unescaped control character in a string")),
                None => return Err(self.error("a string has no closing quote")),
            }
        }
    }

    fn escape(&mut self) -> Result<(), JsonError> {
        match self.text.get(self.at + 1) {
            Some(b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't') => {
                self.at += 2;
                Ok(())
            }
            Some(b'u') => match self.text.get(self.at + 2..self.at + 6) {
                Some(digits) if digits.iter().all(u8::is_ascii_hexdigit) => {
                    self.at += 6;
                    Ok(())
                }
                _ => Err(self.error("expected four hexadecimal digits")),
            },
            _ => Err(self.error("unknown escape")),
        }
    }

    fn number(&mut self) -> Result<(), JsonError> {
        if self.peek() == Some(b'-') {
            self.at += 1;
        }
        match self.peek() {
            Some(b'0') => self.at += 1,
            Some(b'1'..=b'9') => self.digits(),
            _ => return Err(self.error("expected a digit")),
        }
        if self.peek() == Some(b'.') {
            self.at += 1;
            self.some_digits()?;
        }
        if let Some(b'e' | b'E') = self.peek() {
            self.at += 1;
            if let Some(b'+' | b'-') = self.peek() {
                self.at += 1;
            }
            self.some_digits()?;
        }
        Ok(())
    }

    fn digits(&mut self) {
        while let Some(b'0'..=b'9') = self.peek() {
            self.at += 1;
        }
    }

    fn some_digits(&mut self) -> Result<(), JsonError> {
        let from = self.at;
        self.digits();
        if self.at > from { Ok(()) } else { Err(self.error("expected a digit")) }
    }

    fn word(&mut self, word: &[u8]) -> Result<(), JsonError> {
        if self.text[self.at..].starts_with(word) {
            self.at += word.len();
            Ok(())
        } else {
            Err(self.error("expected a value"))
        }
    }

    fn error(&self, reason: &'static str) -> JsonError {
        JsonError::Syntax { offset: self.at, reason }
    }
}

/// Returns the number of leading bytes that are neither a quote nor a backslash nor a control character. It compares eight
/// bytes at a time.
#[inline]
fn plain_prefix(text: &[u8]) -> usize {
    const ONES: u64 = 0x0101_0101_0101_0101;
    const HIGH: u64 = 0x8080_8080_8080_8080;
    // Sets the high bit of each byte that is zero. Bits above the lowest one may be false positives; the lowest one never is.
    let zero = |word: u64| word.wrapping_sub(ONES) & !word & HIGH;
    let (words, rest) = text.as_chunks::<8>();
    for (i, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let control = word.wrapping_sub(ONES * 0x20) & !word & HIGH;
        let special = zero(word ^ (ONES * u64::from(b'"'))) | zero(word ^ (ONES * u64::from(b'\\'))) | control;
        if special != 0 {
            return i * 8 + special.trailing_zeros() as usize / 8;
        }
    }
    let tail = rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | 0..0x20)).unwrap_or(rest.len());
    words.len() * 8 + tail
}

/// Resolves the escapes in the text between a string's quotes. A lone surrogate becomes U+FFFD.
pub fn unescape(raw: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(raw.len());
    let mut units = Vec::new();
    let mut at = 0;
    while at < raw.len() {
        if raw[at] == b'\\' && raw.get(at + 1) == Some(&b'u') {
            let digits = raw.get(at + 2..at + 6).and_then(|digits| str::from_utf8(digits).ok());
            units.push(digits.and_then(|digits| u16::from_str_radix(digits, 16).ok()).unwrap_or(0xfffd));
            at += 6;
            continue;
        }
        flush(&mut units, &mut out);
        if raw[at] != b'\\' {
            out.push(raw[at]);
            at += 1;
            continue;
        }
        out.push(match raw.get(at + 1) {
            Some(b'b') => 8,
            Some(b'f') => 12,
            Some(b'n') => b'\n',
            Some(b'r') => b'\r',
            Some(b't') => b'\t',
            Some(other) => *other,
            None => b'\\',
        });
        at += 2;
    }
    flush(&mut units, &mut out);
    out
}

fn flush(units: &mut Vec<u16>, out: &mut Vec<u8>) {
    for character in char::decode_utf16(units.drain(..)) {
        let character = character.unwrap_or(char::REPLACEMENT_CHARACTER);
        out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str) -> Result<(), JsonError> {
        super::check(text.as_bytes())
    }

    #[test]
    fn json_is_accepted_and_anything_else_is_an_error_at_its_offset() {
        for good in [
            "{}",
            "[]",
            " [ ] ",
            "null",
            "true",
            "false",
            "0",
            "-0.5e+10",
            "1E9",
            "\"\"",
            "\"\\u00e9\\n\\\"\"",
            "\"é\"",
            "{\"a\":[1,2,{\"b\":null}],\"c\":\"x\"}",
            "\"0123456789\\\\\"",
            "[\"01234567\",\"012345678\"]",
        ] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        for (bad, at) in [
            ("", 0),
            ("{", 1),
            ("[1,]", 3),
            ("{\"a\"}", 4),
            ("{\"a\":}", 5),
            ("01", 1),
            ("1.", 2),
            ("-", 1),
            ("1e", 2),
            ("\"", 1),
            ("\"\\x\"", 1),
            ("\"\\u12g4\"", 1),
            ("\"a\nb\"", 2),
            ("nul", 0),
            ("{} {}", 3),
            ("{a:1}", 1),
            ("[1 2]", 3),
            ("'a'", 0),
            ("\"01234567\u{1}\"", 9),
            ("\u{feff}{}", 0),
            ("[NaN]", 1),
            ("{/**/}", 1),
            ("\0\0\0\0\u{1}{}", 0),
        ] {
            assert!(matches!(check(bad), Err(JsonError::Syntax { offset, .. }) if offset == at), "{bad}");
        }
    }

    #[test]
    fn a_special_byte_is_found_at_every_offset_of_a_string() {
        for len in 0..40 {
            for place in 0..len {
                for (byte, special) in
                    [(b'"', true), (b'\\', true), (0x1f, true), (0x20, false), (0x7f, false), (0xc3, false)]
                {
                    let mut text = vec![b'x'; len];
                    text[place] = byte;
                    assert_eq!(plain_prefix(&text), if special { place } else { len }, "{byte:#x} at {place} of {len}");
                }
            }
        }
    }

    #[test]
    fn values_nested_too_deeply_are_an_error_and_no_stack_overflow() {
        let deep = |n: usize| "[".repeat(n) + &"]".repeat(n);
        assert_eq!(check(&deep(128)), Ok(()));
        assert!(check(&deep(129)).is_err());
        assert!(check(&deep(1_000_000)).is_err());
        assert!(check(&"{\"a\":".repeat(1_000_000)).is_err());
    }

    #[test]
    fn escapes_are_resolved() {
        assert_eq!(unescape(br#"a\u0062\n\ud83d\ude00\"\\\/x"#), "ab\n😀\"\\/x".as_bytes());
        assert_eq!(unescape(br"\ud83dx\udc00"), "\u{fffd}x\u{fffd}".as_bytes());
    }
}
