//! A plugin with a config and limits, and its pool of configured instances.

use crate::answer::Answer;
use crate::budget::{Reclaim, Share};
use crate::call_limits::{CallLimits, unpacked_size};
use crate::caller::identity::CallerIdentity;
use crate::cancel::CancelToken;
use crate::connector::granted::Granted;
use crate::description::{Description, Grouping, WantedTypes};
use crate::error::AttachError;
use crate::field_reports::FieldReports;
use crate::host::Host;
use crate::idle::{IdleInstance, IdleInstances};
use crate::inline::{self, RunMode};
use crate::instance::{CallOptions, Instance};
use crate::keyed::Stores;
use crate::logs::SharedLog;
use crate::metrics;
use crate::options::Interruption;
use crate::origins::ResultOrdering;
use crate::plugin::{Kind, Plugin};
use crate::records::{NULL, Records, WORDS};
use crate::shortage::Waiter;
use crate::threads::{let_others_run, note_timeout};
use crate::ticker::RunningGuard;
use crate::time_limit::thread_cpu_ns;
use millrace_plugin_types::custom_metrics::CustomMetrics;
use millrace_plugin_types::{AttachmentOptions, Fault, LimitError, Limits};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// An attached plugin. Several threads may call it at the same time; each call gets its own instance.
#[derive(Debug)]
pub struct Attachment {
    runtime: Arc<Host>,
    /// The share of the tenant for which it was attached.
    share: Arc<Share>,
    plugin: Plugin,
    kind: Kind,
    /// `None` if the attachment has no grants.
    granted: Option<Granted>,
    options: AttachmentOptions,
    idle: Arc<IdleInstances>,
    shared_log: Arc<SharedLog>,
    description: Option<Arc<Description>>,
    can_wake: bool,
    ordering: ResultOrdering,
    grouping: Grouping,
    uses_caller: bool,
    /// Such a plugin has no inline runs, because one that falls back would count its records twice.
    has_metrics: bool,
    /// The bytes of memory that a new instance needs.
    start_memory: u64,
}

/// Maximum number of bytes of records and index in one call, unless a single record is larger.
const MAX_CALL_BYTES: usize = 256 << 10;
/// The same for an aggregate, whose answer may be many times as large as its records.
const MAX_AGGREGATE_CALL_BYTES: usize = 16 << 10;
/// Maximum number of words of its index buffer that an idle instance keeps.
const KEPT_WORDS: usize = 64 << 10;
/// A record that has had this much time for its size is not tried again. No stall explains that it needs more, and a
/// plugin that loops would take twice as long.
const AMPLE_TIME: Duration = Duration::from_secs(1);

impl Attachment {
    /// Starts and configures the first instance, which shows that the plugin works.
    pub(crate) fn new(
        runtime: Arc<Host>,
        plugin: Plugin,
        granted: Option<Granted>,
        options: AttachmentOptions,
        cancel: &CancelToken,
    ) -> Result<Self, AttachError> {
        let kind = plugin.kind().ok_or_else(|| plugin.not_for_records())?;
        if plugin.calls_services() && kind == Kind::Aggregate {
            return Err(AttachError::ServicesOfAggregate);
        }
        if plugin.calls_services() && granted.is_none() {
            return Err(AttachError::Services);
        }
        // The WASI of the other engine always has both, for its timeouts and for TLS.
        let [uses_clock, uses_random] = plugin.needs().map(|need| need == crate::Need::Certain);
        if (uses_clock || granted.is_some()) && !options.clock {
            return Err(Fault::NotGranted("clock").into());
        }
        if (uses_random || granted.is_some()) && !options.random {
            return Err(Fault::NotGranted("random").into());
        }
        options.limits.check()?;
        let given = options.limits.memory;
        let host = runtime.budget.limit();
        if given > host {
            return Err(LimitError::HostMemory { given, host }.into());
        }
        let idle = Arc::<IdleInstances>::default();
        let share = runtime.budget.share();
        share.reclaim_from(Arc::<IdleInstances>::downgrade(&idle));
        let mut attachment = Self {
            runtime,
            share,
            has_metrics: plugin.imports().iter().any(|name| name.starts_with(metrics::INTERFACE)),
            plugin,
            kind,
            granted,
            start_memory: options.limits.memory,
            options,
            idle,
            shared_log: Arc::default(),
            description: None,
            can_wake: false,
            ordering: ResultOrdering::default(),
            grouping: Grouping::Key,
            uses_caller: false,
        };
        let mut first = attachment.start(None, false, &mut attachment.waiter(cancel))?;
        first.instance.end_reservation();
        attachment.start_memory = first.instance.memory();
        attachment.can_wake = first.instance.can_wake();
        attachment.ordering = first.instance.ordering();
        attachment.grouping = first.instance.grouping();
        attachment.uses_caller = first.instance.uses_caller;
        attachment.description = attachment.shared_log.description.get().cloned();
        attachment.put_back(first);
        Ok(attachment)
    }

    /// Returns the plugin.
    pub const fn plugin(&self) -> &Plugin {
        &self.plugin
    }

    /// Returns the kind of the plugin.
    pub const fn kind(&self) -> Kind {
        self.kind
    }

    /// Returns the options with which the plugin was attached.
    pub const fn options(&self) -> &AttachmentOptions {
        &self.options
    }

    /// Returns true if the plugin can wait for other systems, so that `limits.time` does not bound the duration of a call.
    pub const fn can_wait(&self) -> bool {
        self.granted.is_some()
    }

    /// Returns how many of these records can have a request to a service under way at the same time. It is 0 for a plugin that does not
    /// [call services](Plugin::calls_services).
    pub fn concurrency(&self, records: &Records, range: Range<usize>) -> usize {
        let Some(services) = self.granted.as_ref().and_then(|granted| granted.services.as_ref()) else { return 0 };
        let words = records.words.get(range).unwrap_or_default();
        // Records with the same key count once. Each record without a key counts.
        let mut keys = BTreeSet::new();
        let is_first = |&&[at, len, ..]: &&[u32; WORDS]| {
            len == NULL || keys.insert(records.data.get(at as usize..at as usize + len as usize))
        };
        words.iter().filter(is_first).take(services.concurrency()).count()
    }

    /// Returns true if [`Self::call_inline`] would find an instance now.
    pub fn can_run_inline(&self) -> bool {
        // Only guest threads take samples.
        let is_profiled = self.runtime.recordings.include(&self.options.topic);
        !is_profiled
            && !self.can_wait()
            && !self.uses_caller
            && !self.has_metrics
            && !self.plugin.uses_codecs()
            && self.idle.has_small(inline::MEMORY)
    }

    /// Returns true if the plugin accepts calls without records. See [`Self::wake`].
    pub const fn can_wake(&self) -> bool {
        self.can_wake
    }

    /// Returns what the plugin has declared about its results while it was configured.
    pub const fn ordering(&self) -> ResultOrdering {
        self.ordering
    }

    /// Returns what an aggregate groups its records by.
    pub const fn grouping(&self) -> &Grouping {
        &self.grouping
    }

    /// Returns true if the plugin gets [`Stores::caller`]. Each caller then has instances of its own.
    pub const fn uses_caller(&self) -> bool {
        self.uses_caller
    }

    /// Returns what the plugin has said about itself, if it exports `describe`.
    pub const fn description(&self) -> Option<&Arc<Description>> {
        self.description.as_ref()
    }

    /// Returns true if the plugin neither reads nor changes the outermost fields that its description does not list.
    pub fn ignores_other_fields(&self) -> bool {
        self.shared_log.ignores_other_fields.load(Ordering::Relaxed)
    }

    /// Returns true if the plugin has tried to describe itself in its log, and has no description. It then relies on the
    /// broker to hide fields or to tell it their types, so it must not run without [`Self::with_description`].
    pub fn lacks_description(&self) -> bool {
        self.description.is_none() && self.shared_log.has_logged_description.load(Ordering::Relaxed)
    }

    /// Gives the plugin a description that it cannot give itself.
    #[must_use]
    pub fn with_description(mut self, description: Arc<Description>) -> Self {
        self.description = Some(description);
        self
    }

    /// Returns the types of fields for which the plugin has asked.
    pub fn wanted_types(&self) -> Option<&WantedTypes> {
        self.description()?.types.as_ref()
    }

    /// Makes the plugin's own metrics count in `metrics`. Only the first call has an effect.
    pub fn keep_metrics_in(&self, metrics: &Arc<CustomMetrics>) {
        self.shared_log.metrics.get_or_init(|| Arc::clone(metrics));
    }

    /// Makes the plugin add to what earlier starts have reported. This has no effect after its first report.
    pub fn keep_field_reports_in(&self, reports: &Arc<FieldReports>) {
        self.shared_log.field_reports.get_or_init(|| Arc::clone(reports));
    }

    /// Returns which of the fields that it hides the plugin has found in records.
    pub fn field_reports(&self) -> &FieldReports {
        self.shared_log.field_reports.get_or_init(Arc::default)
    }

    /// Returns the texts and stacks of the exceptions since the last use of this function, by the position of their record in its call.
    /// There are none without [`crate::RuntimeOptions::shows_exceptions`].
    pub fn take_exceptions(&self) -> BTreeMap<usize, String> {
        self.shared_log.exceptions.take()
    }

    /// Returns the CPU time of this thread in nanoseconds, or `None` in a simulation, which must not depend on the machine.
    pub fn thread_cpu_ns(&self) -> Option<u64> {
        matches!(self.runtime.options.interruption, Interruption::Epochs { .. }).then(thread_cpu_ns)
    }

    /// Discards all lines that the plugin logs or prints from now on.
    pub fn mute(&self) {
        self.shared_log.mute();
    }

    /// Returns the maximum size of the records and the index of one call. This is a quarter of the instance's memory, so that there
    /// is space for the answer, and not more than fits the processor's caches. Small calls also keep the guest's memory small.
    pub fn call_bytes(&self) -> usize {
        let max_bytes = if self.kind() == Kind::Aggregate { MAX_AGGREGATE_CALL_BYTES } else { MAX_CALL_BYTES };
        let quarter = usize::try_from(self.options.limits.memory / 4).unwrap_or(usize::MAX);
        quarter.min(max_bytes)
    }

    /// Calls the plugin with a range of records, with the limit `limits.time`. A single record gets more time and memory for its
    /// size. Blocks while the guest runs, so call it on a guest thread.
    ///
    /// # Errors
    /// Fails if the call has a fault. The instance is then discarded, and the next call gets another one. A single record exceeds the limit on
    /// memory only if it does so in a new instance, and a small one the limit on time only if it does so again in a new instance.
    pub fn call(&self, records: &Records, range: Range<usize>) -> Result<Answer, Fault> {
        self.call_with(&Stores::default(), self.options.limits.time, &CancelToken::default(), records, range)
    }

    /// Like [`Self::call`], with state, a table or a caller, another time limit, and a token that cancels the call within a tick.
    /// Changes of the state are undone unless the caller accepts them afterwards.
    ///
    /// # Errors
    /// Like [`Self::call`]. Fails with [`Fault::Cancelled`] if the call is cancelled.
    pub fn call_with(
        &self,
        stores: &Stores,
        time: Duration,
        cancel: &CancelToken,
        records: &Records,
        range: Range<usize>,
    ) -> Result<Answer, Fault> {
        self.call_traced(stores, time, cancel, records, range, &mut Vec::new())
    }

    /// Like [`Self::call_with`]. After a fault, `stack` has the frames of the guest as `NAME (FILE:LINE)`, innermost first.
    ///
    /// # Errors
    /// Like [`Self::call_with`].
    pub fn call_traced(
        &self,
        stores: &Stores,
        time: Duration,
        cancel: &CancelToken,
        records: &Records,
        range: Range<usize>,
        stack: &mut Vec<String>,
    ) -> Result<Answer, Fault> {
        if range.is_empty() {
            return Ok(Answer::UNCHANGED);
        }
        let is_single = range.len() == 1;
        let configured = self.call_limits(time);
        let record_bytes = if is_single { records.span(&range).len() } else { 0 };
        let limits = configured.raised_for(record_bytes).unwrap_or(configured);
        let mut waiter = self.waiter(cancel);
        let mut wants_new = false;
        let mut has_timed_out = false;
        let caller = stores.caller.as_ref().filter(|_| self.uses_caller);
        // An instance finds the origin of a record by its position in the call.
        let with_origins = stores.origins.as_ref().map(|origins| {
            let origins = origins.of_call(records, range.clone()).map(Arc::new);
            Stores { origins, ..stores.clone() }
        });
        let stores = with_origins.as_ref().unwrap_or(stores);
        let mut call = CallOptions { stores, limits, cancel, mode: RunMode::GuestThread };
        loop {
            let mut checked_out = self.check_out(caller, wants_new, &mut waiter)?;
            let may_repeat = is_single && !has_timed_out;
            let is_used = checked_out.instance.is_used;
            let fault = match self.try_call(&mut checked_out, &call, records, range.clone()) {
                Ok(answer) => {
                    self.put_back(checked_out);
                    return Ok(answer);
                }
                Err(fault) => fault,
            };
            checked_out.instance.stack().clone_into(stack);
            let needed = checked_out.instance.needed_memory();
            // The entries that the call has read may have raised its limits.
            let limits = checked_out.instance.limits().unwrap_or(call.limits);
            waiter.memory_limit = limits.memory();
            // An instance is never used again after a fault. It is dropped before any wait, which frees its memory.
            drop(checked_out);
            // Only a fault is worth the search for gzip.
            if is_single
                && matches!(fault, Fault::Time(_) | Fault::Memory(_))
                && let Some(bytes) = unpacked_size(records.record(range.start))
                && let Some(raised) = limits.raised_for(bytes)
            {
                call.limits = raised;
                waiter.memory_limit = raised.memory();
                continue;
            }
            match fault {
                Fault::HostMemory(_) if waiter.wait_for_memory(needed, || false) => {}
                // What earlier records have left in the memory is not the fault of this one.
                Fault::Memory(_) if may_repeat && is_used => wants_new = true,
                // Nor is the time to collect that, or the time that a slow moment of the machine has cost.
                Fault::Time(_) if may_repeat && limits.extra_time() < AMPLE_TIME => {
                    wants_new = true;
                    has_timed_out = true;
                }
                fault @ Fault::Time(_) if is_single => {
                    note_timeout();
                    return Err(fault);
                }
                // The record may be valid, and pass on a node with more memory, so no fault policy may drop it.
                Fault::Memory(_) if is_single && limits.is_memory_capped() => {
                    return Err(Fault::HostMemory(self.runtime.budget.limit()));
                }
                fault => return Err(fault),
            }
        }
    }

    /// Calls an idle instance once, with the limits of an [inline run](inline). The caller must check [`Self::can_run_inline`] first.
    ///
    /// # Errors
    /// Fails if the batch must fall back to a guest thread. The fault says nothing about its records.
    pub fn call_inline(&self, records: &Records, range: Range<usize>) -> Result<Answer, Fault> {
        let mut checked_out = self.idle.pop_small(inline::MEMORY).ok_or(Fault::Cancelled)?;
        let stores = &Stores::default();
        let cancel = &CancelToken::default();
        let call = CallOptions { stores, limits: self.call_limits(inline::QUICK), cancel, mode: RunMode::Inline };
        let answer = self.try_call(&mut checked_out, &call, records, range)?;
        self.put_back(checked_out);
        Ok(answer)
    }

    fn call_limits(&self, time: Duration) -> CallLimits {
        CallLimits::new(Limits { time, ..self.options.limits }, self.runtime.budget.limit())
    }

    fn waiter<'a>(&'a self, cancel: &'a CancelToken) -> Waiter<'a> {
        Waiter::new(&self.share, self.options.limits.memory, cancel)
    }

    /// Returns an idle instance of the caller, or starts one. Only a new instance can use reserved memory.
    fn check_out(
        &self,
        caller: Option<&Arc<CallerIdentity>>,
        wants_new: bool,
        waiter: &mut Waiter<'_>,
    ) -> Result<IdleInstance, Fault> {
        if !wants_new
            && waiter.reservation.is_none()
            && let Some(idle) = self.idle.pop(caller)
        {
            return Ok(idle);
        }
        self.start(caller, wants_new, waiter).map_err(|error| match error {
            AttachError::Fault(fault) if fault.is_of_host() => fault,
            other => Fault::Instance(other.to_string()),
        })
    }

    /// Calls an instance once. The caller must discard the instance after an error.
    fn try_call(
        &self,
        checked_out: &mut IdleInstance,
        call: &CallOptions<'_>,
        records: &Records,
        range: Range<usize>,
    ) -> Result<Answer, Fault> {
        let span = records.span(&range);
        let mut parts = Vec::new();
        let reads = checked_out.instance.reads();
        // A guest that does not read all of the keys, values and headers gets a copy with only those that it reads.
        let (index, data) = if reads == [true; 3] {
            let index = rebased(records, &range, span.start, &mut checked_out.index);
            (index, records.data.get(span).unwrap_or_default())
        } else {
            let index = select(records, range, reads, &mut parts, &mut checked_out.index);
            (index, parts.as_slice())
        };
        let _running = self.running();
        // No ticks interrupt the host while it replaces the instance.
        checked_out.instance.call(data, index, call).inspect_err(|_| let_others_run())
    }

    /// Returns the bytes of linear memory that idle instances use.
    pub fn idle_memory(&self) -> u64 {
        self.idle.memory()
    }

    /// Starts an instance. If the runtime has no place for another one, idle instances are dropped until it has. If running calls use all
    /// memory or all places, waits until there is enough, or until this attachment has an idle instance.
    fn start(
        &self,
        caller: Option<&Arc<CallerIdentity>>,
        wants_new: bool,
        waiter: &mut Waiter<'_>,
    ) -> Result<IdleInstance, AttachError> {
        let mut idle = None;
        loop {
            let_others_run();
            let _running = self.running();
            let granted = self.granted.as_ref();
            let error = match Instance::new(
                &self.runtime,
                &self.plugin,
                granted,
                &self.options,
                &self.shared_log,
                caller,
                waiter,
            ) {
                Ok(instance) => return Ok(IdleInstance { instance, index: Vec::new() }),
                Err(error) => error,
            };
            let mut finds_idle = || {
                idle = if wants_new { None } else { self.idle.pop(caller) };
                idle.is_some()
            };
            match error {
                AttachError::Fault(Fault::NoPlace(_)) if self.share.drop_idle() => {}
                AttachError::Fault(Fault::NoPlace(_)) if waiter.pause() => _ = finds_idle(),
                AttachError::Fault(Fault::HostMemory(_))
                    if waiter.wait_for_memory(self.start_memory, &mut finds_idle) => {}
                error => return Err(error),
            }
            if let Some(idle) = idle.take() {
                return Ok(idle);
            }
        }
    }

    /// Returns a guard. Instances can be interrupted while it exists.
    fn running(&self) -> Option<RunningGuard<'_>> {
        match &self.granted {
            Some(granted) => granted.host.running(),
            None => self.runtime.running(),
        }
    }

    /// Keeps an instance for the next call, unless its memory has grown too much.
    fn put_back(&self, mut idle: IdleInstance) {
        if idle.instance.is_bloated() || idle.instance.memory() > self.options.limits.memory {
            return;
        }
        idle.index.clear();
        idle.index.shrink_to(KEPT_WORDS);
        self.idle.push(idle, self.share.budget().round());
    }
}

/// Returns the index of a range, with positions relative to the first byte of the range.
fn rebased<'a>(records: &'a Records, range: &Range<usize>, base: usize, into: &'a mut Vec<u32>) -> &'a [u32] {
    let words = records.words.get(range.clone()).unwrap_or_default();
    if base == 0 {
        return words.as_flattened();
    }
    let base = base as u32;
    into.clear();
    into.reserve(words.len() * WORDS);
    for [key, key_len, value, value_len, headers, headers_len, low, high] in words {
        // The position of a null field is 0, which may be less than the base.
        into.extend([
            key.saturating_sub(base),
            *key_len,
            value.saturating_sub(base),
            *value_len,
            headers.saturating_sub(base),
            *headers_len,
            *low,
            *high,
        ]);
    }
    into
}

/// Copies the parts of records that a guest reads to `data`, and returns their index.
fn select<'a>(
    records: &Records,
    range: Range<usize>,
    reads: [bool; 3],
    data: &mut Vec<u8>,
    index: &'a mut Vec<u32>,
) -> &'a [u32] {
    index.clear();
    for mut words in records.words.get(range).unwrap_or_default().iter().copied() {
        // The words begin with a position and a length for each of the key, the value and the headers.
        let (fields, _) = words.as_chunks_mut::<2>();
        for ([at, len], is_read) in fields.iter_mut().zip(reads) {
            if *len == NULL {
                continue;
            }
            let span = *at as usize..*at as usize + *len as usize;
            let part: &[u8] = if is_read { records.data.get(span).unwrap_or_default() } else { &[] };
            *at = data.len() as u32;
            *len = part.len() as u32;
            data.extend_from_slice(part);
        }
        index.extend(words);
    }
    index
}
