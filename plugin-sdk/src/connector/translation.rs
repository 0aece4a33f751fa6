//! Translates the keys of a Java connector for Kafka Connect into those of a plugin.
//!
//! A key that changes where data goes or what it contains should become a key of the plugin, or be refused with the way out. A key
//! that only tunes the Java connector can stay. The broker then treats it as any other unknown key.

use super::{Problem, Settings};
use crate::bindings::describe_connector as wit;
use std::collections::BTreeMap;

/// A foreign key, the values with which it asks for what the connector does anyway, and the way out for all other values. A key that
/// ends with a dot stands for all that begin with it.
pub type Limit = (&'static str, &'static [&'static str], &'static str);

/// A config on its way from foreign keys to those of the connector. It lacks the settings of the broker.
#[derive(Debug)]
pub struct Translation {
    /// The Java class that the config names in place of the plugin. Such a config should also get the defaults of that class.
    pub java_class: Option<String>,
    /// Whether a converter uses a schema registry.
    pub is_typed: bool,
    config: BTreeMap<String, String>,
    /// The keys that were made from others, each with the key that the operator has written.
    origins: BTreeMap<String, String>,
    refused: Vec<Problem>,
}

impl Translation {
    /// Begins the translation of a config.
    pub fn new(java_class: Option<String>, is_typed: bool, config: Settings) -> Self {
        Self {
            java_class,
            is_typed,
            config: config.into_iter().collect(),
            origins: BTreeMap::new(),
            refused: Vec::new(),
        }
    }

    /// Returns a setting. An empty one counts as missing.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.config.get(key).map(|text| text.trim()).filter(|text| !text.is_empty())
    }

    /// Returns the settings that were refused so far.
    pub fn refused(&self) -> &[Problem] {
        &self.refused
    }

    /// Removes a setting, and returns it unless it is empty.
    pub fn take(&mut self, key: &str) -> Option<String> {
        self.config.remove(key).filter(|text| !text.trim().is_empty())
    }

    /// Gives a setting another form.
    pub fn set(&mut self, key: &str, text: &str) {
        self.config.insert(key.to_owned(), text.to_owned());
    }

    /// Refuses a setting under the key that the operator has written. The reason must not quote a value, which can be a secret.
    pub fn refuse(&mut self, key: &str, reason: impl std::fmt::Display) {
        let written = self.origins.get(key).map_or(key, String::as_str);
        self.refused.push(Problem::new(written, reason));
    }

    /// Sets a key because of the key `origin`, under which its problems are then reported.
    pub fn replace(&mut self, key: &str, text: &str, origin: &str) {
        self.set(key, text);
        self.origins.insert(key.to_owned(), origin.to_owned());
    }

    /// Like [`Self::replace`], but refuses the origin if the key has another value.
    pub fn derive(&mut self, key: &str, text: &str, origin: &str) {
        match self.get(key) {
            Some(present) if present == text.trim() => {}
            Some(_) => {
                let other = self.origins.get(key).map_or(key, String::as_str);
                self.refuse(origin, format!("it contradicts {other}; remove one of them"));
            }
            None => self.replace(key, text, origin),
        }
    }

    /// Moves the settings from the first key of each pair to the second.
    pub fn rename(&mut self, pairs: &[(&str, &str)]) {
        for (old, new) in pairs {
            if let Some(text) = self.take(old) {
                self.derive(new, &text, old);
            }
        }
    }

    /// Adds the settings that the config lacks.
    pub fn add_defaults(&mut self, defaults: &[(&str, &str)]) {
        for (key, text) in defaults {
            if self.get(key).is_none() {
                self.set(key, text);
            }
        }
    }

    /// Puts values into lower case. Java connectors read the names of modes without regard to case.
    pub fn lower_case(&mut self, keys: &[&str]) {
        for key in keys {
            if let Some(text) = self.config.get_mut(*key) {
                *text = text.trim().to_lowercase();
            }
        }
    }

    /// Removes these keys, and refuses those that have other values than the allowed ones.
    pub fn limit(&mut self, limits: &[Limit]) {
        for (name, allowed, way_out) in limits {
            let is_named = |key: &&String| key == name || name.ends_with('.') && key.starts_with(name);
            let keys: Vec<String> = self.config.keys().filter(is_named).cloned().collect();
            for key in keys {
                let Some(text) = self.take(&key) else { continue };
                if !allowed.iter().any(|value| value.eq_ignore_ascii_case(text.trim())) {
                    self.refuse(&key, format!("not supported: {way_out}"));
                }
            }
        }
    }
}

impl From<Translation> for wit::Translation {
    fn from(Translation { config, origins, refused, .. }: Translation) -> Self {
        Self {
            config: config.into_iter().collect(),
            origins: origins.into_iter().collect(),
            refused: refused.into_iter().map(Into::into).collect(),
        }
    }
}
