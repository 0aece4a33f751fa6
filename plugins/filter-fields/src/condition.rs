//! A condition as a tree of tests, and the values that tests compare.

use crate::caller::CallerPart;
use crate::scan::{Json, Kind, unavailable};
use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::{Range, RangeInclusive};

/// A condition. Tests are numbered, so that one walk over a record can evaluate them in any order.
#[derive(Debug, PartialEq)]
pub(crate) enum Condition {
    /// The test with this number.
    Test(usize),
    Not(Box<Condition>),
    All(Vec<Condition>),
    Any(Vec<Condition>),
}

/// The part of a record that a test examines.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Operand {
    Field(Vec<String>),
    Key,
    Value,
    Timestamp,
    Header(String),
    Caller(CallerPart),
}

#[derive(Debug, PartialEq)]
pub(crate) struct Test {
    pub(crate) operand: Operand,
    pub(crate) check: Check,
    /// The range of the test in the text of the condition.
    pub(crate) source: Range<usize>,
}

/// The comparison that a test makes.
#[derive(Debug, PartialEq)]
pub(crate) enum Check {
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
pub(crate) enum Literal {
    Text(Vec<u8>),
    Number(Number),
    /// `true`, `false` or `null`.
    Word(Kind),
}

/// A number: exact if it is an integer of up to 128 bits, otherwise the nearest double.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Number {
    Whole(i128),
    Other(f64),
}

impl Number {
    /// Parses a number. One that is too large for a double is infinite.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok()?;
        if let Ok(whole) = text.parse() {
            return Some(Self::Whole(whole));
        }
        // `f64` also parses "inf" and "nan".
        let is_number = text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E'));
        is_number.then(|| text.parse().ok()).flatten().map(Self::Other)
    }

    pub(crate) fn as_double(self) -> f64 {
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
pub(crate) enum Value<'a> {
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
    pub(crate) fn applies_to_placeholder(&self) -> bool {
        let names_it = |literal: &Literal| matches!(literal, Literal::Text(text) if unavailable::is_named_by(text));
        match self {
            Self::Exists | Self::Compare(_, Literal::Word(Kind::Null)) => true,
            Self::Compare(_, literal) => names_it(literal),
            Self::In(literals) => literals.iter().any(names_it),
            Self::StartsWith(part) | Self::EndsWith(part) | Self::Contains(part) => unavailable::is_named_by(part),
            Self::IsCaller(_) => false,
        }
    }

    pub(crate) fn holds(&self, value: Value<'_>) -> bool {
        match self {
            Self::Exists => !matches!(value, Value::NoKey),
            Self::Compare(orders, literal) => compare(value, literal).is_some_and(|order| orders.contains(&order)),
            Self::In(literals) => literals.iter().any(|literal| compare(value, literal) == Some(Ordering::Equal)),
            Self::StartsWith(part) => text(value).is_some_and(|text| text.starts_with(part)),
            Self::EndsWith(part) => text(value).is_some_and(|text| text.ends_with(part)),
            Self::Contains(part) => text(value).is_some_and(|text| contains(&text, part)),
            Self::IsCaller(part) => text(value).is_some_and(|text| part.texts().any(|own| *own == *text)),
        }
    }
}

/// Compares a value with a literal. Returns `None` if they have different types.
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
    pub(crate) fn holds(&self, tests: &[bool]) -> bool {
        match self {
            Self::Test(number) => tests[*number],
            Self::Not(inner) => !inner.holds(tests),
            Self::All(inner) => inner.iter().all(|condition| condition.holds(tests)),
            Self::Any(inner) => inner.iter().any(|condition| condition.holds(tests)),
        }
    }
}
