//! The problems of the stages produce and fetch: plugins that cannot run, and records that the consumers of a view cannot get past or do not get.

use super::error::AttachmentError;
use millrace_metadata::{PluginReference, Stage};
use millrace_model::{Message, ProblemSubject, message};
use millrace_partition::StageContext;
use millrace_problems::{Code, Problems, Slot};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Clients retry much more often, so a problem that none of them has met for this long is over.
const RETRIED_WITHIN: Duration = Duration::from_secs(15);

/// The time for which dropped records stay listed. Their consumers do not come back for them.
const DROPPED: Duration = Duration::from_secs(3600);

/// The problems of one pipeline. They end with it.
#[derive(Debug)]
pub(super) struct StageProblems {
    topic: Arc<str>,
    is_view: bool,
    problems: Problems,
    /// Most of the many topics of a policy never need them.
    slots: OnceLock<Box<Slots>>,
}

#[derive(Debug)]
struct Slots {
    start: Slot,
    batches: Slot,
    dropped: Slot,
}

impl StageProblems {
    /// Returns `None` at the follow stage, whose tasks report their own problems.
    pub fn new(problems: &Problems, topic: &str, stage: Stage) -> Option<Arc<Self>> {
        let stage = Some(stage).filter(|stage| *stage != Stage::Follow)?;
        let is_view = stage == Stage::Fetch;
        Some(Arc::new(Self { topic: topic.into(), is_view, problems: problems.clone(), slots: OnceLock::new() }))
    }

    fn slots(&self) -> &Slots {
        let slot = |code| self.problems.slot(code, ProblemSubject::topic(&self.topic));
        self.slots.get_or_init(|| {
            let [start, batches] = [Code::PluginHalted; 2].map(slot);
            Box::new(Slots { start, batches, dropped: slot(Code::RecordsDropped) })
        })
    }

    /// Notes the result of a start of the plugins.
    pub fn started(&self, error: Option<&AttachmentError>) {
        let Some(error) = error else { return self.slots.get().into_iter().for_each(|slots| slots.start.clear()) };
        self.slots().start.report(
            message!("the plugins of the topic cannot start, so clients get a retriable error: {error}"),
            "fix the cause, or apply a corrected topic file; the broker tries to \
             start the plugins again with the next batch",
        );
    }

    /// Notes a batch for which the plugins could not run.
    pub fn unavailable(&self, reason: &Message) {
        self.slots().batches.report_for(
            RETRIED_WITHIN,
            message!("the plugins of the topic cannot run, so clients get a retriable error: {reason}"),
            message!("fix the cause; `millrace plugin refusals {topic}` shows the details", topic = self.topic),
        );
    }

    /// Notes records of a batch that a view leaves out under the fault policy `drop`. The reasons can have their data, so only the refusals
    /// show those.
    pub fn dropped(&self, context: &StageContext, plugin: &PluginReference, records: u64) {
        if self.is_view && records > 0 {
            let offset = context.offsets.of(0).map(|offset| message!(" at offset {offset}")).unwrap_or_default();
            let partition = context.partition;
            let topic = &self.topic;
            self.slots().dropped.report_for(
                DROPPED,
                message!(
                    "the view drops the records that the plugin {plugin} rejects or fails on, so \
                     its consumers do not get them. Most recently it dropped {records} of the records in the \
                     batch{offset} of partition {partition}"
                ),
                message!(
                    "`millrace plugin refusals {topic}` shows the reasons. Change the plugin's config so that it \
                     accepts these records, or set on-fault = \"halt\" so that the view stops at them instead"
                ),
            );
        }
    }

    /// Removes the problem of dropped records, because the view has another format now.
    pub fn forget_dropped(&self) {
        self.slots.get().into_iter().for_each(|slots| slots.dropped.clear());
    }

    /// Notes a record of a table that a view cannot express.
    pub fn stopped(&self, context: &StageContext, reason: &Message) {
        let offset = context.offsets.of(0).map(|offset| message!(" at offset {offset}")).unwrap_or_default();
        self.slots().batches.report_for(
            RETRIED_WITHIN,
            message!("the readers of the view stop{offset} of partition {}: {reason}", context.partition),
            "move the readers to such a copy. A reader that skips the record keeps outdated rows",
        );
    }

    /// Notes a batch that the plugins have refused for good. A producer gets the reason, but the consumers of a view stand before that batch.
    pub fn refused(&self, context: &StageContext, reason: &Message) {
        if self.is_view {
            let offset = context.offsets.of(0).map(|offset| message!(" at offset {offset}")).unwrap_or_default();
            self.slots().batches.report_for(
                RETRIED_WITHIN,
                message!(
                    "the consumers of the view cannot read past the batch{offset} of partition {partition}: {reason}",
                    partition = context.partition
                ),
                message!(
                    "change the plugin's config or its `on-fault` policy in the topic file; \
                     `millrace plugin refusals {topic}` shows the record",
                    topic = self.topic
                ),
            );
        }
    }
}
