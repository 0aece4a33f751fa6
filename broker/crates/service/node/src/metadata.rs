//! The cluster metadata, as the control service accesses it. A proposal returns after the partitions of this
//! node have applied the change. Otherwise a producer that sends immediately after an apply could find no partition, or
//! the previous plugins.

use futures::future::BoxFuture;
use millrace_api::GenerationInfo;
use millrace_cluster::{ClusterHandle, ProposeError, ReservedTopic, VersionInfo};
use millrace_control::ClusterMetadata;
use millrace_metadata::{Command, Image, InternalFactors, Response};
use millrace_model::{NodeId, TopicId};
use millrace_partition::{PartitionHandle, Partitions};
use millrace_storage::GenerationStart;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The cluster metadata and the partitions of this node.
#[derive(Clone, Debug)]
pub(super) struct AppliedMetadata {
    pub(super) cluster: ClusterHandle,
    pub(super) partitions: Partitions,
    pub(super) factors: InternalFactors,
}

impl ClusterMetadata for AppliedMetadata {
    fn image(&self) -> Arc<Image> {
        self.cluster.image()
    }

    fn voters(&self) -> Vec<NodeId> {
        self.cluster.voters()
    }

    fn controller(&self) -> Option<NodeId> {
        self.cluster.live_controller()
    }

    fn internal_factors(&self) -> Option<InternalFactors> {
        Some(self.factors)
    }

    fn check_unreserved(&self, name: &str) -> Result<(), ReservedTopic> {
        self.cluster.check_unreserved(name)
    }

    fn generations(&self, topic: TopicId) -> Vec<GenerationInfo> {
        let Some(topic) = self.partitions.topic(topic) else { return Vec::new() };
        let of = |partition: &PartitionHandle| {
            let index = partition.index().get();
            let info = |entry: &GenerationStart| GenerationInfo {
                partition: index,
                generation: entry.generation,
                first_offset: entry.start.get(),
                plugins: entry.plugins.split_whitespace().map(str::to_owned).collect(),
            };
            partition.generations().iter().map(info).collect::<Vec<_>>()
        };
        topic.iter().flat_map(of).collect()
    }

    fn versions(&self) -> BoxFuture<'_, BTreeMap<NodeId, Option<VersionInfo>>> {
        Box::pin(self.cluster.versions())
    }

    fn propose(&self, command: Command) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            let response = self.cluster.propose(command).await?;
            self.partitions.opened(self.cluster.image().index(), &created(&response)).await;
            Ok(())
        })
    }
}

/// Returns the names of the topics that were created or got more partitions.
fn created(response: &Response) -> Vec<&str> {
    match response {
        Response::All(responses) => responses.iter().flat_map(created).collect(),
        Response::Created(topics) => topics.iter().flatten().map(|topic| topic.name.as_str()).collect(),
        _ => Vec::new(),
    }
}
