//! What `millrace plugin test`, `replay` and `shadow` leave out, so that their results can differ from a broker's.
//!
//! The commands print these sentences, and have them in the field `left_out` of their JSON.

use super::project::Project;
use crate::cli::attached::internal_topic;
use millrace_api::AttachmentInfo;

const EMPTY_STATE: &str =
    "the plugin begins with an empty state, so it knows no earlier records, and only these records close its windows";

/// Returns what is left out when an attachment of a topic runs on this machine.
pub(super) fn of_attachment(plugin: &AttachmentInfo) -> Vec<String> {
    let state = plugin.follow.as_ref().and_then(|follow| follow.state_bytes).map(|_| EMPTY_STATE.to_owned());
    let table = plugin.lookup_table().map(|table| {
        format!("the table {} has its current rows, not those that it had when a record was processed", table.topic)
    });
    let next = internal_topic([plugin])
        .map(|internal| format!("the plugin after `repartition` is attached to {internal}, and does not run"));
    [state, table, next].into_iter().flatten().collect()
}

/// Returns what is left out in the test of a project.
pub(super) fn of_project(project: &Project) -> Vec<String> {
    let follow = project.plugin.follow.as_ref();
    let state = follow.and_then(|it| it.state.as_ref()).map(|_| EMPTY_STATE.to_owned());
    let table = project
        .plugin
        .lookup_table()
        .map(|table| format!("the table has the rows of test/table.jsonl, not those of {}", table.value.topic));
    let plugins = &project.file.plugins;
    let others = (plugins.len() > 1)
        .then(|| "the other plugins of topic.toml do not run, so this one gets the records as they are".to_owned());
    let repartition = plugins
        .iter()
        .any(|it| it.follow.as_ref().is_some_and(|follow| follow.repartition.is_some()))
        .then(|| "`repartition` has no effect, so the records are not grouped by their new keys".to_owned());
    [state, table, others, repartition].into_iter().flatten().collect()
}
