//! The produce stage of a topic that has only policies. There can be thousands of those, so few keep their pipeline between batches.
//!
//! Topics cannot share instances, because a plugin learns its topic when it starts. Metrics and problems outlast the pipeline.
//! A mask judges a tombstone by the rows that its instance has seen, so a compacted topic keeps its pipeline, and so does one with a refusal.

use super::TopicStage;
use crate::{Plugins, PluginsInner};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use millrace_metadata::{Attachment, Property, Stage, Topic};
use millrace_model::{Batch, TopicId, lock};
use millrace_partition::{BatchStage, StageContext, StageOutcome};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The number of topics that keep their pipeline without being busy.
const QUIET_PLACES: usize = 100;
/// The time without a batch after which a topic loses its pipeline.
const IDLE_SECONDS: u64 = 60;

/// What the deferred stages of a node share.
#[derive(Debug)]
pub(crate) struct DeferredStages {
    quiet_places: Arc<Semaphore>,
    /// The plugins of each combination of policies.
    attachments: Mutex<Vec<Weak<[Attachment]>>>,
}

impl Default for DeferredStages {
    fn default() -> Self {
        Self { quiet_places: Arc::new(Semaphore::new(QUIET_PLACES)), attachments: Mutex::default() }
    }
}

impl DeferredStages {
    fn share(&self, attachments: Vec<Attachment>) -> Arc<[Attachment]> {
        let mut all = lock(&self.attachments);
        if let Some(known) = all.iter().filter_map(Weak::upgrade).find(|known| **known == *attachments) {
            return known;
        }
        let attachments = Arc::from(attachments);
        all.retain(|known| known.strong_count() > 0);
        all.push(Arc::downgrade(&attachments));
        attachments
    }
}

/// Decides whether a topic keeps its pipeline after a batch.
#[derive(Debug, Default)]
pub(super) struct Activity {
    last_second: Option<u64>,
    /// Whether it has had batches in two consecutive seconds. A start for each would then cost more than the memory.
    is_busy: bool,
    quiet_place: Option<OwnedSemaphorePermit>,
}

impl Activity {
    /// Notes a batch, and returns true if the pipeline is to be kept.
    fn note(&mut self, second: u64, quiet_places: &Arc<Semaphore>) -> bool {
        self.is_busy |= self.last_second.replace(second).is_some_and(|last| last + 1 == second);
        if self.is_busy {
            self.quiet_place = None;
        } else if self.quiet_place.is_none() {
            self.quiet_place = Arc::clone(quiet_places).try_acquire_owned().ok();
        }
        self.is_busy || self.quiet_place.is_some()
    }

    /// Forgets the batches and returns true if the last one is long ago.
    fn expire(&mut self, second: u64) -> bool {
        let is_idle = self.last_second.is_some_and(|last| last + IDLE_SECONDS <= second);
        if is_idle {
            *self = Self::default();
        }
        is_idle
    }
}

/// Creates the stage of a topic with its first batch.
#[derive(Debug)]
pub(crate) struct DeferredStage {
    plugins: Plugins,
    topic: TopicId,
    keeps_pipeline: bool,
    attachments: Arc<[Attachment]>,
    stage: OnceLock<Arc<TopicStage>>,
}

/// Returns true if all plugins at the produce stage of a topic are those of policies.
pub(crate) fn is_deferred(topic: &Topic) -> bool {
    !topic.policies.is_empty() && topic.attachments.iter().all(|attachment| attachment.stage != Stage::Produce)
}

fn is_mask(attachment: &Attachment) -> bool {
    attachment.has(Property::KeepsTypes)
}

impl DeferredStage {
    /// `present` is the stage that the topic already has with these attachments.
    pub fn new(
        plugins: Plugins,
        topic: &Topic,
        attachments: Vec<Attachment>,
        present: Option<Arc<TopicStage>>,
    ) -> Self {
        let attachments = plugins.0.deferred.share(attachments);
        let stage = present.map(OnceLock::from).unwrap_or_default();
        let has_tombstones = topic.has_policy("compact") == Some(true) && attachments.iter().any(is_mask);
        // A running plugin outlasts an outage of the hook that has its secrets.
        let has_secrets = attachments.iter().any(|attachment| !crate::hooks::references_of(attachment).is_empty());
        let keeps_pipeline = has_tombstones || has_secrets;
        Self { plugins, topic: topic.id, keeps_pipeline, attachments, stage }
    }
}

impl BatchStage for DeferredStage {
    fn run(&self, batch: Batch, context: StageContext) -> BoxFuture<'static, StageOutcome> {
        let attachments = || Arc::clone(&self.attachments);
        let create = || self.plugins.shared_stage(self.topic, &context.topic, Stage::Produce, attachments());
        let stage = self.stage.get_or_init(create);
        let plugins = &self.plugins.0;
        if self.keeps_pipeline || lock(&stage.activity).note(plugins.second(), &plugins.deferred.quiet_places) {
            return stage.run(batch, context);
        }
        let running = stage.run(batch, context);
        let stage = Arc::downgrade(stage);
        let end = move |_: &StageOutcome| stage.upgrade().into_iter().for_each(|stage| stage.end_pipeline());
        running.inspect(end).boxed()
    }

    fn may_use_caller(&self) -> bool {
        self.stage.get().is_none_or(|stage| stage.may_use_caller())
    }

    fn uses_caller(&self) -> bool {
        self.stage.get().is_some_and(|stage| stage.uses_caller())
    }
}

impl TopicStage {
    /// Frees the pipeline once its batches are done. The next batch starts it again.
    fn end_pipeline(&self) {
        let mut plugins = self.attachments.iter().zip(&self.states);
        let has_refused_keys = plugins.any(|(plugin, state)| is_mask(plugin) && state.metrics.refused.get() > 0);
        // A start that has failed is repeated until its problem ends.
        let runs = lock(&self.started).as_ref().is_none_or(|(_, started)| matches!(started.peek(), Some(Ok(_))));
        if has_refused_keys || !runs {
            return;
        }
        let pipeline = lock(&self.started).take();
        drop(pipeline);
        self.types.forget();
        self.states.iter().for_each(|state| state.metrics.memory.set(0));
    }
}

impl PluginsInner {
    fn second(&self) -> u64 {
        self.clock.monotonic_ns() / 1_000_000_000
    }

    /// Ends the pipelines of the deferred stages that are idle.
    pub(crate) fn end_idle_pipelines(&self, stages: &[Arc<TopicStage>]) {
        let second = self.second();
        stages.iter().filter(|stage| lock(&stage.activity).expire(second)).for_each(|stage| stage.end_pipeline());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_keeps_its_pipeline_if_it_is_busy_or_has_one_of_the_places() {
        let places = Arc::new(Semaphore::new(1));
        let [mut first, mut second] = [(); 2].map(|()| Activity::default());
        assert!(first.note(0, &places));
        // The partitions of one request are no steady traffic.
        assert_eq!([0, 0, 5, 6, 30].map(|at| second.note(at, &places)), [false, false, false, true, true]);
        assert_eq!([first.expire(60), second.expire(60), second.expire(90)], [true, false, true]);
        assert!(second.note(100, &places), "the idle topic has given its place back");
        assert!(!first.note(100, &places));
    }
}
