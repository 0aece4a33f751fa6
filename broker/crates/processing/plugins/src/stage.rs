//! The produce stage of a topic, the fetch stage of a view, or one attachment at the follow stage, which run batches through a pipeline on a guest
//! thread.

pub(crate) mod deferred;
mod rows;
mod tables;
mod types;
pub(crate) mod view_table;
pub(crate) mod windows;

use super::absent_fields::AbsentFields;
use super::error::AttachmentError;
use super::owners::Owners;
use super::pipeline::{AttachmentState, BatchTypes, Pipeline, Processed};
use super::shadow::Taps;
use super::stage_problems::StageProblems;
use super::{PluginsInner, job};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared, ready};
use millrace_access::hooks::SecretWatch;
use millrace_dead_letters::{DeadLetterError, DeadLetters};
use millrace_metadata::{Attachment, FaultPolicy, Stage};
use millrace_metrics::{PartitionLag, PipelineMetrics, PluginMetrics, RecordBalance};
use millrace_model::builder::Section;
use millrace_model::codec::Compression;
use millrace_model::{Batch, BatchHeader, LogLimiter, Message, Offset, PartitionId, lock, message, rewrite};
use millrace_partition::{BatchStage, RecordRejection, StageContext, StageOutcome, ViewFaults, ViewRows};
use millrace_plugin_host::inline::Attempt;
use millrace_plugin_host::{CancelOnDrop, Lane, Stores};
use millrace_plugin_types::{Effect, RefusalInfo};
use millrace_shares::Tenant;
use std::collections::BTreeSet;
use std::fmt;
use std::future::Future;
use std::sync::{Arc, Mutex, Weak};

/// The time after which a failed start of a pipeline may be repeated, in nanoseconds.
const RESTART_DELAY_NS: u64 = 1_000_000_000;

/// A pipeline that is starting or has started.
type PipelineStart = Shared<BoxFuture<'static, Result<Arc<Pipeline>, AttachmentError>>>;

/// The produce stage of a topic, the fetch stage of a view, or one attachment at the follow stage. All partitions of the topic share it.
#[derive(derive_more::Debug)]
#[debug("TopicStage({topic}, {stage})")]
pub struct TopicStage {
    pub(super) plugins: Arc<PluginsInner>,
    topic: Arc<str>,
    stage: Stage,
    pub(super) attachments: Arc<[Attachment]>,
    states: Vec<Arc<AttachmentState>>,
    /// The shadows that get copies of its batches.
    pub(super) taps: Taps,
    pub(super) lane: Arc<Lane>,
    types: types::StageTypes,
    /// Only a view has it.
    table: Option<Box<view_table::ViewTable>>,
    /// Cancels its jobs when it is replaced. The cache of a view keeps their futures beyond that, so those do not own the stage.
    pub(super) attached: CancelOnDrop,
    metrics: Arc<PipelineMetrics>,
    /// Limits the log lines about batches that plugins cannot read.
    unreadable: LogLimiter,
    /// Limits the log lines about batches that are too large for plugins.
    too_large: LogLimiter,
    /// Limits the log lines about batches for which the plugins could not run.
    unavailable: LogLimiter,
    problems: Option<Arc<StageProblems>>,
    absent_fields: Arc<AbsentFields>,
    owners: Option<Arc<Owners>>,
    /// The last start and its time.
    started: Mutex<Option<(u64, PipelineStart)>>,
    /// The secrets of that start which come from hooks.
    secrets: Mutex<SecretWatch>,
    /// Only a topic whose plugins are all those of policies uses it.
    activity: Mutex<deferred::Activity>,
    weak: Weak<Self>,
}

/// Why a plugin at the follow stage does not advance.
#[derive(Clone, Debug)]
pub struct Halt {
    /// The position of the first record at fault in the batch, if it is because of a record.
    pub record: Option<i32>,
    /// The reason.
    pub reason: Message,
    /// Whether the plugin does not start because the disk of this node is full.
    pub is_of_full_disk: bool,
}

/// What a guest thread needs to run one batch. All attempts with that batch share it.
struct BatchJob {
    pipeline: Arc<Pipeline>,
    batch: Batch,
    context: StageContext,
    stores: Stores,
    metrics: Arc<PipelineMetrics>,
    absent_fields: Weak<AbsentFields>,
}

impl TopicStage {
    /// Creates a pipeline. `earlier` are the attachments of the topic at the same stage that precede these in other pipelines.
    pub(super) fn new(
        plugins: Arc<PluginsInner>,
        topic: &str,
        stage: Stage,
        attachments: Arc<[Attachment]>,
        earlier: &[Attachment],
    ) -> Arc<Self> {
        let _entered = crate::owners::tenant(&plugins.options, &attachments).enter();
        Arc::new_cyclic(|weak| Self {
            metrics: plugins.metrics.pipeline(topic),
            states: AttachmentState::all(&plugins.metrics, topic, &attachments, earlier),
            problems: StageProblems::new(&plugins.options.problems, topic, stage),
            types: types::StageTypes::new(&plugins.options.problems, topic, stage, &attachments),
            table: view_table::ViewTable::of(stage, &attachments),
            absent_fields: AbsentFields::new(&plugins.options.problems, topic, &attachments),
            owners: Owners::new(&plugins.options, topic, &attachments),
            plugins,
            topic: topic.into(),
            stage,
            attachments,
            taps: Taps::default(),
            lane: Arc::default(),
            attached: CancelOnDrop::default(),
            unreadable: LogLimiter::default(),
            too_large: LogLimiter::default(),
            unavailable: LogLimiter::default(),
            started: Mutex::default(),
            secrets: Mutex::default(),
            activity: Mutex::default(),
            weak: weak.clone(),
        })
    }

    /// Begins to compile and start the plugins before the first batch arrives.
    pub(super) fn prepared(self: Arc<Self>) -> Arc<Self> {
        if self.objection().is_none() {
            drop(tokio::spawn(self.started()));
        }
        self
    }

    /// Starts the plugins again if that has failed. A node that leads no partition gets no batch that would end the problem.
    pub(super) fn repeat_failed_start(&self) {
        let has_failed =
            lock(&self.started).as_ref().is_some_and(|(_, started)| matches!(started.peek(), Some(Err(_))));
        if has_failed && self.objection().is_none() {
            drop(tokio::spawn(self.started()));
        }
    }

    /// Returns the pipeline, which is started once. A start that failed is repeated after [`RESTART_DELAY_NS`],
    /// and a new value of a secret starts it again.
    pub(super) fn started(&self) -> PipelineStart {
        let mut last = lock(&self.started);
        let now = self.plugins.clock.monotonic_ns();
        let mut secrets = lock(&self.secrets);
        if let Some((began, started)) = last.as_ref().filter(|_| !secrets.has_changed()) {
            let has_failed = matches!(started.peek(), Some(Err(_)));
            if !has_failed || now.saturating_sub(*began) < RESTART_DELAY_NS {
                return started.clone();
            }
        }
        *secrets =
            self.plugins.watch_secrets(&Vec::from_iter(self.attachments.iter().flat_map(crate::hooks::references_of)));
        let plugins = Arc::clone(&self.plugins);
        let topic = Arc::clone(&self.topic);
        let attachments = Arc::clone(&self.attachments);
        let states = self.states.clone();
        let stage = self.stage;
        // The future can outlive the stage.
        let problems = self.problems.as_ref().map(Arc::downgrade).unwrap_or_default();
        let start = async move {
            let started = Pipeline::start(plugins, &topic, stage, &attachments, states).await;
            if let Err(error) = &started {
                tracing::error!(topic = &*topic, %error, "the plugins of a topic do not start; its clients get a retriable error");
            }
            if let Some(problems) = problems.upgrade() {
                problems.started(started.as_ref().err());
            }
            started.map(Arc::new)
        };
        let started = self.tenant().run(start.boxed()).shared();
        *last = Some((now, started.clone()));
        started
    }

    /// Returns the tenant for which its plugins run.
    pub fn tenant(&self) -> Tenant {
        self.lane.tenant().clone()
    }

    /// Adds a partition to the lag of a plugin at the follow stage, until the caller drops `lag`.
    pub fn add_lag(&self, lag: &Arc<PartitionLag>) {
        for state in &self.states {
            state.metrics.add_lag(lag);
        }
    }

    /// Returns the metrics of a plugin at the follow stage. Its caller counts the outcomes of the records when it has committed them.
    pub fn plugin_metrics(&self) -> Option<&Arc<PluginMetrics>> {
        self.states.first().map(|state| &state.metrics)
    }

    /// Runs a batch of committed records through the plugins.
    ///
    /// # Errors
    /// Fails if a record is refused under the fault policy `halt`, or if the plugins cannot run. The state may then have the
    /// changes of some of the records.
    pub fn follow(
        &self,
        batch: Batch,
        context: StageContext,
        stores: Stores,
    ) -> BoxFuture<'_, Result<Processed, Halt>> {
        Box::pin(async move {
            self.metrics.batches.inc();
            let not_started =
                |error: AttachmentError| Halt { is_of_full_disk: error.is_of_full_disk(), ..halt(&error) };
            let pipeline = self.started().await.map_err(not_started)?;
            self.submit(pipeline, batch, context, stores).await.map_err(|outcome| match outcome {
                StageOutcome::Rejected { records, message } => {
                    Halt { record: records.first().map(|record| record.index), ..halt(message) }
                }
                StageOutcome::Unavailable { message } | StageOutcome::Outgrown { message } => halt(message),
                StageOutcome::TooLarge(error) => halt(error),
                StageOutcome::Unchanged | StageOutcome::Replaced(_) | StageOutcome::Dropped { .. } => halt(""),
            })
        })
    }

    /// Applies the fault policy to committed records that an output refuses. Returns those for the dead-letter topic.
    ///
    /// # Errors
    /// Fails if the plugin must not advance.
    pub fn refused_by_output(
        &self,
        refused: Vec<RecordRejection>,
        context: &StageContext,
    ) -> Result<Vec<RecordRejection>, Halt> {
        match self.states.first() {
            Some(state) => state.refuse(&self.plugins, context, refused, true),
            None => Ok(refused),
        }
    }

    /// Applies the fault policy to a committed batch whose records cannot be read. Returns true if the dead-letter topic must name it.
    ///
    /// # Errors
    /// Fails if the plugin must not advance.
    pub fn unreadable(&self, reason: &Message, context: &StageContext) -> Result<bool, Halt> {
        let refused = vec![RecordRejection { index: 0, reason: reason.clone() }];
        let Some(state) = self.states.first() else { return Ok(false) };
        let dead_letters = state.refuse(&self.plugins, context, refused, false)?;
        Ok(!dead_letters.is_empty())
    }

    /// Runs a batch on this thread. Returns `None` if it needs a guest thread.
    fn run_inline(
        &self,
        pipeline: &Pipeline,
        batch: &Batch,
        context: &StageContext,
    ) -> Option<Result<Processed, StageOutcome>> {
        let mut types = self.batch_types().ok()?;
        match pipeline.run_inline(batch, context, &mut types) {
            Attempt::Done(outcome) => {
                self.metrics.inline_batches.inc();
                self.absent_fields.update(pipeline);
                Some(outcome)
            }
            Attempt::FellBack => {
                self.metrics.inline_fallbacks.inc();
                None
            }
            Attempt::Skipped => None,
        }
    }

    /// Runs a batch on a guest thread.
    fn submit(
        &self,
        pipeline: Arc<Pipeline>,
        batch: Batch,
        context: StageContext,
        stores: Stores,
    ) -> impl Future<Output = Result<Processed, StageOutcome>> + Send + use<> {
        let metrics = Arc::clone(&self.metrics);
        let plugins = Arc::clone(&self.plugins);
        let token = self.attached.token();
        let lane = Arc::clone(&self.lane);
        let absent_fields = Arc::downgrade(&self.absent_fields);
        let work = Arc::new(BatchJob { pipeline, batch, context, stores, metrics, absent_fields });
        let attempt = move |mut types: BatchTypes| {
            let work = Arc::clone(&work);
            let submitted = plugins.clock.monotonic_ns();
            job::run_within(token.clone(), &*plugins.threads, &lane, move |cancel| {
                let BatchJob { pipeline, batch, context, stores, metrics, absent_fields } = &*work;
                let began = pipeline.plugins.clock.monotonic_ns();
                metrics.waited.inc_by(began.saturating_sub(submitted));
                let is_small = pipeline.is_small(batch, &types);
                let outcome = pipeline.run(batch, context, &mut types, stores, cancel);
                // The durations of small batches decide whether the next ones may run inline.
                if is_small {
                    let took_ns = pipeline.plugins.clock.monotonic_ns().saturating_sub(began);
                    pipeline.inline.observe(took_ns);
                }
                if let Some(absent_fields) = absent_fields.upgrade() {
                    absent_fields.update(pipeline);
                }
                (outcome, types)
            })
        };
        // The first attempt is queued now, and not when the future is polled.
        let first = self.batch_types().map(&attempt);
        async move {
            let mut running = first?;
            loop {
                let panicked = || unavailable("the broker panicked while it ran the plugins");
                let (outcome, mut types) = running.await.ok_or_else(panicked)?;
                // A run fails if it needs a schema that is not loaded. The batch then runs again after the fetch.
                let pending = types.session.as_mut().filter(|session| outcome.is_err() && session.is_pending());
                let Some(session) = pending else { return outcome };
                session.fetch().boxed().await?;
                running = attempt(types);
            }
        }
    }

    /// Runs a batch on a guest thread when the pipeline has started, and its tables are up to date.
    async fn submit_when(
        stage: Weak<Self>,
        started: PipelineStart,
        refreshed: Option<BoxFuture<'static, Option<u64>>>,
        batch: Batch,
        context: StageContext,
    ) -> Result<Processed, StageOutcome> {
        let pipeline = started.await.map_err(|error| unavailable(Message::of(&error)))?;
        if let Some(refreshed) = refreshed {
            refreshed.await.ok_or_else(|| unavailable(tables::NOT_LOADED))?;
        }
        // The stage is released before the wait, so that dropping it can cancel the job.
        let submitted = stage.upgrade().ok_or_else(detached)?.submit(pipeline, batch, context, Stores::default());
        submitted.await
    }

    /// Counts the bytes by which the plugins have enlarged a producer's batch towards the quota of their owner.
    async fn pay_for_growth(&self, added: usize) -> Result<(), StageOutcome> {
        let Some(topics) = self.plugins.topics() else { return Ok(()) };
        let owners: Vec<_> =
            self.attachments.iter().filter_map(|attachment| attachment.owner.as_ref()).map(Into::into).collect();
        topics.io.pay_for_added(&owners, added).await.map_err(|error| unavailable(Message::of(&error)))
    }

    /// Returns true if a quota may apply to the owner of one of its plugins.
    fn may_have_quota(&self) -> bool {
        let has_owner = self.attachments.iter().any(|attachment| attachment.owner.is_some());
        has_owner && self.plugins.topics().is_some_and(|topics| !topics.io.cluster.image().security().quotas.is_empty())
    }

    /// Writes records of a producer's batch to the dead-letter topics of the plugins at the positions `refused_by`.
    ///
    /// # Errors
    /// Returns the outcome of the batch if they are not all stored.
    async fn store_dead_letters(
        &self,
        batch: &Batch,
        context: &StageContext,
        records: Vec<RecordRejection>,
        refused_by: &[usize],
        partly_kept: &BTreeSet<i32>,
    ) -> Result<(), StageOutcome> {
        let topics = self.plugins.topics();
        let topics =
            topics.ok_or_else(|| unavailable("the node cannot write dead letters while it starts or stops"))?;
        // The records are in the order of the plugins that refused them, so each plugin takes the next ones.
        let mut records = records.into_iter();
        for (position, Attachment { plugin, dead_letter_topic, owner, .. }) in self.attachments.iter().enumerate() {
            let count = refused_by.iter().filter(|by| **by == position).count();
            let refused: Arc<[_]> = records.by_ref().take(count).collect();
            let Some(first) = refused.first().cloned() else { continue };
            let topic = dead_letter_topic.clone().ok_or_else(|| unavailable("there is no dead-letter topic"))?;
            let dead_letters = DeadLetters {
                batch: batch.clone(),
                context: context.clone(),
                plugin: plugin.clone(),
                owner: owner.as_ref().map(Into::into),
                refused: Arc::clone(&refused),
                partly_kept: partly_kept.clone(),
                topic,
            };
            let failed = |reason: Message| {
                message!(
                    "{plugin} refuses record {index} ({cause}), and the dead letters are not stored: {reason}",
                    plugin = Message::own(plugin.to_string()),
                    index = first.index,
                    cause = first.reason
                )
            };
            match topics.dead_letters.write(dead_letters).await {
                Ok(()) => {}
                Err(DeadLetterError::Unavailable(reason)) => return Err(unavailable(failed(reason))),
                // The producer still has the records, as under the policy `reject`.
                Err(DeadLetterError::Refused(reason)) => {
                    let message = failed(reason);
                    self.keep_refusal(context, message.clone(), self.effect_on_batches());
                    return Err(StageOutcome::Rejected { records: refused.to_vec(), message });
                }
            }
        }
        Ok(())
    }

    /// Counts a batch of this size that the stage refuses, and reports it if it is refused as a whole. Refused records are reported by the
    /// pipeline.
    fn count(&self, context: &StageContext, size: usize, outcome: &StageOutcome) {
        let StageContext { partition, now, .. } = *context;
        let topic = &*self.topic;
        let effect = || self.effect_on_batches().name();
        match outcome {
            StageOutcome::Unchanged | StageOutcome::Replaced(_) | StageOutcome::Dropped { .. } => return,
            StageOutcome::Rejected { records, message } if records.is_empty() => {
                self.keep_refusal(context, message.clone(), self.effect_on_batches());
                if let Some(suppressed) = self.unreadable.admit(now) {
                    tracing::warn!(topic, %partition, reason = &**message, effect = effect(), suppressed, "a batch is malformed: plugins cannot read it");
                }
            }
            StageOutcome::TooLarge(error) => {
                let reason = message!("the batch has {size} bytes, and its {error}");
                self.keep_refusal(context, reason, self.effect_on_batches());
                if let Some(suppressed) = self.too_large.admit(now) {
                    tracing::warn!(
                        topic, %partition, size, reason = %error, effect = effect(), suppressed,
                        "a batch is too large for plugins when it is decompressed; its producer should send smaller batches",
                    );
                }
            }
            StageOutcome::Outgrown { message } => {
                self.keep_refusal(context, message.clone(), Effect::BatchRefused);
                if let Some(suppressed) = self.too_large.admit(now) {
                    tracing::warn!(topic, %partition, reason = &**message, suppressed, "the results of a batch are too large");
                }
            }
            StageOutcome::Rejected { .. } => {}
            StageOutcome::Unavailable { message } => {
                if let Some(suppressed) = self.unavailable.admit(now) {
                    tracing::warn!(
                        topic, %partition, reason = &**message, suppressed,
                        "plugins cannot run; the client gets a retriable error",
                    );
                }
            }
        }
        self.metrics.refused.inc();
        let Some(problems) = &self.problems else { return };
        let is_refused = self.effect_on_batches() == Effect::BatchRefused;
        match outcome {
            StageOutcome::Unavailable { message } => problems.unavailable(message),
            StageOutcome::Outgrown { message } => problems.refused(context, message),
            StageOutcome::Rejected { message, .. } if is_refused => problems.refused(context, message),
            StageOutcome::TooLarge(error) if is_refused => problems.refused(context, &Message::own(error.to_string())),
            _ => {}
        }
    }

    /// Records in the audit log that its plugins get records.
    pub fn audit_reads(&self) {
        if let Some(owners) = &self.owners {
            owners.audit_reads();
        }
    }

    /// Keeps the reason for which a whole batch was refused, or for which a plugin at the follow stage does not advance.
    pub fn keep_refusal(&self, context: &StageContext, reason: Message, effect: Effect) {
        let time_ms = context.now.get();
        let partition = context.partition.get();
        let offset = context.offsets.of(0).map(Offset::get);
        let plugin = self.states.first().map(|state| state.plugin.clone()).unwrap_or_default();
        let refusal = RefusalInfo {
            time_ms,
            plugin,
            partition,
            record: None,
            offset,
            origin: None,
            reason,
            stack: Vec::new(),
            effect,
        };
        let step = self.states.first().and_then(|state| state.step.as_deref());
        self.plugins.refusals.keep(&self.topic, step, vec![refusal]);
    }

    /// Returns what happens to a batch that the plugins cannot read. A producer's batch is refused. For a view, the strictest fault policy of
    /// its plugins decides.
    fn effect_on_batches(&self) -> Effect {
        let has = |policy| self.attachments.iter().any(|attachment| attachment.on_fault == policy);
        let is_view = self.stage == Stage::Fetch;
        if !is_view || has(FaultPolicy::Halt) {
            Effect::BatchRefused
        } else if has(FaultPolicy::Drop) || has(FaultPolicy::Reject) {
            Effect::Dropped
        } else {
            Effect::StoredUnchanged
        }
    }

    /// Notes how many records of a batch each plugin was at fault for under the policy `drop`.
    fn note_dropped(&self, context: &StageContext, counts: impl IntoIterator<Item = u64>) {
        let Some(problems) = &self.problems else { return };
        for (attachment, records) in self.attachments.iter().zip(counts) {
            problems.dropped(context, &attachment.plugin, records);
        }
    }

    /// Returns the outcome for a batch that the plugins refused as a whole.
    fn apply_effect(&self, header: &BatchHeader, context: &StageContext, outcome: StageOutcome) -> StageOutcome {
        if !matches!(outcome, StageOutcome::Rejected { .. } | StageOutcome::TooLarge(_)) {
            return outcome;
        }
        let records = u64::try_from(header.records_count).unwrap_or(0);
        match self.effect_on_batches() {
            Effect::Dropped => {
                self.note_dropped(context, [records]);
                // The records count for the first plugin, because the later ones would not have got them.
                if let Some(first) = self.states.first() {
                    first.metrics.count(RecordBalance::all_faulty(records, false));
                }
                let emptied = rewrite::replace_records(header, Section::default(), Compression::None, None);
                let all = Vec::from_iter(std::iter::once(0..header.last_offset_delta.saturating_add(1)));
                let is_reported = self.states.iter().any(|state| state.reports_faults);
                let reported = if is_reported { all.clone() } else { Vec::new() };
                emptied.map_or(outcome, |batch| StageOutcome::Dropped {
                    batch,
                    faults: Arc::new(ViewFaults { all, reported }),
                })
            }
            Effect::StoredUnchanged => {
                for state in &self.states {
                    state.metrics.count(RecordBalance::all_written(records));
                }
                StageOutcome::Unchanged
            }
            _ => outcome,
        }
    }
}

/// Returns the outcome of a batch of which the plugins have kept these records, unless they have changed nothing.
fn accepted(kept: Option<Batch>, dropped: &[i32], reported: &[i32]) -> StageOutcome {
    let ranges = |deltas: &[i32]| deltas.iter().map(|delta| *delta..delta.saturating_add(1)).collect();
    match kept {
        None => StageOutcome::Unchanged,
        Some(batch) if dropped.is_empty() => StageOutcome::Replaced(batch),
        Some(batch) => StageOutcome::Dropped {
            batch,
            faults: Arc::new(ViewFaults { all: ranges(dropped), reported: ranges(reported) }),
        },
    }
}

fn halt(reason: impl fmt::Display) -> Halt {
    Halt { record: None, reason: Message::of(&reason), is_of_full_disk: false }
}

fn detached() -> StageOutcome {
    unavailable("the plugins were detached")
}

fn unavailable(reason: impl Into<Message>) -> StageOutcome {
    StageOutcome::Unavailable { message: reason.into() }
}

impl BatchStage for TopicStage {
    /// Only plugins that have started can deny it.
    fn may_use_caller(&self) -> bool {
        let last = lock(&self.started);
        let pipeline = last.as_ref().and_then(|(_, started)| started.peek()?.as_ref().ok());
        pipeline.is_none_or(|pipeline| pipeline.uses_caller())
    }

    fn uses_caller(&self) -> bool {
        let last = lock(&self.started);
        let pipeline = last.as_ref().and_then(|(_, started)| started.peek()?.as_ref().ok());
        pipeline.is_some_and(|pipeline| pipeline.uses_caller())
    }

    fn view_rows(&self) -> Option<&dyn ViewRows> {
        self.table.is_some().then_some(self)
    }

    fn accepts_at_once(&self, batch: &Batch, limit: usize) -> bool {
        self.attachments.is_empty() && self.has_valid_ids(batch, limit)
    }

    fn revision(&self) -> u64 {
        self.typing().1
    }

    fn tables_version(&self, partition: PartitionId) -> Option<BoxFuture<'static, Option<u64>>> {
        let problems = self.problems.as_ref().map(Arc::downgrade).unwrap_or_default();
        let report_unloaded = move |version: &Option<u64>| {
            if version.is_none()
                && let Some(problems) = problems.upgrade()
            {
                problems.unavailable(&tables::NOT_LOADED.into());
            }
        };
        // The tags of an outside registry count as a table that changes in each period.
        let period = self.period_of_outside_tags();
        let Some(refreshed) = self.refresh_tables(partition) else {
            return period.map(|period| ready(Some(period)).boxed());
        };
        let with_period = move |version: Option<u64>| Some(version?.wrapping_add(period.unwrap_or(0)));
        Some(refreshed.inspect(report_unloaded).map(with_period).boxed())
    }

    fn objection(&self) -> Option<Message> {
        self.owners.as_ref()?.objection()
    }

    fn run(&self, batch: Batch, context: StageContext) -> BoxFuture<'static, StageOutcome> {
        if batch.header().attributes.is_control() || batch.header().records_count == 0 {
            return ready(StageOutcome::Unchanged).boxed();
        }
        // The right can name a topic or a secret, of which a producer may know nothing.
        if self.objection().is_some() {
            let reason = match self.owners.as_ref().and_then(|owners| owners.overridden()) {
                Some(_) => "a plugin has stopped, because a topic that it uses has changed; `millrace status` names it",
                None => "a plugin has stopped, because its owner lacks a right; `millrace status` names it",
            };
            return ready(unavailable(reason)).boxed();
        }
        self.metrics.batches.inc();
        let stage = self.weak.clone();
        let started = self.started();
        let refreshed = self.refresh_tables(context.partition);
        if refreshed.is_some() {
            self.audit_reads();
        }
        // If the pipeline runs, the job is queued before the future is polled.
        let processed = match started.peek() {
            Some(Ok(pipeline)) if refreshed.is_none() => match self.run_inline(pipeline, &batch, &context) {
                Some(outcome) => ready(outcome).left_future(),
                None => {
                    let submitted =
                        self.submit(Arc::clone(pipeline), batch.clone(), context.clone(), Stores::default());
                    submitted.boxed().right_future()
                }
            },
            _ => Self::submit_when(stage.clone(), started, refreshed, batch.clone(), context.clone())
                .boxed()
                .right_future(),
        };
        self.taps.offer(&batch, &context);
        async move {
            let processed = processed.await;
            let Some(stage) = stage.upgrade() else { return detached() };
            let outcome = match processed {
                Ok(Processed {
                    batch: kept,
                    dead_letters,
                    refused_by,
                    partly_kept,
                    balances,
                    dropped,
                    reported,
                    ..
                }) => {
                    // The batch is accepted only if its growth is paid for and its dead letters are stored.
                    let added = kept.as_ref().map_or(0, |kept| kept.bytes().len().saturating_sub(batch.bytes().len()));
                    let is_charged = added > 0 && stage.stage == Stage::Produce && stage.may_have_quota();
                    let paid = if is_charged { stage.pay_for_growth(added).boxed().await } else { Ok(()) };
                    let stored = if paid.is_ok() && !dead_letters.is_empty() {
                        stage
                            .store_dead_letters(&batch, &context, dead_letters, &refused_by, &partly_kept)
                            .boxed()
                            .await
                    } else {
                        paid
                    };
                    match stored {
                        Ok(()) => {
                            stage.note_dropped(&context, balances.iter().map(|balance| balance.dropped));
                            for (state, balance) in stage.states.iter().zip(balances) {
                                state.metrics.count(balance);
                            }
                            accepted(kept, &dropped, &reported)
                        }
                        Err(outcome) => outcome,
                    }
                }
                Err(outcome) => outcome,
            };
            stage.count(&context, batch.header().total_len(), &outcome);
            stage.apply_effect(batch.header(), &context, outcome)
        }
        .boxed()
    }
}
