//! What the sinks for SQL tables share. It talks to no server and writes no statement.
//!
//! [`record`] takes a record apart, and [`schema`] and [`encoding`] tell what its values mean. Each error is the reason for which the
//! sink rejects that record.

pub mod encoding;
pub mod jdbc;
pub mod json;
pub mod mapping;
pub mod number;
pub mod record;
pub mod schema;
pub mod settings;
