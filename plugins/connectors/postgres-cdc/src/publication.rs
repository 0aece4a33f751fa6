//! Creates the publication, keeps its tables in line with the config, and finds the changes that it leaves out.

use crate::catalog;
use crate::config::{Config, PublicationMode, SnapshotMode};
use crate::event::Operation;
use crate::progress::Progress;
use crate::setup::gap;
use crate::table::TableName;
use millrace::connector::Error;
use postgres_client::{Connection, PostgresError, Row, sql};
use std::collections::BTreeSet;

/// The columns of [`find`] that say whether an operation is published.
const OPERATIONS: [(usize, Operation, &str); 4] = [
    (2, Operation::Create, "insert"),
    (3, Operation::Update, "update"),
    (4, Operation::Delete, "delete"),
    (5, Operation::Truncate, "truncate"),
];

fn find(config: &Config, session: &mut Connection) -> Result<Option<Row>, PostgresError> {
    let query = "SELECT puballtables, pubviaroot, pubinsert, pubupdate, pubdelete, pubtruncate FROM pg_publication WHERE pubname = $1";
    Ok(session.query(query, &[&config.publication()])?.rows.pop())
}

fn about(config: &Config, error: Error) -> Error {
    error.about(format!("the publication {}", config.publication()))
}

/// Creates the publication if it is missing, and otherwise checks that it has all operations.
pub fn prepare(config: &Config, session: &mut Connection, has_offset: bool) -> Result<(), Error> {
    let prepared = match find(config, session)? {
        Some(row) => check_operations(config, &row),
        None if has_offset => Err(gap("it does not exist any more")),
        None => create(config, session),
    };
    prepared.map_err(|error| about(config, error))
}

fn check_operations(config: &Config, row: &Row) -> Result<(), Error> {
    let missing = OPERATIONS.into_iter().find(|(at, operation, _)| !row.is_true(*at) && !config.skips(*operation));
    missing.map_or(Ok(()), |(_, operation, word)| {
        let advice = format!("add that to its option `publish`, or {} to `skipped.operations`", operation.code());
        Err(Error::fatal(format!("it does not publish {word}; {advice}")))
    })
}

fn create(config: &Config, session: &mut Connection) -> Result<(), Error> {
    let (name, via_root) = (sql::identifier(&config.publication()), config.publish_via_partition_root);
    let tables = match config.publication_autocreate_mode {
        PublicationMode::Disabled => {
            return Err(Error::fatal("it does not exist; create it, or set `publication.autocreate.mode` to filtered"));
        }
        PublicationMode::AllTables => "ALL TABLES".to_owned(),
        PublicationMode::Filtered => match included(config, session, via_root)? {
            tables if tables.is_empty() => {
                return Err(Error::fatal("no table matches `table.include.list`; write names such as public.orders"));
            }
            tables => format!("TABLE {}", table_list(&tables)),
        },
    };
    execute(session, &format!("CREATE PUBLICATION {name} FOR {tables} WITH (publish_via_partition_root = {via_root})"))
}

/// Invalidates the captured tables that are out of the publication, because their changes are lost. Returns true if there are any.
pub fn invalidate_missing(config: &Config, session: &mut Connection, progress: &mut Progress) -> Result<bool, Error> {
    let published: BTreeSet<_> = catalog::published(session, &config.publication())?.into_values().collect();
    let mut missing = BTreeSet::new();
    for (name, oid) in progress.captured().filter(|(_, oid)| !published.contains(oid)) {
        // The stream still has all changes of a table that was dropped.
        if !catalog::exists(session, oid)? {
            continue;
        }
        if config.snapshot_mode == SnapshotMode::NoData {
            let reason = format!(
                "the table {name} has left it, so changes may be missing; to go on without them, stop the connector, set the `oid` in \
                 the table's offset to 0, and resume it"
            );
            return Err(about(config, Error::fatal(reason)));
        }
        missing.insert(oid);
    }
    progress.invalidate(|_, oid| missing.contains(&oid));
    Ok(!missing.is_empty())
}

/// In the mode `filtered`, adds the included tables and drops the others. A column list or a row filter is never removed, not even with its
/// table: the table would be without it when it is included again.
pub fn align(config: &Config, session: &mut Connection) -> Result<(), Error> {
    let is_filtered = config.publication_autocreate_mode == PublicationMode::Filtered;
    let Some(row) = find(config, session)?.filter(|row| is_filtered && !row.is_true(0)) else { return Ok(()) };
    let (wanted, publication) = (included(config, session, row.is_true(1))?, config.publication());
    let published = catalog::published(session, &publication)?;
    let added: BTreeSet<_> = wanted.iter().filter(|name| !published.contains_key(*name)).cloned().collect();
    // Servers before version 15 have neither column lists nor row filters.
    let query = "SELECT nspname, relname FROM pg_publication p JOIN pg_publication_rel r ON prpubid = p.oid
        JOIN pg_class c ON c.oid = prrelid JOIN pg_namespace n ON n.oid = relnamespace
        WHERE pubname = $1 AND to_jsonb(r) ->> 'prattrs' IS NULL AND to_jsonb(r) ->> 'prqual' IS NULL";
    let mut dropped = names(&session.query(query, &[&publication])?.rows);
    // An entry for a partitioned table may stand for partitions that are wanted.
    dropped.retain(|name| !wanted.is_empty() && !wanted.contains(name) && published.contains_key(name));
    for (action, tables) in [("ADD", added), ("DROP", dropped)].iter().filter(|(_, tables)| !tables.is_empty()) {
        let statement =
            format!("ALTER PUBLICATION {} {action} TABLE {}", sql::identifier(&publication), table_list(tables));
        execute(session, &statement).map_err(|error| about(config, error))?;
    }
    Ok(())
}

fn execute(session: &mut Connection, statement: &str) -> Result<(), Error> {
    session.execute(statement).map(drop).map_err(|error| match error.has_code(&["42501"]) {
        true => {
            Error::fatal(format!("{error}; let an owner create it, and set `publication.autocreate.mode` to disabled"))
        }
        false => error.into(),
    })
}

/// Returns the tables that the config includes and that can be published.
fn included(config: &Config, session: &mut Connection, via_root: bool) -> Result<BTreeSet<TableName>, PostgresError> {
    let kinds = if via_root { "relkind IN ('r', 'p') AND NOT relispartition" } else { "relkind = 'r'" };
    // The tables of the system have numbers below 16384.
    let query = format!(
        "SELECT nspname, relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        WHERE {kinds} AND relpersistence = 'p' AND c.oid >= 16384 AND nspname <> 'information_schema'"
    );
    Ok(names(&session.execute(&query)?.rows).into_iter().filter(|name| config.includes(name)).collect())
}

fn names(rows: &[Row]) -> BTreeSet<TableName> {
    rows.iter().filter_map(|row| Some(TableName::new(row.text(0)?, row.text(1)?))).collect()
}

fn table_list(tables: &BTreeSet<TableName>) -> String {
    sql::list(tables.iter().map(|table| format!("ONLY {}", table.quoted())))
}
