//! Translates the keys of Debezium and of the JDBC sinks into those of the plugins. The stored config stays as it was sent.
//!
//! Invariants:
//! - A key that changes where data goes or what it contains becomes a key of the plugin, or is refused with the way out. The keys that
//!   no table here names only tune the Java connectors; they remain unknown keys.
//! - A Java class also brings its defaults. The name of a plugin does not.
//! - Only a config that is about to be stored is refused. One that an earlier release has stored keeps running as it did,
//!   because it keeps the plugin of that release.

mod debezium;
mod driver;
mod jdbc;
#[cfg(test)]
mod tests;

pub(super) use driver::hide_passwords;

use super::classes::{JavaConnector, POSTGRES_SINK, POSTGRES_SOURCE, plugin_of};
use super::{CLASS, Resolved, URL};
use millrace_config::component::numbers;
use millrace_metadata::{MIRROR, PluginReference, Settings};
use millrace_model::IntoOrdered as _;
use millrace_plugin_types::FieldProblem;
use millrace_secrets::has_references;
use std::collections::{BTreeMap, BTreeSet};

/// What has become of the foreign keys of a config.
#[derive(Clone, Debug, Default)]
pub struct Translation {
    /// The settings that cannot be honoured, and the grants that are missing. No reason has a secret. None may be searched for one,
    /// because a host often has the name that is also the password.
    pub refused: Vec<FieldProblem>,
    /// The keys that were made from others, each with the key that the config has.
    pub origins: BTreeMap<String, String>,
    /// The settings before.
    original: Settings,
}

/// The first version of the built-in plugins whose configs are translated.
const FIRST_VERSION: [u64; 3] = [1, 0, 4];

impl Resolved {
    /// Undoes the translation for a plugin of an earlier release, which ignored foreign keys. Otherwise an upgrade would
    /// send the rows of a running connector elsewhere. Returns the keys that a newer plugin would honour or refuse.
    pub fn fit_to(&mut self, plugin: &PluginReference) -> BTreeSet<String> {
        let is_older = numbers(&plugin.version).is_some_and(|version| version[..] < FIRST_VERSION[..]);
        if !is_older || ![POSTGRES_SOURCE, POSTGRES_SINK].contains(&plugin.name.as_str()) {
            return BTreeSet::new();
        }
        let Translation { refused, origins, original } = std::mem::take(&mut self.translation);
        let translated = std::mem::replace(&mut self.settings, original);
        let keys = origins.into_values().chain(refused.into_iter().map(|refusal| refusal.field));
        keys.filter(|key| self.settings.contains_key(key) && !translated.contains_key(key)).into_set()
    }
}

/// A key, the values with which it asks for what happens here anyway, and the way out for the others. A key that ends with a dot stands
/// for all that begin with it.
type Limit = (&'static str, &'static [&'static str], &'static str);

const OTHER_CLUSTER: &str = "a connector uses the cluster that runs it; remove the key, and add a mirror";
const NO_CLASSES: &str = "Java classes cannot run here; remove the key";

/// The keys of Kafka Connect's clients.
const OF_CLIENTS: &[Limit] = &[
    ("producer.override.bootstrap.servers", &[], OTHER_CLUSTER),
    ("consumer.override.bootstrap.servers", &[], OTHER_CLUSTER),
    ("producer.override.partitioner.class", &[], NO_CLASSES),
    ("producer.override.interceptor.classes", &[], NO_CLASSES),
    ("consumer.override.interceptor.classes", &[], NO_CLASSES),
    ("producer.override.partitioner.ignore.keys", &["false"], "the key chooses the partition; remove the setting"),
    ("consumer.override.group.id", &[], "the group is connect-NAME; remove the key, and set the connector's offsets"),
    ("consumer.override.isolation.level", &["read_committed"], "a sink gets only committed records; remove the key"),
];

struct Translator<'a> {
    stored: &'a Settings,
    settings: &'a mut Settings,
    secrets: &'a mut Vec<String>,
    done: &'a mut Translation,
}

/// Translates the settings, whose references to secrets are resolved.
pub(super) fn translate(stored: &Settings, Resolved { settings, secrets, translation, .. }: &mut Resolved) {
    let class = settings.get(CLASS).cloned().unwrap_or_default();
    translation.original = settings.clone();
    let mut translator = Translator { stored, settings, secrets, done: translation };
    match plugin_of(&class).0 {
        MIRROR => return,
        POSTGRES_SOURCE => translator.debezium_source(JavaConnector::of(&class).is_some()),
        POSTGRES_SINK => translator.jdbc_sink(JavaConnector::of(&class)),
        _ => {}
    }
    translator.limit(OF_CLIENTS);
}

impl Translator<'_> {
    /// Returns a setting. An empty one counts as missing.
    fn get(&self, key: &str) -> Option<&str> {
        self.settings.get(key).map(|text| text.trim()).filter(|text| !text.is_empty())
    }

    fn take(&mut self, key: &str) -> Option<String> {
        self.settings.remove(key).filter(|text| !text.trim().is_empty())
    }

    fn refuse(&mut self, key: &str, reason: impl Into<String>) {
        let field = self.done.origins.get(key).map_or(key, String::as_str).to_owned();
        self.done.refused.push(FieldProblem { field, reason: reason.into() });
    }

    /// Sets a key because of another one.
    fn replace(&mut self, key: &str, text: &str, origin: &str) {
        self.settings.insert(key.to_owned(), text.to_owned());
        self.done.origins.insert(key.to_owned(), origin.to_owned());
    }

    /// Like [`Self::replace`], but refuses the origin if the key has another value.
    fn derive(&mut self, key: &str, text: &str, origin: &str) {
        match self.get(key) {
            Some(present) if present == text.trim() => {}
            Some(_) => {
                let other = self.done.origins.get(key).map_or(key, String::as_str);
                self.refuse(origin, format!("it contradicts {other}; remove one of them"));
            }
            None => self.replace(key, text, origin),
        }
    }

    /// Moves the settings from the first key of each pair to the second.
    fn rename(&mut self, pairs: &[(&str, &str)]) {
        for (old, new) in pairs {
            self.take(old).into_iter().for_each(|text| self.derive(new, &text, old));
        }
    }

    fn default(&mut self, pairs: &[(&str, &str)]) {
        for (key, text) in pairs {
            if self.get(key).is_none() {
                self.settings.insert((*key).to_owned(), (*text).to_owned());
            }
        }
    }

    /// The Java connectors read the names of modes without regard to case.
    fn lower_case(&mut self, keys: &[&str]) {
        for (_, text) in self.settings.iter_mut().filter(|(key, _)| keys.contains(&key.as_str())) {
            *text = text.trim().to_lowercase();
        }
    }

    /// Removes these keys, and refuses those that have other values.
    fn limit(&mut self, limits: &[Limit]) {
        for (name, allowed, way_out) in limits {
            let is_it = |key: &String, _: &mut String| key == name || name.ends_with('.') && key.starts_with(name);
            for (key, text) in Vec::from_iter(self.settings.extract_if(.., is_it)) {
                if !text.trim().is_empty() && !allowed.iter().any(|it| it.eq_ignore_ascii_case(text.trim())) {
                    self.refuse(&key, format!("not supported: {way_out}"));
                }
            }
        }
    }

    /// Spells out the grants that a config for Kafka Connect cannot have. `prefix` is that of the keys for TLS.
    fn require_grants(&mut self, host: &str, port: &str, prefix: &str) {
        // What a reference to a secret has supplied is not shown.
        let is_written = |text: &&str| self.stored.values().any(|it| it.contains(*text) && !has_references(it));
        let in_url = |text: &&str| self.stored.get(URL).is_some_and(|url| url.contains(&format!("//{text}")));
        let host = Some(host).filter(|it| is_written(it) || in_url(it)).unwrap_or("HOST").trim_matches(['[', ']']);
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let paths = ["sslrootcert", "sslcert", "sslkey"].map(|name| self.get(&format!("{prefix}{name}")));
        let dirs = paths.into_iter().flatten().filter(|path| path.starts_with('/') && is_written(path));
        let dirs = dirs.filter_map(|path| Some(path.rsplit_once('/')?.0)).into_set();
        for (key, needed) in [("grants.network", address), ("grants.read", Vec::from_iter(dirs).join(","))] {
            if self.get(key).is_none() && !needed.is_empty() {
                let setting = format!("\"{key}\": \"{:.300}\"", needed.escape_debug().to_string());
                self.refuse(key, format!("missing: a connector reaches only what it is granted; add {setting}"));
            }
        }
    }
}
