//! The run of one attachment over one batch: divides the records into calls, finds those at fault, and applies the fault policy to them.
//!
//! Invariants:
//! - A record is at fault only if the plugin refuses it, throws an exception for it, or fails in a call that has no other record. Such a call has the limits of the topic
//!   file, raised for the size of its record. So neither the fate of a record nor the number of faults depends on the batch.
//! - A run has no deadline after which records are given up. At the stages fetch and follow, it ends early instead, and *defers* the rest to
//!   the next run. It also ends before a record at which the attachment must stop, so the records before that one pass.
//! - A run defers records only after it has handled one, or if timers must first fire in calls without records. The caller must make those.
//! - A producer's batch is stored whole or not at all, so nothing of it is deferred.
//! - A call changes the state of an aggregate only if its answer is applied, so no record counts twice.
//!
//! A call gets as many records as the plugin has lately handled in a quarter of its time limit. If it fails, each of its records gets a call of
//! its own. So a run takes at most a few times the limit for each record, as if they came one by one.

use super::breaker::{Breaker, Handled, Streaks};
use super::known_faults::KnownFaults;
use super::pipeline::{AttachmentState, BatchRun, Diagnosis};
use super::refusals::{KEPT, Stacks};
use super::tally::Tally;
use super::typed::with_hint;
use millrace_metadata::{Stage, is_merged};
use millrace_metrics::RecordBalance;
use millrace_model::{Message, message};
use millrace_partition::{RecordRejection, StageOutcome};
use millrace_plugin_host::description::Property;
use millrace_plugin_host::inline::RunMode;
use millrace_plugin_host::{
    Answer, Applied, Attachment as Attached, Kind, LateRecord, OnRejection, Records, Rejection, Stores, WithheldRows,
};
use millrace_plugin_types::{Effect, Fault};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A call is meant to take this fraction of the time limit, so that records which cost more than the last ones still fit.
const SHARE_OF_LIMIT: u32 = 4;
/// The records of a larger call than usual take at most this fraction of the plugin's memory.
const SHARE_OF_MEMORY: u64 = 100;
/// The intended duration of a run for which a transaction or a consumer waits, and of a call that waits for other systems, in nanoseconds.
const RUN_NS: u64 = 1_000_000_000;
/// Maximum number of bytes of reasons that are kept for a batch. No response and no dead letters can have more.
const REASON_BYTES: usize = 64 << 20;

/// The number of records for the next call of an attachment.
#[derive(Debug)]
pub(super) struct CallSize(AtomicUsize);

impl CallSize {
    /// A plugin that waits for other systems begins with one record, because a call with too many would fail only after a minute.
    pub(super) const fn new(can_wait: bool) -> Self {
        Self(AtomicUsize::new(if can_wait { 1 } else { usize::MAX }))
    }

    fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Notes the time of a call that has succeeded. The size grows at most to twice the records of that call.
    ///
    /// `concurrent` records of the call have waited for a service together. Fewer would take as long, and a slow service would get them one
    /// by one for ever.
    fn measure(&self, records: usize, concurrent: usize, took_ns: u64, intended_ns: u64) {
        let fitting = (records as u64).saturating_mul(intended_ns) / took_ns.max(1);
        let fitting = usize::try_from(fitting).unwrap_or(usize::MAX);
        let size = self.get();
        let max_size = size.max(2 * records);
        let next = fitting.max(2 * concurrent).clamp(1, max_size);
        if next != size {
            self.0.store(next, Ordering::Relaxed);
        }
    }

    /// Notes that a call has failed.
    fn halve(&self, records: usize) {
        self.0.fetch_min(records.div_ceil(2), Ordering::Relaxed);
    }
}

/// The reason why the answer of a call is not applied.
enum CallError {
    Fault(Fault),
    /// The plugin refuses a record under the policy `halt`, and others may precede it.
    Halts,
    /// The answer is valid, but the results of the run have no room for it.
    NoRoom(Fault),
    /// The plugin has not finished the timers that fire before a record.
    Timers,
}

/// The reason why a run ends before its last record.
enum Stop {
    /// The records that are not handled yet are left for the next run.
    Deferred,
    /// The first record is at fault under the policy `halt`.
    Halted,
    /// The batch gets a retriable error with this reason.
    Unavailable(Message),
    /// The results of a producer's batch are too large together.
    Outgrown(Fault),
}

/// The result of a run.
pub(super) struct RunResult {
    /// The records that remain.
    pub applied: Applied,
    /// The records that the plugin refused or failed on. Of dropped and unchanged records only the first ones are listed.
    pub refusals: Vec<RecordRejection>,
    /// The offset deltas of all records that a view has left out under the fault policy `drop`.
    pub dropped: Vec<i32>,
    /// The records that an aggregate has left out because they are late.
    pub late: Vec<RecordRejection>,
    pub withheld: WithheldRows,
    /// The offset delta of the first record that is left for the next run.
    pub deferred: Option<i32>,
    pub balance: RecordBalance,
    pub diagnosis: Diagnosis,
}

/// The run of one attachment over one batch.
pub(super) struct AttachmentRun<'a> {
    batch: &'a BatchRun<'a>,
    attached: &'a Attached,
    state: &'a AttachmentState,
    records: &'a Records,
    /// The position of the attachment in the pipeline.
    position: usize,
    faults: &'a KnownFaults,
    out: Applied,
    /// The first records that the plugin refused or failed on, with reasons.
    refusals: Vec<RecordRejection>,
    /// The size of those reasons.
    reason_bytes: usize,
    dropped: Vec<i32>,
    /// The number of records whose fate is decided. The next call begins at this position.
    handled: usize,
    /// The number of records that the plugin refused.
    refused: u64,
    /// The number of records that the plugin failed on.
    failed: u64,
    /// The number of those for which its answer has an exception.
    thrown: u64,
    /// The stacks of the first of those.
    stacks: Stacks,
    /// The stack of the last call, if that has failed.
    last_stack: Vec<String>,
    /// The number of those two kinds that an earlier pass over the batch has counted and reported.
    repeated: u64,
    /// The number of those two kinds that are expendable, and so count as filtered.
    spared: u64,
    /// The number of records that the plugin accepted without a result.
    filtered: u64,
    late: Vec<RecordRejection>,
    /// The number of late records for which the plugin has emitted the results of others.
    late_sources: u64,
    withheld: WithheldRows,
    stop: Option<Stop>,
    calls: u64,
    guest_ns: u64,
    cpu_ns: u64,
    diagnosis: Diagnosis,
}

impl<'a> AttachmentRun<'a> {
    pub(super) fn new(
        batch: &'a BatchRun<'a>,
        position: usize,
        attached: &'a Attached,
        state: &'a AttachmentState,
        records: &'a Records,
        faults: &'a KnownFaults,
    ) -> Self {
        let mut out = Applied::with_capacity(records.data().len());
        out.may_add = attached.options().stage != Stage::Fetch.name();
        out.outputs = attached.options().outputs.len();
        out.mode = batch.mode;
        Self {
            batch,
            attached,
            state,
            records,
            position,
            faults,
            out,
            refusals: Vec::new(),
            reason_bytes: 0,
            dropped: Vec::new(),
            handled: 0,
            refused: 0,
            failed: 0,
            thrown: 0,
            stacks: Stacks::new(),
            last_stack: Vec::new(),
            repeated: 0,
            spared: 0,
            filtered: 0,
            late: Vec::new(),
            late_sources: 0,
            withheld: WithheldRows::NONE,
            stop: None,
            calls: 0,
            guest_ns: 0,
            cpu_ns: 0,
            diagnosis: Diagnosis::default(),
        }
    }

    /// Calls the plugin with the records. The error is the outcome of a batch that is refused.
    pub(super) fn run(mut self) -> (Tally, Result<RunResult, StageOutcome>) {
        for chunk in self.records.chunks(self.call_bytes()) {
            while self.handled < chunk.end && self.continues(RUN_NS) {
                let call_size = self.state.call_size.get().min(chunk.end - self.handled);
                match self.before_known_fault(call_size) {
                    0 => self.refuse_known(),
                    records => self.handle(records),
                }
            }
            if self.stop.is_some() {
                break;
            }
        }
        if self.faults.pass == 0 {
            self.state.metrics.memory.set(self.attached.idle_memory());
        }
        (self.tally(), self.end())
    }

    /// Returns the maximum size of one call. A transform that feeds an aggregate can combine only the records of a call,
    /// so it gets more of them if it has ample memory.
    fn call_bytes(&self) -> usize {
        let options = self.attached.options();
        let may_combine =
            self.attached.kind() == Kind::Transform && options.outputs.iter().any(|output| is_merged(output));
        let ample = if may_combine { options.limits.memory / SHARE_OF_MEMORY } else { 0 };
        self.attached.call_bytes().max(usize::try_from(ample).unwrap_or(0))
    }

    /// Returns the reason if the record at a position is at fault without a call.
    fn known_fault(&self, at: usize) -> Option<&'a Message> {
        self.faults.get(self.records.offset_delta(at)?, self.position).map(|fault| &fault.reason)
    }

    /// Returns true if the fault policy does not apply to the record at a position.
    fn is_expendable(&self, at: usize) -> bool {
        let expendable = self.batch.stores.expendable.as_ref();
        expendable.zip(self.records.offset_delta(at)).is_some_and(|(all, delta)| all.contains(&delta))
    }

    /// Returns how many of the next records, at most `limit`, precede one that is known to be at fault.
    fn before_known_fault(&self, limit: usize) -> usize {
        if self.faults.is_empty() {
            return limit;
        }
        (0..limit).find(|ahead| self.known_fault(self.handled + ahead).is_some()).unwrap_or(limit)
    }

    /// Applies the fault policy to the next record, which is known to be at fault.
    fn refuse_known(&mut self) {
        if self.state.effect() == Effect::Halted && self.can_defer() {
            return self.defer();
        }
        self.refused += 1;
        self.leave_out(self.known_fault(self.handled).unwrap_or(&Message::default()));
    }

    /// Applies the fault policy to the next record.
    fn leave_out(&mut self, reason: &Message) {
        self.refuse(self.handled, &|| reason.clone());
        match self.state.effect() {
            Effect::StoredUnchanged => self.records.keep(self.handled..self.handled + 1, &mut self.out),
            _ => self.out.changed = true,
        }
        self.handled += 1;
    }

    /// Returns false if the run has stopped, or if it stops now because its calls have taken this long.
    fn continues(&mut self, until_ns: u64) -> bool {
        if self.stop.is_none() && self.batch.cancel.is_cancelled() {
            self.stop = Some(Stop::Unavailable(Message::of(&Fault::Cancelled)));
        }
        if self.stop.is_none() && self.state.defers_when_slow && self.guest_ns >= until_ns && self.can_defer() {
            self.defer();
        }
        self.stop.is_none()
    }

    /// Returns true if the next record can be left for a run in which it is the first.
    const fn can_defer(&self) -> bool {
        self.state.can_defer && self.handled > 0
    }

    fn defer(&mut self) {
        self.stop = Some(Stop::Deferred);
        self.out.changed = true;
    }

    /// Handles this number of records with one call, or with one call for each if that fails. The run can stop earlier.
    fn handle(&mut self, records: usize) {
        let range = self.handled..self.handled + records;
        let outcome = self.call(range.clone());
        if self.state.is_for_author {
            self.diagnose(range.clone(), outcome.is_ok());
        }
        let Err(error) = outcome else { return };
        if self.batch.mode == RunMode::Inline || self.records.has_stand_ins {
            // The batch runs again, on a guest thread or with its whole records. Only then are those at fault found.
            self.stop = Some(Stop::Unavailable(Message::default()));
            return;
        }
        // A fault of the host is traced to a record only if an operator has to see where the attachment waits.
        let is_of_one_record = match &error {
            CallError::Fault(fault) if self.is_of_host(fault) => fault.needs_operator() && self.state.can_defer,
            _ => true,
        };
        if records == 1 || !is_of_one_record {
            return self.handle_error(error);
        }
        // The call does not show which record is at fault, so each record gets a call of its own.
        self.state.call_size.halve(records);
        let until_ns = self.guest_ns.saturating_add(RUN_NS);
        while self.handled < range.end && self.continues(until_ns) {
            self.handle(1);
        }
    }

    /// Returns true if no record is to blame for a fault. An author wants to see the record even then, and can fix the cause at once.
    const fn is_of_host(&self, fault: &Fault) -> bool {
        fault.is_of_host() && !self.state.is_for_author
    }

    /// Keeps what the author of the plugin is shown of a call.
    fn diagnose(&mut self, range: Range<usize>, has_succeeded: bool) {
        let exceptions = self.attached.take_exceptions();
        // The records of this call get calls of their own.
        if !has_succeeded && range.len() > 1 {
            return;
        }
        let index = |position: usize| self.records.offset_delta(range.start + position).unwrap_or_default();
        for (position, text) in exceptions {
            self.diagnosis.exceptions.insert(index(position), text);
        }
    }

    /// Handles the error of a call that had only the next record, or for which no record is to blame.
    fn handle_error(&mut self, error: CallError) {
        let fault = match error {
            CallError::NoRoom(fault) if !self.can_defer() => {
                self.stop = Some(Stop::Outgrown(fault));
                return;
            }
            CallError::NoRoom(_) | CallError::Halts | CallError::Timers => return self.defer(),
            CallError::Fault(fault) => fault,
        };
        let is_expendable = self.is_expendable(self.handled);
        let breaker = self.state.breaker.as_ref().filter(|_| !is_expendable);
        let is_tombstone = self.records.is_tombstone(self.handled);
        let open_breaker = breaker.filter(|breaker| breaker.is_open(is_tombstone));
        let halts = self.state.effect() == Effect::Halted && !is_expendable;
        let must_stop = self.is_of_host(&fault) || open_breaker.is_some() || halts;
        // The run ends before this record, so that the records before it can pass.
        if must_stop && self.can_defer() {
            return self.defer();
        }
        self.state.metrics.fault(fault.kind());
        let stack = std::mem::take(&mut self.last_stack);
        self.note_stack(self.handled, &fault, stack);
        if self.is_of_host(&fault) {
            return self.stop_unavailable(Message::of(&fault), fault.needs_operator());
        }
        self.failed += 1;
        if let Some(Breaker { limit, .. }) = open_breaker {
            let reason = message!(
                "the plugin has failed on {limit} records in a row (limits.failures), so it lets no record pass: {fault}"
            );
            return self.stop_unavailable(reason, true);
        }
        if let Some(breaker) = breaker {
            breaker.count_failure(is_tombstone);
        }
        self.leave_out(&Message::of(&fault));
    }

    /// Keeps the stack with which the plugin has failed on the record at a position.
    fn note_stack(&mut self, position: usize, fault: &Fault, stack: Vec<String>) {
        let index = self.records.offset_delta(position).unwrap_or_default();
        if self.state.is_for_author {
            self.diagnosis.failed.insert(index);
        }
        if stack.is_empty() {
            return;
        }
        if self.state.is_for_author {
            // The SDK's own report also has the text of the exception.
            let report = || format!("{fault}\n    at {}", stack.join("\n    at "));
            self.diagnosis.exceptions.entry(index).or_insert_with(report);
        }
        if self.stacks.len() < KEPT {
            self.stacks.entry(index).or_insert(stack);
        }
    }

    /// Ends the run with a retriable error. If that does not pass by itself, operators are shown the record at which the attachment waits.
    fn stop_unavailable(&mut self, reason: Message, needs_operator: bool) {
        if needs_operator {
            let index = self.records.offset_delta(self.handled).unwrap_or_default();
            let record = RecordRejection { index, reason: reason.clone() };
            self.batch.report_refused(self.state, &[record], &self.stacks, 1, Effect::Halted);
        }
        self.stop = Some(Stop::Unavailable(reason));
    }

    /// Calls the plugin once with these records, and applies its answer.
    fn call(&mut self, range: Range<usize>) -> Result<(), CallError> {
        let clock = &*self.batch.pipeline.plugins.clock;
        let limit = self.attached.options().limits.time;
        let began = clock.monotonic_ns();
        // An inline call is too short to be worth two system calls, and does not wait.
        let began_cpu = if self.batch.mode == RunMode::Inline { None } else { self.attached.thread_cpu_ns() };
        self.last_stack.clear();
        let answer = match self.batch.mode {
            RunMode::Inline => self.attached.call_inline(self.records, range.clone()),
            RunMode::GuestThread => {
                let table = self.state.table.as_ref().and_then(|table| table.loaded());
                let with_table = table.map(|table| Stores { table: Some(table), ..self.batch.stores.clone() });
                let stores = with_table.as_ref().unwrap_or(self.batch.stores);
                let stack = &mut self.last_stack;
                self.attached.call_traced(stores, limit, self.batch.cancel, self.records, range.clone(), stack)
            }
        };
        let took_ns = clock.monotonic_ns().saturating_sub(began);
        self.guest_ns = self.guest_ns.saturating_add(took_ns);
        let cpu_ns = began_cpu.and_then(|began| Some(self.attached.thread_cpu_ns()?.saturating_sub(began)));
        self.cpu_ns += cpu_ns.unwrap_or(took_ns);
        self.calls += 1;
        if !answer.as_ref().is_err_and(Fault::is_of_host) && self.waits_for_timers(range.len()) {
            return Err(CallError::Timers);
        }
        let answer = answer.map_err(CallError::Fault)?;
        if self.records.has_stand_ins && !answer.rejected().is_empty() {
            return Err(CallError::Fault(Fault::Cancelled));
        }
        let intended_ns = if self.attached.can_wait() {
            RUN_NS
        } else {
            let share_ns = (limit / SHARE_OF_LIMIT).as_nanos();
            u64::try_from(share_ns).unwrap_or(u64::MAX).min(RUN_NS)
        };
        let concurrent = self.attached.concurrency(self.records, range.clone());
        self.state.call_size.measure(range.len(), concurrent, took_ns, intended_ns);
        // An invalid answer is a fault, and halts in the same way.
        let mut rejected = answer.rejected().iter().map(|rejection| range.start + rejection.index as usize);
        if self.state.effect() == Effect::Halted && range != (0..1) && rejected.any(|at| !self.is_expendable(at)) {
            return Err(CallError::Halts);
        }
        let streaks = self.check_breaker(&range, &answer)?;
        self.apply(range, &answer)?;
        if let (Some(breaker), Some(streaks)) = (&self.state.breaker, streaks) {
            breaker.count(streaks);
        }
        Ok(())
    }

    /// Fails if an exception in the answer finds the breaker open. The call then counts as failed, so the run finds that record.
    fn check_breaker(&mut self, range: &Range<usize>, answer: &Answer) -> Result<Option<Streaks>, CallError> {
        let Some(breaker) = &self.state.breaker else { return Ok(None) };
        let mut thrown = answer.rejected().iter().filter(|rejection| rejection.exception().is_some());
        let mut failed = thrown.clone().map(|rejection| range.start + rejection.index as usize).peekable();
        let records = range.clone().filter_map(|position| {
            let has_failed = failed.next_if_eq(&position).is_some();
            let counts = !(has_failed && self.is_expendable(position));
            counts.then(|| Handled { is_tombstone: self.records.is_tombstone(position), has_failed })
        });
        if let Some(streaks) = breaker.check(records) {
            return Ok(Some(streaks));
        }
        let first = thrown.next();
        self.last_stack = first.map(Rejection::stack).unwrap_or_default();
        Err(CallError::Fault(Fault::Exception(first.and_then(Rejection::exception).unwrap_or_default().to_owned())))
    }

    /// Returns true if the last call, which had this many records, must be repeated because of its timers. Calls without records fire those of
    /// the first record of a run: there can be any number of these calls, and a failure in one is not blamed on a record.
    fn waits_for_timers(&self, records: usize) -> bool {
        let Some(state) = self.batch.stores.state.as_ref().filter(|state| state.has_unfinished_timers()) else {
            return false;
        };
        let waits = records > 1 || (self.state.can_defer && (self.handled > 0 || state.await_timers()));
        if waits {
            state.undo_call();
        }
        waits
    }

    /// Adds the results of a call to the output, accepts its changes of the state, and counts its records.
    fn apply(&mut self, range: Range<usize>, answer: &Answer) -> Result<(), CallError> {
        let passes = self.state.effect() == Effect::StoredUnchanged;
        let on_rejection = if passes { OnRejection::Pass } else { OnRejection::Drop };
        let before = self.out.sources();
        match self.records.apply(range.clone(), answer, on_rejection, &mut self.out) {
            Ok(()) => {}
            Err(fault @ Fault::ResultSize(_)) if range.len() == 1 && self.out.count > 0 => {
                // The record is at fault only if its results are too large by themselves.
                let alone = self.records.apply(range, answer, on_rejection, &mut self.out.without_records());
                alone.map_err(CallError::Fault)?;
                return Err(CallError::NoRoom(fault));
            }
            Err(fault) => return Err(CallError::Fault(fault)),
        }
        self.withheld.merge(answer.withheld());
        let mut late = Vec::new();
        if let Some(state) = &self.batch.stores.state {
            late = state.take_late(range.len(), answer);
            state.accept();
        }
        // A record without a result was filtered, unless it was left out because the plugin refused it.
        let missing = range.len() as u64 - (self.out.sources() - before);
        let refused = answer.rejected().len() as u64;
        self.filtered += missing - if passes { 0 } else { refused };
        for record in late {
            self.note_late(range.start, record);
        }
        for rejection in answer.rejected() {
            let position = range.start + rejection.index as usize;
            let exception = rejection.exception();
            if let Some(exception) = exception {
                self.failed += 1;
                self.thrown += 1;
                self.note_stack(position, &Fault::Exception(exception.to_owned()), rejection.stack());
            } else {
                self.refused += 1;
            }
            self.refuse(position, &|| exception.unwrap_or(&rejection.reason).to_owned().into());
        }
        self.handled = range.end;
        Ok(())
    }

    /// Changes the outcome of a record to late. The call has begun at the position `first`.
    fn note_late(&mut self, first: usize, LateRecord { index, behind, has_results, has_floor }: LateRecord) {
        self.late_sources += u64::from(has_results);
        self.filtered -= u64::from(!has_results);
        let index = self.records.offset_delta(first + index).unwrap_or_default();
        let reason = if has_floor {
            message!("the record is late: it needs state from before the floor, which was freed")
        } else {
            message!("the record is late: it is {behind} ms behind the stream time, and its windows are closed")
        };
        self.late.push(RecordRejection { index, reason });
    }

    /// Keeps a refused record and the reason for the producer, for the dead-letter topic and for operators.
    fn refuse(&mut self, position: usize, reason: &dyn Fn() -> Message) {
        if self.is_expendable(position) && self.state.effect() != Effect::StoredUnchanged {
            self.spared += 1;
            return;
        }
        if self.state.effect() == Effect::Halted {
            self.stop = Some(Stop::Halted);
        }
        // A producer gets all records because of which its batch is refused.
        let needs_all = matches!(self.state.effect(), Effect::BatchRefused | Effect::DeadLettered);
        let index = self.records.offset_delta(position).unwrap_or_default();
        if self.state.effect() == Effect::Dropped && self.attached.options().stage == Stage::Fetch.name() {
            self.dropped.push(index);
        }
        let is_new = self.faults.is_new(index, self.position);
        self.repeated += u64::from(!is_new);
        let is_listed = needs_all || self.stop.is_some() || (is_new && self.refusals.len() < KEPT);
        // An earlier plugin may have made several records of one.
        let is_repeat = self.refusals.last().is_some_and(|last| last.index == index);
        if !is_listed || is_repeat {
            return;
        }
        let reason = if self.reason_bytes >= REASON_BYTES {
            Message::default()
        } else if self.batch.is_undeclared && !self.state.is_for_author && !self.reads_frames() {
            with_hint(self.records.record(position), reason())
        } else {
            reason()
        };
        self.reason_bytes += reason.len();
        self.refusals.push(RecordRejection { index, reason });
    }

    /// Returns true if the plugin reads typed records as bytes on purpose. The transform of a connector has no traits.
    fn reads_frames(&self) -> bool {
        let description = self.attached.description();
        self.state.reads_frames || description.is_some_and(|said| said.properties.contains(&Property::ReadsFrames))
    }

    fn is_rejected(&self) -> bool {
        self.state.effect().ends_batch() && !self.refusals.is_empty()
    }

    /// Counts the work of the plugin. The outcomes of the records count only when they are final.
    fn tally(&self) -> Tally {
        let handled = self.handled as u64;
        let faulty = self.refused + self.failed - self.spared;
        let mut tally = Tally {
            calls: self.calls,
            guest_ns: self.guest_ns,
            cpu_ns: self.cpu_ns,
            stacks: self.stacks.clone(),
            ..Tally::default()
        };
        let is_final = !matches!(self.stop, Some(Stop::Unavailable(_) | Stop::Outgrown(_)));
        if is_final && !self.refusals.is_empty() {
            let new = self.refusals.iter().filter(|refusal| self.faults.is_new(refusal.index, self.position));
            tally.reports.push((new.take(KEPT).cloned().collect(), faulty, self.state.effect()));
        }
        if is_final && !self.late.is_empty() && !self.is_rejected() {
            let first = self.late.iter().take(KEPT).cloned().collect();
            tally.reports.push((first, self.late.len() as u64, self.batch.late_effect(self.state)));
        }
        // The first pass over the batch has counted its records and bytes.
        if self.faults.pass > 0 {
            return Tally { refused: faulty - self.repeated, ..tally };
        }
        tally.records = handled;
        tally.refused = self.refused.saturating_sub(self.spared);
        tally.failed = self.failed;
        tally.thrown = self.thrown;
        tally.received_bytes = self.records.data().len() as u64 * handled / self.records.len().max(1) as u64;
        // A refused batch has no records that are kept.
        if matches!(self.stop, None | Some(Stop::Deferred)) && !self.is_rejected() {
            tally.changed = u64::try_from(self.out.replaced).unwrap_or(0);
            tally.returned_bytes = self.out.section().len() as u64;
            tally.dropped = self.filtered + self.spared + self.late.len() as u64 - self.late_sources;
        }
        tally
    }

    fn balance(&self) -> RecordBalance {
        let faulty = |effect| if self.state.effect() == effect { self.refused + self.failed - self.spared } else { 0 };
        RecordBalance {
            read: self.handled as u64,
            written: self.out.sources() - self.late_sources,
            filtered: self.filtered + self.spared,
            late: self.late.len() as u64,
            dead_letters: faulty(Effect::DeadLettered),
            dropped: faulty(Effect::Dropped),
            results: u64::try_from(self.out.count).unwrap_or(0),
        }
    }

    fn end(self) -> Result<RunResult, StageOutcome> {
        let name = || Message::own(self.attached.options().name.to_string());
        let total = self.records.len();
        let deferred = match &self.stop {
            Some(Stop::Unavailable(reason)) => {
                return Err(StageOutcome::Unavailable { message: message!("{name}: {reason}", name = name()) });
            }
            Some(Stop::Outgrown(fault)) => {
                let message = message!(
                    "{name}: {fault}; the results of only {fitting} of {total} records fit within that limit, so send smaller batches",
                    name = name(),
                    fitting = self.handled
                );
                return Err(StageOutcome::Outgrown { message });
            }
            Some(Stop::Deferred) => self.records.offset_delta(self.handled),
            Some(Stop::Halted) | None => None,
        };
        if self.is_rejected()
            && let Some(first) = self.refusals.first()
        {
            let message = message!(
                "{name} refuses {faulty} of {total} records; record {index}: {reason}",
                name = name(),
                faulty = self.refused + self.failed,
                index = first.index,
                reason = first.reason
            );
            return Err(StageOutcome::Rejected { records: self.refusals, message });
        }
        Ok(RunResult {
            balance: self.balance(),
            applied: self.out,
            refusals: self.refusals,
            dropped: self.dropped,
            late: self.late,
            withheld: self.withheld,
            deferred,
            diagnosis: self.diagnosis,
        })
    }
}
