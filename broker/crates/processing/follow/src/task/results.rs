//! The part of a transaction that writes: the results of the plugin, and the dead letters for its faults.

use super::Task;
use crate::error::offset_at;
use crate::{FollowError, retraction};
use millrace_client::Producer;
use millrace_dead_letter_format::AttachmentMark;
use millrace_dead_letters::follow::{Origin, collect, reference};
use millrace_metadata::FaultPolicy;
use millrace_metrics::RecordBalance;
use millrace_model::{Batch, Compression, Offset};
use millrace_partition::{RecordOffsets, RecordRejection};
use millrace_plugins::Processed;
use millrace_topic_io::{TopicError, output};
use std::collections::BTreeSet;
use std::sync::Arc;

impl Task {
    /// Produces the results of the plugin for records with these offsets. Returns what has become of those.
    pub(super) async fn produce(
        &self,
        producer: &mut Producer,
        (records, offsets): (Batch, Arc<[Offset]>),
        processed: Processed,
        codec: Compression,
        retracts: bool,
    ) -> Result<RecordBalance, FollowError> {
        let partition = self.at.partition;
        let outputs = self.attached.outputs(&self.io)?;
        let Processed { batch: kept, mut dead_letters, late_dead_letters, unfit, routes, balances, deferred, .. } =
            processed;
        dead_letters.extend(late_dead_letters);
        let mut balance = balances.first().copied().unwrap_or_default();
        let (kept, to) = (kept.unwrap_or_else(|| records.clone()), Arc::clone(&outputs));
        let retracted = retracts.then(|| records.clone());
        let distribute = move || match &retracted {
            None => output::distribute(&kept, &routes, partition, codec, &to.plugin),
            Some(read) => retraction::distribute((read, deferred), &kept, &routes, partition, codec, &to.plugin),
        };
        let batches = self.io.compute(distribute).await??;
        let mut refused = self.io.produce(producer, batches).await?;
        refused.extend(unfit);
        let context = self.context(RecordOffsets::Each(Arc::clone(&offsets)));
        let sources = BTreeSet::from_iter(refused.iter().map(|record| record.index)).len() as u64;
        let (results, is_dead_letter) =
            (refused.len() as u64, self.attached.attachment.on_fault == FaultPolicy::DeadLetter);
        balance.refuse(sources, results, is_dead_letter);
        let refused = self.attached.stage.refused_by_output(refused, &context);
        dead_letters.extend(refused.map_err(|halt| FollowError::halted(halt, &offsets))?);
        if dead_letters.is_empty() {
            return Ok(balance);
        }
        // Several outputs may refuse the same record.
        dead_letters.sort_by_key(|refusal| refusal.index);
        dead_letters.dedup_by_key(|refusal| refusal.index);
        let (now, from, rejections) = (self.io.clock.now(), self.origin(Arc::clone(&offsets)), dead_letters.clone());
        let refused =
            self.send_dead_letters(producer, codec, move || collect(now, &records, &rejections, &from)).await?;
        for RecordRejection { index, reason } in refused {
            let Some(dead_letter) = usize::try_from(index).ok().and_then(|it| dead_letters.get(it)) else {
                return Err(FollowError::DeadLetterRefused { reason, record: None });
            };
            let error = FollowError::DeadLetterRefused { reason, record: offset_at(&offsets, dead_letter.index) };
            self.send_reference(producer, &dead_letter.reason, error).await?;
        }
        Ok(balance)
    }

    /// Applies the fault policy to the batch at an offset, whose records cannot be read. Returns the error if the
    /// plugin must stop before it.
    pub(super) async fn skip(
        &self,
        producer: &mut Producer,
        at: Offset,
        error: &TopicError,
    ) -> Result<Option<FollowError>, FollowError> {
        let reason = format!("the batch at offset {at} cannot be read: {error}");
        let error = FollowError::Halted { reason: reason.clone(), record: Some(at) };
        match self.attached.stage.unreadable(&reason, &self.context(RecordOffsets::From(at))) {
            Ok(true) => self.send_reference(producer, &reason, error).await?,
            Ok(false) => {}
            Err(halt) => return Ok(Some(FollowError::halted(halt, &[]))),
        }
        Ok(None)
    }

    /// Writes a dead letter that only names the record of an error. Fails with that error if this is impossible, too,
    /// or if the record would be deleted.
    async fn send_reference(
        &self,
        producer: &mut Producer,
        reason: &str,
        error: FollowError,
    ) -> Result<(), FollowError> {
        let image = self.io.cluster.image();
        let is_kept =
            image.topic_by_id(self.at.topic).is_some_and(|it| it.followers().all(|(_, it)| !it.deletes_processed));
        let Some(offset) = error.record().filter(|_| is_kept) else { return Err(error) };
        let dead_letter = reference(self.io.clock.now(), reason, &self.origin([offset].into()));
        let refused = self.send_dead_letters(producer, Compression::None, move || dead_letter).await?;
        if refused.is_empty() { Ok(()) } else { Err(error) }
    }

    /// Produces a batch to the dead-letter topic. Returns the records that it refuses.
    async fn send_dead_letters(
        &self,
        producer: &mut Producer,
        codec: Compression,
        dead_letters: impl FnOnce() -> Result<Batch, TopicError> + Send + 'static,
    ) -> Result<Vec<RecordRejection>, FollowError> {
        let (partition, output) = (self.at.partition, self.attached.outputs(&self.io)?.dead_letters.clone());
        let output = output.ok_or(FollowError::NoDeadLetterTopic)?;
        let distribute = move || output::distribute(&dead_letters()?, &[], partition, codec, &[output]);
        Ok(self.io.produce(producer, self.io.compute(distribute).await??).await?)
    }

    fn origin(&self, offsets: Arc<[Offset]>) -> Origin {
        let (topic, plugin) = (Arc::clone(&self.offset_key.topic), self.attached.attachment.plugin.clone());
        let name = self.attached.follow.name.clone();
        let mark = AttachmentMark { topic: self.at.topic, since: self.offset_key.since, name };
        Origin { topic, partition: self.at.partition, offsets, plugin, mark }
    }
}
