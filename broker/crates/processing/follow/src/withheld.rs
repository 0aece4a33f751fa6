//! The problem of a task whose plugins withhold rows until those are corrected.

use crate::task::Task;
use millrace_model::message;
use millrace_plugins::{KeyedStore, WithheldRows};
use millrace_problems::{Code, Slot};

/// The place of that problem. It ends with the attempt of its task, and the next one finds the numbers in the state.
pub(crate) struct WithheldProblem {
    slot: Slot,
    listed: WithheldRows,
}

impl WithheldProblem {
    pub fn new(task: &Task) -> Self {
        Self { slot: task.io.cluster.problems().slot(Code::RowsWithheld, task.subject()), listed: WithheldRows::NONE }
    }

    /// Lists the rows in a state whose changes are committed, or ends the problem.
    pub fn update(&mut self, task: &Task, state: Option<&KeyedStore>) {
        let withheld = state.map(KeyedStore::withheld_rows).unwrap_or_default();
        if withheld == self.listed {
            return;
        }
        self.listed = withheld;
        if self.listed.is_empty() {
            return self.slot.clear();
        }
        let (topic, _, partition) = task.names();
        let counted =
            |(reason, rows): (&str, i64)| format!("{reason} ({rows} {})", if rows == 1 { "row" } else { "rows" });
        let reasons = Vec::from_iter(self.listed.iter().map(counted)).join("; ");
        let cause = message!("the results lack rows that cannot be computed in partition {partition}: {reasons}");
        if task.chain.main.follow.query.is_none() {
            return self.slot.report(cause, "correct the records; each row returns when it can be computed");
        }
        let next_step = message!(
            "correct the records; each row returns when it can be computed. If you change the query instead, also run \
             `millrace plugin reset {topic} --to beginning`"
        );
        self.slot.report(cause, next_step);
    }
}
