//! Says in which order the tasks before a step with a floor pass on a backlog. That step frees what is behind the stream time,
//! so it must get the rows of streams roughly in the order of time, and the rows of a table before them.

use crate::plan::sql_config;
use millrace_metadata::QueryStep;
use millrace_sql::{Plan, StateBound, Task, TaskOutput};
use sql_expr::plan::{Join, JoinTimes, Output, Stateful};

/// Sets the options of a task's step with state, which is its first one.
pub(super) fn order_backlog(plan: &Plan, task: &Task, steps: &mut [QueryStep]) {
    let has_state = task.steps.first().is_some_and(|step| step.state.is_some());
    let follow = steps.first_mut().and_then(|step| step.attachment.follow.as_mut());
    if let Some(follow) = follow.filter(|_| has_state) {
        follow.time.feeds_floor = feeds_floor(plan, task);
        follow.time.precedes_streams = is_table_of_join(plan, task);
    }
}

/// Returns the tasks that read what a task writes.
fn readers<'a>(plan: &'a Plan, task: &'a Task) -> impl Iterator<Item = &'a Task> {
    plan.tasks
        .iter()
        .filter(move |reader| matches!(&task.output, TaskOutput::Task(name) if name == reader.merged_name()))
}

fn feeds_floor(plan: &Plan, task: &Task) -> bool {
    // Each task comes after all that write to it, so one pass finds all that get rows from this one.
    let mut reached = vec![task];
    for later in &plan.tasks {
        if reached.iter().any(|earlier| readers(plan, earlier).any(|reader| reader.name == later.name)) {
            reached.push(later);
        }
    }
    let mut states = reached.iter().skip(1).flat_map(|later| &later.steps).flat_map(|step| &step.state);
    states.any(|state| state.bound == StateBound::Floor)
}

/// Returns true if the task writes the table to a join that frees the rows of its other side.
fn is_table_of_join(plan: &Plan, task: &Task) -> bool {
    let output = task.steps.last().and_then(sql_config).map(|config| &config.output);
    let mut operators = readers(plan, task).filter_map(|reader| sql_config(reader.steps.first()?)?.stateful.as_ref());
    matches!(output, Some(Output::Rows { port: 1, .. }))
        && operators.any(|operator| {
            matches!(operator, Stateful::Join(Join { times: Some(JoinTimes { columns: [_, None], .. }), .. }))
        })
}
