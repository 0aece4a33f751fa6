//! The evaluation of expressions.

use crate::functions::{self, Prepared};
use crate::time::Zone;
use crate::{Cast, Comparison, Error, Expr, Json, Operation, Type, Value, cast, number};
use std::borrow::Cow;
use std::cmp::Ordering;

/// An expression that is ready to be evaluated.
#[derive(Debug)]
pub struct Program(Node);

#[derive(Debug)]
enum Node {
    Column(usize),
    Constant(Value),
    Condition(Box<Condition>),
    Cast(Box<(Program, Cast, Zone)>),
    Function(Box<Prepared>, Vec<Program>),
    Call(Operation, Vec<Program>),
}

/// The operations of most filters. They work on truth values, and create no [`Value`].
#[derive(Debug)]
enum Condition {
    /// `AND` if false decides the result, and `OR` if true does.
    Junction { decisive: bool, operands: Vec<Program> },
    /// Compares an operand with a constant that is not null. `column` is set if the operand is that column, or its cast
    /// from `ANY` to `BOOLEAN`, `NUMERIC` or `TEXT`.
    Compare { operand: Program, column: Option<usize>, comparison: Comparison, constant: Value },
    /// Searches sorted constants, of which there is at least one.
    In { operand: Program, constants: Vec<Value> },
}

impl Program {
    pub(crate) fn new(expr: &Expr) -> Result<Self, Error> {
        let (operation, operands) = match expr {
            Expr::Column(column) => return Ok(Self(Node::Column(*column))),
            Expr::Constant(value) => return Ok(Self(Node::Constant(value.clone()))),
            Expr::Call(operation, operands) => (operation, operands.as_slice()),
        };
        let all = || operands.iter().map(Self::new).collect::<Result<Vec<_>, _>>();
        let zone = |name: &Option<String>| name.as_deref().map_or(Ok(Zone::UTC), Zone::named);
        let condition = |condition| Node::Condition(Box::new(condition));
        Ok(Self(match (operation, operands) {
            (Operation::And, _) => condition(Condition::Junction { decisive: false, operands: all()? }),
            (Operation::Or, _) => condition(Condition::Junction { decisive: true, operands: all()? }),
            (&Operation::Compare(comparison), [operand, Expr::Constant(constant)]) if !constant.is_null() => {
                let (column, constant) = (compared_column(operand), constant.clone());
                condition(Condition::Compare { operand: Self::new(operand)?, column, comparison, constant })
            }
            (Operation::CompareAny(Comparison::Equal), [operand, Expr::Constant(Value::Array(list))])
                if !list.is_empty() =>
            {
                let mut constants = list.to_vec();
                constants.sort_unstable_by(Value::compare);
                condition(Condition::In { operand: Self::new(operand)?, constants })
            }
            (Operation::Cast(cast), [operand]) => {
                Node::Cast(Box::new((Self::new(operand)?, Cast::clone(cast), zone(&cast.zone)?)))
            }
            (Operation::Function(id, name), _) => {
                let function = functions::find(id).ok_or_else(|| Error::new(format!("there is no function {id}")))?;
                let constants = Vec::from_iter(operands.iter().map(Expr::as_constant));
                Node::Function(Box::new(function.prepare(&constants, zone(name)?)?), all()?)
            }
            _ => Node::Call(operation.clone(), all()?),
        }))
    }

    /// Computes the value for a row.
    ///
    /// # Errors
    /// Fails if the row has no result, as for a division by zero.
    pub fn eval(&self, row: &[Value]) -> Result<Value, Error> {
        match &self.0 {
            Node::Column(column) => row.get(*column).cloned().ok_or_else(Error::mismatch),
            Node::Constant(value) => Ok(value.clone()),
            Node::Condition(condition) => Ok(condition.truth(row)?.map_or(Value::Null, Value::Boolean)),
            Node::Cast(parts) => {
                let (operand, cast, zone) = &**parts;
                cast::convert(&*operand.borrow(row)?, &cast.from, &cast.to, zone).or_else(|error| match &cast.field {
                    _ if cast.is_try => Ok(Value::Null),
                    Some(name) => Err(error.in_field(name)),
                    None => Err(error),
                })
            }
            Node::Function(function, operands) => match operands.as_slice() {
                [a] => function.call(std::slice::from_ref(&*a.borrow(row)?)),
                [a, b] => function.call(&[a.eval(row)?, b.eval(row)?]),
                [a, b, c] => function.call(&[a.eval(row)?, b.eval(row)?, c.eval(row)?]),
                _ => function.call(&eval_all(operands, row)?),
            },
            Node::Call(operation, operands) => call(operation, operands, row),
        }
    }

    /// Returns true if a condition is true for a row, and false if it is false or null.
    ///
    /// # Errors
    /// Fails like [`Self::eval`].
    #[inline]
    pub fn holds(&self, row: &[Value]) -> Result<bool, Error> {
        Ok(self.truth(row)? == Some(true))
    }

    #[inline]
    fn truth(&self, row: &[Value]) -> Result<Option<bool>, Error> {
        if let Node::Condition(condition) = &self.0 {
            return condition.truth(row);
        }
        match *self.borrow(row)? {
            Value::Boolean(truth) => Ok(Some(truth)),
            Value::Null => Ok(None),
            _ => Err(Error::mismatch()),
        }
    }

    /// Like [`Self::eval`], but does not clone a column or a constant.
    #[inline]
    fn borrow<'a>(&'a self, row: &'a [Value]) -> Result<Cow<'a, Value>, Error> {
        match &self.0 {
            Node::Column(column) => row.get(*column).map(Cow::Borrowed).ok_or_else(Error::mismatch),
            Node::Constant(value) => Ok(Cow::Borrowed(value)),
            _ => self.eval(row).map(Cow::Owned),
        }
    }
}

/// Returns the `column` of [`Condition::Compare`].
fn compared_column(operand: &Expr) -> Option<usize> {
    match (operand, operand.operands()) {
        (Expr::Column(column), _) => Some(*column),
        (Expr::Call(Operation::Cast(cast), _), [Expr::Column(column)]) => {
            matches!((&cast.from, &cast.to), (Type::Any, Type::Boolean | Type::Numeric(None) | Type::Text))
                .then_some(*column)
        }
        _ => None,
    }
}

impl Condition {
    fn truth(&self, row: &[Value]) -> Result<Option<bool>, Error> {
        match self {
            Self::Junction { decisive, operands } => {
                let mut result = Some(!decisive);
                for operand in operands {
                    match operand.truth(row)? {
                        Some(truth) if truth == *decisive => return Ok(Some(truth)),
                        Some(_) => {}
                        None => result = None,
                    }
                }
                Ok(result)
            }
            Self::Compare { operand, column, comparison, constant } => {
                let order = match (column.and_then(|column| row.get(column)), constant) {
                    (Some(Value::Boolean(a) | Value::Json(Json::Boolean(a))), Value::Boolean(b)) => a.cmp(b),
                    (Some(Value::Integer(a)), Value::Integer(b)) => a.cmp(b),
                    (Some(Value::Numeric(a) | Value::Json(Json::Number(a))), Value::Numeric(b)) => a.compare(b),
                    (Some(Value::Text(a) | Value::Json(Json::String(a))), Value::Text(b)) => {
                        a.as_bytes().cmp(b.as_bytes())
                    }
                    _ => match &*operand.borrow(row)? {
                        Value::Null => return Ok(None),
                        value => value.compare(constant),
                    },
                };
                Ok(Some(comparison.accepts(order)))
            }
            Self::In { operand, constants } => Ok(match &*operand.borrow(row)? {
                Value::Null => None,
                value if constants.binary_search_by(|constant| constant.compare(value)).is_ok() => Some(true),
                _ if constants.last().is_some_and(Value::is_null) => None,
                _ => Some(false),
            }),
        }
    }
}

fn eval_all(operands: &[Program], row: &[Value]) -> Result<Vec<Value>, Error> {
    operands.iter().map(|operand| operand.eval(row)).collect()
}

fn call(operation: &Operation, operands: &[Program], row: &[Value]) -> Result<Value, Error> {
    match (operation, operands) {
        (Operation::Case, _) => {
            let (branches, otherwise) = operands.as_chunks();
            for [condition, result] in branches {
                if condition.holds(row)? {
                    return result.eval(row);
                }
            }
            otherwise.first().map_or(Ok(Value::Null), |result| result.eval(row))
        }
        (Operation::Coalesce, _) => {
            let mut results = operands.iter().map(|operand| operand.eval(row));
            results.find(|result| !matches!(result, Ok(Value::Null))).unwrap_or(Ok(Value::Null))
        }
        (Operation::Greatest, _) => extreme(Ordering::Greater, operands, row),
        (Operation::Least, _) => extreme(Ordering::Less, operands, row),
        (Operation::Array, _) => eval_all(operands, row).map(Value::array),
        (Operation::Row, _) => eval_all(operands, row).map(Value::row),
        (Operation::Slice, _) => Ok(slice(&eval_all(operands, row)?)),
        (_, [a]) => unary(operation, &*a.borrow(row)?),
        (_, [a, b]) => binary(operation, &*a.borrow(row)?, &*b.borrow(row)?),
        _ => Err(Error::mismatch()),
    }
}

fn unary(operation: &Operation, value: &Value) -> Result<Value, Error> {
    match (operation, value) {
        (Operation::IsNull, _) => Ok(Value::Boolean(value.is_null())),
        (_, Value::Null) => Ok(Value::Null),
        (Operation::Not, Value::Boolean(truth)) => Ok(Value::Boolean(!truth)),
        (Operation::Negate(of), _) => number::negate(value, of),
        (Operation::RoundTime(digits), _) => cast::round_time(value, *digits),
        (Operation::Field(at), Value::Row(fields)) => fields.get(*at).cloned().ok_or_else(Error::mismatch),
        _ => Err(Error::mismatch()),
    }
}

fn binary(operation: &Operation, a: &Value, b: &Value) -> Result<Value, Error> {
    Ok(match (operation, b) {
        (Operation::IsDistinct, _) => Value::Boolean(a.compare(b).is_ne()),
        (Operation::CompareAny(_), Value::Array(elements)) if elements.is_empty() => Value::Boolean(false),
        _ if a.is_null() || b.is_null() => Value::Null,
        (Operation::Compare(comparison), _) => Value::Boolean(comparison.accepts(a.compare(b))),
        (Operation::CompareAny(comparison), Value::Array(elements)) => {
            let is_found = elements.iter().any(|element| !element.is_null() && comparison.accepts(a.compare(element)));
            if !is_found && elements.iter().any(Value::is_null) { Value::Null } else { Value::Boolean(is_found) }
        }
        (Operation::Arithmetic(operator, of), _) => return number::calculate(*operator, a, b, of),
        (Operation::Subscript, _) => subscript(a, b).unwrap_or_default(),
        _ => return Err(Error::mismatch()),
    })
}

fn extreme(wanted: Ordering, operands: &[Program], row: &[Value]) -> Result<Value, Error> {
    let mut best = Value::Null;
    for operand in operands {
        let value = operand.eval(row)?;
        if best.is_null() || (!value.is_null() && value.compare(&best) == wanted) {
            best = value;
        }
    }
    Ok(best)
}

fn subscript(container: &Value, key: &Value) -> Option<Value> {
    let index = || match key {
        Value::Integer(position) => usize::try_from(*position).ok()?.checked_sub(1),
        Value::Json(Json::Number(position)) => usize::try_from(position.to_i64()?).ok()?.checked_sub(1),
        _ => None,
    };
    match (container, key) {
        (Value::Array(entries), Value::Text(_)) => entries.iter().find_map(|entry| match entry {
            Value::Row(entry) if entry.first() == Some(key) => entry.last().cloned(),
            _ => None,
        }),
        (Value::Array(elements), _) => elements.get(index()?).cloned(),
        (Value::Json(json), Value::Text(name) | Value::Json(Json::String(name))) => {
            json.member(name.as_bytes()).cloned().map(Value::any)
        }
        (Value::Json(Json::Array(elements)), _) => elements.get(index()?).cloned().map(Value::any),
        _ => None,
    }
}

fn slice(operands: &[Value]) -> Value {
    let [Value::Array(elements), Value::Integer(first), Value::Integer(last)] = operands else { return Value::Null };
    let [from, to] = [first.saturating_sub(1), *last].map(|bound| bound.clamp(0, elements.len() as i64) as usize);
    Value::array(elements.get(from..to).unwrap_or_default().to_vec())
}
