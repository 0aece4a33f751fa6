//! The evaluation of expressions.

mod compile;
mod series;

use crate::functions::Prepared;
use crate::time::Zone;
use crate::{Arithmetic, Cast, Comparison, Error, Json, Operation, Type, Value, cast, number};
use std::cmp::Ordering;

/// An expression that is ready to be evaluated.
#[derive(Debug)]
pub struct Program(Node);

#[derive(Debug)]
#[repr(u8)]
enum Node {
    Column(usize),
    Constant(Value),
    Condition(Box<Condition>),
    /// Comparisons of a column with integers, which hold from the first number to the second.
    Between(usize, i64, i64),
    Cast(Box<(Program, Cast, Zone)>),
    /// The cast of an `ANY` that is compared with literals, each with its instant.
    BesideTimes(Box<(Program, Vec<(i64, Value)>, Zone)>),
    /// The cast of an integer to `NUMERIC`.
    Widen(Box<Program>),
    SortValue(Box<(Program, Zone)>),
    Arithmetic(Box<[Program; 2]>, Arithmetic, Type),
    /// A `CASE` that compares one operand with constants. It has a result for each, and then that of `ELSE`.
    Switch(Box<Program>, Vec<Value>, Vec<Program>),
    Function(Box<Prepared>, Vec<Program>),
    Series(Box<Zone>, Vec<Program>),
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
    /// Compares any two operands.
    CompareBoth([Program; 2], Comparison),
    /// Searches sorted constants, of which there is at least one.
    In { operand: Program, constants: Vec<Value> },
}

impl Program {
    /// Computes the value for a row.
    ///
    /// # Errors
    /// Fails if the row has no result, as for a division by zero.
    pub fn eval(&self, row: &[Value]) -> Result<Value, Error> {
        match &self.0 {
            Node::Column(column) => row.get(*column).cloned().ok_or_else(Error::mismatch),
            Node::Constant(value) => Ok(value.clone()),
            Node::Condition(_) | Node::Between(..) => Ok(self.truth(row)?.map_or(Value::Null, Value::Boolean)),
            Node::BesideTimes(parts) => {
                let (operand, literals, zone) = &**parts;
                cast::beside_times(operand.borrow(row, &mut None)?, literals, zone)
            }
            Node::Cast(parts) => {
                let (operand, cast, zone) = &**parts;
                let converted = match cast.is_beside_date {
                    true => cast::beside_date(operand.borrow(row, &mut None)?, zone),
                    false => cast::convert(operand.borrow(row, &mut None)?, &cast.from, &cast.to, zone),
                };
                converted.or_else(|error| match &cast.field {
                    _ if cast.is_try => Ok(Value::Null),
                    Some(name) => Err(error.in_field(name)),
                    None => Err(error),
                })
            }
            Node::Widen(operand) => match *operand.borrow(row, &mut None)? {
                Value::Integer(integer) => Ok(Value::Numeric(integer.into())),
                Value::Null => Ok(Value::Null),
                _ => Err(Error::mismatch()),
            },
            Node::SortValue(parts) => Ok(cast::sort_value(parts.0.borrow(row, &mut None)?, &parts.1)),
            Node::Arithmetic(both, operator, of) => {
                match (both[0].borrow(row, &mut None)?, both[1].borrow(row, &mut None)?) {
                    (Value::Null, _) | (_, Value::Null) => Ok(Value::Null),
                    (a, b) => number::calculate(*operator, a, b, of),
                }
            }
            Node::Switch(operand, constants, results) => {
                let mut computed = None;
                let value = operand.borrow(row, &mut computed)?;
                let chosen = constants.iter().take_while(|constant| !are_equal(value, constant)).count();
                results.get(chosen).map_or(Ok(Value::Null), |result| result.eval(row))
            }
            Node::Function(function, operands) => call_function(function, operands, row),
            Node::Series(zone, operands) => series::series(&eval_all(operands, row)?, zone),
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
        match &self.0 {
            Node::Between(column, low, high) => match row.get(*column) {
                Some(Value::Integer(integer)) => Ok(Some((low <= integer) & (integer <= high))),
                Some(Value::Null) => Ok(None),
                _ => Err(Error::mismatch()),
            },
            Node::Condition(condition) => condition.truth(row),
            _ => self.truth_of_value(row),
        }
    }

    fn truth_of_value(&self, row: &[Value]) -> Result<Option<bool>, Error> {
        match *self.borrow(row, &mut None)? {
            Value::Boolean(truth) => Ok(Some(truth)),
            Value::Null => Ok(None),
            _ => Err(Error::mismatch()),
        }
    }

    /// Like [`Self::eval`], but does not clone a column or a constant. Any other result stays in `computed`, which
    /// must be `None`.
    #[inline(always)]
    fn borrow<'a>(
        &'a self,
        row: &'a [Value],
        computed: &'a mut Option<Result<Value, Error>>,
    ) -> Result<&'a Value, Error> {
        match &self.0 {
            Node::Column(column) if *column < row.len() => Ok(&row[*column]),
            Node::Constant(value) => Ok(value),
            _ => computed.get_or_insert_with(|| self.eval(row)).as_ref().map_err(copy_error),
        }
    }
}

#[cold]
#[inline(never)]
fn copy_error(error: &Error) -> Error {
    error.clone()
}

#[inline(always)]
fn are_equal(a: &Value, b: &Value) -> bool {
    if let (Value::Text(a), Value::Text(b)) = (a, b) { a == b } else { a.compare(b).is_eq() }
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
                    _ => match operand.borrow(row, &mut None)? {
                        Value::Null => return Ok(None),
                        value => value.compare(constant),
                    },
                };
                Ok(Some(comparison.accepts(order)))
            }
            Self::CompareBoth([a, b], comparison) => Ok(match (a.borrow(row, &mut None)?, b.borrow(row, &mut None)?) {
                (Value::Null, _) | (_, Value::Null) => None,
                (a, b) => cast::check_spellings(a, b).map(|()| Some(comparison.accepts(a.compare(b))))?,
            }),
            Self::In { operand, constants } => Ok(match operand.borrow(row, &mut None)? {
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

#[inline(never)]
fn call_function(function: &Prepared, operands: &[Program], row: &[Value]) -> Result<Value, Error> {
    match operands {
        [a] => function.call(&[a.borrow(row, &mut None)?]),
        [a, b] => function.call(&[a.borrow(row, &mut None)?, b.borrow(row, &mut None)?]),
        [a, b, c] => function.call(&[a.borrow(row, &mut None)?, b.borrow(row, &mut None)?, c.borrow(row, &mut None)?]),
        _ => function.call(&Vec::from_iter(&eval_all(operands, row)?)),
    }
}

#[inline(never)]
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
        (Operation::Place(directions), _) => {
            let mut place = Vec::new();
            for (direction, operand) in directions.iter().zip(operands) {
                direction.write(operand.borrow(row, &mut None)?, &mut place);
            }
            Ok(Value::bytes(&place))
        }
        (Operation::OnlyValue, [rows, value]) => match rows.eval(row)? {
            Value::Integer(2..) => Err(Error::new("a subquery that is used as a value has more than one row")),
            _ => value.eval(row),
        },
        (_, [a]) => unary(operation, a.borrow(row, &mut None)?),
        (_, [a, b]) => binary(operation, a.borrow(row, &mut None)?, b.borrow(row, &mut None)?),
        _ => Err(Error::mismatch()),
    }
}

fn unary(operation: &Operation, value: &Value) -> Result<Value, Error> {
    match (operation, value) {
        (Operation::IsNull, _) => Ok(Value::Boolean(value.is_null())),
        (_, Value::Null) => Ok(Value::Null),
        (Operation::Not, Value::Boolean(truth)) => Ok(Value::Boolean(!truth)),
        (Operation::MatchValue, _) => Ok(cast::match_value(value)),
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
        (Operation::CompareAny(comparison), Value::Array(elements)) => {
            let is_found = elements.iter().any(|element| !element.is_null() && comparison.accepts(a.compare(element)));
            if !is_found && elements.iter().any(Value::is_null) { Value::Null } else { Value::Boolean(is_found) }
        }
        (Operation::Subscript, _) => subscript(a, b).unwrap_or_default(),
        (Operation::Member | Operation::JsonMember, Value::Text(name)) if let Value::Json(object) = a => {
            match object.get_in_any_case(name)? {
                None => Value::Null,
                Some(Json::Null) if matches!(operation, Operation::Member) => Value::Null,
                Some(member) => Value::Json(member.clone()),
            }
        }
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
