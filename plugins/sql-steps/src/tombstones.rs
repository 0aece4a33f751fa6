//! What an attached query does with a tombstone.
//!
//! A tombstone must reach every topic that may have its key, so conditions on the value do not apply to it. Conditions on the
//! caller do, with null for each field, because it would otherwise show or delete the key of another tenant.

use crate::input::{Scan, is_of_caller};
use crate::operators::Operators;
use crate::output::{Inherited, Writer, Written};
use crate::{Outcome, results};
use millrace::Record;
use sql_expr::{Expr, Value};
use sql_plan::{Input, Operator, Output, RecordPart, ResultPart, Results, StepConfig};

const NO_KEY: &str = "the record is a tombstone, so the query cannot compute its new key; \
                      compute the key from `_key` alone, or set on-fault = \"drop\"";

/// What a column is computed from.
#[derive(Clone, Copy, Default)]
struct Sources {
    value: bool,
    caller: bool,
}

/// The part of a step that applies to tombstones.
pub struct Tombstones {
    operators: Operators,
    /// Whether the key of the result does not depend on the value.
    has_key: bool,
    /// Whether a later step may compare the caller. It gets no row for a tombstone, so none may pass.
    is_undecided: bool,
}

impl Tombstones {
    /// Returns `None` if the step is not of an attached query.
    pub fn new(config: &StepConfig) -> Outcome<Option<Self>> {
        let key = match &config.output {
            Output::Results(Results { is_attached: true, key, .. }) => Some(key),
            Output::Call { is_attached: true, .. } => None,
            _ => return Ok(None),
        };
        let (operators, columns) = match &config.input {
            Input::Record(parts) => without_value(parts, &config.before),
            Input::Rows | Input::Returned(_) => Default::default(),
        };
        let is_known = |column: usize| columns.get(column).is_some_and(|sources| !sources.value);
        Ok(Some(Self {
            operators: Operators::new(&operators)?,
            has_key: results::columns_of(key.unwrap_or(&ResultPart::Unchanged)).all(is_known),
            is_undecided: key.is_none() && columns.iter().any(|sources| sources.caller),
        }))
    }

    pub fn pass(&self, record: &Record, scan: Option<&Scan>, writer: &Writer, out: &mut Vec<Written>) -> Outcome {
        let mut write = |row: &[Value]| {
            match writer {
                Writer::Results(_) if !self.has_key => return Err(NO_KEY.to_owned()),
                Writer::Results(results) => out.push(Written { key: results.key(row)?, ..Written::default() }),
                _ if self.is_undecided => {}
                _ => out.push(Written { headers: Inherited::WithoutCall(record).if_changed(), ..Written::default() }),
            }
            Ok(())
        };
        match scan {
            Some(scan) => scan.with_row(record, &mut |row| self.operators.run(row, &mut |row, _| write(row))),
            None => write(&[]),
        }
    }
}

/// Returns the operators that apply to a record without a value, and the sources of their columns.
fn without_value(parts: &[RecordPart], operators: &[Operator]) -> (Vec<Operator>, Vec<Sources>) {
    let of_part = |part| Sources {
        caller: is_of_caller(part),
        value: matches!(part, RecordPart::Field(_) | RecordPart::Value(_)),
    };
    let (mut kept, mut columns) = (Vec::new(), Vec::from_iter(parts.iter().map(of_part)));
    for operator in operators {
        let of = |expression: &Expr| {
            let mut all = Sources::default();
            expression.columns(&mut |column| {
                all.value |= columns[column].value;
                all.caller |= columns[column].caller;
            });
            all
        };
        let applies = |expression: &Expr| of(expression).caller || !of(expression).value;
        match operator {
            Operator::Filter(condition) if !applies(condition) => {}
            Operator::Project(list) => {
                let or_null = |expression: &Expr| {
                    if applies(expression) { expression.clone() } else { Expr::Constant(Value::Null) }
                };
                kept.push(Operator::Project(list.iter().map(or_null).collect()));
                columns = list.iter().map(of).collect();
            }
            Operator::Unnest { array, .. } => {
                kept.push(Operator::Unnest { array: array.clone(), is_outer: true });
                columns.extend([of(array); 2]);
            }
            Operator::Windows { time, .. } => {
                kept.push(Operator::Unnest { array: Expr::Constant(Value::Null), is_outer: true });
                columns.extend([Sources { value: true, ..columns[*time] }; 2]);
            }
            Operator::Filter(_) => kept.push(operator.clone()),
            Operator::SetTime(_) | Operator::LookUp { .. } => {}
        }
    }
    (kept, columns)
}
