//! The settings of the audit log.

use super::KeyError;
use super::keys::{BrokerKeys, Values};
use std::time::Duration;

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
        Ok(Self {
            enabled: keys.get("audit.enable").map(|_| keys.flag("audit.enable")).transpose()?,
            in_topic: keys.flag("audit.topic.enable")?,
            window: keys.ms("audit.window.ms")?,
            max_events: keys.number("audit.window.max.events")?,
        })
    }
}
