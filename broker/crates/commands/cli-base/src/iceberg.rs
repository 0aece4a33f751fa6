//! Shows Iceberg tables, for `millrace topic describe` and `millrace connector status`.

use crate::client::Client;
use crate::output::{Output, cell, printable};
use millrace_api::{Backlog, IcebergTableInfo};
use millrace_config::client::path_segment;
use millrace_config::units::{show_bytes, timestamp_text};

/// Returns the tables of a `topic` or a `connector`. There are none if they cannot be read, as without the rights.
pub fn tables_of(client: &Client, kind: &str, name: &str) -> Vec<IcebergTableInfo> {
    client.get(&format!("/v1/iceberg-tables?{kind}={}", path_segment(name))).unwrap_or_default()
}

/// Prints a row for each table.
pub fn list(tables: &[IcebergTableInfo], output: &mut Output) {
    if tables.is_empty() {
        return;
    }
    let row = |table: &IcebergTableInfo| {
        let commit = table.last_commit.as_ref();
        vec![
            table.name.clone(),
            table.connector.clone(),
            format!("{:?}", table.state).to_lowercase(),
            cell(table.backlog.as_ref().map(Backlog::count)),
            cell(commit.map(|it| timestamp_text(it.time_ms))),
            cell(commit.and_then(|it| it.bytes).map(show_bytes)),
        ]
    };
    output.line("");
    output.table(&["iceberg table", "connector", "state", "lag", "last commit", "size"], tables.iter().map(row));
    if let Some((name, error)) = tables.iter().find_map(|it| Some((&it.name, it.catalog_error.as_ref()?))) {
        output.note(printable(&format!("the last commit of {name} is not known: {error}")));
    }
}

/// Prints the tables with their errors, and with the lines that query them.
pub fn describe(tables: &[IcebergTableInfo], output: &mut Output) {
    list(tables, output);
    for IcebergTableInfo { name, error, attach, location, catalog_error, .. } in tables {
        if let Some(error) = error {
            output.line(format!("\n{name} does not advance: {}", printable(error)));
        }
        let Some(attach) = attach else { continue };
        if location.is_none() && catalog_error.is_none() && error.is_none() {
            output.line(format!("\n{name} is created when it gets its first record"));
        }
        // Python would refuse indented lines.
        for (reader, lines) in [("DuckDB", &attach.duckdb), ("pyiceberg", &attach.pyiceberg), ("Spark", &attach.spark)]
        {
            output.line(format!("\n{name} in {reader}:"));
            lines.lines().for_each(|line| output.line(printable(line)));
        }
    }
}
