//! The part of a task that processes its inbox: the dead letters that were given back to this plugin alone.
//!
//! The offset in the inbox is committed with the outputs and the state, as that in the topic is. It remains when the
//! plugin is reset.

use super::{RECORDS_OF_AGGREGATE, Task};
use crate::changelog::Changelog;
use crate::claim::{Claim, OffsetKey};
use crate::{FollowError, lag};
use millrace_client::{GroupOffset, OffsetSpec, PendingOffsets};
use millrace_dead_letters::inbox;
use millrace_metadata::{Image, Topic};
use millrace_metrics::RecordBalance;
use millrace_model::{Offset, PartitionId};
use millrace_topic_io::TopicIo;
use millrace_topic_io::chunk::Chunk;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The shortest and the longest time between two looks into an inbox. A change of the metadata ends the wait, and each redrive makes one.
const INTERVAL: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// The next records of an inbox.
#[derive(Debug)]
pub(super) struct Arrival {
    inbox: Arc<Topic>,
    /// The offsets before them that were deleted unread.
    deleted: Range<Offset>,
    chunk: Chunk,
}

/// Waits for records in the inbox of a task. It has a task of its own, so that an inbox without a leader does not hold up the topic.
#[derive(Debug, Default)]
pub(super) struct InboxWatch(JoinSet<Arrival>);

impl InboxWatch {
    /// Returns the records after the committed offset. Dropping the future loses nothing.
    pub async fn next(&mut self, task: &Task) -> Result<Arrival, FollowError> {
        if self.0.is_empty() {
            self.0.spawn(watch(Arc::clone(&task.io), task.offset_key.clone()));
        }
        let ended = self.0.join_next().await.ok_or(FollowError::NotWatched)?;
        ended.map_err(FollowError::InboxWatch)
    }
}

async fn watch(io: Arc<TopicIo>, key: OffsetKey) -> Arrival {
    let (name, partition) = (inbox::name(&key.topic, &key.group), PartitionId::new(key.partition));
    let find = |image: &Image| image.topic(&name).filter(|inbox| inbox.partition(partition).is_some()).cloned();
    let mut images = io.cluster.watch();
    loop {
        let found = images.wait_for(|image| find(image).is_some()).await.ok().and_then(|image| find(&image));
        let Some(inbox) = found else { return std::future::pending().await };
        match look(&io, &inbox, &key).await {
            Ok(Some(arrival)) => return arrival,
            Ok(None) => drop(timeout(INTERVAL.1, images.changed()).await),
            Err(error) => tracing::debug!(inbox = name, %partition, %error, "an inbox cannot be read now"),
        }
        sleep(INTERVAL.0).await;
    }
}

async fn look(io: &TopicIo, inbox: &Arc<Topic>, key: &OffsetKey) -> Result<Option<Arrival>, FollowError> {
    let (partition, wanted) = (PartitionId::new(key.partition), [(inbox.name.as_str().into(), key.partition)]);
    let saved = io.client.group_offsets(&key.group, Some(&wanted), PendingOffsets::Fail).await?.pop();
    let saved = saved.filter(|saved| saved.metadata == inbox.id.get().to_string());
    let offset = saved.map_or(Offset::ZERO, |saved| Offset::new(saved.offset));
    let from = io.client.offset(inbox, partition, OffsetSpec::LogStart).await?.max(offset);
    let end = io.client.offset(inbox, partition, OffsetSpec::LastStable).await?;
    let arrival = |chunk| Arrival { inbox: Arc::clone(inbox), deleted: offset..from, chunk };
    if from >= end {
        return Ok((from != offset).then(|| arrival(Chunk::empty(from))));
    }
    let chunk = io.fetch(inbox, partition, from..end, RECORDS_OF_AGGREGATE).await?;
    Ok((chunk.next > from).then(|| arrival(chunk)))
}

impl Task {
    /// Processes records of the inbox in one transaction. `offset` is that in the topic, which does not change.
    pub(super) async fn process_redriven(
        &self,
        Arrival { inbox, deleted, chunk }: Arrival,
        claim: &mut Claim,
        changelog: Option<&Changelog>,
        offset: Offset,
    ) -> Result<(), FollowError> {
        let _turn = self.attached.turns.acquire().await.map_err(FollowError::Closed)?;
        if !deleted.is_empty() {
            lag::report_skipped(self, &inbox.name, deleted);
        }
        let (name, start) = (&inbox.name, self.control.reset.map_or(self.attached.follow.from, |(start, _)| start));
        // A plugin that has begun anew since the redrive may read the record from its topic.
        let is_wanted = |offset, since| since == self.offset_key.since || !claim.history.reads(start, offset);
        let (Chunk { records, offsets, codec, mut next, .. }, origins) = inbox::restore(chunk, is_wanted)?;
        let mut balance = RecordBalance::default();
        if let Some(records) = records {
            let stores = self.stores(changelog).await?;
            let failed = |error: FollowError| match error.record() {
                Some(offset) => FollowError::RedrivenHalted { offset, inbox: name.clone(), source: Box::new(error) },
                None => error,
            };
            let origins = Arc::from(origins);
            let processed = self.call_plugin(&records, &origins, &stores).await.map_err(failed)?;
            next = processed.deferred.and_then(|at| offsets.get(at).copied()).unwrap_or(next);
            // The record has retracted its key when it became a dead letter. Doing so again would delete the values
            // that came after it.
            let produced = self.produce(&mut claim.producer, (records, origins), processed, codec, false);
            balance = produced.await.map_err(failed)?;
        }
        if let Some(changelog) = changelog {
            changelog.write(&self.io, &mut claim.producer, offset).await?;
        }
        let read = GroupOffset::new(name, self.at.partition, next, inbox.id.get().to_string());
        claim.producer.add_offsets(&self.offset_key.group, &[read]).await?;
        self.offset_key.commit(claim, offset).await?;
        self.attached.stage.plugin_metrics().inspect(|metrics| metrics.count(balance));
        Ok(())
    }
}
