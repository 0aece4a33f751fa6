//! Sends requests within the cluster of this node. The node answers its own without a connection.

use crate::{ClientError, CoordinatorKind, Destination, TransportError};
use bytes::{Buf, Bytes, BytesMut};
use futures::future::BoxFuture;
use millrace_access::Caller;
use millrace_metadata::Image;
use millrace_model::{BoxError, NodeId};
use millrace_peer::{AnyRequest, PeerError, Peers, RawResponse};
use millrace_protocol::header::SIZE_LEN;
use millrace_protocol::{EncodeError, Versions};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The timeout of a request on a fast network. Its outcome is unknown after that.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The node in whose process a client runs.
pub trait LocalBroker: Send + Sync + fmt::Debug {
    /// Returns its id.
    fn node_id(&self) -> NodeId;

    /// Returns its present metadata.
    fn image(&self) -> Arc<Image>;

    /// Returns the address at which another node serves nodes.
    fn address_of(&self, node: NodeId) -> Option<String>;

    /// Returns a limit that is made for a fast network, with the time for a few requests to other nodes on this one.
    fn stretch(&self, limit: Duration) -> Duration;

    /// Returns the coordinator of a group or a transactional id, or why there is none.
    fn coordinator<'a>(&'a self, kind: CoordinatorKind, key: &'a str) -> BoxFuture<'a, Result<NodeId, BoxError>>;

    /// Handles a request and returns the response, both without their size fields, or why there is no response.
    fn answer(&self, caller: &Caller, request: Bytes) -> BoxFuture<'static, Result<Bytes, BoxError>>;

    /// Like [`Self::answer`], for a request that the client has made itself. It counts towards the client's quotas.
    fn answer_relayed(&self, caller: &Caller, request: Bytes) -> BoxFuture<'static, Result<Bytes, BoxError>>;
}

#[derive(Debug)]
pub(crate) struct NodeTransport {
    pub local: Arc<dyn LocalBroker>,
    pub peers: Peers,
    pub caller: Caller,
}

impl NodeTransport {
    pub async fn exchange(
        &self,
        to: Destination,
        request: &dyn AnyRequest,
    ) -> Result<(String, RawResponse), ClientError> {
        let (node, response) = match to {
            Destination::Broker(node) if node != self.local.node_id() => (node, self.to_node(node, request).await),
            _ => (self.local.node_id(), self.in_process(request).await),
        };
        let broker = format!("broker {node}");
        match response {
            Ok(response) => Ok((broker, response)),
            Err(source) => Err(ClientError::NoResponse { broker, source }),
        }
    }

    async fn to_node(&self, node: NodeId, request: &dyn AnyRequest) -> Result<RawResponse, TransportError> {
        let address = self.local.address_of(node).ok_or(TransportError::NoAddress)?;
        let limit = self.local.stretch(TIMEOUT);
        let Some(client) = self.caller.client() else {
            return Ok(self.peers.exchange((node, &address), request, limit).await?);
        };
        let too_large = || TransportError::Local("the principal and the groups of the caller are too long".into());
        let request = Forwarded { request, client_id: client.forwarding_id().ok_or_else(too_large)? };
        Ok(self.peers.exchange((node, &address), &request, limit).await?)
    }

    async fn in_process(&self, request: &dyn AnyRequest) -> Result<RawResponse, TransportError> {
        let version = request.versions().ok_or(PeerError::Version { key: request.key() })?.max;
        let mut frame = request.frame(version, 0, "millrace").map_err(PeerError::from)?;
        frame.advance(SIZE_LEN);
        let answer = self.local.answer(&self.caller, frame.freeze());
        let answer = tokio::time::timeout(self.local.stretch(TIMEOUT), answer).await;
        let frame = answer.map_err(|_| TransportError::Timeout)?.map_err(TransportError::Local)?;
        Ok(RawResponse { frame, version, correlation: 0 })
    }
}

/// A request that another node handles with the rights of a client, and not with those of this node.
struct Forwarded<'a> {
    request: &'a dyn AnyRequest,
    client_id: String,
}

impl AnyRequest for Forwarded<'_> {
    fn key(&self) -> i16 {
        self.request.key()
    }

    fn versions(&self) -> Option<Versions> {
        self.request.versions()
    }

    fn frame(&self, version: i16, correlation: i32, _: &str) -> Result<BytesMut, EncodeError> {
        self.request.frame(version, correlation, &self.client_id)
    }
}
