//! What a mask writes in place of a value.

use crate::config::{Mask, Method};
use crate::scan::types::{Field, Type, Types, field_of};
use crate::scan::{Json, Kind, Scanner, ValueError};
use hmac::{Hmac, KeyInit as _, Mac};
use sha2::Sha256;

/// The shortest key for a hash, in bytes. A guessed key gives away every value that can be guessed.
const MIN_KEY: usize = 16;

/// A mask in the form that the walk needs.
#[derive(Clone, Debug)]
pub struct Replacement {
    form: Form,
    /// A text like those that it writes.
    sample: String,
    /// Whether it keeps an array, and replaces each element.
    is_for_each: bool,
    /// Whether it writes the zero of a field that its text does not fit.
    pub yields: bool,
}

#[derive(Clone, Debug)]
enum Form {
    /// A JSON string, quotes included.
    Json(Vec<u8>),
    KeepLast(usize),
    Hash(Box<Hmac<Sha256>>),
    Zero,
}

/// The types of a record, and the path of the value in it.
pub type Typed<'a> = Option<(&'a Types, &'a [String])>;

impl Replacement {
    /// Validates a mask.
    pub fn new(mask: &Mask) -> Result<Self, String> {
        let form = match &mask.method {
            Method::Text(text) => {
                let mut json = Vec::new();
                quote(text, &mut json);
                Form::Json(json)
            }
            Method::KeepLast(count) => Form::KeepLast(*count),
            Method::Hash(key) if key.len() < MIN_KEY => {
                return Err(format!(
                    "the key of `hash` has {} bytes, but needs at least {MIN_KEY}: who guesses the key can guess the values",
                    key.len()
                ));
            }
            Method::Hash(key) => {
                Form::Hash(Box::new(Hmac::new_from_slice(key.as_bytes()).expect("HMAC accepts keys of every length")))
            }
            Method::Zero => Form::Zero,
        };
        Ok(Self { form, sample: mask.sample().to_owned(), is_for_each: mask.each, yields: false })
    }

    /// Appends what replaces a value that is not null.
    #[inline]
    pub fn write(&self, value: Json, typed: Typed, out: &mut Vec<u8>) -> Result<(), ValueError> {
        if self.is_for_each && value.kind == Kind::Array {
            return self.write_each(value, typed, out);
        }
        if let Some(field) = typed.and_then(|(types, path)| self.field_for_zero(value, types, path)) {
            write_zero(field, value.kind, out);
            return Ok(());
        }
        match &self.form {
            Form::Json(json) => out.extend_from_slice(json),
            Form::Hash(mac) => {
                let mut mac = mac.clone();
                mac.update(&value.content_bytes());
                out.push(b'"');
                for byte in mac.finalize().into_bytes().iter().take(16) {
                    out.extend_from_slice(&[hex(byte >> 4), hex(byte & 15)]);
                }
                out.push(b'"');
            }
            Form::KeepLast(count) if matches!(value.kind, Kind::String | Kind::Number) => {
                let text = value.content();
                let length = text.chars().count();
                // At most half of the value is shown, so that a short value is not shown as a whole.
                let masked = length - (*count).min(length / 2);
                let masked = text.chars().enumerate().map(|(i, character)| if i < masked { '*' } else { character });
                quote(&masked.collect::<String>(), out);
            }
            // The end of `true` or of an object says too much about the value.
            Form::KeepLast(_) => out.extend_from_slice(b"\"***\""),
            Form::Zero => out.extend_from_slice(zero_of(value.kind)),
        }
        Ok(())
    }

    fn write_each(&self, array: Json, typed: Typed, out: &mut Vec<u8>) -> Result<(), ValueError> {
        let mut scanner = Scanner::new(array.text)?;
        scanner.enter()?;
        out.push(b'[');
        let start = out.len();
        while scanner.next_element()? {
            out.extend((out.len() > start).then_some(b','));
            match scanner.value()? {
                Json { kind: Kind::Null, text } => out.extend_from_slice(text),
                element => self.write(element, typed, out)?,
            }
        }
        out.push(b']');
        Ok(())
    }

    /// Returns the field whose zero replaces a value, if any does.
    fn field_for_zero<'a>(&self, value: Json, types: &'a Types, path: &[String]) -> Option<&'a Field> {
        let stored = field_of(&types.stored_value, path, value);
        let unfit = stored.filter(|field| field.refuses.contains(&self.sample));
        match self.form {
            Form::Zero => {
                let own = stored.or_else(|| field_of(&types.value, path, value));
                unfit.or(own.filter(|field| field.admits(value) && !field.zero.is_null()))
            }
            // This text is as long as the value, so the sample does not tell whether a string with rules takes it.
            Form::KeepLast(_) => unfit.filter(|field| self.yields && field.of != Type::String),
            Form::Json(_) | Form::Hash(_) => unfit.filter(|_| self.yields),
        }
    }
}

fn write_zero(field: &Field, kind: Kind, out: &mut Vec<u8>) {
    match (field.of, kind) {
        // A string of an unknown type can be a symbol, a time or bytes, and an object can have required fields.
        (Type::Unknown, Kind::String | Kind::Object) => out.extend_from_slice(b"null"),
        (Type::Unknown, _) => out.extend_from_slice(zero_of(kind)),
        _ => out.extend_from_slice(field.zero.to_string().as_bytes()),
    }
}

const fn zero_of(kind: Kind) -> &'static [u8] {
    match kind {
        Kind::Object => b"{}",
        Kind::Array => b"[]",
        Kind::String => b"\"\"",
        Kind::Number => b"0",
        Kind::True | Kind::False => b"false",
        Kind::Null => b"null",
    }
}

fn hex(digit: u8) -> u8 {
    b"0123456789abcdef"[usize::from(digit)]
}

/// Appends a text as a JSON string.
fn quote(text: &str, out: &mut Vec<u8>) {
    out.push(b'"');
    for byte in text.bytes() {
        match byte {
            b'"' | b'\\' => out.extend_from_slice(&[b'\\', byte]),
            0..0x20 => out.extend_from_slice(&[b'\\', b'u', b'0', b'0', hex(byte >> 4), hex(byte & 15)]),
            _ => out.push(byte),
        }
    }
    out.push(b'"');
}
