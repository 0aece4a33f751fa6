//! The requests to the share coordinator, and its answers.

use crate::runtime::machine::CoordinatorError;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use millrace_model::TopicPartition;
use millrace_protocol::ErrorCode;
use millrace_protocol::queues::{Progress, StateBatch};
use std::sync::Arc;
use thiserror::Error;

/// Kafka's numbers for the states of records.
pub mod delivery {
    /// They are delivered again.
    pub const AVAILABLE: i8 = 0;
    /// They are done with.
    pub const ACKNOWLEDGED: i8 = 2;
    /// They were given up, and their dead letters are not written yet.
    pub const ARCHIVING: i8 = 3;
    /// They were given up.
    pub const ARCHIVED: i8 = 4;
}

/// The start of a state whose partition was added while its group read the topic. All its records are new for the group.
pub const FROM_BEGINNING: i64 = -2;

/// A share-partition: a partition as one share group reads it.
///
/// It is displayed in Kafka's form of the key, whose hash determines the coordinator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{group}:{}:{}", URL_SAFE_NO_PAD.encode(at.topic.get()), at.partition)]
pub struct StateKey {
    /// The group.
    pub group: Arc<str>,
    /// The partition of a topic or of a view.
    pub at: TopicPartition,
}

/// The state of a share-partition, or a change of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareState {
    /// Changes when an administrator replaces the state.
    pub state_epoch: i32,
    /// The epoch of the last leader of the partition that has read it.
    pub leader_epoch: i32,
    /// All records before this offset are done with. It is negative until the group has begun to read.
    pub start: i64,
    /// The number of later records that are done with, or -1 if it is unknown.
    pub complete: i32,
    /// The states of later records. Those that no batch names are available. A change has only the batches that differ.
    pub batches: Vec<StateBatch>,
    /// What Kafka does not have.
    pub progress: Progress,
}

impl Default for ShareState {
    fn default() -> Self {
        Self { state_epoch: 0, leader_epoch: 0, start: -1, complete: -1, batches: Vec::new(), progress: <_>::default() }
    }
}

/// What to do with a state.
#[derive(Clone, Debug)]
pub enum Operation {
    /// Creates it, or replaces it. With a negative start, an existing state stays as it is.
    Initialize {
        /// Its epoch, which must not be lower than the present one.
        state_epoch: i32,
        /// Its start offset.
        start: i64,
    },
    /// Returns it to a leader of the partition. Writes of earlier readers are refused from then on.
    Read {
        /// The epoch of the leader.
        leader_epoch: i32,
    },
    /// Changes it.
    Write(ShareState),
    /// Removes it.
    Delete,
    /// Returns it without its batches. If there is none, returns the default.
    Summary,
}

/// Why an operation has failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum StateError {
    /// The coordinator does not answer, or cannot write its log.
    #[error("the share coordinator is not available")]
    NotAvailable,
    /// The coordinator is replaying its log.
    #[error("the share coordinator is loading")]
    Loading,
    /// Another node is the coordinator.
    #[error("this broker is not the share coordinator")]
    NotCoordinator,
    /// The coordinator does not know the partition.
    #[error("This server does not host this topic-partition.")]
    UnknownPartition,
    /// A later leader has read the state.
    #[error("The leader epoch in the request is older than the epoch on the broker.")]
    FencedLeaderEpoch,
    /// The state was replaced, or read again.
    #[error("The share coordinator rejected the request because the share-group state epoch did not match.")]
    FencedStateEpoch,
    /// The request is invalid, or there is no state. The text is Kafka's.
    #[error("{0}")]
    Invalid(String),
}

impl StateError {
    /// Returns true if the same operation may succeed in a moment.
    pub const fn is_retriable(&self) -> bool {
        matches!(self, Self::NotAvailable | Self::Loading | Self::NotCoordinator | Self::UnknownPartition)
    }

    /// Returns the code with which it travels between nodes.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::NotAvailable => ErrorCode::CoordinatorNotAvailable,
            Self::Loading => ErrorCode::CoordinatorLoadInProgress,
            Self::NotCoordinator => ErrorCode::NotCoordinator,
            Self::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
            Self::FencedLeaderEpoch => ErrorCode::FencedLeaderEpoch,
            Self::FencedStateEpoch => ErrorCode::FencedStateEpoch,
            Self::Invalid(_) => ErrorCode::InvalidRequest,
        }
    }

    /// Fails if a response has an error.
    pub(super) fn check(code: i16, message: Option<&str>) -> Result<(), Self> {
        Err(match ErrorCode::from_code(code) {
            Some(ErrorCode::None) => return Ok(()),
            Some(ErrorCode::CoordinatorLoadInProgress) => Self::Loading,
            Some(ErrorCode::NotCoordinator) => Self::NotCoordinator,
            Some(ErrorCode::UnknownTopicOrPartition) => Self::UnknownPartition,
            Some(ErrorCode::FencedLeaderEpoch) => Self::FencedLeaderEpoch,
            Some(ErrorCode::FencedStateEpoch) => Self::FencedStateEpoch,
            Some(ErrorCode::InvalidRequest) => Self::Invalid(message.unwrap_or_default().to_owned()),
            _ => Self::NotAvailable,
        })
    }
}

impl From<CoordinatorError> for StateError {
    fn from(error: CoordinatorError) -> Self {
        match error {
            CoordinatorError::Loading => Self::Loading,
            CoordinatorError::NotCoordinator => Self::NotCoordinator,
            _ => Self::NotAvailable,
        }
    }
}
