//! Converts Avro's binary encoding from and to plain JSON.
//!
//! The library only parses the schemas. Its decoder builds a value, for which a few hostile bytes can demand any amount of memory, and its
//! conversion from JSON leaves out the fields that the schema lacks.

mod decimal;
mod decode;
mod encode;

use crate::References;
use apache_avro::schema::{InnerDecimalSchema, Name, RecordSchema, ResolvedSchema, Schema, UuidSchema};
use std::collections::HashMap;

const MOST_LEVELS: u32 = 128;

pub struct Avro {
    root: Box<Schema>,
    named: HashMap<Name, Schema>,
}

/// A schema as it is encoded. Only the logical type `decimal` differs from its underlying type.
enum Type<'a> {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    String,
    /// With its size if it is `fixed`.
    Bytes(Option<usize>),
    Decimal(Option<usize>, decimal::Digits),
    Enum(&'a [String]),
    Union(&'a [Schema]),
    Array(&'a Schema),
    Map(&'a Schema),
    Record(&'a RecordSchema),
}

impl Avro {
    pub fn parse(text: &str, references: &References) -> Result<Self, String> {
        let texts = references.iter().map(|(_, text)| text.as_str());
        let (root, others) = Schema::parse_str_with_list(text, texts).map_err(|error| error.to_string())?;
        let resolved = ResolvedSchema::new_with_schemata(others.iter().chain([&root]).collect());
        let resolved = resolved.map_err(|error| error.to_string())?;
        let named = resolved.get_names().iter().map(|(name, schema)| (name.clone(), (*schema).clone())).collect();
        Ok(Self { root: Box::new(root), named })
    }

    /// Returns true if the whole schema is `bytes`, with any logical type. In Confluent's wire format, such a value has no length.
    fn is_bytes(&self) -> bool {
        matches!(self.type_of(&self.root, 0), Ok(Type::Bytes(None) | Type::Decimal(None, _)))
    }

    fn type_of<'a>(&'a self, schema: &'a Schema, level: u32) -> Result<Type<'a>, &'static str> {
        require(level <= MOST_LEVELS, "nested deeper than 128 levels")?;
        Ok(match schema {
            Schema::Null => Type::Null,
            Schema::Boolean => Type::Boolean,
            Schema::Int | Schema::Date | Schema::TimeMillis => Type::Int,
            Schema::Long
            | Schema::TimeMicros
            | Schema::TimestampMillis
            | Schema::TimestampMicros
            | Schema::TimestampNanos
            | Schema::LocalTimestampMillis
            | Schema::LocalTimestampMicros
            | Schema::LocalTimestampNanos => Type::Long,
            Schema::Float => Type::Float,
            Schema::Double => Type::Double,
            Schema::String | Schema::Uuid(UuidSchema::String) => Type::String,
            Schema::Fixed(fixed) | Schema::Duration(fixed) | Schema::Uuid(UuidSchema::Fixed(fixed)) => {
                Type::Bytes(Some(fixed.size))
            }
            Schema::Bytes | Schema::BigDecimal | Schema::Uuid(_) => Type::Bytes(None),
            Schema::Decimal(it) => {
                let size = if let InnerDecimalSchema::Fixed(fixed) = &it.inner { Some(fixed.size) } else { None };
                Type::Decimal(size, decimal::Digits { precision: it.precision.get(), scale: it.scale })
            }
            Schema::Enum(it) => Type::Enum(&it.symbols),
            Schema::Union(union) => Type::Union(union.variants()),
            Schema::Array(array) => Type::Array(&array.items),
            Schema::Map(map) => Type::Map(&map.types),
            Schema::Record(record) => Type::Record(record),
            Schema::Ref { name } => self.type_of(self.named.get(name).ok_or("the type is not defined")?, level)?,
        })
    }
}

fn require(condition: bool, reason: &'static str) -> Result<(), &'static str> {
    if condition { Ok(()) } else { Err(reason) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn parse(schema: &Value) -> Avro {
        Avro::parse(&schema.to_string(), &References::new()).unwrap()
    }

    fn there_and_back(schema: &Value, json: &Value) -> Result<Value, String> {
        let (avro, mut bytes) = (parse(schema), Vec::new());
        avro.encode(json, &mut bytes)?;
        assert!(avro.is_bytes() || (0..bytes.len()).all(|length| avro.decode(&bytes[..length]).is_err()));
        Ok(serde_json::from_slice(&avro.decode(&bytes).unwrap()).unwrap())
    }

    #[test]
    fn no_value_is_cut_to_fit_its_type() {
        let decimal = json!({"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2});
        let fixed = json!({"type": "fixed", "name": "F", "size": 2});
        let cases = [
            (json!("int"), json!(i32::MIN), vec![json!(1_u64 << 31), json!(1.5), json!("1")]),
            (json!("long"), json!(i64::MIN), vec![json!(u64::MAX)]),
            (json!("float"), json!("-Infinity"), vec![json!(1e300), json!("1")]),
            (decimal, json!("-0.05"), vec![json!("0.001"), json!("100"), json!("1e999999999"), json!("1e-999999999")]),
            (fixed, json!("YWI="), vec![json!("YWJj"), json!("?")]),
            (json!({"type": "map", "values": ["null", "string"]}), json!({"a": null, "\"": "é"}), vec![json!([])]),
        ];
        for (schema, fitting, others) in cases {
            assert_eq!(there_and_back(&schema, &fitting), Ok(fitting));
            others.iter().for_each(|other| assert!(there_and_back(&schema, other).is_err(), "{schema} {other}"));
        }
    }

    #[test]
    fn a_missing_field_gets_its_default() {
        let fields = json!([
            {"name": "a", "type": "bytes", "default": "\u{ff}"}, {"name": "b", "type": ["null", "int"]}, {"name": "c", "type": "bytes"},
        ]);
        let schema = json!({"type": "record", "name": "R", "fields": fields});
        assert_eq!(there_and_back(&schema, &json!({"c": "YQ=="})), Ok(json!({"a": "/w==", "b": null, "c": "YQ=="})));
    }

    #[test]
    fn counts_and_depths_cannot_cause_unbounded_work() {
        let nulls = parse(&json!({"type": "array", "items": "null"}));
        assert!(nulls.decode(b"\xfe\xff\xff\xff\xff\xff\xff\x7f\0").unwrap_err().contains("would have more than"));
        let list = parse(&json!({"type": "record", "name": "L", "fields": [{"name": "next", "type": ["null", "L"]}]}));
        assert!(list.decode(&vec![2; 1_000_000]).unwrap_err().ends_with("128 levels"));
    }
}
