//! The configs of a subscription to the metrics of clients (KIP-714).

use super::Effect::Acts;
use super::Kind::{Int, List};
use super::Rule::Any;
use super::topic::key;
use super::{Key, KeyError, Value, conflict, find, parse};
use std::collections::BTreeMap;

#[rustfmt::skip]
static SUBSCRIPTION: &[Key] = &[
    key("interval.ms", Int, "300000", Any, Acts, &[], "The time between two pushes of a client."),
    key("match", List, "", Any, Acts, &[], "The clients that send metrics, as patterns NAME=REGEX that all must match."),
    key("metrics", List, "", Any, Acts, &[], "The prefixes of the names of the metrics, or * for all."),
];

/// Returns all configs of a subscription, sorted by name.
pub fn subscription_keys() -> &'static [Key] {
    SUBSCRIPTION
}

/// Which clients send which metrics, and how often.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscriptionSettings {
    /// `interval.ms`.
    pub interval_ms: i32,
    /// `match`.
    pub patterns: Vec<String>,
    /// `metrics`.
    pub prefixes: Vec<String>,
}

impl SubscriptionSettings {
    /// The interval of a client that no subscription matches.
    pub const DEFAULT_INTERVAL_MS: i32 = 300_000;

    /// Checks and resolves the configs. The patterns are not checked.
    ///
    /// # Errors
    /// Fails with the first error, with Kafka's message. It is [`KeyError::Conflict`] where Kafka calls the request invalid.
    pub fn resolve(configs: &BTreeMap<String, String>) -> Result<Self, KeyError> {
        let mut settings = Self { interval_ms: Self::DEFAULT_INTERVAL_MS, patterns: Vec::new(), prefixes: Vec::new() };
        for (name, text) in configs {
            let key = find(SUBSCRIPTION, name)
                .ok_or_else(|| conflict(name, format!("Unknown client metrics configuration: {name}")))?;
            match (key.name, parse(key, text)?) {
                ("match", Value::List(patterns)) => settings.patterns = patterns,
                (_, Value::List(prefixes)) => settings.prefixes = prefixes,
                (_, Value::Int(ms @ 100..=3_600_000)) => settings.interval_ms = ms as i32,
                (_, other) => {
                    let rule = "interval must be between 100 and 3600000 (1 hour)";
                    return Err(conflict(name, format!("Invalid value {other} for {name}, {rule}")));
                }
            }
        }
        Ok(settings)
    }
}
