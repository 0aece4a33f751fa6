//! Reads JSON in one pass without building a tree, and writes it. Values that a plugin does not change are copied as they were written, so
//! numbers keep all their digits.

use crate::ValueError;
use json_scan::{Kind, Scanner, unescape};
use std::borrow::Cow;

/// A valid JSON value.
#[derive(Clone, Copy, Debug)]
pub struct Json<'a> {
    /// Its kind.
    pub kind: Kind,
    /// Its text as it was written.
    pub text: &'a [u8],
}

impl<'a> Json<'a> {
    /// Validates a text. An object must not have a name twice.
    pub fn parse(text: &'a [u8]) -> Result<Self, ValueError> {
        let mut reader = Reader::new(text)?;
        let value = reader.value()?;
        reader.end().map(|()| value)
    }

    /// Returns the content of a string without its escapes, or the text of any other value.
    pub fn content(self) -> Cow<'a, str> {
        let text = if self.kind == Kind::String { &self.text[1..self.text.len() - 1] } else { self.text };
        if self.kind == Kind::String && text.contains(&b'\\') {
            return Cow::Owned(String::from_utf8(unescape(text)).unwrap_or_default());
        }
        Cow::Borrowed(str::from_utf8(text).unwrap_or_default())
    }
}

/// The name of a field.
#[derive(Clone, Copy, Debug)]
pub struct Name<'a> {
    /// The name without escapes.
    pub plain: &'a [u8],
    /// The text between its quotes.
    pub written: &'a [u8],
}

type Visited = Result<(), ValueError>;

/// A cursor in a JSON text. Its methods fail with [`ValueError::Invalid`] at a syntax error.
#[derive(Debug)]
pub struct Reader<'a> {
    text: &'a [u8],
    scanner: Scanner<'a>,
    depth: u32,
}

impl<'a> Reader<'a> {
    /// Creates a reader at the beginning of a text.
    pub fn new(text: &'a [u8]) -> Result<Self, ValueError> {
        Ok(Self { text, scanner: Scanner::new(text)?, depth: 0 })
    }

    /// Returns the whole text.
    pub fn text(&self) -> &'a [u8] {
        self.text
    }

    /// Returns the kind of the next value.
    pub fn kind(&mut self) -> Result<Kind, ValueError> {
        Ok(self.scanner.kind()?)
    }

    /// Reads the next value.
    pub fn value(&mut self) -> Result<Json<'a>, ValueError> {
        Ok(Json { kind: self.kind()?, text: &self.text[self.scanner.skip(self.depth)?] })
    }

    /// Reads the next value and appends it to `out`.
    pub fn copy(&mut self, out: &mut Vec<u8>) -> Visited {
        self.value().map(|value| out.extend_from_slice(value.text))
    }

    /// Reads the next value, which must be an object. `visit` must read the value of each field.
    pub fn fields(&mut self, visit: &mut dyn FnMut(&mut Self, Name) -> Visited) -> Visited {
        self.members(b'}', &mut |reader| {
            let start = reader.offset();
            let plain = reader.scanner.key()?;
            // The scanner is behind the colon.
            let quoted = reader.text[start..reader.offset() - 1].trim_ascii();
            visit(reader, Name { plain: &plain, written: &quoted[1..quoted.len() - 1] })
        })
    }

    /// Reads the next value, which must be an array. `visit` must read each element.
    pub fn elements(&mut self, visit: &mut dyn FnMut(&mut Self) -> Visited) -> Visited {
        self.members(b']', visit)
    }

    /// Reads the next value, which must be an object. Returns it with these fields at its end, in place of those with the same names. The
    /// values of `added` are JSON texts.
    pub fn with_fields(&mut self, added: &[(&str, &[u8])]) -> Result<Vec<u8>, ValueError> {
        let mut out = vec![b'{'];
        self.fields(&mut |reader, name| {
            if added.iter().any(|(added, _)| added.as_bytes() == name.plain) {
                return reader.value().map(drop);
            }
            push_name(&mut out, name.written);
            reader.copy(&mut out)
        })?;
        for (name, value) in added {
            separate(&mut out);
            push_string(&mut out, name);
            out.push(b':');
            out.extend_from_slice(value);
        }
        out.push(b'}');
        Ok(out)
    }

    fn members(&mut self, close: u8, visit: &mut dyn FnMut(&mut Self) -> Visited) -> Visited {
        self.kind()?;
        self.scanner.check_depth(self.depth)?;
        self.depth += 1;
        let mut more = self.scanner.enter()?;
        while more {
            visit(self)?;
            more = self.scanner.more(close)?;
        }
        self.depth -= 1;
        Ok(())
    }

    pub(crate) fn offset(&self) -> usize {
        self.scanner.offset()
    }

    pub(crate) fn end(self) -> Visited {
        Ok(self.scanner.end()?)
    }
}

/// Appends a comma, unless an object or an array has just begun.
pub fn separate(out: &mut Vec<u8>) {
    if !matches!(out.last(), Some(b'{' | b'[')) {
        out.push(b',');
    }
}

/// Appends the beginning of a field. `written` already has its escapes.
pub fn push_name(out: &mut Vec<u8>, written: &[u8]) {
    separate(out);
    out.push(b'"');
    out.extend_from_slice(written);
    out.extend_from_slice(b"\":");
}

/// Appends a text as a JSON string.
pub fn push_string(out: &mut Vec<u8>, text: &str) {
    serde_json::to_writer(out, text).expect("a vector accepts every write");
}
