//! Decides which steps withhold a row that fails: those whose rows can be corrected.
//!
//! Some rows are updated, and still cannot be corrected for those who have read them. The fault policy applies to these:
//! the versions of a temporal join, and the records of a table that is looked up.

use crate::{Program, Step, Task, TaskOutput};
use sql_expr::plan::{Output, Stateful, StepConfig};
use std::collections::BTreeSet;

/// Sets [`StepConfig::withholds`]. Over stored records, a table has only its final rows, whose faults name their records.
pub(super) fn mark(tasks: &mut [Task], reads_stored_records: bool) {
    // These have the names by which tasks are written to. Each task comes before those that it writes to.
    let mut temporal_joins = BTreeSet::new();
    let mut yield_versions = BTreeSet::new();
    let mut fill_tables = BTreeSet::new();
    for task in tasks.iter_mut().rev() {
        let is_right_side = configs(task).any(|config| matches!(config.output, Output::Rows { port: 1, .. }));
        let (yields_versions, fills_table) = match &task.output {
            TaskOutput::Task(next) => {
                let is_joined = is_right_side && temporal_joins.contains(next);
                (is_joined || yield_versions.contains(next), fill_tables.contains(next))
            }
            TaskOutput::Table(_) => (false, true),
            TaskOutput::Results => (false, false),
        };
        let name = task.merged_name().to_owned();
        if configs(task).any(|config| matches!(config.stateful, Some(Stateful::TemporalJoin(_)))) {
            temporal_joins.insert(name.clone());
        }
        if fills_table {
            fill_tables.insert(name.clone());
        }
        if yields_versions {
            yield_versions.insert(name);
        } else {
            mark_steps(&mut task.steps, !fills_table && !reads_stored_records);
        }
    }
}

fn configs(task: &Task) -> impl Iterator<Item = &StepConfig> {
    task.steps.iter().filter_map(|step| if let Program::Sql(config) = &step.program { Some(&**config) } else { None })
}

/// Marks the steps that get updated rows, and `with_tables` also one that reads a table.
fn mark_steps(steps: &mut [Step], with_tables: bool) {
    let mut next_rejects = true;
    for step in steps.iter_mut().rev() {
        let Program::Sql(config) = &mut step.program else { continue };
        let reads_table = config.stateful == Some(Stateful::Latest) || config.output == Output::Versions;
        config.withholds = step.rows.as_ref().is_some_and(|rows| rows.retracts) || reads_table && with_tables;
        // An update is split only for a step that can reject it, or that passes it to a function which can.
        if let Output::Rows { splits, .. } = &mut config.output {
            *splits &= next_rejects;
        }
        next_rejects = !config.withholds || matches!(config.output, Output::Call { .. });
    }
}
