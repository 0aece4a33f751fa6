//! JSON as a value of SQL.

use super::read::{scanner, text_of};
use super::write::write_text;
use crate::time::Zone;
use crate::{Decimal, Error, Text, Type, Value, cast, number};
use json_scan::{Kind, Scanner, ValueError};
use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

/// A value like those of PostgreSQL's `jsonb`. It is displayed as PostgreSQL prints it.
#[derive(Clone, Debug, PartialEq)]
pub enum Json {
    /// `null`
    Null,
    /// `true` or `false`
    Boolean(bool),
    /// A number with all its digits.
    Number(Decimal),
    /// A string.
    String(Text),
    /// An array.
    Array(Arc<[Json]>),
    /// An object. Its names are unique, and sorted by their lengths and then by their bytes.
    Object(Arc<[(Text, Json)]>),
}

impl Json {
    /// Parses a text. If an object has a name twice, the last value counts.
    pub fn parse(text: &[u8]) -> Result<Self, Error> {
        let mut scanner = scanner(text)?;
        let json = Self::scan(&mut scanner)?;
        match scanner.end() {
            Err(error @ ValueError::Invalid(_)) => Err(error.into()),
            Ok(()) | Err(ValueError::Rejected(_)) => Ok(json),
        }
    }

    pub(super) fn scan(scanner: &mut Scanner) -> Result<Self, Error> {
        Ok(match scanner.kind()? {
            Kind::Object => {
                let mut members = Vec::new();
                scanner.enter()?;
                while let Some(name) = scanner.next_field()? {
                    members.push((Text::from_checked(&name.plain), Self::scan(scanner)?));
                }
                Self::object(members)
            }
            Kind::Array => {
                let mut elements = Vec::new();
                scanner.enter()?;
                while scanner.next_element()? {
                    elements.push(Self::scan(scanner)?);
                }
                Self::Array(elements.into())
            }
            Kind::String => Self::String(text_of(scanner.value()?)),
            Kind::Number => Self::Number(Decimal::parse_bytes(scanner.value()?.text)?),
            Kind::True | Kind::False => Self::Boolean(scanner.value()?.kind == Kind::True),
            Kind::Null => scanner.skip().map(|()| Self::Null)?,
        })
    }

    /// Creates an object. If a name is there twice, the last value counts.
    pub fn object(mut members: Vec<(Text, Self)>) -> Self {
        members.reverse();
        members.sort_by(|(a, _), (b, _)| compare_names(a.as_bytes(), b.as_bytes()));
        members.dedup_by(|(a, _), (b, _)| a == b);
        Self::Object(members.into())
    }

    /// Returns the field of an object.
    pub fn get(&self, name: &str) -> Option<&Self> {
        self.member(name.as_bytes())
    }

    pub(crate) fn member(&self, name: &[u8]) -> Option<&Self> {
        let Self::Object(members) = self else { return None };
        members.binary_search_by(|(it, _)| compare_names(it.as_bytes(), name)).ok().map(|at| &members[at].1)
    }

    /// Returns the field of an object whose name may have any letter case.
    ///
    /// # Errors
    /// Fails if the object lacks the exact name, and has two other spellings of it.
    pub fn get_in_any_case(&self, name: &str) -> Result<Option<&Self>, Error> {
        let exact = self.get(name);
        let (None, Self::Object(members)) = (exact, self) else { return Ok(exact) };
        let mut others = members.iter().filter(|(other, _)| other.as_bytes().eq_ignore_ascii_case(name.as_bytes()));
        match (others.next(), others.next()) {
            (Some((one, _)), Some((other, _))) => Err(super::spelling::ambiguous(name, one, other)),
            (only, _) => Ok(only.map(|(_, value)| value)),
        }
    }

    /// Returns an element of an array. The first has the index 0, and the last also -1.
    pub fn element(&self, index: i64) -> Option<&Self> {
        let Self::Array(elements) = self else { return None };
        elements.get(usize::try_from(if index < 0 { index + elements.len() as i64 } else { index }).ok()?)
    }

    /// Returns the result of `jsonb_typeof`.
    pub fn kind_name(&self) -> &'static str {
        ["null", "string", "number", "boolean", "array", "object"][usize::from(self.rank())]
    }

    /// Returns the content of a string, SQL's null for null, and the text of anything else.
    pub fn to_text(&self) -> Value {
        match self {
            Self::Null => Value::Null,
            Self::String(text) => Value::Text(text.clone()),
            other => Value::text(&other.to_string()),
        }
    }

    /// Returns the position of its kind in the order of values.
    pub(crate) fn rank(&self) -> u8 {
        match self {
            Self::Null => 0,
            Self::String(_) => 1,
            Self::Number(_) => 2,
            Self::Boolean(_) => 3,
            Self::Array(_) => 4,
            Self::Object(_) => 5,
        }
    }

    /// Returns true for an empty array. PostgreSQL sorts it before all other values, unless it is part of one.
    pub(crate) fn sorts_first(&self) -> bool {
        matches!(self, Self::Array(elements) if elements.is_empty())
    }

    /// Orders two values by their kinds, then by the numbers of their parts, and then by their contents.
    pub fn compare(&self, other: &Self) -> Ordering {
        other.sorts_first().cmp(&self.sorts_first()).then_with(|| self.compare_part(other))
    }

    fn compare_part(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Boolean(a), Self::Boolean(b)) => a.cmp(b),
            (Self::Number(a), Self::Number(b)) => a.compare(b),
            (Self::String(a), Self::String(b)) => a.as_bytes().cmp(b.as_bytes()),
            (Self::Array(a), Self::Array(b)) => a
                .iter()
                .zip(b.iter())
                .fold(a.len().cmp(&b.len()), |order, (a, b)| order.then_with(|| a.compare_part(b))),
            (Self::Object(a), Self::Object(b)) => {
                a.iter().zip(b.iter()).fold(a.len().cmp(&b.len()), |order, (a, b)| {
                    order.then_with(|| a.0.as_bytes().cmp(b.0.as_bytes())).then_with(|| a.1.compare_part(&b.1))
                })
            }
            _ => self.rank().cmp(&other.rank()),
        }
    }

    pub(crate) fn canonical(&self) -> Self {
        match self {
            Self::Number(number) => Self::Number(number.trimmed()),
            Self::Array(elements) => Self::Array(elements.iter().map(Self::canonical).collect()),
            Self::Object(members) => {
                Self::Object(members.iter().map(|(name, value)| (name.clone(), value.canonical())).collect())
            }
            other => other.clone(),
        }
    }

    /// Returns its text without white space.
    pub(crate) fn compact(&self) -> Vec<u8> {
        let mut text = Vec::new();
        self.print(false, &mut text);
        text
    }

    pub(super) fn print(&self, has_spaces: bool, out: &mut Vec<u8>) {
        let separate = |separator: u8, out: &mut Vec<u8>| {
            out.push(separator);
            out.extend(has_spaces.then_some(b' '));
        };
        match self {
            Self::Null => out.extend_from_slice(b"null"),
            Self::Boolean(truth) => out.extend_from_slice(if *truth { b"true" } else { b"false" }),
            Self::Number(number) => number.print(out),
            Self::String(text) => write_text(text, out),
            Self::Array(elements) => {
                out.push(b'[');
                for (at, element) in elements.iter().enumerate() {
                    if at > 0 {
                        separate(b',', out);
                    }
                    element.print(has_spaces, out);
                }
                out.push(b']');
            }
            Self::Object(members) => {
                out.push(b'{');
                for (at, (name, value)) in members.iter().enumerate() {
                    if at > 0 {
                        separate(b',', out);
                    }
                    write_text(name, out);
                    separate(b':', out);
                    value.print(has_spaces, out);
                }
                out.push(b'}');
            }
        }
    }
}

fn compare_names(a: &[u8], b: &[u8]) -> Ordering {
    a.len().cmp(&b.len()).then_with(|| a.cmp(b))
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = Vec::new();
        self.print(true, &mut text);
        f.write_str(str::from_utf8(&text).unwrap_or_default())
    }
}

/// Converts a value as `to_jsonb` does. Only rows and maps need their type.
pub fn from_value(value: &Value, of: &Type, zone: &Zone) -> Result<Json, Error> {
    Ok(match (value, of) {
        (Value::Null, _) => Json::Null,
        (Value::Json(json), _) => json.clone(),
        (Value::Boolean(truth), _) => Json::Boolean(*truth),
        (Value::Integer(integer), _) => Json::Number((*integer).into()),
        (Value::Numeric(decimal), _) => Json::Number(decimal.clone()),
        (&Value::Real(float), _) if float.is_finite() => Json::Number(number::shortest_decimal(float.into(), true)),
        (&Value::Double(float), _) if float.is_finite() => Json::Number(number::shortest_decimal(float, false)),
        (Value::Timestamp(_) | Value::TimestampTz(_), _) => {
            let text = cast::to_text(value, zone)?.replace(' ', "T");
            let lacks_minutes = matches!(text.as_bytes(), [.., b'+' | b'-', _, _]);
            Json::String(if lacks_minutes { text + ":00" } else { text }.into())
        }
        (Value::Array(entries), Type::Map(of)) => {
            let mut members = Vec::new();
            for entry in entries.iter() {
                let (name, value) = entry.as_entry()?;
                members.push((name.clone(), from_value(value, of, zone)?));
            }
            Json::object(members)
        }
        (Value::Array(elements), _) => {
            let of = if let Type::Array(element) = of { element } else { of };
            Json::Array(elements.iter().map(|element| from_value(element, of, zone)).collect::<Result<_, _>>()?)
        }
        (Value::Row(values), Type::Row(fields)) => {
            let mut members = Vec::new();
            for (value, (name, of)) in values.iter().zip(fields) {
                members.push((name.as_str().into(), from_value(value, of, zone)?));
            }
            Json::object(members)
        }
        (Value::Row(_), _) => return Err(Error::mismatch()),
        _ => Json::String(cast::to_text(value, zone)?),
    })
}
