//! Runs a batch through the attachments of a topic, in their order. This happens on a guest thread, or [inline](inline).
//!
//! The fault policy of an attachment applies to records that the plugin *refuses* and to those on which it *fails*: `reject` refuses the
//! batch and names the records, `drop` leaves them out, `dead-letter` also returns them to the caller, and `pass` stores them unchanged (a field
//! that the plugin would have masked is then stored in clear text). In a view, `reject` drops the records and names them to the readers that ask.
//!
//! If the host fails, the batch is refused with a retriable error under every policy. [`super::run`] finds the records at fault.
//!
//! The result of a view may end before its batch does. It then has a lower last offset, and the consumer asks for the rest.

mod routed;
mod set_aside;
mod typed;

use super::breaker::Breaker;
use super::known_faults::{KnownFaults, Snapshot};
use super::refusals::{KEPT, Stacks, origin_in_query, refusal_of, stored_origin};
use super::run::{AttachmentRun, CallSize, RunResult};
use super::stage::view_table::has_change_event;
use super::tally::Tally;
use super::typed::{Describer, Hiding, PlannedStep, Session, Turn, Typing, TypingProblems, YieldPoint};
use super::{AttachmentError, Halt, PluginsInner, Table};
use bytes::Bytes;
use millrace_metadata::{Attachment, FaultPolicy, Grants, QUERY_STAGE, Stage, is_merged};
use millrace_metrics::{Metrics, PluginMetrics, PluginUsage, RecordBalance};
use millrace_model::batch::HEADER_LEN;
use millrace_model::builder::Section;
use millrace_model::codec::{CodecError, Compression};
use millrace_model::validate::DECOMPRESSED_LIMIT;
use millrace_model::{Batch, LogLimiter, Message, lock, message, record, rewrite};
use millrace_partition::{RecordOffsets, RecordRejection, StageContext, StageOutcome};
use millrace_plugin_host::description::Property;
use millrace_plugin_host::inline::{self, Attempt, InlinePolicy, RunMode};
use millrace_plugin_host::{
    Applied, Attachment as Attached, CallerIdentity, CancelToken, FieldReports, RecordOrigins, Records, Route, Stores,
    WithheldRows,
};
use millrace_plugin_types::{Effect, PluginTotals};
use routed::Routing;
use set_aside::SetAside;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// Maximum number of index buffers that are kept for the next batches.
const MAX_BUFFERS: usize = 4;
/// The memory for the index of a record, roughly. The index of a batch has the same limit as its decompressed records.
pub(super) const INDEX_BYTES: usize = 64;

/// The started attachments of a topic.
pub(super) struct Pipeline {
    pub(super) plugins: Arc<PluginsInner>,
    stage: Stage,
    /// Whether its first plugin reads JSON. Later ones may get what an earlier one has decoded.
    reads_json: bool,
    pub(super) routing: Option<Routing>,
    pub(super) attachments: Vec<(Attached, Arc<AttachmentState>)>,
    /// `None` unless a plugin has asked for the types of fields.
    pub(super) describer: Option<Describer>,
    /// Replaces `describer` if further steps get the results.
    later_describer: Option<Describer>,
    hiding: Arc<Hiding>,
    planned: Vec<PlannedStep>,
    set_aside: Option<SetAside>,
    buffers: Mutex<Vec<Records>>,
    pub(super) inline: InlinePolicy,
    /// Its results are only compared. So it reports no refusals, compresses nothing, and added records keep the offset delta of their source.
    pub(super) is_shadow: bool,
}

/// The policy, metrics and log limits of an attachment. They remain when the pipeline is started again.
#[derive(Debug)]
pub(super) struct AttachmentState {
    /// The plugin as `name@version`, or the name of a query's step.
    pub(super) plugin: String,
    is_of_query: bool,
    /// The name of the attachment, if it is at the follow stage.
    pub(super) step: Option<String>,
    policy: FaultPolicy,
    /// Whether the readers of its view apply their own fault policies to the records that it drops.
    pub(super) reports_faults: bool,
    /// Whether it is the first plugin of a view, and has got a change event.
    pub(super) has_got_events: AtomicBool,
    has_state: bool,
    /// Whether it reads typed records as bytes on purpose.
    pub(super) reads_frames: bool,
    /// Its table at the stages produce and fetch. At the follow stage, the task brings the table.
    pub(super) table: Option<Arc<Table>>,
    /// What happens to late records.
    pub(super) late: Effect,
    /// Whether its file chooses the dead-letter topic for them.
    names_late_topic: bool,
    /// Whether the caller can continue in the middle of a batch.
    pub(super) can_defer: bool,
    /// Whether a run that takes long ends early. Earlier plugins would get the deferred records twice, so only the first one does that.
    pub(super) defers_when_slow: bool,
    /// Whether it runs in a command for the plugin's author, who gets a [`Diagnosis`].
    pub(super) is_for_author: bool,
    pub(super) breaker: Option<Breaker>,
    pub(super) call_size: CallSize,
    pub(super) metrics: Arc<PluginMetrics>,
    field_reports: Arc<FieldReports>,
    /// Limits the log lines about refused records.
    refused: LogLimiter,
}

/// The records of one report to operators.
struct RefusedRecords<'a> {
    first: &'a [RecordRejection],
    stacks: &'a Stacks,
    /// The number of all of them.
    count: u64,
}

impl AttachmentState {
    /// Creates the states of the attachments of a pipeline, in their order. `earlier` are the attachments of the topic that precede them.
    pub(super) fn all(
        metrics: &Metrics,
        topic: &str,
        attachments: &[Attachment],
        earlier: &[Attachment],
    ) -> Vec<Arc<Self>> {
        let mut states = Vec::with_capacity(attachments.len());
        for (position, attachment) in attachments.iter().enumerate() {
            // A topic can have the same plugin several times. The metrics tell these apart by a number.
            let others = earlier.iter().chain(attachments.iter().take(position));
            let before = others.filter(|other| other.plugin == attachment.plugin).count();
            let plugin = attachment.plugin.to_string();
            let mark = attachment.query_mark();
            let stage = if mark.is_some() { QUERY_STAGE } else { attachment.stage.name() };
            let nth = mark.map_or(before + 1, |mark| mark.position);
            let drops_late = attachment.follow.as_ref().is_none_or(|follow| follow.time.drops_late);
            // A feed runs no plugin, so its records must not count as those of its aggregate.
            let figures = match attachment.follow.as_ref().filter(|_| attachment.is_feed()) {
                Some(feed) => metrics.plugin(&feed.name, topic, "input", 1),
                None => metrics.plugin(&plugin, topic, stage, nth),
            };
            let reports_faults = attachment.stage == Stage::Fetch && attachment.on_fault == FaultPolicy::Reject;
            states.push(Arc::new(Self {
                step: attachment.follow.as_ref().map(|follow| follow.known_as(topic).1.to_owned()),
                policy: if reports_faults { FaultPolicy::Drop } else { attachment.on_fault },
                reports_faults,
                has_got_events: AtomicBool::new(false),
                breaker: Breaker::of(attachment),
                has_state: attachment.follow.as_ref().is_some_and(|follow| follow.state_bytes.is_some()),
                reads_frames: attachment.has(millrace_metadata::Property::ReadsFrames),
                table: attachment
                    .table
                    .clone()
                    .map(|table| Arc::new(Table::new(table, millrace_shares::Tenant::current()))),
                late: if drops_late { Effect::Dropped } else { Effect::DeadLettered },
                names_late_topic: attachment.follow.as_ref().is_some_and(|follow| follow.time.keeps_late),
                can_defer: attachment.stage != Stage::Produce,
                defers_when_slow: attachment.follow.is_some() || (attachment.stage == Stage::Fetch && position == 0),
                is_for_author: false,
                call_size: CallSize::new(attachment.grants != Grants::default()),
                metrics: figures,
                field_reports: Arc::default(),
                plugin: mark.map_or(plugin, |mark| mark.step.clone()),
                is_of_query: mark.is_some(),
                refused: LogLimiter::default(),
            }));
        }
        states
    }

    /// Returns what the plugin has done so far. The result reports at least `memory` bytes of memory.
    pub(super) fn totals(&self, memory: u64) -> PluginTotals {
        let PluginUsage { plugin, records, dropped, refused, failed, seconds, memory_bytes, .. } = self.metrics.usage();
        let memory_bytes = memory_bytes.max(memory);
        PluginTotals { plugin, records, dropped, rejected: refused, faults: failed, seconds, memory_bytes }
    }

    /// Returns what happens to refused records.
    pub(super) const fn effect(&self) -> Effect {
        match self.policy {
            FaultPolicy::Reject => Effect::BatchRefused,
            FaultPolicy::Drop => Effect::Dropped,
            FaultPolicy::Pass => Effect::StoredUnchanged,
            FaultPolicy::DeadLetter => Effect::DeadLettered,
            FaultPolicy::Halt => Effect::Halted,
        }
    }

    /// Applies the policy to records that an output of the attachment refuses, or that the plugin did not get because they are unreadable.
    /// Returns those for the dead-letter topic.
    ///
    /// # Errors
    /// Fails if the attachment must not advance.
    pub(super) fn refuse(
        &self,
        plugins: &PluginsInner,
        context: &StageContext,
        refused: Vec<RecordRejection>,
        were_processed: bool,
    ) -> Result<Vec<RecordRejection>, Halt> {
        let Some(first) = refused.iter().min_by_key(|record| record.index) else { return Ok(refused) };
        let effect = match self.effect() {
            // The output does not accept them, changed or not.
            Effect::StoredUnchanged => Effect::Dropped,
            // The state already includes the record that was read, so it must not be sent again.
            Effect::DeadLettered if self.has_state && were_processed => Effect::Halted,
            effect => effect,
        };
        self.metrics.refused.inc_by(refused.len() as u64);
        let all = RefusedRecords { first: &refused, stacks: &Stacks::new(), count: refused.len() as u64 };
        self.report(plugins, context, None, all, effect);
        match effect {
            Effect::DeadLettered => Ok(refused),
            Effect::Dropped | Effect::StoredUnchanged => Ok(Vec::new()),
            Effect::BatchRefused | Effect::Halted => {
                Err(Halt { record: Some(first.index), reason: first.reason.clone(), is_of_full_disk: false })
            }
        }
    }

    /// Keeps the reasons for operators, and logs the first one if none was logged in the last second.
    fn report(
        &self,
        plugins: &PluginsInner,
        context: &StageContext,
        origins: Option<&RecordOrigins>,
        RefusedRecords { first: refused, stacks, count }: RefusedRecords<'_>,
        effect: Effect,
    ) {
        // The steps after the aggregate get its results, not the records of its inputs.
        let origins = origins.filter(|_| self.is_of_query || (self.has_state && is_merged(&context.topic)));
        let image = origins.and_then(|_| plugins.image());
        let origin_of = |index: i32| {
            let image = image.as_ref()?;
            let origins = origins?;
            if self.is_of_query {
                let query = image.topic(&context.topic)?.query()?;
                origin_in_query(query, &self.plugin, origins, index)
            } else {
                stored_origin(image, &context.topic, origins, index)
            }
        };
        let refusal = |record: &RecordRejection| {
            let mut refusal = refusal_of(context, &self.plugin, record, effect);
            refusal.stack = stacks.get(&record.index).cloned().unwrap_or_default();
            if let Some(origin) = origin_of(record.index) {
                refusal.reason = message!("it comes from {origin}: {}", record.reason);
                refusal.origin = Some(origin);
            }
            refusal
        };
        let refusals = refused.iter().take(KEPT).map(refusal);
        plugins.refusals.keep(&context.topic, self.step.as_deref(), refusals.collect());

        if let (Some(first), Some(suppressed)) = (refused.first(), self.refused.admit(context.now)) {
            tracing::warn!(
                topic = &*context.topic,
                partition = %context.partition,
                plugin = &*self.plugin,
                record = first.index,
                reason = &*first.reason,
                stack = stacks.get(&first.index).map(|frames| frames.join(" < ")),
                effect = effect.name(),
                records = count,
                suppressed,
                "a plugin refused or failed on records",
            );
        }
    }
}

/// What the author of a plugin is shown about its refused records, by their offset deltas.
#[derive(Debug, Default)]
pub struct Diagnosis {
    /// The records on which it has failed. It has rejected the others.
    pub failed: BTreeSet<i32>,
    /// The texts and stacks of its exceptions.
    pub exceptions: BTreeMap<i32, String>,
    /// The records that each plugin has got.
    pub given: Vec<Snapshot>,
}

/// The result of a batch.
#[derive(Debug, Default)]
pub struct Processed {
    /// The batch with the records that the plugins returned; `None` if no plugin changed it.
    pub batch: Option<Batch>,
    /// The records that plugins refused or failed on under the fault policy `dead-letter`, in order. The batch does not have them.
    pub dead_letters: Vec<RecordRejection>,
    /// For each of them, the position of that plugin in the pipeline.
    pub refused_by: Vec<usize>,
    /// In a view, the offset deltas of the records that plugins refused or failed on under the fault policy `drop`.
    pub dropped: Vec<i32>,
    /// Those of them that are left to the fault policy of the reader.
    pub reported: Vec<i32>,
    /// In a shadow, the records that plugins refused or failed on under the fault policy `pass`, each with the position of its plugin.
    pub passed: Vec<(usize, RecordRejection)>,
    /// The positions of the dead letters that an earlier plugin has split, and of which the batch has other parts.
    pub partly_kept: BTreeSet<i32>,
    /// The late records of an aggregate, unless they are dropped.
    pub late_dead_letters: Vec<RecordRejection>,
    /// How the plugins have changed the numbers of the rows that they withhold.
    pub withheld: WithheldRows,
    /// The records whose results do not fit the schema of their output, at the follow stage. The batch does not have them, and the fault policy is
    /// not applied yet.
    pub unfit: Vec<RecordRejection>,
    /// The records whose results name topics that are no outputs yet, by those names. The batch does not have these results.
    pub unrouted: BTreeMap<String, Vec<i32>>,
    /// In a sandbox, the results for the next step, if the batch has JSON in place of their typed keys and values.
    pub passed_on: Option<Snapshot>,
    /// The outputs of each record, if the plugin is a router, or an aggregate with several outputs.
    pub routes: Vec<Route>,
    /// The offset delta of the first record that is left for the next run. It is never that of the first record.
    pub deferred: Option<usize>,
    /// For each plugin that has got records, what has become of them. The caller counts this when it is final.
    pub balances: Vec<RecordBalance>,
    /// It is empty in a broker.
    pub diagnosis: Diagnosis,
}

/// The records of a batch that a run gets.
struct InputRecords {
    section: Bytes,
    count: i32,
    /// The offset delta of the record that follows them.
    next: Option<i32>,
}

impl InputRecords {
    /// Returns the records of a stored batch from an offset delta on, as many as fit into `limit` bytes, and at least one if there is one.
    fn of_stored(batch: &Batch, first: i32, limit: usize) -> Result<Self, StageOutcome> {
        let total = batch.header().records_count;
        let max_count = i32::try_from(limit / INDEX_BYTES).unwrap_or(i32::MAX);
        let plain = rewrite::plain_records(batch, DECOMPRESSED_LIMIT).map_err(undecodable)?;
        if first == 0 && plain.len() <= limit && total <= max_count {
            return Ok(Self { section: plain, count: total, next: None });
        }
        let mut section = Vec::new();
        let mut count = 0;
        let mut next = None;
        let mut previous_delta = -1;
        for record in record::Records::new(&plain, total) {
            let record = record.map_err(malformed)?;
            let delta = record.offset_delta();
            if delta <= previous_delta {
                return Err(malformed("the offsets of its records do not ascend"));
            }
            previous_delta = delta;
            if delta < first {
                continue;
            }
            if count > 0 && (count >= max_count || section.len() + record.bytes().len() > limit) {
                next = Some(delta);
                break;
            }
            section.extend_from_slice(record.bytes());
            count += 1;
        }
        Ok(Self { section: section.into(), count, next })
    }

    /// Returns all records of a batch.
    fn whole(batch: &Batch, codec: Compression, limit: usize) -> Result<Self, StageOutcome> {
        let section = rewrite::plain_records(batch, limit).map_err(undecodable)?;
        let count = batch.header().records_count;
        if usize::try_from(count).is_ok_and(|count| count > limit / INDEX_BYTES) {
            return Err(StageOutcome::TooLarge(CodecError::TooLarge { codec, limit }));
        }
        Ok(Self { section, count, next: None })
    }
}

/// Returns true if an inline run with this outcome must be repeated on a guest thread.
const fn falls_back(outcome: &Result<Processed, StageOutcome>) -> bool {
    matches!(outcome, Err(StageOutcome::Unavailable { .. }))
}

/// Returns the outcome of a malformed batch. The reason must be about its bytes alone.
fn malformed(reason: impl std::fmt::Display) -> StageOutcome {
    let message = Message::own(format!("the batch cannot be read: {reason}"));
    StageOutcome::Rejected { records: Vec::new(), message }
}

/// Returns the outcome of a batch whose records cannot be decompressed.
fn undecodable(error: CodecError) -> StageOutcome {
    match error {
        CodecError::TooLarge { .. } => StageOutcome::TooLarge(error),
        error => malformed(error),
    }
}

/// Returns the outcome of a batch that plugins have changed, if the result breaks the format of batches.
fn unencodable(error: impl std::fmt::Display) -> StageOutcome {
    unstorable(&Message::own(error.to_string()))
}

/// Returns the outcome of a batch whose changed records cannot be stored.
fn unstorable(reason: &Message) -> StageOutcome {
    let message = message!("the records cannot be stored as the plugins have changed them: {reason}");
    StageOutcome::Rejected { records: Vec::new(), message }
}

/// Records that differ from those of their batch.
struct Changed {
    /// The records, with space for the header in front.
    bytes: Bytes,
    count: i32,
    /// Their largest timestamp.
    latest: i64,
}

/// Makes results the records for the next plugin. `base` is the base timestamp of their batch.
fn replace(records: &mut Records, results: Applied, base: i64) -> Result<Changed, StageOutcome> {
    let count = results.count;
    let latest = results.max_timestamp;
    let bytes = Bytes::from(results.into_bytes());
    records.parse(bytes.slice(HEADER_LEN..), count, base).map_err(unencodable)?;
    Ok(Changed { bytes, count, latest })
}

/// Returns all records, which already differ from those of their batch.
fn as_changed(records: &mut Records, base: i64) -> Result<Changed, StageOutcome> {
    let mut all = Applied::with_capacity(records.data().len());
    records.keep(0..records.len(), &mut all);
    replace(records, all, base)
}

fn count_of(records: &Records) -> i32 {
    i32::try_from(records.len()).unwrap_or(i32::MAX)
}

/// Returns true if a plugin reads values as JSON. No plan declares the traits of a connector's transform, so only its
/// description tells.
fn reads_json(attachment: &Attachment, attached: &Attached) -> bool {
    match attached.description().filter(|_| attachment.declared.is_none()) {
        Some(description) => description.properties.contains(&Property::ReadsJson),
        None => attachment.has(millrace_metadata::Property::ReadsJson),
    }
}

impl Pipeline {
    /// Compiles, starts and configures the plugins of attachments, each of which has its state.
    pub(super) async fn start(
        plugins: Arc<PluginsInner>,
        topic: &Arc<str>,
        stage: Stage,
        attachments: &[Attachment],
        states: Vec<Arc<AttachmentState>>,
    ) -> Result<Self, AttachmentError> {
        let mut started = Vec::new();
        for (attachment, state) in attachments.iter().zip(states) {
            // A feed only converts typed records, so it has no plugin to start.
            if attachment.is_feed() {
                continue;
            }
            let attached = plugins.attach(Arc::clone(topic), attachment).await?;
            attached.keep_metrics_in(&state.metrics.custom);
            attached.keep_field_reports_in(&state.field_reports);
            started.push((attached, state));
        }
        Ok(Self::of_started(plugins, stage, attachments, started))
    }

    /// Creates a pipeline of plugins that have started.
    pub(super) fn of_started(
        plugins: Arc<PluginsInner>,
        stage: Stage,
        attachments: &[Attachment],
        started: Vec<(Attached, Arc<AttachmentState>)>,
    ) -> Self {
        let first = attachments.first().zip(started.first());
        let reads_json = first.is_some_and(|(attachment, (attached, _))| reads_json(attachment, attached));
        let planned = PlannedStep::all(attachments);
        let timed = Vec::from_iter(planned.iter().flat_map(PlannedStep::timed_paths));
        let describer = Describer::with_paths(Describer::of(started.iter().map(|(attached, _)| attached)), &timed);
        let later_describer = Describer::for_later_steps(started.iter().map(|(attached, _)| attached))
            .and_then(|describer| Describer::with_paths(Some(describer), &timed));
        let hiding = Hiding::of(stage, attachments.iter().zip(started.iter().map(|(attached, _)| attached))).into();
        // Other stages can defer records, and an author is shown what each plugin gets.
        let is_for_producers = stage == Stage::Produce && !started.iter().any(|(_, state)| state.is_for_author);
        let set_aside = SetAside::of(started.iter().map(|(attached, _)| attached)).filter(|_| is_for_producers);
        Self {
            plugins,
            stage,
            reads_json,
            routing: attachments.last().and_then(Routing::of),
            attachments: started,
            describer,
            later_describer,
            hiding,
            planned,
            set_aside,
            buffers: Mutex::default(),
            inline: InlinePolicy::default(),
            is_shadow: false,
        }
    }

    /// Makes it leave no trace of its records in logs and refusals.
    pub(super) fn into_shadow(self) -> Self {
        for (attached, _) in &self.attachments {
            attached.mute();
        }
        Self { is_shadow: true, ..self }
    }

    /// Returns true if one of the plugins uses the caller.
    pub(super) fn uses_caller(&self) -> bool {
        self.attachments.iter().any(|(attached, _)| attached.uses_caller())
    }

    /// Returns true if a batch is of the kind that may run inline.
    pub(super) fn is_small(&self, batch: &Batch, types: &BatchTypes) -> bool {
        self.stage == Stage::Produce && batch.bytes().len() <= inline::BYTES / 2 && types.session.is_none()
    }

    /// Tries to run a small batch on this thread.
    pub(super) fn run_inline(
        &self,
        batch: &Batch,
        context: &StageContext,
        types: &mut BatchTypes,
    ) -> Attempt<Result<Processed, StageOutcome>> {
        if !self.is_small(batch, types) || !self.attachments.iter().all(|(attached, _)| attached.can_run_inline()) {
            return Attempt::Skipped;
        }
        self.inline.attempt(&self.plugins.inline_budget, &*self.plugins.clock, || {
            let outcome =
                self.run_in(RunMode::Inline, batch, context, types, &Stores::default(), &CancelToken::default());
            (!falls_back(&outcome)).then_some(outcome)
        })
    }

    fn has_state(&self) -> bool {
        self.attachments.iter().any(|(_, state)| state.has_state)
    }

    /// Runs a batch through the plugins. The caller must be a guest thread.
    ///
    /// # Errors
    /// Returns the outcome of a batch that is refused. If the session is pending then, the batch can run again after a fetch.
    pub(super) fn run(
        &self,
        batch: &Batch,
        context: &StageContext,
        types: &mut BatchTypes,
        stores: &Stores,
        cancel: &CancelToken,
    ) -> Result<Processed, StageOutcome> {
        self.run_in(RunMode::GuestThread, batch, context, types, stores, cancel)
    }

    fn run_in(
        &self,
        mode: RunMode,
        batch: &Batch,
        context: &StageContext,
        types: &mut BatchTypes,
        stores: &Stores,
        cancel: &CancelToken,
    ) -> Result<Processed, StageOutcome> {
        let mut records = lock(&self.buffers).pop().unwrap_or_default();
        // The identity of the client is copied only if a plugin has asked for it.
        let with_caller = context.caller.as_ref().filter(|_| self.uses_caller()).map(|client| Stores {
            caller: Some(Arc::new(CallerIdentity::new(&client.principal, &client.groups))),
            ..stores.clone()
        });
        let stores = with_caller.as_ref().unwrap_or(stores);
        let base = batch.header().base_timestamp.get();
        let is_undeclared = types.typing.is_undeclared();
        let withheld = RefCell::default();
        let run = BatchRun { pipeline: self, context, stores, cancel, mode, base, is_undeclared, withheld };
        if let Some(session) = &mut types.session {
            let threads = Arc::clone(&self.plugins.threads);
            let clock = Arc::clone(&self.plugins.clock);
            session.yield_point = Some(YieldPoint { threads, clock, cancel: cancel.clone() });
            session.hiding = Some(Arc::clone(&self.hiding));
        }
        let outcome = run.transform(batch, types, &mut records);
        // An inline run that falls back is repeated, so its work must not be counted twice.
        if !falls_back(&outcome) {
            for (tally, (_, state)) in run.withheld.take().into_iter().zip(&self.attachments) {
                tally.show(state, &run);
            }
        }
        records.clear();
        let mut buffers = lock(&self.buffers);
        if buffers.len() < MAX_BUFFERS {
            buffers.push(records);
        }
        outcome
    }
}

/// What a run knows about the schemas of its records.
pub(super) struct BatchTypes {
    pub typing: Arc<Typing>,
    pub session: Option<Session>,
    /// A shadow has none.
    pub problems: Option<Arc<TypingProblems>>,
}

/// The run of one batch through a pipeline.
pub(super) struct BatchRun<'a> {
    pub pipeline: &'a Pipeline,
    pub context: &'a StageContext,
    pub stores: &'a Stores,
    pub cancel: &'a CancelToken,
    pub mode: RunMode,
    /// True if the topic does not say what its values are.
    pub is_undeclared: bool,
    /// The base timestamp of the batch.
    base: i64,
    /// In an inline run, the tallies of the attachments that have run. There is only one pass then.
    withheld: RefCell<Vec<Tally>>,
}

/// The result of one pass of records through all plugins.
struct PassResult {
    processed: Processed,
    changed: Option<Changed>,
    /// The offset delta of the first record that is left for the next run.
    deferred: Option<i32>,
    /// The records before the first plugin and after each one.
    snapshots: Vec<Snapshot>,
}

impl BatchRun<'_> {
    /// Does [`AttachmentState::report`], unless this is a shadow.
    pub(super) fn report_refused(
        &self,
        state: &AttachmentState,
        refused: &[RecordRejection],
        stacks: &Stacks,
        count: u64,
        effect: Effect,
    ) {
        if !self.pipeline.is_shadow {
            let origins = self.stores.origins.as_deref();
            let all = RefusedRecords { first: refused, stacks, count };
            state.report(&self.pipeline.plugins, self.context, origins, all, effect);
        }
    }

    /// Returns what happens to the late records of an attachment. They are dropped until the automatic topic can exist.
    pub(super) fn late_effect(&self, state: &AttachmentState) -> Effect {
        let lacks_topic = self.pipeline.plugins.image().is_some_and(|image| !image.has_late_topics());
        if lacks_topic && !state.names_late_topic { Effect::Dropped } else { state.late }
    }

    /// Decodes a batch into `records`, runs them through the plugins, and encodes a new batch if they have changed.
    fn transform(
        &self,
        batch: &Batch,
        types: &mut BatchTypes,
        records: &mut Records,
    ) -> Result<Processed, StageOutcome> {
        let Pipeline { stage, is_shadow, .. } = *self.pipeline;
        let mut header = *batch.header();
        let limit = self.pipeline.plugins.options.decompressed_limit;
        let codec = Compression::of(header.attributes).map_err(malformed)?;
        let is_produced = stage == Stage::Produce;
        let is_view = stage == Stage::Fetch && !is_shadow;
        let InputRecords { section, count, next } = if is_view {
            InputRecords::of_stored(batch, self.context.offsets.first_wanted(), limit)?
        } else if self.mode == RunMode::Inline {
            // Any error makes the batch fall back to a guest thread, where the usual limit applies.
            InputRecords::whole(batch, codec, limit.min(inline::BYTES))
                .map_err(|_| StageOutcome::Unavailable { message: Message::default() })?
        } else {
            InputRecords::whole(batch, codec, limit)?
        };
        records.parse(section, count, self.base).map_err(malformed)?;
        // Only a producer's batch must be numbered without gaps. In the log, compaction and plugins leave some.
        let is_mirrored = matches!(self.context.offsets, RecordOffsets::Mirrored(_));
        if is_produced && !is_mirrored && (0..records.len()).any(|i| records.offset_delta(i) != i32::try_from(i).ok()) {
            return Err(malformed("its records are not numbered from 0"));
        }
        // A part of a batch needs a new batch even if no plugin changes a record.
        let part = if count == header.records_count { None } else { Some(as_changed(records, self.base)?) };

        let PassResult { mut processed, mut changed, deferred, snapshots } = self.process(types, records)?;
        drop(snapshots);
        if types.typing.ends_types() {
            changed = self.remove_types(records)?.or(changed);
        }
        let deferred = deferred.or(next);
        processed.deferred = deferred.and_then(|delta| usize::try_from(delta).ok());

        let Some(Changed { bytes, count, latest }) = changed.or(part) else { return Ok(processed) };
        if is_view && let Some(next) = deferred {
            // A consumer that did not advance would ask for the same records for ever.
            if next <= self.context.offsets.first_wanted() || next > header.last_offset_delta {
                return Err(malformed("the offsets of its records do not ascend within the batch"));
            }
            header.last_offset_delta = next - 1;
        }
        if is_produced && !processed.dead_letters.is_empty() {
            let kept: BTreeSet<_> = (0..records.len()).filter_map(|at| records.offset_delta(at)).collect();
            let refused = processed.dead_letters.iter().map(|rejection| rejection.index);
            processed.partly_kept = refused.filter(|index| kept.contains(index)).collect();
        }
        // Records that plugins have added to a producer's batch need offsets of their own.
        let added = if is_produced && !is_shadow { records.added() } else { 0 };
        if added > 0 && is_mirrored {
            return Err(unstorable(
                &"a mirror topic has the offsets of its original, so no record can be added".into(),
            ));
        }
        let bytes = if added > 0 { records.renumbered().into() } else { bytes };
        // Now `bytes` has a single owner, so that the section can take it without a copy.
        records.clear();
        let section = Section::encoded(bytes.into(), count, Some(latest.saturating_sub(self.base)));
        let codec = if is_shadow { Compression::None } else { codec };
        let header = rewrite::widened(&header, added);
        let batch = rewrite::replace_records(&header, section, codec, None).map_err(unencodable)?;
        Ok(Processed { batch: Some(batch), ..processed })
    }

    /// Validates the records if the topic asks for that, and replaces them by the results of the plugins.
    fn process(&self, types: &mut BatchTypes, records: &mut Records) -> Result<PassResult, StageOutcome> {
        if self.is_undeclared
            && self.pipeline.reads_json
            && let Some(problems) = &types.problems
        {
            problems.observe(records.record(0));
        }
        let Some(session) = &mut types.session else { return self.pass(records, &KnownFaults::default()) };
        self.validate(session, records, Turn::BeforePlugins)?;
        let passed = if types.typing.converts() {
            self.pass_typed(session, records)?
        } else {
            self.pass(records, &KnownFaults::default())?
        };
        self.validate(session, records, Turn::AfterPlugins)?;
        if let Some(problems) = &types.problems
            && let Some(id) = session.untagged
        {
            problems.untagged(id);
        }
        Ok(passed)
    }

    /// Runs records through all plugins, and replaces them by the results.
    fn pass(&self, records: &mut Records, faults: &KnownFaults) -> Result<PassResult, StageOutcome> {
        if let Some(passed) = self.try_with_stand_ins(records, faults)? {
            return Ok(passed);
        }
        let mut tallies = Vec::new();
        let passed = self.run_plugins(records, faults, &mut tallies);
        self.show(tallies);
        passed
    }

    /// Shows the tallies of a pass. An inline run can still fall back, so it shows them only when it has ended.
    fn show(&self, tallies: Vec<Tally>) {
        if self.mode == RunMode::Inline {
            *self.withheld.borrow_mut() = tallies;
            return;
        }
        for (tally, (_, state)) in tallies.into_iter().zip(&self.pipeline.attachments) {
            tally.show(state, self);
        }
    }

    /// Does the work of [`Self::pass`], and appends the tally of each plugin that has run.
    fn run_plugins(
        &self,
        records: &mut Records,
        faults: &KnownFaults,
        tallies: &mut Vec<Tally>,
    ) -> Result<PassResult, StageOutcome> {
        let snapshot = |records: &Records| (records.data().clone(), count_of(records));
        let mut processed = Processed::default();
        let mut changed = None;
        let mut deferred = None;
        if self.pipeline.stage == Stage::Fetch
            && let Some((_, first)) = self.pipeline.attachments.first()
            && !first.has_got_events.load(Ordering::Relaxed)
            && has_change_event(records.data(), count_of(records))
        {
            first.has_got_events.store(true, Ordering::Relaxed);
        }
        let mut snapshots = Vec::from_iter(faults.is_typed.then(|| snapshot(records)));
        for (position, (attached, state)) in self.pipeline.attachments.iter().enumerate() {
            if records.is_empty() {
                break;
            }
            if position > 0 {
                self.pipeline.plugins.threads.next_share();
            }
            if state.is_for_author {
                processed.diagnosis.given.push(snapshot(records));
            }
            let (tally, result) = AttachmentRun::new(self, position, attached, state, records, faults).run();
            tallies.push(tally);
            let RunResult { mut applied, refusals, dropped, late, withheld, deferred: rest, balance, diagnosis } =
                result?;
            processed.withheld.merge(&withheld);
            processed.diagnosis.failed.extend(diagnosis.failed);
            processed.diagnosis.exceptions.extend(diagnosis.exceptions);
            deferred = rest.or(deferred);
            processed.balances.push(balance);
            if state.reports_faults {
                processed.reported.extend(&dropped);
            }
            processed.dropped.extend(dropped);
            if state.effect() == Effect::DeadLettered {
                processed.dead_letters.extend(refusals);
                processed.refused_by.resize(processed.dead_letters.len(), position);
            } else if self.pipeline.is_shadow && state.effect() == Effect::StoredUnchanged {
                processed.passed.extend(refusals.into_iter().map(|refusal| (position, refusal)));
            }
            if state.late == Effect::DeadLettered {
                processed.late_dead_letters = late;
            }
            // A plugin that chooses outputs is the only one of its pipeline.
            processed.routes = std::mem::take(&mut applied.routes);
            if applied.changed {
                changed = Some(replace(records, applied, self.base)?);
            }
            if faults.is_typed {
                snapshots.push(snapshot(records));
            }
        }
        if let Some(routing) = &self.pipeline.routing {
            changed = Some(self.route(routing, records, &mut processed)?);
        }
        Ok(PassResult { processed, changed, deferred, snapshots })
    }
}
