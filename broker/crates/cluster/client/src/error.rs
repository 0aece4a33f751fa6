//! The errors of the client.

use crate::LoginError;
use millrace_model::{BoxError, NodeId, PartitionId, own_words};
use millrace_peer::PeerError;
use millrace_protocol::{DecodeError, ErrorCode, StrBytes};
use std::sync::Arc;
use std::{fmt, io};
use thiserror::Error;

/// The reason why a request, or one of its partitions, has failed.
#[own_words]
#[derive(Debug, Error)]
pub enum ClientError {
    /// There is no response, so the request may have taken effect.
    #[error("{broker} did not answer: {source}")]
    NoResponse {
        /// The id or the address of the broker.
        broker: String,
        /// The reason.
        source: TransportError,
    },
    /// The broker and the client do not admit each other, so the request was not sent.
    #[error("{broker}: {source}")]
    NotAdmitted {
        /// The address of the broker.
        broker: String,
        /// The reason.
        source: LoginError,
    },
    /// The broker has answered with an error. Its message is cut, because it may come from another cluster.
    #[error("{request} failed with {:.600}", response.to_string())]
    Refused {
        /// The name of the request.
        request: &'static str,
        /// The error.
        response: ErrorResponse,
    },
    /// The HTTP port has refused the request.
    #[error("{reason}")]
    Http {
        /// The status of the response, from 300 to 499.
        status: u16,
        /// Its message.
        reason: String,
    },
    /// The response lacks something that was asked for.
    #[error("the response to {request} lacks {missing}")]
    Incomplete {
        /// The name of the request.
        request: &'static str,
        /// What it lacks.
        missing: String,
    },
    /// The leader has withheld the records of a partition. The next fetch waits for as long as it has asked (KIP-219).
    #[error("a quota of the broker throttles the fetch")]
    Throttled,
    /// The [`Meter`](crate::Meter) of a producer has withheld batches, so its transaction must be aborted.
    #[error("the transaction is too large for the quota of its owner, or for the space on a disk")]
    Withheld,
    /// A fetched batch is invalid.
    #[error("a batch of partition {partition} cannot be read: {reason}")]
    Unreadable {
        /// The partition.
        partition: PartitionId,
        /// The reason.
        reason: String,
    },
    /// The metadata of this node has no leader for a partition, so nothing was sent.
    #[error("partition {partition} of {topic} has no leader")]
    NoLeader {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: PartitionId,
    },
    /// This node finds no coordinator, for this reason.
    #[error("{0}")]
    NoCoordinator(BoxError),
    /// The last metadata has no address for this broker.
    #[error("broker {0} is not running")]
    NotRunning(NodeId),
    /// No broker has this role.
    #[error("there is no {0}")]
    NoDestination(&'static str),
}

/// The reason why a broker did not answer.
#[own_words]
#[derive(Debug, Error)]
pub enum TransportError {
    /// The connection failed, or the request or the response cannot be converted.
    #[error(transparent)]
    Peer(#[from] PeerError),
    /// No connection can be opened.
    #[error(transparent)]
    Connect(io::Error),
    /// The first request of a connection has failed.
    #[error(
        "{0}; it must be a Kafka listener, of version 2.4 or later, with the protocol that security.protocol names"
    )]
    Handshake(PeerError),
    /// The connection was not open in time.
    #[error("no connection in time")]
    ConnectTimeout,
    /// The response did not arrive in time.
    #[error("the request timed out")]
    Timeout,
    /// The node cannot be reached by other nodes.
    #[error("it has not registered an address for other nodes")]
    NoAddress,
    /// The HTTP port has passed the request to no broker, for this reason.
    #[error("{0}")]
    NotRelayed(String),
    /// The connection to the HTTP port has failed, or that of its node to the broker.
    #[error("{0}")]
    Http(String),
    /// The handlers of this node have no response, for this reason.
    #[error("{0}")]
    Local(BoxError),
}

impl From<DecodeError> for TransportError {
    fn from(error: DecodeError) -> Self {
        Self::Peer(error.into())
    }
}

/// An error in the response of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrorResponse {
    /// The number of the error code.
    pub error_code: i16,
    /// The message of the broker.
    pub message: Option<String>,
    /// The invalid records of a produced batch by their indexes, each with its message (KIP-467).
    pub records: Vec<(i32, Option<String>)>,
}

impl ErrorResponse {
    /// Returns the error code, if this build knows it.
    pub const fn code(&self) -> Option<ErrorCode> {
        ErrorCode::from_code(self.error_code)
    }

    /// Returns true if a partition refuses a batch for good, because of its records.
    pub const fn is_of_records(&self) -> bool {
        use ErrorCode::{InvalidRecord, InvalidTimestamp, MessageTooLarge, RecordListTooLarge};
        matches!(self.code(), Some(MessageTooLarge | RecordListTooLarge | InvalidRecord | InvalidTimestamp))
    }
}

impl fmt::Display for ErrorResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.code() {
            Some(code) => write!(f, "{code}")?,
            None => write!(f, "the error code {}", self.error_code)?,
        }
        self.message.as_ref().map_or(Ok(()), |message| write!(f, ": {message}"))
    }
}

impl ClientError {
    /// Returns the error with which the broker has answered.
    pub const fn response(&self) -> Option<&ErrorResponse> {
        match self {
            Self::Refused { response, .. } => Some(response),
            _ => None,
        }
    }

    /// Returns the error code with which the broker has answered.
    pub fn code(&self) -> Option<ErrorCode> {
        self.response()?.code()
    }

    /// Returns true if the settings, the credentials or the rights of the client must change before the request can succeed.
    pub fn is_of_access(&self) -> bool {
        matches!(self, Self::NotAdmitted { .. }) && !self.is_of_restart()
            || matches!(self, Self::Http { status: 401 | 403, .. })
            || self.lacks_right()
    }

    /// Returns true if the broker does not have the request, as old versions of Kafka do not.
    pub fn is_unsupported(&self) -> bool {
        matches!(self, Self::NoResponse { source: TransportError::Peer(PeerError::Version { .. }), .. })
            || self.code() == Some(ErrorCode::UnsupportedVersion)
    }

    /// Returns true if the ACLs of the cluster do not allow the request.
    pub fn lacks_right(&self) -> bool {
        matches!(
            self.code(),
            Some(
                ErrorCode::TopicAuthorizationFailed
                    | ErrorCode::GroupAuthorizationFailed
                    | ErrorCode::ClusterAuthorizationFailed
                    | ErrorCode::TransactionalIdAuthorizationFailed
            )
        )
    }

    /// Returns true if the broker was stopped or is still starting.
    pub fn is_of_restart(&self) -> bool {
        use ErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
        use TransportError::{Connect, Handshake, Http, NotRelayed, Peer};
        match self {
            Self::NoResponse { source, .. } => {
                matches!(source, Connect(_) | Peer(PeerError::Io { .. }) | Handshake(PeerError::Io { .. }))
                    || matches!(source, Http(_) | NotRelayed(_))
            }
            Self::NotAdmitted { source, .. } => matches!(source, LoginError::Unavailable(_)),
            _ => matches!(self.code(), Some(CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator)),
        }
    }

    /// Returns true if the records are in the bucket of the broker, and that is slow or down.
    pub fn is_of_bucket(&self) -> bool {
        matches!(self, Self::Refused { request: "Fetch" | "ListOffsets", .. })
            && self.code() == Some(ErrorCode::ReplicaNotAvailable)
    }

    /// Returns true if the records are lost, or in an object of the broker's bucket that is missing or damaged. The text names them.
    pub fn is_of_object(&self) -> bool {
        self.is_explained_read()
            && matches!(self.code(), Some(ErrorCode::UnknownServerError | ErrorCode::CorruptMessage))
    }

    /// Returns true if the broker has refused to read a partition, and has given a reason.
    fn is_explained_read(&self) -> bool {
        matches!(self, Self::Refused { request: "Fetch" | "ListOffsets", response } if response.message.is_some())
    }

    /// Returns true if the request can succeed on another broker, which has taken over or will, or when the bucket of this
    /// one answers again.
    pub fn is_of_failover(&self) -> bool {
        // A new leader has no offsets until it knows the high watermark (KIP-207).
        use ErrorCode::{LeaderNotAvailable, NotLeaderOrFollower, OffsetNotAvailable};
        self.is_of_restart()
            || self.is_of_bucket()
            || matches!(self, Self::NotRunning(_))
            // The leader repairs its log, or another replica takes over.
            || self.is_explained_read() && self.code() == Some(ErrorCode::KafkaStorageError)
            || matches!(self.code(), Some(NotLeaderOrFollower | LeaderNotAvailable | OffsetNotAvailable))
            // The leader of a new topic may learn of it later than the broker that has named it.
            || matches!(self, Self::Refused { request: "ListOffsets", .. })
                && self.code() == Some(ErrorCode::UnknownTopicOrPartition)
    }
}

/// Fails with [`ClientError::Refused`] unless the error code in the response to a request is 0.
pub fn check(request: &'static str, error_code: i16) -> Result<(), ClientError> {
    check_with(request, error_code, None)
}

/// Like [`check`], with the message of the broker.
pub fn check_with(request: &'static str, error_code: i16, message: Option<&StrBytes>) -> Result<(), ClientError> {
    if error_code == 0 {
        return Ok(());
    }
    let response = ErrorResponse { error_code, message: message.map(ToString::to_string), records: Vec::new() };
    Err(ClientError::Refused { request, response })
}
