//! The tables for rows, and the statements on them.

use crate::client::{Client, Failure, quoted};
use crate::config::Config;
use crate::types::ColumnType;
use crate::value::{write_length, write_string};
use millrace::connector::Error;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// The format in which the server checks that the types are still those for which the rows were written.
const CHECKED_FORMAT: &str = "RowBinaryWithNamesAndTypesAndDefaults";

#[derive(Debug, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    pub type_name: String,
    pub of: ColumnType,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Table {
    pub name: String,
    /// The columns that a row can set.
    pub columns: Vec<Column>,
    /// The names of those that the server computes.
    pub computed: Vec<String>,
}

#[derive(Deserialize)]
struct ColumnRow {
    name: String,
    #[serde(rename = "type")]
    type_name: String,
    default_kind: String,
    zone: String,
}

#[derive(Deserialize)]
struct EngineRow {
    engine: String,
    engine_full: String,
    default_window: String,
}

impl Table {
    pub fn load(client: &Client, name: &str) -> Result<Self, Error> {
        let query = "SELECT name, type, default_kind, timezone() AS zone FROM system.columns \
                     WHERE database = {database:String} AND table = {name:String} ORDER BY position";
        let mut table = Self { name: name.to_owned(), columns: Vec::new(), computed: Vec::new() };
        for ColumnRow { name, type_name, default_kind, zone } in client.select(query, name)? {
            if matches!(default_kind.as_str(), "MATERIALIZED" | "ALIAS") {
                table.computed.push(name);
            } else {
                table.columns.push(Column { of: ColumnType::parse(&type_name, &zone), name, type_name });
            }
        }
        if table.columns.is_empty() {
            return Err(missing(client, name));
        }
        Ok(table)
    }

    /// Returns the position of a column. The search begins at `hint`.
    pub fn position(&self, name: &str, hint: usize) -> Option<usize> {
        let mut positions = (hint..self.columns.len()).chain(0..hint.min(self.columns.len()));
        positions.find(|position| self.columns[*position].name == name)
    }

    /// Returns what precedes the rows of a block.
    pub fn header(&self, format: Format) -> Vec<u8> {
        let mut header = Vec::new();
        if format == Format::Checked {
            write_length(&mut header, self.columns.len());
            self.columns.iter().for_each(|column| write_string(&mut header, column.name.as_bytes()));
            self.columns.iter().for_each(|column| write_string(&mut header, column.type_name.as_bytes()));
        }
        header
    }

    /// Inserts a block, unless the table remembers one with this token.
    pub fn insert(
        &self,
        client: &Client,
        config: &Config,
        format: Format,
        token: &str,
        data: &[u8],
    ) -> Result<(), Failure> {
        if format == Format::Unchecked {
            self.check_columns(client)?;
        }
        let names: Vec<_> = self.columns.iter().map(|column| quoted(&column.name)).collect();
        let format = if format == Format::Checked { CHECKED_FORMAT } else { "RowBinaryWithDefaults" };
        let statement = format!("INSERT INTO {} ({}) FORMAT {format}", client.qualified(&self.name), names.join(","));

        let mut settings: Vec<_> = config.server_settings().collect();
        let mut set = |name, value| {
            settings.retain(|(other, _)| *other != name);
            settings.push((name, value));
        };
        set("insert_deduplicate", "1");
        set("insert_deduplication_token", token);
        // A block is repeated as it is, so one with too many partitions would never pass.
        set("max_partitions_per_insert_block", "0");
        if self.columns.iter().any(|column| column.type_name.contains("JSON")) {
            set("input_format_binary_read_json_as_string", "1");
        }
        let result = client.execute(&statement, &settings, data);
        // A changed type gives the same error as a wrong value.
        if matches!(result, Err(Failure::Refused(_))) {
            self.check_columns(client)?;
        }
        result
    }

    fn check_columns(&self, client: &Client) -> Result<(), Error> {
        let current = Self::load(client, &self.name)?;
        if self.columns.iter().all(|column| current.columns.contains(column)) { Ok(()) } else { Err(changed()) }
    }
}

/// How blocks are sent. The rows are the same in both formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Checked,
    /// That for older servers. The sink itself compares the types before each insert.
    Unchecked,
}

impl Format {
    pub fn of_server(client: &Client) -> Result<Self, Error> {
        let found = client
            .select::<IgnoredAny>("SELECT name FROM system.formats WHERE name = {name:String}", CHECKED_FORMAT)?;
        Ok(if found.is_empty() { Self::Unchecked } else { Self::Checked })
    }
}

pub fn changed() -> Error {
    Error::retriable("its columns have changed, so the records are read again")
}

fn missing(client: &Client, name: &str) -> Error {
    let name = client.qualified(name);
    Error::retriable(format!(
        "{name} does not exist, or the user has no right on it; create it, or set `topic.table.map`"
    ))
}

/// Fails unless the table drops a block that it already has.
pub fn check_deduplication(client: &Client, name: &str) -> Result<(), Error> {
    let query = "SELECT engine, engine_full, ifNull((SELECT value FROM system.merge_tree_settings \
                 WHERE name = 'non_replicated_deduplication_window'), '0') AS default_window \
                 FROM system.tables WHERE database = {database:String} AND name = {name:String}";
    let row: EngineRow = client.select(query, name)?.pop().ok_or_else(|| missing(client, name))?;
    if !row.engine.ends_with("MergeTree") {
        return Err(Error::fatal(format!(
            "the engine {} does not notice a repeated block; use a MergeTree, or set `exactly.once` to false",
            row.engine
        )));
    }
    let is_replicated = row.engine.starts_with("Replicated") || row.engine.starts_with("Shared");
    let setting = if is_replicated { "replicated_deduplication_window" } else { "non_replicated_deduplication_window" };
    let has_window = match row.engine_full.rsplit_once(&format!(" {setting} = ")) {
        Some((_, value)) => !value.trim_start_matches('\'').starts_with('0'),
        None => is_replicated || row.default_window != "0",
    };
    if !has_window {
        return Err(Error::fatal(format!(
            "it does not notice a repeated block; run \"ALTER TABLE {} MODIFY SETTING {setting} = 10000\" and restart \
             the connector, or set `exactly.once` to false",
            client.qualified(name)
        )));
    }
    Ok(())
}
