//! The settings of delegation tokens (KIP-48).

use super::keys::Values;
use super::{BrokerKeys, KeyError};
use millrace_metadata::security::Hidden;
use std::time::Duration;

/// The settings of a node that issues and accepts delegation tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelegationSettings {
    /// `delegation.token.secret.key`
    pub secret: Hidden,
    /// `delegation.token.max.lifetime.ms`
    pub max_lifetime_ms: i64,
    /// `delegation.token.expiry.time.ms`
    pub expiry_ms: i64,
    /// `delegation.token.expiry.check.interval.ms`
    pub check_interval: Duration,
}

impl DelegationSettings {
    /// Returns `None` if there is no secret.
    pub(super) fn resolve(keys: &BrokerKeys) -> Result<Option<Self>, KeyError> {
        let Some(secret) = keys.trimmed("delegation.token.secret.key") else { return Ok(None) };
        Ok(Some(Self {
            secret: Hidden(secret.into()),
            max_lifetime_ms: keys.integer("delegation.token.max.lifetime.ms")?,
            expiry_ms: keys.integer("delegation.token.expiry.time.ms")?,
            check_interval: keys.ms("delegation.token.expiry.check.interval.ms")?,
        }))
    }
}
