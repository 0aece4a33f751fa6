//! Runs plugins outside of a topic, for searches, trials, ad hoc queries and the commands for authors.
//!
//! They run in the same [`Pipeline`] as those of a topic, so they are started, called and judged alike.
//!
//! Invariants:
//! - A sandbox has instances of its own. It changes no log, refusal, dead letter or metric of the node.
//! - Its plugins reach no network and no directory, whatever their attachments grant, except on their author's machine.
//! - Its jobs have no slot and a low priority, so the plugins of topics do not wait for them.
//! - It handles all records of a batch, and names each refused one under every fault policy.

mod step;
mod traced;

pub use step::{SandboxStep, StepError, StepOutput};
pub use traced::TracedRecords;

use super::pipeline::{AttachmentState, BatchTypes, Pipeline, Processed};
use super::stage::windows::wake;
use super::typed::{Describer, Typing};
use super::{AttachmentError, Plugins, check_support, job};
use futures::future::BoxFuture;
use millrace_metadata::{Attachment, FaultPolicy, Grants, Image, Limits, Stage};
use millrace_metrics::Metrics;
use millrace_model::Batch;
use millrace_partition::{RecordRejection, StageContext, StageOutcome};
use millrace_plugin_host::{CancelToken, KeyedStore, Lane, Route, Stores};
use millrace_plugin_types::Effect;
use std::sync::Arc;

/// The most memory of a plugin in a sandbox, in bytes.
pub const SANDBOX_MEMORY: u64 = 128 << 20;

/// The time up to which a trial closes windows and fires timers after its last record. No sum of times overflows there.
pub const END_OF_INPUT: i64 = i64::MAX / 4;

/// Started plugins that belong to no topic.
pub struct Sandbox {
    pipeline: Pipeline,
    typing: Arc<Typing>,
}

/// What the plugins of a sandbox make of a batch.
#[derive(Debug, Default)]
pub struct SandboxOutput {
    /// The results, each with the offset delta of its record, and with JSON in place of typed keys and values.
    pub batch: Option<Batch>,
    /// Their outputs, if a router has chosen them.
    pub routes: Vec<Route>,
    /// The refused records, each with the position of the plugin at fault. Under `pass`, they have results, too.
    pub refusals: Vec<(Option<usize>, RecordRejection)>,
}

impl Plugins {
    /// Runs a job on a guest thread with a low priority. Dropping the future cancels it. Returns `None` if it panicked.
    pub fn in_background<T: Send + 'static, F: FnOnce(&CancelToken) -> T + Send + 'static>(
        &self,
        work: F,
    ) -> impl Future<Output = Option<T>> + Send + use<T, F> {
        let threads = Arc::clone(&self.0.threads);
        job::run(&*self.0.threads, &Lane::new(), move |cancel| {
            threads.step_back();
            work(cancel)
        })
    }

    /// Starts plugins of one stage. `image` says which topics are typed.
    ///
    /// # Errors
    /// Fails with the position and the error of a plugin that does not start.
    pub fn sandbox<'a>(
        &'a self,
        image: &'a Image,
        (topic, stage): (&'a str, Stage),
        attachments: &'a [Attachment],
    ) -> BoxFuture<'a, Result<Sandbox, (usize, AttachmentError)>> {
        Box::pin(async move {
            let topic = Arc::<str>::from(topic);
            let confined: Vec<_> = attachments.iter().map(confined).collect();
            attachments.iter().enumerate().try_for_each(|(at, it)| check_support(it).map_err(|error| (at, error)))?;
            let naming: Vec<_> = attachments.iter().map(naming_refusals).collect();
            let mut states = AttachmentState::all(&Metrics::new(), &topic, &naming, &[]);
            for state in states.iter_mut().filter_map(Arc::get_mut) {
                state.can_defer = false;
                state.defers_when_slow = false;
                state.late = Effect::DeadLettered;
            }
            let error = match Pipeline::start(Arc::clone(&self.0), (&topic, stage), &confined, states).await {
                Ok(pipeline) => {
                    let typing = Typing::in_image(image, &topic, stage, &naming);
                    return Ok(Sandbox { pipeline: pipeline.into_shadow(), typing });
                }
                Err(error) => error,
            };
            // The error names the plugin, but a pipeline can have the same one several times.
            for (at, attachment) in confined.iter().enumerate().filter(|_| confined.len() > 1) {
                self.0.attach(Arc::clone(&topic), attachment).await.map_err(|error| (at, error))?;
            }
            Err((0, error))
        })
    }
}

/// Takes the network and the directories from an attachment, and limits its memory.
fn confined(attachment: &Attachment) -> Attachment {
    // A plugin that imports sockets starts only with some grant. This one gives it nothing, so its requests are denied.
    let state = attachment.grants != Grants::default();
    Attachment {
        grants: Grants { env: attachment.grants.env.clone(), state, ..Grants::default() },
        limits: Limits { memory_bytes: attachment.limits.memory_bytes.min(SANDBOX_MEMORY), ..attachment.limits },
        ..attachment.clone()
    }
}

/// Gives an attachment the fault policy under which a pipeline goes on and returns the refused records.
fn naming_refusals(attachment: &Attachment) -> Attachment {
    let on_fault = if attachment.on_fault == FaultPolicy::Pass { FaultPolicy::Pass } else { FaultPolicy::DeadLetter };
    Attachment { on_fault, limits: Limits { failures: None, ..attachment.limits }, ..attachment.clone() }
}

impl Sandbox {
    /// Returns what makes the header with the types for [`Self::run_untyped`], if a plugin has asked for those.
    pub const fn describer(&self) -> Option<&Describer> {
        self.pipeline.describer.as_ref()
    }

    /// Gives the plugin at a position these entries as its table, at the stages produce and fetch. Otherwise it gets that of the stores.
    pub fn set_table(&self, position: usize, entries: KeyedStore) {
        if let Some(table) = self.pipeline.attachments.get(position).and_then(|(_, state)| state.table.as_ref()) {
            table.set_loaded(entries);
        }
    }

    /// Runs records that need no schema through the plugins. It blocks, so call it in [`Plugins::in_background`].
    ///
    /// # Errors
    /// Fails with the reason if the plugins cannot run.
    pub fn run_untyped(
        &self,
        batch: &Batch,
        context: &StageContext,
        cancel: &CancelToken,
    ) -> Result<SandboxOutput, String> {
        let mut types = BatchTypes { typing: Arc::clone(&self.typing), session: None, problems: None };
        output(batch, self.pipeline.run((batch, context), &mut types, &Stores::default(), cancel))
    }

    /// Makes the calls without records that an aggregate has asked for up to a time, or the first ones if there are
    /// many.
    ///
    /// # Errors
    /// Fails with the reason if a call fails.
    pub fn wake(self: &Arc<Self>, stores: Stores, until: i64) -> BoxFuture<'_, Result<SandboxOutput, String>> {
        Box::pin(async move {
            let plugins = Plugins(Arc::clone(&self.pipeline.plugins));
            let sandbox = Arc::clone(self);
            let calls = plugins.in_background(move |cancel| wake(&sandbox.pipeline, (&stores, None), until, cancel));
            let woken = calls.await.ok_or("the broker panicked while it ran the plugin")?;
            let Processed { batch, routes, .. } = woken.map_err(|halt| halt.reason)?;
            Ok(SandboxOutput { batch, routes, refusals: Vec::new() })
        })
    }

    /// Runs records through the plugins, which get typed ones as JSON.
    ///
    /// # Errors
    /// Fails with the reason if the plugins cannot run, or if a schema is missing.
    pub fn run(
        self: &Arc<Self>,
        batch: Batch,
        context: StageContext,
        stores: Stores,
    ) -> BoxFuture<'_, Result<SandboxOutput, String>> {
        Box::pin(async move {
            let plugins = Plugins(Arc::clone(&self.pipeline.plugins));
            let session = self.typing.session(plugins.catalogs()).map_err(|error| error.to_string())?;
            let mut types = BatchTypes { typing: Arc::clone(&self.typing), session, problems: None };
            loop {
                let sandbox = Arc::clone(self);
                let input = batch.clone();
                let context = context.clone();
                let stores = stores.clone();
                let run = plugins.in_background(move |cancel| {
                    (sandbox.pipeline.run((&input, &context), &mut types, &stores, cancel), types)
                });
                let outcome;
                (outcome, types) = run.await.ok_or("the broker panicked while it ran the plugins")?;
                match types.session.as_mut().filter(|session| outcome.is_err() && session.is_pending()) {
                    Some(session) => Box::pin(session.fetch()).await.map_err(|error| error.to_string())?,
                    None => return output(&batch, outcome),
                }
            }
        })
    }
}

fn output(input: &Batch, outcome: Result<Processed, StageOutcome>) -> Result<SandboxOutput, String> {
    let refused = |records: Vec<RecordRejection>| SandboxOutput {
        refusals: records.into_iter().map(|record| (None, record)).collect(),
        ..SandboxOutput::default()
    };
    match outcome {
        Ok(Processed { unfit, .. }) if !unfit.is_empty() => Ok(refused(unfit)),
        Ok(Processed { batch, dead_letters, refused_by, late_dead_letters, passed, routes, .. }) => {
            let late = late_dead_letters.into_iter().map(|record| (0, record));
            let all = passed.into_iter().chain(refused_by.into_iter().zip(dead_letters)).chain(late);
            let refusals = all.map(|(plugin, record)| (Some(plugin), record)).collect();
            Ok(SandboxOutput { batch: batch.or_else(|| Some(input.clone())), routes, refusals })
        }
        Err(StageOutcome::Rejected { records, .. }) if !records.is_empty() => Ok(refused(records)),
        Err(outcome) => Err(reason_of(outcome)),
    }
}

/// Returns why the plugins have not handled a batch.
fn reason_of(outcome: StageOutcome) -> String {
    match outcome {
        StageOutcome::TooLarge(error) => error.to_string(),
        StageOutcome::Rejected { message, .. }
        | StageOutcome::Outgrown { message }
        | StageOutcome::Unavailable { message } => message,
        StageOutcome::Unchanged | StageOutcome::Replaced(_) | StageOutcome::Dropped { .. } => {
            "the plugins have no result".to_owned()
        }
    }
}
