//! Appends records that arrive over HTTP. A call appends one batch with `acks=all`, so its records
//! pass the topic's plugins, and all are stored or none.

use bytes::Bytes;
use millrace_access::Caller;
use millrace_api::IngestAnswer;
use millrace_client::{Acks, Client, ClientError, PartitionRef};
use millrace_config::kafka_keys::TopicSettings;
use millrace_control::IngestError;
use millrace_metadata::{Image, Topic};
use millrace_model::batch::HEADER_LEN;
use millrace_model::builder::BatchBuilder;
use millrace_model::record::encode::{HeaderSource, RecordParts, encoded_len};
use millrace_model::{Batch, Message, Offset, PartitionId, message, partition_of_key};
use millrace_partition::RecordRejection;
use millrace_protocol::ErrorCode;
use millrace_topic_io::TopicIo;
use millrace_topic_io::output::{not_accepted, refusal};
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of bytes of all copies of the key.
const KEY_BYTES: usize = 8 << 20;
/// The number of attempts, and the pause between two, while a partition gets another leader.
const ATTEMPTS: (usize, Duration) = (30, Duration::from_millis(100));

/// Returns the first values that fit into one batch of a topic, and at least one.
///
/// # Errors
/// Fails if the topic accepts no records, or if the key is too long for so many.
pub(super) fn first_batch<'a>(
    io: &TopicIo,
    topic: &str,
    key: Option<&[u8]>,
    values: &'a [Bytes],
) -> Result<&'a [Bytes], IngestError> {
    let image = io.cluster.image();
    let topic = writable(&image, topic)?;
    if key.map_or(0, <[u8]>::len).saturating_mul(values.len()) > KEY_BYTES {
        return Err(IngestError::Refused(
            message!("the keys of the records have more than {KEY_BYTES} bytes together; post fewer at a time"),
            Vec::new(),
        ));
    }
    if values.len() == 1 {
        return Ok(values);
    }
    let settings = TopicSettings::of(topic, &io.broker_keys(&image));
    let settings = settings.map_err(|error| IngestError::NotNow(Message::of(&error)))?;
    let room = usize::try_from(settings.max_message_bytes.min(settings.segment_bytes)).unwrap_or(usize::MAX);
    let sizes = (0..).zip(values).scan(HEADER_LEN, |size, (offset_delta, value)| {
        let value = Some(&**value);
        let headers = HeaderSource::None;
        *size += encoded_len(&RecordParts { offset_delta, timestamp_delta: 0, key, value, headers });
        Some(*size)
    });
    Ok(values.get(..sizes.take_while(|size| *size <= room).count().max(1)).unwrap_or(values))
}

/// Appends values and their headers, with a common key, to one partition. Returns the partition and the offset of the first. The leader and its plugins
/// get the batch as one of the caller.
///
/// # Errors
/// Fails unless all in-sync replicas have the records.
pub(super) async fn ingest(
    io: &TopicIo,
    caller: &Caller,
    topic: &str,
    partition: Option<i32>,
    key: Option<&[u8]>,
    records: Vec<(Option<&[u8]>, HeaderSource<'_>)>,
) -> Result<IngestAnswer, IngestError> {
    let image = io.cluster.image();
    let topic = writable(&image, topic)?;
    let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    let chosen =
        partition.unwrap_or_else(|| partition_of_key(key.unwrap_or(&io.random.u64().to_le_bytes()), partitions));
    let Some(at) = image.locate(&topic.name, PartitionId::new(chosen)) else {
        let reason = message!("{} has no partition {chosen}; choose one from 0 to {}", topic.name, partitions - 1);
        return Err(IngestError::NotFound(reason));
    };
    let count = records.len();
    let mut batch = BatchBuilder::new();
    let now = io.clock.now();
    let appended = records.into_iter().try_for_each(|(value, headers)| batch.append(now, key, value, headers));
    let batch =
        appended.and_then(|()| batch.build()).map_err(|error| IngestError::Refused(Message::of(&error), Vec::new()))?;
    let client = io.client.acting_for(caller);
    for _ in 0..ATTEMPTS.0 {
        let appended = append(io, &client, &PartitionRef::of(topic, at.partition), &batch).await?;
        if let Some(offset) = appended {
            let topic = topic.name.clone();
            return Ok(IngestAnswer { offset: offset.get(), partition: at.partition.get(), records: count, topic });
        }
        tokio::time::sleep(ATTEMPTS.1).await;
        writable(&io.cluster.image(), &topic.name)?;
    }
    Err(explained(io, IngestError::NotNow(message!("partition {chosen} of {} has no leader", topic.name))).await)
}

/// Adds the full disks that can have caused an error.
async fn explained(io: &TopicIo, mut error: IngestError) -> IngestError {
    if let IngestError::NotNow(reason) | IngestError::Unavailable(reason) = &mut error {
        *reason = io.cluster.explain_failed_write(std::mem::take(reason)).await;
    }
    error
}

/// Returns a topic to which clients may write.
fn writable<'a>(image: &'a Image, name: &str) -> Result<&'a Arc<Topic>, IngestError> {
    let missing = |advice: &'static str| {
        IngestError::NotFound(message!(
            "there is no topic {name:.250} that accepts records; {advice}",
            advice = Message::from(advice)
        ))
    };
    match image.topic(name) {
        None => Err(missing("create it with `millrace topic create`, or apply its topic file")),
        Some(_) if name.starts_with("__") => Err(missing("this one belongs to the broker, so choose another")),
        Some(view) if view.view_of.is_some() => Err(missing("this is a view, so post them to its source")),
        Some(mirror) if mirror.is_mirror() => Err(IngestError::Closed(message!(
            "{name} is a read-only mirror topic; post to its original, or make it writable with `millrace topic promote {name}`"
        ))),
        Some(results) if results.build.is_some() => {
            Err(IngestError::Closed(message!("only its query writes to {name}; post to a source of that query")))
        }
        Some(topic) => Ok(topic),
    }
}

/// Returns `None` if the partition has no leader, so that the batch is certainly not stored.
async fn append(
    io: &TopicIo,
    client: &Client,
    partition: &PartitionRef,
    batch: &Batch,
) -> Result<Option<Offset>, IngestError> {
    let (topic, error) = match client.append(partition, batch, Acks::ALL).await {
        Ok(offset) => return Ok(Some(offset)),
        Err(ClientError::NoLeader { .. }) => return Ok(None),
        Err(error) => (&partition.topic, error),
    };
    let Some(response) = error.response() else {
        return Err(explained(io, IngestError::Unavailable(Message::of(&error))).await);
    };
    // A leader that gives a reason names its disk if that is full.
    // Kafka's port has rendered this message for the caller, for whom the client acts.
    let has_reason = response.message.is_some();
    let error = match response.code() {
        // The leader has not heard of the topic yet, or has deleted it.
        Some(ErrorCode::UnknownTopicId | ErrorCode::UnknownTopicOrPartition) => return Ok(None),
        // The topic is writable here, so one of the two nodes has not heard of a change yet.
        Some(ErrorCode::InvalidRequest) => IngestError::NotNow(message!(
            "the leader of {topic} treats it as a mirror topic, or as the results of a query"
        )),
        // This node has permitted it, so one of the two has not heard of a change of the ACLs yet.
        Some(ErrorCode::TopicAuthorizationFailed) => {
            IngestError::NotNow(message!("the leader of {topic} finds no right to write to it"))
        }
        // These are checked before the append. Plugins that cannot run have the same code, and a message.
        Some(ErrorCode::NotEnoughReplicas) => {
            let too_few = || message!("the partition of {topic} has fewer in-sync replicas than min.insync.replicas");
            IngestError::NotNow(response.message.clone().map_or_else(too_few, Message::own))
        }
        // Only a full disk has a message, and it has taken nothing of the batch.
        Some(ErrorCode::KafkaStorageError) if has_reason => {
            IngestError::NotNow(Message::own(response.message.clone().unwrap_or_default()))
        }
        Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) => {
            let size = batch.bytes().len();
            let reason = message!(
                "the topic {topic} refuses a batch of {size} bytes with MESSAGE_TOO_LARGE; raise its max.message.bytes"
            );
            let is_alone = batch.header().records_count == 1;
            let record = is_alone.then(|| RecordRejection { index: 0, reason: "the record is too large".into() });
            IngestError::Refused(reason, record.into_iter().collect())
        }
        _ if response.is_of_records() => {
            let (reason, records) = refusal(topic, response);
            IngestError::Refused(Message::own(reason.to_string()), records)
        }
        _ => IngestError::Unavailable(Message::of(&not_accepted(error))),
    };
    Err(if has_reason { error } else { explained(io, error).await })
}
