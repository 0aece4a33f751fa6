//! The settings of the audit log.

use super::keys::{BrokerKeys, Values};
use super::{KeyError, conflict_of, invalid, list_items};
use millrace_metadata::check_topic_name;
use std::time::Duration;

/// The config with the topics whose reads are recorded. It belongs to the brokers, so that no right on a topic can change it.
pub const AUDITED_TOPICS: &str = "audit.read.topics";

/// Returns true if a value of [`AUDITED_TOPICS`] has a topic.
pub fn is_audited(list: &str, topic: &str) -> bool {
    list_items(list)
        .any(|pattern| pattern.strip_suffix('*').map_or(pattern == topic, |prefix| topic.starts_with(prefix)))
}

/// Refuses a value of [`AUDITED_TOPICS`] with a pattern that no topic can match, such as a regular expression.
pub(super) fn check_audited(list: &str) -> Result<(), KeyError> {
    let is_wrong = |pattern: &&str| match pattern.strip_suffix('*') {
        Some(prefix) => check_topic_name(&format!("{prefix}x")).is_err() || prefix == ".",
        None => check_topic_name(pattern).is_err(),
    };
    list_items(list).find(is_wrong).map_or(Ok(()), |pattern| {
        let reason = "write the names of topics, or prefixes such as payments-*, with commas between them";
        Err(invalid(AUDITED_TOPICS, format!("{pattern:.300}"), reason))
    })
}

/// The settings of the audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuditSettings {
    /// `audit.enable`. With `None`, a node has an audit log if it authenticates clients or has an authorizer.
    pub enabled: Option<bool>,
    /// `audit.topic.enable`
    pub in_topic: bool,
    /// `audit.window.ms`
    pub window: Duration,
    /// `audit.window.max.events`
    pub max_events: usize,
}

impl AuditSettings {
    pub(super) fn resolve(keys: &BrokerKeys) -> Result<Self, KeyError> {
        let enabled = keys.get("audit.enable").map(|_| keys.flag("audit.enable")).transpose()?;
        let has_reads = keys.get(AUDITED_TOPICS).is_some_and(|list| list_items(list).next().is_some());
        if has_reads && enabled == Some(false) {
            return Err(conflict_of(AUDITED_TOPICS, "has no effect with audit.enable=false; remove one of them"));
        }
        Ok(Self {
            enabled: enabled.or(has_reads.then_some(true)),
            in_topic: keys.flag("audit.topic.enable")?,
            window: keys.ms("audit.window.ms")?,
            max_events: keys.number("audit.window.max.events")?,
        })
    }
}
