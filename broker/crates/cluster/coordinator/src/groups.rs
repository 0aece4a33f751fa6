//! The group coordinator of a node. It sends each request to the shard of its group. The state is stored in
//! `__consumer_offsets`.

mod share;

pub use share::state_keys;

use super::group::machine::{GroupMachine, GroupSetup, Images, Reply, Request};
use super::group::{
    ConsumerGroupDescription, ConsumerHeartbeat, ConsumerHeartbeatReply, EndOfTransaction, ExplainedError,
    FetchedTopic, GroupDescription, GroupError, GroupOptions, GroupOverview, Heartbeat, JoinGroup, JoinRefused, Joined,
    LeaveGroup, LeaveOutcome, OffsetCommit, OffsetDelete, OffsetFetch, SyncGroup, Synced, TopicOutcome,
    TxnOffsetCommit,
};
use super::group::{StreamsHeartbeat, StreamsHeartbeatReply};
use super::runtime::shards::{NodeContext, Setup, Shards, StateTopic};
use super::share_state::ShareStates;
use futures::StreamExt;
use futures::future::BoxFuture;
use millrace_cluster::ClusterHandle;
use millrace_metadata::{CONSUMER_OFFSETS, Image};
use millrace_model::{LeaderEpoch, NodeId, PartitionId, TopicPartition};
use millrace_partition::PartitionHandle;
use millrace_protocol::messages::streams_group_describe_response::DescribedGroup;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// The most groups of one request that are asked for at the same time.
const TOGETHER: usize = 64;

/// A handle to the group coordinator. Clones refer to the same coordinator.
#[derive(Clone, derive_more::Debug)]
#[debug("GroupCoordinator")]
pub struct GroupCoordinator {
    shards: Arc<Shards<GroupMachine>>,
    share_states: ShareStates,
}

impl GroupCoordinator {
    /// Starts the coordinator. Must be called within tokio.
    pub fn start(options: GroupOptions, node: NodeContext) -> Self {
        let topic = StateTopic {
            name: CONSUMER_OFFSETS,
            partitions: options.offsets_topic_partitions,
            replication_factor: options.offsets_topic_replication_factor,
            min_insync: None,
            compression: "producer",
            codec: options.offsets_topic_codec,
            segment_bytes: options.offsets_topic_segment_bytes,
            is_compacted: true,
        };
        let share_states = ShareStates::start(options.share, node.clone());
        let setup = Setup {
            append_timeout: Duration::from_millis(options.offsets_commit_timeout_ms),
            options: GroupSetup { options, images: Arc::new(node.cluster.clone()) },
            work: None,
        };
        Self { shards: Shards::start(node, topic, setup), share_states }
    }

    /// Stops the shards and refuses waiting requests.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.shards.shutdown().await;
            self.share_states.shutdown().await;
        })
    }

    /// Returns a UUID for a new member id.
    pub fn fresh(&self) -> Uuid {
        self.shards.node_context().random.uuid()
    }

    /// Returns the broker that coordinates a group. Creates the offsets topic if it does not exist.
    ///
    /// # Errors
    /// Fails with [`GroupError::NotAvailable`] if the topic cannot be created or its partition has no leader.
    pub fn coordinator_of<'a>(&'a self, group: &'a str) -> BoxFuture<'a, Result<NodeId, GroupError>> {
        Box::pin(async move { Ok(self.shards.leader_of(group).await?) })
    }

    /// Handles a JoinGroup request. Returns when the next generation begins.
    ///
    /// # Errors
    /// Fails with the error and the member id for the response.
    pub fn join(&self, join: JoinGroup) -> BoxFuture<'_, Result<Joined, JoinRefused>> {
        Box::pin(async move {
            match self.shards.ask(&join.group.clone(), Request::Join(Box::new(join)), true).await {
                Reply::Join(outcome) => outcome,
                _ => Err(JoinRefused { error: GroupError::NotAvailable, member_id: String::new() }),
            }
        })
    }

    /// Handles a SyncGroup request. Returns when the leader has sent the assignment.
    ///
    /// # Errors
    /// Fails with the error for the client.
    pub fn sync(&self, sync: SyncGroup) -> BoxFuture<'_, Result<Synced, GroupError>> {
        Box::pin(async move {
            match self.shards.ask(&sync.group.clone(), Request::Sync(sync), true).await {
                Reply::Sync(outcome) => outcome,
                _ => Err(GroupError::NotAvailable),
            }
        })
    }

    /// Handles a Heartbeat request of the classic protocol.
    ///
    /// # Errors
    /// Fails with the error for the client, for example [`GroupError::RebalanceInProgress`] if the member must join
    /// again.
    pub fn heartbeat(&self, beat: Heartbeat) -> BoxFuture<'_, Result<(), GroupError>> {
        Box::pin(async move {
            match self.shards.ask(&beat.group.clone(), Request::Heartbeat(beat), true).await {
                Reply::Heartbeat(outcome) => outcome,
                _ => Err(GroupError::NotAvailable),
            }
        })
    }

    /// Handles a ConsumerGroupHeartbeat request.
    ///
    /// # Errors
    /// Fails with the error for the client and, for some errors, a message.
    pub fn consumer_heartbeat(
        &self,
        beat: ConsumerHeartbeat,
    ) -> BoxFuture<'_, Result<ConsumerHeartbeatReply, ExplainedError>> {
        Box::pin(async move {
            let group = Arc::clone(&beat.group);
            match self.shards.ask(&group, Request::ConsumerHeartbeat(Box::new(beat)), true).await {
                Reply::ConsumerHeartbeat(outcome) => outcome,
                _ => Err(GroupError::NotAvailable.into()),
            }
        })
    }

    /// Describes consumer groups, in the order of the request.
    pub fn describe_consumer(&self, groups: Vec<Arc<str>>) -> BoxFuture<'_, Vec<ConsumerGroupDescription>> {
        Box::pin(async move {
            let each = groups.into_iter().map(|group| async move {
                match self.shards.ask(&group.clone(), Request::DescribeConsumer(group), false).await {
                    Reply::DescribeConsumer(described) => Some(described),
                    _ => None,
                }
            });
            a_few_at_a_time(each).await.into_iter().flatten().collect()
        })
    }

    /// Handles a StreamsGroupHeartbeat request.
    ///
    /// # Errors
    /// Fails with the error for the client.
    pub fn streams_heartbeat(
        &self,
        beat: StreamsHeartbeat,
    ) -> BoxFuture<'_, Result<Box<StreamsHeartbeatReply>, ExplainedError>> {
        Box::pin(async move {
            let group = beat.request.group_id.clone();
            match self.shards.ask(&group, Request::StreamsHeartbeat(Box::new(beat)), true).await {
                Reply::StreamsHeartbeat(outcome) => outcome,
                _ => Err(GroupError::NotAvailable.into()),
            }
        })
    }

    /// Describes a streams group, without its id.
    ///
    /// # Errors
    /// Fails with the error for the client.
    pub fn describe_streams<'a>(
        &'a self,
        group: &'a str,
    ) -> BoxFuture<'a, Result<Box<DescribedGroup>, ExplainedError>> {
        Box::pin(async move {
            match self.shards.ask(group, Request::DescribeStreams(group.into()), false).await {
                Reply::DescribeStreams(outcome) => outcome,
                _ => Err(GroupError::NotAvailable.into()),
            }
        })
    }

    /// Handles a LeaveGroup request. Returns the result for each member.
    ///
    /// # Errors
    /// Fails with the error for all of the members.
    pub fn leave(&self, leave: LeaveGroup) -> BoxFuture<'_, Result<Vec<LeaveOutcome>, GroupError>> {
        Box::pin(async move {
            match self.shards.ask(&leave.group.clone(), Request::Leave(leave), true).await {
                Reply::Leave(outcome) => outcome,
                _ => Err(GroupError::NotAvailable),
            }
        })
    }

    /// Commits offsets. Returns the result for each partition when the offsets are stored.
    ///
    /// # Errors
    /// Fails with the error for all of the partitions.
    pub fn commit(&self, commit: OffsetCommit) -> BoxFuture<'_, Result<Vec<TopicOutcome>, GroupError>> {
        Box::pin(async move {
            match self.shards.ask(&commit.group.clone(), Request::Commit(commit), true).await {
                Reply::Commit(outcome) => outcome,
                _ => Err(GroupError::NotAvailable),
            }
        })
    }

    /// Commits offsets as part of a transaction. Returns the result for each partition when the offsets are in the log.
    ///
    /// # Errors
    /// Fails with the error for all of the partitions.
    pub fn commit_in_transaction(
        &self,
        commit: TxnOffsetCommit,
    ) -> BoxFuture<'_, Result<Vec<TopicOutcome>, GroupError>> {
        Box::pin(async move {
            match self.shards.ask(&commit.commit.group.clone(), Request::CommitInTransaction(commit), true).await {
                Reply::Commit(outcome) => outcome,
                _ => Err(GroupError::NotAvailable),
            }
        })
    }

    /// Returns the partition of the offsets topic that stores a group.
    ///
    /// # Errors
    /// Fails if this node does not coordinate the group.
    pub fn partition_for<'a>(&'a self, group: &'a str) -> BoxFuture<'a, Result<PartitionHandle, GroupError>> {
        Box::pin(async move {
            let (_, at) = self.shards.of(group, true).await?;
            self.shards.node_context().partitions.get(at).ok_or(GroupError::NotCoordinator)
        })
    }

    /// Writes the marker of a transaction to a partition of the offsets topic, and applies or drops the offsets of the
    /// transaction.
    ///
    /// # Errors
    /// Fails if the marker cannot be written at the moment, or if the partition has a newer epoch.
    pub async fn end_transaction(&self, partition: TopicPartition, end: EndOfTransaction) -> Result<(), GroupError> {
        match self.shards.shard(partition).await?.ask(Request::EndTransaction(end)).await {
            Reply::EndTransaction(outcome) => outcome,
            _ => Err(GroupError::NotAvailable),
        }
    }

    /// Returns the committed offsets.
    ///
    /// # Errors
    /// Fails with the error for the client.
    pub fn fetch(&self, fetch: OffsetFetch) -> BoxFuture<'_, Result<Vec<FetchedTopic>, GroupError>> {
        Box::pin(async move {
            match self.shards.ask(&fetch.group.clone(), Request::Fetch(fetch), false).await {
                Reply::Fetch(outcome) => outcome,
                _ => Err(GroupError::NotAvailable),
            }
        })
    }

    /// Deletes committed offsets. Returns the result for each partition.
    ///
    /// # Errors
    /// Fails with the error for all of the partitions.
    pub fn delete_offsets(&self, delete: OffsetDelete) -> BoxFuture<'_, Result<Vec<TopicOutcome>, GroupError>> {
        Box::pin(async move {
            match self.shards.ask(&delete.group.clone(), Request::DeleteOffsets(delete), false).await {
                Reply::DeleteOffsets(outcome) => outcome,
                _ => Err(GroupError::NotAvailable),
            }
        })
    }

    /// Deletes groups without members, and their offsets.
    pub fn delete_groups(&self, groups: Vec<Arc<str>>) -> BoxFuture<'_, Vec<(Arc<str>, Option<GroupError>)>> {
        Box::pin(async move {
            let each = groups.into_iter().map(|group| async move {
                match self.delete_share_offsets(&group, None).await.map_err(|refusal| refusal.error) {
                    // It is not a share group.
                    Ok(_) | Err(GroupError::WrongType | GroupError::GroupIdNotFound | GroupError::InvalidGroupId) => {}
                    Err(error) => return vec![(group, Some(error))],
                }
                match self.shards.ask(&group.clone(), Request::DeleteGroups(vec![group]), false).await {
                    Reply::DeleteGroups(outcome) => outcome,
                    _ => Vec::new(),
                }
            });
            a_few_at_a_time(each).await.concat()
        })
    }

    /// Describes groups, in the order of the request.
    pub fn describe(&self, groups: Vec<Arc<str>>) -> BoxFuture<'_, Vec<GroupDescription>> {
        Box::pin(async move {
            let each = groups.into_iter().map(|group| async move {
                match self.shards.ask(&group.clone(), Request::Describe(group), false).await {
                    Reply::Describe(described) => Some(described),
                    _ => None,
                }
            });
            a_few_at_a_time(each).await.into_iter().flatten().collect()
        })
    }

    /// Returns the partitions of `__consumer_offsets` whose groups [`Self::list`] finds now, with their leader epochs.
    pub fn listed_partitions(&self) -> Vec<(PartitionId, LeaderEpoch)> {
        self.shards.covered()
    }

    /// Lists the groups that this node coordinates, filtered by state and type. An empty filter matches everything.
    ///
    /// # Errors
    /// Fails with [`GroupError::Loading`] while a partition is being replayed.
    pub fn list(
        &self,
        states: Vec<String>,
        types: Vec<String>,
    ) -> BoxFuture<'_, Result<Vec<GroupOverview>, GroupError>> {
        Box::pin(async move {
            let mut groups = Vec::new();
            for shard in self.shards.running() {
                let request = Request::List { states: states.clone(), types: types.clone() };
                match shard.ask(request).await {
                    Reply::List(Ok(listed)) => groups.extend(listed),
                    // Another broker coordinates these groups now.
                    Reply::List(Err(GroupError::NotCoordinator)) => {}
                    Reply::List(Err(error)) => return Err(error),
                    _ => return Err(GroupError::NotAvailable),
                }
            }
            Ok(groups)
        })
    }
}

impl Images for ClusterHandle {
    fn image(&self) -> Arc<Image> {
        Self::image(self)
    }
}

/// Runs futures and returns their results in order. A request can name a hundred thousand groups. Only some of them are asked for at the same time, so
/// that requests of other clients do not have to wait for all.
pub async fn a_few_at_a_time<F: Future>(each: impl Iterator<Item = F>) -> Vec<F::Output> {
    futures::stream::iter(each).buffered(TOGETHER).collect().await
}

#[cfg(test)]
#[path = "groups_tests.rs"]
mod tests;
