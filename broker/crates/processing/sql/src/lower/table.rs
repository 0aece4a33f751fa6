//! Reads a table whose keys can be in several partitions, or whose records are change events.
//!
//! One task computes the rows of each record. A second one gets them divided by key, and keeps the current ones.

use super::{Head, Lowering, OpenTask, Sink, StatefulHead};
use crate::columns::Id;
use crate::tree::{Op, Scan};
use crate::{SqlError, StateBound, StepState, TaskInput, TaskOutput};
use sql_expr::plan::{Input, Output, Stateful};

impl Lowering<'_> {
    /// Returns the task that yields the changes of the table, with the `wanted` columns after `ops`.
    pub(super) fn current_rows(
        &mut self,
        scan: Scan,
        mut ops: Vec<Op>,
        wanted: &[Id],
        is_timed: bool,
    ) -> Result<OpenTask, SqlError> {
        let has_events = scan.has_events;
        let input = TaskInput::Topic(scan.topic.clone());
        let state = latest_rows(&scan.topic);
        // The first task runs as many operators as it can, so that less is stored. For change events it runs none,
        // because an event can lack a value that only the earlier row has.
        let early_count = if has_events { 0 } else { Head::Scan(scan.clone()).fitting_ops(&ops) };
        let later_ops = ops.split_off(early_count);
        let row = self.required_columns(&later_ops, wanted);
        let name = self.next_step_name("latest")?;
        let head = Head::Scan(Scan { is_table: false, ..scan });
        let sink = Sink { columns: row.clone(), output: Output::Versions, can_fail: false };
        self.finish(OpenTask { input, head, ops, retracts: false, is_timed }, &sink, TaskOutput::Task(name.clone()))?;

        let summary = if has_events { "applies the change events" } else { "keeps the current row of each key" };
        let head = StatefulHead {
            name,
            input: Input::Rows,
            before: Vec::new(),
            stateful: Stateful::Current { has_events },
            grace: 0,
            summary: vec![summary.to_owned()],
            state,
            rows: None,
        };
        let input = TaskInput::Merged { is_single: has_events };
        let head = Head::Stateful(Box::new(head), row);
        Ok(OpenTask { input, head, ops: later_ops, retracts: true, is_timed })
    }
}

/// Returns the state of a step that reads a topic as a table.
pub(super) fn latest_rows(topic: &str) -> StepState {
    let content = format!("the latest row of each key of {topic}");
    StepState { content, bound: StateBound::Size, uses_time: false }
}
