//! Builds and recognizes the few forms of expressions that matter to a plan.

use crate::bind::{Tags, Typed};
use crate::columns::{Columns, Id, field_tags};
use sql_expr::functions::{self, Kind};
use sql_expr::{Comparison, Expr, Interval, Operation, Type, Value};

pub(crate) const NULL: Expr = Expr::Constant(Value::Null);
pub(crate) const TRUE: Expr = Expr::Constant(Value::Boolean(true));

/// Returns the columns of an expression, each once.
pub(crate) fn used_columns(expr: &Expr) -> Vec<Id> {
    let mut ids = Vec::new();
    expr.columns(&mut |id| ids.push(id));
    ids.sort_unstable();
    ids.dedup();
    ids
}

/// Returns each use of a column in an expression, so that it can be replaced.
pub(crate) fn columns_mut(expr: &mut Expr) -> Vec<&mut Id> {
    match expr {
        Expr::Column(id) => vec![id],
        Expr::Constant(_) => Vec::new(),
        Expr::Call(_, operands) => operands.iter_mut().flat_map(columns_mut).collect(),
    }
}

/// Wraps a value that only an operator reads, so that its type and its tags do not matter.
pub(crate) fn untyped(expr: Expr) -> Typed {
    Typed { expr, ty: Type::Unknown, tags: Tags::new() }
}

pub(crate) fn integer(value: i64) -> Expr {
    Expr::Constant(Value::Integer(value))
}

pub(crate) fn compare(how: Comparison, left: Expr, right: Expr) -> Expr {
    Expr::Call(Operation::Compare(how), vec![left, right])
}

pub(crate) fn is_not_null(operand: Expr) -> Expr {
    Expr::Call(Operation::Not, vec![Expr::Call(Operation::IsNull, vec![operand])])
}

/// Returns the parts of an expression that is a comparison.
pub(crate) fn comparison(expr: &Expr) -> Option<(&Expr, Comparison, &Expr)> {
    match (expr, expr.operands()) {
        (Expr::Call(Operation::Compare(how), _), [left, right]) => Some((left, *how, right)),
        _ => None,
    }
}

/// Returns the equalities that each branch of an `OR` has.
pub(crate) fn common_equalities(condition: &Expr) -> Vec<Expr> {
    let Expr::Call(Operation::Or, branches) = condition else { return Vec::new() };
    let mut branches = branches.iter().map(|branch| branch.clone().conjuncts());
    let mut common = branches.next().unwrap_or_default();
    for others in branches {
        common.retain(|candidate| {
            let Some((a, Comparison::Equal, b)) = comparison(candidate) else { return false };
            let forms = [Some((a, Comparison::Equal, b)), Some((b, Comparison::Equal, a))];
            others.iter().any(|other| forms.contains(&comparison(other)))
        });
    }
    common
}

/// Returns the comparison for swapped operands.
pub(crate) fn flipped(how: Comparison) -> Comparison {
    match how {
        Comparison::Less => Comparison::Greater,
        Comparison::LessOrEqual => Comparison::GreaterOrEqual,
        Comparison::Greater => Comparison::Less,
        Comparison::GreaterOrEqual => Comparison::LessOrEqual,
        Comparison::Equal | Comparison::NotEqual => how,
    }
}

/// Returns the largest row number that `condition` can accept, and whether it accepts all up to that.
pub(crate) fn row_limit(condition: &Expr, number: Id) -> Option<(usize, bool)> {
    let (how, bound) = match comparison(condition)? {
        (Expr::Column(id), how, Expr::Constant(Value::Integer(bound))) if *id == number => (how, *bound),
        (Expr::Constant(Value::Integer(bound)), how, Expr::Column(id)) if *id == number => (flipped(how), *bound),
        _ => return None,
    };
    let rows = match how {
        Comparison::Less => bound.saturating_sub(1),
        Comparison::LessOrEqual | Comparison::Equal => bound,
        _ => return None,
    };
    // A top-N keeps at least one row, so a bound below 1 still needs its filter, and so does `= 3`.
    let is_exact = rows == 1 || (rows > 1 && how != Comparison::Equal);
    Some((usize::try_from(rows.max(1)).ok()?, is_exact))
}

/// Returns the time and the constant interval of a sum or a difference of the two.
pub(crate) fn shifted(expr: &Expr) -> Option<(&Expr, Interval)> {
    let Expr::Call(Operation::Function(id, _), operands) = expr else { return None };
    match (functions::find(id)?.name, operands.as_slice()) {
        ("+", [time, Expr::Constant(Value::Interval(by))] | [Expr::Constant(Value::Interval(by)), time]) => {
            Some((time, *by))
        }
        ("-", [time, Expr::Constant(Value::Interval(by))]) => Some((time, by.negated().ok()?)),
        _ => None,
    }
}

/// Like [`shifted`], for a date plus or minus a constant number of days, or cast to its midnight.
pub(crate) fn shifted_date<'a>(expr: &'a Expr, columns: &Columns) -> Option<(&'a Expr, Interval)> {
    let (date, days) = match (expr, expr.operands()) {
        (Expr::Call(Operation::Cast(cast), _), [date]) if (&cast.from, &cast.to) == (&Type::Date, &Type::Timestamp) => {
            return Some((date, Interval { months: 0, days: 0, micros: 0 }));
        }
        (Expr::Call(Operation::Function(id, _), _), [date, Expr::Constant(Value::Integer(days))]) => {
            match functions::find(id)?.name {
                "+" => (date, *days),
                "-" => (date, days.checked_neg()?),
                _ => return None,
            }
        }
        _ => return None,
    };
    is_date(date, columns).then_some((date, Interval { months: 0, days: days.try_into().ok()?, micros: 0 }))
}

/// Returns true if the expression is known to be a `DATE`.
pub(crate) fn is_date(expr: &Expr, columns: &Columns) -> bool {
    type_of(expr, columns) == Some(&Type::Date)
}

/// Returns an undeclared field without the conversion that its context has added, or else the expression itself.
pub(crate) fn without_implicit_cast(expr: &Expr) -> &Expr {
    match (expr, expr.operands()) {
        (Expr::Call(Operation::Cast(cast), _), [operand]) if cast.from == Type::Any => operand,
        (Expr::Call(Operation::SortValue(_), _), [operand]) => operand,
        _ => expr,
    }
}

/// Returns true if the expression is known to be a `TIMESTAMP` or a `TIMESTAMPTZ`.
pub(crate) fn is_timestamp(expr: &Expr, columns: &Columns) -> bool {
    type_of(expr, columns).is_some_and(Type::is_timestamp)
}

/// Returns the type of an expression as far as [`is_timestamp`] needs it. An [`Expr`] does not store its type.
fn type_of<'a>(expr: &'a Expr, columns: &'a Columns) -> Option<&'a Type> {
    let operand = || expr.operands().iter().rev().find_map(|operand| type_of(operand, columns));
    match expr {
        Expr::Column(id) => Some(&columns[*id].ty),
        Expr::Call(Operation::Cast(cast), _) => Some(&cast.to),
        Expr::Call(
            Operation::Coalesce | Operation::Greatest | Operation::Least | Operation::Case | Operation::RoundTime(_),
            _,
        ) => operand(),
        Expr::Call(Operation::Field(at), _) => match operand()? {
            Type::Row(fields) => fields.get(*at).map(|(_, ty)| ty),
            _ => None,
        },
        Expr::Call(Operation::Function(id, _), _) => match functions::find(id)?.result {
            Kind::Timestamp => Some(&Type::Timestamp),
            Kind::TimestampTz => Some(&Type::TimestampTz),
            _ => None,
        },
        _ => None,
    }
}

/// Returns the names and the values of its fields, if `row` is a row.
pub(crate) fn row_fields(row: Typed) -> Vec<(String, Typed)> {
    let Typed { expr, ty: Type::Row(fields), tags: row_tags } = row else { return Vec::new() };
    let values = fields.into_iter().enumerate().map(|(at, (name, ty))| {
        let tags = field_tags(&row_tags, &name);
        (name, Typed { expr: Expr::Call(Operation::Field(at), vec![expr.clone()]), ty, tags })
    });
    values.collect()
}

/// Returns the name of a column or a field with tags from which an expression is computed, and those tags.
pub(crate) fn tagged_input(expr: &Expr, columns: &Columns) -> Option<(String, Tags)> {
    fn named(expr: &Expr, columns: &Columns) -> Option<(String, Typed)> {
        match (expr, expr.operands()) {
            (Expr::Column(id), _) => Some((columns[*id].name.clone(), columns.typed(*id))),
            (Expr::Call(Operation::Field(at), _), [row]) => row_fields(named(row, columns)?.1).into_iter().nth(*at),
            _ => None,
        }
    }
    match named(expr, columns) {
        Some((name, value)) => (!value.tags.is_empty()).then_some((name, value.tags)),
        None => expr.operands().iter().find_map(|operand| tagged_input(operand, columns)),
    }
}

/// Returns a time that is 1970 where `time` is null or fails, if there is such an expression.
pub(crate) fn or_epoch(time: &Expr) -> Option<Expr> {
    let mut time = time.clone();
    if let Expr::Call(Operation::Cast(cast), _) = &mut time {
        cast.is_try = true;
    }
    with_exact_members(&mut time);
    (!time.can_fail()).then(|| Expr::Call(Operation::Coalesce, vec![time, Expr::Constant(Value::TimestampTz(0))]))
}

/// Reads nested fields only by their exact names, which cannot fail.
fn with_exact_members(expr: &mut Expr) {
    let Expr::Call(operation, operands) = expr else { return };
    if *operation == Operation::Member {
        *operation = Operation::Subscript;
    }
    operands.iter_mut().for_each(with_exact_members);
}
