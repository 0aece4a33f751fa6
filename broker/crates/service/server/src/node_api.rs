//! The service of the node listener, on which the nodes of a cluster talk to each other: the requests of [`ApiKey::Node`], and Kafka's.
//!
//! The first request of a connection is an introduction. Kafka's requests are served once the node has started, those of [`ApiKey::Node`] before, because a
//! node needs the others to start. Clients get neither: [`KafkaApi`] does not know [`ApiKey::Node`].

use super::api::{KafkaApi, refuse};
use super::service::{Answer, Call, ConnectionInfo, Outcome, Service};
use bytes::BytesMut;
use millrace_access::Caller;
use millrace_cluster::{Late, NoIntroduction, NodeRequests};
use millrace_protocol::ApiKey;
use millrace_protocol::node::{encode_response, split_request};
use std::time::Duration;

/// The service behind the node listener.
#[derive(Debug)]
pub struct NodeApi {
    requests: NodeRequests,
    kafka: Late<KafkaApi>,
}

impl NodeApi {
    /// Returns the service of a node that starts.
    pub const fn new(requests: NodeRequests, kafka: Late<KafkaApi>) -> Self {
        Self { requests, kafka }
    }

    /// Takes the first request of a connection.
    fn introduce(&self, connection: &ConnectionInfo, text: &[u8]) -> Result<Vec<u8>, NoIntroduction> {
        let (other, response) = self.requests.introduce(text)?;
        if let Some((ours, theirs)) = other.other_cluster() {
            tracing::warn!(
                peer = %connection.peer,
                node = %other.node(),
                ours,
                theirs,
                "a node of another cluster has connected; check the seeds in its [cluster] table",
            );
            // The other node closes the connection. Its next request would be refused.
            return Ok(response);
        }
        // A node that looks for its cluster asks only for the status, and connects again when it has joined.
        if (other.has_cluster() || connection.entrance.gate.is_none()) && other.is_admitted() {
            connection.set_caller(Caller::Node(other.node()));
        }
        let _ = connection.other_node.set(other);
        Ok(response)
    }

    fn node_request(&self, call: Call) -> Answer {
        let Call { header, body, out, connection, .. } = call;
        let (text, data) = match split_request(body) {
            Ok(parts) => parts,
            Err(error) => return refuse(format!("a malformed request of a node: {error}")),
        };
        let correlation = header.correlation_id;
        if connection.other_node.get().is_none() {
            return match self.introduce(&connection, &text) {
                Ok(response) => Answer::Now(reply(out, correlation, &response)),
                Err(error) => refuse(error.to_string()),
            };
        }
        Answer::Later(Box::pin(async move {
            match connection.other_node.get() {
                Some(other) => reply(out, correlation, &other.answer(&text, data).await),
                None => Outcome::Close("the node has not introduced itself".to_owned()),
            }
        }))
    }
}

fn reply(mut out: BytesMut, correlation: i32, text: &[u8]) -> Outcome {
    encode_response(&mut out, correlation, text);
    Outcome::Reply(out.into())
}

impl Service for NodeApi {
    fn call(&self, call: Call) -> Answer {
        if call.header.key == ApiKey::Node {
            return self.node_request(call);
        }
        match (call.caller.node(), self.kafka.get()) {
            (None, _) if call.connection.other_node.get().is_some() => {
                refuse("a node that does not belong to the cluster may only ask for the status".to_owned())
            }
            (None, _) => {
                refuse("the first request of a node must be an introduction; clients use another port".to_owned())
            }
            (Some(_), None) => refuse("this node is still starting".to_owned()),
            (Some(_), Some(kafka)) => kafka.call_from_node(call),
        }
    }

    fn answered(&self, key: ApiKey, time: Duration) {
        if let Some(kafka) = self.kafka.get() {
            kafka.answered(key, time);
        }
    }

    fn sent(&self, bytes: u64) {
        if let Some(kafka) = self.kafka.get() {
            kafka.sent(bytes);
        }
    }
}
