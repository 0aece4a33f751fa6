//! The problems that the other nodes have, and the losses that they have counted.

use super::handle::ClusterHandle;
use super::messages::{NodeRequest, RequestError};
use super::network::CallError;
use futures::future::BoxFuture;
use millrace_model::{IntoOrdered as _, NodeId, Offset, TopicPartition, join_all};
use millrace_problems::Problem;
use std::ops::Range;
use std::time::Duration;

/// The time in which a node must answer.
const LIMIT: Duration = Duration::from_secs(2);

impl ClusterHandle {
    /// Like [`millrace_problems::Problems::report_deleted`], without the offsets that the metadata has counted. So a
    /// reader can report the same offsets again after a restart or on another node.
    pub fn report_deleted(
        &self,
        (subject, at): (&str, TopicPartition),
        offsets: Range<Offset>,
        describe: impl FnOnce(u64, Offset) -> (String, String),
    ) {
        let first = self.image().counted_as_lost(subject, at).map_or(offsets.start, |end| end.max(offsets.start));
        self.problems().report_deleted((subject, at), first..offsets.end, describe);
    }

    /// Asks the other voters and brokers for their problems. Returns the response of each, or the reason why there is none.
    pub fn problems_elsewhere(&self) -> BoxFuture<'_, Vec<(NodeId, Result<Vec<Problem>, String>)>> {
        Box::pin(async move {
            let nodes = self.image().brokers().map(|broker| broker.id()).chain(self.voters()).into_set();
            let others = nodes.into_iter().filter(|node| *node != self.node_id());
            join_all(others.map(|node| async move { (node, self.problems_of(node).await) })).await
        })
    }

    async fn problems_of(&self, node: NodeId) -> Result<Vec<Problem>, String> {
        let (Some(quorum), Some(address)) = (self.quorum(), self.address_of(node)) else {
            return Err("it has no address for other nodes".to_owned());
        };
        match quorum.proposals.ask((node, &address), &NodeRequest::Problems, LIMIT).await {
            // A node of an earlier release has no list.
            Err(CallError::Refused { error: RequestError::Invalid { .. }, .. }) => Ok(Vec::new()),
            answer => answer.map_err(|error| error.to_string()),
        }
    }
}
