//! The settings that have one of a few words.

use serde::Deserialize;

/// The values of `pk.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyMode {
    None,
    RecordKey,
    RecordValue,
}

/// The values of `value.format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ValueFormat {
    Auto,
    Plain,
    Debezium,
}

/// The values of `insert.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InsertMode {
    Insert,
    Upsert,
    Update,
}

/// The values of `value.encoding`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ValueEncoding {
    Auto,
    Text,
    Debezium,
}
