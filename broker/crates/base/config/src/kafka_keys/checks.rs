//! Validation of the broker configs in a node file.

use super::keys::{BrokerKeys, Values};
use super::settings::{OVERRIDES, TopicSettings, overrides};
use super::{AUDITED_TOPICS, Effect, Key, KeyError, Value, audit, broker_key, conflict, conflict_of, group, parse};
use std::collections::BTreeMap;

const PER_ADDRESS: &str = "max.connections.per.ip";

/// What replaces Kafka's config providers.
const FOR_PROVIDERS: &str = "; plugins and connectors get secrets from ${file:…}, ${env:…} or a secrets hook";

impl BrokerKeys {
    /// Checks names, types, ranges and the rules between the keys, and rejects unsupported keys.
    ///
    /// # Errors
    /// Fails with the first error.
    pub fn new(set: BTreeMap<String, String>) -> Result<Self, KeyError> {
        for (name, text) in &set {
            Self::check(name, text)?;
        }
        let keys = Self::of_file(set);
        let empty = BTreeMap::new();
        // The defaults that these keys give to topics must be valid, too.
        TopicSettings::resolve(&empty, &keys)?;
        group::check_broker(&keys)?;
        if keys.integer(PER_ADDRESS)? == 0 && keys.trimmed(OVERRIDES).is_none() {
            return Err(conflict_of(PER_ADDRESS, &format!("can be set to zero only if {OVERRIDES} property is set.")));
        }
        Ok(keys)
    }

    /// Checks one key without regard to the others.
    ///
    /// # Errors
    /// Fails like [`BrokerKeys::new`].
    pub fn check(name: &str, text: &str) -> Result<&'static Key, KeyError> {
        if name.starts_with("config.providers.") {
            return Err(conflict_of(name, &format!("is not supported by this broker{FOR_PROVIDERS}")));
        }
        let key = broker_key(name).ok_or_else(|| KeyError::UnknownBrokerKey { name: name.to_owned() })?;
        let value = parse(key, text)?;
        if key.effect == Effect::Refused {
            let replacement = match key.name {
                "create.topic.policy.class.name" | "alter.config.policy.class.name" => "; attach an admit hook instead",
                "principal.builder.class" => "; use ssl.principal.mapping.rules, or attach an authenticate hook",
                "sasl.oauthbearer.jwt.validator.class" => "; attach an authenticate hook instead",
                "config.providers" => FOR_PROVIDERS,
                _ => "",
            };
            return Err(conflict_of(name, &format!("is not supported by this broker{replacement}")));
        }
        let refuse = |rule: &str| Err(conflict(name, format!("requirement failed: {name} {rule}")));
        match (name, value) {
            // Kafka checks these keys more strictly when it starts than their ranges say. Values below −1 mean −1.
            ("log.retention.ms" | "log.retention.minutes" | "log.retention.hours", Value::Int(0)) => {
                refuse("must be unlimited (-1) or, greater than or equal to 1")
            }
            ("log.roll.ms", Value::Int(number)) if number < 1 => refuse("must be greater than or equal to 1"),
            ("log.roll.jitter.ms", Value::Int(number)) if number < 0 => refuse("must be greater than or equal to 0"),
            (OVERRIDES, Value::Text(text)) => overrides(&text).map(|_| key),
            (AUDITED_TOPICS, _) => audit::check_audited(text).map(|()| key),
            _ => Ok(key),
        }
    }
}
