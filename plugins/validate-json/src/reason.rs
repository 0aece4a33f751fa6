//! The texts for mistakes in a JSON Schema and in values. `validate-schema` includes this file, too.

use jsonschema::error::ValidationErrorKind;
use jsonschema::{ReferencingError, ValidationError};
use millrace::serde_json::Value;

/// Describes a mistake in the schema.
pub fn mistake(error: &ValidationError) -> String {
    let path = error.instance_path().as_str();
    let reason = match error.kind() {
        ValidationErrorKind::Referencing(ReferencingError::Unretrievable { uri, .. }) => {
            format!("`$ref` to {uri}: other documents are not fetched; copy it into `$defs`")
        }
        ValidationErrorKind::AnyOf { .. } if path.ends_with("/type") => {
            let types = "array, boolean, integer, null, number, object and string";
            format!("{} is not a type; the types are {types}", error.instance())
        }
        _ => error.to_string(),
    };
    if path.is_empty() { format!("`schema`: {reason}") } else { format!("`schema` at {path:?}: {reason}") }
}

/// The most bytes of a path that a reason shows. The broker cuts long reasons, and the rule comes after the path.
const PATH: usize = 200;

/// Returns the place in a value that violates the schema, and the rule. The reason is logged, so it has no part of the value that is not also
/// in the schema: a plugin after this one may have to mask it.
pub fn violation(error: &ValidationError, value: &Value) -> String {
    let rule = match error.kind() {
        // `masked` would show the names.
        ValidationErrorKind::PropertyNames { error } => error.masked_with("the name of a property").to_string(),
        ValidationErrorKind::AdditionalProperties { .. } | ValidationErrorKind::UnevaluatedProperties { .. } => {
            "the object has a property that the schema does not allow".to_owned()
        }
        _ => error.masked_with("the value").to_string(),
    };
    let path = place(error, value);
    match path.len() {
        0 => rule,
        1..=PATH => format!("at {path}: {rule}"),
        length => format!("at …{}: {rule}", &path[path.ceil_char_boundary(length - PATH)..]),
    }
}

/// Returns the JSON Pointer to a violation, with `*` for each name that the producer has chosen.
fn place(error: &ValidationError, mut value: &Value) -> String {
    let rules = format!("{}/", error.evaluation_path().as_str());
    let mut path = String::new();
    for step in error.instance_path().as_str().split('/').skip(1) {
        let is_shown = value.is_array() || rules.contains(&format!("/properties/{step}/"));
        path.extend(["/", if is_shown { step } else { "*" }]);
        value = value.pointer(&format!("/{step}")).unwrap_or(&Value::Null);
    }
    path
}
