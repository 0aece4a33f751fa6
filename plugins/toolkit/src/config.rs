//! Reads the config of a plugin key by key. Each error names the key, and none shows a value that could be a secret.

use crate::{Path, Paths};
use millrace::Codec;
use serde::Deserialize;
use serde_json::{Map, Value};

/// A table of a config. A plugin gets it with `#[serde(try_from = "Table")]`.
#[derive(Debug, Deserialize)]
#[serde(transparent)]
pub struct Table {
    entries: Map<String, Value>,
    /// The keys that lead to the table, with a dot at the end.
    #[serde(skip)]
    prefix: String,
}

/// Instantiates the SDK's deserialization of a [`Table`] in this crate. rustc shares instances among crates that are
/// optimized for size, so the plugins do not each compile it.
#[doc(hidden)]
#[inline(never)]
pub fn instantiate(cell: &millrace::__private::ConfigCell<Table>, config: &str) -> Result<(), String> {
    cell.set(config, &[])
}

impl Table {
    /// Fails if the table has a key that is not one of these.
    pub fn allow(&self, keys: &[&str]) -> Result<(), String> {
        match self.entries.keys().find(|key| !keys.contains(&key.as_str())) {
            Some(key) => Err(format!("`{}{key}`: unknown key; the keys are {}", self.prefix, keys.join(", "))),
            None => Ok(()),
        }
    }

    /// Returns true if it has a key that is not taken yet.
    pub fn has(&self, key: &str) -> bool {
        self.entries.contains_key(key)
    }

    /// Removes an optional key.
    pub fn take(&mut self, key: &str) -> Option<Setting> {
        self.entries.remove(key).map(|value| Setting { key: format!("{}{key}", self.prefix), value })
    }

    /// Removes a required key.
    pub fn require(&mut self, key: &str) -> Result<Setting, String> {
        self.take(key).ok_or_else(|| format!("`{}{key}` is missing", self.prefix))
    }

    /// Sets or replaces a key.
    pub fn set(&mut self, key: &str, value: Value) {
        self.entries.insert(key.to_owned(), value);
    }

    /// Passes the keys that are not taken to [`Codec::new`].
    pub fn into_codec(self) -> Result<Codec, String> {
        Codec::new(&Value::Object(self.entries)).map_err(|error| match self.prefix.strip_suffix('.') {
            Some(key) => format!("`{key}`: {error}"),
            None => error.to_string(),
        })
    }
}

/// A value of a config. Its methods fail if it has another type.
#[derive(Debug)]
pub struct Setting {
    key: String,
    value: Value,
}

impl Setting {
    /// Returns an error that names the key.
    pub fn error(&self, reason: &str) -> String {
        format!("`{}`: {reason}", self.key)
    }

    /// Returns a text.
    pub fn text(&self) -> Result<&str, String> {
        self.value.as_str().ok_or_else(|| match self.value {
            Value::Object(_) => self.error("expected a text, not a table; in TOML, a key with a dot needs quotes"),
            _ => self.error("expected a text"),
        })
    }

    /// Returns a number.
    pub fn number(&self) -> Result<f64, String> {
        self.value.as_f64().ok_or_else(|| self.error("expected a number"))
    }

    /// Returns true or false.
    pub fn flag(&self) -> Result<bool, String> {
        self.value.as_bool().ok_or_else(|| self.error("expected true or false"))
    }

    /// Returns the choice that a text names.
    pub fn one_of<T: Copy, const N: usize>(&self, choices: &[(&str, T); N]) -> Result<T, String> {
        self.position(&choices.map(|(name, _)| name)).map(|at| choices[at].1)
    }

    fn position(&self, names: &[&str]) -> Result<usize, String> {
        let text = self.text()?;
        let position = names.iter().position(|name| *name == text);
        position.ok_or_else(|| self.error(&format!("expected one of {}", names.join(", "))))
    }

    /// Returns the elements of a list that is not empty.
    pub fn list(&self) -> Result<Vec<Self>, String> {
        let list = self.value.as_array().filter(|list| !list.is_empty());
        let list = list.ok_or_else(|| self.error("expected a list that is not empty"))?.iter().cloned();
        Ok(list.enumerate().map(|(at, value)| Self { key: format!("{}[{at}]", self.key), value }).collect())
    }

    /// Returns a table that is not empty.
    pub fn table(&self) -> Result<Table, String> {
        let entries = self.value.as_object().filter(|entries| !entries.is_empty());
        let entries = entries.ok_or_else(|| self.error("expected a table that is not empty"))?;
        Ok(Table { entries: entries.clone(), prefix: format!("{}.", self.key) })
    }

    /// Returns the entries of a table that is not empty, in the order of their keys.
    pub fn entries(&self) -> Result<Vec<(String, Self)>, String> {
        let Table { entries, prefix } = self.table()?;
        Ok(entries.into_iter().map(|(key, value)| (key.clone(), Self { key: prefix.clone() + &key, value })).collect())
    }

    /// Returns a path.
    pub fn path(&self) -> Result<Path, String> {
        Path::try_from(self.text()?.to_owned()).map_err(|reason| self.error(&reason.to_string()))
    }

    /// Returns a list of paths of which none contains another.
    pub fn paths(&self) -> Result<Paths, String> {
        let paths = self.list()?.iter().map(Self::path).collect::<Result<_, _>>()?;
        Paths::disjoint(paths).map_err(|reason| self.error(&reason))
    }

    /// Returns the keys of a table as paths, and its values.
    pub fn by_path(&self) -> Result<(Vec<Path>, Vec<Self>), String> {
        let parse = |path: String| Path::try_from(path).map_err(|reason| self.error(&reason.to_string()));
        self.entries()?.into_iter().map(|(path, setting)| Ok((parse(path)?, setting))).collect()
    }
}
