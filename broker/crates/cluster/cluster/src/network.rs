//! Raft's network, and the client for all requests between nodes.

use super::links::Links;
use super::machine::Published;
use super::messages::{NodeRequest, RequestError, SnapshotPart};
use super::pace::{Pace, backed_off, vote_timeout};
use super::types::{Member, Types, Vote, node_id};
use millrace_model::{NodeId, own_words};
use millrace_peer::{PeerError, Peers, SharedConnection};
use openraft::error::{
    Fatal, InstallSnapshotError, PayloadTooLarge, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse, SnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::storage::Snapshot;
use openraft::{OptionalSend, RaftNetwork, RaftNetworkFactory};
use serde::de::DeserializeOwned;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::time::Instant;

/// An AppendEntries request above this size is split if it has more than one entry.
const LARGEST_APPEND: usize = 4 << 20;
/// The size of the parts of a snapshot.
const SNAPSHOT_PART: usize = 1 << 20;
/// The least time after which Raft tries an unreachable node again.
const BACKOFF: Duration = Duration::from_millis(100);
/// The same for a node that is not registered and has not answered for this long.
const REMOVED_BACKOFF: Duration = Duration::from_secs(10);

type Failure<E = RaftError<u64>> = RPCError<u64, Member, E>;

/// Why another node did not answer.
#[own_words]
#[derive(Debug, Error)]
pub enum CallError {
    /// The connection failed.
    #[error(transparent)]
    Peer(#[from] PeerError),
    /// The node refused the request.
    #[error("node {node}: {error}")]
    Refused {
        /// The node.
        node: NodeId,
        /// Its response.
        error: RequestError,
    },
    /// The response is not JSON of the expected type.
    #[error("the response of {address} is malformed: {reason}")]
    Malformed {
        /// The address of the node.
        address: String,
        /// The error of the decoder.
        reason: String,
    },
}

impl CallError {
    /// Returns true if the request certainly had no effect.
    pub(super) const fn had_no_effect(&self) -> bool {
        match self {
            Self::Peer(error) => error.is_unsent(),
            Self::Refused { .. } => true,
            Self::Malformed { .. } => false,
        }
    }
}

/// Why another node has not sent a report or a component.
#[own_words]
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum AskError {
    #[error("it has no address for other nodes")]
    NoAddress,
    #[error("it is still starting, or its node file has no [bucket] table")]
    NoBucket,
    #[error("node {0} has no address for other nodes")]
    NoAddressOf(NodeId),
    #[error("node {node} sent {sent} of {size} bytes from {offset} on")]
    WrongPart { node: NodeId, sent: usize, size: usize, offset: usize },
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Call(#[from] CallError),
}

/// Sends requests to other nodes.
#[derive(Clone, Debug)]
pub(super) struct NodeClient {
    pub(super) peers: Peers,
    pub(super) published: Arc<Published>,
    pub(super) links: Arc<Links>,
    pub(super) pace: Arc<Pace>,
}

impl NodeClient {
    /// Returns the address for requests to a member.
    pub(super) fn address(&self, node: NodeId, member: Option<&Member>) -> Option<String> {
        self.links.address(node, self.stored_address(node, member))
    }

    /// Returns the address of a member's last registration, or that with which it became a member.
    pub(super) fn stored_address(&self, node: NodeId, member: Option<&Member>) -> Option<String> {
        let image = self.published.current.load();
        let registered = image.broker(node).and_then(|broker| broker.registration.node_address.clone());
        registered.or_else(|| member.map(|member| member.addr.clone())).filter(|address| !address.is_empty())
    }

    /// Sends a request, and returns the response.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        (node, address): (NodeId, &str),
        request: &NodeRequest,
        limit: Duration,
    ) -> Result<T, CallError> {
        self.send((node, address), (&request.encode(), &[]), limit).await
    }

    async fn send<T: DeserializeOwned>(
        &self,
        (node, address): (NodeId, &str),
        request: (&[u8], &[u8]),
        limit: Duration,
    ) -> Result<T, CallError> {
        let text = self.peers.ask_node(address, Some(node), request, limit).await?;
        decode(node, address, &text)
    }
}

/// Sends a request over a connection of the caller to this address, and returns the response.
pub(super) async fn ask_over<T: DeserializeOwned>(
    connection: &SharedConnection,
    address: &str,
    request: &NodeRequest,
    limit: Duration,
) -> Result<T, CallError> {
    decode(connection.node(), address, &connection.ask_node(&request.encode(), &[], limit).await?)
}

/// Decodes the response of a node.
pub(super) fn decode<T: DeserializeOwned>(node: NodeId, address: &str, text: &[u8]) -> Result<T, CallError> {
    let response: Result<T, RequestError> = serde_json::from_slice(text).map_err(|error| malformed(address, &error))?;
    response.map_err(|error| CallError::Refused { node, error })
}

fn malformed(address: &str, error: &serde_json::Error) -> CallError {
    tracing::error!(address, %error, "a response of another node is malformed");
    CallError::Malformed { address: address.to_owned(), reason: error.to_string() }
}

/// Creates the connections of Raft to the other members. `None` for a node without other members.
#[derive(Clone, Debug)]
pub(super) struct Network(pub(super) Option<NodeClient>);

/// The connection of Raft to one member.
#[derive(Debug)]
pub(super) struct Connection {
    client: Option<NodeClient>,
    target: u64,
    member: Member,
    /// When the member last answered an AppendEntries request, or this was created.
    answered: Instant,
    /// The AppendEntries requests that have timed out since then. A starved node may need longer for large ones.
    timeouts: u32,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, member: &Member) -> Connection {
        Connection { client: self.0.clone(), target, member: member.clone(), answered: Instant::now(), timeouts: 0 }
    }
}

impl Connection {
    /// Returns the client, the node id and the current address of the member.
    fn target(&self) -> Result<(&NodeClient, NodeId, String), Unreachable> {
        let found = self.client.as_ref().zip(node_id(self.target)).and_then(|(client, node)| {
            let address = client.address(node, Some(&self.member))?;
            Some((client, node, address))
        });
        found.ok_or_else(|| {
            let reason = format!("node {} has no address for other nodes", self.target);
            Unreachable::new(&io::Error::other(reason))
        })
    }

    async fn send<T: DeserializeOwned>(&self, text: &[u8], data: &[u8], limit: Duration) -> Result<T, Unreachable> {
        let (client, node, address) = self.target()?;
        let sent = client.send((node, &address), (text, data), limit).await;
        sent.map_err(|error| {
            tracing::debug!(node = self.target, %error, "a request of the metadata log failed");
            Unreachable::new(&error)
        })
    }
}

/// Returns false if no cluster can have held so many elections since `known`. Otherwise one faulty node could bring the term to its end, and
/// there would be no elections any more.
pub(super) fn has_plausible_term(vote: &Vote, known: &Vote) -> bool {
    vote.leader_id().get_term() <= known.leader_id().get_term().saturating_add(1 << 20)
}

impl RaftNetwork<Types> for Connection {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, Failure> {
        let (entries, vote) = (rpc.entries.len(), rpc.vote);
        let text = NodeRequest::Append(rpc).encode();
        if text.len() > LARGEST_APPEND && entries > 1 {
            return Err(PayloadTooLarge::new_entries_hint((entries / 2) as u64).into());
        }
        let limit = backed_off(self.target()?.0.pace.request(), self.timeouts);
        let sent = Instant::now();
        let response = self.send(&text, &[], limit).await;
        self.timeouts = self.timeouts.saturating_add(u32::from(sent.elapsed() >= limit));
        let response = response?;
        self.answered = Instant::now();
        self.timeouts = 0;
        Ok(check_appended(response, &vote)?)
    }

    async fn install_snapshot(
        &mut self,
        _rpc: InstallSnapshotRequest<Types>,
        _option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, Failure<RaftError<u64, InstallSnapshotError>>> {
        let error = io::Error::other("snapshots are sent with full_snapshot");
        Err(Unreachable::new(&error).into())
    }

    async fn vote(&mut self, rpc: VoteRequest<u64>, _option: RPCOption) -> Result<VoteResponse<u64>, Failure> {
        let sent = rpc.vote;
        let text = NodeRequest::Vote(rpc).encode();
        let limit = vote_timeout(&self.target()?.0.pace.options);
        // The pool would add the round trips to the limit.
        let response = tokio::time::timeout(limit, self.send(&text, &[], limit)).await;
        let response: VoteResponse<u64> = response.map_err(|error| Unreachable::new(&error))??;
        check_term(response.vote, &sent)?;
        Ok(response)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<Types>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<Types, Fatal<u64>>> {
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot, option.hard_ttl()) => sent,
        }
    }

    fn backoff(&self) -> Backoff {
        let broker = self.client.clone().zip(node_id(self.target)).filter(|_| !self.member.only_controller);
        let answered = self.answered;
        let usual = self.client.as_ref().map_or(BACKOFF, |client| BACKOFF.max(client.pace.options.retry_backoff));
        Backoff::new(std::iter::repeat_with(move || {
            let is_removed =
                broker.as_ref().is_some_and(|(client, id)| client.published.current.load().broker(*id).is_none());
            if is_removed && answered.elapsed() >= REMOVED_BACKOFF { REMOVED_BACKOFF } else { usual }
        }))
    }
}

impl Connection {
    /// Sends a snapshot in parts. The other node installs it before it answers the last one.
    #[expect(clippy::result_large_err, reason = "openraft defines the error")]
    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot<Types>,
        limit: Duration,
    ) -> Result<SnapshotResponse<u64>, StreamingError<Types, Fatal<u64>>> {
        let bytes = snapshot.snapshot.into_inner();
        let parts = bytes.len().div_ceil(SNAPSHOT_PART).max(1);
        let mut highest = vote;
        for part in 0..parts {
            let offset = part * SNAPSHOT_PART;
            let data = bytes.get(offset..bytes.len().min(offset + SNAPSHOT_PART)).unwrap_or_default();
            let (meta, done) = (snapshot.meta.clone(), part + 1 == parts);
            let request = NodeRequest::Snapshot(SnapshotPart { vote, meta, offset: offset as u64, done });
            let text = request.encode();
            highest = check_term(self.send(&text, data, limit).await?, &vote)?;
            if highest > vote {
                break;
            }
        }
        tracing::info!(node = self.target, bytes = bytes.len(), "a snapshot of the metadata was sent");
        Ok(SnapshotResponse::new(highest))
    }
}

/// Checks what openraft does not check in a response to an AppendEntries request with the vote `sent`.
fn check_appended(
    response: AppendEntriesResponse<u64>,
    sent: &Vote,
) -> Result<AppendEntriesResponse<u64>, Unreachable> {
    match response {
        // No node of this version sends it.
        AppendEntriesResponse::PartialSuccess(_) => Err(implausible("a partial success")),
        AppendEntriesResponse::HigherVote(vote) if vote <= *sent => Err(implausible("a vote that is not higher")),
        AppendEntriesResponse::HigherVote(vote) => check_term(vote, sent).map(AppendEntriesResponse::HigherVote),
        response => Ok(response),
    }
}

/// Returns the vote of a response to a request with the vote `sent`, if its term is plausible.
fn check_term(vote: Vote, sent: &Vote) -> Result<Vote, Unreachable> {
    if has_plausible_term(&vote, sent) { Ok(vote) } else { Err(implausible("a term that is too large")) }
}

fn implausible(what: &str) -> Unreachable {
    Unreachable::new(&io::Error::other(format!("the response contains {what}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_cannot_raise_the_term_to_its_overflow() {
        let sent = Vote::new_committed(3, 1);
        let is_accepted = |response| check_appended(response, &sent).is_ok();
        assert!(is_accepted(AppendEntriesResponse::Success));
        assert!(is_accepted(AppendEntriesResponse::Conflict));
        assert!(is_accepted(AppendEntriesResponse::HigherVote(Vote::new(4, 2))));
        assert!(!is_accepted(AppendEntriesResponse::HigherVote(Vote::new(1 << 40, 2))));
        assert!(!is_accepted(AppendEntriesResponse::HigherVote(Vote::new(2, 2))));
        assert!(!is_accepted(AppendEntriesResponse::PartialSuccess(None)));
        assert!(check_term(Vote::new(u64::MAX - 1, 2), &sent).is_err());
    }
}
