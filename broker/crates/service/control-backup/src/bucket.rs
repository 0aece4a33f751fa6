//! Describes the cluster's bucket, and gives it up.

use millrace_access::{Caller, Operation, Resource};
use millrace_api::reports::{Report, ReportRequest};
use millrace_api::{BucketState, BucketStatus, ErrorKind, NodeBucketStatus};
use millrace_control::requests::refusal;
use millrace_control::stats::{ClusterStats, Reports, brokers};
use millrace_control::{ClusterMetadata, ControlError, ControlOptions, Guard, required};
use millrace_metadata::{BucketAccess, BucketChange, Command, Image};
use millrace_model::{NodeId, TopicId, message};
use std::collections::BTreeSet;
use std::sync::Arc;

fn topics_with_history(image: &Image) -> BTreeSet<TopicId> {
    image.archives().filter(|(_, archive)| archive.has_history).map(|(at, _)| at.topic).collect()
}

/// Describes the cluster's bucket, and gives it up.
#[derive(Debug)]
pub struct BucketService {
    guard: Arc<Guard>,
    metadata: Arc<dyn ClusterMetadata>,
    stats: Option<Arc<ClusterStats>>,
}

impl BucketService {
    /// Returns the service of a node.
    pub fn new(options: &ControlOptions, guard: Arc<Guard>, stats: Option<Arc<ClusterStats>>) -> Self {
        Self { guard, metadata: Arc::clone(&options.metadata), stats }
    }

    /// Returns the state of the bucket, and what each node reports about it.
    pub async fn bucket(&self, caller: &Caller) -> Result<BucketStatus, ControlError> {
        self.guard.authorize(caller, Operation::Describe, Resource::CLUSTER)?;
        let Reports { of_nodes, unanswered, .. } = self.bucket_reports().await?;
        let image = self.metadata.image();
        // The controller makes the restore points, and the other nodes hear of them later.
        let of_controller = self.metadata.controller().and_then(|node| of_nodes.get(&node)?.bucket.as_ref());
        let report = of_controller.or_else(|| of_nodes.values().find_map(|it| it.bucket.as_ref()));
        let state = match image.bucket().map(|bucket| bucket.access) {
            Some(BucketAccess::Owner) => BucketState::Owner,
            Some(BucketAccess::Fenced) => BucketState::Fenced,
            Some(BucketAccess::Copy) => BucketState::Copy,
            None if report.is_some() => BucketState::Unclaimed,
            None => BucketState::Absent,
        };
        let node = |(id, report): (&NodeId, &Report)| NodeBucketStatus {
            id: id.get(),
            bucket: report.bucket.as_ref().map(|it| it.node.clone()),
        };
        Ok(BucketStatus {
            state,
            url: image.bucket().map(|it| &it.url).or(report.map(|it| &it.node.url)).cloned(),
            last_point: report.and_then(|it| it.last_point),
            obstacle: report.and_then(|it| it.obstacle.clone()),
            stale_partitions: report.map(|it| it.stale_partitions.clone()).unwrap_or_default(),
            damaged_objects: report.map(|it| it.damaged_objects.clone()).unwrap_or_default(),
            archived_bytes: image.archives().map(|(_, archive)| archive.bytes).sum(),
            stored_bytes: of_controller.and_then(|it| it.stored_bytes),
            topics_with_history: topics_with_history(&image).len(),
            nodes: of_nodes.iter().map(node).collect(),
            unanswered,
        })
    }

    /// Removes the bucket from the metadata. Its objects stay.
    ///
    /// # Errors
    /// Fails while a topic has history, and while a running node has a bucket, because the controller would claim it again.
    pub async fn detach_bucket(&self, caller: &Caller) -> Result<(), ControlError> {
        self.guard.authorize(caller, Operation::Alter, Resource::CLUSTER)?;
        let image = self.metadata.image();
        let url = &image.bucket().ok_or_else(|| refusal(ErrorKind::NotFound, "the cluster has no bucket"))?.url;
        if let Some(topic) = topics_with_history(&image).first().and_then(|id| image.topic_by_id(*id)) {
            let reason = message!(
                "the topic {} can have records that are only in {url}; delete it, or give these records up with \
                 remote.storage.enable=false and remote.log.delete.on.disable=true while the nodes have the [bucket] table",
                topic.name
            );
            return Err(refusal(ErrorKind::Conflict, reason));
        }
        let reports = self.bucket_reports().await?;
        if let Some((node, _)) = reports.of_nodes.iter().find(|(_, report)| report.bucket.is_some()) {
            let reason =
                message!("node {node} still uses a bucket; remove [bucket] from all node files, and restart the nodes");
            return Err(refusal(ErrorKind::Conflict, reason));
        }
        self.metadata.propose(Command::Bucket(BucketChange::End)).await?;
        let change = self.guard.changed(caller, "detach-bucket", url);
        tracing::info!(parent: &change, %url, "the cluster has no bucket any more");
        Ok(())
    }

    async fn bucket_reports(&self) -> Result<Reports, ControlError> {
        let mut nodes = brokers(&self.metadata.image());
        nodes.extend(self.metadata.voters());
        let request = ReportRequest { bucket: true, ..ReportRequest::default() };
        Ok(required(&self.stats)?.reports(nodes, request).await)
    }
}
