//! The keys of a node file as environment variables.
//!
//! `MILLRACE_CLUSTER_SEEDS` is `seeds` in `[cluster]`, and `MILLRACE_CONFIG_LOG_RETENTION_HOURS` is `"log.retention.hours"` in
//! `[config]`. A variable replaces its key in the parsed file, so both pass the same checks.

use millrace_config::FileLocation;
use millrace_config::bucket::WORKLOAD_VARIABLES;
use millrace_config::kafka_keys::{broker_key, list_items};
use millrace_metadata::security::Hidden;
use std::collections::BTreeMap;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

const PREFIX: &str = "MILLRACE_";
const KAFKA_PREFIX: &str = "MILLRACE_CONFIG_";
/// The directory of the profiles of the commands. It is no Kafka config.
const PROFILES: &str = "MILLRACE_CONFIG_DIR";
/// The prefixes of the variables that are looked at. People who come from Kafka's images write its configs after each of them.
const WATCHED_PREFIXES: [&str; 3] = [PREFIX, "KAFKA_", "KAFKA_CFG_"];

/// How the text of a variable becomes a value.
#[derive(Clone, Copy, Debug)]
enum Syntax {
    Text,
    /// Texts with commas between them.
    List,
    /// A number or a boolean.
    Literal,
}

/// The keys of each table, except for those of `[config]`.
const KEYS: [(&str, Syntax, &[&str]); 24] = [
    ("", Syntax::Text, &["listen", "advertised", "http", "http-token-file", "topics", "log-format"]),
    ("", Syntax::List, &["data-dir", "reserve-topics"]),
    ("", Syntax::Literal, &["node-id"]),
    ("cluster", Syntax::Text, &["listen", "advertised", "rack"]),
    ("cluster", Syntax::List, &["seeds", "roles"]),
    ("cluster", Syntax::Literal, &["max-metadata-version"]),
    ("security", Syntax::Text, &["certificate", "key", "password-file", "authority", "revocation-list", "acls"]),
    ("security", Syntax::Text, &["cluster-secret-file"]),
    ("security", Syntax::List, &["login", "admins"]),
    ("security", Syntax::Literal, &["trusted-network", "spiffe-ids"]),
    ("security.oidc", Syntax::Text, &["issuer", "audience", "keys", "user-claim", "groups-claim"]),
    ("security.oidc", Syntax::Text, &["fallback-user-claim", "user-prefix", "groups-prefix"]),
    ("security.oidc", Syntax::Text, &["authority", "token-file", "proxy"]),
    ("console", Syntax::Text, &["client-id", "client-secret", "audience"]),
    ("console", Syntax::List, &["origins", "scopes"]),
    ("bucket", Syntax::Text, &["url", "key", "endpoint", "region", "account", "kms-key", "authority", "proxy"]),
    ("bucket", Syntax::Text, &["access-key-id", "secret-access-key", "session-token", "account-key", "sas-token"]),
    (
        "bucket",
        Syntax::Text,
        &["service-account", "interval", "keep", "cache", "part-size", "part-age", "versions-kept"],
    ),
    ("bucket", Syntax::Literal, &["workload-identity", "allow-plaintext", "virtual-host"]),
    ("plugins", Syntax::Text, &["memory", "state-memory", "state-budget"]),
    ("plugins", Syntax::Literal, &["threads", "clock", "random"]),
    ("connectors", Syntax::Text, &["memory"]),
    ("connectors", Syntax::Literal, &["workload-identity"]),
    ("connectors", Syntax::List, &["network", "listen", "read", "write", "env", "secrets"]),
];

/// A variable, or an entry of Kafka's file, that sets a key.
#[derive(Clone)]
pub(crate) struct Variable {
    pub(crate) name: String,
    /// The path of its table, which is empty at the top level.
    pub(crate) table: &'static str,
    pub(crate) key: String,
    syntax: Syntax,
    text: String,
    /// The place of the entry. It is `None` for a variable.
    in_file: Option<FileLocation>,
}

/// Leaves out the text, which may be a password.
impl std::fmt::Debug for Variable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.name)
    }
}

/// Returns the variables of all keys in [`KEYS`], without texts.
fn known() -> impl Iterator<Item = Variable> {
    KEYS.into_iter().flat_map(|(table, syntax, keys)| {
        keys.iter().map(move |key| {
            let path = format!("{table}.{key}");
            let name = format!("{PREFIX}{}", path.trim_start_matches('.').replace(['.', '-'], "_").to_uppercase());
            Variable { name, table, key: (*key).to_owned(), syntax, text: String::new(), in_file: None }
        })
    })
}

/// Returns the Kafka config for a name without its prefix, by the rule of Kafka's own image.
fn kafka_key(name: &str) -> String {
    let parts: Vec<_> = name.replace("___", "-").split("__").map(|part| part.replace('_', ".")).collect();
    parts.join("_").to_lowercase()
}

/// Returns the variable that an unknown one probably means.
fn similar(name: &str) -> Option<String> {
    let near = known().find(|it| name.starts_with(PREFIX) && strsim::osa_distance(name, &it.name) <= 2);
    near.map(|it| it.name).or_else(|| {
        let mut rests = WATCHED_PREFIXES.iter().filter_map(|prefix| name.strip_prefix(prefix));
        rests.find(|rest| broker_key(&kafka_key(rest)).is_some()).map(|rest| format!("{KAFKA_PREFIX}{rest}"))
    })
}

/// Returns true for a list as TOML or JSON has it. An address of IPv6 also begins with a bracket.
fn is_in_brackets(text: &str) -> bool {
    let inner = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    inner.is_some_and(|inner| inner.contains(['"', '\'']) || inner.matches(':').count() < 2)
}

impl Variable {
    fn new(name: &str, text: &str) -> Option<Self> {
        let text = text.to_owned();
        let Some(rest) = name.strip_prefix(KAFKA_PREFIX).filter(|_| name != PROFILES) else {
            return known().find(|it| it.name == name).map(|it| Self { text, ..it });
        };
        Some(Self {
            name: name.to_owned(),
            table: "config",
            key: kafka_key(rest),
            syntax: Syntax::Text,
            text,
            in_file: None,
        })
    }

    /// Creates one for an entry of Kafka's file.
    pub(crate) fn of_file(place: FileLocation, (table, key): (&'static str, &str), text: &str) -> Self {
        let syntax = known().find(|it| it.table == table && it.key == key).map_or(Syntax::Text, |it| it.syntax);
        let (name, key, text) = (place.key.clone(), key.to_owned(), text.to_owned());
        Self { name, table, key, syntax, text, in_file: Some(place) }
    }

    pub(crate) fn place(&self) -> FileLocation {
        self.in_file.clone().unwrap_or_else(|| FileLocation::variable(&self.name))
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Returns what is wrong with the text in a way that its key may not notice: any text is a valid path or name.
    pub(crate) fn mistake(&self) -> Option<&'static str> {
        let text = self.text.trim();
        if self.in_file.is_some() {
            None
        } else if text.contains(char::REPLACEMENT_CHARACTER) {
            Some("the value is not UTF-8")
        } else if ['"', '\''].into_iter().any(|quote| text.starts_with(quote) && text.ends_with(quote)) {
            Some("the quotes around the value are a part of it, because no shell has read them; remove them")
        } else if matches!(self.syntax, Syntax::List) && is_in_brackets(text) {
            Some("a list in a variable has no brackets or quotes; write it as a,b, or an empty one as a single comma")
        } else {
            None
        }
    }

    /// Sets the key. Does nothing if the file has another value in the place of the table, which its reader reports.
    pub(crate) fn set<'a>(&'a self, root: &mut DeTable<'a>) {
        let mut table = root;
        for name in self.table.split_terminator('.') {
            let entry = table.entry(unplaced(name.into())).or_insert(unplaced(DeValue::Table(DeTable::new())));
            let DeValue::Table(inner) = entry.get_mut() else { return };
            table = inner;
        }
        table.insert(unplaced(self.key.as_str().into()), unplaced(self.value()));
    }

    fn value(&self) -> DeValue<'_> {
        let whole = DeValue::String(self.text.as_str().into());
        match self.syntax {
            Syntax::Text => whole,
            Syntax::List => {
                DeValue::Array(list_items(&self.text).map(|item| unplaced(DeValue::String(item.into()))).collect())
            }
            // A text in the place of a number gets the error that it gets in a file.
            Syntax::Literal if self.text.contains(['[', '{']) => whole,
            Syntax::Literal => DeValue::parse(self.text.trim()).map_or(whole, Spanned::into_inner),
        }
    }
}

fn unplaced<T>(value: T) -> Spanned<T> {
    Spanned::new(0..0, value)
}

/// The environment variables that set keys of a node.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    pub(crate) variables: Vec<Variable>,
    misspelled: Vec<(String, String)>,
    /// The variables of the providers of object stores. They set no key, but `[bucket]` falls back on them.
    standard: BTreeMap<String, Hidden>,
}

impl Environment {
    /// Reads the variables of this process.
    pub fn of_the_process() -> Self {
        let text = |it: std::ffi::OsString| it.to_string_lossy().into_owned();
        Self::new(std::env::vars_os().map(|(name, value)| (text(name), text(value))))
    }

    /// Selects the variables that set keys. An empty one counts as absent, because Compose passes those that are not set in this way.
    pub fn new(all: impl IntoIterator<Item = (String, String)>) -> Self {
        let mut environment = Self::default();
        for (name, text) in all {
            // A secret of Kubernetes that was made with `echo` ends with a line break.
            let text = text.trim_end_matches(['\r', '\n']);
            if !text.is_empty() && is_standard(&name) {
                environment.standard.insert(name.clone(), Hidden(text.into()));
            }
            if text.is_empty() || !WATCHED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
                continue;
            }
            if let Some(variable) = Variable::new(&name, text) {
                environment.variables.push(variable);
            } else if let Some(similar) = similar(&name) {
                environment.misspelled.push((name, similar));
            }
        }
        environment
    }

    /// Returns a variable of the provider of an object store.
    pub(crate) fn standard(&self, name: &str) -> Option<&str> {
        str::from_utf8(&self.standard.get(name)?.0).ok()
    }

    /// Returns the names of the variables.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.variables.iter().map(|it| it.name.as_str())
    }

    /// Returns the unknown variables that resemble a known one, each with that one. They are no errors, because the commands, Kubernetes
    /// and references to secrets use the same prefix.
    pub fn misspelled(&self) -> &[(String, String)] {
        &self.misspelled
    }
}

/// Returns true for a variable that the provider of a store may have defined.
fn is_standard(name: &str) -> bool {
    ["AWS_", "AZURE_", "GOOGLE_"].iter().any(|prefix| name.starts_with(prefix)) || WORKLOAD_VARIABLES.contains(&name)
}

#[cfg(test)]
mod tests;
