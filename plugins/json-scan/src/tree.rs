//! Parses a text into a tree, for the plugins that need one.

use super::{Json, ValueError};
use serde::de::{DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use std::fmt;

/// The most bytes of a text whose tree is built before it is known to be JSON. A tree takes many times their size.
const SMALL: usize = 4096;

/// Parses a text. Use this for the value of a record instead of `serde_json::from_slice`.
///
/// The connectors turn on the feature `raw_value` of serde_json for the whole workspace. With it, serde_json replaces
/// `{"$serde_json::private::RawValue":"1"}` by `1`, so a plugin would check another value than the consumers get.
pub fn parse(text: &[u8]) -> Result<Value, ValueError> {
    if text.len() > SMALL {
        Json::parse(text)?;
    }
    // The parser refuses all that the scanner refuses, so a small text that is valid is read only once.
    build(text).map_err(|error| match Json::parse(text) {
        // The other plugins read this value, so `invalid` must not let it pass unchecked.
        Ok(_) => ValueError::Rejected(format!("unsupported JSON: {error}")),
        Err(error) => error,
    })
}

fn build(text: &[u8]) -> serde_json::Result<Value> {
    let mut json = serde_json::Deserializer::from_slice(text);
    let value = Tree.deserialize(&mut json)?;
    json.end().map(|()| value)
}

struct Tree;

impl<'de> DeserializeSeed<'de> for Tree {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Value, D::Error> {
        json.deserialize_any(self)
    }
}

macro_rules! scalars {
    ($($visit:ident: $type:ty),*) => {
        $(fn $visit<E>(self, scalar: $type) -> Result<Value, E> {
            Ok(scalar.into())
        })*
    };
}

impl<'de> Visitor<'de> for Tree {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    scalars!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_f64: f64, visit_str: &str);

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Value, A::Error> {
        let mut array = Vec::new();
        while let Some(element) = elements.next_element_seed(Self)? {
            array.push(element);
        }
        Ok(Value::Array(array))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Value, A::Error> {
        let mut object = Map::new();
        while let Some(name) = fields.next_key()? {
            if object.insert(name, fields.next_value_seed(Self)?).is_some() {
                return Err(A::Error::custom("a repeated name"));
            }
        }
        Ok(object.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parser_refuses_all_that_the_scanner_refuses() {
        let text = br#"{"a":[-1.5e3,0,true,null,"\u00e9\n"],"b":{"c":18446744073709551615,"\u0064":{}}}"#;
        assert_eq!(parse(text).unwrap(), serde_json::from_slice::<Value>(text).unwrap());
        for (at, byte) in (0..text.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            let mut changed = *text;
            changed[at] = byte;
            assert!(Json::parse(&changed).is_ok() || build(&changed).is_err(), "{}", changed.escape_ascii());
        }
    }
}
