//! Converts the errors of the other modules to Kafka's error codes.

use millrace_cluster::{ProposeError, VoterError};
use millrace_metadata::ApplyError;
use millrace_model::BatchError;
use millrace_model::codec::CodecError;
use millrace_partition::AppendError;
use millrace_protocol::{ErrorCode, StrBytes};
use millrace_storage::{ProducerError, ReadError, StorageError};

/// Kafka's default message for INVALID_REQUEST.
pub(super) const INVALID_REQUEST: &str = "This most likely occurs because of a request being malformed by the client library or the message was sent to an \
     incompatible broker. See the broker logs for more details.";

/// Kafka's default message for UNKNOWN_TOPIC_OR_PARTITION.
pub(super) const UNKNOWN_TOPIC_OR_PARTITION: &str = "This server does not host this topic-partition.";

/// Kafka's default message for TOPIC_AUTHORIZATION_FAILED.
pub(super) const TOPIC_AUTHORIZATION_FAILED: &str = "Topic authorization failed.";
/// Kafka's default message for GROUP_AUTHORIZATION_FAILED.
pub(super) const GROUP_AUTHORIZATION_FAILED: &str = "Group authorization failed.";
/// Kafka's default message for CLUSTER_AUTHORIZATION_FAILED.
pub(super) const CLUSTER_AUTHORIZATION_FAILED: &str = "Cluster authorization failed.";

/// An error code and its message.
pub(super) type Failure = (ErrorCode, String);

/// An error code, and a message if there is one.
pub(super) type Refusal = (ErrorCode, Option<StrBytes>);

/// Returns the error code of a batch that was not appended.
pub(super) fn append(error: &AppendError) -> ErrorCode {
    match error {
        AppendError::NotLeader => ErrorCode::NotLeaderOrFollower,
        AppendError::Corrupt(error) => batch(error),
        // The Java producer splits such a batch and sends the parts. The other clients report the error for its records.
        AppendError::TooLarge { .. }
        | AppendError::Outgrown { .. }
        | AppendError::Undecodable(CodecError::TooLarge { .. }) => ErrorCode::MessageTooLarge,
        AppendError::Invalid { .. } | AppendError::Malformed { .. } => ErrorCode::InvalidRecord,
        // Kafka has no code for records that cannot be decompressed, and fails with an unexpected exception.
        AppendError::Undecodable(_) => ErrorCode::UnknownServerError,
        AppendError::InvalidTimestamp { .. } => ErrorCode::InvalidTimestamp,
        // Kafka has no code for this. Of the retriable ones this is the one that the Java client, librdkafka, franz-go and
        // sarama all retry as a batch that was not written, without new metadata.
        AppendError::StageUnavailable { .. } | AppendError::Overtaking { .. } => ErrorCode::NotEnoughReplicas,
        AppendError::Producer(ProducerError::Fenced { .. }) => ErrorCode::InvalidProducerEpoch,
        AppendError::Producer(ProducerError::OutOfOrder { .. }) => ErrorCode::OutOfOrderSequenceNumber,
        AppendError::Producer(ProducerError::Malformed { .. }) => ErrorCode::InvalidRecord,
        AppendError::Producer(ProducerError::InTransaction { .. }) | AppendError::NotInTransaction { .. } => {
            ErrorCode::InvalidTxnState
        }
        AppendError::Producer(ProducerError::CoordinatorFenced { .. }) => ErrorCode::TransactionCoordinatorFenced,
        AppendError::OtherEnd { .. } => ErrorCode::OffsetOutOfRange,
        AppendError::Storage(error) => storage(error),
    }
}

/// Returns the error code of a malformed batch. Kafka treats a truncated batch, or one of an old format, like a request
/// without a batch.
pub(super) fn batch(error: &BatchError) -> ErrorCode {
    match error {
        BatchError::Short { .. } | BatchError::Field { .. } | BatchError::Magic(0 | 1) => ErrorCode::InvalidRecord,
        _ => ErrorCode::CorruptMessage,
    }
}

/// Returns the error code of a storage error.
pub(super) fn storage(error: &StorageError) -> ErrorCode {
    match error {
        StorageError::TooLarge { .. } => ErrorCode::RecordListTooLarge,
        StorageError::Batch(error) => batch(error),
        StorageError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        _ => ErrorCode::KafkaStorageError,
    }
}

/// Why a partition of a Fetch or ListOffsets request has failed.
#[derive(Clone, Debug)]
pub(super) struct ReadFailure {
    pub(super) code: ErrorCode,
    /// Names the damaged records, or the object of the bucket that is missing or damaged. Kafka has no field for it, so it is sent in a tagged one.
    pub(super) reason: Option<Box<str>>,
}

impl From<ErrorCode> for ReadFailure {
    fn from(code: ErrorCode) -> Self {
        Self { code, reason: None }
    }
}

impl From<ReadError> for ReadFailure {
    fn from(error: ReadError) -> Self {
        let reason = match &error {
            ReadError::Remote(_) | ReadError::Damaged { .. } => Some(error.to_string().into()),
            // Its text has a path of the node.
            ReadError::Storage(_) => Some("the leader cannot read its log; try again".into()),
            _ => None,
        };
        Self { code: read(&error), reason }
    }
}

/// Returns the error code of a failed read.
pub(super) fn read(error: &ReadError) -> ErrorCode {
    match error {
        ReadError::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        // A partition never returns `Cold`.
        ReadError::Cold | ReadError::Abandoned => ErrorCode::UnknownServerError,
        // As in Kafka. Clients report it, and do not skip the records.
        ReadError::Remote(_) => ErrorCode::UnknownServerError,
        // Clients try again after they have requested the metadata.
        ReadError::RemoteUnavailable(_) => ErrorCode::ReplicaNotAvailable,
        // Clients report it, and do not skip the records.
        ReadError::Damaged { is_lost: true, .. } => ErrorCode::CorruptMessage,
        ReadError::Damaged { is_lost: false, .. } => ErrorCode::KafkaStorageError,
        ReadError::Storage(error) => storage(error),
    }
}

/// Returns the error code of a command that the metadata refused.
pub(super) fn apply(error: &ApplyError) -> ErrorCode {
    match error {
        ApplyError::TopicExists { .. } => ErrorCode::TopicAlreadyExists,
        ApplyError::TopicName(_) | ApplyError::TopicCollides { .. } => ErrorCode::InvalidTopicException,
        ApplyError::UnknownTopic { .. } => ErrorCode::UnknownTopicOrPartition,
        ApplyError::UnknownTopicId { .. } => ErrorCode::UnknownTopicId,
        ApplyError::PartitionsNotPositive { .. }
        | ApplyError::PartitionsNotMore { .. }
        | ApplyError::PartitionsThere { .. } => ErrorCode::InvalidPartitions,
        ApplyError::TooManyPartitions { .. } => ErrorCode::PolicyViolation,
        ApplyError::ReplicationNotPositive { .. }
        | ApplyError::NotEnoughBrokers { .. }
        | ApplyError::ReplicationChanged { .. } => ErrorCode::InvalidReplicationFactor,
        ApplyError::ReplicaAssignment { .. } => ErrorCode::InvalidReplicaAssignment,
        ApplyError::Config { .. } | ApplyError::Tiering { .. } => ErrorCode::InvalidConfig,
        ApplyError::UnknownBroker { .. } => ErrorCode::BrokerIdNotRegistered,
        ApplyError::DuplicateBroker { .. } => ErrorCode::DuplicateBrokerRegistration,
        ApplyError::Registration { .. } => ErrorCode::InvalidRegistration,
        ApplyError::ClusterId { .. } => ErrorCode::InconsistentClusterId,
        ApplyError::ProducerIdsExhausted => ErrorCode::UnknownServerError,
        ApplyError::UnknownPartition { .. } => ErrorCode::UnknownTopicOrPartition,
        ApplyError::StaleBrokerEpoch { .. } => ErrorCode::StaleBrokerEpoch,
        ApplyError::NotLeader { .. } => ErrorCode::NotLeaderOrFollower,
        ApplyError::UnknownEpoch => ErrorCode::NotController,
        ApplyError::FencedLeaderEpoch { .. } => ErrorCode::FencedLeaderEpoch,
        ApplyError::StalePartitionEpoch { .. } => ErrorCode::InvalidUpdateVersion,
        ApplyError::IneligibleReplica { .. } => ErrorCode::IneligibleReplica,
        ApplyError::NoReassignment => ErrorCode::NoReassignmentInProgress,
        ApplyError::ElectionNotNeeded => ErrorCode::ElectionNotNeeded,
        ApplyError::PreferredLeaderNotAvailable => ErrorCode::PreferredLeaderNotAvailable,
        ApplyError::EligibleLeadersNotAvailable => ErrorCode::EligibleLeadersNotAvailable,
        _ => ErrorCode::InvalidRequest,
    }
}

/// Returns the error code of a command that was refused or could not be committed.
pub(super) fn propose(error: &ProposeError) -> ErrorCode {
    match error {
        ProposeError::Refused(error) => apply(error),
        ProposeError::TooLarge { .. } | ProposeError::MetadataFull { .. } => ErrorCode::PolicyViolation,
        ProposeError::TimedOut { .. } | ProposeError::Unknown { .. } => ErrorCode::RequestTimedOut,
        ProposeError::NotController { .. } | ProposeError::Stopped { .. } => ErrorCode::NotController,
    }
}

/// Returns the error code of a refused change of the voters.
pub(super) fn voter(error: &VoterError) -> ErrorCode {
    match error {
        VoterError::AlreadyVoter(_) => ErrorCode::DuplicateVoter,
        VoterError::NotAVoter(_) | VoterError::UnknownNode(_) | VoterError::OtherDirectory(_) => {
            ErrorCode::VoterNotFound
        }
        VoterError::SingleNode | VoterError::OnlyVoter(_) | VoterError::NoMajority { .. } => ErrorCode::InvalidRequest,
        VoterError::Behind(_) | VoterError::Failed { .. } => ErrorCode::RequestTimedOut,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::codec::Compression;

    #[test]
    fn a_failure_of_the_host_is_retriable_for_the_producer_and_a_refused_record_is_not() {
        let unavailable = AppendError::StageUnavailable { message: "".into() };
        assert!(append(&unavailable).is_retriable());
        let refused = AppendError::Invalid { records: Vec::new(), message: "".into() };
        assert!(!append(&refused).is_retriable());
    }

    #[test]
    fn a_batch_that_decompresses_to_too_many_bytes_is_too_large_so_that_java_producers_split_it() {
        let (codec, limit) = (Compression::Zstd, 64 << 20);
        let too_large = AppendError::Undecodable(CodecError::TooLarge { codec, limit });
        assert_eq!(append(&too_large), ErrorCode::MessageTooLarge);
        let malformed = AppendError::Undecodable(CodecError::Malformed { codec, reason: String::new() });
        assert_eq!(append(&malformed), ErrorCode::UnknownServerError);
    }
}
