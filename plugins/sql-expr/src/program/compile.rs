//! Chooses the fastest node for each part of an expression.

use super::{Condition, Node, Program};
use crate::cast::instant_in;
use crate::time::Zone;
use crate::{Cast, Comparison, Error, Expr, Operation, Type, Value, functions};

impl Program {
    pub(crate) fn new(expr: &Expr) -> Result<Self, Error> {
        let (operation, operands) = match expr {
            Expr::Column(column) => return Ok(Self(Node::Column(*column))),
            Expr::Constant(value) => return Ok(Self(Node::Constant(value.clone()))),
            Expr::Call(operation, operands) => (operation, operands.as_slice()),
        };
        if let Some((column, low, high)) = integer_range(expr) {
            return Ok(Self(Node::Between(column, low, high)));
        }
        let all = || Self::all(&mut operands.iter());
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
            (&Operation::Compare(how), [a, b]) => {
                condition(Condition::CompareBoth([Self::new(a)?, Self::new(b)?], how))
            }
            (Operation::Arithmetic(operator, of), [a, b]) => {
                Node::Arithmetic(Box::new([Self::new(a)?, Self::new(b)?]), *operator, of.clone())
            }
            (Operation::Case, _) => return Self::case(operands),
            (Operation::SortValue(name), [operand]) => Node::SortValue(Box::new((Self::new(operand)?, zone(name)?))),
            (Operation::Cast(cast), [operand]) if cast.from.is_integer() && cast.to == Type::NUMERIC => {
                Node::Widen(Box::new(Self::new(operand)?))
            }
            (Operation::Cast(cast), [operand]) if let Some(times) = &cast.beside_times => {
                let zone = zone(&times.zone)?;
                let literal = |text: &String| Some((instant_in(text, &zone)?, Value::text(text)));
                let literals = times.texts.iter().filter_map(literal).collect();
                Node::BesideTimes(Box::new((Self::new(operand)?, literals, zone)))
            }
            (Operation::Cast(cast), [operand]) => {
                Node::Cast(Box::new((Self::new(operand)?, Cast::clone(cast), zone(&cast.zone)?)))
            }
            (Operation::Function(id, name), _) => {
                let function = functions::find(id).ok_or_else(|| Error::new(format!("there is no function {id}")))?;
                let constants = Vec::from_iter(operands.iter().map(Expr::as_constant));
                Node::Function(Box::new(function.prepare(&constants, zone(name)?)?), all()?)
            }
            (Operation::Series(name), _) => Node::Series(Box::new(zone(name)?), all()?),
            _ => Node::Call(operation.clone(), all()?),
        }))
    }

    fn all(exprs: &mut dyn Iterator<Item = &Expr>) -> Result<Vec<Self>, Error> {
        exprs.map(Self::new).collect()
    }

    fn case(operands: &[Expr]) -> Result<Self, Error> {
        let (branches, otherwise) = operands.as_chunks();
        let Some((operand, constants)) = switched_operand(branches) else {
            return Ok(Self(Node::Call(Operation::Case, Self::all(&mut operands.iter())?)));
        };
        let results = Self::all(&mut branches.iter().map(|[_, result]| result).chain(otherwise))?;
        Ok(Self(Node::Switch(Box::new(Self::new(operand)?), constants, results)))
    }
}

/// Returns the operand and the constants of [`Node::Switch`], if all branches have that form.
fn switched_operand(branches: &[[Expr; 2]]) -> Option<(&Expr, Vec<Value>)> {
    let (first, mut constants) = (branches.first()?[0].operands().first()?, Vec::new());
    for [condition, _] in branches {
        let Expr::Call(Operation::Compare(Comparison::Equal), operands) = condition else { return None };
        match operands.as_slice() {
            [operand, Expr::Constant(constant)] if operand == first && !constant.is_null() => {
                constants.push(constant.clone())
            }
            _ => return None,
        }
    }
    Some((first, constants))
}

/// Returns the parts of [`Node::Between`], if a condition has that form.
fn integer_range(condition: &Expr) -> Option<(usize, i64, i64)> {
    match (condition, condition.operands()) {
        (Expr::Call(Operation::And, _), [a, b]) => {
            let (a, b) = (integer_range(a)?, integer_range(b)?);
            (a.0 == b.0).then_some((a.0, a.1.max(b.1), a.2.min(b.2)))
        }
        (Expr::Call(Operation::Compare(how), _), &[Expr::Column(column), Expr::Constant(Value::Integer(bound))]) => {
            match how {
                Comparison::Equal => Some((column, bound, bound)),
                Comparison::NotEqual => None,
                Comparison::Less => Some((column, i64::MIN, bound.checked_sub(1)?)),
                Comparison::LessOrEqual => Some((column, i64::MIN, bound)),
                Comparison::Greater => Some((column, bound.checked_add(1)?, i64::MAX)),
                Comparison::GreaterOrEqual => Some((column, bound, i64::MAX)),
            }
        }
        _ => None,
    }
}

/// Returns the `column` of [`Condition::Compare`].
fn compared_column(operand: &Expr) -> Option<usize> {
    match (operand, operand.operands()) {
        (Expr::Column(column), _) => Some(*column),
        (Expr::Call(Operation::Cast(cast), _), [Expr::Column(column)]) if cast.beside_times.is_none() => {
            matches!((&cast.from, &cast.to), (Type::Any, Type::Boolean | Type::Numeric(None) | Type::Text))
                .then_some(*column)
        }
        _ => None,
    }
}
