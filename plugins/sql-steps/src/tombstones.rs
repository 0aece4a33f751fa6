//! What an attached query does with a tombstone.
//!
//! A tombstone must reach every topic that may have its key, so conditions on the value do not apply to it. Conditions on the
//! caller do, with null for each field, because it would otherwise show or delete the key of another tenant.
//!
//! Its row passes a function plugin like any other, with a further column that has the [`Sources`] of all columns for the next step.

use crate::Outcome;
use crate::input::{self, RowSource, is_of_caller};
use crate::operators::Operators;
use crate::output::{self, Inherited, Writer, Written};
use crate::rows::{FOREIGN, Row, RowChange};
use millrace::Record;
use sql_expr::plan::{Input, Operator, Output, RecordPart, Results, StepConfig};
use sql_expr::{Expr, Value};
use std::cell::OnceCell;

/// What a column is computed from, as bits.
type Sources = u8;
const VALUE: Sources = 1;
const CALLER: Sources = 2;

/// The part of a step that applies to tombstones.
pub struct Tombstones {
    /// The sources of the columns of a scan.
    scanned: Vec<Sources>,
    all_operators: Vec<Operator>,
    /// The operators that apply, and the sources of their results. They are the same for each tombstone.
    prepared: OnceCell<Outcome<(Operators, Vec<Sources>)>>,
}

impl Tombstones {
    /// Returns `None` if the step is not of an attached query.
    pub fn new(config: &StepConfig) -> Option<Self> {
        let (Output::Results(Results { is_attached: true, .. }) | Output::Call { is_attached: true, .. }) =
            config.output
        else {
            return None;
        };
        let of_part = |part: &RecordPart| match part {
            RecordPart::Field(_) | RecordPart::Value(_) => VALUE,
            _ if is_of_caller(part) => CALLER,
            _ => 0,
        };
        let scanned =
            if let Input::Record(parts) = &config.input { parts.iter().map(of_part).collect() } else { Vec::new() };
        Some(Self { scanned, all_operators: config.before.clone(), prepared: OnceCell::new() })
    }

    pub fn pass(&self, record: &Record, source: &RowSource, writer: &Writer, out: &mut Vec<Written>) -> Outcome {
        let mut run = |row: &mut Row, sources: &[Sources], headers| {
            let (operators, sources) =
                self.prepared.get_or_init(|| without_value(sources, &self.all_operators)).as_ref()?;
            operators.run(row, &mut |row, _| result(row, sources, writer, headers).map(|written| out.push(written)))
        };
        match source {
            RowSource::Record(scan) => {
                scan.with_row(record, &mut |row| run(row, &self.scanned, Inherited::All(record)))
            }
            RowSource::Returned(shape) => {
                input::returned(record, shape)?.into_iter().try_for_each(|RowChange { mut row, .. }| {
                    let sources = row.remove(row.len().checked_sub(2).ok_or(FOREIGN)?);
                    run(&mut row, sources.as_bytes().ok_or(FOREIGN)?, Inherited::WithoutCall(record))
                })
            }
            RowSource::Rows => Err(FOREIGN.to_owned()),
        }
    }
}

fn result(row: &[Value], sources: &[Sources], writer: &Writer, headers: Inherited) -> Outcome<Written> {
    match writer {
        Writer::Results(results) => results.tombstone(row, &|column| sources[column] & VALUE == 0, headers),
        Writer::Call { arguments, guard } => {
            let inputs = arguments.iter().map(|(column, _)| column).chain(guard);
            let of_result = inputs.fold(0, |all, column| all | sources[*column]);
            // A function that needs the value is not called, because the column of the sources is not true.
            let guard = if of_result & VALUE == 0 { *guard } else { Some(row.len()) };
            let row = [row, &[Value::bytes(&[sources, &[of_result]].concat())]].concat();
            output::call(arguments, guard, &[RowChange { row, is_insertion: true }], headers)
        }
        Writer::Rows { .. } | Writer::Table | Writer::Versions => Err(FOREIGN.to_owned()),
    }
}

/// Returns the operators that apply to a record without a value, and the sources of their columns.
fn without_value(sources: &[Sources], operators: &[Operator]) -> Outcome<(Operators, Vec<Sources>)> {
    let (mut kept, mut columns) = (Vec::new(), sources.to_vec());
    for operator in operators {
        let of = |expression: &Expr| {
            let mut all = 0;
            expression.columns(&mut |column| all |= columns[column]);
            all
        };
        let applies = |expression: &Expr| of(expression) != VALUE;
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
                columns.extend([columns[*time] | VALUE; 2]);
            }
            Operator::Filter(_) => kept.push(operator.clone()),
            Operator::SetTime(_) | Operator::LookUp { .. } => {}
        }
    }
    Ok((Operators::new(&kept)?, columns))
}
