//! What a node does when the clock of its sandbox is moved.

use super::Node;
use futures::future::BoxFuture;
use millrace_client::{OffsetSpec, PendingOffsets};
use millrace_metadata::{Follow, Topic};
use millrace_model::PartitionId;
use std::sync::Arc;

impl Node {
    /// Does at once what has become due after a step of the clock, and would otherwise wait for a timer.
    pub fn notice_time(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.queues.notice_time();
            for partition in self.partitions.all() {
                partition.apply_retention().await;
            }
        })
    }

    /// Returns the plugins at the follow stage that have not processed all records of their topics, on any node, as `NAME on TOPIC`. Those that are
    /// paused do not count.
    pub fn plugins_behind(&self) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async move {
            let (image, mut behind) = (self.cluster.image(), Vec::new());
            for topic in image.topics() {
                for (attachment, follow) in topic.followers().filter(|(_, follow)| !topic.control(&follow.name).paused)
                {
                    if self.has_caught_up(topic, follow).await != Some(true) {
                        let name = attachment.fed_aggregate().map_or(follow.known_as(&topic.name).1, |(_, step)| step);
                        behind.push(format!("{name} on {}", topic.name));
                    }
                }
            }
            behind
        })
    }

    /// Returns `None` if a leader or a coordinator does not answer.
    async fn has_caught_up(&self, topic: &Topic, follow: &Follow) -> Option<bool> {
        let indexes: Vec<_> = topic.numbered().map(|(index, _)| index).collect();
        let wanted: Vec<_> = indexes.iter().map(|index| (Arc::<str>::from(topic.name.as_str()), index.get())).collect();
        let (client, group) = (&self.io.client, follow.group(&topic.name));
        let offsets = client.group_offsets(&group, Some(&wanted), PendingOffsets::Ignore).await.ok()?;
        let ends = client.offsets(topic, &indexes, OffsetSpec::HighWatermark).await.ok()?;
        let offset = |index: PartitionId| offsets.iter().find(|it| it.partition == index.get()).map(|it| it.offset);
        Some(ends.iter().all(|(index, end)| offset(*index).unwrap_or(0) >= end.get()))
    }
}
