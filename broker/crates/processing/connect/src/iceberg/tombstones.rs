//! Stops a table with a key before it passes offsets from which compaction may have removed a tombstone that it needs.
//!
//! Compaction keeps a tombstone for `delete.retention.ms` after it has removed the earlier records of its key. So a table
//! is safe for that time after it was empty, or had all records. Later, it may pass only offsets that lack no record.
//! The timestamps of the records do not count, because producers choose them.

use super::redriven::read_chunk;
use super::table::OpenTable;
use crate::error::TaskError;
use crate::feed::Feed;
use crate::fetch::{Fetched, boundary};
use crate::retry::retried;
use millrace_client::{OffsetSpec, PartitionRef};
use millrace_config::kafka_keys::TopicSettings;
use millrace_config::units::show_age;
use millrace_iceberg::{CaughtUp, Doubt};
use millrace_model::{IntoOrdered as _, Offset, TopicPartition};
use millrace_plugin_host::connector::Failure;
use millrace_topic_io::{TopicError, TopicIo};
use std::ops::Range;
use std::sync::Arc;

/// How often the ends of the logs are noted within the retention.
const SAMPLES: usize = 32;
/// The least milliseconds between two commits of an idle table that only say that it is up to date.
const IDLE_COMMITS_MS: i64 = 600_000;
/// The most records of a new table that are read again to rule out a loss.
const MOST_RECOUNTED: usize = 1 << 18;

impl OpenTable {
    /// Follows the configs of the topics, and returns what holds for a table that has caught up now.
    fn caught_up_now(&mut self) -> CaughtUp {
        let (io, watch) = (&self.context.io, &mut self.tombstones);
        let image = io.cluster.image();
        if watch.index.replace(image.index()) != Some(image.index()) {
            let (ids, keys) = (self.ways_on.partitions.keys().map(|at| at.topic).into_set(), io.broker_keys(&image));
            let settings = |id| TopicSettings::of(image.source(image.topic_by_id(id)?), &keys).ok();
            let compacted = ids.into_iter().filter_map(settings).filter(|it| it.compact);
            let shortest = compacted.filter_map(|it| i64::try_from(it.delete_retention.as_millis()).ok()).min();
            let before = std::mem::replace(&mut watch.retention_ms, shortest.unwrap_or(i64::MAX));
            watch.sampled = watch.sampled.filter(|_| before == watch.retention_ms);
            // A longer retention does not help a tombstone whose end compaction has already set.
            for earlier in watch.samples.iter_mut().map(|it| &mut it.0).chain(&mut self.checks.caught_up) {
                earlier.retention_ms = earlier.retention_ms.min(watch.retention_ms);
            }
        }
        CaughtUp { at_ms: io.clock.now(), retention_ms: watch.retention_ms }
    }

    /// Notes up to which time the table has all records. Returns true if that is worth a commit without records.
    pub async fn note_catching_up(&mut self, feed: &Feed, is_closing: bool) -> bool {
        if self.key_columns().is_none() || self.partitions.is_empty() {
            return false;
        }
        let now = self.caught_up_now();
        let pause = (now.retention_ms / SAMPLES as i64).max(500);
        let pause = if self.tombstones.samples.is_empty() { pause.min(60_000) } else { pause };
        if !is_closing && self.tombstones.sampled.is_none_or(|last| now.at_ms.since(last) >= pause) {
            let (ends, watch) = (self.log_ends(OffsetSpec::LastStable).await, &mut self.tombstones);
            if watch.samples.len() == SAMPLES {
                watch.samples.pop_front();
            }
            watch.samples.extend(ends.map(|ends| (now, ends)));
            watch.sampled = Some(now.at_ms);
        }
        let is_reached =
            |(at, end): &(TopicPartition, Offset)| feed.partitions.get(at).is_some_and(|it| it.next >= *end);
        while let Some((caught_up, _)) = self.tombstones.samples.pop_front_if(|it| it.1.iter().all(is_reached)) {
            self.checks.caught_up = Some(caught_up);
        }
        let known = *self.checks.caught_up.get_or_insert(now);
        let least = (known.retention_ms / 8).max(if is_closing { 0 } else { IDLE_COMMITS_MS });
        let is_stale = |it: CaughtUp| it.retention_ms != known.retention_ms || known.at_ms.since(it.at_ms) > least;
        self.committed.as_ref().is_some_and(|it| it.checks.caught_up.is_none_or(is_stale))
    }

    /// Returns false if the table must stop before these records.
    pub async fn check_tombstones(&mut self, feed: &Feed, fetched: &Fetched) -> Result<bool, Failure> {
        let (Fetched { at, from, chunk, missing, .. }, io) = (fetched, Arc::clone(&self.context.io));
        if missing.is_some() || !self.previewer().needs_order() || !self.ways_on.partitions.contains_key(at) {
            return Ok(true);
        }
        let now = self.caught_up_now();
        if self.committed.is_none() && self.checks.caught_up.is_none() {
            self.tombstones.backfill = Some(Default::default());
        }
        let known = *self.checks.caught_up.get_or_insert(now);
        let behind = now.at_ms.since(known.at_ms);
        if behind >= known.retention_ms
            && chunk.next.since(*from) > chunk.offsets.len() as i64
            && self.key_columns().is_some()
            && retried(|| has_gap(&io, *at, *from..chunk.next)).await?
        {
            if !self.is_backfill_in_logs(feed).await? {
                self.stop_for(Doubt::Tombstones(self.explain_gap(feed, fetched, behind)));
                return Ok(false);
            }
            self.checks.caught_up = Some(now);
            self.tombstones.samples.clear();
        }
        if let Some((ranges, count)) = &mut self.tombstones.backfill {
            let range = ranges.entry(*at).or_insert(*from..*from);
            *count += chunk.offsets.len() - chunk.offsets.partition_point(|it| *it < range.end);
            range.end = range.end.max(chunk.next);
        }
        self.tombstones.backfill.take_if(|(_, count)| *count > MOST_RECOUNTED);
        Ok(true)
    }

    /// Returns true if the logs still have all records of the table. Compaction has then reached no tombstone for them.
    async fn is_backfill_in_logs(&mut self, feed: &Feed) -> Result<bool, Failure> {
        let (Some((ranges, count)), context) = (&self.tombstones.backfill, &*self.context) else { return Ok(false) };
        let mut found = 0;
        for (at, range) in ranges {
            let source = (*at, feed.partitions.get(at).ok_or(TaskError::TopicDeleted)?);
            let mut next = retried(|| boundary(&context.io, *at, OffsetSpec::LogStart)).await?.max(range.start);
            while next < range.end {
                let chunk = read_chunk(context, source, next..range.end).await?;
                (next, found) = (chunk.next, found + chunk.offsets.len());
            }
        }
        Ok(found == *count)
    }

    fn explain_gap(&self, feed: &Feed, Fetched { at, from, .. }: &Fetched, behind_ms: i64) -> String {
        let present = feed.partitions.get(at).map(|it| ((Arc::clone(&it.topic), at.partition), Some(it.next)));
        format!(
            "it may keep deleted rows: it has not caught up for {}, which is longer than delete.retention.ms, and \
             compaction has removed records of {} from offset {from} on, perhaps tombstones. To fill it anew, drop the \
             table, {}. To continue with the rows that it has, {}. To prevent this, raise delete.retention.ms",
            show_age(behind_ms),
            self.ways_on.name_of(*at),
            self.ways_on.steps_to(None),
            self.ways_on.steps(&present.into_map())
        )
    }
}

/// Returns true if the stored log lacks records. Markers, aborted records and those that a view hides are no gaps.
async fn has_gap(io: &TopicIo, at: TopicPartition, mut offsets: Range<Offset>) -> Result<bool, TaskError> {
    let image = io.cluster.image();
    let topic = image.source(image.topic_by_id(at.topic).ok_or(TaskError::TopicDeleted)?);
    while !offsets.is_empty() {
        let (batches, _) = io.client.stable_batches(PartitionRef::of(topic, at.partition), offsets.start).await?;
        if batches.is_empty() {
            let (topic, partition, offset) = (topic.name.clone(), at.partition, offsets.start);
            return Err(TopicError::Uncommitted { topic, partition, offset }.into());
        }
        for header in batches.iter().map(|it| it.header()) {
            let span = header.next_offset().since(header.base_offset.min(offsets.start));
            if !offsets.is_empty() && span > i64::from(header.records_count) {
                return Ok(true);
            }
            offsets.start = header.next_offset();
        }
    }
    Ok(false)
}
