//! The inbox of a plugin at the stage follow or of a sink: a topic with the records that only this reader of a topic gets again.
//!
//! The first redrive creates it with the partitions of the source. The reader commits its position there in its own consumer group. A record has
//! the time of the redrive, so that retention counts from then, and one more header:
//!
//! ```text
//! millrace.redriven: OFFSET TIMESTAMP SINCE
//! ```
//!
//! These are its offset and its timestamp in the source, and the index of the command that had last added or reset the plugin.

use super::letter::OwnedRecord;
use super::patiently;
use crate::Parts;
use crate::error::FollowError;
use crate::source::Chunk;
use millrace_client::OffsetSpec;
use millrace_metadata::{Command, INBOXES, NewPartitions, NewTopic, Placement, Topic};
use millrace_model::builder::BatchBuilder;
use millrace_model::{ContentHash, Offset, Timestamp, TopicId};

const HEADER: &str = "millrace.redriven";
/// The configs that an inbox has whatever the defaults are. It must accept every record that its source has stored.
const CONFIG: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("max.message.bytes", "67108864"), ("segment.bytes", "134217728")];
/// The configs that it takes from the dead-letter topic.
const INHERITED: [&str; 4] = ["min.insync.replicas", "flush.messages", "flush.ms", "retention.ms"];

/// Returns the name of the inbox for a reader of a topic. `group` is the consumer group with the reader's positions.
pub(crate) fn name(topic: &str, group: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c } else { '-' };
    let reader: String = group.rsplit('/').next().unwrap_or(group).chars().map(plain).collect();
    let hash = ContentHash::of(format!("{topic}/{group}").as_bytes()).to_string();
    format!("{INBOXES}{topic:.140}.{reader:.64}.{hash:.12}")
}

/// Creates an inbox or adds partitions to it, if necessary. Returns when their leaders answer.
pub(super) async fn prepare(parts: &Parts, name: &str, source: &Topic, letters: &Topic) -> Result<(), FollowError> {
    let (image, seed) = (parts.cluster.image(), parts.random.u64());
    let partitions = i32::try_from(source.partitions.len()).unwrap_or(i32::MAX);
    let command = match image.topic(name) {
        Some(topic) if topic.partitions.len() >= source.partitions.len() => return Ok(()),
        Some(topic) => {
            let more = NewPartitions { topic: topic.id, total: partitions, assignment: None, seed };
            Command::CreatePartitions { topics: vec![more] }
        }
        None => {
            let mut config = letters.config.clone();
            config.retain(|key, _| INHERITED.contains(&key.as_str()));
            config.extend(CONFIG.map(|(key, value)| (key.to_owned(), value.to_owned())));
            let running = image.brokers().filter(|broker| !broker.fenced && !broker.drained).count();
            let factor = i16::try_from(letters.replication_factor().min(running.max(1))).unwrap_or(i16::MAX);
            let (id, placement) = (TopicId::random(&*parts.random), Placement::Spread { partitions, factor, seed });
            let topic = NewTopic { id, name: name.to_owned(), placement, config, attachments: Vec::new() };
            Command::CreateTopics { topics: vec![topic] }
        }
    };
    let proposed = parts.cluster.propose(Command::All(vec![command])).await;
    proposed.map_err(|error| FollowError::new(format!("the topic {name} cannot be created: {error}")))?;
    let is_open = || async {
        let image = parts.cluster.image();
        let topic = image.topic(name).ok_or_else(|| FollowError::new(format!("{name} was deleted")))?;
        let partitions: Vec<_> = topic.numbered().map(|(partition, _)| partition).collect();
        parts.client.offsets(topic, &partitions, OffsetSpec::HighWatermark).await?;
        Ok(())
    };
    patiently(is_open).await
}

/// Returns a record with an offset in its source as the inbox stores it.
pub(super) fn wrap(mut record: OwnedRecord, offset: Offset, since: u64, now: Timestamp) -> OwnedRecord {
    let text = format!("{offset} {} {since}", std::mem::replace(&mut record.timestamp, now).get());
    record.headers.push((HEADER.into(), Some(text.into())));
    record
}

/// Restores the records of an inbox for which `is_wanted` returns true, given their offset in the source and `SINCE`. Returns them with their
/// offsets in the inbox, and the offset of each in the source.
pub(crate) fn restore(
    chunk: Chunk,
    is_wanted: impl Fn(Offset, u64) -> bool,
) -> Result<(Chunk, Vec<Offset>), FollowError> {
    let (mut records, mut offsets, mut origins) = (BatchBuilder::new(), Vec::new(), Vec::new());
    for (at, mut record) in OwnedRecord::all(&chunk)? {
        let header = record.headers.pop().filter(|(key, _)| key == HEADER.as_bytes());
        let (origin, timestamp, since) = header
            .and_then(|(_, text)| parse(&text?))
            .ok_or_else(|| FollowError::new(format!("the record at offset {at} has no valid header {HEADER}")))?;
        if is_wanted(origin, since) {
            OwnedRecord { timestamp, ..record }.lend(|record| record.append_to(&mut records))?;
            offsets.push(at);
            origins.push(origin);
        }
    }
    let records = (!records.is_empty()).then(|| records.build()).transpose().map_err(FollowError::new)?;
    Ok((Chunk { records, offsets, ..chunk }, origins))
}

fn parse(text: &[u8]) -> Option<(Offset, Timestamp, u64)> {
    let mut words = str::from_utf8(text).ok()?.split(' ');
    let (offset, timestamp) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    Some((Offset::new(offset), Timestamp::new(timestamp), words.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_metadata::check_topic_name;

    #[test]
    fn every_reader_has_an_inbox_of_its_own_with_a_valid_name() {
        let long = "t".repeat(249);
        let names = [name(&long, "connect-a b"), name(&long, "connect-a/b"), name(&long, &"ü".repeat(300))];
        assert!(names.iter().all(|name| check_topic_name(name).is_ok()) && names[0] != names[1], "{names:?}");
        assert!(name("orders", "millrace-follow/orders/route").starts_with("__redrive.orders.route."));
    }
}
