//! Begins a task for each operator with state, and ends the tasks of its inputs.

use super::expiry::{expires, lasting_sides};
use super::operators::{bug, condition, place, position};
use super::{Head, Lowering, OpenTask, Sink, StatefulHead};
use crate::columns::{Id, Window};
use crate::exprs::used;
use crate::tree::{Join, Keyed, KeyedKind, Method, Node, Op, only_filters};
use crate::{Place, SqlError, StateBound, StepState, TaskInput, TaskOutput, duration_text};
use millrace_model::SharedSort as _;
use sql_plan::{self as plan, AggregateCall, Input, JoinKind, Output, OverCall, Stateful};

impl Lowering<'_> {
    pub(super) fn keyed(
        &mut self,
        mut keyed: Keyed,
        needed: &[Id],
        is_timed: bool,
    ) -> Result<(TaskInput, Head), SqlError> {
        let row = self.prune(&mut keyed, needed);
        let (stateful, results) = operator(&keyed, &row, needed)?;
        let closes = matches!(keyed.kind, KeyedKind::Aggregate(_) | KeyedKind::Rank { .. });
        let window = keyed.clock.filter(|_| closes).and_then(|clock| self.columns[clock.time].window.as_deref());
        let partition = Vec::from_iter(keyed.keys.iter().copied().filter(|id| !window.is_some_and(|it| it.has(*id))));
        let (kind, phrase, state) = self.describe_keyed(&keyed, &partition, window);

        let mut ops = window.map_or_else(Vec::new, |window| take_windows(&mut keyed.input, window, &row));
        let mut sent = if ops.is_empty() { row.clone() } else { self.needs(&ops, &row) };
        let grace = keyed.clock.map_or(0, |clock| clock.timing.lag);
        let period = self.mini_batch(&stateful, &ops, grace, is_timed);
        let received = self.step_rows(&[&sent], keyed.input.traits.retracts);
        let mut inputs = self.node(keyed.input, &sent, is_timed || keyed.clock.is_some())?;
        let name = self.name(kind)?;
        let mut summary = Vec::new();
        let is_alone = inputs.len() == 1;
        let (task_input, input) =
            if let Some(task) = inputs.pop_if(|task| is_alone && self.is_divided(task, &partition)) {
                ops.splice(..0, task.ops);
                sent = self.needs(&ops, &row);
                let (input, reads) = self.read(&sent)?;
                summary.push(reads);
                (task.input, input)
            } else {
                self.send(inputs, &rows(&sent, &partition, 0, false), &name, period)?;
                (TaskInput::Merged { is_single: partition.is_empty() }, Input::Rows)
            };
        let before = self.operators(&mut sent, &ops, &row, true)?;
        summary.extend(self.describe(&ops).into_iter().chain([phrase]));
        let rows = (input == Input::Rows).then_some(received);
        let head = StatefulHead { name, input, before, stateful, grace, summary, state, rows };
        Ok((task_input, Head::Stateful(Box::new(head), results)))
    }

    /// Drops the calls that are not needed, and returns the columns of the operator's input.
    fn prune(&self, keyed: &mut Keyed, needed: &[Id]) -> Vec<Id> {
        match &mut keyed.kind {
            KeyedKind::Aggregate(calls) | KeyedKind::Sessions(_, Some(calls)) => self.prune_calls(calls, needed),
            KeyedKind::Over { calls, .. } => self.prune_calls(calls, needed),
            // A table does not return its key, and the key's order is that of the look-up.
            KeyedKind::Collect => return [&keyed.keys, needed].concat(),
            _ => {}
        }
        keyed.keys = self.columns.sorted(keyed.keys.iter().copied());
        let results = keyed.kind.results();
        let passed = needed.iter().copied().filter(|id| !results.contains(id));
        let arguments = arguments(&mut keyed.kind).into_iter().map(|id| *id);
        self.row(&keyed.keys, passed.chain(arguments).chain(keyed.clock.map(|clock| clock.time)))
    }

    fn prune_calls<T>(&self, calls: &mut Vec<(Id, T)>, needed: &[Id]) {
        calls.retain(|(id, _)| needed.contains(id));
        calls.shared_sort_by_key(|(id, _)| self.columns[*id].fingerprint);
    }

    fn row(&self, keys: &[Id], others: impl Iterator<Item = Id>) -> Vec<Id> {
        [keys, &self.columns.sorted(others.filter(|id| !keys.contains(id)))].concat()
    }

    /// Returns true if the topic of `task` has the rows of each key in one partition already, with their times.
    fn is_divided(&self, task: &OpenTask, partition: &[Id]) -> bool {
        let Head::Scan(scan) = &task.head else { return false };
        (*self.request.place == Place::Topic && !scan.has_partitions && !scan.is_table)
            && self.columns.determine(partition, &[scan.key_bytes])
            && !task.ops.iter().any(|op| matches!(op, Op::SetTime(_) | Op::Call(_) | Op::LookUp(_)))
    }

    /// Ends tasks that write to another one, which takes mini-batches if it has a period for them.
    fn send(&mut self, tasks: Vec<OpenTask>, sink: &Sink, to: &str, period: Option<i64>) -> Result<(), SqlError> {
        tasks.into_iter().try_for_each(|task| {
            let mut sink = sink.clone();
            if let Output::Rows { mini_batch, .. } = &mut sink.output {
                *mini_batch = period.filter(|_| task.can_gather());
            }
            self.finish(task, &sink, TaskOutput::Task(to.to_owned()))
        })
    }

    fn expiry(&self) -> StateBound {
        self.request.settings.expiry.map_or(StateBound::Size, StateBound::Expiry)
    }

    /// Returns the kind of its step, what it does, and its state.
    fn describe_keyed(
        &self,
        keyed: &Keyed,
        partition: &[Id],
        window: Option<&Window>,
    ) -> (&'static str, String, StepState) {
        let names = self.columns.names(partition);
        let each = match (partition.is_empty(), window) {
            (true, None) => "all rows".to_owned(),
            (true, Some(_)) => "each window".to_owned(),
            (false, None) => format!("each {names}"),
            (false, Some(_)) => format!("each {names} and window"),
        };
        let retracts = keyed.input.traits.retracts;
        let results = self.columns.names(&keyed.kind.results());
        let computes = format!("computes {results} of {each}");
        let keeps_values =
            |(_, call): &(Id, AggregateCall)| call.is_distinct || (retracts && call.function.extreme().is_some());
        let (kind, phrase, content) = match &keyed.kind {
            KeyedKind::Aggregate(calls) if calls.is_empty() => {
                ("group", format!("yields {each} once"), "a row for each group")
            }
            KeyedKind::Aggregate(calls) if calls.iter().any(keeps_values) => {
                ("group", computes, "the distinct values of each group")
            }
            KeyedKind::Aggregate(_) => ("group", computes, "a row for each group"),
            KeyedKind::Sessions(_, Some(_)) => ("session", computes, "a row for each open session"),
            KeyedKind::Sessions(_, None) => ("session", computes, "all rows of the open sessions"),
            KeyedKind::Rank { limit, .. } => {
                let content = if retracts { "all rows" } else { "the first rows of each key" };
                ("top", format!("keeps the first {} of {each}", limit.unwrap_or(1)), content)
            }
            KeyedKind::Over { .. } => ("over", format!("{computes} in the order of time"), "the last rows of each key"),
            KeyedKind::Collect => ("collect", format!("fills a table for {each}"), "all rows of the table"),
            KeyedKind::Upsert => ("upsert", format!("keeps one result for {each}"), "all results"),
            KeyedKind::Identify(_) => ("identify", "gives each result a key".to_owned(), "a count for each result"),
        };
        let bound = match (&keyed.kind, window) {
            (KeyedKind::Sessions(window, _), _) => StateBound::Window(window.description.clone()),
            (_, Some(window)) => StateBound::Window(window.description.clone()),
            (_, None) if expires(keyed) => self.expiry(),
            (_, None) => StateBound::Size,
        };
        let (uses_time, holds_rows) = (keyed.clock.is_some(), matches!(keyed.kind, KeyedKind::Over { .. }));
        (kind, phrase, StepState { content: content.to_owned(), bound, uses_time, holds_rows })
    }

    pub(super) fn join(&mut self, join: Join, needed: &[Id], is_timed: bool) -> Result<(TaskInput, Head), SqlError> {
        let clocks = match join.method {
            Method::Interval { clocks, .. } => clocks.to_vec(),
            Method::Temporal { clock, .. } => vec![clock],
            Method::Regular | Method::LookUp => Vec::new(),
        };
        let mut all = Vec::from_iter(join.conditions.iter().flat_map(used));
        all.extend(clocks.iter().map(|clock| clock.time).chain(needed.iter().copied()));
        let (left_keys, right_keys): (Vec<Id>, Vec<Id>) = join.keys.iter().copied().unzip();
        let row = |side: &Node, keys| self.row(keys, all.iter().copied().filter(|id| side.has(*id, self.columns)));
        let (left, right) = (row(&join.left, &left_keys), row(&join.right, &right_keys));
        let stateful = join_operator(&join, &left, &right, self.request.settings.skips_faults)?;
        let (phrase, state) = self.describe_join(&join, &left_keys);

        // The old row of an update must leave the join even if the condition fails for the new one.
        let skips = self.request.settings.skips_faults && join.conditions.iter().any(sql_expr::Expr::can_fail);
        let left_sink = rows(&left, &left_keys, 0, skips && join.left.traits.retracts);
        let right_sink = rows(&right, &right_keys, 1, skips && join.right.traits.retracts);
        let is_timed = is_timed || state.uses_time;
        let received = self.step_rows(&[&left, &right], join.left.traits.retracts || join.right.traits.retracts);
        let (left_tasks, right_tasks) =
            (self.node(join.left, &left, is_timed)?, self.node(join.right, &right, is_timed)?);
        let name = self.name("join")?;
        let period = self.mini_batch(&stateful, &[], 0, is_timed);
        self.send(left_tasks, &left_sink, &name, period)?;
        self.send(right_tasks, &right_sink, &name, period)?;
        let results = if only_filters(join.kind) { left } else { [left, right].concat() };
        let grace = clocks.iter().map(|clock| clock.timing.lag).max().unwrap_or(0);
        let head = StatefulHead {
            name,
            input: Input::Rows,
            before: Vec::new(),
            stateful,
            grace,
            summary: vec![phrase],
            state,
            rows: Some(received),
        };
        Ok((TaskInput::Merged { is_single: left_keys.is_empty() }, Head::Stateful(Box::new(head), results)))
    }

    fn describe_join(&self, join: &Join, keys: &[Id]) -> (String, StepState) {
        let verb = match join.kind {
            JoinKind::Inner => "joins",
            JoinKind::Left => "left-joins",
            JoinKind::Right => "right-joins",
            JoinKind::Full => "full-joins",
            JoinKind::Semi => "keeps the rows with a partner",
            JoinKind::Anti => "keeps the rows without a partner",
        };
        let by = if keys.is_empty() { "no key".to_owned() } else { self.columns.names(keys) };
        let (content, bound) = match join.method {
            Method::Interval { clocks: [left, _], lower, upper } => {
                let bound = match &self.columns[left.time].window {
                    Some(window) if (lower, upper) == (0, 0) => window.description.clone(),
                    _ => format!("an interval of {}", duration_text(upper.max(0) - lower.min(0))),
                };
                ("the rows that can still get a partner", StateBound::Window(bound))
            }
            Method::Temporal { .. } => {
                ("the latest versions of each key, and the rows that wait for them", StateBound::Size)
            }
            Method::Regular | Method::LookUp => match (lasting_sides(join), self.expiry()) {
                ([true, true], _) => ("all rows of both sides", StateBound::Size),
                ([true, _], bound @ StateBound::Expiry(_)) => {
                    ("all left rows without an expiry, and the right rows", bound)
                }
                ([_, true], bound @ StateBound::Expiry(_)) => {
                    ("all right rows without an expiry, and the left rows", bound)
                }
                (_, bound) => ("all rows of both sides", bound),
            },
        };
        let uses_time = !matches!(join.method, Method::Regular);
        let holds_rows = matches!(join.method, Method::Temporal { .. });
        (format!("{verb} by {by}"), StepState { content: content.to_owned(), bound, uses_time, holds_rows })
    }
}

/// Returns the end of a task that sends rows to an operator with state.
fn rows(row: &[Id], key: &[Id], port: u8, splits: bool) -> Sink {
    let output = Output::Rows { port, key: Some(key.to_vec()), splits, mini_batch: None };
    Sink { columns: row.to_vec(), output, can_fail: false }
}

/// Takes the assignment of windows from the end of `input`, so that a row is sent once and not for each of its windows.
fn take_windows(input: &mut Node, window: &Window, row: &[Id]) -> Vec<Op> {
    // The branches of a union all have the operators that followed it.
    input.distribute();
    if let crate::tree::Core::Union(_, branches) = &mut input.core {
        return branches.iter_mut().fold(Vec::new(), |_, branch| take_windows(branch, window, row));
    }
    let is_window_time = |op: &Op| matches!(op, Op::Compute(id, _) if *id == window.last);
    let is_assignment = |op: &Op| matches!(op, Op::Windows(assigned, _) if assigned.end == window.end);
    let is_used = input.ops.iter().any(|op| !is_window_time(op) && op.uses().into_iter().any(|id| window.has(id)));
    if is_used || !input.ops.iter().any(is_assignment) {
        return Vec::new();
    }
    let taken = input.ops.extract_if(.., |op| is_assignment(op) || is_window_time(op));
    taken.filter(|op| is_assignment(op) || row.contains(&window.last)).collect()
}

/// Returns the columns that an operator reads, besides its keys and its time.
fn arguments(kind: &mut KeyedKind) -> Vec<&mut Id> {
    fn of_call(call: &mut AggregateCall) -> Vec<&mut Id> {
        call.argument.iter_mut().chain(&mut call.filter).collect()
    }
    match kind {
        KeyedKind::Aggregate(calls) | KeyedKind::Sessions(_, Some(calls)) => {
            calls.iter_mut().flat_map(|(_, call)| of_call(call)).collect()
        }
        KeyedKind::Rank { order, .. } => order.iter_mut().map(|key| &mut key.column).collect(),
        KeyedKind::Over { order, calls, .. } => {
            let of_calls = calls.iter_mut().flat_map(|(_, call)| match call {
                OverCall::RowNumber => Vec::new(),
                OverCall::Lag { column, default, .. } => [column].into_iter().chain(default).collect(),
                OverCall::Aggregate { call, .. } => of_call(call),
            });
            of_calls.chain(order.iter_mut().map(|key| &mut key.column)).collect()
        }
        KeyedKind::Sessions(_, None) | KeyedKind::Collect | KeyedKind::Upsert | KeyedKind::Identify(_) => Vec::new(),
    }
}

/// Returns the operator for rows with the columns `row`, and the columns of its results.
fn operator(keyed: &Keyed, row: &[Id], needed: &[Id]) -> Result<(Stateful, Vec<Id>), SqlError> {
    fn bare<T>(calls: Vec<(Id, T)>) -> Vec<T> {
        calls.into_iter().map(|(_, call)| call).collect()
    }
    let mut kind = keyed.kind.clone();
    place(row, arguments(&mut kind))?;
    let (keys, retracts) = (keyed.keys.len(), keyed.input.traits.retracts);
    let time = keyed.clock.map(|clock| position(row, clock.time)).transpose()?;
    let results = match &kind {
        KeyedKind::Aggregate(_) | KeyedKind::Sessions(_, Some(_)) => [keyed.keys.clone(), kind.results()].concat(),
        KeyedKind::Rank { number, .. } if !needed.contains(number) => row.to_vec(),
        _ => [row, &kind.results()].concat(),
    };
    let stateful = match kind {
        KeyedKind::Aggregate(calls) => Stateful::Aggregate(plan::Aggregate {
            keys,
            calls: bare(calls),
            retracts,
            window_end: time,
            waits_for_end: false,
        }),
        KeyedKind::Sessions(window, calls) => Stateful::Sessions(plan::Sessions {
            keys,
            time: time.ok_or_else(bug)?,
            gap: window.length,
            calls: calls.map(bare),
        }),
        KeyedKind::Rank { order, number, limit, .. } => {
            let (limit, numbers) = (limit.ok_or_else(bug)?, needed.contains(&number));
            Stateful::Rank(plan::Rank { keys, order, limit, numbers, retracts, window_end: time })
        }
        KeyedKind::Over { order, calls, keeps_first } => {
            Stateful::Over(plan::Over { keys, time: time.ok_or_else(bug)?, order, calls: bare(calls), keeps_first })
        }
        KeyedKind::Collect => Stateful::Collect { keys },
        KeyedKind::Upsert => Stateful::Upsert { keys },
        KeyedKind::Identify(_) => Stateful::Identify,
    };
    Ok((stateful, results))
}

fn join_operator(join: &Join, left: &[Id], right: &[Id], skips_faults: bool) -> Result<Stateful, SqlError> {
    let (keys, kind, condition) = (join.keys.len(), join.kind, condition(&[left, right].concat(), &join.conditions)?);
    let interval = match join.method {
        Method::Temporal { clock, .. } => {
            let (time, width, retracts) = (position(left, clock.time)?, right.len(), join.right.traits.retracts);
            return Ok(Stateful::TemporalJoin(plan::TemporalJoin { keys, time, width, kind, condition, retracts }));
        }
        Method::Interval { clocks: [one, other], lower, upper } => {
            Some(plan::Interval { times: [position(left, one.time)?, position(right, other.time)?], lower, upper })
        }
        Method::Regular | Method::LookUp => None,
    };
    let lasting_side = lasting_sides(join).iter().position(|lasts| *lasts);
    let (widths, appends) = ([left.len(), right.len()], [&join.left, &join.right].map(|side| !side.traits.retracts));
    Ok(Stateful::Join(plan::Join { keys, widths, kind, condition, interval, lasting_side, appends, skips_faults }))
}
