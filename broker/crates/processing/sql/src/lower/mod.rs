//! Divides the tree into tasks. The columns that are needed go down the tree, and unfinished tasks come back up.
//!
//! Each operator with state begins a task. The tasks of its inputs usually end in an internal topic that is partitioned
//! by its key. Stored states depend on the names of steps and on the order of columns, so both must stay as they are.

mod cast_names;
mod expiry;
mod held;
mod mini_batch;
mod operators;
mod shared;
mod state_id;
mod stateful;
mod steps;
mod table;
mod withholding;

use crate::columns::{Columns, Id};
use crate::tree::{Call, Core, LookUp, Node, Op, Scan};
use crate::{Place, Request, SqlError, StepRows, StepState, Task, TaskInput, TaskOutput};
use millrace_model::IntoOrdered as _;
pub(crate) use operators::{output_columns, part_columns};
use shared::Sharing;
use sql_expr::plan::{Input, Operator, Output, Stateful};
use sqlparser::tokenizer::Span;
pub(crate) use state_id::state_id;
pub(crate) use stateful::operator_by_positions;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// Maximum number of steps of a query.
const MAX_STEPS: usize = 64;

/// A task whose output is not known yet.
struct OpenTask {
    input: TaskInput,
    head: Head,
    /// The operators that are in no step yet.
    ops: Vec<Op>,
    /// Whether its rows can be retracted.
    retracts: bool,
    /// Whether a later task uses the stream time.
    is_timed: bool,
}

/// The beginning of the next step of a task, with the columns that it yields.
enum Head {
    /// It yields the columns that turn out to be needed.
    Scan(Scan),
    Stateless(Input, Vec<Id>),
    Stateful(Box<StatefulHead>, Vec<Id>),
}

/// The part of a step up to its operator with state. See [`sql_expr::plan::StepConfig`] and [`crate::Step`] for the fields.
struct StatefulHead {
    name: String,
    input: Input,
    before: Vec<Operator>,
    stateful: Stateful,
    grace: i64,
    summary: Vec<String>,
    state: StepState,
    rows: Option<StepRows>,
}

/// The end of a task.
#[derive(Clone)]
pub(crate) struct Sink {
    /// The columns that it takes.
    pub columns: Vec<Id>,
    /// Its output, which still has ids instead of positions.
    pub output: Output,
    /// Whether writing a row can fail, which must not happen in a step with state.
    pub can_fail: bool,
}

/// The state of the walk through the tree.
struct Lowering<'a> {
    request: Request<'a>,
    columns: &'a Columns,
    /// The finished tasks.
    tasks: Vec<Task>,
    /// The number of steps of each kind.
    counts: BTreeMap<&'static str, usize>,
    /// The look-ups whose tables have their tasks.
    tables: Vec<LookUp>,
    /// Whether several results can have one key, so that their order decides which one a compacted topic keeps.
    keys_may_repeat: bool,
    /// Whether the steps that it writes must get their rows in the order of time, although the query corrects its results.
    keeps_order: bool,
    sharing: Sharing,
}

/// Returns the tasks that write the rows of `node` to the results. With `shares`, operators that are repeated run once.
pub(crate) fn tasks(
    request: Request<'_>,
    columns: &Columns,
    (node, shares): (&Node, bool),
    sink: &Sink,
    keys_may_repeat: bool,
) -> Result<Vec<Task>, SqlError> {
    let pass = |sharing| {
        let (tasks, counts, tables) = Default::default();
        // What an expiry forgets depends on that order.
        let keeps_order = request.settings.expiry.is_some();
        let mut lowering = Lowering { request, columns, tasks, counts, tables, keys_may_repeat, keeps_order, sharing };
        for task in lowering.lower_node(node.clone(), &sink.columns, false)? {
            lowering.finish(task, sink, TaskOutput::Results)?;
        }
        if !request.settings.rejects_updated_rows {
            withholding::mark(&mut lowering.tasks, *request.place == Place::AdHoc { follows: false });
        }
        Ok::<_, SqlError>(lowering)
    };
    let first =
        pass(if shares { Sharing::Survey { found: BTreeMap::new(), is_hidden: false } } else { Sharing::Never })?;
    let Some(sharing) = first.sharing.after_survey(columns) else { return Ok(first.tasks) };
    // The steps that read shared rows can exceed the limit which the first plan has kept.
    Ok(pass(sharing).map_or(first.tasks, |second| second.tasks))
}

impl Lowering<'_> {
    /// Returns the tasks that together yield the rows of `node` with at least the `wanted` columns.
    fn lower_node(&mut self, mut node: Node, wanted: &[Id], is_timed: bool) -> Result<Vec<OpenTask>, SqlError> {
        node.distribute();

        // Going backwards shows which columns each operator must yield, and which computed columns nothing reads.
        let mut needed = wanted.iter().copied().into_set();
        let mut ops = Vec::new();
        for mut op in node.ops.into_iter().rev() {
            if matches!(&op, Op::Compute(result, _) | Op::Call(Call { result, .. }) if !needed.contains(result)) {
                continue;
            }
            if matches!(&op, Op::Compute(result, _) if self.columns[*result].is_processing_time)
                && !self.request.settings.is_verbatim
            {
                let message = "PROCTIME() is the clock in Flink, which would give other results when a record is read again; \
                               it is supported only for FOR SYSTEM_TIME AS OF, so write _timestamp for the time of the record";
                return Err(SqlError::at(Span::empty(), message));
            }
            needed.extend(op.uses());
            if let Op::LookUp(look_up) = &mut op {
                self.fill_table(look_up, &needed)?;
            }
            self.remove_results(&op, &mut needed);
            ops.push(op);
        }
        ops.reverse();

        let needed = self.columns.sorted(needed);
        let (input, head) = match node.core {
            Core::Scan(scan) if scan.is_table && (scan.has_partitions || scan.has_events) => {
                return Ok(vec![self.current_rows(scan, ops, wanted, is_timed)?]);
            }
            Core::Scan(scan) => (TaskInput::Topic(scan.topic.clone()), Head::Scan(scan)),
            core @ (Core::Keyed(_) | Core::Join(_)) => {
                self.stateful(Node { core, ops: Vec::new(), traits: node.traits.clone() }, &needed, is_timed)?
            }
            Core::Union(_, branches) => {
                let mut tasks = Vec::new();
                for branch in branches {
                    tasks.extend(self.lower_node(branch, &needed, is_timed)?);
                }
                return Ok(tasks);
            }
        };
        Ok(vec![OpenTask { input, head, ops, retracts: node.traits.retracts, is_timed }])
    }

    /// Adds the tasks that write the table of a look-up, and sets its name and its columns.
    fn fill_table(&mut self, look_up: &mut LookUp, needed: &BTreeSet<Id>) -> Result<(), SqlError> {
        look_up.stored = self.columns.sorted(needed.iter().copied().filter(|id| look_up.table.has(*id, self.columns)));
        // The branches of a union share a table if they need the same columns of it.
        let is_same = |other: &&LookUp| Rc::ptr_eq(&other.table, &look_up.table) && other.stored == look_up.stored;
        if let Some(filled) = self.tables.iter().find(is_same) {
            look_up.name.clone_from(&filled.name);
            return Ok(());
        }
        // A table is filled before the rows that look it up are read, so it shares no operator with them.
        let sharing = std::mem::take(&mut self.sharing);
        let tasks = self.lower_node(Node::clone(&look_up.table), &look_up.stored, false)?;
        self.sharing = sharing;
        look_up.name = format!("table-{}", self.tables.len() + 1);
        self.tables.push(look_up.clone());
        let sink = Sink { columns: Vec::new(), output: Output::Table, can_fail: false };
        for task in tasks {
            self.finish(task, &sink, TaskOutput::Table(look_up.name.clone()))?;
        }
        Ok(())
    }

    /// Removes the columns that `op` adds, because its input need not have them.
    fn remove_results(&self, op: &Op, needed: &mut BTreeSet<Id>) {
        match op {
            Op::Filter(_) => {}
            Op::Compute(id, _) => _ = needed.remove(id),
            _ => needed.retain(|id| !op.defines(*id, self.columns)),
        }
    }

    /// Returns the columns from which `ops` yield the `wanted` ones. Those that pass through come first, in their
    /// order.
    fn required_columns(&self, ops: &[Op], wanted: &[Id]) -> Vec<Id> {
        let mut needed = wanted.iter().copied().into_set();
        for op in ops.iter().rev() {
            needed.extend(op.uses());
            self.remove_results(op, &mut needed);
        }
        let passed: Vec<_> = wanted.iter().copied().filter(|id| needed.remove(id)).collect();
        [passed, self.columns.sorted(needed)].concat()
    }

    /// Names a step. Each kind has its own numbers, so that a new step without state renames none with state.
    fn next_step_name(&mut self, kind: &'static str) -> Result<String, SqlError> {
        if self.counts.values().sum::<usize>() >= MAX_STEPS {
            let message = format!("the query needs more than {MAX_STEPS} steps; give a part of it a topic of its own");
            return Err(SqlError::at(Span::empty(), message));
        }
        let count = self.counts.entry(kind).or_default();
        *count += 1;
        Ok(format!("{kind}-{count}"))
    }
}
