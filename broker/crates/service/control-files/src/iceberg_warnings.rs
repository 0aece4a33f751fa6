//! Warns of plans after which an Iceberg sink would stop at its next record, or its table would not be what the files suggest.
//! These are no errors, because a plan asks no catalog, and so does not know whether a table exists or which columns it has.

use super::iceberg::{COLUMNS, columns_of_query, is_plain, query_of};
use millrace_connect::{Connectors, IcebergTable};
use millrace_control_queries::plan::StoredTypes;
use millrace_files::iceberg::{CATALOG, WAREHOUSE};
use millrace_metadata::{Attachment, Connector, Image, Property, Topic};
use millrace_model::{IntoOrdered as _, Message, message};
use millrace_topic_io::hidden::deletes_hidden_rows;
use sql_expr::Type;
use std::collections::{BTreeMap, BTreeSet};

const KEY: &str = "key.columns";
/// The settings that say which catalog has a table.
const PLACE: [&str; 3] = [CATALOG, "catalog.prefix", WAREHOUSE];
const FORMER_TABLE: &str = "if this is another table, the former one keeps its files, but is no longer maintained, and \
    deleted rows are not erased from it; drop it when nobody reads it";
const NEW_TABLE: &str = "to fill a new table, give it another name with the setting table";

/// Returns the warnings for a change of the metadata. They are only about the connectors and the topics that change.
pub(super) fn warnings(runtime: &Connectors, before: &Image, after: &Image) -> BTreeSet<Message> {
    let sinks = after.connectors().filter(|it| it.spec.plugin.is_iceberg());
    let sinks = Vec::from_iter(sinks.map(|sink| (&**sink, runtime.iceberg_tables(after, sink))));
    let mut all = BTreeSet::new();
    for (sink, tables) in &sinks {
        let old = before.connector(&sink.name);
        let kept = old.filter(|old| agree(old, sink, &PLACE) && agree(old, sink, &["namespace", "table"]));
        let topics: Vec<_> = tables.iter().flat_map(|it| &it.topics).filter_map(|name| after.topic(name)).collect();
        if kept.is_some() {
            all.extend(topics.iter().filter_map(|topic| changed_view(topic, before)));
            all.extend(topics.iter().filter_map(|topic| newly_compacted(sink, topic, before, after)));
        }
        let is_unchanged = old.is_some_and(|old| old.spec == sink.spec);
        for topic in &topics {
            let is_known = is_unchanged && outdated_rows(sink, &topic.name, before).is_some();
            all.extend(outdated_rows(sink, &topic.name, after).filter(|_| !is_known));
            let is_known = is_unchanged && decrypted_rows(&topic.name, before).is_some();
            all.extend(decrypted_rows(&topic.name, after).filter(|_| !is_known));
            if !is_unchanged || before.topic(&topic.name).and_then(|old| query_of(old)) != query_of(topic) {
                all.extend(key_of_updates(sink, topic).into_iter().chain(other_fields(sink, topic, before, after)));
            }
        }
        if is_unchanged {
            continue;
        }
        let is_plain = !topics.is_empty() && topics.iter().all(|topic| is_plain(topic, after));
        let of_place = kept.and_then(|old| changed_layout(old, sink));
        let of_former = old.filter(|_| kept.is_none()).map(|_| FORMER_TABLE.into());
        let found =
            [of_former, of_place, second_writer(sink, tables, &sinks), missing_columns(sink).filter(|_| is_plain)];
        all.extend(found.into_iter().flatten().map(|reason| message!("connector {}: {reason}", sink.name)));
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
    declared.into_iter().map(|it| (it.field.name, it.field.shape.sql_type())).into_map()
}

fn appends(sink: &Connector) -> bool {
    setting(sink, "mode").eq_ignore_ascii_case("append")
}

fn newly_compacted(sink: &Connector, topic: &Topic, before: &Image, after: &Image) -> Option<Message> {
    let name = &topic.name;
    let is_compacted = |image: &Image| Some(image.source(image.topic(name)?).has_policy("compact") == Some(true));
    if is_compacted(before)? || !is_compacted(after)? || appends(sink) {
        return None;
    }
    let effect = match setting(sink, KEY) {
        "" => "stops if it exists without a key; to keep appending, set mode = \"append\"",
        _ => "refuses each record whose key does not have the fields of key.columns",
    };
    Some(message!(
        "{name} becomes compacted, so its Iceberg table {effect}; {NEW_TABLE}",
        effect = Message::from(effect)
    ))
}

fn key_of_updates(sink: &Connector, topic: &Topic) -> Option<Message> {
    (topic.query()?.is_updating && !matches!(setting(sink, KEY), "" | "_key")).then(|| {
        message!(
            "the query of {} updates its results, so its Iceberg table refuses each one whose key has a null in {KEY}, \
             or consists of other columns; remove {KEY} to identify rows by _key",
            topic.name
        )
    })
}

/// Warns if the records of a query can have fields for which the table has no column.
fn other_fields(sink: &Connector, topic: &Topic, before: &Image, after: &Image) -> Option<Message> {
    let takes_all = setting(sink, "ignore.other.fields").eq_ignore_ascii_case("true")
        || setting(sink, "record.columns").contains("value");
    let query = query_of(topic).filter(|_| !takes_all && is_plain(topic, after))?;
    let name = &topic.name;
    let is_view = topic.view_of.is_some();
    let declared = columns(sink);
    let former = before.topic(name).filter(|_| !is_view).and_then(|old| columns_of_query(old, before));
    let is_removed = |(old, _): &(String, Type)| !declared.keys().any(|it| it.eq_ignore_ascii_case(old));
    let text = Vec::from_iter(query.text.split_whitespace()).join(" ").to_lowercase();
    // The query of a topic copies undeclared fields only if it selects nothing else.
    let has_star = text.starts_with(if is_view { "select *" } else { "select * from" }) && !text.contains("from (");
    let has_open_source = !query.columns.is_empty() || query.keys.contains_key(COLUMNS);
    let cause = match former.unwrap_or_default().into_iter().find(is_removed) {
        Some((field, _)) => message!("earlier results in {name} can have the field {field}"),
        None if has_open_source && (has_star || StoredTypes::of(&query).keeps_values) => {
            message!("with *, the query of {name} passes on fields that are not declared")
        }
        None => return None,
    };
    Some(message!(
        "{cause}, and its Iceberg table refuses a record with a field that has no column; set ignore.other.fields = \
         true to leave such fields out, or declare all with the setting columns"
    ))
}

fn changed_view(view: &Topic, before: &Image) -> Option<Message> {
    before.topic(&view.name).filter(|old| old.view_of.is_some() && old.attachments != view.attachments)?;
    Some(message!("the Iceberg table of {} keeps its rows, also what the view now hides; {NEW_TABLE}", view.name))
}

/// Warns of a view that filters the changes of rows, unless the sink deletes the rows that it hides.
fn outdated_rows(sink: &Connector, name: &str, image: &Image) -> Option<Message> {
    let view = image.topic(name).filter(|it| it.view_of.is_some() && !appends(sink))?;
    let source = image.source(view);
    let filters: Vec<_> = view.attachments.iter().filter(|it| may_hide_changes(it)).collect();
    let reads_events = filters.iter().any(|it| ["after", "before"].iter().any(|row| it.config.contains(row)));
    let is_compacted = source.has_policy("compact") == Some(true);
    let has_key = !setting(sink, KEY).is_empty();
    let is_followed = deletes_hidden_rows(image, view) && setting(sink, "transforms").is_empty();
    let advice = match is_compacted {
        true => message!("give the table to a topic with query = \"SELECT … FROM {} WHERE …\" instead", source.name),
        false if reads_events => {
            message!("give the table to a topic with query = \"SELECT … FROM APPLY_CHANGES({}) WHERE …\"", source.name)
        }
        false => message!("make {} a compacted topic", source.name),
    };
    (!filters.is_empty() && !is_followed && (is_compacted || has_key || reads_events)).then(|| {
        message!(
            "the Iceberg table of {name} keeps the old row of a key whose new record or tombstone the view drops; to \
             have such rows deleted, {advice}"
        )
    })
}

/// Warns of a view that decrypts fields with the keys of a table.
fn decrypted_rows(name: &str, image: &Image) -> Option<Message> {
    let view = image.topic(name).filter(|it| it.view_of.is_some())?;
    let keys = &view.attachments.iter().find(|it| it.has(Property::Decrypts))?.lookup_table()?.topic;
    Some(message!(
        "the Iceberg table of {name} keeps the fields of a person in clear text after a tombstone in {keys}; give the \
         table to {}, whose fields are encrypted, or remove these fields from the view",
        image.source(view).name
    ))
}

/// Returns true if a plugin is known to drop some records of a key and keep others.
fn may_hide_changes(attachment: &Attachment) -> bool {
    attachment.has(Property::Selects) || attachment.has(Property::DropsDeletions)
}

fn changed_layout(old: &Connector, new: &Connector) -> Option<Message> {
    if !agree(old, new, &[KEY, "mode"]) {
        return Some(message!(
            "if its table exists, it stops unless that has the key of the new settings; {NEW_TABLE}"
        ));
    }
    let former = columns(old);
    let (name, of) = columns(new).into_iter().find(|(name, of)| former.get(name).is_some_and(|old| old != of))?;
    Some(message!("if its table exists, it stops unless {of} only widens the column {name}; {NEW_TABLE}"))
}

fn second_writer(sink: &Connector, own: &[IcebergTable], all: &[(&Connector, Vec<IcebergTable>)]) -> Option<Message> {
    let others = all.iter().filter(|(other, _)| other.name != sink.name && agree(other, sink, &PLACE));
    let taken = others.flat_map(|(_, tables)| tables).map(|table| &table.name).into_set();
    let table = own.iter().find(|table| taken.contains(&table.name))?;
    Some(message!("another connector also writes {}, so one of them stops; {NEW_TABLE}", table.name))
}

fn missing_columns(sink: &Connector) -> Option<Message> {
    let reason =
        "its records have no schema, so it cannot create a table; declare their fields with the setting columns";
    let has_none = setting(sink, "value.converter").is_empty() && columns(sink).is_empty();
    (has_none && !setting(sink, "record.columns").contains("value")).then(|| reason.into())
}
