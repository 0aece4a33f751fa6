//! A condition as a tree of tests, and the values that tests compare. `filter-fields` evaluates it, and the broker compares it with schemas.

#![allow(missing_docs, reason = "the grammar of the parser names the parts")]

mod parse;

pub use parse::{ConditionError, SyntaxError, error, parse};

use super::number::Decimal;
use super::time::{self, Moment};
use super::types::Type;
use super::{Json, Kind, unavailable};
use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::{Range, RangeInclusive};

/// A condition. Tests are numbered, so that one walk over a record can evaluate them in any order.
#[derive(Debug, PartialEq)]
pub enum Condition {
    /// The test with this number.
    Test(usize),
    Not(Box<Condition>),
    All(Vec<Condition>),
    Any(Vec<Condition>),
}

/// The part of a record that a test examines.
#[derive(Clone, Debug, PartialEq)]
pub enum Operand {
    Field(Vec<String>),
    Key,
    Value,
    Timestamp,
    Header(String),
    Caller(CallerPart),
}

/// The parts of the caller that a condition can name.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum CallerPart {
    Name,
    Principal,
    Groups,
}

impl CallerPart {
    fn named(word: &str) -> Option<Self> {
        match word {
            "$caller.name" => Some(Self::Name),
            "$caller.principal" => Some(Self::Principal),
            "$caller.groups" => Some(Self::Groups),
            _ => None,
        }
    }
}

#[derive(Debug, PartialEq)]
pub struct Test {
    pub operand: Operand,
    pub check: Check,
    /// The range of the test in the text of the condition.
    pub source: Range<usize>,
    /// What each literal of the check is for a logical type. It is empty if none is anything.
    pub meanings: Vec<Option<Meaning>>,
}

/// A literal as the values of logical types are compared with it.
#[derive(Clone, Debug, PartialEq)]
pub enum Meaning {
    Number(Decimal),
    Time(Moment),
}

impl Meaning {
    /// Returns true if the values of a type are compared with it by value.
    pub fn applies_to(&self, of: Type) -> bool {
        match self {
            Self::Number(_) => of == Type::Decimal,
            Self::Time(moment) => moment.for_type(of).is_some(),
        }
    }

    fn compare(&self, of: Type, value: Json<'_>) -> Option<Ordering> {
        match self {
            Self::Number(number) => Some(Decimal::parse(&value.content())?.cmp(number)),
            Self::Time(moment) => Some(time::read(of, value)?.cmp(&moment.for_type(of)?)),
        }
    }
}

impl Test {
    pub fn uses_caller(&self) -> bool {
        matches!(self.operand, Operand::Caller(_)) || matches!(self.check, Check::IsCaller(_))
    }

    /// Returns true if its result for a value of this kind can depend on the type of that.
    #[inline]
    pub fn needs_type(&self, kind: Kind) -> bool {
        self.meanings.iter().flatten().any(|it| kind == Kind::String || matches!(it, Meaning::Time(_)))
    }

    /// Makes the test with a value of a logical type. A literal that means nothing for the type is compared with `plain`.
    pub fn holds_as(&self, of: Type, value: Json<'_>, plain: Value<'_>) -> bool {
        let (orders, literals) = self.check.comparison();
        literals.iter().zip(&self.meanings).any(|(literal, meaning)| {
            let meaning = meaning.as_ref().filter(|meaning| meaning.applies_to(of));
            let order = meaning.map_or_else(|| compare(plain, literal), |meaning| meaning.compare(of, value));
            order.is_some_and(|order| orders.contains(&order))
        })
    }
}

/// The comparison that a test makes.
#[derive(Debug, PartialEq)]
pub enum Check {
    Exists,
    /// Holds if the order of the value and the literal is in the range: `Less..=Equal` is `<=`.
    Compare(RangeInclusive<Ordering>, Literal),
    In(Vec<Literal>),
    StartsWith(Vec<u8>),
    EndsWith(Vec<u8>),
    Contains(Vec<u8>),
    /// Holds if the value is one of the texts of this part of the caller.
    IsCaller(CallerPart),
}

/// A value that is written in a condition.
#[derive(Clone, Debug, PartialEq)]
pub enum Literal {
    Text(Vec<u8>),
    Number(Number),
    /// `true`, `false` or `null`.
    Word(Kind),
}

/// A number: exact if it is an integer of up to 128 bits, otherwise the nearest double.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    Whole(i128),
    Other(f64),
}

impl Number {
    /// Parses a number. One that is too large for a double is infinite.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok()?;
        if let Ok(whole) = text.parse() {
            return Some(Self::Whole(whole));
        }
        // `f64` also parses "inf" and "nan".
        let is_number = text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E'));
        is_number.then(|| text.parse().ok()).flatten().map(Self::Other)
    }

    pub fn as_double(self) -> f64 {
        match self {
            Self::Whole(whole) => whole as f64,
            Self::Other(other) => other,
        }
    }

    fn compare(self, other: Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Whole(a), Self::Whole(b)) => Some(a.cmp(&b)),
            (a, b) => a.as_double().partial_cmp(&b.as_double()),
        }
    }
}

/// A value that a test examines.
#[derive(Clone, Copy, Debug)]
pub enum Value<'a> {
    /// A value of the JSON text.
    Json(Json<'a>),
    /// A key, a header or the whole value: a text, or a number if it is compared with one.
    Bytes(&'a [u8]),
    Number(Number),
    Null,
    /// The key of a record without one. It equals `null`, but does not exist.
    NoKey,
}

impl Check {
    /// Returns true if the result for the placeholder of an unavailable value is meant: the check names it, or does not look at the value.
    pub fn applies_to_placeholder(&self) -> bool {
        let names_it = |literal: &Literal| matches!(literal, Literal::Text(text) if unavailable::is_named_by(text));
        match self {
            Self::Exists | Self::Compare(_, Literal::Word(Kind::Null)) => true,
            Self::Compare(_, literal) => names_it(literal),
            Self::In(literals) => literals.iter().any(names_it),
            Self::StartsWith(part) | Self::EndsWith(part) | Self::Contains(part) => unavailable::is_named_by(part),
            Self::IsCaller(_) => false,
        }
    }

    /// Returns the orders for which it holds, and the literals with which it compares. Other checks have none.
    pub fn comparison(&self) -> (RangeInclusive<Ordering>, &[Literal]) {
        match self {
            Self::Compare(orders, literal) => (orders.clone(), std::slice::from_ref(literal)),
            Self::In(literals) => (Ordering::Equal..=Ordering::Equal, literals),
            _ => (Ordering::Equal..=Ordering::Equal, &[]),
        }
    }

    /// Returns whether it holds for a value. `is_caller` says whether a text is one of a part of the caller.
    #[inline]
    pub fn holds(&self, value: Value<'_>, is_caller: fn(CallerPart, &[u8]) -> bool) -> bool {
        match self {
            Self::Exists => !matches!(value, Value::NoKey),
            Self::Compare(orders, literal) => compare(value, literal).is_some_and(|order| orders.contains(&order)),
            Self::In(literals) => literals.iter().any(|literal| compare(value, literal) == Some(Ordering::Equal)),
            Self::StartsWith(part) => text(value).is_some_and(|text| text.starts_with(part)),
            Self::EndsWith(part) => text(value).is_some_and(|text| text.ends_with(part)),
            Self::Contains(part) => text(value).is_some_and(|text| contains(&text, part)),
            Self::IsCaller(part) => text(value).is_some_and(|text| is_caller(*part, &text)),
        }
    }
}

/// Compares a value with a literal. Returns `None` if they have different types.
#[inline]
fn compare(value: Value<'_>, literal: &Literal) -> Option<Ordering> {
    match (literal, value) {
        (Literal::Text(other), value) => Some(text(value)?.as_ref().cmp(other)),
        (Literal::Number(other), Value::Json(Json { kind: Kind::Number, text }) | Value::Bytes(text)) => {
            Number::parse(text)?.compare(*other)
        }
        (Literal::Number(other), Value::Number(number)) => number.compare(*other),
        (Literal::Word(kind), Value::Json(json)) if json.kind == *kind => Some(Ordering::Equal),
        (Literal::Word(Kind::Null), Value::Null | Value::NoKey) => Some(Ordering::Equal),
        _ => None,
    }
}

/// Returns the text of a value, or `None` if it is not a text.
#[inline]
fn text(value: Value<'_>) -> Option<Cow<'_, [u8]>> {
    match value {
        Value::Json(json) if json.kind == Kind::String => Some(json.content_bytes()),
        Value::Bytes(bytes) => Some(bytes.into()),
        _ => None,
    }
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    part.is_empty() || text.windows(part.len()).any(|window| window == part)
}

impl Condition {
    /// Evaluates the condition, given the results of the tests.
    #[inline]
    pub fn holds(&self, tests: &[bool]) -> bool {
        match self {
            Self::Test(number) => tests[*number],
            Self::Not(inner) => !inner.holds(tests),
            Self::All(inner) => inner.iter().all(|condition| condition.holds(tests)),
            Self::Any(inner) => inner.iter().any(|condition| condition.holds(tests)),
        }
    }
}

/// Evaluates a condition of which some tests have no result yet.
pub fn evaluate(condition: &Condition, results: &[Option<bool>]) -> Option<bool> {
    let join = |inner: &[Condition], decisive: bool| {
        let mut result = Some(!decisive);
        for condition in inner {
            match evaluate(condition, results) {
                Some(found) if found == decisive => return Some(decisive),
                Some(_) => {}
                None => result = None,
            }
        }
        result
    };
    match condition {
        Condition::Test(number) => results[*number],
        Condition::Not(inner) => evaluate(inner, results).map(|result| !result),
        Condition::All(inner) => join(inner, false),
        Condition::Any(inner) => join(inner, true),
    }
}
