//! Expressions as plans store them.

use crate::{Error, Program, Type, Value, codec, functions};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cmp::Ordering;

/// An expression over the columns of a row. The planner has given each operand the type that its operation needs.
#[derive(Clone, Debug, PartialEq)]
pub enum Expr {
    /// The column at this position.
    Column(usize),
    /// A constant.
    Constant(Value),
    /// An operation with its operands.
    Call(Operation, Vec<Expr>),
}

/// What a call computes. The metadata stores the names of these variants.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Operation {
    /// `AND` of any number of operands. It evaluates none after one that is false.
    And,
    /// `OR` of any number of operands. It evaluates none after one that is true.
    Or,
    /// `NOT a`
    Not,
    /// `a IS NULL`
    IsNull,
    /// `a IS DISTINCT FROM b`
    IsDistinct,
    /// A comparison of two operands.
    Compare(Comparison),
    /// A comparison with `ANY` element of an array.
    CompareAny(Comparison),
    /// Arithmetic on two numbers, with a result of this type.
    Arithmetic(Arithmetic, Type),
    /// `-a`, for a number of this type.
    Negate(Type),
    /// A conversion of one operand.
    Cast(Box<Cast>),
    /// Rounds a time or a timestamp to this many digits of a second.
    RoundTime(u8),
    /// The `ANY` by which an `ANY` is ordered, with the query's zone. A string with a number becomes that number, and one
    /// with a time its milliseconds since 1970.
    SortValue(Option<String>),
    /// `CASE`, with pairs of a condition and a result, and then the result of `ELSE`.
    Case,
    /// The first operand that is not null.
    Coalesce,
    /// The largest operand that is not null.
    Greatest,
    /// The smallest operand that is not null.
    Least,
    /// An array of the operands.
    Array,
    /// A row of the operands.
    Row,
    /// The field of a row at this position.
    Field(usize),
    /// `a[b]`, for an array, a map or an `ANY`. Positions count from 1.
    Subscript,
    /// `a[b:c]`, for an array.
    Slice,
    /// The function with this [`functions::Function::id`], and the query's zone if the function needs one.
    Function(String, Option<String>),
    /// A `BYTEA` whose order is that of its operands, each in its direction.
    Place(Vec<Direction>),
    /// The second operand, unless the first one says that a subquery has yielded several rows.
    OnlyValue,
    /// The array of `generate_series`, from a start, an end and a step, with the query's zone.
    Series(Option<String>),
    /// `a.b`, for an `ANY` and a name that may have any letter case.
    Member,
    /// The same for a `JSON`, in which JSON's null is a value.
    JsonMember,
    /// The `ANY` by which an `ANY` is tested for equality with another one. A string that is the shortest spelling of a number
    /// or a boolean becomes that, so `"7"` equals 7, and `"007"` equals only itself.
    MatchValue,
    /// The broker's clock, without operands. Only the planner has it, and replaces it by a column.
    Now,
}

/// How a key of `ORDER BY` sorts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Direction {
    /// Whether large values come first.
    pub is_descending: bool,
    /// Whether nulls come before all values.
    pub nulls_first: bool,
}

impl Direction {
    /// Appends bytes that are ordered as the values are in this direction.
    #[inline]
    pub fn write(self, value: &Value, out: &mut Vec<u8>) {
        if value.is_null() {
            return out.push(if self.nulls_first { 0 } else { u8::MAX });
        }
        let start = out.len();
        codec::write_key(value, out);
        if self.is_descending {
            out[start..].iter_mut().for_each(|byte| *byte = !*byte);
        }
    }
}

/// A comparison operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Comparison {
    /// `=`
    Equal,
    /// `<>`
    NotEqual,
    /// `<`
    Less,
    /// `<=`
    LessOrEqual,
    /// `>`
    Greater,
    /// `>=`
    GreaterOrEqual,
}

impl Comparison {
    /// Returns true if the operator holds for two values with this order.
    #[inline]
    pub fn accepts(self, order: Ordering) -> bool {
        // A bit each for greater, equal and less, so that no branch depends on the values.
        let accepted = match self {
            Self::Equal => 0b010,
            Self::NotEqual => 0b101,
            Self::Less => 0b001,
            Self::LessOrEqual => 0b011,
            Self::Greater => 0b100,
            Self::GreaterOrEqual => 0b110,
        };
        accepted >> (order as i32 + 1) & 1 == 1
    }

    /// Returns the operator that is true where this one is false.
    pub fn negated(self) -> Self {
        match self {
            Self::Equal => Self::NotEqual,
            Self::NotEqual => Self::Equal,
            Self::Less => Self::GreaterOrEqual,
            Self::LessOrEqual => Self::Greater,
            Self::Greater => Self::LessOrEqual,
            Self::GreaterOrEqual => Self::Less,
        }
    }
}

/// An arithmetic operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Arithmetic {
    /// `+`
    Add,
    /// `-`
    Subtract,
    /// `*`
    Multiply,
    /// `/`
    Divide,
    /// `%`
    Remainder,
}

/// A conversion between two types.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cast {
    /// The type of the operand.
    pub from: Type,
    /// The type of the result.
    pub to: Type,
    /// The query's zone, if the conversion needs one. The default is UTC.
    pub zone: Option<String>,
    /// Whether a value that cannot be converted becomes null.
    pub is_try: bool,
    /// Whether it makes an `ANY` a `TIMESTAMPTZ` that is compared with a date. A small number then counts days.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_beside_date: bool,
    /// It is there if it makes an `ANY` a `TEXT` that is compared with times in literals.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub beside_times: Option<TimeLiterals>,
    /// The name of the operand, for errors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
}

/// Literals that hold times. A field with another spelling of such a time is equal to that literal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeLiterals {
    /// Their texts.
    pub texts: Vec<String>,
    /// The query's zone. The default is UTC.
    pub zone: Option<String>,
}

impl Expr {
    /// The maximum number of calls within each other. It bounds the stack of an evaluation.
    pub const MAX_DEPTH: usize = 256;

    /// Returns the condition that all of these hold.
    pub fn and(conditions: Vec<Self>) -> Self {
        match <[Self; 1]>::try_from(conditions) {
            Ok([only]) => only,
            Err(none) if none.is_empty() => Self::Constant(Value::Boolean(true)),
            Err(several) => Self::Call(Operation::And, several),
        }
    }

    /// Splits a condition at each `AND`.
    pub fn conjuncts(self) -> Vec<Self> {
        match self {
            Self::Call(Operation::And, operands) => operands.into_iter().flat_map(Self::conjuncts).collect(),
            other => vec![other],
        }
    }

    /// Returns the value of a constant.
    pub fn as_constant(&self) -> Option<&Value> {
        if let Self::Constant(value) = self { Some(value) } else { None }
    }

    /// Returns the operands of a call. Other expressions have none.
    pub fn operands(&self) -> &[Self] {
        if let Self::Call(_, operands) = self { operands } else { &[] }
    }

    /// Returns the number of its columns, constants and calls.
    pub fn size(&self) -> usize {
        1 + self.operands().iter().map(Self::size).sum::<usize>()
    }

    /// Returns the largest number of calls within each other.
    pub fn depth(&self) -> usize {
        self.operands().iter().map(|operand| operand.depth() + 1).max().unwrap_or(0)
    }

    /// Passes each use of a column to a function.
    pub fn columns(&self, visit: &mut dyn FnMut(usize)) {
        match self {
            Self::Column(column) => visit(*column),
            _ => self.operands().iter().for_each(|operand| operand.columns(visit)),
        }
    }

    /// Replaces each use of a column.
    pub fn substitute(&mut self, replacement: &mut dyn FnMut(usize) -> Self) {
        match self {
            Self::Column(column) => *self = replacement(*column),
            Self::Constant(_) => {}
            Self::Call(_, operands) => operands.iter_mut().for_each(|operand| operand.substitute(replacement)),
        }
    }

    /// Returns false if it has a result for every row.
    pub fn can_fail(&self) -> bool {
        let Self::Call(operation, operands) = self else { return false };
        let fails_itself = match operation {
            Operation::Arithmetic(Arithmetic::Divide | Arithmetic::Remainder, _) => {
                !matches!(operands.last(), Some(Self::Constant(Value::Integer(1..))))
            }
            Operation::Arithmetic(..) | Operation::RoundTime(_) | Operation::OnlyValue | Operation::Series(_) => true,
            // The name can be ambiguous.
            Operation::Member | Operation::JsonMember => true,
            Operation::Negate(of) => of.is_integer(),
            Operation::Cast(cast) => !cast.is_try && crate::cast::can_fail(&cast.from, &cast.to),
            Operation::Function(id, _) => functions::find(id).is_none_or(|function| function.can_fail),
            _ => false,
        };
        fails_itself || operands.iter().any(Self::can_fail)
    }

    /// Prepares it for evaluation.
    ///
    /// # Errors
    /// Fails for an unknown function or zone, and for a constant pattern or format that is not valid.
    pub fn compile(&self) -> Result<Program, Error> {
        Program::new(self)
    }

    fn flatten(&self, terms: &mut Vec<Term>) {
        self.operands().iter().for_each(|operand| operand.flatten(terms));
        terms.push(match self {
            Self::Column(column) => Term::Column(*column),
            Self::Constant(value) => {
                let mut bytes = Vec::new();
                codec::write(value, &mut bytes);
                Term::Constant(BASE64_STANDARD.encode(bytes))
            }
            Self::Call(operation, operands) => Term::Call(operation.clone(), operands.len()),
        });
    }

    fn from_terms(terms: Vec<Term>) -> Option<Self> {
        let mut stack = Vec::new();
        for term in terms {
            let expr = match term {
                Term::Column(column) => Self::Column(column),
                Term::Constant(text) => Self::Constant(codec::read(&mut &BASE64_STANDARD.decode(text).ok()?[..]).ok()?),
                Term::Call(operation, count) => Self::Call(operation, stack.split_off(stack.len().checked_sub(count)?)),
            };
            stack.push((expr.depth() <= Self::MAX_DEPTH).then_some(expr)?);
        }
        stack.pop().filter(|_| stack.is_empty())
    }
}

/// A stored expression is a list of these in postfix order, because parsers of JSON limit its depth.
#[derive(Serialize, Deserialize)]
enum Term {
    Column(usize),
    /// The bytes of [`codec::write`], in Base64.
    Constant(String),
    /// An operation with the number of its operands.
    Call(Operation, usize),
}

impl Serialize for Expr {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut terms = Vec::new();
        self.flatten(&mut terms);
        terms.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Expr {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::from_terms(Vec::deserialize(deserializer)?)
            .ok_or_else(|| serde::de::Error::custom("the expression is malformed or nested too deeply"))
    }
}
