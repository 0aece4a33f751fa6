//! The `sasl.*` settings of a port.

use super::{BrokerKeys, KeyError};

/// The SASL settings of a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaslSettings {}

impl SaslSettings {
    /// Reads the keys of one port, whose prefix is already removed.
    pub(crate) fn resolve(_keys: &BrokerKeys) -> Result<Self, KeyError> {
        Err(KeyError::Conflict {
            name: "listeners".to_owned(),
            reason: "SASL is not supported by this broker".to_owned(),
        })
    }
}
