//! Deletes the first records of partitions, and counts them before.

use super::{TopicService, existing};
use millrace_access::{Caller, Operation, Resource};
use millrace_api::{ErrorKind, TrimAnswer, TrimPoint, TrimRequest, TrimmedPartition, is_topic_of_brokers};
use millrace_client::{Client, ClientError, Isolation, OffsetSpec, PartitionRef};
use millrace_config::kafka_keys::{BrokerKeys, TopicSettings};
use millrace_control::requests::{chosen, client_for, failure, offsets, refusal};
use millrace_control::{ControlError, required};
use millrace_control_plan::impact::{Counter, Deletions};
use millrace_metadata::Topic;
use millrace_model::{IntoOrdered as _, Message, message};

impl TopicService {
    /// Deletes the records before a place, or only counts them.
    ///
    /// # Errors
    /// Fails if records cannot be deleted from the topic, or if a leader does not answer. The error says whether some are.
    pub async fn trim(&self, caller: &Caller, name: &str, request: &TrimRequest) -> Result<TrimAnswer, ControlError> {
        self.guard.authorize(caller, Operation::Delete, Resource::topic(name))?;
        let (io, image, client) = (required(&self.io)?, self.metadata.image(), client_for(&self.io, caller)?);
        let topic = existing(&image, name)?;
        check(topic, &io.broker_keys(&image))?;
        let topic_id = topic.id.get().to_string();
        if request.expect.as_ref().is_some_and(|shown| shown.topic_id != topic_id) {
            let reason =
                message!("{name} was deleted and created again after the trim was shown, so nothing is deleted");
            return Err(refusal(ErrorKind::Conflict, reason));
        }
        let chosen = chosen(&image, topic, request.partitions.as_deref())?;
        let mut partitions = ranges(&client, &chosen, request.before).await?;
        if let Some(shown) = &request.expect {
            keep_unshown(&mut partitions, shown);
        }
        let mut exact = true;
        let counter = Counter::new(io, &image);
        for it in &mut partitions {
            let counted = counter.in_partition(topic, it.partition, it.before..it.after).await;
            (it.records, exact) = (counted.records, exact && !counted.is_bound);
        }
        let deletions = Deletions { guard: &self.guard, caller, io, stats: required(&self.stats)?, image: &image };
        let deleted = partitions.iter().map(|it| (it.partition, it.before..it.after)).into_map();
        let warnings = deletions.of_trim(topic, &deleted).await;
        if !request.dry_run {
            let subject = message!("the trim of {name} is incomplete, and some partitions may be trimmed");
            delete(&client, name, chosen, &partitions).await.map_err(|error| failure(&subject, &error))?;
        }
        Ok(TrimAnswer { topic_id, partitions, exact, applied: !request.dry_run, warnings })
    }
}

/// DeleteRecords has no dry run, and its errors have no messages.
fn check(topic: &Topic, keys: &BrokerKeys) -> Result<(), ControlError> {
    let reason = match topic {
        _ if topic.replica_of().is_some() => "is a read replica; trim its original in the other cluster",
        _ if topic.view_of.is_some() => "is a view, which stores nothing; trim its source",
        _ if is_topic_of_brokers(&topic.name) => "is an internal topic, and the broker needs its records",
        _ if TopicSettings::of(topic, keys).is_ok_and(|it| it.compact && !it.delete) => {
            "has cleanup.policy=compact; set it to compact,delete for the trim"
        }
        _ => return Ok(()),
    };
    Err(refusal(ErrorKind::Conflict, message!("{} {reason}", topic.name, reason = Message::from(reason))))
}

/// Returns the first offset of each partition before and after a trim.
async fn ranges(
    client: &Client,
    chosen: &[PartitionRef],
    point: TrimPoint,
) -> Result<Vec<TrimmedPartition>, ControlError> {
    let starts = offsets(client, chosen, OffsetSpec::LogStart).await?;
    let ends = offsets(client, chosen, OffsetSpec::HighWatermark).await?;
    let wanted = match point {
        TrimPoint::End => ends.clone(),
        TrimPoint::Offset(offset) => vec![offset; chosen.len()],
        TrimPoint::Time(time) => {
            let found = offsets(client, chosen, OffsetSpec::Time(time, Isolation::ReadUncommitted)).await?;
            found.into_iter().zip(&ends).map(|(found, end)| if found < 0 { *end } else { found.min(*end) }).collect()
        }
    };
    let range = |((partition, wanted), (before, end)): ((&PartitionRef, i64), (i64, i64))| {
        let PartitionRef { topic, index, .. } = partition;
        if !(0..=end).contains(&wanted) {
            let reason = message!(
                "partition {index} of {topic} ends at {end}; choose an offset from 0 to that, or other partitions"
            );
            return Err(refusal(ErrorKind::Conflict, reason));
        }
        Ok(TrimmedPartition { partition: index.get(), before, after: wanted.max(before), records: 0 })
    };
    chosen.iter().zip(wanted).zip(starts.into_iter().zip(ends)).map(range).collect()
}

/// Spares the records that a dry run has not counted. They may have arrived since, even in new partitions.
fn keep_unshown(partitions: &mut [TrimmedPartition], shown: &TrimAnswer) {
    let ends = shown.partitions.iter().map(|trimmed| (trimmed.partition, trimmed.after)).into_map();
    for trimmed in partitions {
        let end = ends.get(&trimmed.partition).copied().unwrap_or(0);
        trimmed.after = trimmed.after.min(end).max(trimmed.before);
    }
}

async fn delete(
    client: &Client,
    topic: &str,
    chosen: Vec<PartitionRef>,
    trimmed: &[TrimmedPartition],
) -> Result<(), ClientError> {
    let changed = chosen.into_iter().zip(trimmed).filter(|(_, it)| it.after > it.before);
    let changed: Vec<_> = changed.map(|(partition, it)| (partition, it.after)).collect();
    for (leader, led) in client.by_leader(changed, |(partition, _)| partition).await? {
        let offsets: Vec<_> = led.iter().map(|(partition, offset)| (partition.index.get(), *offset)).collect();
        client.delete_records(leader, topic, &offsets).await?;
    }
    Ok(())
}
