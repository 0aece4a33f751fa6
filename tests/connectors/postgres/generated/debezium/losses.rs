//! What the events of Debezium 3.6 do not carry, so that neither a comparison nor a sink could have it. The plans for
//! Debezium leave it out.
//!
//! Besides these lists, `types.txt` marks single values:
//! - A `numeric` loses its trailing zeros, and NaN and the infinities become null.
//! - A `timetz` is converted to UTC.
//! - An infinite `date`, one before Christ and one in the gap of 1582 have other numbers in the snapshot than in the
//!   stream.
//! - In an array, a time loses its microseconds, 24:00 becomes 00:00, and early timestamps move or lose their era.
//!
//! An array also loses its bounds, and its elements if it has two dimensions. Domains over arrays and arrays of domains
//! are left out, too.

/// A `refcursor` ends the snapshot with an error, the vectors become empty, and a `bit varying` loses its length.
pub const TYPES: &[&str] = &["refcursor", "int2vector", "oidvector", "bit varying"];

/// Arrays of these types are absent or null.
pub const ARRAYS: &[&str] =
    &["money", "name", "bit(1)", "bit(11)", "interval", "interval day to second(1)", "xml", "point"];

/// For most other types, an array becomes null if an element is null.
#[rustfmt::skip]
pub const NULL_ELEMENTS_SURVIVE: &[&str] = &[
    "boolean", "smallint", "integer", "bigint", "oid", "real", "double precision", "numeric", "numeric(10,2)", "text", "varchar",
    "char(8)", "citext", "bytea", "date", "time", "timetz", "timestamp", "timestamptz", "uuid", "json", "jsonb", "inet", "int4range",
    "tstzrange", "hstore",
];

/// For the other types, a large array that an update has not changed becomes null instead of a placeholder.
pub const LARGE_ARRAYS_SURVIVE: &[&str] =
    &["integer", "bigint", "text", "varchar", "varchar(8)", "char(8)", "bytea", "date", "uuid", "json", "jsonb"];
