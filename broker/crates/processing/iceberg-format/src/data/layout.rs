//! The Parquet types of Iceberg's types (appendix A of the specification).

use crate::literal::decimal_length;
use crate::{Field, Schema, Type};
use parquet::basic::{LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::errors::Result;
use parquet::schema::types::{Type as ParquetType, TypePtr};
use std::sync::Arc;

/// How the values of a primitive type are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Storage {
    Boolean,
    Int32,
    Int64,
    Float,
    Double,
    Fixed(usize),
    Variable,
}

impl Storage {
    pub const fn of(primitive: &Type) -> Self {
        match *primitive {
            Type::Boolean => Self::Boolean,
            Type::Int | Type::Date | Type::Decimal { precision: ..=9, .. } => Self::Int32,
            Type::Long | Type::Time | Type::Timestamp | Type::Timestamptz | Type::Decimal { precision: ..=18, .. } => {
                Self::Int64
            }
            Type::Float => Self::Float,
            Type::Double => Self::Double,
            Type::Decimal { precision, .. } => Self::Fixed(decimal_length(precision)),
            Type::Uuid => Self::Fixed(16),
            Type::Fixed(length) => Self::Fixed(length as usize),
            _ => Self::Variable,
        }
    }

    /// Splits off the first of some values in the plain encoding, with its length prefix. Here a boolean is a byte.
    #[inline(always)]
    pub fn next_value<'a>(self, plain: &mut &'a [u8]) -> Option<&'a [u8]> {
        let length = match self {
            Self::Boolean => 1,
            Self::Int32 | Self::Float => 4,
            Self::Int64 | Self::Double => 8,
            Self::Fixed(length) => length,
            Self::Variable => 4 + u32::from_le_bytes(*plain.first_chunk()?) as usize,
        };
        plain.split_off(..length)
    }
}

pub fn message_type(schema: &Schema) -> Result<TypePtr> {
    ParquetType::group_type_builder("table").with_fields(field_types(&schema.fields)?).build().map(Arc::new)
}

fn field_types(fields: &[Field]) -> Result<Vec<TypePtr>> {
    fields.iter().map(|field| field_type(field).map(Arc::new)).collect()
}

fn field_type(field: &Field) -> Result<ParquetType> {
    let repetition = if field.required { Repetition::REQUIRED } else { Repetition::OPTIONAL };
    let group = ParquetType::group_type_builder(&field.name).with_repetition(repetition).with_id(Some(field.id.0));
    let (logical, name) = match &field.of {
        Type::Struct(fields) => return group.with_fields(field_types(fields)?).build(),
        Type::List(_) => (LogicalType::List, "list"),
        Type::Map(_) => (LogicalType::Map, "key_value"),
        _ => return primitive_type(field, repetition),
    };
    let repeated = ParquetType::group_type_builder(name).with_repetition(Repetition::REPEATED);
    let repeated = repeated.with_fields(field_types(field.of.fields())?).build()?;
    group.with_logical_type(Some(logical)).with_fields(vec![Arc::new(repeated)]).build()
}

fn primitive_type(field: &Field, repetition: Repetition) -> Result<ParquetType> {
    let builder = |physical| ParquetType::primitive_type_builder(&field.name, physical);
    let mut builder = match Storage::of(&field.of) {
        Storage::Boolean => builder(Physical::BOOLEAN),
        Storage::Int32 => builder(Physical::INT32),
        Storage::Int64 => builder(Physical::INT64),
        Storage::Float => builder(Physical::FLOAT),
        Storage::Double => builder(Physical::DOUBLE),
        Storage::Fixed(length) => builder(Physical::FIXED_LEN_BYTE_ARRAY).with_length(length.try_into()?),
        Storage::Variable => builder(Physical::BYTE_ARRAY),
    };
    let logical = match field.of {
        Type::Decimal { precision, scale } => {
            builder = builder.with_precision(precision.cast_signed()).with_scale(scale.cast_signed());
            Some(LogicalType::decimal(scale.cast_signed(), precision.cast_signed()))
        }
        Type::Date => Some(LogicalType::Date),
        Type::Time => Some(LogicalType::time(false, TimeUnit::MICROS)),
        Type::Timestamp => Some(LogicalType::timestamp(false, TimeUnit::MICROS)),
        Type::Timestamptz => Some(LogicalType::timestamp(true, TimeUnit::MICROS)),
        Type::String => Some(LogicalType::String),
        Type::Uuid => Some(LogicalType::Uuid),
        _ => None,
    };
    builder.with_logical_type(logical).with_repetition(repetition).with_id(Some(field.id.0)).build()
}
