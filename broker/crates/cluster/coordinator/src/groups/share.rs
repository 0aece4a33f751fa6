//! The operations on share groups. Most of them concern both the group coordinator and the share coordinators.

use super::{GroupCoordinator, a_few_at_a_time};
use crate::group::machine::{Reply, Request};
use crate::group::records::Partitions;
use crate::group::{
    ConsumerHeartbeatReply, ExplainedError, GroupError, ShareGroupDescription, ShareHeartbeat, ShareHeartbeatReply,
    SharePartitions,
};
use crate::share_state::{FROM_BEGINNING, Operation, ShareStates, StateError, StateKey};
use futures::future::BoxFuture;
use millrace_model::{Offset, PartitionId, TopicId, TopicPartition};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The heartbeat interval of a member whose topics are not all there yet.
const SOON_MS: i32 = 500;

/// Returns the share-partitions of a group.
pub fn state_keys(group: &Arc<str>, partitions: &Partitions) -> Vec<StateKey> {
    let key = |topic, index: &i32| StateKey {
        group: Arc::clone(group),
        at: TopicPartition { topic, partition: PartitionId::new(*index) },
    };
    partitions.iter().flat_map(|(topic, indexes)| indexes.iter().map(|index| key(*topic, index))).collect()
}

impl GroupCoordinator {
    /// Returns the share coordinators.
    pub const fn share_states(&self) -> &ShareStates {
        &self.share_states
    }

    /// Handles a ShareGroupHeartbeat request. The partitions of the response can be fetched at once.
    ///
    /// # Errors
    /// Fails with the error for the client.
    pub fn share_heartbeat(
        &self,
        beat: ShareHeartbeat,
    ) -> BoxFuture<'_, Result<ConsumerHeartbeatReply, ExplainedError>> {
        Box::pin(async move {
            let group = Arc::clone(&beat.group);
            let Reply::ShareHeartbeat(outcome) =
                self.shards.ask(&group, Request::ShareHeartbeat(Box::new(beat)), true).await
            else {
                return Err(GroupError::NotAvailable.into());
            };
            let ShareHeartbeatReply { mut reply, uninitialized, added, has_all_topics } = outcome?;
            if !self.initialize(&group, uninitialized, &added).await || !has_all_topics {
                reply.heartbeat_interval_ms = reply.heartbeat_interval_ms.min(SOON_MS);
            }
            Ok(reply)
        })
    }

    /// Creates the states that are missing. Returns false unless all exist afterwards.
    async fn initialize(&self, group: &Arc<str>, partitions: Partitions, added: &Partitions) -> bool {
        if partitions.is_empty() {
            return true;
        }
        let create = |key: StateKey| async move {
            let is_added = added.get(&key.at.topic).is_some_and(|it| it.contains(&key.at.partition.get()));
            self.share_states.initialize(&key, if is_added { FROM_BEGINNING } else { -1 }).await
        };
        match each(state_keys(group, &partitions), create).await {
            Ok(()) => self.share_partitions(group, SharePartitions::Initialized(partitions)).await.is_ok(),
            Err(error) => {
                tracing::warn!(?group, %error, "the state of a share group could not be created; its next heartbeat tries again");
                false
            }
        }
    }

    /// Describes a share group.
    ///
    /// # Errors
    /// Fails with the error for the client.
    pub fn describe_share<'a>(
        &'a self,
        group: &'a Arc<str>,
    ) -> BoxFuture<'a, Result<ShareGroupDescription, ExplainedError>> {
        Box::pin(async move {
            match self.shards.ask(group, Request::DescribeShare(Arc::clone(group)), false).await {
                Reply::DescribeShare(outcome) => outcome,
                _ => Err(GroupError::NotAvailable.into()),
            }
        })
    }

    /// Returns the partitions for which a share group may have a state, and changes them as the request says.
    ///
    /// # Errors
    /// Fails with the error for the client.
    pub fn share_partitions<'a>(
        &'a self,
        group: &'a Arc<str>,
        request: SharePartitions,
    ) -> BoxFuture<'a, Result<Partitions, ExplainedError>> {
        Box::pin(async move {
            let may_create = matches!(request, SharePartitions::Add(_));
            match self.shards.ask(group, Request::SharePartitions(Arc::clone(group), request), may_create).await {
                Reply::SharePartitions(outcome) => outcome,
                _ => Err(GroupError::NotAvailable.into()),
            }
        })
    }

    /// Replaces the states of a group without members by ones with these start offsets.
    ///
    /// # Errors
    /// Fails with the error for the client. Some of the states may have been replaced.
    pub fn alter_share_offsets<'a>(
        &'a self,
        group: &'a Arc<str>,
        starts: &'a BTreeMap<TopicPartition, Offset>,
    ) -> BoxFuture<'a, Result<(), ExplainedError>> {
        Box::pin(async move {
            let mut partitions = Partitions::new();
            starts.keys().for_each(|at| partitions.entry(at.topic).or_default().extend([at.partition.get()]));
            let keys = state_keys(group, &partitions);
            self.share_partitions(group, SharePartitions::Add(partitions)).await?;
            let replace = |key: StateKey| async move {
                match starts.get(&key.at).filter(|start| **start >= Offset::ZERO) {
                    Some(start) => self.share_states.initialize(&key, start.get()).await,
                    // The group begins anew, where `share.auto.offset.reset` says.
                    None => self.share_states.run_with_retries(&key, Operation::Delete).await.map(drop),
                }
            };
            Ok(each(keys, replace).await?)
        })
    }

    /// Deletes the states of a group without members for these topics, or for all. Returns the partitions that it had before.
    ///
    /// # Errors
    /// Fails with the error for the client. Some of the states may have been deleted.
    pub fn delete_share_offsets<'a>(
        &'a self,
        group: &'a Arc<str>,
        topics: Option<&'a [TopicId]>,
    ) -> BoxFuture<'a, Result<Partitions, ExplainedError>> {
        Box::pin(async move {
            let before = self.share_partitions(group, SharePartitions::Remove(Vec::new())).await?;
            let mut doomed = before.clone();
            doomed.retain(|topic, _| topics.is_none_or(|topics| topics.contains(topic)));
            let delete = |key: StateKey| async move {
                self.share_states.run_with_retries(&key, Operation::Delete).await.map(drop)
            };
            let deleted = each(state_keys(group, &doomed), delete).await;
            // If a member has joined meanwhile, this fails, and its next heartbeat creates the states again.
            let removed = doomed.into_keys().filter(|_| deleted.is_ok()).collect();
            self.share_partitions(group, SharePartitions::Remove(removed)).await?;
            deleted?;
            Ok(before)
        })
    }
}

/// Runs an operation on several states. After an error it begins no further ones.
async fn each<F>(keys: Vec<StateKey>, run: impl Fn(StateKey) -> F) -> Result<(), StateError>
where
    F: Future<Output = Result<(), StateError>>,
{
    for keys in keys.chunks(super::TOGETHER) {
        let running: Vec<_> = keys.iter().cloned().map(&run).collect();
        a_few_at_a_time(running.into_iter()).await.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(())
}

impl From<StateError> for ExplainedError {
    fn from(error: StateError) -> Self {
        Self::new(GroupError::NotAvailable, format!("The state of a partition could not be changed: {error}"))
    }
}
