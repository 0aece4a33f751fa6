//! Predicates, and the expressions that evaluate only some of their operands.

use super::builder::check_repeats;
use super::coercion::operand_type;
use super::walk::BindError;
use super::{Binder, Typed, operator};
use crate::dialect::Dialect;
use crate::syntax::Call;
use sql_expr::{Comparison, Operation, Type};
use sqlparser::ast::{self, Expr as Ast, JsonPredicateType};

impl Binder<'_> {
    /// Binds a predicate that is written with keywords. Returns `None` for other expressions.
    pub fn predicate(&mut self, whole: &Ast) -> Result<Option<Typed>, BindError> {
        let (test, is_negated) = match whole {
            Ast::IsNull(expr) | Ast::IsNotNull(expr) => {
                let value = self.bind(expr)?;
                (self.builder().test(Operation::IsNull, vec![value])?, matches!(whole, Ast::IsNotNull(_)))
            }
            Ast::IsUnknown(expr) | Ast::IsNotUnknown(expr) => {
                let value = self.bind_as(expr, &Type::Boolean)?;
                (self.builder().test(Operation::IsNull, vec![value])?, matches!(whole, Ast::IsNotUnknown(_)))
            }
            Ast::IsTrue(expr) | Ast::IsNotTrue(expr) | Ast::IsFalse(expr) | Ast::IsNotFalse(expr) => {
                let value = self.bind_as(expr, &Type::Boolean)?;
                let truth = matches!(whole, Ast::IsTrue(_) | Ast::IsNotTrue(_));
                (self.builder().is_not(truth, value)?, matches!(whole, Ast::IsTrue(_) | Ast::IsFalse(_)))
            }
            Ast::IsDistinctFrom(a, b) | Ast::IsNotDistinctFrom(a, b) => {
                let operands = [self.bind(a)?, self.bind(b)?];
                (self.builder().relate(Operation::IsDistinct, operands)?, matches!(whole, Ast::IsNotDistinctFrom(..)))
            }
            Ast::IsJson { expr, kind, unique_keys: None, negated } => (self.is_json(expr, kind.as_ref())?, *negated),
            Ast::Between { expr, negated, low, high } => (self.between(expr, low, high)?, *negated),
            Ast::In { expr, target: ast::InTarget::List(list), negated, global: false } => {
                (self.is_in(expr, list)?, *negated)
            }
            Ast::AnyOp { left, compare_op, right, is_some: _ } => {
                (self.compare_any(left, compare_op, right, false)?, false)
            }
            Ast::AllOp { left, compare_op, right } => (self.compare_any(left, compare_op, right, true)?, true),
            Ast::Like { negated, any: false, expr, pattern, escape_char } => {
                // Flink has no default escape character.
                let none = Ast::value(ast::Value::SingleQuotedString(String::new()));
                let default = (self.scope.dialect() == Dialect::Flink).then_some(&none);
                (self.call_with("like", &[expr, pattern], escape_char.as_deref().or(default))?, *negated)
            }
            Ast::ILike { negated, any: false, expr, pattern, escape_char } => {
                (self.call_with("ilike", &[expr, pattern], escape_char.as_deref())?, *negated)
            }
            Ast::SimilarTo { negated, expr, pattern, escape_char } => {
                (self.call_with("similar_to", &[expr, pattern], escape_char.as_deref())?, *negated)
            }
            _ => return Ok(None),
        };
        Ok(Some(self.builder().negate_if(is_negated, test)?))
    }

    pub fn comparison(&mut self, comparison: Comparison, left: &Ast, right: &Ast) -> Result<Typed, BindError> {
        // Two written rows are compared value by value. Any other operands are lists of one value.
        let (left, right) = row_values(left).zip(row_values(right)).unwrap_or((vec![left], vec![right]));
        let left = self.bind_all(left)?;
        let right = self.bind_all(right)?;
        Ok(self.builder().compare_lists(comparison, left, right)?)
    }

    fn between(&mut self, value: &Ast, low: &Ast, high: &Ast) -> Result<Typed, BindError> {
        let value = self.bind(value)?;
        let low = self.bind(low)?;
        // The upper bound is evaluated only if the value is not below the lower one.
        if low.ty != Type::Any {
            let is_above = self.builder().compare(Comparison::GreaterOrEqual, value.clone(), low.clone())?;
            self.guard.push(self.builder().is_not(false, is_above)?.expr);
        }
        let bounds = [low, self.bind(high)?];
        // A bound with a type shows that of the other one. A string literal has none.
        let common = operand_type(&bounds)
            .filter(|_| value.ty == Type::Any && bounds.iter().all(|bound| bound.ty != Type::Unknown));
        let [low, high] = bounds.map(|bound| match &common {
            Some(ty) if bound.ty == Type::Any => self.builder().cast(bound, ty),
            _ => Ok(bound),
        });
        let is_above = self.builder().compare(Comparison::GreaterOrEqual, value.clone(), low?)?;
        let is_below = self.builder().compare(Comparison::LessOrEqual, value, high?)?;
        Ok(self.builder().test(Operation::And, vec![is_above, is_below])?)
    }

    /// Binds `value IN (list)`, where the value and the items can be rows.
    fn is_in(&mut self, value: &Ast, list: &[Ast]) -> Result<Typed, BindError> {
        let Some((values, rows)) = row_values(value).zip(list.iter().map(row_values).collect::<Option<Vec<_>>>())
        else {
            let value = self.bind(value)?;
            let list = self.bind_all(list)?;
            return Ok(self.builder().is_in(&value, list)?);
        };
        let values = self.bind_all(values)?;
        let mut tests = Vec::new();
        check_repeats(&values, rows.len())?;
        for row in rows {
            let row = self.bind_all(row)?;
            tests.push(self.builder().compare_lists(Comparison::Equal, values.clone(), row)?);
        }
        Ok(self.builder().test(Operation::Or, tests)?)
    }

    /// Binds `ANY`. A comparison holds for `ALL` elements unless its opposite holds for any.
    fn compare_any(
        &mut self,
        value: &Ast,
        symbol: &ast::BinaryOperator,
        array: &Ast,
        is_opposite: bool,
    ) -> Result<Typed, BindError> {
        let comparison = operator::comparison(&symbol.to_string())
            .ok_or_else(|| BindError::unsupported(&format!("the operator {symbol} with ANY or ALL")))?;
        let value = self.bind(value)?;
        let array = self.bind(array)?;
        Ok(self.builder().compare_any(if is_opposite { comparison.negated() } else { comparison }, value, array)?)
    }

    fn is_json(&mut self, value: &Ast, kind: Option<&JsonPredicateType>) -> Result<Typed, BindError> {
        let kinds: &[&str] = match kind {
            Some(JsonPredicateType::Object) => &["object"],
            Some(JsonPredicateType::Array) => &["array"],
            Some(JsonPredicateType::Scalar) => &["string", "number", "boolean", "null"],
            Some(JsonPredicateType::Value) | None => &["object", "array", "string", "number", "boolean", "null"],
        };
        let value = self.bind(value)?;
        Ok(self.builder().is_json(value, kinds)?)
    }

    /// Binds `AND` or `OR`.
    pub fn junction(&mut self, operation: Operation, left: &Ast, right: &Ast) -> Result<Typed, BindError> {
        let left = self.bind_as(left, &Type::Boolean)?;
        // The right operand is evaluated only if the left one has not decided the result.
        self.guard.push(self.builder().is_not(operation == Operation::Or, left.clone())?.expr);
        let right = self.bind_as(right, &Type::Boolean)?;
        Ok(self.builder().test(operation, vec![left, right])?)
    }

    /// Binds `CASE` or `if`. Each branch is a condition, or a value of `operand`, and its result.
    pub fn case(
        &mut self,
        operand: Option<&Ast>,
        branches: &[(&Ast, &Ast)],
        otherwise: Option<&Ast>,
    ) -> Result<Typed, BindError> {
        let operand = operand.map(|operand| self.bind(operand)).transpose()?.map(Typed::resolved);
        check_repeats(operand.as_slice(), branches.len())?;
        let outer_guards = self.guard.len();
        let mut conditions = Vec::new();
        let mut results = Vec::new();
        for (condition, result) in branches {
            let condition = match &operand {
                Some(operand) => {
                    let value = self.bind(condition)?;
                    self.builder().compare(Comparison::Equal, operand.clone(), value)?
                }
                None => self.bind_as(condition, &Type::Boolean)?,
            };
            // A guard is never null, so that an `AND` of several stops at the first that does not hold.
            let is_skipped = self.builder().is_not(true, condition.clone())?;
            self.guard.push(self.builder().negate_if(true, is_skipped.clone())?.expr);
            results.push(self.bind(result)?);
            self.guard.pop();
            self.guard.push(is_skipped.expr);
            conditions.push(condition);
        }
        results.push(otherwise.map_or(Ok(Typed::null()), |result| self.bind(result))?);
        self.guard.truncate(outer_guards);
        let (results, ty) = self.builder().unify(results)?;
        // Each result follows its condition. The last one has none.
        let mut conditions = conditions.into_iter();
        let operands = results.into_iter().flat_map(|result| conditions.next().into_iter().chain([result]));
        Ok(self.builder().apply(Operation::Case, operands.collect(), ty)?)
    }

    /// Binds `coalesce` or `ifnull`.
    pub fn coalesce(&mut self, name: &str, arguments: &[&Ast]) -> Result<Typed, BindError> {
        let outer_guards = self.guard.len();
        let mut values = Vec::new();
        for argument in arguments {
            let value = self.bind(argument)?;
            self.guard.push(self.builder().test(Operation::IsNull, vec![value.clone()])?.expr);
            values.push(value);
        }
        self.guard.truncate(outer_guards);
        Ok(self.builder().call(name, values)?)
    }
}

/// Returns the values of `(a, b)` or `ROW(a, b)`.
pub(super) fn row_values(expr: &Ast) -> Option<Vec<&Ast>> {
    match expr {
        Ast::Nested(inner) => row_values(inner),
        Ast::Tuple(values) => Some(values.iter().collect()),
        Ast::Function(function) => Some(Call::of(function)).filter(|call| call.name == "row")?.values(&[]).ok(),
        _ => None,
    }
}
