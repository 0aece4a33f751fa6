//! The table `[iceberg]` of a topic file. It is the short form of a connector that reads only this topic, and it has the
//! keys of that connector.
//!
//! ```toml
//! [iceberg]
//! warehouse = "lake"                   # a directory, relative to this file, or a URL
//! commit.interval = "10s"
//! on-fault = "dead-letter"             # or "halt", "drop"
//! ```

use crate::connector::ConnectorFile;
use crate::document::{Located, Section};
use crate::owner::NamedOwner;
use crate::plugin_use::dead_letter_topic;
use millrace_config::Problem;
use millrace_connector_config::{CLASS, check_connector_name};
use millrace_metadata::{Connector, FaultPolicy, IN_TOPIC_FILE, Image, PluginReference};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

/// The setting with the place of the tables.
pub const WAREHOUSE: &str = "warehouse";
/// The setting with the address of a REST catalog.
pub const CATALOG: &str = "catalog.uri";
/// The settings that follow from the topic.
pub const FIXED: [&str; 5] = ["name", CLASS, "topics", "topics.regex", IN_TOPIC_FILE];

/// Returns the name of the connector for which `[iceberg]` in the file of this topic stands.
pub fn connector_name(topic: &str) -> String {
    format!("iceberg-{topic}")
}

/// Returns that connector, if the topic has one.
pub fn connector_of<'i>(image: &'i Image, topic: &str) -> Option<&'i Arc<Connector>> {
    image.connector(&connector_name(topic)).filter(|connector| connector.spec.iceberg_of() == Some(topic))
}

pub(crate) fn read(root: &Section<'_, '_>, topic: &str) -> Option<ConnectorFile> {
    let section = root.table("iceberg")?;
    let (owner, of_faults) = (NamedOwner::read(&section), fault_settings(&section, topic));
    let mut settings = section.remaining_settings();
    for key in FIXED {
        if let Some(given) = settings.get(key) {
            section.add(given.place.problem("this follows from the topic; remove it, or write a connector file"));
        }
    }
    if !settings.contains_key(CATALOG) {
        let advice = "write a directory or a URL such as \"s3://lake\", or name a REST catalog with catalog.uri";
        section.require(WAREHOUSE, format!("missing: {advice}"));
    }
    for (key, text) in of_faults {
        if let Some(given) = settings.insert(key.to_owned(), text) {
            section.add(given.place.problem("on-fault also sets this; remove one of them"));
        }
    }
    let (name, here) = (connector_name(topic), |value| Located { value, place: section.place() });
    if check_connector_name(&name).is_err() {
        section.complain_of_table("the name of the topic is too long for that of a connector; write a connector file");
    }
    let class = PluginReference::iceberg().to_string();
    let fixed = [(CLASS, class.as_str()), ("topics", topic), (IN_TOPIC_FILE, "true")];
    settings.extend(fixed.map(|(key, text)| (key.to_owned(), here(text.to_owned()))));
    Some(ConnectorFile {
        name: here(name),
        components: BTreeMap::new(),
        settings,
        owner,
        config: section.place(),
        step_configs: BTreeMap::new(),
    })
}

/// Translates `on-fault` and `dead-letter-topic`, which a topic file also has for plugins and queries.
fn fault_settings(section: &Section<'_, '_>, topic: &str) -> Vec<(&'static str, Located<String>)> {
    let policy = section.parsed("on-fault", |text| {
        let found =
            [FaultPolicy::Halt, FaultPolicy::DeadLetter, FaultPolicy::Drop].into_iter().find(|it| it.name() == text);
        found.ok_or_else(|| format!("{text:?} is not a fault policy of a table: halt, dead-letter, drop"))
    });
    let named = dead_letter_topic(section, Some(policy.as_ref().map_or(FaultPolicy::Halt, |it| it.value)), None);
    let Some(Located { value: policy, place }) = policy else { return Vec::new() };
    let tolerance = if policy == FaultPolicy::Halt { "none" } else { "all" };
    let mut settings = vec![("errors.tolerance", Located { value: tolerance.to_owned(), place: place.clone() })];
    if policy == FaultPolicy::DeadLetter {
        let name = named.unwrap_or(Located { value: format!("{topic}-dead-letters"), place });
        settings.push(("errors.deadletterqueue.topic.name", name));
    }
    settings
}

/// Returns the warehouse of `[iceberg]`, if it is a relative path. For a REST catalog, such a text is a name.
pub fn relative_warehouse(table: &ConnectorFile) -> Option<&Located<String>> {
    let is_relative = |text: &str| !text.is_empty() && !text.starts_with('/') && !text.contains(':');
    table.settings.get(WAREHOUSE).filter(|it| is_relative(it.value.trim()) && !table.settings.contains_key(CATALOG))
}

/// Returns the absolute path, without links, of a warehouse that is relative to its topic file.
///
/// # Errors
/// Fails if neither the directory nor its parent exists, or if the path begins with `~`.
pub fn absolute_warehouse(Located { value, place }: &Located<String>) -> Result<String, Problem> {
    let value = value.trim();
    if value.starts_with('~') {
        return Err(place.problem("~ is not expanded; write the whole path, or one that is relative to this file"));
    }
    let path = Path::new(".").join(&place.file).with_file_name(value);
    let real = fs::canonicalize(&path).or_else(|error| {
        let (parent, name) = path.parent().zip(path.file_name()).ok_or(error)?;
        fs::canonicalize(parent).map(|parent| parent.join(name))
    });
    let real = real.map_err(|error| place.problem(format!("the parent of {value} must be a directory: {error}")))?;
    real.into_os_string().into_string().map_err(|_| place.problem("its whole path is not UTF-8"))
}
