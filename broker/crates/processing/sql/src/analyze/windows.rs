//! `TUMBLE`, `HOP`, `CUMULATE` and `SESSION`.

use super::scope::{Clause, Frame};
use super::{Entry, Purpose, Relation, Role, refuse_if, span_of, tuple_items};
use crate::bind::Typed;
use crate::columns::{Id, Window, WindowKind};
use crate::dialect::Dialect;
use crate::error::{Locate, suggestion};
use crate::syntax::{APPLY_CHANGES, Call, PARTITION_ARGUMENT, WINDOW_FUNCTIONS, positional};
use crate::tree::{KeyedKind, Node, Op};
use crate::{MAX_DURATION, Planner, SqlError, duration_text};
use sql_expr::plan::Windows;
use sql_expr::{Expr, Interval, Type, Value};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, Ident};
use sqlparser::tokenizer::Span;
use std::rc::Rc;

/// Maximum number of windows that contain one time.
const MAX_OVERLAP: i64 = 1500;

const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;
/// The middle of January and of July 2026, at which a zone has its two offsets.
const SEASONS: [i64; 2] = [20_468 * DAY, 20_649 * DAY];
const COLUMNS: [&str; 3] = ["window_start", "window_end", "window_time"];

/// The call of a window function, without its topic.
pub(super) struct WindowCall<'q> {
    /// The name, in upper case.
    pub function: String,
    pub arguments: Vec<&'q ast::Expr>,
    pub span: Span,
}

/// How the windows lie.
enum Layout {
    Regular(Windows),
    /// A unit of `date_trunc`, with a length that reaches from the start of each into the next one.
    Calendar {
        unit: &'static str,
        length: i64,
        zone: Option<String>,
    },
    Sessions {
        gap: i64,
    },
}

/// Returns the call that `expr` is, if it is of one of these functions.
pub(super) fn call_of<'q>(expr: &'q ast::Expr, functions: &[&str]) -> Result<Option<WindowCall<'q>>, SqlError> {
    let ast::Expr::Function(function) = expr else { return Ok(None) };
    let call = Call::of(function);
    let function = call.name.to_ascii_uppercase();
    if !functions.contains(&function.as_str()) {
        return Ok(None);
    }
    Ok(Some(WindowCall { function, arguments: call.values(&[])?, span: call.span }))
}

/// Takes the window out of the keys of `GROUP BY`, where Flink's older form has it.
pub(super) fn group_window_call<'q>(keys: &mut Vec<&'q ast::Expr>) -> Result<Option<WindowCall<'q>>, SqlError> {
    for (at, key) in keys.iter().enumerate() {
        if let Some(call) = call_of(key, &WINDOW_FUNCTIONS)? {
            keys.remove(at);
            return Ok(Some(call));
        }
    }
    Ok(None)
}

/// Divides the arguments after the topic into the keys of `PARTITION BY` and the others.
fn split_partition_keys<'q>(
    function: &str,
    arguments: &'q [FunctionArg],
    span: Span,
) -> Result<(Vec<&'q ast::Expr>, Vec<&'q ast::Expr>), SqlError> {
    let (mut keys, rest): (Vec<_>, _) = match arguments {
        [FunctionArg::Named { name, arg: FunctionArgExpr::Expr(keys), operator: _ }, rest @ ..]
            if name.value == PARTITION_ARGUMENT =>
        {
            refuse_if(name.span, function != "SESSION", "PARTITION BY for other windows than sessions")?;
            (tuple_items(keys).iter().collect(), rest)
        }
        _ => (Vec::new(), arguments),
    };
    let mut others = positional(rest, span)?;
    // Before DESCRIPTOR, several keys need no parentheses.
    if !keys.is_empty()
        && let Some(descriptor) = others.iter().position(|other| matches!(call_of(other, &["DESCRIPTOR"]), Ok(Some(_))))
    {
        keys.extend(others.drain(..descriptor));
    }
    Ok((keys, others))
}

/// Returns the advice for a call with wrong arguments.
fn usage(function: &str) -> String {
    let arguments = match function {
        "TUMBLE" => "topic, [time,] size [, offset or zone]",
        "HOP" => "topic, [time,] slide, size [, offset]",
        "CUMULATE" => "topic, [time,] step, size [, offset]",
        _ => "topic [PARTITION BY (keys)], [time,] gap",
    };
    format!("write {function}({arguments}), with lengths such as INTERVAL '5' MINUTE")
}

fn interval(milliseconds: i64) -> Typed {
    Typed::constant(Value::Interval(Interval { micros: milliseconds * 1000, ..Interval::default() }), Type::Interval)
}

impl<'a> Planner<'a> {
    /// Returns the rows of a function in `FROM`.
    pub(super) fn windowed(&mut self, name: &Ident, args: &'a [FunctionArg]) -> Result<Relation, SqlError> {
        let function = name.value.to_ascii_uppercase();
        let span = name.span;
        if function == APPLY_CHANGES {
            return Err(SqlError::at(
                span,
                format!("{APPLY_CHANGES} takes the name of one topic, as in {APPLY_CHANGES}(orders)"),
            ));
        }
        if !WINDOW_FUNCTIONS.contains(&function.as_str()) {
            let advice = match function.contains("_ARRAY_ELEMENTS") {
                true => "; write UNNEST(value::JSON[]), or UNNEST(value::TEXT[]) for texts".to_owned(),
                false => suggestion(&function, WINDOW_FUNCTIONS.into_iter().chain(["UNNEST", APPLY_CHANGES])),
            };
            return Err(SqlError::at(span, format!("the function `{}` is not supported in FROM{advice}", name.value)));
        }

        let (source, rest) = args.split_at(args.len().min(1));
        let Relation { mut node, names, .. } = match positional(source, span)?.as_slice() {
            [ast::Expr::Identifier(name)] => self.named(name)?,
            [ast::Expr::Subquery(query)] => self.query(query, Purpose::Subquery)?,
            _ => return Err(SqlError::at(span, usage(&function))),
        };
        let (keys, arguments) = split_partition_keys(&function, rest, span)?;
        let mut frame = Frame::new(names);
        let mut partition = Vec::new();
        for key in keys {
            let value = self.bind(&mut frame, Clause::From, key)?;
            partition.push(frame.compute(&mut node, &value, None, &mut self.columns));
        }
        let window = self.add_windows(&mut frame, &mut node, &WindowCall { function, arguments, span }, partition)?;

        // The columns of this window replace those of an earlier one.
        let mut names = frame.names;
        let table = names.entries.first().and_then(|entry| entry.table.clone());
        names.entries.retain(|entry| !COLUMNS.contains(&entry.name.as_str()));
        for (name, id) in COLUMNS.into_iter().zip([window.start, window.end, window.last]) {
            names.entries.push(Entry { table: table.clone(), ..Entry::new(name, id, Role::Plain, span) });
        }
        Ok(Relation::new(node, names))
    }

    /// Gives the rows of `node` their windows. `partition` has the keys of sessions.
    pub(super) fn add_windows(
        &mut self,
        frame: &mut Frame<'a>,
        node: &mut Node,
        call: &WindowCall,
        partition: Vec<Id>,
    ) -> Result<Rc<Window>, SqlError> {
        let (time, layout) = self.window_arguments(frame, node, call)?;
        let (kind, length, description) = layout.describe(&partition);
        let Typed { expr, ty, tags } = self.columns.typed(time);
        let [start, end, last] = COLUMNS.map(|name| {
            let fingerprint = self.columns.fingerprint(&format!("{name} {length}"), [&expr]);
            self.columns.add(name, ty.clone(), tags.clone(), fingerprint)
        });
        let last_value = self.call("-", vec![self.columns.typed(end), interval(1)], call.span)?.expr;
        let window = Rc::new(Window { time, start, end, last, last_value, kind, length, description });
        for id in [start, end, last] {
            self.columns[id].window = Some(window.clone());
        }

        match layout {
            Layout::Regular(windows) => {
                if windows.size > windows.step {
                    self.refuse_in_view(call.span, &call.function)?;
                }
                node.ops.push(Op::Windows(window.clone(), windows));
            }
            Layout::Calendar { unit, length, zone } => {
                // The start is the truncated time. The end is a time within the next window, truncated as well.
                let later = self.call("+", vec![self.columns.typed(start), interval(length)], call.span)?;
                for (id, within) in [(start, self.columns.typed(time)), (end, later)] {
                    let arguments =
                        [Typed::text(unit), within].into_iter().chain(zone.as_deref().map(Typed::text)).collect();
                    node.ops.push(Op::Compute(id, self.call("date_trunc", arguments, call.span)?.expr));
                }
            }
            Layout::Sessions { .. } => {
                self.refuse_if_attached(call.span, "SESSION")?;
                node.add_keyed(partition, KeyedKind::Sessions(window.clone(), None), call.span);
            }
        }
        node.ops.push(Op::Compute(last, window.last_value.clone()));
        Ok(window)
    }

    /// Returns the column with the time of the rows, and the layout of the windows.
    fn window_arguments(
        &mut self,
        frame: &mut Frame<'a>,
        node: &mut Node,
        call: &WindowCall,
    ) -> Result<(Id, Layout), SqlError> {
        let mut time = None;
        let mut lengths = Vec::new();
        let mut zone = None;
        for (at, argument) in call.arguments.iter().enumerate() {
            let described =
                call_of(argument, &["DESCRIPTOR"])?.map_or(vec![*argument], |descriptor| descriptor.arguments);
            let [argument] = described.as_slice() else {
                return Err(SqlError::at(span_of(argument), "DESCRIPTOR takes one column"));
            };
            let value = self.bind(frame, Clause::From, argument)?;
            match &value.expr {
                Expr::Constant(Value::Interval(length)) => lengths.push(*length),
                // A text after the lengths is a time zone.
                Expr::Constant(Value::Text(name)) if at + 1 == call.arguments.len() && !lengths.is_empty() => {
                    sql_expr::time::Zone::named(name)
                        .map_err(|error| SqlError::at(span_of(argument), error.to_string()))?;
                    zone = Some(str::to_owned(name));
                }
                Expr::Column(_) | Expr::Call(..) if at == 0 => time = Some((value, span_of(argument))),
                _ => return Err(SqlError::at(span_of(argument), usage(&call.function))),
            }
        }

        let default = || self.default_time(frame).map(|id| (self.columns.typed(id), call.span));
        let message = "these rows have no _timestamp; name their time as the second argument";
        let (time, span) = time.or_else(default).ok_or_else(|| SqlError::at(call.span, message))?;
        frame.prepare(node, &time.expr, &mut self.columns);
        let time = self.time_column(node, time, span)?;

        let has_days = lengths.iter().any(|length| length.months != 0 || length.days != 0);
        let depends_on_zone = has_days && self.columns[time].ty == Type::TimestampTz;
        if zone.is_some() && !depends_on_zone {
            return Err(SqlError::at(
                call.span,
                "a zone applies only to windows of days, weeks or months over a TIMESTAMPTZ",
            ));
        }
        let zone = zone.as_deref().or(self.zone()).filter(|_| self.columns[time].ty == Type::TimestampTz);
        let layout = Layout::new(&call.function, &lengths, zone.filter(|_| depends_on_zone));
        if self.dialect == Dialect::Flink {
            return Ok((
                time,
                layout.and_then(|layout| layout.moved_for_flink(&call.function, &lengths, zone)).at(call.span)?,
            ));
        }
        Ok((time, layout.at(call.span)?))
    }

    /// Returns `_timestamp`, or for the results of other windows a time within those.
    fn default_time(&self, frame: &Frame) -> Option<Id> {
        let find = |bound: fn(&Window) -> Id| {
            let mut ids = frame.names.visible().map(|entry| entry.id);
            ids.find(|id| self.columns[*id].window.as_deref().map(bound) == Some(*id))
        };
        frame.names.first("_timestamp").or(find(|window| window.last)).or(find(|window| window.start))
    }
}

impl Layout {
    /// Checks the lengths in a call of `function`, and returns the windows that they describe.
    fn new(function: &str, lengths: &[Interval], zone: Option<&str>) -> Result<Self, String> {
        let is_local = function != "SESSION" && zone.is_some_and(|zone| !zone.eq_ignore_ascii_case("UTC"));
        if is_local || lengths.iter().any(|length| length.months != 0) {
            return Self::calendar(function, lengths, zone);
        }
        let milliseconds: Vec<_> =
            lengths.iter().map(|length| i64::from(length.days) * DAY + length.micros / 1000).collect();
        let (step, size, offset) = match (function, milliseconds.as_slice()) {
            // 1970 began on a Thursday, and a week begins on a Monday.
            ("TUMBLE", &[size]) if lengths.iter().all(|it| it.days % 7 == 0 && it.micros == 0) => (size, size, 4 * DAY),
            ("TUMBLE" | "SESSION", &[size]) => (size, size, 0),
            ("TUMBLE", &[size, offset]) => (size, size, offset),
            ("HOP" | "CUMULATE", &[step, size]) => (step, size, 0),
            ("HOP" | "CUMULATE", &[step, size, offset]) => (step, size, offset),
            _ => return Err(usage(function)),
        };
        let cumulates = function == "CUMULATE";
        if step.min(size) <= 0 || size > MAX_DURATION || lengths.iter().any(|length| length.micros % 1000 != 0) {
            Err("the lengths of a window must be whole milliseconds, from 1 millisecond to 100 years".to_owned())
        } else if step > size {
            Err(format!("the shorter length must come first; {}", usage(function)))
        } else if cumulates && size % step != 0 {
            Err("the size of CUMULATE must be a multiple of its step".to_owned())
        } else if size > step * MAX_OVERLAP {
            Err(format!(
                "each row would be in {} windows, and the limit is {MAX_OVERLAP}; use a longer step",
                (size + step - 1) / step
            ))
        } else if function == "SESSION" {
            Ok(Self::Sessions { gap: size })
        } else {
            Ok(Self::Regular(Windows {
                size,
                step,
                offset: offset.rem_euclid(if cumulates { size } else { step }),
                cumulates,
            }))
        }
    }

    /// Moves the windows to where Flink has them. It counts all from 1970 in the local time of the zone.
    fn moved_for_flink(self, function: &str, lengths: &[Interval], zone: Option<&str>) -> Result<Self, String> {
        let refusal = |difference: &str| {
            let advice = "cast the time to TIMESTAMP in a subquery, or write the window without the forms of Flink";
            Err(format!("the query is in the dialect of Flink, where {difference}, which is not supported; {advice}"))
        };
        let mut windows = match self {
            Self::Regular(windows) => windows,
            Self::Calendar { unit: "week", .. } => return refusal("a week of a zone begins on Thursday"),
            other => return Ok(other),
        };
        if function == "TUMBLE" && lengths.len() == 1 {
            windows.offset = 0;
        }
        let Some(zone) = zone else { return Ok(Self::Regular(windows)) };
        let zone = sql_expr::time::Zone::named(zone)?;
        let period = if windows.cumulates { windows.size } else { windows.step };
        let shift = |time: i64| zone.local(time * 1000).map(|local| (local / 1000 - time).rem_euclid(period));
        let [in_january, in_july] = SEASONS.map(shift);
        let in_january = in_january?;
        if in_january != in_july? {
            return refusal("windows follow the changes of the clocks in the zone");
        }
        windows.offset = (windows.offset - in_january).rem_euclid(period);
        Ok(Self::Regular(windows))
    }

    /// Returns windows of months or of local days.
    fn calendar(function: &str, lengths: &[Interval], zone: Option<&str>) -> Result<Self, String> {
        let (unit, days) = match (function, lengths) {
            ("TUMBLE", [Interval { months: 0, days: 1, micros: 0 }]) => ("day", 1),
            ("TUMBLE", [Interval { months: 0, days: 7, micros: 0 }]) => ("week", 7),
            ("TUMBLE", [Interval { months: 1, days: 0, micros: 0 }]) => ("month", 31),
            ("TUMBLE", [Interval { months: 3, days: 0, micros: 0 }]) => ("quarter", 92),
            ("TUMBLE", [Interval { months: 12, days: 0, micros: 0 }]) => ("year", 366),
            _ => {
                return Err(
                    "months and local days differ in length, so they work only in TUMBLE of one day, week, month, \
                            quarter or year, without an offset; give other lengths in hours"
                        .to_owned(),
                );
            }
        };
        // Half a day more covers a change of the clocks.
        Ok(Self::Calendar { unit, length: days * DAY + 12 * HOUR, zone: zone.map(str::to_owned) })
    }

    /// Returns the kind of the windows, their length, and their description.
    fn describe(&self, partition: &[Id]) -> (WindowKind, i64, String) {
        match self {
            Self::Sessions { gap } => (
                WindowKind::Sessions(partition.to_vec()),
                *gap,
                format!("sessions with a gap of {}", duration_text(*gap)),
            ),
            Self::Calendar { unit, length, zone } => {
                let zone = zone.as_ref().map_or(String::new(), |zone| format!(" in {zone}"));
                (WindowKind::Fixed, *length, format!("windows of a {unit}{zone}"))
            }
            Self::Regular(windows) => {
                let size = duration_text(windows.size);
                let step = duration_text(windows.step);
                if windows.cumulates {
                    (WindowKind::Cumulating, windows.size, format!("windows of up to {size}, every {step}"))
                } else if size == step {
                    (WindowKind::Fixed, windows.size, format!("windows of {size}"))
                } else {
                    (WindowKind::Fixed, windows.size, format!("windows of {size}, every {step}"))
                }
            }
        }
    }
}
