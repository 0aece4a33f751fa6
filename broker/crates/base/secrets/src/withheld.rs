//! The placeholder that exported files have for secrets, and the return of the stored secrets when such a file is applied.
//!
//! Invariants:
//! - The placeholder has the form of a reference to a config provider that no node has. So wherever it is not replaced, it is
//!   refused, and it is never stored.
//! - A secret returns only to the component that has it now, and only if it cannot reach another address there.

use crate::{HIDDEN, only_refers};
use itertools::Itertools as _;
use millrace_metadata::Attachment;
use serde_json::{Value, json};
use thiserror::Error;

/// What an exported file has in place of a secret.
pub const PLACEHOLDER: &str = "${hidden:fill-in}";

/// Returns the reason why a placeholder is refused.
pub fn refusal(cause: &str) -> String {
    format!(
        "{PLACEHOLDER} stands for a secret that was not exported, and {cause}; write the secret, or a reference such as ${{env:NAME}}"
    )
}

/// The reason why a placeholder of an attachment cannot be replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum UnfilledPlaceholder {
    #[error("{}", refusal("the topic has no one plugin with this component, stage and name"))]
    NoPlugin,
    #[error("{}", refusal("the plugin has no secret in its place"))]
    NoSecret,
    #[error("{}", refusal("the change could send it to another address"))]
    MayRedirect,
}

/// Returns a config with placeholders for its secrets.
pub fn masked(real: &Value) -> Value {
    marked(real, crate::hide(&real.to_string(), None))
}

fn marked(real: &Value, shown: Value) -> Value {
    match (real, shown) {
        (Value::Object(real), Value::Object(shown)) => {
            let fields = shown.into_iter().filter_map(|(name, it)| Some((marked(real.get(&name)?, it), name)));
            fields.map(|(value, name)| (name, value)).collect()
        }
        (Value::Array(real), Value::Array(shown)) => {
            real.iter().zip(shown).map(|(real, it)| marked(real, it)).collect()
        }
        (_, shown) if shown != HIDDEN || *real == HIDDEN || real.as_str().is_some_and(only_refers) => real.clone(),
        _ => PLACEHOLDER.into(),
    }
}

/// Returns true if a config has a placeholder at any depth.
pub fn has_placeholder(value: &Value) -> bool {
    value.to_string().contains(PLACEHOLDER)
}

/// Returns a config with the secrets of `real` for its placeholders, or `None` if `real` has no secret for one of them.
pub fn restored(given: &Value, real: &Value) -> Option<Value> {
    fill(given, real, &masked(real))
}

fn fill(given: &Value, real: &Value, shown: &Value) -> Option<Value> {
    match given {
        _ if !has_placeholder(given) => Some(given.clone()),
        _ if given == shown => Some(real.clone()),
        Value::Object(fields) => {
            let field = |(name, it): (&String, &Value)| match has_placeholder(it) {
                true => Some((name.clone(), fill(it, real.get(name)?, shown.get(name)?)?)),
                false => Some((name.clone(), it.clone())),
            };
            fields.iter().map(field).collect()
        }
        // An item is known by its other fields and not by its place, so that a new key can be put before the old ones.
        Value::Array(items) => {
            let (real, shown) = (real.as_array()?, shown.as_array()?);
            let item = |it: &Value| match has_placeholder(it) {
                true => {
                    let (real, _) = real.iter().zip(shown).filter(|(_, shown)| *shown == it).exactly_one().ok()?;
                    Some(real.clone())
                }
                false => Some(it.clone()),
            };
            items.iter().map(item).collect()
        }
        _ => None,
    }
}

/// Returns the parts of an attachment that can have secrets, under their keys in a file.
pub fn settings(attachment: &Attachment) -> Value {
    let config: Value = serde_json::from_str(&attachment.config).unwrap_or_default();
    json!({"config": config, "env": attachment.grants.env})
}

/// Replaces the placeholders of a new attachment by the secrets of the one that it replaces. `earlier` are the new attachments
/// before it, and `present` those that the topic has.
///
/// # Errors
/// Fails with the reason if a placeholder remains.
pub fn restore(
    new: &mut Attachment,
    earlier: &[Attachment],
    present: &[Attachment],
) -> Result<(), UnfilledPlaceholder> {
    let given = settings(new);
    if !has_placeholder(&given) {
        return Ok(());
    }
    let name = |it: &Attachment| it.follow.as_ref().map(|follow| follow.name.clone());
    let is_same = |it: &&Attachment| (it.plugin.hash, it.stage, name(it)) == (new.plugin.hash, new.stage, name(new));
    let (same, place) = (Vec::from_iter(present.iter().filter(is_same)), earlier.iter().filter(is_same).count());
    let is_unchanged = |it: &&Attachment| masked(&settings(it)) == given;
    let unchanged = same.get(place).copied().filter(is_unchanged);
    let unchanged = unchanged.or_else(|| same.iter().copied().filter(is_unchanged).exactly_one().ok());
    let old = unchanged.or_else(|| same.iter().copied().exactly_one().ok());
    let old = old.ok_or(UnfilledPlaceholder::NoPlugin)?;
    let filled = restored(&given, &settings(old)).ok_or(UnfilledPlaceholder::NoSecret)?;
    // The broker does not know which part of a config is an address.
    let may_redirect = !new.grants.network.is_empty() && filled != settings(old);
    if may_redirect || (&new.grants.network, &new.grants.dirs) != (&old.grants.network, &old.grants.dirs) {
        return Err(UnfilledPlaceholder::MayRedirect);
    }
    new.config = filled.get("config").map(Value::to_string).unwrap_or_default();
    new.grants.env = filled.get("env").and_then(|it| serde_json::from_value(it.clone()).ok()).unwrap_or_default();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_node_accepts_the_placeholder() {
        assert!(crate::has_unknown_provider(PLACEHOLDER));
    }

    #[test]
    fn references_stay_and_secrets_beside_them_do_not() {
        let public = json!({"token": "Bearer ${env:T}", "password": "${file:/a:b}", "text": HIDDEN});
        assert_eq!(masked(&public), public);
        for secret in ["hunter2${env:T}", "${env:T}hunter2", "x://u:hunter2@h", "x://u:${env:T}@h?token=hunter2"] {
            assert_eq!(masked(&json!({"token": secret})), json!({"token": PLACEHOLDER}), "{secret}");
        }
    }

    #[test]
    fn a_key_stays_with_its_id_when_another_is_put_before_it() {
        let real = json!({"keys": [{"id": "1", "key": "old"}]});
        let rotated = json!({"keys": [{"id": "2", "key": "new"}, {"id": "1", "key": PLACEHOLDER}]});
        let expected = json!({"keys": [{"id": "2", "key": "new"}, {"id": "1", "key": "old"}]});
        assert_eq!(restored(&rotated, &real), Some(expected));
        assert_eq!(restored(&json!({"keys": [{"id": "2", "key": PLACEHOLDER}]}), &real), None);
        assert_eq!(restored(&json!({"keys": [{"id": PLACEHOLDER}]}), &real), None);
    }
}
