//! Finds parts of a JSON text without building a tree, so that a record keeps its bytes and a response needs no more
//! memory than its own size.

use serde::Deserializer as _;
use serde::de::{MapAccess, SeqAccess, Visitor};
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
            let (wanted_index, mut index, mut found, mut count) = (token.parse().ok(), 0_usize, None, 0);
            for_each_child(json, &mut |name, child| {
                if name.map_or(wanted_index == Some(index), |name| text(name).is_some_and(|name| name == *token)) {
                    (found, count) = (Some(child), count + 1);
                }
                index += 1;
            });
            match found {
                None => return Ok(None),
                Some(child) if count == 1 => json = child,
                Some(_) => return Err(format!("ambiguous JSON at {self}: an object has the name {token} twice")),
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
    let mut elements = json.get().starts_with('[').then(Vec::new)?;
    for_each_child(json, &mut |_, element| elements.extend((elements.len() < most).then_some(element)));
    Some(elements)
}

/// Gets the name and the value of a member of an object, or an element of an array, which has no name.
type Visit<'v, 'a> = &'v mut dyn FnMut(Option<&RawValue>, &'a RawValue);

fn for_each_child<'a>(json: &'a RawValue, visit: Visit<'_, 'a>) {
    // This fails only for a value that has no children.
    drop(Deserializer::from_str(json.get()).deserialize_any(Children(visit)));
}

struct Children<'v, 'a>(Visit<'v, 'a>);

impl<'a> Visitor<'a> for Children<'_, 'a> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut object: A) -> Result<(), A::Error> {
        while let Some((name, value)) = object.next_entry()? {
            self.0(Some(name), value);
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut array: A) -> Result<(), A::Error> {
        while let Some(element) = array.next_element()? {
            self.0(None, element);
        }
        Ok(())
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
