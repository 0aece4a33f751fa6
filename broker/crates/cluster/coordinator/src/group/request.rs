//! The requests and replies of the group coordinator.

use super::types::{
    ConsumerGroupDescription, ConsumerHeartbeat, ConsumerHeartbeatReply, EndOfTransaction, ExplainedError,
    FetchedTopic, GroupDescription, GroupError, GroupOverview, Heartbeat, JoinGroup, JoinRefused, Joined, LeaveGroup,
    LeaveOutcome, OffsetCommit, OffsetDelete, OffsetFetch, SyncGroup, Synced, TopicOutcome, TxnOffsetCommit,
};
use super::types::{ShareGroupDescription, ShareHeartbeat, ShareHeartbeatReply, SharePartitions};
use super::types::{StreamsHeartbeat, StreamsHeartbeatReply};
use crate::group::records::Partitions;
use crate::runtime::machine::DeletedTopic;
use millrace_protocol::messages::streams_group_describe_response::DescribedGroup;
use std::sync::Arc;

/// A request to the group coordinator.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each is named by its request type")]
pub enum Request {
    Join(Box<JoinGroup>),
    Sync(SyncGroup),
    Heartbeat(Heartbeat),
    Leave(LeaveGroup),
    ConsumerHeartbeat(Box<ConsumerHeartbeat>),
    DescribeConsumer(Arc<str>),
    ShareHeartbeat(Box<ShareHeartbeat>),
    DescribeShare(Arc<str>),
    SharePartitions(Arc<str>, SharePartitions),
    StreamsHeartbeat(Box<StreamsHeartbeat>),
    DescribeStreams(Arc<str>),
    Commit(OffsetCommit),
    CommitInTransaction(TxnOffsetCommit),
    EndTransaction(EndOfTransaction),
    Fetch(OffsetFetch),
    DeleteOffsets(OffsetDelete),
    DeleteGroups(Vec<Arc<str>>),
    List { states: Vec<String>, types: Vec<String> },
    Describe(Arc<str>),
    TopicsDeleted(Vec<DeletedTopic>),
}

impl Request {
    /// Returns the group if this is the heartbeat of a member that neither joins nor leaves.
    pub(super) fn heartbeat_group(&self) -> Option<Arc<str>> {
        match self {
            Self::Heartbeat(beat) => Some(Arc::clone(&beat.group)),
            Self::ConsumerHeartbeat(beat) if beat.epoch > 0 => Some(Arc::clone(&beat.group)),
            Self::ShareHeartbeat(beat) if beat.epoch > 0 => Some(Arc::clone(&beat.group)),
            Self::StreamsHeartbeat(beat) if beat.request.member_epoch > 0 => {
                Some(Arc::from(beat.request.group_id.as_str()))
            }
            _ => None,
        }
    }

    /// Returns the reply that refuses the request.
    pub fn refused(&self, error: GroupError) -> Reply {
        match self {
            Self::Join(join) => Reply::Join(Err(JoinRefused { error, member_id: join.member_id.clone() })),
            Self::Sync(_) => Reply::Sync(Err(error)),
            // As in Kafka, heartbeats succeed while the group is being loaded.
            Self::Heartbeat(_) if error == GroupError::Loading => Reply::Heartbeat(Ok(())),
            Self::Heartbeat(_) => Reply::Heartbeat(Err(error)),
            Self::Leave(_) => Reply::Leave(Err(error)),
            Self::ConsumerHeartbeat(_) => Reply::ConsumerHeartbeat(Err(error.into())),
            Self::DescribeConsumer(group) => Reply::DescribeConsumer(ConsumerGroupDescription::refused(group, error)),
            Self::ShareHeartbeat(_) => Reply::ShareHeartbeat(Err(error.into())),
            Self::DescribeShare(_) => Reply::DescribeShare(Err(error.into())),
            Self::SharePartitions(..) => Reply::SharePartitions(Err(error.into())),
            Self::StreamsHeartbeat(_) => Reply::StreamsHeartbeat(Err(error.into())),
            Self::DescribeStreams(_) => Reply::DescribeStreams(Err(error.into())),
            Self::Commit(_) | Self::CommitInTransaction(_) => Reply::Commit(Err(error)),
            Self::EndTransaction(_) => Reply::EndTransaction(Err(error)),
            Self::Fetch(_) => Reply::Fetch(Err(error)),
            Self::DeleteOffsets(_) => Reply::DeleteOffsets(Err(error)),
            Self::DeleteGroups(groups) => {
                Reply::DeleteGroups(groups.iter().map(|group| (Arc::clone(group), Some(error))).collect())
            }
            Self::List { .. } => Reply::List(Err(error)),
            Self::Describe(group) => Reply::Describe(GroupDescription::refused(group, error)),
            Self::TopicsDeleted(_) => Reply::Done,
        }
    }
}

/// A reply of the group coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each is named by its request")]
pub enum Reply {
    Join(Result<Joined, JoinRefused>),
    Sync(Result<Synced, GroupError>),
    Heartbeat(Result<(), GroupError>),
    Leave(Result<Vec<LeaveOutcome>, GroupError>),
    ConsumerHeartbeat(Result<ConsumerHeartbeatReply, ExplainedError>),
    DescribeConsumer(ConsumerGroupDescription),
    ShareHeartbeat(Result<ShareHeartbeatReply, ExplainedError>),
    DescribeShare(Result<ShareGroupDescription, ExplainedError>),
    SharePartitions(Result<Partitions, ExplainedError>),
    StreamsHeartbeat(Result<Box<StreamsHeartbeatReply>, ExplainedError>),
    DescribeStreams(Result<Box<DescribedGroup>, ExplainedError>),
    Commit(Result<Vec<TopicOutcome>, GroupError>),
    Fetch(Result<Vec<FetchedTopic>, GroupError>),
    DeleteOffsets(Result<Vec<TopicOutcome>, GroupError>),
    DeleteGroups(Vec<(Arc<str>, Option<GroupError>)>),
    List(Result<Vec<GroupOverview>, GroupError>),
    Describe(GroupDescription),
    EndTransaction(Result<(), GroupError>),
    Done,
}

impl Reply {
    /// Returns the reply to send instead if the records could not be stored.
    pub(super) fn failed(self, error: GroupError) -> Self {
        match self {
            Self::Join(_) => Self::Join(Err(JoinRefused { error, member_id: String::new() })),
            Self::Leave(_) => Self::Leave(Err(error)),
            Self::ConsumerHeartbeat(_) => Self::ConsumerHeartbeat(Err(error.into())),
            Self::ShareHeartbeat(_) => Self::ShareHeartbeat(Err(error.into())),
            Self::SharePartitions(_) => Self::SharePartitions(Err(error.into())),
            Self::StreamsHeartbeat(_) => Self::StreamsHeartbeat(Err(error.into())),
            Self::Commit(_) => Self::Commit(Err(error)),
            Self::EndTransaction(_) => Self::EndTransaction(Err(error)),
            Self::DeleteOffsets(_) => Self::DeleteOffsets(Err(error)),
            Self::DeleteGroups(groups) => {
                Self::DeleteGroups(groups.into_iter().map(|(id, before)| (id, before.or(Some(error)))).collect())
            }
            other => other,
        }
    }
}
