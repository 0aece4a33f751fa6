//! The operators without state. Each passes its rows to the next one at once, so a filter copies nothing.

use crate::Outcome;
use crate::rows::{self, FORMAT, Row};
use sql_expr::plan::{Input, JoinKind, Operator, StepConfig, Windows};
use sql_expr::{Expr, Program, Value};
use std::cell::Cell;

/// Gets a row, and the timestamp that was set for it. It may append columns, but must not change the others.
pub type Receiver<'a> = dyn FnMut(&mut Row, Option<i64>) -> Outcome + 'a;

/// Operators that are ready to run.
pub struct Operators {
    list: Vec<Compiled>,
    /// Whether one of them uses a row again after the receiver has had it.
    repeats_rows: bool,
    pub on_fault: OnFault,
}

/// What becomes of a row for which an operator fails.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnFault {
    /// Its record is rejected.
    Reject,
    /// It is [withheld](crate::withheld).
    Withhold,
    /// It is the row of a table, which keeps a [marker](crate::withheld::marker) in its place.
    Mark,
}

enum Compiled {
    Filter(Program),
    Project(Vec<Program>),
    /// A projection that computes nothing.
    Select(Vec<usize>),
    Unnest {
        array: Program,
        is_outer: bool,
    },
    Windows {
        time: usize,
        windows: Windows,
    },
    /// With the time of the last row.
    SetTime(usize, Cell<Option<i64>>),
    LookUp(LookUp),
}

struct LookUp {
    key: Vec<Program>,
    condition: Condition,
    width: usize,
    kind: JoinKind,
}

/// The optional condition of a join.
pub struct Condition(Option<Program>);

impl Condition {
    pub fn new(condition: Option<&Expr>) -> Outcome<Self> {
        Ok(Self(condition.map(Expr::compile).transpose()?))
    }

    pub fn holds(&self, row: &[Value]) -> Outcome<bool> {
        Ok(self.0.as_ref().map_or(Ok(true), |condition| condition.holds(row))?)
    }
}

impl Operators {
    pub fn new(operators: &[Operator]) -> Outcome<Self> {
        let all = |list: &[Expr]| list.iter().map(Expr::compile).collect::<Result<Vec<_>, _>>();
        let position = |expr: &Expr| if let Expr::Column(column) = expr { Some(*column) } else { None };
        let compile = |operator: &Operator| {
            Ok(match operator {
                Operator::Filter(condition) => Compiled::Filter(condition.compile()?),
                Operator::Project(columns) => match columns.iter().map(position).collect() {
                    Some(positions) => Compiled::Select(positions),
                    None => Compiled::Project(all(columns)?),
                },
                Operator::Unnest { array, is_outer } => {
                    Compiled::Unnest { array: array.compile()?, is_outer: *is_outer }
                }
                &Operator::Windows { time, windows } => Compiled::Windows { time, windows },
                &Operator::SetTime(column) => Compiled::SetTime(column, Cell::default()),
                Operator::LookUp { key, condition, width, kind } => {
                    let condition = Condition::new(condition.as_ref())?;
                    Compiled::LookUp(LookUp { key: all(key)?, condition, width: *width, kind: *kind })
                }
            })
        };
        let last = operators.iter().rfind(|it| !matches!(it, Operator::Filter(_) | Operator::SetTime(_)));
        let repeats_rows = !matches!(last, None | Some(Operator::Project(_)));
        Ok(Self {
            list: operators.iter().map(compile).collect::<Outcome<_>>()?,
            repeats_rows,
            on_fault: OnFault::Reject,
        })
    }

    /// Returns the operators for the input of a step.
    pub fn before(config: &StepConfig) -> Outcome<Self> {
        let on_fault = match config.input {
            _ if !config.withholds => OnFault::Reject,
            Input::Record(_) => OnFault::Mark,
            Input::Rows | Input::Returned(_) => OnFault::Withhold,
        };
        Ok(Self { on_fault, ..Self::new(&config.before)? })
    }

    /// Returns true if their rows can be corrected, so that a fault rejects no record.
    pub fn withholds(&self) -> bool {
        self.on_fault != OnFault::Reject
    }

    pub const fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Returns the row that a receiver has got. It is copied only if an operator still needs it.
    pub fn keep(&self, row: &mut Row) -> Row {
        if self.repeats_rows { row.clone() } else { std::mem::take(row) }
    }

    /// Returns the timestamp that was last set for a row, and forgets it.
    pub fn take_time(&self) -> Option<i64> {
        self.list.iter().find_map(|operator| if let Compiled::SetTime(_, last) = operator { last.take() } else { None })
    }

    pub fn run(&self, row: &mut Row, receive: &mut Receiver) -> Outcome {
        run(&self.list, row, None, receive)
    }
}

fn run(operators: &[Compiled], row: &mut Row, timestamp: Option<i64>, receive: &mut Receiver) -> Outcome {
    let Some((operator, rest)) = operators.split_first() else { return receive(row, timestamp) };
    let (width, mut next) = (row.len(), |row: &mut Row| run(rest, row, timestamp, receive));
    match operator {
        Compiled::Filter(condition) if condition.holds(row)? => next(row),
        Compiled::Filter(_) => Ok(()),
        Compiled::Project(columns) => next(&mut evaluate(columns, row)?),
        Compiled::Select(columns) => next(&mut columns.iter().map(|column| row[*column].clone()).collect()),
        Compiled::SetTime(column, last) => {
            // Kafka has no timestamps before 1970.
            last.set(Some(rows::millis(&row[*column])?.max(0)));
            run(rest, row, last.get(), receive)
        }
        Compiled::LookUp(look_up) => look_up.run(row, &mut next),
        Compiled::Unnest { array, is_outer } => {
            let array = array.eval(row)?;
            let elements = array.as_array().unwrap_or_default();
            if elements.is_empty() && *is_outer {
                row.resize(width + 2, Value::Null);
                return next(row);
            }
            (1..).zip(elements).try_for_each(|(number, element)| {
                row.truncate(width);
                row.extend([element.clone(), Value::Integer(number)]);
                next(row)
            })
        }
        Compiled::Windows { time, windows } => bounds(windows, rows::millis(&row[*time])?).try_for_each(|bounds| {
            row.truncate(width);
            for bound in bounds {
                let micros = rows::checked_micros(bound).ok_or("the time of the row is too far away for a window")?;
                row.push(rows::time_like(&row[*time], micros));
            }
            next(row)
        }),
    }
}

fn evaluate(columns: &[Program], row: &[Value]) -> Outcome<Row> {
    let mut values = Vec::with_capacity(columns.len());
    for column in columns {
        values.push(column.eval(row)?);
    }
    Ok(values)
}

/// Returns the start and the end of each window that contains a time, in the order of their ends.
fn bounds(&Windows { size, step, offset, cumulates }: &Windows, time: i64) -> impl Iterator<Item = [i64; 2]> {
    let floor = |time: i64, unit| time - (time - offset).rem_euclid(unit);
    let (shared_start, first_end, last_end) = if cumulates {
        let start = floor(time, size);
        (Some(start), floor(time, step) + step, start + size)
    } else {
        (None, floor(time - size, step) + step + size, time + size)
    };
    let ends = std::iter::successors(Some(first_end), move |end| Some(end + step));
    ends.take_while(move |end| *end <= last_end).map(move |end| [shared_start.unwrap_or(end - size), end])
}

impl LookUp {
    fn run(&self, row: &mut Row, next: &mut dyn FnMut(&mut Row) -> Outcome) -> Outcome {
        let (key, width) = (evaluate(&self.key, row)?, row.len());
        let found =
            if key.iter().any(Value::is_null) { None } else { millrace::look_up(rows::key_bytes(&[FORMAT], &key)) };
        let mut partners = rows::open(found.as_deref())?.1;
        let mut has_partner = false;
        while !partners.is_empty() {
            row.append(&mut rows::read_change(&mut partners)?.row);
            if self.condition.holds(row)? {
                has_partner = true;
                if matches!(self.kind, JoinKind::Inner | JoinKind::Left) {
                    next(row)?;
                }
            }
            row.truncate(width);
        }
        match (self.kind, has_partner) {
            (JoinKind::Semi, true) | (JoinKind::Anti, false) => next(row),
            (JoinKind::Left, false) => {
                row.resize(width + self.width, Value::Null);
                next(row)
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_in_exactly_the_windows_that_contain_it() {
        for (size, step, offset) in [(6, 6, 0), (6, 2, 1), (7, 3, -2), (2, 5, 0)] {
            for time in -20..20 {
                let all = (-20..20).map(|number| [offset + number * step, offset + number * step + size]);
                let expected: Vec<_> = all.filter(|[start, end]| (*start..*end).contains(&time)).collect();
                assert_eq!(Vec::from_iter(bounds(&Windows { size, step, offset, cumulates: false }, time)), expected);
            }
        }
        let cumulating = Windows { size: 6, step: 2, offset: 1, cumulates: true };
        assert_eq!(Vec::from_iter(bounds(&cumulating, 9)), [[7, 11], [7, 13]]);
    }
}
