//! The [placeholders](millrace_secrets::withheld) in the config of an exported connector.

use super::fields::{is_of_step, shown};
use super::mirror_security::guards_password;
use super::{CLASS, typed};
use millrace_metadata::{ConnectorSpec, Settings};
use millrace_plugin_types::FieldProblem;
use millrace_secrets::withheld::{PLACEHOLDER, refusal, restored};
use millrace_secrets::{HIDDEN, only_refers};

/// The words in the keys that say where a connector connects.
const OF_ADDRESSES: [&str; 9] = ["host", "port", "url", "uri", "address", "endpoint", "server", "proxy", "region"];

/// Returns the config of a connector with placeholders for its secrets.
pub fn masked(spec: &ConnectorSpec) -> Settings {
    let value = |real: &String, shown: String| match shown == *real || only_refers(real) {
        true => real.clone(),
        false => shown.replace(HIDDEN, PLACEHOLDER),
    };
    let both = spec.settings.iter().zip(shown(spec).into_values());
    both.map(|((key, real), shown)| (key.clone(), value(real, shown))).collect()
}

/// Replaces the placeholders of a config by the secrets of the present one. Returns a problem for each that remains, and for each
/// that the change could send elsewhere.
pub fn restore_secrets(settings: &mut Settings, before: Option<&ConnectorSpec>) -> Vec<FieldProblem> {
    let withheld: Vec<_> = settings.iter().filter(|(_, it)| it.contains(PLACEHOLDER)).map(|it| it.0.clone()).collect();
    let refuse = |keys: Vec<String>, cause: &str| {
        keys.into_iter().map(|field| FieldProblem::new(field, refusal(cause))).collect()
    };
    let Some(before) = before.filter(|_| !withheld.is_empty()) else {
        return refuse(withheld, "this cluster does not have the connector");
    };
    let shown = masked(before);
    let mut missing = Vec::new();
    for (key, given) in settings.iter_mut().filter(|(key, _)| withheld.contains(key)) {
        let real = before.settings.get(key);
        let in_json = || restored(&given.parse().ok()?, &real.filter(|_| is_of_step(key))?.parse().ok()?);
        match real.filter(|_| shown.get(key) == Some(&*given)).cloned().or_else(|| Some(in_json()?.to_string())) {
            Some(real) => *given = real,
            None => missing.push(key.clone()),
        }
    }
    if !missing.is_empty() {
        return refuse(missing, "the connector has no secret in its place");
    }
    let mut changed = settings.keys().chain(before.settings.keys());
    let changed = changed.find(|key| settings.get(*key) != before.settings.get(*key) && directs(key, before));
    changed.map(|key| refuse(withheld, &format!("{key} changes"))).unwrap_or_default()
}

/// Returns true if a setting, other than a password, decides how an Iceberg sink reaches its catalog or its store, a
/// mirror its other cluster, or a converter its registry.
pub(super) fn is_of_access(key: &str, before: &ConnectorSpec) -> bool {
    let is_of_iceberg = before.plugin.is_iceberg()
        && matches!(key.split('.').next(), Some("warehouse" | "catalog" | "s3" | "adls" | "gcs" | "ssl"));
    (is_of_iceberg || guards_password(key) || typed::is_of_registry_access(key)) && !before.passwords.contains(key)
}

/// Returns true if a setting decides which component gets the secrets, or where it sends them.
pub(super) fn directs(key: &str, before: &ConnectorSpec) -> bool {
    let lower = key.to_lowercase();
    let is_of_address = |word: &str| OF_ADDRESSES.iter().any(|it| word.starts_with(it));
    key == CLASS
        || key.starts_with("grants.")
        || is_of_step(key) && key.ends_with(".type")
        || lower.split(['.', '_', '-']).any(is_of_address)
        || is_of_access(key, before)
}
