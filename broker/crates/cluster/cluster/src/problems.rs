//! The problems that the other nodes have, and the losses that they have counted.

use super::handle::ClusterHandle;
use super::messages::NodeRequest;
use super::network::AskError;
use futures::future::BoxFuture;
use millrace_model::{IntoOrdered as _, Message, NodeId, Offset, ProblemSubject, TopicPartition, join_all, lock};
use millrace_problems::{Code, Disks, Problem};
use std::ops::Range;
use std::time::Duration;

/// The time in which a node must answer.
const LIMIT: Duration = Duration::from_secs(2);
/// The time for which a loss that a start has found is listed.
const LOSS_LISTED_FOR: Duration = Duration::from_secs(24 * 3600);

impl ClusterHandle {
    /// Logs a loss that the start of this node has found, and lists it for a day.
    pub fn report_loss_at_start(&self, code: Code, subject: ProblemSubject, cause: String, next_step: &str) {
        tracing::error!(subject = subject.to_string(), cause, next_step, "this node has lost data");
        let slot = self.problems().slot(code, subject);
        slot.report_for(LOSS_LISTED_FOR, cause, next_step.to_owned());
        lock(self.losses()).push(slot);
    }

    /// Reports that this node continues without changes of the metadata that it once had.
    pub fn report_lost_metadata(&self, cause: String) {
        let next_step = "apply your topic files, and check users, ACLs, quotas and schemas. Topics that the metadata \
            had lost keep their records; a log that fits no topic is renamed to NAME-stray. If there is a \
            bucket, `millrace restore` can still bring back the metadata and the records of an earlier restore point";
        self.report_loss_at_start(Code::MetadataDamaged, ProblemSubject::node(self.node_id()), cause, next_step);
    }

    /// Like [`millrace_problems::Problems::report_deleted`], without the offsets that the metadata has counted. So a
    /// reader can report the same offsets again after a restart or on another node.
    pub fn report_deleted(
        &self,
        (subject, at): (&ProblemSubject, TopicPartition),
        offsets: Range<Offset>,
        describe: impl FnOnce(u64, Offset) -> (String, String),
    ) {
        let counted = self.image().counted_as_lost(subject, at);
        let first = counted.map_or(offsets.start, |end| end.max(offsets.start));
        self.problems().report_deleted((subject, at), first..offsets.end, describe);
    }

    /// Asks the other voters and brokers for their problems. Returns the response of each, or the reason why there is none.
    pub fn problems_elsewhere(&self) -> BoxFuture<'_, Vec<(NodeId, Result<Vec<Problem>, AskError>)>> {
        Box::pin(async move {
            let nodes = self.image().brokers().map(|broker| broker.id()).chain(self.voters()).into_set();
            let others = nodes.into_iter().filter(|node| *node != self.node_id());
            join_all(others.map(|node| async move { (node, self.problems_of(node).await) })).await
        })
    }

    /// Returns what this node knows about the disks of the cluster, without a wait. If that is not recent, the other nodes
    /// are asked for later calls.
    pub fn disks(&self) -> &Disks {
        if self.quorum().is_some() && self.problems().disks().begin_asking() {
            let cluster = self.clone();
            tokio::spawn(async move { cluster.ask_for_disks().await });
        }
        self.problems().disks()
    }

    /// Like [`Disks::explain`], with the answers of the other nodes.
    pub fn explain_failed_write(&self, error: Message) -> BoxFuture<'_, Message> {
        Box::pin(async move {
            if self.quorum().is_some() && self.problems().disks().begin_asking() {
                self.ask_for_disks().await;
            }
            self.problems().disks().explain(&error)
        })
    }

    async fn ask_for_disks(&self) {
        let answers = self.problems_elsewhere().await.into_iter();
        self.problems().disks().set_elsewhere(answers.filter_map(|(node, it)| Some((node, it.ok()?))).collect());
    }

    async fn problems_of(&self, node: NodeId) -> Result<Vec<Problem>, AskError> {
        let (quorum, address) = self.route_to(node)?;
        Ok(quorum.proposals.ask((node, &address), &NodeRequest::Problems, LIMIT).await?)
    }
}
