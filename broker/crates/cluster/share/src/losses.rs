//! Reports the records that no consumer of a queue will get, and that have no dead letter.
//!
//! The metadata gets a loss before the stored state passes its records. A crash between the two counts them again.
//! If the metadata does not take the loss in time, the stored state has its number of records until it does, and the
//! next leader reports them.

use crate::task::Task;
use futures::future::BoxFuture;
use millrace_model::lock;
use millrace_problems::Code;
use std::sync::atomic::Ordering;

const KEEP_RECORDS: &str = "add consumers to the group, or raise retention.ms or retention.bytes of the topic; a \
    [[queue]] in the topic's file keeps its jobs while the disk has room, unless `hold-retention` limits that";

impl Task {
    /// Reports records that were deleted from the log before they were done.
    pub fn report_lost(&self, records: i64) {
        if records > 0 {
            tracing::warn!(group = ?self.queue.key.group, topic = self.topic, records, "records were deleted before a share group acknowledged them");
            let cause = format!(
                "up to {records} records were deleted from the log, for example by \
                 retention, before the share group acknowledged them"
            );
            self.report_loss(Code::RecordsSkipped, records, cause, KEEP_RECORDS);
        }
    }

    /// Reports the lost records that the stored state counts, unless this node still has them in its memory.
    pub fn report_inherited(&self, stored: i64) {
        let records = stored.saturating_sub(self.unstored_loss());
        if records > 0 {
            let cause = format!(
                "retention or compaction removed up to {records} records before the share group acknowledged them"
            );
            self.report_loss(Code::RecordsSkipped, records, cause, KEEP_RECORDS);
        }
    }

    /// Returns the number of lost records that the stored state must count, because the metadata does not have them.
    pub fn unstored_loss(&self) -> i64 {
        let cluster = &self.queues.context().node.cluster;
        let records = cluster.problems().unstored_records(Code::RecordsSkipped, self.subject());
        i64::try_from(records).unwrap_or(i64::MAX)
    }

    /// Reports the deleted records that fetches have found.
    pub fn report_deleted(&self) {
        let records = std::mem::take(&mut lock(&self.queue.state).deleted);
        self.report_lost(records);
    }

    /// Reports delayed records that a search of the log has not found again.
    pub fn report_missing(&self, records: i64) {
        let is_deleting = self.queue.source.settings().delete;
        if is_deleting || self.queue.compacted().is_empty() {
            self.report_lost(records);
        } else {
            lock(&self.queue.state).compacted += records;
        }
    }

    /// Reports the records that compaction has removed before they were done, as far as they are not reported yet.
    pub fn report_compacted(&self) {
        let records = {
            let state = &mut *lock(&self.queue.state);
            let mut records = std::mem::take(&mut state.compacted);
            // The other gaps are older than the start offset.
            if let Some(known) = &mut state.compacted_known {
                records = records.min(self.queue.source.compacted_records() - *known);
                *known += records;
            }
            records
        };
        if records > 0 {
            let cause = format!("compaction removed up to {records} records before the share group acknowledged them");
            let next_step = "if each record is a job of its own, set cleanup.policy of the topic to delete, or give each \
                job its own key; a [[queue]] in the topic's file keeps its jobs while the disk has room, unless \
                `hold-retention` or max.compaction.lag.ms limits that";
            self.report_loss(Code::RecordsSkipped, records, cause, next_step);
        }
    }

    /// Returns when the state may be stored, because the metadata has the losses so far or cannot take them.
    pub fn store_losses(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.report_deleted();
            self.report_compacted();
            if !self.has_new_loss.swap(false, Ordering::Relaxed) {
                return;
            }
            let (node, subject) = (&self.queues.context().node, self.subject());
            node.cluster.problems().await_loss(Code::RecordsSkipped, &subject).await;
            // Workers can reject jobs all day, so their acknowledgements wait only for the first entry.
            let (image, now) = (node.cluster.image(), node.clock.earliest().get());
            let key = subject.loss_key();
            let is_listed = image.losses(now).any(|loss| loss.code == Code::JobsGivenUp.name() && loss.subject == key);
            if !is_listed {
                node.cluster.problems().await_loss(Code::JobsGivenUp, &subject).await;
            }
        })
    }

    /// Reports records that have become dead, unless the queue has a dead-letter topic.
    pub fn report_given_up(&self, records: i64) {
        if records > 0 && self.queue.look(|it| it.settings.dead_letters.is_none()) == Some(true) {
            let cause =
                format!("the share group has given up {records} records, and has no dead-letter topic for them");
            let next_step = "describe the group as a [[queue]] without `dead-letter-topic = false`, so that a redrive \
                can deliver such records again; `millrace group seek` delivers all records again from an earlier offset";
            self.report_loss(Code::JobsGivenUp, records, cause, next_step);
        }
    }

    fn report_loss(&self, code: Code, records: i64, cause: String, next_step: &str) {
        let problems = self.queues.context().node.cluster.problems();
        problems.report_loss((code, self.subject()), records.unsigned_abs(), cause, next_step.to_owned());
        self.has_new_loss.store(true, Ordering::Relaxed);
        if code == Code::RecordsSkipped {
            self.queue.update(|deliveries, _| deliveries.store_at_once());
        }
    }
}
