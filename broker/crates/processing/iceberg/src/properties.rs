//! The properties of a table that say how its files are to be written.

use crate::Warning;
use millrace_iceberg_format::{FieldId, Metrics, TableMetadata, Type};
use millrace_model::{Message, message};
use std::collections::BTreeSet;

/// The Parquet writer cuts the bounds of strings and bytes to this length.
const BOUND_LENGTH: usize = 16;
const FOLDERS: [&str; 2] = ["write.data.path", "write.metadata.path"];

/// Returns what the writer does instead, if it does not follow a property.
pub fn ignored_property(name: &str, value: &str) -> Option<&'static str> {
    match (name, value.to_ascii_lowercase().as_str()) {
        ("write.parquet.compression-codec", "zstd") => None,
        ("write.format.default" | "write.delete.format.default", "parquet") => None,
        ("write.format.default" | "write.delete.format.default", _) => Some("the sink writes only Parquet"),
        ("write.target-file-size-bytes", _) => Some("the sink follows its setting file.size"),
        ("write.object-storage.enabled", "true") => Some("the sink names its files itself"),
        _ if name.starts_with("write.parquet.") => Some("the sink has a fixed layout of Parquet files, with zstd"),
        _ => FOLDERS.contains(&name).then_some("the sink writes into data/ and metadata/ of the table's location"),
    }
}

/// Returns a warning if a table wants its files outside of its location.
pub fn misplacement(table: &TableMetadata) -> Option<Warning> {
    let is_elsewhere = |name: &&str| table.properties.get(*name).is_some_and(|it| !it.starts_with(&table.location));
    let name = Message::from(FOLDERS.into_iter().find(is_elsewhere)?);
    let cause =
        message!("the table has the property {name}, but the sink writes and removes files only in its location");
    Some(Warning::new(cause, "remove the property"))
}

/// Returns the reason why no file may be removed: something that the metadata does not show can need it.
pub fn removal_ban(table: &TableMetadata) -> Option<Warning> {
    let (cause, next_step) = if table.properties.contains_key("nessie.commit.id") {
        (
            "other branches in Nessie can need the files of the table",
            "run Nessie's own garbage collection, and set maintenance to false if another engine compacts the table",
        )
    } else {
        table.properties.get("gc.enabled").filter(|it| !it.eq_ignore_ascii_case("true"))?;
        ("the table has the property gc.enabled=false", "remove the property, unless another table shares the files")
    };
    Some(Warning::new(
        message!("{}, so no snapshot expires and no deleted row is erased", Message::from(cause)),
        next_step,
    ))
}

/// The statistics that `write.metadata.metrics.*` keeps out of the manifests.
#[derive(Default)]
pub struct HiddenMetrics {
    bounds: BTreeSet<FieldId>,
    counts: BTreeSet<FieldId>,
    has_defaults: bool,
}

impl HiddenMetrics {
    pub fn of(table: &TableMetadata) -> Self {
        let mode_of = |key: &str| table.properties.get(&format!("write.metadata.metrics.{key}"));
        let mut hidden = Self { has_defaults: table.schema().last_default().is_some(), ..Self::default() };
        let default = mode_of("default");
        for (name, field) in table.schema().all_fields() {
            let Some(mode) = mode_of(&format!("column.{name}")).or(default) else { continue };
            let mode = mode.to_ascii_lowercase();
            let length = mode.strip_prefix("truncate(").and_then(|it| it.strip_suffix(')')?.parse::<usize>().ok());
            let is_short_enough = |length| length >= BOUND_LENGTH || !matches!(field.of, Type::String | Type::Binary);
            hidden.bounds.extend((mode != "full" && !length.is_some_and(is_short_enough)).then_some(field.id));
            hidden.counts.extend((mode == "none").then_some(field.id));
        }
        hidden
    }

    pub fn remove_from(&self, metrics: &mut Metrics) {
        let Metrics { column_sizes, value_counts, null_value_counts, nan_value_counts, lower_bounds, upper_bounds } =
            metrics;
        for bounds in [lower_bounds, upper_bounds] {
            bounds.retain(|it| !self.bounds.contains(&it.0));
        }
        // The size of the newest column tells the maintenance that the file needs no default.
        let newest = column_sizes.iter().map(|it| it.0).max().filter(|_| self.has_defaults);
        column_sizes.retain(|it| !self.counts.contains(&it.0) || Some(it.0) == newest);
        for counts in [value_counts, null_value_counts, nan_value_counts] {
            counts.retain(|it| !self.counts.contains(&it.0));
        }
    }
}
