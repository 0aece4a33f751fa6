//! `SHOW TABLES` and `DESCRIBE`.

use millrace_api::{SqlTable, SqlTableColumns, SqlTableKind};
use millrace_cli_base::client::Client;
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::Output;
use millrace_config::client::path_segment;

pub(super) fn list(client: &Client) -> Result<Vec<SqlTable>, CliError> {
    client.get("/v1/sql/tables")
}

pub(super) fn columns(client: &Client, name: &str) -> Result<SqlTableColumns, CliError> {
    client.get(&format!("/v1/sql/tables/{}", path_segment(name)))
}

pub(super) fn show(client: &Client, output: &mut Output) -> Result<(), CliError> {
    let tables = list(client)?;
    if output.is_json() {
        return output.json(&tables);
    }
    let row = |table: SqlTable| {
        let kind = match table.kind {
            SqlTableKind::Topic => "topic",
            SqlTableKind::View => "view",
            SqlTableKind::Query => "query",
        };
        let rows = if table.compacted { "one for each key" } else { "one for each record" };
        vec![table.identifier, kind.to_owned(), rows.to_owned()]
    };
    output.table(&["name", "kind", "rows"], tables.into_iter().map(row));
    Ok(())
}

pub(super) fn describe(client: &Client, name: &str, output: &mut Output) -> Result<(), CliError> {
    let table = columns(client, name)?;
    if output.is_json() {
        return output.json(&table);
    }
    table.warnings.iter().for_each(|warning| output.warn(warning));
    let all = table.columns.into_iter().chain(table.record_columns);
    output.table(&["column", "type"], all.map(|column| vec![column.identifier, column.sql_type]));
    if table.open {
        output.note("the topic has no declared columns, so these are the fields of its newest records");
    }
    Ok(())
}
