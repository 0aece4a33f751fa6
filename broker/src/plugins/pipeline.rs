//! Runs a batch through the attachments of a topic, in their order. This happens on a guest thread.
//!
//! The fault policy of an attachment applies to records that the plugin *refuses* and to those on which it *fails*: `reject` refuses the
//! batch and names the records, `drop` leaves them out, `dead-letter` also returns them to the caller, and `pass` stores them unchanged (a field
//! that the plugin would have masked is then stored in clear text). A view has `drop`, `pass` and `halt` for what its consumers get.
//!
//! A fault does not show which record caused it. The batch is bisected until the record is found, and only this record counts as faulty.
//! The time of the search is limited. If records remain then, a plugin at the stage follow gets them in its next call, a producer's batch is
//! refused under every policy, and in a view they count as faulty together. If the host
//! fails, the batch is refused with a retriable error under every policy.
//!
//! The policy applies only to what a record causes alone. If the results of a batch become too large, a plugin at the stage follow gets the
//! rest in its next run, and a producer's batch is refused.
//!
//! With `limits.failures`, a batch on all of whose records the plugin fails gets a retriable error, too, if it has failed that often since its last success (a circuit
//! breaker). The plugin still gets every batch, so its next success ends this.
//!
//! A call changes the state of an aggregate only if it succeeds and its answer is valid, so the search counts no record twice.

use super::refusals::{Effect, KEPT, Refusal};
use super::{Halt, PluginsInner};
use crate::metrics::{Metrics, PluginMetrics};
use crate::partition::{RecordRejection, StageContext, StageOutcome};
use bytes::Bytes;
use millrace_metadata::{Attachment, FaultPolicy, Stage};
use millrace_model::batch::HEADER_LEN;
use millrace_model::builder::Section;
use millrace_model::codec::{CodecError, Compression};
use millrace_model::{Batch, LogLimiter, rewrite};
use millrace_plugin_host::{Applied, Attachment as Attached, CancelToken, Fault, OnRejection, Records, Route, Stores};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The longest search for faulty records in a batch, as a multiple of the attachment's time limit.
const SEARCH: u32 = 4;
/// The search may always take this long, because calls are interrupted only at the ticks of the host.
const LEAST_SEARCH: Duration = Duration::from_millis(250);
/// The same if the end of the search would cost records that are not at fault, although the policy is to continue without the faulty ones.
const PATIENT_SEARCH: Duration = Duration::from_secs(5);
/// The time limit for a part of a batch is proportional to its size, but at least this fraction of the attachment's limit.
const LEAST_SHARE: u32 = 16;
/// The number of index buffers that are kept for the next batches.
const BUFFERS: usize = 4;
/// The memory for the index of a record, roughly. The index of a batch has the same limit as its decompressed records.
pub(super) const INDEX_BYTES: usize = 64;
/// The most bytes of reasons that are kept for a batch. No response and no dead letters can have more.
const REASON_BYTES: usize = 64 << 20;
/// The intended duration of a call of a plugin that waits for other systems, and of its run, in nanoseconds. A transaction waits for it.
const WAITING_NS: u64 = 1_000_000_000;

/// The started attachments of a topic.
pub(super) struct Pipeline {
    plugins: Arc<PluginsInner>,
    attachments: Vec<(Attached, Arc<AttachmentState>)>,
    buffers: Mutex<Vec<Records>>,
    /// Its results are only compared. So it reports no refusals, compresses nothing, and added records keep the offset delta of their source.
    is_shadow: bool,
}

/// The policy, metrics and log limits of an attachment. They remain when the pipeline is started again.
#[derive(Debug)]
pub(super) struct AttachmentState {
    /// The plugin as `name@version`.
    plugin: Arc<str>,
    policy: FaultPolicy,
    has_state: bool,
    /// Whether the caller can continue in the middle of a batch.
    can_defer: bool,
    /// `limits.failures`, and the records on which the plugin has failed since the last batch with a success.
    breaker: Option<(u32, AtomicU64)>,
    /// The records for the next call of a plugin that can wait.
    call_records: AtomicUsize,
    pub(super) metrics: Arc<PluginMetrics>,
    /// Limits the log lines about refused records.
    refused: LogLimiter,
}

impl AttachmentState {
    /// Creates the states of the attachments of a pipeline, in their order. `earlier` are the attachments of the topic that precede them.
    pub(super) fn all(
        metrics: &Metrics,
        topic: &str,
        attachments: &[Attachment],
        earlier: &[Attachment],
    ) -> Vec<Arc<Self>> {
        let state = |(at, attachment): (usize, &Attachment)| {
            let others = earlier.iter().chain(attachments.iter().take(at));
            let before = others.filter(|other| other.plugin == attachment.plugin).count();
            let plugin = attachment.plugin.to_string();
            Arc::new(Self {
                policy: attachment.on_fault,
                breaker: attachment.limits.failures.map(|most| (most, AtomicU64::new(0))),
                has_state: attachment.follow.as_ref().is_some_and(|follow| follow.state_bytes.is_some()),
                can_defer: attachment.follow.is_some(),
                call_records: AtomicUsize::new(1),
                metrics: metrics.plugin(&plugin, topic, attachment.stage.name(), before + 1),
                plugin: plugin.into(),
                refused: LogLimiter::default(),
            })
        };
        attachments.iter().enumerate().map(state).collect()
    }

    /// Returns what happens to refused records.
    const fn effect(&self) -> Effect {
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
        self.report(plugins, context, &refused, refused.len() as u64, effect);
        match effect {
            Effect::DeadLettered => Ok(refused),
            Effect::Dropped | Effect::StoredUnchanged => Ok(Vec::new()),
            Effect::BatchRefused | Effect::Halted => {
                Err(Halt { record: Some(first.index), reason: first.reason.clone() })
            }
        }
    }

    /// Keeps the reasons for operators, and logs the first one if none was logged in the last second. `count` is the number of all refused records.
    fn report(
        &self,
        plugins: &PluginsInner,
        context: &StageContext,
        refused: &[RecordRejection],
        count: u64,
        effect: Effect,
    ) {
        let refusal = |record: &RecordRejection| Refusal {
            time: context.now,
            plugin: Arc::clone(&self.plugin),
            partition: context.partition,
            record: Some(record.index),
            offset: context.offsets.of(record.index),
            reason: record.reason.clone(),
            effect,
        };
        plugins.refusals.keep(&context.topic, refused.iter().take(KEPT).map(refusal).collect());

        if let (Some(first), Some(suppressed)) = (refused.first(), self.refused.admit(context.now)) {
            tracing::warn!(
                topic = &*context.topic,
                partition = %context.partition,
                plugin = &*self.plugin,
                record = first.index,
                reason = first.reason,
                effect = effect.name(),
                records = count,
                suppressed,
                "a plugin refused or failed on records",
            );
        }
    }
}

/// The result of a batch.
#[derive(Debug)]
pub struct Processed {
    /// The batch with the records that the plugins returned; `None` if no plugin changed it.
    pub batch: Option<Batch>,
    /// The records that plugins refused or failed on under the fault policy `dead-letter`, in order. The batch does not have them.
    pub dead_letters: Vec<RecordRejection>,
    /// For each of them, the position of that plugin in the pipeline.
    pub refused_by: Vec<usize>,
    /// The outputs of each record, if the plugin is a router.
    pub routes: Vec<Route>,
    /// The position of the first record that a plugin at the stage follow has not handled, because the others took too much time or memory.
    pub deferred: Option<usize>,
}

/// Returns the outcome of a malformed batch.
fn malformed(reason: impl std::fmt::Display) -> StageOutcome {
    StageOutcome::Rejected { records: Vec::new(), message: format!("the batch cannot be read: {reason}") }
}

/// Returns the outcome of a batch whose records cannot be decompressed.
fn undecodable(error: CodecError) -> StageOutcome {
    match error {
        CodecError::TooLarge { .. } => StageOutcome::TooLarge(error),
        error => malformed(error),
    }
}

/// Returns the outcome of a batch that plugins have changed, if the result cannot be encoded.
fn unencodable(reason: impl std::fmt::Display) -> StageOutcome {
    let message = format!("the records cannot be stored as the plugins have changed them: {reason}");
    StageOutcome::Rejected { records: Vec::new(), message }
}

impl Pipeline {
    pub(super) fn new(plugins: Arc<PluginsInner>, attachments: Vec<(Attached, Arc<AttachmentState>)>) -> Self {
        Self { plugins, attachments, buffers: Mutex::default(), is_shadow: false }
    }

    /// Creates a pipeline that leaves no trace of its records in logs and refusals.
    pub(super) fn shadow(plugins: Arc<PluginsInner>, attachments: Vec<(Attached, Arc<AttachmentState>)>) -> Self {
        attachments.iter().for_each(|(attached, _)| attached.mute());
        Self { is_shadow: true, ..Self::new(plugins, attachments) }
    }

    /// Runs a batch through the plugins.
    ///
    /// # Errors
    /// Returns the outcome of a batch that is refused.
    pub(super) fn run(
        &self,
        batch: &Batch,
        context: &StageContext,
        stores: &Stores,
        cancel: &CancelToken,
    ) -> Result<Processed, StageOutcome> {
        let mut records = self.buffers().pop().unwrap_or_default();
        let outcome = self.transform(batch, context, stores, cancel, &mut records);
        records.clear();
        let mut buffers = self.buffers();
        if buffers.len() < BUFFERS {
            buffers.push(records);
        }
        outcome
    }

    fn transform(
        &self,
        batch: &Batch,
        context: &StageContext,
        stores: &Stores,
        cancel: &CancelToken,
        records: &mut Records,
    ) -> Result<Processed, StageOutcome> {
        let (header, limit) = (batch.header(), self.plugins.decompressed_limit);
        let codec = Compression::of(header.attributes).map_err(malformed)?;
        let plain = rewrite::plain_records(batch, limit).map_err(undecodable)?;
        if usize::try_from(header.records_count).is_ok_and(|count| count > limit / INDEX_BYTES) {
            return Err(StageOutcome::TooLarge(CodecError::TooLarge { codec, limit }));
        }
        let base = header.base_timestamp.get();
        records.parse(plain, header.records_count, base).map_err(malformed)?;
        // In the log, compaction and plugins leave gaps.
        let is_produced = self.attachments.iter().all(|(one, _)| one.options().stage == Stage::Produce.name());
        if is_produced && (0..records.len()).any(|i| records.offset_delta(i) != i32::try_from(i).ok()) {
            return Err(malformed("its records are not numbered from 0"));
        }
        // The changed records with space for the header in front, their number and their largest timestamp.
        let mut changed: Option<(Bytes, i32, i64)> = None;
        let (mut dead_letters, mut refused_by, mut routes, mut deferred) = (Vec::new(), Vec::new(), Vec::new(), None);
        for (position, (attached, state)) in self.attachments.iter().enumerate() {
            if position > 0 {
                self.plugins.threads.next_share();
            }
            let mut run = AttachmentRun::new(self, attached, state, context, stores, cancel, records);
            run.call_all();
            deferred = run.deferred;
            let (mut applied, refusals) = run.end()?;
            if state.effect() == Effect::DeadLettered {
                dead_letters.extend(refusals);
                refused_by.resize(dead_letters.len(), position);
            }
            // A router is the only plugin of its pipeline.
            routes = std::mem::take(&mut applied.routes);
            if !applied.changed {
                continue;
            }
            let (count, latest) = (applied.count, applied.max_timestamp);
            let bytes = Bytes::from(applied.into_bytes());
            records.parse(bytes.slice(HEADER_LEN..), count, base).map_err(unencodable)?;
            changed = Some((bytes, count, latest));
            if count == 0 {
                break;
            }
        }
        let Some((bytes, count, latest)) = changed else {
            return Ok(Processed { batch: None, dead_letters, refused_by, routes, deferred });
        };
        let added = if is_produced && !self.is_shadow { records.added() } else { 0 };
        let bytes = if added > 0 { records.renumbered().into() } else { bytes };
        // Now `bytes` has a single owner, so that the section can take it without a copy.
        records.clear();
        let section = Section::encoded(bytes.into(), count, Some(latest.saturating_sub(base)));
        let codec = if self.is_shadow { Compression::None } else { codec };
        let batch =
            rewrite::replace_records(&rewrite::widened(header, added), section, codec, None).map_err(unencodable)?;
        Ok(Processed { batch: Some(batch), dead_letters, refused_by, routes, deferred })
    }

    fn buffers(&self) -> std::sync::MutexGuard<'_, Vec<Records>> {
        self.buffers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The run of one attachment over one batch.
struct AttachmentRun<'a> {
    pipeline: &'a Pipeline,
    attached: &'a Attached,
    state: &'a AttachmentState,
    context: &'a StageContext,
    stores: &'a Stores,
    cancel: &'a CancelToken,
    records: &'a Records,
    out: Applied,
    /// The first records that the plugin refused or failed on, with reasons.
    refusals: Vec<RecordRejection>,
    /// The size of those reasons.
    reason_bytes: usize,
    /// The number of records that the plugin refused.
    refused: u64,
    /// The number of records that the plugin failed on.
    failed: u64,
    /// The number of records that the plugin dropped.
    dropped: u64,
    /// The fault of the host, if it cannot run the plugin.
    unavailable: Option<Fault>,
    /// The time that the search for faulty records has taken.
    searched: Duration,
    /// The first record that is left for the next run.
    deferred: Option<usize>,
    /// Whether the search has ended in a producer's batch, or its results are too large. The producer must not lose records that are not at fault.
    is_abandoned: bool,
    calls: u64,
    guest_ns: u64,
}

impl<'a> AttachmentRun<'a> {
    fn new(
        pipeline: &'a Pipeline,
        attached: &'a Attached,
        state: &'a AttachmentState,
        context: &'a StageContext,
        stores: &'a Stores,
        cancel: &'a CancelToken,
        records: &'a Records,
    ) -> Self {
        let mut out = Applied::with_capacity(records.data().len());
        out.may_add = attached.options().stage != Stage::Fetch.name();
        out.outputs = attached.options().outputs.len();
        Self {
            pipeline,
            attached,
            state,
            context,
            stores,
            cancel,
            records,
            out,
            refusals: Vec::new(),
            reason_bytes: 0,
            refused: 0,
            failed: 0,
            dropped: 0,
            unavailable: None,
            searched: Duration::ZERO,
            deferred: None,
            is_abandoned: false,
            calls: 0,
            guest_ns: 0,
        }
    }

    fn call_all(&mut self) {
        for range in self.records.chunks(self.attached.call_bytes()) {
            match self.attached.can_wait() && self.state.can_defer {
                true => self.call_in_parts(range),
                false => self.call_or_search(range),
            }
            if self.has_stopped() {
                break;
            }
        }
        self.count();
    }

    fn call_or_search(&mut self, range: Range<usize>) {
        if let Err(fault) = self.call(range.clone(), self.attached.options().limits.time) {
            self.find(range.clone(), range.len(), fault);
        }
    }

    /// Gives a plugin that waits for other systems as many records at a time as it has lately handled in [`WAITING_NS`]. With all records
    /// of a backlog, every call would time out.
    fn call_in_parts(&mut self, mut rest: Range<usize>) {
        while !rest.is_empty() && !self.has_stopped() {
            if self.guest_ns >= WAITING_NS {
                return self.defer(rest.start);
            }
            let (most, before) = (self.state.call_records.load(Ordering::Relaxed), self.guest_ns);
            let count = most.min(rest.len());
            self.call_or_search(rest.start..rest.start + count);
            rest.start += count;
            let fitting = usize::try_from(count as u64 * WAITING_NS / (self.guest_ns - before).max(1));
            let next = fitting.unwrap_or(usize::MAX).clamp(1, most.max(2 * count));
            self.state.call_records.store(next, Ordering::Relaxed);
        }
    }

    /// Searches for a record for which the plugin gets no answer. Bisecting would take the time limit of a call for each step.
    fn call_singly(&mut self, range: Range<usize>) {
        let until = self.guest_ns.saturating_add(WAITING_NS);
        for at in range {
            if self.has_stopped() {
                return;
            }
            if self.guest_ns >= until {
                return self.defer(at);
            }
            self.call_or_search(at..at + 1);
        }
    }

    /// Leaves the records from this position on for the next run.
    const fn defer(&mut self, from: usize) {
        self.deferred = Some(from);
        self.out.changed = true;
    }

    fn report(&self, refused: &[RecordRejection], count: u64, effect: Effect) {
        if !self.pipeline.is_shadow {
            self.state.report(&self.pipeline.plugins, self.context, refused, count, effect);
        }
    }

    const fn has_stopped(&self) -> bool {
        self.unavailable.is_some() || self.deferred.is_some() || self.is_abandoned
    }

    /// Returns the number of records that are not deferred.
    fn handled(&self) -> u64 {
        self.deferred.unwrap_or(self.records.len()) as u64
    }

    fn has_searched_enough(&self) -> bool {
        let is_patient = !self.state.can_defer && !self.state.effect().ends_batch();
        let least = if is_patient { PATIENT_SEARCH } else { LEAST_SEARCH };
        self.searched >= least.max(self.attached.options().limits.time * SEARCH)
    }

    /// Searches a range on which a call failed for the faulty records. `of` is the length of the range with which the search began.
    fn find(&mut self, range: Range<usize>, of: usize, fault: Fault) {
        self.state.metrics.fault(fault.kind());
        if let Fault::StateFull(_) | Fault::StateStore(_) | Fault::NotGranted(_) = fault {
            let index = self.records.offset_delta(range.start).unwrap_or_default();
            let refused = [RecordRejection { index, reason: fault.to_string() }];
            self.report(&refused, 1, Effect::Halted);
        }
        // The records before these are committed first. Then these have the time and the memory for themselves.
        if matches!(fault, Fault::ResultSize(_) | Fault::Wait(_)) && self.state.can_defer && range.start > 0 {
            return self.defer(range.start);
        }
        let is_produced = self.attached.options().stage == Stage::Produce.name();
        if matches!(fault, Fault::ResultSize(_)) && is_produced {
            self.is_abandoned = true;
            return self.give_up(range, &fault);
        }
        if matches!(fault, Fault::NoAnswer(_)) && self.state.can_defer && range.len() > 1 {
            return self.call_singly(range);
        }
        if fault.is_of_host() {
            self.unavailable = Some(fault);
            return;
        }
        let limit = self.attached.options().limits.time;
        if range.len() == 1 || !fault.is_of_records() {
            return self.give_up(range, &fault);
        }
        if self.has_searched_enough() && !self.state.can_defer {
            self.is_abandoned = is_produced;
            return self.give_up(range, &fault);
        }
        // Each call handles at least one record.
        if self.has_searched_enough() && range.start > 0 {
            return self.defer(range.start);
        }
        let middle = range.start + range.len() / 2;
        for half in [range.start..middle, middle..range.end] {
            if self.has_stopped() {
                return;
            }
            // A single record gets the time limit of a whole call.
            let share = limit.mul_f64(half.len() as f64 / of as f64).max(limit / LEAST_SHARE);
            let time = if half.len() == 1 { limit } else { share };
            let before = self.guest_ns;
            if let Err(fault) = self.call(half.clone(), time) {
                // After a timeout only the CPU time counts, not the wall time, which is longer on a busy machine.
                self.searched += match fault {
                    Fault::Time(_) => time,
                    _ => Duration::from_nanos(self.guest_ns.saturating_sub(before)),
                };
                self.find(half, of, fault);
            }
        }
    }

    fn call(&mut self, range: Range<usize>, time: Duration) -> Result<(), Fault> {
        let clock = &*self.pipeline.plugins.clock;
        let began = clock.monotonic_ns();
        let answer = self.attached.call_with(self.stores, time, self.cancel, self.records, range.clone());
        self.guest_ns = self.guest_ns.saturating_add(clock.monotonic_ns().saturating_sub(began));
        self.calls += 1;
        let answer = answer?;
        let on_rejection = match self.state.policy {
            FaultPolicy::Pass => OnRejection::Pass,
            _ => OnRejection::Drop,
        };
        let before = self.out.count;
        self.records.apply(range.clone(), &answer, on_rejection, &mut self.out)?;
        if let Some(state) = &self.stores.state {
            state.accept();
        }
        let missing = range.len().saturating_sub(usize::try_from(self.out.count - before).unwrap_or(0));
        let refused = answer.rejected().len();
        let refused_and_missing = if on_rejection == OnRejection::Drop { refused } else { 0 };
        self.dropped += missing.saturating_sub(refused_and_missing) as u64;
        self.refused += refused as u64;
        for rejection in answer.rejected() {
            self.refuse(range.start + rejection.index as usize, &rejection.reason);
        }
        Ok(())
    }

    /// Keeps a refused record and the reason for the producer, for the dead-letter topic and for operators.
    fn refuse(&mut self, index: usize, reason: &str) {
        // A producer gets all records because of which its batch is refused.
        let needs_all = matches!(self.state.effect(), Effect::BatchRefused | Effect::DeadLettered);
        if needs_all || self.refusals.len() < KEPT {
            let index = self.records.offset_delta(index).unwrap_or_default();
            // An earlier plugin may have made several records of one.
            if self.refusals.last().is_none_or(|last| last.index != index) {
                let reason = if self.reason_bytes < REASON_BYTES { reason } else { "" };
                self.reason_bytes += reason.len();
                self.refusals.push(RecordRejection { index, reason: reason.to_owned() });
            }
        }
    }

    /// Applies the fault policy to records on which the plugin failed.
    fn give_up(&mut self, range: Range<usize>, fault: &Fault) {
        self.failed += range.len() as u64;
        let reason = match range.len() {
            1 => fault.to_string(),
            records => format!("{fault} (this record or one of the {} that follow it)", records - 1),
        };
        match self.state.effect() {
            Effect::DeadLettered => range.clone().for_each(|index| self.refuse(index, &reason)),
            _ => self.refuse(range.start, &reason),
        }
        match self.state.effect() {
            Effect::StoredUnchanged => self.records.keep(range, &mut self.out),
            _ => self.out.changed = true,
        }
    }

    /// Counts this batch for the circuit breaker. Returns the reason if the plugin is broken.
    fn breakdown(&self) -> Option<RecordRejection> {
        let (most, failures) = self.state.breaker.as_ref()?;
        if self.failed < self.handled() {
            failures.store(0, Ordering::Relaxed);
            return None;
        }
        let is_broken = failures.fetch_add(self.failed, Ordering::Relaxed) + self.failed >= u64::from(*most);
        let RecordRejection { index, reason } = self.refusals.first().filter(|_| is_broken)?;
        let reason =
            format!("it has failed on {most} records in a row (limits.failures), so no record passes: {reason}");
        Some(RecordRejection { index: *index, reason })
    }

    fn is_rejected(&self) -> bool {
        self.effect().ends_batch() && !self.refusals.is_empty()
    }

    const fn effect(&self) -> Effect {
        if self.is_abandoned { Effect::BatchRefused } else { self.state.effect() }
    }

    fn count(&self) {
        let metrics = &self.state.metrics;
        metrics.calls.inc_by(self.calls);
        metrics.seconds.observe(Duration::from_nanos(self.guest_ns));
        metrics.records.inc_by(self.handled());
        metrics.received_bytes.inc_by(self.records.data().len() as u64);
        metrics.memory.set(self.attached.idle_memory().cast_signed());
        metrics.refused.inc_by(self.refused);
        metrics.failed.inc_by(self.failed);
        // A refused batch has no records that are kept.
        if self.unavailable.is_none() && !self.is_rejected() {
            metrics.kept.inc_by(u64::try_from(self.out.count).unwrap_or(0));
            metrics.changed.inc_by(u64::try_from(self.out.replaced).unwrap_or(0));
            metrics.returned_bytes.inc_by(self.out.section().len() as u64);
            metrics.dropped.inc_by(self.dropped);
        }
    }

    /// Returns the records that remain, and the refusals. Of dropped and unchanged records only the first refusals are kept.
    fn end(self) -> Result<(Applied, Vec<RecordRejection>), StageOutcome> {
        let name = &self.attached.options().name;
        if let Some(fault) = &self.unavailable {
            return Err(StageOutcome::Unavailable { message: format!("{name}: {fault}") });
        }
        if let Some(refusal) = self.breakdown() {
            let message = format!("{name}: {}", refusal.reason);
            self.report(&[refusal], self.failed, Effect::Halted);
            return Err(StageOutcome::Unavailable { message });
        }
        let Some(first) = self.refusals.first() else { return Ok((self.out, Vec::new())) };
        let refused = self.refused + self.failed;
        self.report(&self.refusals, refused, self.effect());
        if !self.is_rejected() {
            return Ok((self.out, self.refusals));
        }
        let of = self.records.len();
        let message = format!("{name} refuses {refused} of {of} records; record {}: {}", first.index, first.reason);
        Err(StageOutcome::Rejected { records: self.refusals, message })
    }
}
