//! Validates batches against the configs of their topic, and converts them to the form in which the topic stores them.

use super::error::AppendError;
use super::stage::RecordRejection;
use super::state::PartitionState;
use millrace_config::kafka_keys::TopicSettings;
use millrace_model::batch::LARGEST_BATCH;
use millrace_model::builder::BuildError;
use millrace_model::codec::CodecError;
use millrace_model::validate::{self, Fault, Invalid, RecordFault, Rules, TimestampType};
use millrace_model::{Batch, Message, Timestamp, rewrite};
use millrace_storage::StorageError;
use std::sync::atomic::Ordering;

/// The largest batch that the produce stage can create, unless `max.message.bytes` is larger. Only the batch as
/// produced must respect `max.message.bytes`, because producers cannot know what plugins add. Consumers and followers
/// accept a first batch that exceeds their limits (KIP-74), but clients refuse responses of more than about 50 MB
/// (`fetch.max.bytes`; 100 MB in librdkafka, Sarama and franz-go).
const LARGEST_PROCESSED: usize = 32 << 20;

/// The most bytes of records that the task of a connection decompresses or compresses for one batch. Larger batches
/// would delay the other clients of the same thread.
pub(super) const SMALL: usize = 128 << 10;

/// The most bytes of records in a batch that are decompressed at all.
pub(super) const LARGEST: usize = validate::DECOMPRESSED_LIMIT;

/// Converts the error that a batch exceeds `limit` to `None`, so that the caller can continue on another thread. At
/// [`LARGEST`] the error remains.
///
/// # Errors
/// Returns all other errors.
pub(super) fn within<T>(limit: usize, checked: Result<T, AppendError>) -> Result<Option<T>, AppendError> {
    match checked {
        Err(AppendError::Undecodable(CodecError::TooLarge { .. })) if limit < LARGEST => Ok(None),
        checked => checked.map(Some),
    }
}

/// Validates a batch as its producer sent it. If the largest timestamp in the header is wrong, returns the correct one.
/// Compacted topics require keys, unless the topic has plugins, which may add them.
///
/// # Errors
/// Fails with the reason why the batch cannot be appended.
pub(super) fn produced(
    batch: &Batch,
    partition: &PartitionState,
    settings: &TopicSettings,
    needs_stage: bool,
    now: Timestamp,
    limit: usize,
) -> Result<Option<Timestamp>, AppendError> {
    let (bytes, segment_bytes) = (batch.bytes().len(), settings.segment_bytes.into());
    fits(batch, max_message_bytes(settings))?;
    if bytes as u64 > segment_bytes {
        return Err(StorageError::TooLarge { bytes: bytes as u64, segment_bytes }.into());
    }
    let keys_required = settings.compact && !needs_stage;
    let rules = Rules { keys_required, ..record_rules(partition, settings, batch, limit) };
    match validate::batch(batch, &rules, now) {
        Ok(checked) => Ok(checked.restamp),
        Err(invalid) => Err(refusal(invalid, &partition.name)),
    }
}

/// Validates a batch that the produce stage has processed. Records must still satisfy the topic's configs: cleaning
/// would remove records without keys from a compacted topic, a record with a timestamp in the far future would never
/// expire, and retention would delete a job that is delayed for too long.
///
/// # Errors
/// Fails with the reason why the batch cannot be appended.
pub(super) fn processed(
    batch: &Batch,
    partition: &PartitionState,
    settings: &TopicSettings,
    now: Timestamp,
    limit: usize,
) -> Result<(), AppendError> {
    let rules = record_rules(partition, settings, batch, limit);
    validate::replaced(batch, &rules, now).map_err(|invalid| refusal(invalid, &partition.name))
}

/// Applies the topic's timestamp type and compression type. Returns `None` if that does not change the batch.
/// `is_processed` is true if the produce stage has replaced the batch.
///
/// # Errors
/// Fails if the batch cannot be compressed, or is too large afterwards.
pub(super) fn as_stored(
    batch: &Batch,
    restamp: Option<Timestamp>,
    settings: &TopicSettings,
    now: Timestamp,
    is_processed: bool,
    decompressed_limit: usize,
) -> Result<Option<Batch>, AppendError> {
    let limit = max_message_bytes(settings).max(if is_processed { LARGEST_PROCESSED } else { 0 });
    let stamped = match (settings.timestamp_type, restamp) {
        (TimestampType::LogAppendTime, _) => Some(rewrite::stamp_log_append_time(batch.clone(), now)),
        (TimestampType::CreateTime, Some(max)) => Some(rewrite::stamp_create_time(batch.clone(), max)),
        (TimestampType::CreateTime, None) => None,
    };
    let Some((codec, level)) = settings.compression else { return fits(batch, limit).map(|()| stamped) };
    let batch = stamped.as_ref().unwrap_or(batch);
    if batch.bytes().len() > decompressed_limit && batch.header().attributes.codec() != codec.id() {
        return Err(AppendError::Undecodable(CodecError::TooLarge { codec, limit: decompressed_limit }));
    }
    let batch = rewrite::recompress(batch, codec, level, decompressed_limit).map_err(|error| match error {
        BuildError::Codec(error @ CodecError::TooLarge { .. }) => AppendError::Undecodable(error),
        error => AppendError::Malformed { message: error.to_string() },
    })?;
    fits(&batch, limit)?;
    Ok(Some(batch))
}

fn fits(batch: &Batch, limit: usize) -> Result<(), AppendError> {
    let size = batch.bytes().len();
    if size > limit { Err(AppendError::TooLarge { size, limit }) } else { Ok(()) }
}

/// Returns `max.message.bytes`, but not more than followers can fetch.
pub(super) fn max_message_bytes(settings: &TopicSettings) -> usize {
    usize::try_from(settings.max_message_bytes).unwrap_or(usize::MAX).min(LARGEST_BATCH)
}

fn record_rules(partition: &PartitionState, settings: &TopicSettings, batch: &Batch, limit: usize) -> Rules {
    // Unless the records are read, a few bytes could claim 2³¹ offsets, and each such batch would begin a segment.
    let is_dense = usize::try_from(batch.header().records_count).is_ok_and(|count| count > batch.bytes().len());
    Rules {
        // If the compressed records exceed the limit already, nothing needs to be decompressed.
        decompressed_limit: if batch.bytes().len() > limit { 0 } else { limit },
        // A queue would have to give up a record whose delivery time is invalid.
        open_compressed: is_dense || partition.has_queue.load(Ordering::Relaxed),
        timestamp_type: settings.timestamp_type,
        before_max_ms: settings.timestamp_before_max_ms,
        after_max_ms: settings.timestamp_after_max_ms,
        retention_ms: settings.deleted_after_ms().filter(|_| partition.rules().holds.is_empty()),
        keys_required: settings.compact,
    }
}

fn refusal(invalid: Invalid, partition: &str) -> AppendError {
    let (about_time, message) = (invalid.is_timestamp(), invalid.to_string());
    match invalid {
        Invalid::Corrupt(error) => AppendError::Corrupt(error),
        Invalid::Codec(error) => AppendError::Undecodable(error),
        Invalid::Header { .. } | Invalid::Records(_) => AppendError::Malformed { message },
        Invalid::Faults { faults, .. } if about_time => {
            let message = "One or more records have been rejected due to invalid timestamp".into();
            AppendError::InvalidTimestamp { records: rejections(faults, partition), message }
        }
        Invalid::Faults { faults, total } => {
            let records = rejections(faults, partition);
            let shown = records.iter().take(3);
            let shown: Vec<_> =
                shown.map(|it| format!("RecordError(batchIndex={}, message='{}')", it.index, it.reason)).collect();
            let message = format!(
                "One or more records have been rejected due to {total} record errors in total, and only showing the \
                 first three errors at most: [{}]",
                shown.join(", ")
            );
            AppendError::Invalid { records, message: Message::own(message) }
        }
    }
}

/// Kafka's messages, because clients show them. They name only the partition to which the client writes.
fn rejections(faults: Vec<RecordFault>, partition: &str) -> Vec<RecordRejection> {
    let one = |RecordFault { index, why }| {
        let reason = match why {
            Fault::NoKey => {
                format!("Compacted topic cannot accept message without key in topic partition {partition}")
            }
            Fault::Timestamp { timestamp, earliest, latest } => format!(
                "Timestamp {timestamp} of message with offset {index} is out of range. The timestamp should be within \
                 [{earliest}, {latest}]"
            ),
            Fault::TimestampType | Fault::OffsetDelta { .. } | Fault::DeliveryTime { .. } | Fault::ExpiryTime => {
                why.to_string()
            }
        };
        RecordRejection { index, reason: Message::own(reason) }
    };
    faults.into_iter().map(one).collect()
}
