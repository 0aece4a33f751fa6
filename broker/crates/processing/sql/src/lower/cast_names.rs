//! Gives each cast of a column or a field its name, so that the reason for a fault can say which one was wrong.

use crate::columns::Columns;
use crate::tree::Op;
use sql_expr::{Expr, Operation, Value};

/// Returns an operator whose casts have names.
pub(super) fn with_names(op: &Op, columns: &Columns) -> Op {
    let mut op = op.clone();
    if let Op::Filter(expr) | Op::Compute(_, expr) | Op::Unnest { array: expr, .. } = &mut op {
        name_casts(expr, columns);
    }
    op
}

fn name_casts(expr: &mut Expr, columns: &Columns) {
    let Expr::Call(operation, operands) = expr else { return };
    if let Operation::Cast(cast) = operation {
        cast.field = operands.first().and_then(|operand| path(operand, columns));
    }
    for operand in operands {
        name_casts(operand, columns);
    }
}

/// Returns the name of a column or of a field within one, such as `trip.minutes`.
fn path(expr: &Expr, columns: &Columns) -> Option<String> {
    match (expr, expr.operands()) {
        (Expr::Column(id), _) => Some(format!("{:.100}", columns[*id].name)).filter(|name| !name.is_empty()),
        (Expr::Call(Operation::Subscript | Operation::Member, _), [object, Expr::Constant(Value::Text(name))]) => {
            Some(format!("{}.{:.100}", path(object, columns)?, &**name))
        }
        (Expr::Call(Operation::Subscript | Operation::Field(_), _), [whole, ..]) => path(whole, columns),
        _ => None,
    }
}
