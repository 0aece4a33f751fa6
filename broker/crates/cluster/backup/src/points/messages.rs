//! The requests with which the controller makes a restore point, and how it sends them.

use super::{Obstacle, Points};
use crate::packer::Basis;
use crate::{Damage, LastPoint};
use millrace_bucket::{PartitionPoint, Stream};
use millrace_cluster::Channel;
use millrace_model::{NodeId, Offset, ProducerId, TopicPartition, join_all};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The time for a request that needs at most one request to the bucket.
pub(super) const ANSWER_TIME: Duration = Duration::from_secs(5);

/// A request. The comment of a variant names its response, unless that is [`Response::Done`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", rename_all_fields = "kebab-case")]
pub(super) enum Request {
    /// Asks whether the node file has the bucket with this URL.
    Check { url: String },
    /// Asks whether the node is ready, once it has the metadata up to this index. [`Response::Progress`], or
    /// [`Response::PartlyReady`] if some partitions must be left out.
    Prepare {
        index: u64,
        basis: Basis,
        /// Always true. Without it, a node of metadata version 13 fails instead of leaving partitions out.
        can_skip: bool,
    },
    /// Pauses the commits of the node, and records its cut without the skipped partitions.
    Pause {
        round: u64,
        limit: Duration,
        #[serde(default)]
        skipped: BTreeSet<TopicPartition>,
    },
    /// Ends the pause. [`Response::Cut`]
    Resume { round: u64 },
    /// Packs the records of the cut. [`Response::Packed`]
    Upload { round: u64, basis: Basis },
    /// Tells the node what its status shows.
    Announce {
        last: Option<LastPoint>,
        obstacle: Option<String>,
        #[serde(default)]
        damaged: Vec<Damage>,
    },
    /// Asks the controller for a restore point now, because the sender shuts down or deletes topics.
    Finish,
    /// Asks for which partitions the node writes parts. [`Response::Uploads`]
    Uploads,
    /// Asks the controller for a sweep, because failed requests of the sender may have left objects.
    Sweep,
    /// Asks the controller to check objects that the sender could not read.
    Suspect { objects: Vec<Damage> },
    /// Asks a replica for stable records, because their part is damaged. [`Response::Records`]
    Records { at: TopicPartition, from: Offset, upto: Offset },
}

/// The partitions that a node has led during a pause. Their `stream` means nothing.
pub(super) type NodeCut = Vec<(TopicPartition, PartitionPoint)>;

/// A response.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Response {
    Done,
    /// The [`progress`](super::cut::progress) of the partitions that the node leads.
    Progress(u64),
    /// The progress of the partitions that are ready, and the others with the reasons.
    PartlyReady(u64, Vec<(TopicPartition, String)>),
    /// `None` if the pause had ended before.
    Cut(Option<NodeCut>),
    Packed(Stream),
    Uploads(BTreeSet<TopicPartition>),
    Records(ReplicaRecords),
}

/// The response, or the reason why the node cannot do what it was asked for.
pub(super) type Answer = Result<Response, String>;

impl Response {
    pub(super) fn done(self) -> Option<()> {
        matches!(self, Self::Done).then_some(())
    }

    pub(super) fn progress(self) -> Option<(u64, Vec<(TopicPartition, String)>)> {
        match self {
            Self::Progress(progress) => Some((progress, Vec::new())),
            Self::PartlyReady(progress, unready) => Some((progress, unready)),
            _ => None,
        }
    }

    pub(super) fn cut(self) -> Option<Option<NodeCut>> {
        if let Self::Cut(cut) = self { Some(cut) } else { None }
    }

    pub(super) fn packed(self) -> Option<Stream> {
        if let Self::Packed(stream) = self { Some(stream) } else { None }
    }
}

impl Points {
    /// Sends a request to all these nodes at once, and waits for all of them. Returns what `expected` takes from each response,
    /// in the order of the nodes.
    pub(super) async fn ask_all<T>(
        &self,
        nodes: &[NodeId],
        (request, limit): (&Request, Duration),
        expected: fn(Response) -> Option<T>,
    ) -> Result<Vec<T>, Obstacle> {
        let mut asked = Vec::with_capacity(nodes.len());
        for node in nodes {
            asked.push(self.ask(*node, request, limit));
        }
        let mut values = Vec::with_capacity(nodes.len());
        for (answer, node) in join_all(asked).await.into_iter().zip(nodes) {
            let value = expected(answer.map_err(|reason| format!("node {node}: {reason}"))?);
            values.push(value.ok_or_else(|| format!("node {node} has answered another request"))?);
        }
        Ok(values)
    }

    pub(super) async fn ask(&self, node: NodeId, request: &Request, limit: Duration) -> Answer {
        let cluster = &self.context.cluster;
        if node != cluster.node_id() {
            let asked = cluster.ask_on_channel::<Answer>(Channel::RestorePoints, node, request, limit).await;
            return asked.map_err(|error| error.to_string())?;
        }
        // The requests to the other nodes leave first.
        tokio::task::yield_now().await;
        let answer = tokio::time::timeout(limit, self.answer(request)).await;
        answer.unwrap_or_else(|_| Err(format!("it has not finished within {limit:?}")))
    }
}

/// Whole batches, and the fields of the aborted transactions that overlap them.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ReplicaRecords {
    pub(super) batches: Vec<u8>,
    pub(super) aborted: Vec<(ProducerId, Offset, Offset, Offset)>,
}
