//! Reads a table whose keys can be in several partitions, or whose records are change events.
//!
//! One task computes the rows of each record. A second one gets them divided by key, and keeps the current ones.

use super::{Head, Lowering, OpenTask, Sink, StatefulHead};
use crate::columns::Id;
use crate::tree::{Op, Scan};
use crate::{SqlError, StateBound, StepState, TaskInput, TaskOutput};
use sql_plan::{Input, Output, Stateful};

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
        let (input, content) = (TaskInput::Topic(scan.topic.clone()), latest_rows(&scan.topic));
        // An event can lack a value, which only the earlier row has.
        let early = if has_events { 0 } else { Head::Scan(scan.clone()).capacity(&ops) };
        let later = ops.split_off(early);
        let row = self.needs(&later, wanted);
        let name = self.name("latest")?;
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
            state: content,
            rows: None,
        };
        let (input, head) = (TaskInput::Merged { is_single: has_events }, Head::Stateful(Box::new(head), row));
        Ok(OpenTask { input, head, ops: later, retracts: true, is_timed })
    }
}

/// Returns the state of a step that reads a topic as a table.
pub(super) fn latest_rows(topic: &str) -> StepState {
    let content = format!("the latest row of each key of {topic}");
    StepState { content, bound: StateBound::Size, uses_time: false, holds_rows: false }
}
