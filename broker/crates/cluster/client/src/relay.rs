//! The node's side of `POST /v1/kafka`: checks the request of a client, and passes it to a broker as that client's.
//!
//! Invariants:
//! - A request is decoded before it is passed on, so a broker never has to close a connection between nodes for it.
//! - The broker learns the client's identity and its client id, which its ACLs and quotas need.

use crate::node::NodeTransport;
use crate::{Client, ClientError, Destination, Transport, TransportError};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::future::BoxFuture;
use millrace_access::Identity;
use millrace_model::{Message, NodeId, message, own_words};
use millrace_peer::{AnyRequest, PeerError};
use millrace_protocol::header::{SIZE_LEN, end_response};
use millrace_protocol::messages::{FetchRequest, ProduceRequest};
use millrace_protocol::{
    ApiKey, DecodeError, EncodeError, Request, RequestHeader, Versions, decode, decode_response, messages,
};
use serde_json::Value;
use std::time::Duration;
use thiserror::Error;

/// The time in which a broker must answer.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);
/// The longest time that a fetch may wait for records.
const LONGEST_WAIT_MS: i32 = 30_000;
/// The field beside the identity in the client id of a relayed request between nodes.
const CLIENT_ID: &str = "relayed_client_id";

macro_rules! relayed {
    ($($key:ident: $request:ident),* $(,)?) => {
        /// The requests that are passed on. Logins, delegation tokens and the requests of nodes are not among them.
        pub const RELAYED: &[ApiKey] = &[ApiKey::Produce, ApiKey::Fetch, $(ApiKey::$key),*];

        fn decode_other(key: ApiKey, body: Bytes, version: i16) -> Result<(), DecodeError> {
            match key {
                $(ApiKey::$key => decode::<messages::$request>(body, version).map(drop),)*
                _ => Err(DecodeError::Version { key: key.code(), version }),
            }
        }
    };
}

relayed! {
    ListOffsets: ListOffsetsRequest,
    Metadata: MetadataRequest,
    OffsetCommit: OffsetCommitRequest,
    OffsetFetch: OffsetFetchRequest,
    FindCoordinator: FindCoordinatorRequest,
    DescribeGroups: DescribeGroupsRequest,
    ListGroups: ListGroupsRequest,
    ApiVersions: ApiVersionsRequest,
    CreateTopics: CreateTopicsRequest,
    DeleteTopics: DeleteTopicsRequest,
    DeleteRecords: DeleteRecordsRequest,
    InitProducerId: InitProducerIdRequest,
    DescribeAcls: DescribeAclsRequest,
    DescribeConfigs: DescribeConfigsRequest,
    DescribeLogDirs: DescribeLogDirsRequest,
    CreatePartitions: CreatePartitionsRequest,
    DeleteGroups: DeleteGroupsRequest,
    IncrementalAlterConfigs: IncrementalAlterConfigsRequest,
    ListPartitionReassignments: ListPartitionReassignmentsRequest,
    DescribeUserScramCredentials: DescribeUserScramCredentialsRequest,
    DescribeQuorum: DescribeQuorumRequest,
    DescribeCluster: DescribeClusterRequest,
    UnregisterBroker: UnregisterBrokerRequest,
    ConsumerGroupDescribe: ConsumerGroupDescribeRequest,
    ShareGroupHeartbeat: ShareGroupHeartbeatRequest,
    ShareGroupDescribe: ShareGroupDescribeRequest,
    ShareFetch: ShareFetchRequest,
    ShareAcknowledge: ShareAcknowledgeRequest,
    AddRaftVoter: AddRaftVoterRequest,
    RemoveRaftVoter: RemoveRaftVoterRequest,
    StreamsGroupDescribe: StreamsGroupDescribeRequest,
    DescribeShareGroupOffsets: DescribeShareGroupOffsetsRequest,
}

/// The reason why a node has no response for a client.
#[own_words]
#[derive(Debug, Error)]
pub enum RelayError {
    /// The request is malformed, or is not passed on.
    #[error("{0}")]
    Invalid(Message),
    /// The request names a node that is no broker.
    #[error("the cluster has no broker {0}")]
    UnknownBroker(NodeId),
    /// No broker has got the request.
    #[error("{0}")]
    Unsent(Message),
    /// The broker may have got it.
    #[error("broker {broker} did not answer ({reason}); the request may have taken effect")]
    NoResponse {
        /// The broker.
        broker: NodeId,
        /// The reason.
        reason: Message,
    },
}

/// A request of a client that may be passed on.
struct Relayed {
    header: RequestHeader,
    body: Bytes,
    /// The client id between nodes.
    forwarding_id: String,
}

impl Relayed {
    fn new(mut body: Bytes, client: &Identity) -> Result<Self, String> {
        let header = RequestHeader::split_from(&mut body)
            .map_err(|error| format!("the body is no Kafka request without its size field: {error}"))?;
        let RequestHeader { key, version, .. } = header;
        if !RELAYED.contains(&key) {
            return Err(format!("{key} is not passed on; GET /v1/kafka lists the requests that are"));
        }
        if let Some(reason) = objection(key, body.clone(), version).map_err(|error| format!("{key}: {error}"))? {
            return Err(format!("{key}: {reason}"));
        }
        let forwarding_id = forwarding_id(client, header.client_id().unwrap_or_default());
        let forwarding_id = forwarding_id.ok_or("the client id, the principal and its groups are too long together")?;
        Ok(Self { header, body, forwarding_id })
    }
}

/// Decodes a request. Returns the reason if it must not be passed on.
fn objection(key: ApiKey, body: Bytes, version: i16) -> Result<Option<&'static str>, DecodeError> {
    Ok(match key {
        ApiKey::Produce => {
            let request: ProduceRequest = decode(body, version)?;
            (request.acks == 0).then_some("a request with acks 0 has no response; use 1 or -1")
        }
        ApiKey::Fetch => match decode::<FetchRequest>(body, version)? {
            request if request.replica_id.0 >= 0 || request.replica_state.replica_id.0 >= 0 => {
                Some("only consumers can fetch here; use the replica id -1")
            }
            request => (request.max_wait_ms > LONGEST_WAIT_MS).then_some("max_wait_ms can be 30000 at most"),
        },
        _ => decode_other(key, body, version).map(|()| None)?,
    })
}

/// Adds a field to the JSON of the identity. A node that does not know the field still applies the client's ACLs.
fn forwarding_id(client: &Identity, client_id: &str) -> Option<String> {
    let id = format!("{},\"{CLIENT_ID}\":{}}}", client.forwarding_id()?.strip_suffix('}')?, Value::from(client_id));
    i16::try_from(id.len()).is_ok().then_some(id)
}

/// Returns the client's own client id, if this is the client id of a request that another node has relayed.
pub fn relayed_client_id(forwarding_id: &[u8]) -> Option<String> {
    let json = forwarding_id.get(forwarding_id.iter().position(|byte| *byte == b'{')?..)?;
    Some(serde_json::from_slice::<Value>(json).ok()?.get(CLIENT_ID)?.as_str()?.to_owned())
}

impl AnyRequest for Relayed {
    fn key(&self) -> i16 {
        self.header.key.code()
    }

    fn versions(&self) -> Option<Versions> {
        Some(Versions { min: self.header.version, max: self.header.version })
    }

    fn frame(&self, version: i16, correlation: i32, _: &str) -> Result<BytesMut, EncodeError> {
        let mut out = BytesMut::with_capacity(16 + self.forwarding_id.len() + self.body.len());
        out.put_i32(0);
        out.put_i16(self.key());
        out.put_i16(version);
        out.put_i32(correlation);
        out.put_i16(i16::try_from(self.forwarding_id.len()).unwrap_or(i16::MAX));
        out.put_slice(self.forwarding_id.as_bytes());
        if self.header.key.is_flexible(version) {
            out.put_u8(0);
        }
        out.put_slice(&self.body);
        end_response(&mut out, 0, 0);
        Ok(out)
    }
}

impl Client {
    /// Passes the request of the caller of [`Client::acting_for`] to a broker, or to any. Returns the response in two
    /// parts: the correlation id and the rest. Neither the request nor the response has a size field.
    pub fn relay(&self, to: Option<NodeId>, frame: Bytes) -> BoxFuture<'_, Result<[Bytes; 2], RelayError>> {
        Box::pin(async move {
            let not_for_client = || RelayError::Unsent("only a node that acts for a client passes requests on".into());
            let Transport::Node(node) = &self.0 else { return Err(not_for_client()) };
            let request = Relayed::new(frame.clone(), node.caller.client().ok_or_else(not_for_client)?)
                .map_err(|reason| RelayError::Invalid(Message::own(reason)))?;
            let mut outcome = Err(RelayError::Unsent("no broker of the cluster is running".into()));
            for broker in node.candidates(to)? {
                outcome = node.relay(broker, &request, frame.clone()).await;
                if !matches!(outcome, Err(RelayError::Unsent(_))) {
                    break;
                }
            }
            let (correlation, mut response) = (request.header.correlation_id.to_be_bytes(), outcome?);
            Ok([Bytes::copy_from_slice(&correlation), response.split_off(correlation.len().min(response.len()))])
        })
    }

    /// Like [`Self::ask`], but the broker treats the request as one that the caller has sent with this client id.
    pub async fn ask_relayed<R: Request + Sync>(
        &self,
        to: Destination,
        client_id: &str,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let Destination::Broker(node) = to else { return Err(ClientError::NoDestination("broker for the request")) };
        let failed = |source: TransportError| ClientError::NoResponse { broker: format!("broker {node}"), source };
        let version = AnyRequest::versions(request).map_or(0, |versions| versions.max);
        let mut frame = request.frame(version, 0, client_id).map_err(|error| failed(PeerError::from(error).into()))?;
        frame.advance(SIZE_LEN);
        let relayed = self.relay(Some(node), frame.freeze()).await;
        let [correlation, rest] = relayed.map_err(|error| failed(TransportError::NotRelayed(error.to_string())))?;
        let response = Bytes::from([&correlation[..], &rest[..]].concat());
        decode_response::<R>(response, version, 0).map_err(|error| failed(error.into()))
    }
}

impl NodeTransport {
    /// Returns the brokers to try. Any broker is this one, unless the node is only a controller.
    fn candidates(&self, to: Option<NodeId>) -> Result<Vec<NodeId>, RelayError> {
        let image = self.local.image();
        match to.unwrap_or_else(|| self.local.node_id()) {
            id if image.broker(id).is_some() => Ok(vec![id]),
            id if to.is_some() => Err(RelayError::UnknownBroker(id)),
            _ => Ok(image.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id()).collect()),
        }
    }

    async fn relay(&self, broker: NodeId, request: &Relayed, frame: Bytes) -> Result<Bytes, RelayError> {
        let no_response = |reason| RelayError::NoResponse { broker, reason };
        if broker == self.local.node_id() {
            let answer = tokio::time::timeout(LIMIT, self.local.answer_relayed(&self.caller, frame)).await;
            let answer = answer.map_err(|_| no_response(message!("no response within {LIMIT:?}")))?;
            return answer.map_err(|error| no_response(Message::of(&error)));
        }
        let no_address = || RelayError::Unsent(message!("broker {broker} has no address for other nodes"));
        let address = self.local.address_of(broker).ok_or_else(no_address)?;
        match self.peers.exchange((broker, &address), request, LIMIT).await {
            Ok(response) => Ok(response.frame),
            Err(PeerError::Version { .. }) => {
                let RequestHeader { key, version, .. } = &request.header;
                Err(RelayError::Invalid(message!("broker {broker} does not serve version {version} of {key}")))
            }
            Err(error) if error.is_unsent() => Err(RelayError::Unsent(message!("broker {broker}: {error}"))),
            Err(error) => Err(no_response(Message::of(&error))),
        }
    }
}
