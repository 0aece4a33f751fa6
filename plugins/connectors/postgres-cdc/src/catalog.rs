//! Queries of the system catalog.

use crate::table::{Column, Oid, TableName};
use postgres_client::{Connection, PostgresError, Row};
use std::collections::BTreeMap;

/// Returns the tables of a publication.
pub fn published(session: &mut Connection, publication: &str) -> Result<BTreeMap<TableName, Oid>, PostgresError> {
    let query = "SELECT schemaname, tablename, c.oid FROM pg_publication_tables
        JOIN pg_namespace n ON nspname = schemaname JOIN pg_class c ON relnamespace = n.oid AND relname = tablename
        WHERE pubname = $1";
    let entry = |row: &Row| Ok((TableName { schema: row.get(0)?, table: row.get(1)? }, Oid::new(row.get(2)?)));
    session.query(query, &[publication])?.rows.iter().map(entry).collect()
}

/// Returns the name and the type of each column of a table's key, in the order of its index.
///
/// A deferrable primary key does not count, because two rows can have the same one within a transaction.
pub fn key(session: &mut Connection, oid: Oid) -> Result<Vec<(String, u32)>, PostgresError> {
    let query = "SELECT attname, atttypid FROM pg_class c JOIN pg_index ON indrelid = c.oid
        CROSS JOIN unnest(indkey::int2[]) WITH ORDINALITY k (number, place)
        JOIN pg_attribute ON attrelid = c.oid AND attnum = number
        WHERE c.oid = $1 AND place <= indnkeyatts AND indimmediate
            AND CASE relreplident WHEN 'i' THEN indisreplident ELSE indisprimary END
        ORDER BY place";
    session.query(query, &[&oid.to_string()])?.rows.iter().map(|row| Ok((row.get(0)?, row.get(1)?))).collect()
}

/// Returns true if the table exists.
pub fn exists(session: &mut Connection, oid: Oid) -> Result<bool, PostgresError> {
    Ok(!session.query("SELECT FROM pg_class WHERE oid = $1", &[&oid.to_string()])?.rows.is_empty())
}

/// The part of a table that a publication has.
#[derive(Debug)]
pub struct PublishedTable {
    /// The table as a query names it: with its partitions, but without tables that inherit from it.
    pub relation: String,
    pub columns: Vec<Column>,
    pub key: Vec<(String, u32)>,
    /// The row filter as SQL.
    pub filter: Option<String>,
    /// The number of its pages.
    pub pages: u64,
}

/// Describes a table as of the snapshot of the session. Returns `None` if a query cannot read it as of that snapshot, because it
/// was replaced, rewritten or truncated since. The session must have a lock on the table.
pub fn describe(
    session: &mut Connection,
    publication: &str,
    name: &TableName,
    oid: Oid,
) -> Result<Option<PublishedTable>, PostgresError> {
    // The rows of pg_class are those of the snapshot, whereas the functions and the cast see the present.
    let query = "SELECT $2::regclass::oid = $1::oid AND bool_and(relfilenode = coalesce(pg_relation_filenode(oid), 0)),
            bool_or(relkind = 'p'), sum(pg_relation_size(oid))::int8 / current_setting('block_size')::int8
        FROM pg_class WHERE oid = $1 OR oid IN (SELECT relid FROM pg_partition_tree($1::oid))";
    let storage = session.query(query, &[&oid.to_string(), &name.quoted()])?.first();
    // Servers before version 15 have neither column lists nor row filters.
    let query = "WITH p AS MATERIALIZED (SELECT to_jsonb(t) AS entry FROM pg_publication_tables t
            WHERE pubname = $2 AND schemaname = $3 AND tablename = $4)
        SELECT attname, atttypid, entry ->> 'rowfilter' FROM p, pg_attribute
        WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
            AND (entry ->> 'attnames' IS NULL OR entry -> 'attnames' ? attname::text)
        ORDER BY attnum";
    let rows = session.query(query, &[&oid.to_string(), publication, &name.schema, &name.table])?.rows;
    let Some(first) = rows.first().filter(|_| storage.is_true(0)) else { return Ok(None) };
    let mut key = key(session, oid)?;
    if !key.iter().all(|(name, _)| rows.iter().any(|row| row.text(0) == Some(name))) {
        key.clear();
    }
    let column = |row: &Row| {
        let is_key = key.iter().any(|(name, _)| row.text(0) == Some(name));
        Ok(Column { name: row.get(0)?, type_id: row.get(1)?, is_key })
    };
    Ok(Some(PublishedTable {
        relation: if storage.is_true(1) { name.quoted() } else { format!("ONLY {}", name.quoted()) },
        columns: rows.iter().map(column).collect::<Result<_, PostgresError>>()?,
        key,
        filter: first.text(2).map(str::to_owned),
        pages: storage.get(2)?,
    }))
}
