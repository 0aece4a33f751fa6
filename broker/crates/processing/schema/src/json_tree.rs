//! The JSON of an Avro schema or a JSON Schema. It is read and written as by Java's Jackson, which Confluent's registry uses for both.
//!
//! The text that a tree prints is stored, and decides whether two schemas get the same id. Unlike a [`serde_json::Value`], a tree
//! therefore keeps the order of names, and leaves the spelling of numbers to the format.

use crate::source_text::read_whole;
use crate::{SchemaError, limits};
use itertools::Itertools as _;
use json_scan::{Kind, Scanner};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

/// A JSON value. It is displayed without white space, as it is stored.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Tree {
    Null,
    Bool(bool),
    /// A number that is written with exactly this text.
    Number(String),
    String(String),
    Array(Vec<Tree>),
    Object(Box<Object>),
    /// A number that is written like Java's `double`. Only Avro has these, for all numbers with a point or an exponent.
    Double(f64),
}

/// A name and its value.
pub(crate) type Member = (String, Tree);
/// The members of an object, in the order in which they are written.
pub(crate) type Members = Vec<Member>;

/// A JSON object.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Object {
    members: Members,
    /// The positions of the members, sorted by name. Thousands of references can each look into thousands of definitions.
    by_name: Vec<usize>,
}

impl Object {
    pub fn into_members(self) -> Members {
        self.members
    }
}

impl From<&str> for Tree {
    fn from(text: &str) -> Self {
        Self::String(text.to_owned())
    }
}

impl Tree {
    /// Parses a text. `number` converts the text of each number. A name that an object has twice gets its first place and its last value.
    pub fn parse(text: &[u8], number: fn(&str) -> Self) -> Result<Self, SchemaError> {
        read_whole(text, |scanner| read(scanner, number, 0))
    }

    pub fn object(members: Members) -> Self {
        let mut by_name = Vec::from_iter(0..members.len());
        by_name.sort_by_key(|at| members.get(*at).map(|(name, _)| name));
        Self::Object(Box::new(Object { members, by_name }))
    }

    /// Returns the value of the member with this name, if this is an object.
    pub fn get(&self, name: &str) -> Option<&Self> {
        let Self::Object(object) = self else { return None };
        let name_at = |at: &usize| object.members.get(*at).map(|(name, _)| name.as_str());
        let found = object.by_name.binary_search_by_key(&Some(name), name_at).ok()?;
        let (_, value) = object.members.get(*object.by_name.get(found)?)?;
        Some(value)
    }

    pub fn as_bool(&self) -> Option<bool> {
        if let Self::Bool(flag) = self { Some(*flag) } else { None }
    }

    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    /// Returns a number that has no point and no exponent, if the type can hold it.
    pub fn as_integer<T: TryFrom<i64>>(&self) -> Option<T> {
        let Self::Number(digits) = self else { return None };
        T::try_from(digits.parse::<i64>().ok()?).ok()
    }

    /// Returns the double that is nearest to a number.
    pub fn as_double(&self) -> Option<f64> {
        match self {
            Self::Number(digits) => digits.parse().ok(),
            Self::Double(number) => Some(*number),
            _ => None,
        }
    }

    pub fn as_array(&self) -> Option<&[Self]> {
        if let Self::Array(elements) = self { Some(elements) } else { None }
    }

    pub fn as_object(&self) -> Option<&[Member]> {
        if let Self::Object(object) = self { Some(&object.members) } else { None }
    }

    /// Returns the members of an object. Other values have none.
    pub fn members(&self) -> &[Member] {
        self.as_object().unwrap_or_default()
    }

    /// Like [`Self::members`], but sorted by name.
    pub fn members_by_name(&self) -> impl Iterator<Item = &Member> {
        let positions = if let Self::Object(object) = self { object.by_name.as_slice() } else { &[] };
        positions.iter().filter_map(move |at| self.members().get(*at))
    }

    /// Returns the number of objects and arrays around its innermost value.
    pub fn depth(&self) -> usize {
        match self {
            Self::Array(elements) => 1 + elements.iter().map(Self::depth).max().unwrap_or(0),
            Self::Object(object) => 1 + object.members.iter().map(|(_, value)| value.depth()).max().unwrap_or(0),
            _ => 0,
        }
    }

    /// Returns true if an object in it has a member with this name.
    pub fn mentions(&self, name: &str) -> bool {
        match self {
            Self::Array(elements) => elements.iter().any(|element| element.mentions(name)),
            _ => self.members().iter().any(|(own, value)| own == name || value.mentions(name)),
        }
    }

    /// Returns a number that no other part of the parsed texts has.
    pub fn address(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

    /// Returns a hash of its content, which ignores the order of members.
    pub fn digest(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.add_to_digest(&mut hasher);
        hasher.finish()
    }

    fn add_to_digest(&self, hasher: &mut DefaultHasher) {
        std::mem::discriminant(self).hash(hasher);
        match self {
            Self::Null => {}
            Self::Bool(flag) => flag.hash(hasher),
            Self::Number(text) | Self::String(text) => text.hash(hasher),
            Self::Double(number) => number.to_bits().hash(hasher),
            Self::Array(elements) => {
                elements.len().hash(hasher);
                for element in elements {
                    element.add_to_digest(hasher);
                }
            }
            Self::Object(object) => {
                object.members.len().hash(hasher);
                for (name, value) in self.members_by_name() {
                    name.hash(hasher);
                    value.add_to_digest(hasher);
                }
            }
        }
    }

    /// Returns a copy in which the members of all objects are in [`java_order`].
    pub fn sorted(&self) -> Self {
        match self {
            Self::Array(elements) => Self::Array(elements.iter().map(Self::sorted).collect()),
            Self::Object(object) => Self::object(sorted(&object.members)),
            other => other.clone(),
        }
    }
}

/// Like [`Tree::get`], for members that are in no object.
pub(crate) fn member<'a>(members: &'a [Member], name: &str) -> Option<&'a Tree> {
    members.iter().find(|(own, _)| own == name).map(|(_, value)| value)
}

/// Like [`Tree::sorted`], for members that are in no object.
pub(crate) fn sorted(members: &[Member]) -> Members {
    let mut members: Members = members.iter().map(|(name, value)| (name.clone(), value.sorted())).collect();
    members.sort_by(|(one, _), (other, _)| java_order(one, other));
    members
}

/// Compares names by UTF-16, as Java does.
pub(crate) fn java_order(one: &str, other: &str) -> Ordering {
    one.encode_utf16().cmp(other.encode_utf16())
}

pub(crate) fn too_deep() -> SchemaError {
    SchemaError::new(format!("the schema is nested deeper than {} objects and arrays", limits::DEPTH))
}

impl From<json_scan::ValueError> for SchemaError {
    fn from(error: json_scan::ValueError) -> Self {
        Self::new(error.to_string())
    }
}

fn read(scanner: &mut Scanner<'_>, number: fn(&str) -> Tree, depth: usize) -> Result<Tree, SchemaError> {
    Ok(match scanner.kind()? {
        Kind::Object | Kind::Array if depth == limits::DEPTH => return Err(too_deep()),
        Kind::Object => Tree::object(read_members(scanner, number, depth + 1)?),
        Kind::Array => {
            let mut elements = Vec::new();
            scanner.enter()?;
            while scanner.next_element()? {
                elements.push(read(scanner, number, depth + 1)?);
            }
            Tree::Array(elements)
        }
        Kind::String => Tree::String(scanner.value()?.content().into_owned()),
        Kind::Number => number(&scanner.value()?.content()),
        Kind::True | Kind::False => Tree::Bool(scanner.value()?.kind == Kind::True),
        Kind::Null => scanner.skip().map(|()| Tree::Null)?,
    })
}

fn read_members(scanner: &mut Scanner<'_>, number: fn(&str) -> Tree, depth: usize) -> Result<Members, SchemaError> {
    let mut members = Members::new();
    let mut places = BTreeMap::new();
    scanner.enter()?;
    while let Some(name) = scanner.next_field()? {
        let member = (String::from_utf8_lossy(&name.plain).into_owned(), read(scanner, number, depth)?);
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
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(flag) => write!(f, "{flag}"),
            Self::Number(text) => f.write_str(text),
            Self::Double(number) => write_double(*number, f),
            Self::String(text) => write_string(text, f),
            Self::Array(elements) => write!(f, "[{}]", elements.iter().format(",")),
            Self::Object(object) => {
                f.write_char('{')?;
                for (at, (name, value)) in object.members.iter().enumerate() {
                    f.write_str(if at == 0 { "" } else { "," })?;
                    write_string(name, f)?;
                    write!(f, ":{value}")?;
                }
                f.write_char('}')
            }
        }
    }
}

/// Writes a number like Java's `Double.toString`.
fn write_double(number: f64, f: &mut fmt::Formatter<'_>) -> fmt::Result {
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

/// Writes a string with the escapes of Jackson, which are not those of [`crate::json::write_text`].
fn write_string(text: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_char('"')?;
    for character in text.chars() {
        match character {
            '"' | '\\' => write!(f, "\\{character}"),
            '\u{8}' => f.write_str("\\b"),
            '\u{c}' => f.write_str("\\f"),
            '\t' | '\n' | '\r' => write!(f, "{}", character.escape_default()),
            ..' ' => write!(f, "\\u{:04X}", u32::from(character)),
            _ => f.write_char(character),
        }?;
    }
    f.write_char('"')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Tree {
        Tree::parse(text.as_bytes(), |digits| Tree::Number(digits.to_owned())).unwrap()
    }

    #[test]
    fn members_keep_their_order_and_are_found_by_name() {
        // UTF-16 sorts the second name before the first one, and UTF-8 after it.
        let tree = parse("{\"\u{ff21}\":1, \"\u{1f600}\":2, \"b\":0, \"a\":4, \"b\":3}");
        assert_eq!(tree.to_string(), "{\"\u{ff21}\":1,\"\u{1f600}\":2,\"b\":3,\"a\":4}");
        assert_eq!(tree.sorted().to_string(), "{\"a\":4,\"b\":3,\"\u{1f600}\":2,\"\u{ff21}\":1}");
        for tree in [tree.sorted(), tree] {
            let found = ["\u{ff21}", "\u{1f600}", "b", "a", "c"].map(|name| tree.get(name)?.as_integer::<i32>());
            assert_eq!(found, [Some(1), Some(2), Some(3), Some(4), None]);
        }
    }

    #[test]
    fn a_digest_ignores_only_the_order_of_members() {
        let digest = parse(r#"{"a":[1,2],"b":null}"#).digest();
        assert_eq!(parse(r#"{"b":null,"a":[1,2]}"#).digest(), digest);
        for other in [r#"{"a":[2,1],"b":null}"#, r#"{"a":["1",2],"b":null}"#, r#"{"a":[1,2],"c":null}"#] {
            assert_ne!(parse(other).digest(), digest, "{other}");
        }
    }
}
