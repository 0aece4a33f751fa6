//! The parts of a topic file that are about queries. The file has what its author wrote, and none of the planned steps.

use super::topic::write_component_settings;
use super::{ExportedFile, IsRegistered, Owners};
use millrace_config::units::exact_period;
use millrace_files::query::{Definition, grace_of, plugin_tables};
use millrace_metadata::{Attachment, Image, Topic};
use serde_json::Value;
use std::collections::BTreeMap;

/// Writes `[query]`, unless it would be empty.
pub(super) fn write_settings(file: &mut ExportedFile, topic: &Topic, owners: Owners) {
    let Some(build) = &topic.build else { return };
    let mut table = ExportedFile::default();
    let mut keys = Definition::of_topic(&build.query).keys;
    // Without this key, the query would correct its results in another cluster.
    if let Some(grace) = grace_of(&build.query) {
        let period = exact_period(u64::try_from(grace.as_millis()).unwrap_or(u64::MAX));
        keys.entry("grace").or_insert(Value::String(period));
    }
    keys.into_iter().for_each(|(key, value)| table.set(&key, value));
    table.owner(build.query.owner.as_ref(), owners);
    if !table.text.is_empty() {
        file.table("[query]");
        file.text.push_str(&table.text);
    }
    if build.paused {
        file.notes.push("the query is paused, and would run in another cluster".to_owned());
    }
}

/// Writes `[columns]` and the functions for all queries of a file.
pub(super) fn write_declarations(
    file: &mut ExportedFile,
    image: &Image,
    topic: &Topic,
    is_registered: IsRegistered<'_>,
) {
    let tables = image.topics_of_file(&topic.name).flat_map(|topic| plugin_tables(&topic.attachments));
    let attached = tables.filter_map(|table| Some((table.query?, Vec::from_iter(table.steps))));
    let defining = topic.query().map(|query| (Definition::of_topic(query), query.attachments().collect()));
    let (mut columns, mut functions) = (BTreeMap::new(), BTreeMap::new());
    for (definition, steps) in attached.chain(defining) {
        functions.extend(definition.functions(steps));
        columns.extend(definition.columns);
    }
    if !columns.is_empty() {
        file.table("[columns]");
        columns.iter().for_each(|(topic, text)| file.set_sql(topic, text));
    }
    for (function, attachment) in functions.into_values() {
        file.table("[[function]]");
        file.set("name", function.name);
        write_program(file, attachment, None, is_registered);
        file.set_sql("arguments", &function.arguments);
        file.set_sql("returns", &function.returns);
        write_component_settings(file, attachment);
    }
}

/// Writes what a table runs: its query, or else the component of its attachment. Returns the key of that.
pub(super) fn write_program(
    file: &mut ExportedFile,
    attachment: &Attachment,
    query: Option<&Definition>,
    is_registered: IsRegistered<'_>,
) -> &'static str {
    let Some(query) = query else {
        let (key, component) = file.component(&attachment.plugin, is_registered);
        file.set(key, component);
        return key;
    };
    file.set_sql("query", &query.text);
    query.keys.iter().for_each(|(key, value)| file.set(key, value.clone()));
    "query"
}
