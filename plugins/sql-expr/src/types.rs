//! The types of SQL.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The type of a column or an expression. Each type has the value null.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Type {
    /// A string literal or `NULL` whose context has not given it a type yet. No column has this type.
    Unknown,
    /// `BOOLEAN`
    Boolean,
    /// `SMALLINT`, of 16 bits.
    SmallInt,
    /// `INTEGER`, of 32 bits.
    Integer,
    /// `BIGINT`, of 64 bits.
    BigInt,
    /// `NUMERIC`, or `NUMERIC(precision, scale)`.
    Numeric(Option<(u16, u16)>),
    /// `REAL`
    Real,
    /// `DOUBLE PRECISION`
    Double,
    /// `TEXT`, which is ordered by its bytes. A cast to `VARCHAR(n)` shortens a text, and has this type too.
    Text,
    /// `BYTEA`
    Bytes,
    /// `DATE`
    Date,
    /// `TIME`
    Time,
    /// `TIMESTAMP`, a date and a time without a zone.
    Timestamp,
    /// `TIMESTAMPTZ`, an instant.
    TimestampTz,
    /// `INTERVAL`
    Interval,
    /// `JSON`, with the meaning of PostgreSQL's `jsonb`.
    Json,
    /// An undeclared field: JSON that is cast to what its context needs. JSON's null is SQL's null.
    Any,
    /// An array with elements of this type.
    Array(Box<Type>),
    /// Fields with their names.
    Row(Vec<(String, Type)>),
    /// A map from texts to this type. Its value is an array of rows of a key and a value, sorted by key.
    Map(Box<Type>),
}

impl Type {
    /// `NUMERIC` without a precision.
    pub const NUMERIC: Self = Self::Numeric(None);

    /// Returns the type of an array with such elements.
    pub fn array(element: Self) -> Self {
        Self::Array(Box::new(element))
    }

    /// Returns true for `SMALLINT`, `INTEGER` and `BIGINT`.
    pub fn is_integer(&self) -> bool {
        matches!(self, Self::SmallInt | Self::Integer | Self::BigInt)
    }

    /// Returns true for integers, decimals and floats.
    pub fn is_number(&self) -> bool {
        self.is_integer() || matches!(self, Self::Numeric(_) | Self::Real | Self::Double)
    }

    /// Returns true for `TIMESTAMP` and `TIMESTAMPTZ`.
    pub fn is_timestamp(&self) -> bool {
        matches!(self, Self::Timestamp | Self::TimestampTz)
    }

    /// Returns this type without any precision of `NUMERIC`.
    pub fn unconstrained(&self) -> Self {
        match self {
            Self::Numeric(_) => Self::NUMERIC,
            Self::Array(element) => Self::array(element.unconstrained()),
            Self::Map(value) => Self::Map(Box::new(value.unconstrained())),
            Self::Row(fields) => {
                Self::Row(fields.iter().map(|(name, of)| (name.clone(), of.unconstrained())).collect())
            }
            other => other.clone(),
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Self::Unknown => "UNKNOWN",
            Self::Boolean => "BOOLEAN",
            Self::SmallInt => "SMALLINT",
            Self::Integer => "INTEGER",
            Self::BigInt => "BIGINT",
            Self::Numeric(None) => "NUMERIC",
            Self::Numeric(Some((precision, scale))) => return write!(f, "NUMERIC({precision}, {scale})"),
            Self::Real => "REAL",
            Self::Double => "DOUBLE PRECISION",
            Self::Text => "TEXT",
            Self::Bytes => "BYTEA",
            Self::Date => "DATE",
            Self::Time => "TIME",
            Self::Timestamp => "TIMESTAMP",
            Self::TimestampTz => "TIMESTAMPTZ",
            Self::Interval => "INTERVAL",
            Self::Json => "JSON",
            Self::Any => "ANY",
            Self::Array(element) => return write!(f, "{element}[]"),
            Self::Map(value) => return write!(f, "MAP<TEXT, {value}>"),
            Self::Row(fields) => {
                f.write_str("ROW<")?;
                for (at, (name, of)) in fields.iter().enumerate() {
                    write!(f, "{}{name} {of}", if at == 0 { "" } else { ", " })?;
                }
                ">"
            }
        };
        f.write_str(name)
    }
}
