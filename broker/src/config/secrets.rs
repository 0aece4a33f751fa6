//! Secrets in plugin configs. Their values are stored, and replaced in everything that is shown.
//!
//! The broker does not know the schema of a plugin's config, so the name of a field decides. A string is a secret if
//! the last word of its field's name is in [`SECRET`], as in `api-key`, `clientSecret` or the `hash` key of
//! `mask-fields`.
//!
//! A reference such as `${file:PATH:KEY}` is shown, because it is a grant. Its secret is never stored: each node reads it when it starts the plugin.

use serde_json::Value;

/// The last words of the names of secret fields.
const SECRET: [&str; 11] =
    ["secret", "password", "passwd", "passphrase", "token", "credential", "key", "apikey", "hash", "salt", "pepper"];
/// What is shown instead of a secret.
pub const HIDDEN: &str = "(hidden)";
const CHANGED: &str = "(hidden, changed)";

/// How the references to secrets begin.
const REFERENCES: [&str; 2] = ["${file:", "${env:"];

/// Returns true if a config refers to secrets.
pub fn has_references(config: &str) -> bool {
    REFERENCES.iter().any(|start| config.contains(start))
}

/// Returns true if a text is one reference, and nothing else.
fn is_reference(text: &str) -> bool {
    REFERENCES.iter().any(|start| text.starts_with(start)) && text.find('}') == Some(text.len() - 1)
}

/// Returns a config without its secrets. `replaced` is the previous config; secrets that differ from it are marked as
/// changed.
pub fn hide(config: &str, replaced: Option<&str>) -> Value {
    hidden(&parse(config), replaced.map(parse).as_ref())
}

/// Replaces the configs of plugins in a value by configs without secrets. They are texts in the field `config`, and objects
/// in the field `env`.
pub fn hide_in(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                match value.as_str().filter(|_| name == "config") {
                    Some(config) => *value = hide(config, None),
                    None if name == "env" => *value = hidden(value, None),
                    None => hide_in(value),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(hide_in),
        _ => {}
    }
}

/// Returns a text without these secrets. Replacing a very short one would garble other words.
pub fn without(secrets: &[String], text: &str) -> String {
    secrets.iter().filter(|secret| secret.len() >= 4).fold(text.to_owned(), |text, secret| text.replace(secret, HIDDEN))
}

/// Replaces the hidden values of a config by those at the same places in `other`. Returns false if `other` lacks one.
pub fn fill_in(config: &mut Value, other: Option<&Value>) -> bool {
    match config {
        Value::Object(fields) => {
            fields.iter_mut().all(|(name, value)| fill_in(value, other.and_then(|other| other.get(name))))
        }
        Value::Array(items) => {
            items.iter_mut().enumerate().all(|(at, item)| fill_in(item, other.and_then(|other| other.get(at))))
        }
        _ if *config == HIDDEN => other.inspect(|other| config.clone_from(other)).is_some(),
        _ => true,
    }
}

fn parse(config: &str) -> Value {
    // A stored config comes from a topic file and is a JSON object.
    serde_json::from_str(config).unwrap_or_default()
}

fn hidden(value: &Value, replaced: Option<&Value>) -> Value {
    match value {
        Value::Object(fields) => {
            let field = |(name, value): (&String, &Value)| {
                let replaced = replaced.map(|replaced| replaced.get(name).unwrap_or(&Value::Null));
                let texts = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
                let is_secret =
                    texts.iter().all(Value::is_string) && !texts.iter().filter_map(Value::as_str).all(is_reference);
                let shown = if is_secret && names_a_secret(name) {
                    let changed = replaced.is_some_and(|replaced| replaced != value);
                    Value::from(if changed { CHANGED } else { HIDDEN })
                } else {
                    hidden(value, replaced)
                };
                (name.clone(), shown)
            };
            Value::Object(fields.iter().map(field).collect())
        }
        Value::Array(items) => {
            let item = |(at, value)| hidden(value, replaced.map(|replaced| replaced.get(at).unwrap_or(&Value::Null)));
            Value::Array(items.iter().enumerate().map(item).collect())
        }
        other => other.clone(),
    }
}

/// Returns true if the last word of a name is in [`SECRET`]. The name can have any of the usual spellings, and be
/// singular or plural.
pub fn names_a_secret(name: &str) -> bool {
    let word = name.rsplit(|c: char| !c.is_ascii_alphanumeric()).next().unwrap_or(name);
    // The last word of `clientSecret` begins with its last capital letter. `TOKEN` is one word.
    let camel =
        word.rfind(|c: char| c.is_ascii_uppercase()).filter(|_| word.contains(|c: char| c.is_ascii_lowercase()));
    let word = word.get(camel.unwrap_or(0)..).unwrap_or(word).to_lowercase();
    SECRET.iter().any(|secret| word == *secret || word.strip_suffix('s') == Some(secret))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn secrets_of_a_config_are_hidden_and_everything_else_is_shown() {
        let config = json!({
            "fields": ["email", {"path": "card", "with": {"hash": "pepper"}}],
            "api-key": "k", "clientSecret": "s", "API_TOKENS": ["a", "b"], "keys": 3, "monkey": "shown",
            "schema": {"properties": {"password": {"type": "string"}}},
        });
        let expected = json!({
            "fields": ["email", {"path": "card", "with": {"hash": "(hidden)"}}],
            "api-key": "(hidden)", "clientSecret": "(hidden)", "API_TOKENS": "(hidden)", "keys": 3, "monkey": "shown",
            "schema": {"properties": {"password": {"type": "string"}}},
        });
        assert_eq!(hide(&config.to_string(), None), expected);
    }

    #[test]
    fn a_reference_is_shown_unless_a_secret_is_next_to_it() {
        let config =
            json!({"key": "${file:/a:b}", "token": "${env:A}abc}", "salts": ["${env:A}", "abc"], "hash": "${abc}"});
        let expected = json!({"key": "${file:/a:b}", "token": HIDDEN, "salts": HIDDEN, "hash": HIDDEN});
        assert_eq!(hide(&config.to_string(), None), expected);
    }

    #[test]
    fn a_secret_that_changes_says_so() {
        let shown = hide(r#"{"key":"new","token":"same"}"#, Some(r#"{"key":"old","token":"same"}"#));
        assert_eq!(shown, json!({"key": "(hidden, changed)", "token": "(hidden)"}));
    }
}
