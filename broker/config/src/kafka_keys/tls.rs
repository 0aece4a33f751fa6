//! The `ssl.*` settings of a port.

use super::{BrokerKeys, KeyError};

/// The TLS settings of a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {}

impl TlsSettings {
    /// Reads the keys of one port, whose prefix is already removed.
    pub(crate) fn resolve(_keys: &BrokerKeys) -> Result<Self, KeyError> {
        Err(KeyError::Conflict {
            name: "listeners".to_owned(),
            reason: "TLS is not supported by this broker".to_owned(),
        })
    }
}
