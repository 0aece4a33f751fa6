//! The settings of a connector, and their definitions.

use super::Error;
use crate::bindings::connector_types::{self as wit, FieldType};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// Names and values.
pub type Settings = Vec<(String, String)>;

/// The definition of a setting. The broker checks its type, and shows it in Kafka Connect's REST API.
///
/// A name that ends with a dot, such as `header.`, stands for all settings that begin with it.
#[derive(Clone, Copy, Debug)]
pub struct Field {
    name: &'static str,
    kind: FieldType,
    required: bool,
    default: Option<&'static str>,
    documentation: &'static str,
}

impl Field {
    const fn new(kind: FieldType, name: &'static str, documentation: &'static str) -> Self {
        Self { name, kind, required: false, default: None, documentation }
    }

    /// Defines a text.
    pub const fn text(name: &'static str, documentation: &'static str) -> Self {
        Self::new(FieldType::Text, name, documentation)
    }

    /// Defines a text that the broker never shows.
    pub const fn password(name: &'static str, documentation: &'static str) -> Self {
        Self::new(FieldType::Password, name, documentation)
    }

    /// Defines `true` or `false`.
    pub const fn boolean(name: &'static str, documentation: &'static str) -> Self {
        Self::new(FieldType::Boolean, name, documentation)
    }

    /// Defines an integer.
    pub const fn integer(name: &'static str, documentation: &'static str) -> Self {
        Self::new(FieldType::Integer, name, documentation)
    }

    /// Defines texts that are separated by commas.
    pub const fn texts(name: &'static str, documentation: &'static str) -> Self {
        Self::new(FieldType::Texts, name, documentation)
    }

    /// Makes the broker refuse a config without the setting.
    #[must_use]
    pub const fn required(self) -> Self {
        Self { required: true, ..self }
    }

    /// Sets the value for a config without the setting.
    #[must_use]
    pub const fn default(self, value: &'static str) -> Self {
        Self { default: Some(value), ..self }
    }

    fn is_prefix(&self) -> bool {
        self.name.ends_with('.')
    }

    /// Returns a text as a value of this type. If it is none, it remains a text, which serde then refuses.
    fn value(&self, text: &str) -> Value {
        let typed = match self.kind {
            FieldType::Text | FieldType::Password => None,
            FieldType::Boolean => text.trim().to_lowercase().parse::<bool>().ok().map(Value::from),
            FieldType::Integer => text.trim().parse::<i64>().ok().map(Value::from),
            FieldType::Texts => Some(text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect()),
        };
        typed.unwrap_or_else(|| text.into())
    }
}

impl From<&Field> for wit::Field {
    fn from(field: &Field) -> Self {
        let (name, documentation) = (field.name.to_owned(), field.documentation.to_owned());
        Self { name, kind: field.kind, required: field.required, default: field.default.map(Into::into), documentation }
    }
}

/// A setting that a connector refuses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The name of the setting, or the empty text if the problem concerns several.
    pub field: String,
    /// What is wrong, and how to correct it.
    pub reason: String,
}

impl Problem {
    /// Creates a problem.
    pub fn new(field: &str, reason: impl std::fmt::Display) -> Self {
        Self { field: field.to_owned(), reason: reason.to_string() }
    }
}

impl From<Problem> for wit::Problem {
    fn from(Problem { field, reason }: Problem) -> Self {
        Self { field, reason }
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        Self::fatal(problem.reason).about(problem.field)
    }
}

/// Returns the name of the struct's field for a setting.
fn identifier(name: &str) -> String {
    name.trim_end_matches('.').replace(['.', '-'], "_")
}

/// Deserializes settings, as the SDK does before it calls a connector.
///
/// The setting `connection.url` becomes the field `connection_url`. All settings that begin with a defined prefix such as `header.`
/// become the map `header`. A later setting replaces an earlier one.
///
/// # Errors
/// Fails if the settings do not fit the type.
pub fn read_config<C: DeserializeOwned>(
    fields: &[Field],
    settings: &[(impl AsRef<str>, impl AsRef<str>)],
) -> Result<C, Problem> {
    let settings: Vec<_> = settings.iter().map(|(name, text)| (name.as_ref(), text.as_ref())).collect();
    serde_path_to_error::deserialize(object(fields, &settings)).map_err(|error| problem(fields, &error))
}

/// Returns the settings with their types and defaults. It is not generic, so that it is compiled only once.
fn object(fields: &[Field], settings: &[(&str, &str)]) -> Value {
    let prefixes = fields.iter().filter(|field| field.is_prefix());
    let mut config: Map<_, _> = prefixes.clone().map(|field| (identifier(field.name), Map::new().into())).collect();
    let defaults = fields.iter().filter_map(|field| Some((field.name, field.default?)));
    for (name, text) in defaults.chain(settings.iter().copied()) {
        let exact = fields.iter().find(|field| field.name == name && !field.is_prefix());
        match prefixes.clone().find_map(|field| Some((field, name.strip_prefix(field.name)?))) {
            Some((field, rest)) if exact.is_none() => config[&identifier(field.name)][rest] = field.value(text),
            _ => drop(config.insert(identifier(name), exact.map_or_else(|| text.into(), |field| field.value(text)))),
        }
    }
    Value::Object(config)
}

fn problem(fields: &[Field], error: &serde_path_to_error::Error<serde_json::Error>) -> Problem {
    let first = error.path().iter().next().map(ToString::to_string);
    let field = fields.iter().find(|field| Some(identifier(field.name)) == first);
    Problem::new(field.map_or("", |field| field.name), error.inner())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    const FIELDS: &[Field] = &[
        Field::integer("batch.size", "").default("7"),
        Field::texts("tables", ""),
        Field::boolean("auto-create", "").default("false"),
        Field::text("header.", ""),
    ];

    #[derive(Debug, PartialEq, serde::Deserialize)]
    struct Config {
        batch_size: u8,
        tables: Vec<String>,
        auto_create: bool,
        header: BTreeMap<String, String>,
    }

    #[test]
    fn settings_become_the_typed_fields_of_a_struct() {
        let settings = [("tables", "a, b,"), ("auto-create", "TRUE"), ("header.X-Api.Key", "1")];
        let header = [("X-Api.Key".to_owned(), "1".to_owned())].into();
        let expected = Config { batch_size: 7, tables: vec!["a".into(), "b".into()], auto_create: true, header };
        assert_eq!(read_config(FIELDS, &settings), Ok(expected));
    }

    #[test]
    fn a_problem_names_the_setting_as_the_operator_wrote_it() {
        let problem = read_config::<Config>(FIELDS, &[("tables", "a"), ("batch.size", "300")]).unwrap_err();
        assert_eq!(problem, Problem::new("batch.size", "invalid value: integer `300`, expected u8"));
    }
}
