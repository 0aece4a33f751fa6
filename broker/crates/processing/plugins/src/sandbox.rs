//! Runs plugins outside of a topic, for searches, trials, ad hoc queries and the commands for authors.
//!
//! They run in the same [`Pipeline`] as those of a topic, so they are started, called and judged alike.
//!
//! Invariants:
//! - A sandbox has instances of its own. It changes no log, refusal, dead letter or metric of the node.
//! - Its plugins reach no network and no directory, whatever their attachments grant, except on their author's machine.
//! - Its jobs have no slot and a low priority, so the plugins of topics do not wait for them.
//! - It names each refused record under every fault policy.

mod output;
mod runner;
mod traced;

pub use output::{Refusal, StepOutput};
pub use runner::{Destination, Observer, Portion, Runner, Step, StepRun};
pub use traced::{Trace, TracedRecords};

use super::pipeline::{AttachmentState, BatchTypes, Pipeline, Processed};
use super::stage::windows::wake;
use super::typed::{Describer, Session, Typing};
use super::{AttachmentError, Plugins, check_support, job, traits_of};
use futures::future::BoxFuture;
use millrace_metadata::{Attachment, FaultPolicy, Grants, Image, Limits, Stage};
use millrace_metrics::Metrics;
use millrace_model::{PartitionId, Timestamp};
use millrace_partition::{RecordOffsets, StageContext, StageOutcome};
use millrace_plugin_host::{Attachment as Attached, CancelToken, KeyedStore, Kind, Lane, RecordOrigins, Stores};
use millrace_plugin_types::{Effect, PluginTotals};
use millrace_schema::{Catalog, CatalogError};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use thiserror::Error;

/// The most memory of a plugin in a sandbox, in bytes.
pub const SANDBOX_MEMORY: u64 = 128 << 20;

/// The reason why a sandbox cannot run. No single record is to blame for it.
#[derive(Debug, Error)]
pub enum StepError {
    /// A plugin has asked for more runs without records than its step allows.
    #[error("further timers are left out, because there are too many")]
    TooManyTimers,
    /// The text has the reason.
    #[error("{0}")]
    Failed(String),
}

impl StepError {
    fn of(reason: impl ToString) -> Self {
        Self::Failed(reason.to_string())
    }
}

/// For whom plugins run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A query or a search. Under the fault policy `halt`, the results end at the first fault.
    Query,
    /// A trial of a topic file. Late records count as refused.
    Trial,
    /// The author of a plugin, on their own machine. The plugin keeps its grants, and its log is shown.
    Author,
}

/// Started plugins of one stage that belong to no topic.
pub struct Sandbox {
    pipeline: Pipeline,
    attachments: Vec<Attachment>,
    typing: Arc<Typing>,
    /// The schemas by the names of their topics, if they are not those of the node.
    catalogs: Option<BTreeMap<String, Arc<dyn Catalog>>>,
    /// The session of a run that has lacked a schema.
    pending: Option<Session>,
    context: StageContext,
    /// The topics that the origins of records refer to. There are none before the follow stage, where a record has no place yet.
    topics: Option<Vec<Arc<str>>>,
    state_bytes: Option<u64>,
    table: Option<KeyedStore>,
    halts: bool,
    /// The memory of each plugin at the start. An instance that fails is discarded, so there may be none to measure later.
    first_memory: Vec<u64>,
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

    /// Starts plugins of one stage of the first of these topics. They get records as they are, until [`Sandbox::set_typing`].
    ///
    /// # Errors
    /// Fails with the position and the error of a plugin that does not start.
    pub fn sandbox<'a>(
        &'a self,
        topics: &'a [Arc<str>],
        attachments: &'a [Attachment],
        purpose: Purpose,
    ) -> BoxFuture<'a, Result<Sandbox, (usize, AttachmentError)>> {
        Box::pin(async move {
            let topic = topics.first().cloned().unwrap_or_default();
            let mut started = Vec::new();
            for (at, attachment) in attachments.iter().enumerate() {
                started.push(self.start_in_sandbox(&topic, attachment, purpose).await.map_err(|error| (at, error))?);
            }
            let naming: Vec<_> =
                attachments.iter().zip(&started).map(|(it, attached)| as_it_runs(it, attached)).collect();
            let mut states = AttachmentState::all(&Metrics::new(), &topic, &naming, &[]);
            for ((state, attached), attachment) in
                states.iter_mut().filter_map(Arc::get_mut).zip(&started).zip(attachments)
            {
                state.is_for_author = purpose == Purpose::Author;
                // The timers of an aggregate then fire within the call of a record, so that their results count as its own.
                state.can_defer &= purpose == Purpose::Query || attached.kind() != Kind::Aggregate;
                // The plugins before it would get the deferred records twice.
                state.can_defer &= attachments.len() == 1;
                // The automatic topic takes late records as a matter of course, so they are only counted here.
                let keeps_late = attachment.follow.as_ref().is_some_and(|follow| follow.time.keeps_late);
                state.late =
                    if purpose == Purpose::Trial || keeps_late { Effect::DeadLettered } else { Effect::Dropped };
            }
            let first = attachments.first();
            let stage = first.map_or(Stage::Fetch, |first| first.stage);
            let first_memory = started.iter().map(Attached::idle_memory).collect();
            let mut pipeline =
                Pipeline::of_started(Arc::clone(&self.0), stage, &naming, started.into_iter().zip(states).collect());
            pipeline.is_shadow = true;
            let partition = PartitionId::new(0);
            Ok(Sandbox {
                pipeline,
                typing: Typing::in_image(&Image::default(), &topic, stage, &naming),
                catalogs: None,
                pending: None,
                context: StageContext {
                    topic,
                    partition,
                    now: Timestamp::NONE,
                    offsets: RecordOffsets::None,
                    caller: None,
                },
                topics: (stage == Stage::Follow).then(|| topics.to_vec()),
                state_bytes: first.and_then(|first| first.follow.as_ref()?.state_bytes),
                table: None,
                halts: purpose == Purpose::Query && first.is_some_and(|first| first.on_fault == FaultPolicy::Halt),
                first_memory,
                attachments: naming,
            })
        })
    }

    async fn start_in_sandbox(
        &self,
        topic: &Arc<str>,
        attachment: &Attachment,
        purpose: Purpose,
    ) -> Result<Attached, AttachmentError> {
        check_support(attachment)?;
        let topic = Arc::clone(topic);
        let attached = match purpose {
            // A step of a query gets both the origins of its records and a caller, which no stage offers together.
            Purpose::Query => self.0.start(topic, &confined(attachment)).await?,
            Purpose::Trial => self.0.attach(topic, &confined(attachment)).await?,
            Purpose::Author => return self.0.attach(topic, attachment).await,
        };
        attached.mute();
        Ok(attached)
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

/// Gives an attachment the traits of its plugin, and the fault policy under which a pipeline goes on and returns the refused records.
fn as_it_runs(attachment: &Attachment, attached: &Attached) -> Attachment {
    let on_fault = if attachment.on_fault == FaultPolicy::Pass { FaultPolicy::Pass } else { FaultPolicy::DeadLetter };
    let limits = Limits { failures: None, ..attachment.limits };
    // The traits of a query's step come from its plan.
    let description = attached.description().filter(|_| !millrace_secrets::is_query_step(&attachment.config));
    let declared =
        description.map_or_else(|| attachment.declared.clone(), |it| traits_of(it, &attachment.config).into());
    Attachment { on_fault, limits, declared, ..attachment.clone() }
}

impl Sandbox {
    /// Returns the started plugins.
    pub fn plugins(&self) -> impl Iterator<Item = &Attached> {
        self.pipeline.attachments.iter().map(|(attached, _)| attached)
    }

    /// Returns what each plugin has done so far.
    pub fn totals(&self) -> impl Iterator<Item = PluginTotals> {
        let all = self.pipeline.attachments.iter().zip(&self.first_memory);
        all.map(|((attached, state), first)| state.totals(attached.idle_memory().max(*first)))
    }

    /// Returns what makes the header with the types for records that are already JSON, if a plugin has asked for those.
    pub const fn describer(&self) -> Option<&Describer> {
        self.pipeline.describer.as_ref()
    }

    /// Returns the attachments as they run here, for their [`Typing`]. A record whose schema is missing is refused then, and does not wait.
    pub fn attachments(&self) -> &[Attachment] {
        &self.attachments
    }

    /// Lets the plugins get typed records as JSON. Without `catalogs`, the schemas are those of the node.
    pub fn set_typing(&mut self, typing: Arc<Typing>, catalogs: Option<BTreeMap<String, Arc<dyn Catalog>>>) {
        self.typing = typing;
        self.catalogs = catalogs;
    }

    /// Gives the plugin at a position these entries as its table.
    pub fn set_table(&mut self, position: usize, entries: KeyedStore) {
        match self.pipeline.attachments.get(position).and_then(|(_, state)| state.table.as_ref()) {
            Some(table) => table.set_loaded(entries),
            None => self.table = Some(entries),
        }
    }

    fn session(&self) -> Result<Option<Session>, CatalogError> {
        let Some(catalogs) = &self.catalogs else { return self.typing.session(self.pipeline.plugins.catalogs()) };
        self.typing.session_with(&|topic| {
            let unknown = || CatalogError::Refused(format!("the schemas of {} are not known", topic.name()));
            catalogs.get(topic.name()).cloned().ok_or_else(unknown)
        })
    }

    async fn fetch_schemas(&mut self) -> Result<(), StepError> {
        let Some(session) = &mut self.pending else { return Ok(()) };
        Box::pin(session.fetch()).await.map_err(StepError::of)
    }

    /// Like [`Self::run_untyped`], for all records. Returns `None` if a schema is not loaded.
    fn run(
        &mut self,
        input: &mut TracedRecords,
        stores: &Stores,
        cancel: &CancelToken,
    ) -> Result<Option<(StepOutput, TracedRecords)>, StepError> {
        let session = self.pending.take().map_or_else(|| self.session(), |session| Ok(Some(session)));
        let mut types =
            BatchTypes { typing: Arc::clone(&self.typing), session: session.map_err(StepError::of)?, problems: None };
        let outcome = self.run_with(input, &mut types, stores, cancel);
        self.pending = types.session.filter(|session| outcome.is_err() && session.is_pending());
        if self.pending.is_some() { Ok(None) } else { outcome.map(Some) }
    }

    /// Runs records that need no schema through the plugins. It blocks, so call it in [`Plugins::in_background`]. Takes the records that
    /// are left for the next run from the input, and returns them beside the output.
    ///
    /// # Errors
    /// Fails if the plugins cannot run.
    pub fn run_untyped(
        &self,
        input: &mut TracedRecords,
        stores: &Stores,
        cancel: &CancelToken,
    ) -> Result<(StepOutput, TracedRecords), StepError> {
        let mut types = BatchTypes { typing: Arc::clone(&self.typing), session: None, problems: None };
        self.run_with(input, &mut types, stores, cancel)
    }

    fn run_with(
        &self,
        input: &mut TracedRecords,
        types: &mut BatchTypes,
        stores: &Stores,
        cancel: &CancelToken,
    ) -> Result<(StepOutput, TracedRecords), StepError> {
        let batch = input.to_batch().map_err(StepError::of)?;
        let records = input.traces.iter().map(|trace| trace.origin).collect();
        let origins = self.topics.clone().map(|topics| Arc::new(RecordOrigins { topics, records }));
        let stores = Stores { origins, ..stores.clone() };
        let mut rest = BTreeSet::new();
        let processed = match self.pipeline.run(&batch, &self.context, types, &stores, cancel) {
            Ok(processed) => {
                rest.extend(processed.deferred.unwrap_or(input.traces.len())..input.traces.len());
                Processed { batch: processed.batch.or(Some(batch)), ..processed }
            }
            // Validation refuses a whole batch for some of its records.
            Err(StageOutcome::Rejected { records, .. }) if !records.is_empty() => {
                let refused: BTreeSet<_> = records.iter().filter_map(|it| usize::try_from(it.index).ok()).collect();
                rest.extend((0..input.traces.len()).filter(|at| !refused.contains(at)));
                Processed { unfit: records, ..Processed::default() }
            }
            Err(outcome) => return Err(StepError::Failed(reason_of(outcome))),
        };
        discard_changes(&stores)?;
        let trace_of =
            |index| usize::try_from(index).ok().and_then(|at| input.traces.get(at)).copied().unwrap_or(Trace::NONE);
        let output = self.output(processed, &trace_of)?;
        if rest.is_empty() {
            return Ok((output, TracedRecords::default()));
        }
        let left = input.select(&|at, _| rest.contains(&at)).map_err(StepError::of)?;
        *input = input.select(&|at, _| !rest.contains(&at)).map_err(StepError::of)?;
        Ok((output, left))
    }

    /// Makes the calls without records that are due up to a time, or the first ones if there are many. Their results get this trace.
    fn wake(&self, stores: &Stores, until: i64, trace: Trace, cancel: &CancelToken) -> Result<StepOutput, StepError> {
        let woken = wake(&self.pipeline, (stores, None), until, cancel)
            .map_err(|halt| StepError::Failed(halt.reason.to_string()))?;
        discard_changes(stores)?;
        self.output(woken, &|_| trace)
    }
}

/// Frees the list of changes that a state keeps for a changelog.
fn discard_changes(stores: &Stores) -> Result<(), StepError> {
    let Some(state) = &stores.state else { return Ok(()) };
    while state.take_changes().map_err(StepError::of)?.0.is_none() {}
    Ok(())
}

/// Returns why the plugins have not handled a batch.
fn reason_of(outcome: StageOutcome) -> String {
    match outcome {
        StageOutcome::TooLarge(error) => error.to_string(),
        StageOutcome::Rejected { message, .. }
        | StageOutcome::Outgrown { message }
        | StageOutcome::Unavailable { message } => message.to_string(),
        StageOutcome::Unchanged | StageOutcome::Replaced(_) | StageOutcome::Dropped { .. } => {
            "the plugins have no result".to_owned()
        }
    }
}
