//! Finds parts of a JSON text without building a tree, so that a record keeps its bytes and a response needs no more
//! memory than its own size.

use serde::Deserializer as _;
use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use serde_json::Deserializer;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fmt;

/// A JSON pointer (RFC 6901). The default points to the whole text.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(try_from = "String")]
pub struct Pointer {
    text: String,
    tokens: Vec<String>,
}

impl TryFrom<String> for Pointer {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        if !text.is_empty() && !text.starts_with('/') {
            return Err("write a JSON pointer, which begins with a slash, such as /data/items");
        }
        let tokens = text.split('/').skip(1).map(|token| token.replace("~1", "/").replace("~0", "~")).collect();
        Ok(Self { text, tokens })
    }
}

impl fmt::Display for Pointer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.text)
    }
}

impl Pointer {
    /// Returns the value at this pointer. Fails if an object has a name of the pointer twice.
    pub fn find<'a>(&self, mut json: &'a RawValue) -> Result<Option<&'a RawValue>, String> {
        for token in &self.tokens {
            match Deserializer::from_str(json.get()).deserialize_any(Child(token)).unwrap_or_default() {
                [None, _] => return Ok(None),
                [Some(child), None] => json = child,
                _ => return Err(format!("ambiguous JSON at {self}: an object has the name {token} twice")),
            }
        }
        Ok(Some(json))
    }
}

/// Returns the content of a string, `None` for null, and the JSON text of any other value.
pub fn text(json: &RawValue) -> Option<Cow<'_, str>> {
    let raw = json.get();
    match raw.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(content) if content.contains('\\') => Some(serde_json::from_str(raw).map_or(content.into(), Cow::Owned)),
        Some(content) => Some(content.into()),
        None => (raw != "null").then_some(raw.into()),
    }
}

/// Returns the first `most` elements of an array, or `None` if the value is no array.
pub fn elements(json: &RawValue, most: usize) -> Option<Vec<&RawValue>> {
    Deserializer::from_str(json.get()).deserialize_seq(Elements(most)).ok()
}

struct Elements(usize);

impl<'a> Visitor<'a> for Elements {
    type Value = Vec<&'a RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut array: A) -> Result<Self::Value, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = array.next_element()? {
            elements.extend((elements.len() < self.0).then_some::<&RawValue>(element));
        }
        Ok(elements)
    }
}

/// Finds the first two members with a name, or the element with an index.
struct Child<'t>(&'t str);

impl<'a> Visitor<'a> for Child<'_> {
    type Value = [Option<&'a RawValue>; 2];

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut object: A) -> Result<Self::Value, A::Error> {
        let mut found = [None; 2];
        while let Some(is_wanted) = object.next_key_seed(NameEquals(self.0))? {
            let value = object.next_value()?;
            if is_wanted && let Some(free) = found.iter_mut().find(|place| place.is_none()) {
                *free = Some(value);
            }
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut array: A) -> Result<Self::Value, A::Error> {
        let (wanted, mut index, mut found) = (self.0.parse().ok(), 0_usize, None);
        while let Some(element) = array.next_element()? {
            found = if wanted == Some(index) { Some(element) } else { found };
            index += 1;
        }
        Ok([found, None])
    }
}

/// Compares the name of a member without copying it.
struct NameEquals<'t>(&'t str);

impl<'a> DeserializeSeed<'a> for NameEquals<'_> {
    type Value = bool;

    fn deserialize<D: de::Deserializer<'a>>(self, name: D) -> Result<bool, D::Error> {
        name.deserialize_bytes(self)
    }
}

impl Visitor<'_> for NameEquals<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name")
    }

    fn visit_bytes<E>(self, name: &[u8]) -> Result<bool, E> {
        Ok(name == self.0.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(json: &str, pointer: &str) -> Option<String> {
        let pointer = Pointer::try_from(pointer.to_owned()).unwrap();
        pointer.find(serde_json::from_str(json).unwrap()).unwrap().and_then(text).map(Cow::into_owned)
    }

    #[test]
    fn a_pointer_finds_members_and_elements() {
        let json = r#" {"a/b": {"~": [1, {"\u0078": "l\nf"}]}, "\ud800": 0, "n": 1.50, "z": null} "#;
        assert_eq!(found(json, "/a~1b/~0/1/x").as_deref(), Some("l\nf"));
        assert_eq!(found(json, "/n").as_deref(), Some("1.50"));
        for pointer in ["/z", "/missing", "/n/0", "/a~1b/~0/2", "/a~1b/~0/x"] {
            assert_eq!(found(json, pointer), None, "{pointer}");
        }
    }

    #[test]
    fn a_pointer_does_not_choose_between_two_members() {
        let json = serde_json::from_str(r#"{"a": {"next": 1}, "\u0061": {"next": 2}}"#).unwrap();
        let error = Pointer::try_from("/a/next".to_owned()).unwrap().find(json).unwrap_err();
        assert_eq!(error, r#"ambiguous JSON at "/a/next": an object has the name a twice"#);
    }

    #[test]
    fn deep_nesting_needs_no_stack() {
        let json = format!(r#"{{"deep": {}{}, "id": 7}}"#, "[".repeat(200_000), "]".repeat(200_000));
        assert_eq!(found(&json, "/id").as_deref(), Some("7"));
    }
}
