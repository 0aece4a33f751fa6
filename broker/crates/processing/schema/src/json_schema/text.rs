//! Reads the text of a JSON Schema into a tree, and converts parts of that to the values that payloads are compared with.

use super::number;
use crate::SchemaError;
use crate::json_tree::Tree;
use serde_json::{Number, Value};

/// Parses a text. Its numbers keep all their digits.
pub(super) fn parse(text: &str) -> Result<Tree, SchemaError> {
    Tree::parse(text.as_bytes(), |digits| Tree::Number(number::canonical(digits)))
}

impl Tree {
    /// Returns a number as a payload would have it. One beyond the range of a double becomes the largest or the smallest double.
    pub(super) fn as_number(&self) -> Option<Number> {
        let Self::Number(text) = self else { return None };
        number::parse(text).or_else(|| Number::from_f64(if text.starts_with('-') { f64::MIN } else { f64::MAX }))
    }

    pub(super) fn to_value(&self) -> Value {
        match self {
            Self::Null => Value::Null,
            Self::Bool(flag) => Value::Bool(*flag),
            Self::Number(_) => self.as_number().map_or(Value::Null, Value::Number),
            Self::Double(number) => Value::from(*number),
            Self::String(text) => Value::from(text.as_str()),
            Self::Array(elements) => elements.iter().map(Self::to_value).collect(),
            Self::Object(_) => self.members_by_name().map(|(name, value)| (name.as_str(), value.to_value())).collect(),
        }
    }
}
