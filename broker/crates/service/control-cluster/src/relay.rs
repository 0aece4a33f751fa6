//! Passes the Kafka requests of clients to the brokers, which decide about each by its caller.

use super::ClusterService;
use bytes::Bytes;
use millrace_access::{Caller, Proof};
use millrace_api::{CallerProof, RelayInfo};
use millrace_client::RELAYED;
use millrace_control::{ControlError, required};
use millrace_model::{NodeId, message};
use millrace_shares::Permit;

/// The most bytes of all responses that their clients have not read yet.
pub(crate) const UNREAD: usize = 256 << 20;
/// Responses up to this size are not counted, so the outcome of a change is never withheld.
const SMALL: usize = 256 << 10;

/// The response of a broker, without its size field. It counts as unread until it is dropped.
#[derive(Debug)]
pub struct RelayedResponse {
    /// Its bytes.
    pub parts: [Bytes; 2],
    _memory: Permit,
}

impl ClusterService {
    /// Returns which requests are passed on, and as whose.
    ///
    /// # Errors
    /// Fails if the caller has no right at all.
    pub fn relay_info(&self, caller: &Caller) -> Result<RelayInfo, ControlError> {
        self.guard.admit(caller)?;
        let proof = match caller.client().map_or(Proof::None, |client| client.proof) {
            Proof::None | Proof::NodeUser | Proof::Owner => CallerProof::None,
            Proof::TokenFile => CallerProof::TokenFile,
            Proof::Certificate => CallerProof::Certificate,
            Proof::Password | Proof::Bearer | Proof::DelegationToken => CallerProof::Credentials,
        };
        let principal = caller.client().map(|client| client.principal.clone()).unwrap_or_default();
        Ok(RelayInfo { principal, proof, requests: RELAYED.iter().map(|key| key.name().to_owned()).collect() })
    }

    /// Passes a request without its size field to a broker, or to any.
    ///
    /// # Errors
    /// Fails if the request is invalid or the broker does not answer. Errors of the broker are in the response.
    pub async fn relay(
        &self,
        caller: &Caller,
        broker: Option<i32>,
        request: Bytes,
    ) -> Result<RelayedResponse, ControlError> {
        self.guard.admit(caller)?;
        let parts = required(&self.io)?.client.acting_for(caller).relay(broker.map(NodeId::new), request).await?;
        let size: usize = parts.iter().map(Bytes::len).sum();
        let counted = if size <= SMALL { 0 } else { size };
        let _memory = self.unread.try_take(counted).ok_or_else(|| {
            ControlError::Unavailable(message!(
                "the response has {size} bytes, and all unread responses together may have {UNREAD}; try again later"
            ))
        })?;
        Ok(RelayedResponse { parts, _memory })
    }
}
