//! The internal topics that `repartition = N` has put between two steps.
//!
//! Such a topic is `__repartition.TOPIC.NAME`, with the name of the step that first wrote to it. Its name is part of
//! those of a changelog and a group, so it cannot become a merged topic. No file creates one any more, and a file keeps
//! it for as long as it has a step on each of its sides.

use crate::{Attachment, Image, REPARTITION_PREFIX, is_merged};

impl Image {
    /// Returns the internal topic that must stay directly before the step `next` of a file, unless it has none or a
    /// merged one. `steps` are the names of those that precede it in the file and read the topic `source`.
    pub fn stored_topic_before(&self, source: &str, steps: &[String], next: &str) -> Option<&str> {
        let source = self.topic(source)?;
        let chain = steps.iter().map(|step| source.chain_of(step)).find(|chain| !chain.is_empty())?;
        // Both sides can have a step with this name. The first one in the file is then that of the writers.
        let is_next = |step: &Attachment| step.is_step(next);
        if chain.iter().copied().any(is_next) && steps.iter().all(|step| step != next) {
            return None;
        }
        let output = chain.last()?.outputs.first()?;
        let is_between_steps = output.starts_with(REPARTITION_PREFIX) && !is_merged(output);
        let is_read = self.topic(output)?.attachments.iter().any(is_next);
        (is_between_steps && is_read).then_some(output.as_str())
    }
}
