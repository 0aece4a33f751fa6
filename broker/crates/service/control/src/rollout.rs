//! Brings components to all brokers before a change, and waits until the change is in force on them.

use crate::{ClusterMetadata, ControlError, PluginStore};
use futures::future::{BoxFuture, try_join_all};
use millrace_cluster::PluginError;
use millrace_metadata::{Command, ContentHash, Follow, StartAt, Topic};
use millrace_model::TopicId;
use std::collections::BTreeSet;

/// How often the brokers are asked to confirm a change, at most.
const CONFIRMATIONS: usize = 4;

/// Returns when all running brokers have stored and compiled these components.
pub fn share(store: &dyn PluginStore, components: BTreeSet<ContentHash>) -> BoxFuture<'_, Result<(), ControlError>> {
    Box::pin(async move {
        let shared = components.into_iter().map(|hash| store.share(hash));
        try_join_all(shared).await.map(drop).map_err(ControlError::NotShared)
    })
}

/// Waits until the change of these topics is in force.
pub fn confirm<'a>(
    metadata: &'a dyn ClusterMetadata,
    store: &'a dyn PluginStore,
    topics: Vec<TopicId>,
) -> BoxFuture<'a, Result<(), ControlError>> {
    Box::pin(async move {
        let failed = in_force(metadata, store, topics).await.pop();
        failed.map_or(Ok(()), |(_, error)| Err(ControlError::Unconfirmed(error)))
    })
}

/// Like [`PluginStore::in_force`]. A leader finds the start of a plugin at the follow stage when it first runs it. If
/// it is replaced before that, its successor may already have answered, so all are asked again.
pub fn in_force<'a>(
    metadata: &'a dyn ClusterMetadata,
    store: &'a dyn PluginStore,
    topics: Vec<TopicId>,
) -> BoxFuture<'a, Vec<(TopicId, PluginError)>> {
    Box::pin(async move {
        if topics.is_empty() {
            return Vec::new();
        }
        let leaders = || {
            let image = metadata.image();
            let all = topics.iter().filter_map(|topic| image.topic_by_id(*topic));
            let partitions = all.filter(|topic| has_late_start(topic)).flat_map(|topic| topic.partitions.iter());
            partitions.map(|partition| partition.leader_epoch).collect::<Vec<_>>()
        };
        for _ in 1..CONFIRMATIONS {
            let (asked, failed) = (leaders(), store.in_force(topics.clone()).await);
            if asked.is_empty() || !failed.is_empty() {
                return failed;
            }
            if metadata.propose(Command::BARRIER).await.is_err() || leaders() == asked {
                return failed;
            }
        }
        store.in_force(topics).await
    })
}

/// Returns true if a plugin of the topic would skip the records that are produced before it has started.
fn has_late_start(topic: &Topic) -> bool {
    topic.chains().iter().any(|chain| {
        let reset = topic.control_of_chain(chain).reset;
        let start = |follow: &Follow| reset.map_or(follow.from, |(start, _)| start);
        chain.iter().filter_map(|step| step.follow.as_ref()).any(|follow| start(follow) != StartAt::Beginning)
    })
}
