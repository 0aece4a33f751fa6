//! Writes the values that contain no others.

use super::Encoder;
use crate::avro::binary::{Input, Prefix, write_long, write_prefixed};
use crate::avro::decimal::Written;
use crate::avro::decode;
use crate::avro::model::{Node, Shape};
use crate::{Type, ValueError, json};
use json_scan::{Json, Kind};
use uuid::Uuid;

impl Encoder<'_> {
    #[inline(always)]
    pub(super) fn scalar(&mut self, node: &Node, value: Json<'_>) -> Result<(), ValueError> {
        match (&node.shape, value.kind) {
            (Shape::Null, Kind::Null) => {}
            (Shape::Boolean, Kind::True | Kind::False) => {
                self.follow(Input::fixed::<1>);
                self.out.push(u8::from(value.kind == Kind::True));
            }
            (Shape::Int, _) => self.long(json::read_integer::<i32>(value, "an int")?.into()),
            (Shape::Long, _) => self.long(json::read_integer(value, "a long")?),
            (Shape::Float, _) => {
                let (number, original) = (json::read_float::<f32>(value, "a float")?, self.follow(Input::fixed));
                let same = original.filter(|bits| number.is_nan() && f32::from_le_bytes(*bits).is_nan());
                self.out.extend_from_slice(&same.unwrap_or(number.to_le_bytes()));
            }
            (Shape::Double, _) => {
                let (number, original) = (json::read_float::<f64>(value, "a double")?, self.follow(Input::fixed));
                let same = original.filter(|bits| number.is_nan() && f64::from_le_bytes(*bits).is_nan());
                self.out.extend_from_slice(&same.unwrap_or(number.to_le_bytes()));
            }
            (Shape::String, Kind::String) => self.string(node, &json::content(value))?,
            (Shape::Enum(choice), Kind::String) => {
                let position = choice.positions.get(&*json::content(value));
                self.long(*position.ok_or_else(|| ValueError::new("the enum has no such symbol"))? as i64);
            }
            (Shape::Bytes, _) => {
                let (prefix, original) = (Prefix::reserve(self.out), self.follow(Input::prefixed));
                self.binary(node, value, original)?;
                let length = prefix.following(self.out);
                prefix.set(length, self.out);
            }
            (Shape::Fixed(size), _) => self.fixed(node, *size, value)?,
            (_, kind) => return Err(json::mismatch(expected(node), kind)),
        }
        if self.trials > 0 && !is_exact(node, value) {
            self.liberties += 1;
        }
        Ok(())
    }

    #[inline(always)]
    fn long(&mut self, number: i64) {
        self.follow(Input::long);
        write_long(number, self.out);
    }

    #[inline(always)]
    fn string(&mut self, node: &Node, text: &[u8]) -> Result<(), ValueError> {
        let original = self.follow(Input::prefixed);
        // Most producers do not check a UUID. What they wrote passes if it is unchanged.
        if node.logical.is_some() && original != Some(text) {
            uuid(text)?;
        }
        write_prefixed(text, self.out);
        Ok(())
    }

    fn fixed(&mut self, node: &Node, size: usize, value: Json<'_>) -> Result<(), ValueError> {
        let (start, original) = (self.out.len(), self.follow(|original| original.take(size)));
        self.binary(node, value, original)?;
        match self.out.len() - start {
            found if found == size => Ok(()),
            found => Err(ValueError::new(format!("expected {size} bytes, found {found}"))),
        }
    }

    /// Writes the content of bytes or of a fixed. `original` is such a content, too.
    pub(super) fn binary(&mut self, node: &Node, value: Json<'_>, original: Option<&[u8]>) -> Result<(), ValueError> {
        if !node.kinds().contains(&value.kind) {
            return Err(json::mismatch(expected(node), value.kind));
        }
        // An unchanged decimal keeps its padding, and passes even if it exceeds its precision.
        if let Some(original) = original.filter(|original| node.is_decimal() && self.has_json(node, original, value)) {
            self.out.extend_from_slice(original);
            return Ok(());
        }
        let no_decimal = || ValueError::new("expected a decimal such as \"12.30\", found another value");
        match node.logical.as_deref() {
            Some(&Type::Decimal { precision: Some(precision), scale: Some(scale) }) => {
                let size = if let Shape::Fixed(size) = node.shape { Some(size) } else { None };
                self.allow(size.unwrap_or_default())?;
                let text = json::content(value);
                Written::parse(&text).ok_or_else(no_decimal)?.write(precision, scale.into(), size, self.out)
            }
            Some(Type::Decimal { .. }) => {
                Written::parse(&json::content(value)).ok_or_else(no_decimal)?.write_big(self.out)
            }
            Some(Type::Uuid) => uuid(&json::content(value)).map(|uuid| self.out.extend_from_slice(uuid.as_bytes())),
            _ => json::append_bytes(value, self.out),
        }
    }

    fn has_json(&mut self, node: &Node, bytes: &[u8], value: Json<'_>) -> bool {
        let start = self.out.len();
        let is_same =
            decode::binary::<true>(node, bytes, self.out).is_ok() && self.out.get(start..) == Some(value.text);
        self.out.truncate(start);
        is_same
    }
}

fn uuid(text: &[u8]) -> Result<Uuid, ValueError> {
    let uuid = Uuid::try_parse_ascii(text).ok().filter(|_| text.len() == 36);
    uuid.ok_or_else(|| ValueError::new("expected a UUID, found another string"))
}

/// Returns the name of a type's JSON for an error.
pub(super) fn expected(node: &Node) -> &'static str {
    match node.shape {
        _ if node.is_decimal() => "a decimal",
        _ if node.is_uuid() => "a UUID",
        Shape::Null => "null",
        Shape::Boolean => "a boolean",
        Shape::Int => "an int",
        Shape::Long => "a long",
        Shape::Float => "a float",
        Shape::Double => "a double",
        Shape::Bytes | Shape::Fixed(_) => "bytes in Base64",
        Shape::String => "a string",
        Shape::Enum(_) => "a symbol",
        Shape::Array(_) => "an array",
        Shape::Map(_) | Shape::Record(_) => "an object",
        Shape::Union(_) => "a union",
    }
}

/// Returns true if a value that fits a type loses no digits in it, and has the form in which that type is decoded.
#[inline(never)]
fn is_exact(node: &Node, value: Json<'_>) -> bool {
    let text = str::from_utf8(value.text).unwrap_or_default();
    match node.shape {
        Shape::Int | Shape::Long => !text.contains(['.', 'e', 'E']),
        Shape::Float | Shape::Double => {
            // A value that is not a number is the name of one that is not finite.
            let (Ok(wide), Ok(narrow)) = (text.parse::<f64>(), text.parse::<f32>()) else { return true };
            let is_float = || f64::from(narrow) == wide || zmij::Buffer::new().format(narrow).parse() == Ok(wide);
            text.parse::<i128>().ok().is_none_or(|integer| wide as i128 == integer)
                && (matches!(node.shape, Shape::Double) || is_float())
        }
        _ if node.is_decimal() => value.kind == Kind::String,
        Shape::Bytes | Shape::Fixed(_) if !node.is_uuid() => {
            let content = json::content(value);
            content.len().is_multiple_of(4) && !content.contains(&b'-') && !content.contains(&b'_')
        }
        _ => true,
    }
}
