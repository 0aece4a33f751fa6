//! Sends Kafka requests to the brokers of the cluster. This node answers its own requests without a connection.

use super::error::FollowError;
use bytes::{Buf, Bytes, BytesMut};
use futures::future::BoxFuture;
use millrace_cluster::ClusterHandle;
use millrace_model::NodeId;
use millrace_peer::Peers;
use millrace_protocol::header::SIZE_LEN;
use millrace_protocol::message::common_versions;
use millrace_protocol::{Request, decode_response, encode_request};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The timeout of a request. Its outcome is unknown after that, and the transaction is aborted.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The request handlers of this node.
pub trait LocalBroker: Send + Sync + fmt::Debug {
    /// Handles a request and returns the response, both without their size fields. Fails with the reason if there is no response.
    fn answer(&self, request: Bytes) -> BoxFuture<'static, Result<Bytes, String>>;
}

/// The brokers of the cluster.
#[derive(Clone, Debug)]
pub struct Brokers {
    cluster: ClusterHandle,
    /// These connections are not those of the cluster, whose requests must not wait behind large batches.
    peers: Peers,
    local: Arc<dyn LocalBroker>,
}

impl Brokers {
    /// Returns the brokers of a cluster. `local` handles the requests to this node.
    pub fn new(cluster: ClusterHandle, local: Arc<dyn LocalBroker>) -> Self {
        Self { peers: cluster.peers().separate(), cluster, local }
    }

    /// Returns the same brokers with other connections.
    pub(super) fn separate(&self) -> Self {
        Self::new(self.cluster.clone(), Arc::clone(&self.local))
    }

    /// Sends a request to a broker and returns the response.
    pub(super) async fn ask<R: Request>(&self, node: NodeId, request: &R) -> Result<R::Response, FollowError> {
        let asked = async {
            if node == self.cluster.node_id() {
                self.ask_here(request).await
            } else {
                self.ask_peer(node, request).await
            }
        };
        asked.await.map_err(|reason| FollowError::new(format!("broker {node} did not answer: {reason}")))
    }

    async fn ask_peer<R: Request>(&self, node: NodeId, request: &R) -> Result<R::Response, String> {
        let address = self.cluster.address_of(node).ok_or("it has not registered an address for other nodes")?;
        self.peers.ask((node, &address), request, TIMEOUT).await.map_err(|error| error.to_string())
    }

    async fn ask_here<R: Request>(&self, request: &R) -> Result<R::Response, String> {
        let version = common_versions::<R>().ok_or("there is no common version")?.max;
        let mut frame = BytesMut::new();
        encode_request(&mut frame, version, 0, "millrace", request).map_err(|error| error.to_string())?;
        frame.advance(SIZE_LEN);
        let answer = tokio::time::timeout(TIMEOUT, self.local.answer(frame.freeze())).await;
        let response = answer.map_err(|_| "the request timed out")??;
        decode_response::<R>(response, version, 0).map_err(|error| error.to_string())
    }
}
