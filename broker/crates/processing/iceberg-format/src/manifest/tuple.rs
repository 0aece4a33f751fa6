//! The partition of a file as it is stored in a manifest.

use super::avro::{Binary, optional, record};
use crate::error::{FormatError, Result};
use crate::literal::{decimal_length, last_bytes, uuid_bounds};
use crate::{
    FieldSummary, Literal, ManifestEntry, Partition, PartitionField, PartitionSpec, Schema, TableMetadata, Transform,
    Type,
};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// A spec with the types of its fields.
pub struct TupleType<'a> {
    pub spec: &'a PartitionSpec,
    /// The current schema, or the latest one that still had the columns of the spec.
    pub schema: &'a Schema,
    fields: Vec<(&'a PartitionField, Type)>,
}

impl<'a> TupleType<'a> {
    pub fn new(table: &'a TableMetadata, spec_id: i32) -> Result<Self> {
        let missing = || FormatError::Invalid(format!("the table has no partition spec {spec_id}"));
        let spec = table.spec(spec_id).ok_or_else(missing)?;
        let bind = |schema: &'a Schema| {
            let fields = spec.fields.iter().map(|field| match schema.field(field.source_id) {
                Some(source) => Some((field, field.transform.result_type(&source.of)?)),
                None => (field.transform == Transform::Void).then_some((field, Type::Int)),
            });
            Some(Self { spec, schema, fields: fields.collect::<Option<_>>()? })
        };
        bind(table.schema()).or_else(|| table.schemas.iter().rev().find_map(bind)).ok_or_else(|| {
            FormatError::Unsupported(format!("the partition spec {spec_id} has an unknown transform or column"))
        })
    }

    pub fn avro_schema(&self) -> Value {
        let mut names = BTreeSet::new();
        let fields = self.fields.iter().map(|(field, of)| {
            let mut name = avro_name(&field.name);
            while !names.insert(name.clone()) {
                name.push('_');
            }
            optional(field.field_id.0, &name, avro_type(of, &format!("fixed_{}", field.field_id)))
        });
        record("r102", fields.collect())
    }

    /// Returns `None` if the partition is not of this type.
    pub fn encode(&self, partition: &Partition) -> Option<Map<String, Value>> {
        let members = self.fields.iter().zip(&partition.0).map(|((field, of), value)| {
            let json = match (value, of) {
                (Literal::Null, _) => Value::Null,
                (Literal::Boolean(value), _) => (*value).into(),
                (Literal::Integer(value), _) => (*value).into(),
                (Literal::Bytes(bytes), Type::String) => str::from_utf8(bytes).ok()?.into(),
                (Literal::Decimal(value), Type::Decimal { precision, .. }) => {
                    json!(Binary(last_bytes(&value.to_be_bytes(), decimal_length(*precision)).into()))
                }
                _ => json!(Binary(value.to_bytes(of))),
            };
            Some((format!("f{}", field.field_id), json))
        });
        if partition.0.len() == self.fields.len() { members.collect() } else { None }
    }

    /// Returns `None` if the JSON is not of this type.
    pub fn decode(&self, members: &Map<String, Value>) -> Option<Partition> {
        let values = self.fields.iter().map(|(field, of)| match (members.get(&format!("f{}", field.field_id))?, of) {
            (Value::Null, _) => Some(Literal::Null),
            (Value::Bool(value), Type::Boolean) => Some(Literal::Boolean(*value)),
            (json, Type::Int | Type::Long | Type::Date | Type::Time | Type::Timestamp | Type::Timestamptz) => {
                json.as_i64().map(Literal::Integer)
            }
            (Value::String(text), Type::String) => Some(Literal::Bytes(text.as_bytes().into())),
            (Value::String(text), Type::Uuid) if text.contains('-') => {
                Some(Literal::Bytes(uuid::Uuid::try_parse(text).ok()?.as_bytes().into()))
            }
            (json, _) => Literal::from_bytes(&Binary::deserialize(json).ok()?.0, of),
        });
        values.collect::<Option<_>>().map(Partition)
    }

    /// Returns `None` if the values of a field have no bounds, because a summary without them says that all are null.
    pub fn summaries(&self, entries: &[ManifestEntry]) -> Option<Vec<FieldSummary>> {
        Option::from_iter(self.fields.iter().enumerate().map(|(position, (_, of))| {
            let values = || entries.iter().filter_map(|it| it.file.partition.0.get(position));
            let ordered = || values().filter(|it| **it != Literal::Null && !it.is_nan());
            let [lower_bound, upper_bound] = match [ordered().min(), ordered().max()].map(|it| Some(it?.to_bytes(of))) {
                [Some(low), Some(high)] if *of == Type::Uuid => uuid_bounds(&low, &high)?.map(Some),
                bounds => bounds,
            };
            Some(FieldSummary {
                contains_null: values().any(|it| *it == Literal::Null),
                contains_nan: Some(values().any(Literal::is_nan)),
                lower_bound,
                upper_bound,
            })
        }))
    }
}

/// Escapes what Avro does not allow in a name.
fn avro_name(name: &str) -> String {
    String::from_iter(name.char_indices().map(|(index, character)| match character {
        '0'..='9' if index == 0 => format!("_{character}"),
        '0'..='9' | 'a'..='z' | 'A'..='Z' | '_' => character.to_string(),
        _ => format!("_x{:X}", u32::from(character)),
    }))
}

fn avro_type(of: &Type, name: &str) -> Value {
    match *of {
        Type::Date => json!({"type": "int", "logicalType": "date"}),
        Type::Time => json!({"type": "long", "logicalType": "time-micros"}),
        Type::Timestamp | Type::Timestamptz => {
            json!({"type": "long", "logicalType": "timestamp-micros", "adjust-to-utc": *of == Type::Timestamptz})
        }
        Type::Decimal { precision, scale } => json!({
            "type": "fixed", "name": name, "size": decimal_length(precision),
            "logicalType": "decimal", "precision": precision, "scale": scale,
        }),
        Type::Uuid => json!({"type": "fixed", "name": name, "size": 16, "logicalType": "uuid"}),
        Type::Fixed(size) => json!({"type": "fixed", "name": name, "size": size}),
        Type::Binary => "bytes".into(),
        _ => of.to_string().into(),
    }
}
