//! Answers the requests of other nodes.
//!
//! openraft trusts the requests that it gets, and ends its task if they contradict each other. Therefore their form is checked here.

use super::frame;
use super::image_json::decode_image;
use super::late::Late;
use super::messages::{NodeRequest, NodeStatus, RELEASE, RequestError, SnapshotPart, encode};
use super::network::has_plausible_term;
use super::node_plugins::{self, NodePlugins};
use super::quorum::Quorum;
use super::reports::ChannelReporter;
use super::types::{SnapshotMeta, Types, Vote};
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_model::{NodeId, lock};
use millrace_peer::{Introduction, Welcome};
use openraft::RaftLogId;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest, VoteResponse};
use openraft::storage::Snapshot;
use std::io::Cursor;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

/// The first request of a connection is malformed.
#[derive(Debug, thiserror::Error)]
#[error("the first request between nodes must be an introduction: {0}")]
pub struct NoIntroduction(#[from] serde_json::Error);

/// Answers the requests of other nodes. It exists before this node belongs to a cluster. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("NodeRequests")]
pub struct NodeRequests {
    inner: Arc<RequestState>,
}

#[derive(Debug)]
struct RequestState {
    node: NodeId,
    stage: Mutex<Stage>,
    /// The snapshot that is arriving.
    snapshot: Mutex<Option<PartialSnapshot>>,
    services: NodeServices,
    /// See [`NodeSecurity::admits_only_members`](crate::NodeSecurity::admits_only_members).
    admits_only_members: AtomicBool,
}

/// The parts of this node that other nodes use. They start after the node has joined its cluster.
#[derive(Clone, Debug, Default)]
pub struct NodeServices {
    /// The plugins.
    pub plugins: Late<Weak<dyn NodePlugins>>,
    /// Answers on [`Channel::Figures`](crate::Channel::Figures).
    pub figures: Late<ChannelReporter>,
    /// Answers on [`Channel::RestorePoints`](crate::Channel::RestorePoints).
    pub restore_points: Late<ChannelReporter>,
    /// Answers on [`Channel::Copies`](crate::Channel::Copies).
    pub copies: Late<ChannelReporter>,
}

/// What this node can answer.
#[derive(Clone, Debug)]
enum Stage {
    /// The node has not looked for its cluster yet.
    Starting,
    /// The node looks for its cluster.
    Joining(Box<NodeStatus>),
    /// The node belongs to a cluster.
    Member(Arc<Quorum>),
}

#[derive(Debug)]
struct PartialSnapshot {
    meta: SnapshotMeta,
    bytes: Vec<u8>,
}

/// The other node of a connection. When it is dropped, the connection is closed.
#[derive(Debug)]
pub struct NodeConnection {
    introduction: Introduction,
    requests: NodeRequests,
}

impl NodeConnection {
    /// Returns the other node.
    pub fn node(&self) -> NodeId {
        self.introduction.node
    }

    /// Returns false if the other node has introduced itself without a cluster, as one does that looks for its cluster.
    pub const fn has_cluster(&self) -> bool {
        self.introduction.cluster.is_some()
    }

    /// Returns false if this node admits only the members of its cluster, and the other node is none.
    pub fn is_admitted(&self) -> bool {
        self.requests.admits(self.node())
    }

    /// Returns the clusters of this node and the other one, if they differ. The connection must then be closed.
    pub fn other_cluster(&self) -> Option<(String, String)> {
        let ours = self.requests.introduction();
        let (ours, theirs) = ours.other_cluster(&self.introduction)?;
        Some((ours.to_owned(), theirs.to_owned()))
    }

    /// Answers a request. `text` is the request and `data` what belongs to it.
    pub fn answer<'a>(&'a self, text: &'a [u8], data: Bytes) -> BoxFuture<'a, Vec<u8>> {
        Box::pin(async move {
            match serde_json::from_slice(text) {
                Ok(request) => self.requests.answer(&self.introduction, request, data).await,
                Err(error) => encode::<()>(Err(RequestError::invalid(error))),
            }
        })
    }
}

impl Drop for NodeConnection {
    fn drop(&mut self) {
        // The process of the other node may have ended. The controller finds out.
        if let Stage::Member(quorum) = &*lock(&self.requests.inner.stage) {
            quorum.sessions.suspect(self.node());
        }
    }
}

impl NodeRequests {
    /// Returns the requests of this node.
    pub fn new(node: NodeId, services: NodeServices) -> Self {
        let stage = Mutex::new(Stage::Starting);
        let admits_only_members = AtomicBool::new(false);
        Self {
            inner: Arc::new(RequestState { node, stage, snapshot: Mutex::default(), services, admits_only_members }),
        }
    }

    /// Lets nodes that are no members ask only for the status. The caller does this before it serves the port.
    pub fn admit_only_members(&self) {
        self.inner.admits_only_members.store(true, Ordering::Relaxed);
    }

    /// Returns true if a node may send other requests than that for the status.
    fn admits(&self, node: NodeId) -> bool {
        if !self.inner.admits_only_members.load(Ordering::Relaxed) {
            return true;
        }
        let Stage::Member(quorum) = lock(&self.inner.stage).clone() else { return false };
        node != self.inner.node && u64::try_from(node.get()).is_ok_and(|id| quorum.members().contains_key(&id))
    }

    /// Reads the first request of a connection. Returns the other node and the response.
    ///
    /// # Errors
    /// Fails if it is not an introduction.
    pub fn introduce(&self, text: &[u8]) -> Result<(NodeConnection, Vec<u8>), NoIntroduction> {
        let introduction: Introduction = serde_json::from_slice(text)?;
        let response = serde_json::to_vec(&Welcome::new(self.introduction())).unwrap_or_default();
        Ok((NodeConnection { introduction, requests: self.clone() }, response))
    }

    pub(super) fn join(&self, status: NodeStatus) {
        *lock(&self.inner.stage) = Stage::Joining(Box::new(status));
    }

    pub(super) fn serve(&self, quorum: Arc<Quorum>) {
        *lock(&self.inner.stage) = Stage::Member(quorum);
    }

    fn plugins(&self) -> Option<Arc<dyn NodePlugins>> {
        self.inner.services.plugins.upgrade()
    }

    /// Ends the answers, so that the cluster can be dropped.
    pub(super) fn stop(&self) {
        *lock(&self.inner.stage) = Stage::Starting;
    }

    fn introduction(&self) -> Introduction {
        let cluster = match &*lock(&self.inner.stage) {
            Stage::Member(quorum) => Some(quorum.cluster.clone()),
            Stage::Starting | Stage::Joining(_) => None,
        };
        Introduction { node: self.inner.node, cluster }
    }

    async fn answer(&self, from: &Introduction, request: NodeRequest, data: Bytes) -> Vec<u8> {
        let stage = lock(&self.inner.stage).clone();
        let quorum = match (stage, &request) {
            (Stage::Joining(status), NodeRequest::Status) => return encode(Ok(*status)),
            (Stage::Member(quorum), NodeRequest::Status) => return encode(Ok(quorum.status())),
            (Stage::Starting | Stage::Joining(_), _) => return encode::<()>(Err(RequestError::NotJoined)),
            (Stage::Member(quorum), _) => quorum,
        };
        if from.cluster.as_ref() != Some(&quorum.cluster) {
            return encode::<()>(Err(RequestError::invalid(
                "the connection was opened before the node belonged to the cluster",
            )));
        }
        if !self.admits(from.node) {
            return encode::<()>(Err(RequestError::invalid(crate::JoinError::Unproven { node: self.inner.node })));
        }
        // The response to a heartbeat makes the node log why it is refused.
        if quorum.is_lost(from.node) && !matches!(request, NodeRequest::Heartbeat(_)) {
            return encode::<()>(Err(RequestError::invalid("the cluster was recovered without this node")));
        }
        let report = |error: &RequestError| {
            if matches!(error, RequestError::Invalid { .. }) {
                quorum.report_fault(from.node, error);
            }
        };
        match request {
            NodeRequest::Status => encode(Ok(quorum.status())),
            NodeRequest::Append(request) => encode(quorum.append(from.node, request).await.inspect_err(report)),
            NodeRequest::Vote(request) => encode(quorum.vote(from.node, request).await.inspect_err(report)),
            NodeRequest::Snapshot(part) => {
                encode(self.install(&quorum, from.node, part, &data).await.inspect_err(report))
            }
            NodeRequest::PreVote(candidate) => encode(Ok(quorum.consent(from.node, &candidate))),
            NodeRequest::Propose(commands) => encode(Ok(quorum.take_proposals(commands).await)),
            NodeRequest::Heartbeat(heartbeat) => encode(Ok(quorum.take_heartbeat(from.node, heartbeat))),
            NodeRequest::Probe => encode(Ok(quorum.answer_probe(from.node))),
            NodeRequest::ChangeVoter(change) => encode(Ok(quorum.change_voter(&change).await)),
            NodeRequest::Plugins(request) => match self.plugins() {
                Some(plugins) => node_plugins::answer(&*plugins, request).await,
                None => encode::<()>(Err(RequestError::NotJoined)),
            },
            NodeRequest::Report(request) => answer_on_channel(&self.inner.services.figures, request).await,
            NodeRequest::Copy(request) => answer_on_channel(&self.inner.services.copies, request).await,
            NodeRequest::RestorePoint(request) => answer_on_channel(&self.inner.services.restore_points, request).await,
            NodeRequest::Problems => encode(Ok(quorum.group.problems.list(quorum.clock.now()))),
            NodeRequest::PluginUsage => encode(self.plugins().map(|it| it.usage()).ok_or(RequestError::NotJoined)),
        }
    }

    /// Takes a part of a snapshot, and installs the snapshot after the last one.
    async fn install(
        &self,
        quorum: &Quorum,
        from: NodeId,
        part: SnapshotPart,
        data: &[u8],
    ) -> Result<Vote, RequestError> {
        check_leader(from, &part.vote)?;
        let ours = quorum.check_term(&part.vote)?;
        if ours > part.vote {
            return Ok(ours);
        }
        if let Some(higher) = quorum.forgotten_vote(&part.vote)? {
            return Ok(higher);
        }
        quorum.contact.hear();
        let Some(whole) = self.assemble(&part, data)? else { return Ok(part.vote) };
        // Raft ends if a snapshot cannot be decoded.
        decode_image(&whole).map_err(|error| RequestError::invalid(format!("the snapshot: {error}")))?;
        let snapshot = Snapshot { meta: part.meta, snapshot: Box::new(Cursor::new(whole)) };
        let installed = quorum.group.raft.install_full_snapshot(part.vote, snapshot).await.map_err(stopped)?;
        quorum.contact.accept();
        Ok(installed.vote)
    }

    /// Appends the data to the snapshot that is arriving. Returns the whole snapshot after the last part.
    fn assemble(&self, part: &SnapshotPart, data: &[u8]) -> Result<Option<Vec<u8>>, RequestError> {
        let mut arriving = lock(&self.inner.snapshot);
        if part.offset == 0 {
            *arriving = Some(PartialSnapshot { meta: part.meta.clone(), bytes: Vec::new() });
        }
        let continued = arriving.as_mut().filter(|it| it.meta == part.meta && it.bytes.len() as u64 == part.offset);
        let Some(snapshot) = continued else {
            return Err(RequestError::invalid(format!("no snapshot continues at offset {}", part.offset)));
        };
        if snapshot.bytes.len() + data.len() > frame::MAX_PAYLOAD {
            *arriving = None;
            return Err(RequestError::invalid(format!("the snapshot is larger than {} bytes", frame::MAX_PAYLOAD)));
        }
        snapshot.bytes.extend_from_slice(data);
        Ok(if part.done { arriving.take().map(|snapshot| snapshot.bytes) } else { None })
    }
}

async fn answer_on_channel(reporter: &Late<ChannelReporter>, request: serde_json::Value) -> Vec<u8> {
    match reporter.get() {
        Some(reporter) => reporter.answer(request).await,
        None => encode::<()>(Err(RequestError::NotJoined)),
    }
}

fn stopped(error: impl ToString) -> RequestError {
    RequestError::Stopped { reason: error.to_string() }
}

impl Quorum {
    fn status(&self) -> NodeStatus {
        NodeStatus {
            release: Some(RELEASE.to_owned()),
            node: self.me,
            directory: self.member.directory.unwrap_or_default(),
            seeds: self.seeds.clone(),
            cluster: Some(self.cluster.clone()),
            former_cluster: None,
            only_controller: self.member.only_controller,
            max_version: self.member.max_version,
            protection: self.security.protection,
            admits_only_members: self.security.admits_only_members,
            members: self.all_nodes(),
            standing: Some(self.standing()),
        }
    }

    async fn append(
        &self,
        from: NodeId,
        request: AppendEntriesRequest<Types>,
    ) -> Result<AppendEntriesResponse<u64>, RequestError> {
        check_append(from, &request)?;
        self.check_term(&request.vote)?;
        if let Some(higher) = self.forgotten_vote(&request.vote)? {
            return Ok(AppendEntriesResponse::HigherVote(higher));
        }
        let applied = self.group.raft.metrics().borrow().last_applied;
        let mut ids = request.entries.iter().map(|entry| entry.log_id).chain(request.leader_commit);
        if let Some(id) = ids.find(|id| applied.is_some_and(|applied| *id > applied && id.index <= applied.index)) {
            return Err(RequestError::invalid(format!("entry {id} would replace a committed one")));
        }
        let response = self.group.raft.append_entries(request).await.map_err(stopped)?;
        if !matches!(response, AppendEntriesResponse::HigherVote(_)) {
            self.contact.accept();
        }
        Ok(response)
    }

    /// Returns the vote of this node if the term of the other one is plausible.
    fn check_term(&self, vote: &Vote) -> Result<Vote, RequestError> {
        let ours = self.metrics.borrow().vote;
        match has_plausible_term(vote, &ours) {
            true => Ok(ours),
            false => Err(RequestError::invalid(format!("the term of the vote {vote} is too large"))),
        }
    }

    async fn vote(&self, from: NodeId, request: VoteRequest<u64>) -> Result<VoteResponse<u64>, RequestError> {
        if request.vote.is_committed() || !is_vote_for(from, &request.vote) {
            return Err(RequestError::invalid(format!("node {from} cannot ask for the vote {}", request.vote)));
        }
        let ours = self.check_term(&request.vote)?;
        let may_vote = self.may_elect_with(from) && matches!(self.forgotten_vote(&request.vote), Ok(None));
        // Raft compares only the entries that this node still has.
        if !may_vote || request.last_log_id < self.group.log.owed() {
            return Ok(VoteResponse::new(ours, self.group.log.last(), false));
        }
        let response = self.group.raft.vote(request).await.map_err(stopped)?;
        if response.vote_granted {
            self.contact.postpone();
        }
        Ok(response)
    }
}

fn is_vote_for(node: NodeId, vote: &Vote) -> bool {
    vote.leader_id().voted_for().and_then(super::types::node_id) == Some(node)
}

/// Checks that a request with a vote comes from the leader that the vote names.
fn check_leader(from: NodeId, vote: &Vote) -> Result<(), RequestError> {
    if vote.is_committed() && is_vote_for(from, vote) {
        return Ok(());
    }
    Err(RequestError::invalid(format!("node {from} is not the leader with the vote {vote}")))
}

pub(super) fn check_append(from: NodeId, request: &AppendEntriesRequest<Types>) -> Result<(), RequestError> {
    check_leader(from, &request.vote)?;
    let mut previous = request.prev_log_id;
    for entry in &request.entries {
        let id = *entry.get_log_id();
        let follows = match previous {
            Some(previous) => previous.index.checked_add(1) == Some(id.index) && id.leader_id >= previous.leader_id,
            None => id.index == 0,
        };
        if !follows || id.leader_id > *request.vote.leader_id() {
            return Err(RequestError::invalid(format!(
                "entry {id} cannot follow {previous:?} in a request with the vote {}",
                request.vote
            )));
        }
        previous = Some(id);
    }
    Ok(())
}
