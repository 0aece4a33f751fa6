//! Writes the JSON of a datum while it reads it.

use super::{Avro, Type, require};
use crate::varint;
use apache_avro::Schema;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::Serialize;

type Decoded = Result<(), &'static str>;

impl Avro {
    pub fn decode(&self, bytes: &[u8]) -> Result<Vec<u8>, String> {
        let most = bytes.len().saturating_mul(64).saturating_add(1 << 20);
        let mut decoder = Decoder { avro: self, rest: bytes, out: Vec::new(), most, path: Vec::new() };
        match decoder.value(&self.root, 0) {
            Ok(()) if decoder.rest.is_empty() => Ok(decoder.out),
            Ok(()) => Err("invalid Avro: more bytes follow the datum".to_owned()),
            Err(reason) => Err(format!("invalid Avro at /{:.200}: {reason}", decoder.path.join("/"))),
        }
    }
}

struct Decoder<'a> {
    avro: &'a Avro,
    rest: &'a [u8],
    out: Vec<u8>,
    /// The most bytes of `out`. Items such as nulls take no bytes of the datum.
    most: usize,
    /// The fields that lead to the next value.
    path: Vec<&'a str>,
}

impl<'a> Decoder<'a> {
    fn value(&mut self, schema: &'a Schema, level: u32) -> Decoded {
        require(self.out.len() <= self.most, "the JSON would have more than 64 times its size plus 1 MiB")?;
        match self.avro.type_of(schema, level)? {
            Type::Null => self.write(()),
            Type::Boolean => match self.array()? {
                [byte @ (0 | 1)] => self.write(byte == 1),
                _ => Err("expected a boolean"),
            },
            Type::Int => {
                let number = i32::try_from(varint::read(&mut self.rest)?);
                self.write(number.or(Err("too large for an int"))?)
            }
            Type::Long => varint::read(&mut self.rest).and_then(|number| self.write(number)),
            Type::Float => self.array().map(f32::from_le_bytes).and_then(|it| self.float(it, it.into())),
            Type::Double => self.array().map(f64::from_le_bytes).and_then(|it| self.float(it, it)),
            Type::String => self.string(),
            Type::Bytes(size) => self.bytes(size).and_then(|bytes| self.write(BASE64_STANDARD.encode(bytes))),
            Type::Decimal(size, digits) => digits.text(self.bytes(size)?).and_then(|text| self.write(text)),
            Type::Enum(symbols) => {
                let symbol = symbols.get(varint::read_size(&mut self.rest)?);
                self.write(symbol.ok_or("the enum has no such symbol")?)
            }
            Type::Union(branches) => {
                let branch = branches.get(varint::read_size(&mut self.rest)?);
                self.value(branch.ok_or("the union has no such branch")?, level)
            }
            Type::Array(items) => self.blocks(*b"[]", &|this| this.value(items, level + 1)),
            Type::Map(values) => self.blocks(*b"{}", &|this| {
                this.string()?;
                this.out.push(b':');
                this.value(values, level + 1)
            }),
            Type::Record(record) => {
                self.out.push(b'{');
                for field in &record.fields {
                    self.path.push(&field.name);
                    self.write(&field.name)?;
                    self.out.push(b':');
                    self.value(&field.schema, level + 1)?;
                    self.out.push(b',');
                    self.path.pop();
                }
                self.close(b'}');
                Ok(())
            }
        }
    }

    /// Reads the items of an array or a map. A block with a negative count also has its size.
    fn blocks(&mut self, [open, close]: [u8; 2], item: &dyn Fn(&mut Self) -> Decoded) -> Decoded {
        self.out.push(open);
        loop {
            let count = varint::read(&mut self.rest)?;
            if count == 0 {
                self.close(close);
                return Ok(());
            }
            if count < 0 {
                varint::read_size(&mut self.rest)?;
            }
            for _ in 0..count.unsigned_abs() {
                item(self)?;
                self.out.push(b',');
            }
        }
    }

    fn close(&mut self, bracket: u8) {
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
    }

    /// Writes a number with the digits of its own type. JSON has only finite ones.
    fn float(&mut self, number: impl Serialize, double: f64) -> Decoded {
        match double {
            f64::INFINITY => self.write("Infinity"),
            f64::NEG_INFINITY => self.write("-Infinity"),
            _ if double.is_nan() => self.write("NaN"),
            _ => self.write(number),
        }
    }

    fn string(&mut self) -> Decoded {
        let text = str::from_utf8(self.bytes(None)?).or(Err("a string is not UTF-8"))?;
        self.write(text)
    }

    fn bytes(&mut self, size: Option<usize>) -> Result<&'a [u8], &'static str> {
        let size = if self.avro.is_bytes() { Some(self.rest.len()) } else { size };
        let size = size.map_or_else(|| varint::read_size(&mut self.rest), Ok)?;
        self.rest.split_off(..size).ok_or("the datum ends too early")
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], &'static str> {
        self.bytes(Some(N))?.try_into().or(Err("the datum ends too early"))
    }

    fn write(&mut self, value: impl Serialize) -> Decoded {
        serde_json::to_writer(&mut self.out, &value).or(Err("the JSON cannot be written"))
    }
}
