//! The problems of the stages produce and fetch: plugins that cannot run, and records that the consumers of a view cannot get past.

use super::error::AttachmentError;
use millrace_metadata::Stage;
use millrace_partition::StageContext;
use millrace_problems::{Code, Problems, Slot};
use std::sync::Arc;
use std::time::Duration;

/// Clients retry much more often, so a problem that none of them has met for this long is over.
const RETRIED_WITHIN: Duration = Duration::from_secs(15);

/// The problems of one pipeline. They end with it.
#[derive(Debug)]
pub(super) struct Standstill {
    topic: Arc<str>,
    is_view: bool,
    start: Slot,
    batches: Slot,
}

impl Standstill {
    /// Returns `None` at the stage follow, whose tasks report their own problems.
    pub fn new(problems: &Problems, topic: &str, stage: Stage) -> Option<Arc<Self>> {
        let stage = Some(stage).filter(|stage| *stage != Stage::Follow)?;
        let [start, batches] = [(); 2].map(|()| problems.slot(Code::PluginHalted, format!("topic {topic}")));
        Some(Arc::new(Self { topic: topic.into(), is_view: stage == Stage::Fetch, start, batches }))
    }

    /// Notes the result of a start of the plugins.
    pub fn started(&self, error: Option<&AttachmentError>) {
        let Some(error) = error else { return self.start.clear() };
        self.start.report(
            format!("its plugins do not start, so its clients get a retriable error: {error}"),
            "remove the cause, or apply a corrected topic file; the next batch starts them again",
        );
    }

    /// Notes a batch for which the plugins could not run.
    pub fn unavailable(&self, reason: &str) {
        self.batches.report_for(
            RETRIED_WITHIN,
            format!("its plugins cannot run, so its clients get a retriable error: {reason}"),
            format!("remove the cause; `millrace plugin refusals {}` has more", self.topic),
        );
    }

    /// Notes a batch that the plugins have refused for good. A producer gets the reason, but the consumers of a view stand before that batch.
    pub fn refused(&self, context: &StageContext, reason: &str) {
        if self.is_view {
            let offset = context.offsets.of(0).map(|offset| format!(" at offset {offset}")).unwrap_or_default();
            self.batches.report_for(
                RETRIED_WITHIN,
                format!("its consumers stand before the batch{offset} of partition {}: {reason}", context.partition),
                format!("apply another config or on-fault; `millrace plugin refusals {}` names the record", self.topic),
            );
        }
    }
}
