//! The features of editions that decide how values are encoded.
//!
//! A declaration has the features of the one around it, unless its options override them. proto2 and proto3 have fixed ones.
//!
//! Source: `FeatureSet` in `descriptor.proto`.

use super::tree::{Setting, Syntax, Value};
use crate::SchemaError;
use itertools::Itertools as _;

#[derive(Clone, Copy, Debug, Default)]
pub struct Features {
    pub is_edition: bool,
    /// That of a field without a label.
    pub presence: Presence,
    /// Whether an enum has only the numbers of its constants. Those of proto2 do not count as closed, because stored
    /// records can have any number.
    pub is_closed: bool,
    pub is_packed: bool,
    /// Whether a string can have any bytes. Those of proto2 cannot, because plugins get them as JSON.
    pub skips_utf8: bool,
    /// Whether a message is encoded as a group.
    pub is_delimited: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Presence {
    Explicit,
    #[default]
    Implicit,
    Required,
}

/// The features that count here, each with its values and their numbers.
const KNOWN: [(&str, &[(&str, &str)]); 5] = [
    ("field_presence", &[("EXPLICIT", "1"), ("IMPLICIT", "2"), ("LEGACY_REQUIRED", "3")]),
    ("enum_type", &[("OPEN", "1"), ("CLOSED", "2")]),
    ("repeated_field_encoding", &[("PACKED", "1"), ("EXPANDED", "2")]),
    ("utf8_validation", &[("VERIFY", "2"), ("NONE", "3")]),
    ("message_encoding", &[("LENGTH_PREFIXED", "1"), ("DELIMITED", "2")]),
];

impl Features {
    /// Returns those of a file that overrides none.
    pub fn of(syntax: Option<Syntax>) -> Self {
        match syntax.unwrap_or(Syntax::Proto2) {
            Syntax::Proto2 => Self::default(),
            Syntax::Proto3 => Self { is_packed: true, ..Self::default() },
            Syntax::Edition2023 | Syntax::Edition2024 => {
                Self { is_edition: true, presence: Presence::Explicit, is_packed: true, ..Self::default() }
            }
        }
    }

    /// Returns those of a declaration with these options. `name` is its name for an error.
    pub fn with(mut self, options: &[Setting], name: &str) -> Result<Self, SchemaError> {
        for (feature, value) in written(if self.is_edition { options } else { &[] }) {
            let Some((_, values)) = KNOWN.iter().find(|(known, _)| *known == feature) else { continue };
            let Some((value, _)) = values.iter().find(|(name, number)| [*name, *number].contains(&value.as_str()))
            else {
                let values = values.iter().map(|(name, _)| *name).join(", ");
                let owner = if name.is_empty() { "the file" } else { name };
                return Err(SchemaError::new(format!("features.{feature} of {owner} must be one of {values}")));
            };
            match *value {
                "EXPLICIT" => self.presence = Presence::Explicit,
                "IMPLICIT" => self.presence = Presence::Implicit,
                "LEGACY_REQUIRED" => self.presence = Presence::Required,
                "OPEN" | "CLOSED" => self.is_closed = *value == "CLOSED",
                "PACKED" | "EXPANDED" => self.is_packed = *value == "PACKED",
                "VERIFY" | "NONE" => self.skips_utf8 = *value == "NONE",
                _ => self.is_delimited = *value == "DELIMITED",
            }
        }
        Ok(self)
    }
}

/// Returns the features that options set, as `features.name = value` or as `features = { name: value }`.
pub fn written(options: &[Setting]) -> Vec<(&str, &Value)> {
    let mut found = Vec::new();
    for option in options.iter().filter(|it| !it.is_custom && it.path.is_empty()) {
        match (option.name.strip_prefix("features."), &option.value) {
            (Some(name), value) => found.push((name, value)),
            (None, Value::Map(entries)) if option.name == "features" => {
                found.extend(entries.iter().map(|(name, value)| (name.as_str(), value)));
            }
            _ => {}
        }
    }
    found
}
