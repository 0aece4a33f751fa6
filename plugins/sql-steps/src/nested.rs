//! Lets a scan read `a.b` directly if the query uses nothing else of the undeclared field `a`. It then builds no tree of `a`.

use sql_expr::json::Shape;
use sql_expr::plan::{Input, Operator, RecordPart};
use sql_expr::{Expr, Operation, Type, Value};

/// Rewrites an input and its operators. `is_row_used` says whether anything reads the columns after the last operator.
pub fn narrow(input: &mut Input, operators: &mut [Operator], mut is_row_used: bool) {
    let Input::Record(parts) = input else { return };
    let mut readers = Vec::new();
    for operator in operators {
        match operator {
            Operator::Filter(condition) => readers.push(condition),
            Operator::Project(columns) => {
                readers.extend(columns);
                is_row_used = false;
                break;
            }
            _ => return,
        }
    }
    for (column, part) in parts.iter_mut().enumerate().filter(|_| !is_row_used) {
        if let RecordPart::Field(field) = part
            && *field.shape.of_value() == Shape::Plain(Type::Any)
        {
            field.shape = in_any_case_if(field.shape.has_any_case(), narrowed(column, &mut readers));
        }
    }
}

/// Moves the path that all uses of a column share into its shape.
fn narrowed(column: usize, readers: &mut [&mut Expr]) -> Shape {
    let mut uses = Vec::new();
    readers.iter_mut().for_each(|reader| find_uses(reader, column, &mut uses));
    let name = uses.first().and_then(|first| member(first, column)).map(str::to_owned);
    let Some(name) = name.filter(|_| uses.iter().all(|other| *other == uses[0])) else {
        return Shape::Plain(Type::Any);
    };
    let has_any_case = matches!(*uses[0], Expr::Call(Operation::Member, _));
    uses.into_iter().for_each(|expr| *expr = Expr::Column(column));
    Shape::Member(name, Box::new(in_any_case_if(has_any_case, narrowed(column, readers))))
}

fn in_any_case_if(has_any_case: bool, shape: Shape) -> Shape {
    if has_any_case { Shape::AnyCase(Box::new(shape)) } else { shape }
}

fn find_uses<'a>(expr: &'a mut Expr, column: usize, uses: &mut Vec<&'a mut Expr>) {
    if *expr == Expr::Column(column) || member(expr, column).is_some() {
        uses.push(expr);
    } else if let Expr::Call(_, operands) = expr {
        operands.iter_mut().for_each(|operand| find_uses(operand, column, uses));
    }
}

/// Returns the name in `column.name`.
fn member(expr: &Expr, column: usize) -> Option<&str> {
    let Expr::Call(Operation::Subscript | Operation::Member, operands) = expr else { return None };
    let [Expr::Column(read), Expr::Constant(Value::Text(name))] = operands.as_slice() else { return None };
    (*read == column).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use sql_expr::json;

    #[test]
    fn a_narrowed_column_gives_the_same_values() {
        let step = |of, name: &str| {
            let operation = if name == name.to_lowercase() { Operation::Subscript } else { Operation::Member };
            Expr::Call(operation, vec![of, Expr::Constant(Value::text(name))])
        };
        let any = Shape::Plain(Type::Any);
        for (paths, is_narrowed) in [
            (["a b", "a b"], true),
            (["a b", "a c"], true),
            (["A B", "A B"], true),
            (["a", "c"], false),
            (["a", ""], false),
        ] {
            let whole = paths.map(|path| path.split_whitespace().fold(Expr::Column(0), step));
            let mut rewritten = whole.clone();
            let shape = narrowed(0, &mut rewritten.each_mut());
            assert_eq!(shape != any, is_narrowed);
            for text in [r#"{"c":1,"a":{"b":[2],"c":null}}"#, r#"{"a":[{"b":1}]}"#, r#"{"a":"b"}"#, "{}", "7"] {
                let values = |exprs: &[Expr; 2], shape| {
                    exprs.each_ref().map(|expr| expr.compile()?.eval(&[json::read(text.as_bytes(), shape)?]))
                };
                assert_eq!(values(&rewritten, &shape), values(&whole, &any), "{paths:?} in {text}");
            }
        }
    }
}
