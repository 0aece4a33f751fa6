//! Why a request to a queue has failed.

use millrace_model::{NodeId, own_words};
use millrace_peer::PeerError;
use thiserror::Error;

/// Why a request to a queue has failed. Request handlers convert it to an error code.
#[own_words]
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum QueueError {
    /// No topic has this id.
    #[error("there is no topic with this id")]
    UnknownTopic,
    /// The topic has no such partition, or the group has not fetched from it here.
    #[error("this broker has no such partition for the share group")]
    UnknownPartition,
    /// Another broker leads the partition, or will.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// The member does not hold the records.
    #[error("{0}")]
    NotHeld(&'static str),
    /// The request breaks a rule of the protocol.
    #[error("{0}")]
    Invalid(&'static str),
    /// The share coordinator has not answered in time.
    #[error("the state of the share group cannot be stored at the moment")]
    NotStored,
    /// The queue cannot start, because its state cannot be read.
    #[error("the state of the share group cannot be read: {0}")]
    NoState(String),
    /// The state was replaced or deleted. A new queue has the present one.
    #[error("the state of the share group has been replaced")]
    Replaced,
    /// The log cannot be read, or the plugins of a view cannot run at the moment.
    #[error("the records cannot be read: {0}")]
    Unreadable(String),
    /// The records are lost, or their object in the bucket is missing or damaged. The text names them.
    #[error("{0}")]
    Damaged(String),
    /// A plugin of the view refuses the next record.
    #[error("a plugin of the view has failed on the next record; `millrace status` shows why")]
    Halted,
    /// The plugins of the view give each user other records, and the group has a member of another user.
    #[error(
        "the view shows each user other records, and another user reads it with this share group; use a group of your own"
    )]
    OtherReader,
    /// The queue cannot take more records.
    #[error(
        "too many records of the share group are not acknowledged yet; \
         let its consumers catch up, and try again"
    )]
    Full,
    /// The member has no share session on this broker.
    #[error("The share session was not found.")]
    SessionNotFound,
    /// The epoch is not the next one of the session.
    #[error("The share session epoch is invalid.")]
    SessionEpoch,
    /// The broker has `group.share.max.share.sessions` sessions, or the user has its share of them.
    #[error("The limit of share sessions has been reached.")]
    SessionLimit,
}

/// Why the leader of a queue has not carried out the request of an administrator.
#[own_words]
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum LeaderError {
    #[error("the partition has no leader")]
    NoLeader,
    #[error("broker {leader} has not answered: {source}")]
    Unanswered { leader: NodeId, source: PeerError },
    /// Another node leads the queue, and has sent this text.
    #[error("{0}")]
    Remote(String),
    #[error(transparent)]
    Local(#[from] QueueError),
}

/// A leader has not confirmed that its queue no longer holds records by a former state.
#[derive(Debug, Error)]
#[error("the offsets have changed, but retention may still go by the former ones, because {0}; repeat the request")]
pub struct StaleHold(#[from] LeaderError);
