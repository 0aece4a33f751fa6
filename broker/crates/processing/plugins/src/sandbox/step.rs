//! One plugin in a sandbox, as a step of a query that runs in memory.
//!
//! It gets both the origins of its records and a caller, which no stage offers together. Like a task at the follow stage,
//! it leaves records for its next run if it takes long or has many results, so the work of one run is bounded.

use super::{Sandbox, TracedRecords, confined, naming_refusals, reason_of};
use crate::pipeline::{AttachmentState, BatchTypes, Pipeline, Processed};
use crate::stage::windows::wake;
use crate::typed::Typing;
use crate::{AttachmentError, Plugins};
use futures::future::BoxFuture;
use millrace_metadata::{Attachment, FaultPolicy, Image};
use millrace_metrics::Metrics;
use millrace_model::{PartitionId, Timestamp};
use millrace_partition::{RecordOffsets, StageContext};
use millrace_plugin_host::{CancelToken, RecordOrigin, RecordOrigins, Stores};
use std::sync::Arc;

/// A started step. Its functions block, so call them in [`Plugins::in_background`].
pub struct SandboxStep {
    sandbox: Sandbox,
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
            let (topic, naming) = (topics.first().cloned().unwrap_or_default(), [naming_refusals(step)]);
            let attached = self.0.start(Arc::clone(&topic), &confined(step)).await?;
            let started =
                [attached].into_iter().zip(AttachmentState::all(&Metrics::new(), &topic, &naming, &[])).collect();
            let pipeline = Pipeline::of_started(Arc::clone(&self.0), step.stage, &naming, started).into_shadow();
            let typing = Typing::in_image(&Image::default(), &topic, step.stage, &naming);
            let (partition, offsets) = (PartitionId::new(0), RecordOffsets::None);
            Ok(SandboxStep {
                sandbox: Sandbox { pipeline, typing },
                context: StageContext { topic, partition, now: Timestamp::NONE, offsets, caller: None },
                topics: topics.to_vec(),
                halts: step.on_fault == FaultPolicy::Halt,
            })
        })
    }
}

impl SandboxStep {
    /// Updates the list of the fields that the plugin has looked for, and that no record has had.
    pub fn update_absent_fields(&self, absent: &mut Vec<String>) {
        for (attached, _) in &self.sandbox.pipeline.attachments {
            attached.field_reports().if_changed(|fields| *absent = fields.iter().map(ToString::to_string).collect());
        }
    }

    /// Runs records through the plugin. There must be at least one.
    ///
    /// # Errors
    /// Fails with the reason if the plugin cannot run.
    pub fn run(&self, input: TracedRecords, stores: &Stores, cancel: &CancelToken) -> Result<StepOutput, String> {
        let (input, records) = input.into_batch().map_err(|error| error.to_string())?;
        let origins = Arc::new(RecordOrigins { topics: self.topics.clone(), records });
        let stores = Stores { origins: Some(Arc::clone(&origins)), ..stores.clone() };
        let mut types = BatchTypes { typing: Arc::clone(&self.sandbox.typing), session: None, problems: None };
        let Processed { batch, dead_letters, deferred, balances, .. } =
            self.sandbox.pipeline.run((&input, &self.context), &mut types, &stores, cancel).map_err(reason_of)?;
        discard_changes(&stores)?;
        let origin = |at: usize| origins.records.get(at).copied();
        let position = |index: i32| usize::try_from(index).unwrap_or(0);
        let end = dead_letters.first().filter(|_| self.halts).map_or(usize::MAX, |first| position(first.index));
        let rest = deferred.map(|first| TracedRecords::of_batch(&input, &|at| origin(at).filter(|_| at >= first)));
        let faults = dead_letters.into_iter();
        Ok(StepOutput {
            results: TracedRecords::of_batch(batch.as_ref().unwrap_or(&input), &|at| origin(at).filter(|_| at < end))?,
            rest: rest.transpose()?.unwrap_or_default(),
            faults: faults
                .map(|it| (origin(position(it.index)).unwrap_or(TracedRecords::NO_ORIGIN), it.reason))
                .collect(),
            late: balances.iter().map(|balance| balance.late).sum(),
        })
    }

    /// Makes the calls without records that are due up to a time, or the first ones if there are many.
    ///
    /// # Errors
    /// Fails with the reason if a call fails.
    pub fn wake(&self, stores: &Stores, until: i64, cancel: &CancelToken) -> Result<TracedRecords, String> {
        let woken = wake(&self.sandbox.pipeline, (stores, None), until, cancel).map_err(|halt| halt.reason)?;
        discard_changes(stores)?;
        let results = woken.batch.map(|batch| TracedRecords::of_batch(&batch, &|_| Some(TracedRecords::NO_ORIGIN)));
        Ok(results.transpose()?.unwrap_or_default())
    }
}

/// Frees the list of changes that a state keeps for a changelog.
fn discard_changes(stores: &Stores) -> Result<(), String> {
    let Some(state) = &stores.state else { return Ok(()) };
    while state.take_changes().map_err(|fault| fault.to_string())?.0.is_none() {}
    Ok(())
}
