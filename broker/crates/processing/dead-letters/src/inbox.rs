//! The inbox of a plugin at the follow stage or of a sink: a topic with the records that only this reader of a topic
//! gets again.
//!
//! The first redrive creates it with the partitions of the source. The reader commits its offset there in its own
//! consumer group. A record has the time of the redrive, so that retention counts from then, and one more header:
//!
//! ```text
//! millrace.redriven: OFFSET TIMESTAMP SINCE [result]
//! ```
//!
//! These are its offset and its timestamp in the source, and the index of the command that had last added or reset the
//! plugin. The last word is there if an earlier step of the plugin's chain has made the record.

use futures::future::BoxFuture;
use millrace_client::{OffsetSpec, Retry};
use millrace_metadata::Topic;
use millrace_model::builder::BatchBuilder;
use millrace_model::record::OwnedRecord;
use millrace_model::{Offset, Timestamp};
use millrace_topic_io::chunk::Chunk;
use millrace_topic_io::{TopicError, TopicIo, topic_config};
use std::time::Duration;

pub use millrace_metadata::inbox_name as name;

/// How long the leaders of new partitions may take to answer.
const OPENING: Duration = Duration::from_secs(15);
const HEADER: &str = "millrace.redriven";
/// The configs that an inbox has whatever the defaults are. It must accept every record that its source has stored.
const CONFIG: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("max.message.bytes", "67108864"), ("segment.bytes", "134217728")];
/// The configs that it takes from the dead-letter topic.
const INHERITED: [&str; 4] = ["min.insync.replicas", "flush.messages", "flush.ms", "retention.ms"];

/// Creates an inbox or adds partitions to it, if necessary. Returns when their leaders answer.
pub fn prepare<'a>(
    io: &'a TopicIo,
    name: &'a str,
    source: &'a Topic,
    dead_letters: &'a Topic,
) -> BoxFuture<'a, Result<(), TopicError>> {
    Box::pin(async move {
        let running = io.cluster.image().brokers().filter(|broker| !broker.fenced && !broker.drained).count();
        let factor = dead_letters.replication_factor().min(running.max(1));
        if !io.ensure_topic(name, source, factor, topic_config(&CONFIG, &INHERITED, dead_letters)).await? {
            return Ok(());
        }
        let is_open = || async {
            let image = io.cluster.image();
            let topic = image.topic(name).ok_or_else(|| TopicError::DeletedAfterCreation(name.to_owned()))?;
            io.offsets(topic, OffsetSpec::HighWatermark).await.map(drop)
        };
        Retry::within(OPENING).run(is_open).await
    })
}

/// Returns a record with an offset in its source as the inbox stores it.
pub fn wrap(mut record: OwnedRecord, offset: Offset, (since, is_result): (u64, bool), now: Timestamp) -> OwnedRecord {
    let kind = if is_result { " result" } else { "" };
    let text = format!("{offset} {} {since}{kind}", std::mem::replace(&mut record.timestamp, now).get());
    record.headers.push((HEADER.into(), Some(text.into())));
    record
}

/// Restores the records of an inbox for which `is_wanted` returns true, given their offset in the source and `SINCE`.
/// Returns them with their offsets in the inbox, the offset of each in the source, and whether they are results. The chunk ends
/// where that changes.
pub fn restore(
    mut chunk: Chunk,
    is_wanted: impl Fn(Offset, u64) -> bool,
) -> Result<(Chunk, Vec<Offset>, bool), TopicError> {
    let (mut records, mut offsets, mut origins) = (BatchBuilder::new(), Vec::new(), Vec::new());
    let mut are_results = None;
    for (at, mut record) in chunk.owned_records()? {
        let header = record.headers.pop().filter(|(key, _)| key == HEADER.as_bytes());
        let (origin, timestamp, since, is_result) = header
            .and_then(|(_, text)| parse(&text?))
            .ok_or(TopicError::InvalidHeader { offset: at, header: HEADER })?;
        if *are_results.get_or_insert(is_result) != is_result {
            chunk.next = at;
            break;
        }
        if is_wanted(origin, since) {
            OwnedRecord { timestamp, ..record }.lend(|record| record.append_to(&mut records))?;
            offsets.push(at);
            origins.push(origin);
        }
    }
    let records = (!records.is_empty()).then(|| records.build()).transpose()?;
    Ok((Chunk { records, offsets, ..chunk }, origins, are_results == Some(true)))
}

/// Returns the offset in the inbox and that in the source of each record that is no result.
pub fn stored_offsets(chunk: &Chunk) -> Result<Vec<(Offset, Offset)>, TopicError> {
    let (mut offsets, mut found) = (chunk.offsets.iter().copied(), Vec::new());
    chunk.for_each(|record| {
        let header = record.headers().last(HEADER.as_bytes()).and_then(|header| parse(header.value?));
        found.extend(offsets.next().zip(header.and_then(|(origin, _, _, is_result)| (!is_result).then_some(origin))));
    })?;
    Ok(found)
}

fn parse(text: &[u8]) -> Option<(Offset, Timestamp, u64, bool)> {
    let mut words = str::from_utf8(text).ok()?.split(' ');
    let (offset, timestamp) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    Some((Offset::new(offset), Timestamp::new(timestamp), words.next()?.parse().ok()?, words.next() == Some("result")))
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
