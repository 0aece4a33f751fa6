//! Warns of plans after which an Iceberg sink would stop at its next record, or its table would not be what the files suggest.
//! These are no errors, because a plan asks no catalog, and so does not know whether a table exists or which columns it has.

use super::iceberg::COLUMNS;
use millrace_config::kafka_keys::{RecordFormat, TopicSchemas};
use millrace_connect::{Connectors, IcebergTable};
use millrace_files::iceberg::{CATALOG, WAREHOUSE};
use millrace_metadata::{Connector, Image, Topic};
use sql_expr::Type;
use std::collections::{BTreeMap, BTreeSet};

const KEY: &str = "key.columns";
/// The settings that say which catalog has a table.
const PLACE: [&str; 3] = [CATALOG, "catalog.prefix", WAREHOUSE];
const NEW_TABLE: &str = "to fill a new table, give it another name with the setting table";

/// Returns the warnings for a change of the metadata. They name only the connectors that change.
pub(super) fn warnings(runtime: &Connectors, before: &Image, after: &Image) -> BTreeSet<String> {
    let sinks = after.connectors().filter(|it| it.spec.plugin.is_iceberg());
    let sinks = Vec::from_iter(sinks.map(|sink| (&**sink, runtime.iceberg_tables(after, sink))));
    let mut all = BTreeSet::new();
    for (sink, tables) in &sinks {
        let old = before.connector(&sink.name);
        let kept = old.filter(|old| agree(old, sink, &PLACE) && agree(old, sink, &["namespace", "table"]));
        let topics = Vec::from_iter(tables.iter().flat_map(|it| &it.topics).filter_map(|name| after.topic(name)));
        if kept.is_some() {
            all.extend(topics.iter().filter_map(|topic| changed_view(topic, before)));
        }
        if old.is_some_and(|old| old.spec == sink.spec) {
            continue;
        }
        let is_plain = !topics.is_empty() && topics.iter().all(|topic| is_plain(topic, after));
        let of_place = kept.map_or_else(|| unshared_directory(sink, after), |old| changed_layout(old, sink));
        let found = [of_place, second_writer(sink, tables, &sinks), missing_columns(sink).filter(|_| is_plain)];
        all.extend(found.into_iter().flatten().map(|reason| format!("connector {}: {reason}", sink.name)));
    }
    all
}

fn setting<'a>(sink: &'a Connector, key: &str) -> &'a str {
    sink.spec.settings.get(key).map_or("", |text| text.trim())
}

fn agree(one: &Connector, other: &Connector, keys: &[&str]) -> bool {
    keys.iter().all(|key| setting(one, key) == setting(other, key))
}

fn columns(sink: &Connector) -> BTreeMap<String, Type> {
    let declared = millrace_sql::parse_columns(setting(sink, COLUMNS)).unwrap_or_default();
    declared.into_iter().map(|it| (it.field.name, it.field.shape.sql_type())).collect()
}

/// Returns true if the values of a topic or a view name no schema.
fn is_plain(topic: &Topic, image: &Image) -> bool {
    let format = |topic: &Topic| TopicSchemas::of(&topic.name, &topic.config).value.format;
    format(topic) == RecordFormat::Json || format(image.source(topic)) != RecordFormat::Registry
}

fn changed_view(view: &Topic, before: &Image) -> Option<String> {
    before.topic(&view.name).filter(|old| old.view_of.is_some() && old.attachments != view.attachments)?;
    Some(format!("the Iceberg table of {} keeps its rows, also what the view now hides; {NEW_TABLE}", view.name))
}

fn unshared_directory(sink: &Connector, image: &Image) -> Option<String> {
    let directory = Some(setting(sink, WAREHOUSE)).filter(|it| it.starts_with('/') || it.starts_with("file:"))?;
    let can_move = sink.spec.node.is_none() && BTreeSet::from_iter(image.brokers().map(|it| it.host())).len() > 1;
    (setting(sink, CATALOG).is_empty() && can_move).then(|| {
        format!(
            "any broker can run it, so all must share the directory {directory}; otherwise use a bucket, or choose one \
             broker with the setting node"
        )
    })
}

fn changed_layout(old: &Connector, new: &Connector) -> Option<String> {
    if !agree(old, new, &[KEY, "mode"]) {
        return Some(format!("if its table exists, it stops unless that has the key of the new settings; {NEW_TABLE}"));
    }
    let former = columns(old);
    let (name, of) = columns(new).into_iter().find(|(name, of)| former.get(name).is_some_and(|old| old != of))?;
    Some(format!("if its table exists, it stops unless {of} only widens the column {name}; {NEW_TABLE}"))
}

fn second_writer(sink: &Connector, own: &[IcebergTable], all: &[(&Connector, Vec<IcebergTable>)]) -> Option<String> {
    let others = all.iter().filter(|(other, _)| other.name != sink.name && agree(other, sink, &PLACE));
    let taken = BTreeSet::from_iter(others.flat_map(|(_, tables)| tables).map(|table| &table.name));
    let table = own.iter().find(|table| taken.contains(&table.name))?;
    Some(format!("another connector also writes {}, so one of them stops; {NEW_TABLE}", table.name))
}

fn missing_columns(sink: &Connector) -> Option<String> {
    if !setting(sink, "value.converter").is_empty() {
        return None;
    }
    let declared = columns(sink);
    if declared.is_empty() {
        let reason =
            "its records have no schema, so it cannot create a table; declare their fields with the setting columns";
        return (!setting(sink, "record.columns").contains("value")).then(|| reason.to_owned());
    }
    // The columns for the parts of a record begin with an underscore, and are not declared.
    let mut key = setting(sink, KEY).split(',').map(str::trim).filter(|it| !it.is_empty() && !it.starts_with('_'));
    let name = key.find(|name| !declared.contains_key(*name))?;
    Some(format!("{KEY} has {name}, which columns does not declare, so it cannot create a table"))
}
