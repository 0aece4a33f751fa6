//! The encoding of one file.

use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};
use std::borrow::Cow;
use text_lines::{Form, NotText, Units};

const NOT_UTF_8: &str = "is not UTF-8; save the file as UTF-8, or set `encoding`, such as windows-1252";
const NOT_AS_SET: &str = "does not have the encoding that `encoding` names; correct the setting";
const NOT_UTF_16: &str = "is not valid UTF-16; save the file as UTF-8";

#[derive(Clone, Copy)]
pub struct Text {
    pub form: Form,
    /// The encoding of the bytes if it is neither UTF-8 nor UTF-16.
    legacy: Option<&'static Encoding>,
}

impl Text {
    /// Like [`Form::detect`]. A byte order mark takes precedence over the setting.
    pub fn detect(head: &[u8], is_all: bool, setting: Option<&'static Encoding>) -> Result<Option<Self>, NotText> {
        let form = match Form::detect(head, is_all) {
            Err(NotText::NoMark) if setting.is_some_and(|set| Units::of(set) != Units::Bytes) => Some(Form::default()),
            detected => detected?,
        };
        Ok(form.map(|form| match setting.filter(|_| form.mark() == 0) {
            None => Self { form, legacy: None },
            Some(set) => {
                let units = Units::of(set);
                let is_legacy = units == Units::Bytes && set != UTF_8;
                Self { form: Form::new(units), legacy: is_legacy.then_some(set) }
            }
        }))
    }

    /// Decodes a line. Without another encoding it stays as it is, even if it is not UTF-8. Fails with the reason.
    #[inline]
    pub fn bytes<'a>(&self, line: &'a [u8]) -> Result<Cow<'a, [u8]>, &'static str> {
        let Some(legacy) = self.legacy else { return self.form.to_utf8(line).map_err(|_| NOT_UTF_16) };
        // Directories have both encodings, and Western text is practically never valid UTF-8 by chance.
        if legacy == WINDOWS_1252 && str::from_utf8(line).is_ok() {
            return Ok(line.into());
        }
        let text = legacy.decode_without_bom_handling_and_without_replacement(line).ok_or(NOT_AS_SET)?;
        Ok(text.into_owned().into_bytes().into())
    }

    /// Like [`Self::bytes`], but fails if the result is not UTF-8.
    #[inline]
    pub fn string<'a>(&self, line: &'a [u8]) -> Result<Cow<'a, str>, &'static str> {
        match self.bytes(line)? {
            Cow::Borrowed(bytes) => str::from_utf8(bytes).map(Cow::Borrowed).map_err(|_| NOT_UTF_8),
            Cow::Owned(bytes) => String::from_utf8(bytes).map(Cow::Owned).map_err(|_| NOT_UTF_8),
        }
    }

    /// Returns the length of the first line without and with its end, which may be a CR alone.
    #[inline]
    pub fn csv_line(&self, bytes: &[u8]) -> Option<(usize, usize)> {
        let (at, width) = (self.form.find_break(bytes)?, self.form.width());
        let is_pair = self.is(bytes, at, b'\r') && self.is(bytes, at + width, b'\n');
        Some((at, at + if is_pair { 2 * width } else { width }))
    }

    /// Returns true if this ASCII character begins at a position.
    #[inline]
    pub fn is(&self, bytes: &[u8], at: usize, character: u8) -> bool {
        self.form.unit(bytes, at) == Some(character.into())
    }

    /// Returns true if the bytes end with this ASCII character.
    pub fn ends_with(&self, bytes: &[u8], character: u8) -> bool {
        bytes.len().checked_sub(self.form.width()).is_some_and(|at| self.is(bytes, at, character))
    }
}
