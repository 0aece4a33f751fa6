//! The reasons why a request to a broker fails.

use crate::cli::error::CliError;
use millrace_peer::PeerError;
use millrace_protocol::{ErrorCode, StrBytes};
use std::fmt;
use thiserror::Error;

/// The reason why a request failed.
#[derive(Debug, Error)]
pub enum KafkaError {
    /// A broker did not answer.
    #[error("{address}: {source}")]
    Connection {
        /// The broker.
        address: String,
        /// The reason.
        source: PeerError,
    },
    /// The broker answered with an error.
    #[error("{0}")]
    Refused(Refused),
    /// The response does not contain the requested data.
    #[error("the broker's response does not contain {0}")]
    Incomplete(String),
    /// A fetched batch is invalid.
    #[error("a batch of partition {partition} cannot be read: {reason}")]
    Unreadable {
        /// The partition.
        partition: i32,
        /// The reason.
        reason: String,
    },
}

/// An error response of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The error code. `None` if Kafka 4.3 does not define it.
    pub code: Option<ErrorCode>,
    /// The error message.
    pub message: Option<String>,
    /// The invalid records, by their index in the batch, each with the reason (KIP-467).
    pub records: Vec<(i32, String)>,
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.code.map_or("an unknown error", ErrorCode::name))?;
        self.message.as_ref().map_or(Ok(()), |message| write!(f, ": {message}"))
    }
}

impl KafkaError {
    /// Returns true if the broker was stopped or is still starting.
    pub fn is_of_restart(&self) -> bool {
        match self {
            Self::Connection { source, .. } => matches!(source, PeerError::Io { .. }),
            Self::Refused(refused) => matches!(
                refused.code,
                Some(
                    ErrorCode::CoordinatorLoadInProgress
                        | ErrorCode::CoordinatorNotAvailable
                        | ErrorCode::NotCoordinator
                )
            ),
            Self::Incomplete(_) | Self::Unreadable { .. } => false,
        }
    }

    /// Returns true if the request can succeed on another broker, which has taken over or will.
    pub(super) fn is_of_failover(&self) -> bool {
        let code = match self {
            Self::Refused(refused) => refused.code,
            _ => None,
        };
        // A new leader has no offsets until it knows the high watermark (KIP-207).
        let moved = matches!(
            code,
            Some(ErrorCode::NotLeaderOrFollower | ErrorCode::LeaderNotAvailable | ErrorCode::OffsetNotAvailable)
        );
        moved || self.is_of_restart()
    }
}

impl From<KafkaError> for CliError {
    fn from(error: KafkaError) -> Self {
        let code = match &error {
            KafkaError::Refused(refused) => refused.code,
            _ => None,
        };
        let next = match code {
            Some(ErrorCode::UnknownTopicOrPartition) => {
                "list topics with `millrace topics`, or create one with \
                                                          `millrace topic create NAME`"
            }
            Some(ErrorCode::NotLeaderOrFollower | ErrorCode::LeaderNotAvailable) => {
                "the partition has no leader; `millrace topic describe NAME` shows its replicas"
            }
            Some(ErrorCode::OffsetNotAvailable) => {
                "a new leader waits for enough in-sync replicas; `millrace topic describe NAME` shows them"
            }
            Some(ErrorCode::RequestTimedOut) => "look whether it took effect before you repeat the command",
            Some(ErrorCode::UnknownMemberId) => {
                "the group has active members; choose another \
                                                  --group, or stop them"
            }
            _ => return Self::new(error.to_string()),
        };
        Self::new(error.to_string()).next(next)
    }
}

/// Converts an error code to a result.
///
/// # Errors
/// Fails with [`KafkaError::Refused`] for all codes except 0.
pub fn check(code: i16, message: Option<&StrBytes>) -> Result<(), KafkaError> {
    if code == 0 {
        return Ok(());
    }
    let message = message.map(ToString::to_string);
    Err(KafkaError::Refused(Refused { code: ErrorCode::from_code(code), message, records: Vec::new() }))
}
