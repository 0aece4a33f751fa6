//! Checks Avro's binary encoding. The library's decoder would build the value, for which a few hostile bytes can demand any amount of memory.

use crate::long;
use crate::references::References;
use apache_avro::schema::{DecimalSchema, InnerDecimalSchema, Name, ResolvedSchema, Schema, UuidSchema};
use std::collections::HashMap;

const MAX_DEPTH: u32 = 128;

pub struct Avro {
    root: Box<Schema>,
    named: HashMap<Name, Schema>,
}

impl Avro {
    pub fn parse(text: &str, references: &References) -> Result<Self, String> {
        let (root, others) =
            Schema::parse_str_with_list(text, references.texts()).map_err(|error| error.to_string())?;
        let resolved = ResolvedSchema::new_with_schemata(others.iter().chain([&root]).collect());
        let resolved = resolved.map_err(|error| error.to_string())?;
        let named = resolved.get_names().iter().map(|(name, schema)| (name.clone(), (*schema).clone())).collect();
        Ok(Self { root: Box::new(root), named })
    }

    /// Returns true if the whole schema is `bytes`, with any logical type. In Confluent's wire format, such a value has no length.
    pub fn is_bytes(&self) -> bool {
        matches!(
            *self.root,
            Schema::Bytes
                | Schema::BigDecimal
                | Schema::Uuid(UuidSchema::Bytes)
                | Schema::Decimal(DecimalSchema { inner: InnerDecimalSchema::Bytes, .. })
        )
    }

    pub fn check(&self, value: &[u8]) -> Result<(), String> {
        let mut walk = Walk { named: &self.named, rest: value, path: Vec::new() };
        match walk.value(&self.root, 0) {
            Ok(()) if walk.rest.is_empty() => Ok(()),
            Ok(()) => Err("invalid Avro: more bytes follow the value".to_owned()),
            Err(reason) => Err(format!("invalid Avro at /{:.200}: {reason}", walk.path.join("/"))),
        }
    }
}

struct Walk<'a> {
    named: &'a HashMap<Name, Schema>,
    rest: &'a [u8],
    /// The fields that lead to the next value.
    path: Vec<&'a str>,
}

impl<'a> Walk<'a> {
    fn value(&mut self, schema: &'a Schema, depth: u32) -> Result<(), &'static str> {
        require(depth <= MAX_DEPTH, "nested deeper than 128 levels")?;
        match schema {
            Schema::Null => Ok(()),
            Schema::Boolean => require(self.take(1)?[0] <= 1, "expected a boolean"),
            Schema::Int | Schema::Date | Schema::TimeMillis => {
                require(i32::try_from(long(&mut self.rest)?).is_ok(), "too large for an int")
            }
            Schema::Long
            | Schema::TimeMicros
            | Schema::TimestampMillis
            | Schema::TimestampMicros
            | Schema::TimestampNanos
            | Schema::LocalTimestampMillis
            | Schema::LocalTimestampMicros
            | Schema::LocalTimestampNanos => long(&mut self.rest).map(drop),
            Schema::Float => self.take(4).map(drop),
            Schema::Double => self.take(8).map(drop),
            Schema::Fixed(fixed)
            | Schema::Duration(fixed)
            | Schema::Uuid(UuidSchema::Fixed(fixed))
            | Schema::Decimal(DecimalSchema { inner: InnerDecimalSchema::Fixed(fixed), .. }) => {
                self.take(fixed.size).map(drop)
            }
            Schema::String | Schema::Uuid(UuidSchema::String) => self.string(),
            Schema::Bytes | Schema::BigDecimal | Schema::Decimal(_) | Schema::Uuid(_) => self.bytes().map(drop),
            Schema::Enum(schema) => require(self.size()? < schema.symbols.len(), "the enum has no such symbol"),
            Schema::Union(union) => {
                let branch = union.variants().get(self.size()?).ok_or("the union has no such branch")?;
                self.value(branch, depth)
            }
            Schema::Array(array) => self.blocks(&|walk| walk.value(&array.items, depth + 1)),
            Schema::Map(map) => self.blocks(&|walk| walk.string().and_then(|()| walk.value(&map.types, depth + 1))),
            Schema::Record(record) => record.fields.iter().try_for_each(|field| {
                self.path.push(&field.name);
                self.value(&field.schema, depth + 1)?;
                self.path.pop();
                Ok(())
            }),
            Schema::Ref { name } => self.value(self.named.get(name).ok_or("the type is not defined")?, depth),
        }
    }

    /// Reads the items of an array or a map. A block with a negative count also has its size.
    fn blocks(&mut self, item: &dyn Fn(&mut Self) -> Result<(), &'static str>) -> Result<(), &'static str> {
        loop {
            let count = long(&mut self.rest)?;
            if count == 0 {
                return Ok(());
            }
            let size = (count < 0).then(|| self.size()).transpose()?;
            let before = self.rest.len();
            for _ in 0..count.unsigned_abs() {
                item(self)?;
                // Items without bytes, such as nulls, are all the same.
                if self.rest.len() == before {
                    break;
                }
            }
            require(size.is_none_or(|size| size == before - self.rest.len()), "a block has a wrong size")?;
        }
    }

    fn string(&mut self) -> Result<(), &'static str> {
        require(str::from_utf8(self.bytes()?).is_ok(), "a string is not UTF-8")
    }

    fn bytes(&mut self) -> Result<&'a [u8], &'static str> {
        self.size().and_then(|length| self.take(length))
    }

    fn size(&mut self) -> Result<usize, &'static str> {
        usize::try_from(long(&mut self.rest)?).or(Err("a length or an index is out of range"))
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], &'static str> {
        self.rest.split_off(..length).ok_or("the value ends too early")
    }
}

fn require(condition: bool, reason: &'static str) -> Result<(), &'static str> {
    if condition { Ok(()) } else { Err(reason) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use apache_avro::types::Value;
    use apache_avro::writer::datum::GenericDatumWriter;
    use millrace::serde_json::json;

    fn parse(text: &str) -> Avro {
        Avro::parse(text, &References::default()).unwrap()
    }

    #[test]
    fn what_the_library_encodes_is_accepted_and_no_part_of_it() {
        let fields = json!([
            ["boolean", true], ["int", -70_000], ["long", i64::MIN], ["float", 1.5], ["double", 2.5], ["bytes", "ab"],
            [{"type": "enum", "name": "E", "symbols": ["A", "B"]}, "B"], [["null", "E"], "A"],
            [{"type": "fixed", "name": "other.F", "size": 3}, "abc"], ["other.F", "def"],
            [{"type": "map", "values": {"type": "array", "items": "string"}}, {"a": ["é", ""], "b": []}],
            [{"type": "long", "logicalType": "timestamp-millis"}, 1_700_000_000_000_i64],
        ]);
        let fields = || fields.as_array().unwrap().iter().zip('a'..);
        let types: Vec<_> = fields().map(|(field, name)| json!({"name": name, "type": field[0]})).collect();
        let avro = parse(&json!({"type": "record", "name": "shop.R", "fields": types}).to_string());
        let value =
            Value::Record(fields().map(|(field, name)| (name.into(), field[1].clone().try_into().unwrap())).collect());
        let writer = GenericDatumWriter::builder(&avro.root).build().unwrap();
        let bytes = writer.write_value_to_vec(value.resolve(&avro.root).unwrap()).unwrap();
        assert_eq!(avro.check(&bytes), Ok(()));
        for length in 0..bytes.len() {
            assert!(avro.check(&bytes[..length]).is_err(), "{length}");
        }
    }

    #[test]
    fn counts_and_depths_cannot_cause_unbounded_work() {
        let array = |items: &str| parse(&json!({"type": "array", "items": items}).to_string());
        let huge = b"\xfe\xff\xff\xff\xff\xff\xff\x7f\0";
        assert!(array("null").check(huge).is_ok() && array("int").check(huge).is_err());
        assert!(array("int").check(&[1, 2, 9, 0]).is_ok() && array("int").check(&[1, 4, 9, 0]).is_err());
        let list = parse(r#"{"type":"record","name":"L","fields":[{"name":"next","type":["null","L"]}]}"#);
        assert_eq!(list.check(&[2, 2, 0]), Ok(()));
        assert!(list.check(&vec![2; 1_000_000]).unwrap_err().ends_with("128 levels"));
    }
}
