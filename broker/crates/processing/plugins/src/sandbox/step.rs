//! One plugin in a sandbox: a step of a query that runs in memory, or a plugin on the machine of its author.
//!
//! A step of a query gets both the origins of its records and a caller, which no stage offers together. Like a task at the follow stage,
//! it leaves records for its next run if it takes long or has many results, so the work of one run is bounded.

use super::{TracedRecords, confined, naming_refusals, reason_of};
use crate::pipeline::{AttachmentState, BatchTypes, Pipeline, Processed};
use crate::stage::windows::wake;
use crate::typed::Typing;
use crate::{AttachmentError, Plugins, check_support};
use futures::future::BoxFuture;
use millrace_metadata::{Attachment, FaultPolicy, Image, Stage};
use millrace_metrics::Metrics;
use millrace_model::{Batch, PartitionId, Timestamp};
use millrace_partition::{RecordOffsets, StageContext};
use millrace_plugin_host::{Attachment as Attached, CancelToken, Kind, RecordOrigin, RecordOrigins, Stores};
use std::sync::Arc;
use thiserror::Error;

/// The reason why a step cannot run. No single record is to blame for it.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct StepError(String);

impl StepError {
    fn of(reason: impl ToString) -> Self {
        Self(reason.to_string())
    }
}

/// A started step. Its functions block, so call them in [`Plugins::in_background`].
pub struct SandboxStep {
    pipeline: Pipeline,
    typing: Arc<Typing>,
    stage: Stage,
    context: StageContext,
    /// The topics that the origins refer to.
    topics: Vec<Arc<str>>,
    halts: bool,
}

/// The outcome of one run of a step.
#[derive(Debug, Default)]
pub struct StepOutput {
    /// The results. Under the fault policy `halt`, they end before the first fault.
    pub results: TracedRecords,
    /// The records that are left for the next run.
    pub rest: TracedRecords,
    /// The records that the plugin has refused or failed on, with the reasons.
    pub faults: Vec<(RecordOrigin, String)>,
    /// The number of late records.
    pub late: u64,
}

impl Plugins {
    /// Starts a plugin that gets JSON records of these topics.
    ///
    /// # Errors
    /// Fails if the plugin does not start.
    pub fn sandbox_step<'a>(
        &'a self,
        topics: &'a [Arc<str>],
        step: &'a Attachment,
    ) -> BoxFuture<'a, Result<SandboxStep, AttachmentError>> {
        Box::pin(async move {
            let attached = self.0.start(topics.first().cloned().unwrap_or_default(), &confined(step)).await?;
            attached.mute();
            Ok(self.step_of(attached, topics, step, false))
        })
    }

    /// Does the same for the author of the plugin. It keeps its grants, and is refused where a broker would refuse it. It names each
    /// refused record among the dead letters, under every fault policy.
    ///
    /// # Errors
    /// Fails if the plugin does not start.
    pub fn step_for_author<'a>(
        &'a self,
        topics: &'a [Arc<str>],
        step: &'a Attachment,
    ) -> BoxFuture<'a, Result<SandboxStep, AttachmentError>> {
        Box::pin(async move {
            check_support(step)?;
            let attached = self.0.attach(topics.first().cloned().unwrap_or_default(), step).await?;
            let step = Attachment { on_fault: FaultPolicy::DeadLetter, ..step.clone() };
            Ok(self.step_of(attached, topics, &step, true))
        })
    }

    fn step_of(&self, attached: Attached, topics: &[Arc<str>], step: &Attachment, is_for_author: bool) -> SandboxStep {
        let topic = Arc::clone(&attached.options().topic);
        let naming = [naming_refusals(step)];
        let mut states = AttachmentState::all(&Metrics::new(), &topic, &naming, &[]);
        for state in states.iter_mut().filter_map(Arc::get_mut).filter(|_| is_for_author) {
            state.is_for_author = true;
            // Timers then fire within the call of a record, so that their results count as its own.
            state.can_defer &= attached.kind() != Kind::Aggregate;
            // The caller brings the table at every stage.
            state.table = None;
        }
        let started = [attached].into_iter().zip(states).collect();
        let mut pipeline = Pipeline::of_started(Arc::clone(&self.0), step.stage, &naming, started);
        pipeline.is_shadow = true;
        let offsets = RecordOffsets::None;
        SandboxStep {
            pipeline,
            typing: Typing::in_image(&Image::default(), &topic, step.stage, &naming),
            stage: step.stage,
            context: StageContext {
                topic,
                partition: PartitionId::new(0),
                now: Timestamp::NONE,
                offsets,
                caller: None,
            },
            topics: topics.to_vec(),
            halts: step.on_fault == FaultPolicy::Halt,
        }
    }
}

impl SandboxStep {
    /// Returns the started plugin.
    #[expect(clippy::indexing_slicing, reason = "a step has exactly one plugin")]
    pub fn plugin(&self) -> &Attached {
        &self.pipeline.attachments[0].0
    }

    /// Returns the topics that the origins of its records refer to.
    pub fn topics(&self) -> &[Arc<str>] {
        &self.topics
    }

    /// Updates the list of the fields that the plugin has looked for, and that no record has had.
    pub fn update_absent_fields(&self, absent: &mut Vec<String>) {
        self.plugin().field_reports().if_changed(|fields| *absent = fields.iter().map(ToString::to_string).collect());
    }

    /// Runs records through the plugin. There must be at least one. The result has a batch, also if no record has changed.
    ///
    /// # Errors
    /// Fails if the plugin cannot run.
    pub fn process(&self, input: TracedRecords, stores: &Stores, cancel: &CancelToken) -> Result<Processed, StepError> {
        let (input, origins) = self.batch_of(input)?;
        self.process_batch(&input, &origins, stores, cancel)
    }

    fn batch_of(&self, input: TracedRecords) -> Result<(Batch, Arc<RecordOrigins>), StepError> {
        let (batch, records) = input.into_batch().map_err(StepError::of)?;
        Ok((batch, Arc::new(RecordOrigins { topics: self.topics.clone(), records })))
    }

    fn process_batch(
        &self,
        input: &Batch,
        origins: &Arc<RecordOrigins>,
        stores: &Stores,
        cancel: &CancelToken,
    ) -> Result<Processed, StepError> {
        // Before the follow stage, a record has no place yet, or the plugin must not depend on it.
        let origins = (self.stage == Stage::Follow).then(|| Arc::clone(origins));
        let stores = Stores { origins, ..stores.clone() };
        let mut types = BatchTypes { typing: Arc::clone(&self.typing), session: None, problems: None };
        let outcome = self.pipeline.run((input, &self.context), &mut types, &stores, cancel);
        let mut processed = outcome.map_err(|outcome| StepError(reason_of(outcome)))?;
        discard_changes(&stores)?;
        processed.batch.get_or_insert_with(|| input.clone());
        Ok(processed)
    }

    /// Like [`Self::process`], and gives each result the origin of its record.
    ///
    /// # Errors
    /// Fails if the plugin cannot run.
    pub fn run(&self, input: TracedRecords, stores: &Stores, cancel: &CancelToken) -> Result<StepOutput, StepError> {
        let (input, origins) = self.batch_of(input)?;
        let Processed { batch, dead_letters, deferred, balances, .. } =
            self.process_batch(&input, &origins, stores, cancel)?;
        let origin = |at: usize| origins.records.get(at).copied();
        let position = |index: i32| usize::try_from(index).unwrap_or(0);
        let end = dead_letters.first().filter(|_| self.halts).map_or(usize::MAX, |first| position(first.index));
        let results = TracedRecords::of_batch(batch.as_ref().unwrap_or(&input), &|at| origin(at).filter(|_| at < end));
        let rest = deferred.map(|first| TracedRecords::of_batch(&input, &|at| origin(at).filter(|_| at >= first)));
        let faults = dead_letters.into_iter();
        Ok(StepOutput {
            results: results.map_err(StepError)?,
            rest: rest.transpose().map_err(StepError)?.unwrap_or_default(),
            faults: faults
                .map(|it| (origin(position(it.index)).unwrap_or(TracedRecords::NO_ORIGIN), it.reason))
                .collect(),
            late: balances.iter().map(|balance| balance.late).sum(),
        })
    }

    /// Makes the calls without records that are due up to a time, or the first ones if there are many.
    ///
    /// # Errors
    /// Fails if a call fails.
    pub fn process_timers(&self, stores: &Stores, until: i64, cancel: &CancelToken) -> Result<Processed, StepError> {
        let woken = wake(&self.pipeline, (stores, None), until, cancel).map_err(|halt| StepError(halt.reason))?;
        discard_changes(stores)?;
        Ok(woken)
    }

    /// Like [`Self::process_timers`], and returns only the results.
    ///
    /// # Errors
    /// Fails if a call fails.
    pub fn wake(&self, stores: &Stores, until: i64, cancel: &CancelToken) -> Result<TracedRecords, StepError> {
        let Some(results) = self.process_timers(stores, until, cancel)?.batch else {
            return Ok(TracedRecords::default());
        };
        TracedRecords::of_batch(&results, &|_| Some(TracedRecords::NO_ORIGIN)).map_err(StepError)
    }
}

/// Frees the list of changes that a state keeps for a changelog.
fn discard_changes(stores: &Stores) -> Result<(), StepError> {
    let Some(state) = &stores.state else { return Ok(()) };
    while state.take_changes().map_err(StepError::of)?.0.is_none() {}
    Ok(())
}
