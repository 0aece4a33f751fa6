//! Reports the records that no consumer of a queue will get, and that have no dead letter.

use crate::task::Task;
use millrace_problems::Code;

impl Task {
    /// Reports records that were deleted from the log before they were done.
    pub fn report_lost(&self, records: i64) {
        if records > 0 {
            tracing::warn!(group = ?self.queue.key.group, topic = self.topic, records, "records were deleted before a share group acknowledged them");
            let cause = format!(
                "up to {records} records were deleted from the log, for example by \
                 retention, before the share group acknowledged them"
            );
            let next_step = "set or raise `hold-retention` in the queue's [[queue]] table, raise retention.ms or \
                retention.bytes of the topic, or add consumers to the group";
            self.report_loss(Code::RecordsSkipped, records, cause, next_step);
        }
    }

    /// Reports records that have become dead, unless the queue has a dead-letter topic.
    pub fn report_given_up(&self, records: i64) {
        if records > 0 && self.queue.look(|it| it.settings.dead_letters.is_none()) == Some(true) {
            let cause =
                format!("the share group has given up {records} records, and has no dead-letter topic for them");
            let next_step = "set `dead-letter-topic` in the queue's [[queue]] table, so that a redrive can deliver \
                such records again; `millrace group seek` delivers all records again from an earlier offset";
            self.report_loss(Code::JobsGivenUp, records, cause, next_step);
        }
    }

    fn report_loss(&self, code: Code, records: i64, cause: String, next_step: &str) {
        let problems = self.queues.context().node.cluster.problems();
        problems.report_loss((code, self.subject()), records.unsigned_abs(), cause, next_step.to_owned());
    }
}
