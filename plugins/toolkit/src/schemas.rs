//! The key `schemas` of a config, and the ids by which values name these schemas in Confluent's wire format.

use crate::{Setting, Table};
use std::collections::BTreeMap;

/// Returns the tables of the schemas by their ids. They may have these keys.
pub fn tables(schemas: &Setting, keys: &[&str]) -> Result<BTreeMap<u32, Table>, String> {
    let mut tables = BTreeMap::new();
    for (id, schema) in schemas.entries()? {
        let id = id.parse().map_err(|_| schema.error("expected the number of the schema in its registry"))?;
        let table = schema.table()?;
        table.allow(keys)?;
        tables.insert(id, table);
    }
    Ok(tables)
}

/// Returns the id with which a key or a value begins, and the bytes after it.
pub fn split_id(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (id, rest) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    Some((u32::from_be_bytes(*id), rest))
}
