//! Gives each cast of a column or a field its name, so that the reason for a fault can say which one was wrong.

use crate::columns::Columns;
use crate::tree::Op;
use sql_expr::{Expr, Operation, Value};
use sql_plan::Operator;

/// Returns an operator whose casts have names.
pub(super) fn added(op: &Op, columns: &Columns) -> Op {
    let mut op = op.clone();
    if let Op::Filter(expr) | Op::Compute(_, expr) | Op::Unnest { array: expr, .. } = &mut op {
        rename(expr, &|operand| path(operand, columns));
    }
    op
}

/// Removes the names again. They can be aliases, which say nothing about a state.
pub(super) fn remove(operator: &mut Operator) {
    match operator {
        Operator::Filter(expr) | Operator::Unnest { array: expr, .. } => simplify(expr),
        Operator::Project(exprs) => exprs.iter_mut().for_each(simplify),
        _ => {}
    }
}

/// Leaves of each cast what the plans of all releases have.
fn simplify(expr: &mut Expr) {
    let Expr::Call(operation, operands) = expr else { return };
    if let Operation::Cast(cast) = operation {
        (cast.field, cast.is_beside_date) = (None, false);
    }
    operands.iter_mut().for_each(simplify);
}

fn rename(expr: &mut Expr, name: &dyn Fn(&Expr) -> Option<String>) {
    let Expr::Call(operation, operands) = expr else { return };
    if let Operation::Cast(cast) = operation {
        cast.field = operands.first().and_then(name);
    }
    operands.iter_mut().for_each(|operand| rename(operand, name));
}

fn path(expr: &Expr, columns: &Columns) -> Option<String> {
    match (expr, expr.operands()) {
        (Expr::Column(id), _) => Some(format!("{:.100}", columns[*id].name)).filter(|name| !name.is_empty()),
        (Expr::Call(Operation::Subscript, _), [object, Expr::Constant(Value::Text(name))]) => {
            Some(format!("{}.{:.100}", path(object, columns)?, &**name))
        }
        (Expr::Call(Operation::Subscript | Operation::Field(_), _), [whole, ..]) => path(whole, columns),
        _ => None,
    }
}
