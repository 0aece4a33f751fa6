//! The JSON of a schema. Unlike a [`Value`], it keeps the order of names and the digits of numbers.

use super::number;
use crate::jackson::{java_order, write_string};
use crate::source_text::read_whole;
use crate::{SchemaError, limits};
use json_scan::{Kind, Scanner, ValueError};
use millrace_model::SharedSort as _;
use serde_json::Value;
use std::fmt::{self, Write as _};
use std::hash::{DefaultHasher, Hash, Hasher};

#[derive(Debug, Hash)]
pub(super) enum Tree {
    Null,
    Bool(bool),
    Number(Box<str>),
    String(Box<str>),
    Array(Box<[Tree]>),
    /// The members are sorted by their names.
    Object(Box<[Member]>),
}

#[derive(Debug)]
pub(super) struct Member {
    pub name: Box<str>,
    pub value: Tree,
    /// Its place in the text of the object.
    position: usize,
}

impl Hash for Member {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.name, &self.value).hash(state);
    }
}

/// The order in which the members of objects are written.
#[derive(Clone, Copy)]
pub(super) enum Order {
    Written,
    /// By UTF-16, as Java sorts.
    Sorted,
}

impl Tree {
    /// Parses a text. If an object has a name twice, the last value takes the first place, as in Confluent's registry.
    pub fn parse(text: &str) -> Result<Self, SchemaError> {
        read_whole(text.trim_start_matches('\u{feff}').as_bytes(), |scanner| Ok(Self::read(scanner, 0)?))
    }

    fn read(scanner: &mut Scanner<'_>, depth: usize) -> Result<Self, ValueError> {
        Ok(match scanner.kind()? {
            Kind::Object | Kind::Array if depth == limits::DEPTH => {
                return Err(ValueError::Invalid(format!("it nests deeper than the limit of {depth} levels")));
            }
            Kind::Object => Self::read_object(scanner, depth)?,
            Kind::Array => {
                let mut elements = Vec::new();
                scanner.enter()?;
                while scanner.next_element()? {
                    elements.push(Self::read(scanner, depth + 1)?);
                }
                Self::Array(elements.into())
            }
            Kind::String => Self::String(scanner.value()?.content().into()),
            Kind::Number => Self::Number(number::canonical(&scanner.value()?.content()).into()),
            Kind::True | Kind::False => Self::Bool(scanner.value()?.kind == Kind::True),
            Kind::Null => scanner.skip().map(|()| Self::Null)?,
        })
    }

    fn read_object(scanner: &mut Scanner<'_>, depth: usize) -> Result<Self, ValueError> {
        let mut members = Vec::new();
        scanner.enter()?;
        while let Some(name) = scanner.next_field()? {
            let (name, value) = (String::from_utf8_lossy(&name.plain).into(), Self::read(scanner, depth + 1)?);
            members.push(Member { name, value, position: members.len() });
        }
        members.sort_by(|one, other| one.name.cmp(&other.name));
        members.dedup_by(|later, first| {
            let is_repeated = later.name == first.name;
            if is_repeated {
                std::mem::swap(&mut later.value, &mut first.value);
            }
            is_repeated
        });
        Ok(Self::Object(members.into()))
    }

    /// Returns the member with this name, if this is an object.
    pub fn get(&self, name: &str) -> Option<&Self> {
        let Self::Object(members) = self else { return None };
        Some(&members.get(members.binary_search_by(|member| (*member.name).cmp(name)).ok()?)?.value)
    }

    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    pub fn as_bool(&self) -> Option<bool> {
        if let Self::Bool(flag) = self { Some(*flag) } else { None }
    }

    pub fn as_array(&self) -> Option<&[Self]> {
        if let Self::Array(elements) = self { Some(elements) } else { None }
    }

    pub fn as_number(&self) -> Option<serde_json::Number> {
        let Self::Number(text) = self else { return None };
        number::parse(text)
            .or_else(|| serde_json::Number::from_f64(if text.starts_with('-') { f64::MIN } else { f64::MAX }))
    }

    /// Returns the members as they were written, if this is an object.
    pub fn members(&self) -> Option<Vec<&Member>> {
        let Self::Object(members) = self else { return None };
        let mut members = Vec::from_iter(members);
        members.shared_sort_by_key(|member| member.position);
        Some(members)
    }

    /// Returns true if an object in it has a member with this name.
    pub fn mentions(&self, name: &str) -> bool {
        match self {
            Self::Array(elements) => elements.iter().any(|element| element.mentions(name)),
            Self::Object(members) => members.iter().any(|it| *it.name == *name || it.value.mentions(name)),
            _ => false,
        }
    }

    /// Returns a number that no other part of the parsed texts has.
    pub fn address(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

    /// Returns a hash of its content, which ignores the order of members.
    pub fn digest(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish()
    }

    pub fn to_value(&self) -> Value {
        match self {
            Self::Null => Value::Null,
            Self::Bool(flag) => Value::Bool(*flag),
            Self::Number(_) => self.as_number().map_or(Value::Null, Value::Number),
            Self::String(text) => Value::from(&**text),
            Self::Array(elements) => elements.iter().map(Self::to_value).collect(),
            Self::Object(members) => members.iter().map(|it| (&*it.name, it.value.to_value())).collect(),
        }
    }

    /// Returns its text without white space, as Confluent's registry writes it.
    pub fn text(&self, order: Order) -> String {
        fmt::from_fn(|f| self.write(order, f)).to_string()
    }

    fn write(&self, order: Order, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |index| if index == 0 { "" } else { "," };
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(flag) => write!(f, "{flag}"),
            Self::Number(text) => f.write_str(text),
            Self::String(text) => write_string(text, f),
            Self::Array(elements) => {
                f.write_char('[')?;
                for (index, element) in elements.iter().enumerate() {
                    f.write_str(comma(index))?;
                    element.write(order, f)?;
                }
                f.write_char(']')
            }
            Self::Object(_) => {
                let mut members = self.members().unwrap_or_default();
                if let Order::Sorted = order {
                    members.sort_by(|one, other| java_order(&one.name, &other.name));
                }
                f.write_char('{')?;
                for (index, member) in members.iter().enumerate() {
                    f.write_str(comma(index))?;
                    write_string(&member.name, f)?;
                    f.write_char(':')?;
                    member.value.write(order, f)?;
                }
                f.write_char('}')
            }
        }
    }
}
