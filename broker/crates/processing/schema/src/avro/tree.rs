//! The JSON of a schema's text, read and written as Java's Jackson does: objects keep their order, and comments are allowed.

use crate::jackson::{java_order, write_string};
use crate::source_text::read_whole;
use crate::{SchemaError, limits};
use json_scan::{Kind, Scanner};
use millrace_model::SharedSort as _;
use std::collections::BTreeMap;
use std::fmt::{self, Write};

/// A JSON value.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Tree {
    Null,
    Boolean(bool),
    /// The digits of a number without a point and an exponent.
    Integer(String),
    Float(f64),
    Text(String),
    Array(Vec<Tree>),
    Object(Members),
}

/// The names and values of an object.
pub(super) type Members = Vec<(String, Tree)>;

impl From<json_scan::ValueError> for SchemaError {
    fn from(error: json_scan::ValueError) -> Self {
        Self(error.to_string())
    }
}

impl From<&str> for Tree {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl Tree {
    /// Parses a text. A name that an object has twice gets its first place and its last value.
    pub fn parse(text: &str) -> Result<Self, SchemaError> {
        read_whole(&without_comments(text), |scanner| read(scanner, 0))
    }

    /// Returns the members of an object. Other values have none.
    pub fn members(&self) -> &[(String, Self)] {
        if let Self::Object(members) = self { members } else { &[] }
    }

    pub fn get(&self, name: &str) -> Option<&Self> {
        member(self.members(), name)
    }

    pub fn text(&self) -> Option<&str> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    pub fn elements(&self) -> Option<&[Self]> {
        if let Self::Array(elements) = self { Some(elements) } else { None }
    }

    pub fn integer<T: std::str::FromStr>(&self) -> Option<T> {
        if let Self::Integer(digits) = self { digits.parse().ok() } else { None }
    }

    pub fn number(&self) -> Option<f64> {
        if let Self::Float(number) = self { Some(*number) } else { self.integer() }
    }

    /// Returns the number of objects and arrays around its innermost value.
    pub fn depth(&self) -> usize {
        match self {
            Self::Array(elements) => 1 + elements.iter().map(Self::depth).max().unwrap_or(0),
            Self::Object(members) => 1 + members.iter().map(|(_, value)| value.depth()).max().unwrap_or(0),
            _ => 0,
        }
    }

    /// Returns a copy in which all objects are sorted by name.
    pub fn sorted(&self) -> Self {
        match self {
            Self::Array(elements) => Self::Array(elements.iter().map(Self::sorted).collect()),
            Self::Object(members) => Self::Object(sorted(members)),
            other => other.clone(),
        }
    }
}

pub(super) fn member<'a>(members: &'a [(String, Tree)], name: &str) -> Option<&'a Tree> {
    members.iter().find(|(own, _)| own == name).map(|(_, value)| value)
}

/// Like [`Tree::sorted`].
pub(super) fn sorted(members: &[(String, Tree)]) -> Members {
    let mut members: Members = members.iter().map(|(name, value)| (name.clone(), value.sorted())).collect();
    members.shared_sort_by(|(one, _), (other, _)| java_order(one, other));
    members
}

pub(super) fn too_deep() -> SchemaError {
    SchemaError(format!("the schema is nested deeper than {} objects and arrays", limits::DEPTH))
}

/// Replaces comments with spaces, so that the offsets in errors stay right.
fn without_comments(text: &str) -> Vec<u8> {
    let (mut plain, mut rest, mut is_in_string) = (Vec::with_capacity(text.len()), text.as_bytes(), false);
    loop {
        let comment = match rest {
            [b'/', b'/', ..] if !is_in_string => rest.iter().position(|it| b"\r\n".contains(it)).or(Some(rest.len())),
            [b'/', b'*', after @ ..] if !is_in_string => match after.windows(2).position(|it| it == b"*/") {
                Some(length) => Some(length + 4),
                None => return [&plain, rest].concat(),
            },
            _ => None,
        };
        let is_escape = is_in_string && rest.starts_with(b"\\");
        let Some(token) = rest.split_off(..comment.unwrap_or(1 + usize::from(is_escape))) else {
            return [&plain, rest].concat();
        };
        is_in_string ^= token == b"\"";
        match comment {
            // The line breaks stay, so that an error has its line.
            Some(_) => plain.extend(token.iter().map(|byte| if *byte == b'\n' { b'\n' } else { b' ' })),
            None => plain.extend_from_slice(token),
        }
    }
}

fn read(scanner: &mut Scanner<'_>, depth: usize) -> Result<Tree, SchemaError> {
    Ok(match scanner.kind()? {
        Kind::Object | Kind::Array if depth == limits::DEPTH => return Err(too_deep()),
        Kind::Object => Tree::Object(read_members(scanner, depth + 1)?),
        Kind::Array => {
            let mut elements = Vec::new();
            scanner.enter()?;
            while scanner.next_element()? {
                elements.push(read(scanner, depth + 1)?);
            }
            Tree::Array(elements)
        }
        kind => match (kind, scanner.value()?.content().into_owned()) {
            (Kind::String, text) => Tree::Text(text),
            (Kind::Number, text) if text.contains(['.', 'e', 'E']) => Tree::Float(text.parse().unwrap_or(f64::NAN)),
            (Kind::Number, text) => Tree::Integer(if text == "-0" { "0".to_owned() } else { text }),
            (Kind::Null, _) => Tree::Null,
            _ => Tree::Boolean(kind == Kind::True),
        },
    })
}

fn read_members(scanner: &mut Scanner<'_>, depth: usize) -> Result<Members, SchemaError> {
    let (mut members, mut places) = (Members::new(), BTreeMap::new());
    scanner.enter()?;
    while let Some(name) = scanner.next_field()? {
        let member = (String::from_utf8_lossy(&name.plain).into_owned(), read(scanner, depth)?);
        let place = *places.entry(name.plain).or_insert(members.len());
        match members.get_mut(place) {
            Some(earlier) => *earlier = member,
            None => members.push(member),
        }
    }
    Ok(members)
}

impl fmt::Display for Tree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |at| if at == 0 { "" } else { "," };
        match self {
            Self::Null => f.write_str("null"),
            Self::Boolean(value) => value.fmt(f),
            Self::Integer(digits) => f.write_str(digits),
            Self::Float(number) => write_float(*number, f),
            Self::Text(text) => write_string(text, f),
            Self::Array(elements) => {
                f.write_char('[')?;
                elements.iter().enumerate().try_for_each(|(at, element)| write!(f, "{}{element}", comma(at)))?;
                f.write_char(']')
            }
            Self::Object(members) => {
                f.write_char('{')?;
                for (at, (name, value)) in members.iter().enumerate() {
                    f.write_str(comma(at))?;
                    write_string(name, f)?;
                    write!(f, ":{value}")?;
                }
                f.write_char('}')
            }
        }
    }
}

/// Writes a number like Java's `Double.toString`.
fn write_float(number: f64, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match number {
        f64::INFINITY => f.write_str("\"Infinity\""),
        f64::NEG_INFINITY => f.write_str("\"-Infinity\""),
        _ if number.is_nan() => f.write_str("\"NaN\""),
        _ if number == 0.0 || (1e-3..1e7).contains(&number.abs()) => write!(f, "{number:?}"),
        _ => {
            let text = format!("{number:E}");
            f.write_str(&if text.contains('.') { text } else { text.replace('E', ".0E") })
        }
    }
}
