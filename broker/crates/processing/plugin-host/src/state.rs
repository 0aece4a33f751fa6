//! The host's data of an instance: its plugin and topic, its limits, and its use of memory and time.

use crate::answer::{EXCEPTION, cut, frames_in};
use crate::budget::{Reservation, Share};
use crate::call_limits::CallLimits;
use crate::cancel::CancelToken;
use crate::description::Grouping;
use crate::host::Host;
use crate::inline::{self, RunMode};
use crate::json::Documents;
use crate::keyed::Stores;
use crate::layout::is_out_of_address_space;
use crate::limits::{MAX_CORE_INSTANCES, MAX_MEMORIES, MAX_TABLES};
use crate::logs::{LogLine, SharedLog, WaitingLines};
use crate::metrics::InstanceMetrics;
use crate::options::Interruption;
use crate::origins::{CallProgress, ResultOrdering};
use crate::profiler::Recordings;
use crate::stack::Tracer;
use crate::threads::{ThreadTime, computing, keep_priority};
use crate::ticker;
use crate::time_limit::{CallTimer, nanoseconds};
use crate::wasi::open_files::OpenFiles;
use crate::windows::config::Windows;
use millrace_model::{Clock, Random};
use millrace_plugin_types::{AttachmentOptions, Fault};
use millrace_schema::Transcoder;
use rustix::time::ClockId;
use std::sync::Arc;
use std::time::Duration;
use wasmtime::component::{ComponentNamedList, ComponentType, Instance, InstancePre, Lift, Lower, TypedFunc};
use wasmtime::{ResourceLimiter, Result, Store};

/// Maximum number of elements of a table. Guests have only function tables.
const TABLE: usize = 100_000;
/// Maximum number of bytes of a log line that are kept.
const LINE: usize = 1024;
/// Maximum number of bytes of errors in a call that are kept to explain a trap.
const ERRORS: usize = 512;
/// The CPU time after which a call is abandoned, to be repeated later, if another tenant is due its memory.
const GIVE_WAY_AFTER: Duration = Duration::from_millis(50);

/// The data of a [`wasmtime::Store`].
pub(crate) struct State {
    pub(crate) plugin: Arc<str>,
    pub(crate) topic: Arc<str>,
    /// The clock for log lines. The guest gets only [`Self::clock`].
    log_clock: Arc<dyn Clock>,
    /// `None` without the grant.
    clock: Option<Arc<dyn Clock>>,
    /// `None` without the grant.
    random: Option<Arc<dyn Random>>,
    /// The last errors that the guest logged in this call. They explain a trap.
    pub(crate) last_error: Option<String>,
    pub(crate) tracer: Tracer,
    pub(crate) recordings: Arc<Recordings>,
    /// The time before which no further sample is taken.
    pub(crate) next_sample_ns: u64,
    pub(crate) memory: Memory,
    /// The state and the table of the current call.
    pub(crate) stores: Stores,
    /// `None` outside of a call with records.
    pub(crate) call: Option<CallProgress>,
    /// What the guest has declared about its results.
    pub(crate) ordering: ResultOrdering,
    pub(crate) grouping: Grouping,
    /// Whether the guest reads keys, values and headers.
    pub(crate) reads: [bool; 3],
    /// Whether the guest gets the index as a part of the data.
    pub(crate) is_packed: bool,
    /// Whether the guest accepts calls without records.
    pub(crate) can_wake: bool,
    /// The windows that the guest has declared.
    pub(crate) windows: Option<Windows>,
    /// Whether the guest has declared timers.
    pub(crate) has_timers: bool,
    /// Whether a call may wait, so that its duration says nothing about its work.
    pub(crate) waits: bool,
    /// The cause and the next step, if a source has reported input that waits.
    pub(crate) waiting: Option<[String; 2]>,
    pub(crate) metrics: InstanceMetrics,
    pub(crate) files: OpenFiles,
    /// The schemas that the guest has parsed. They count towards its memory.
    pub(crate) transcoders: Vec<Transcoder>,
    /// The JSON documents of the current call. They count towards its memory, too.
    pub(crate) documents: Documents,
    /// Texts that must not be shown.
    pub(crate) secrets: Vec<String>,
    shows_exceptions: bool,
    logs: Arc<WaitingLines>,
    pub(crate) shared_log: Arc<SharedLog>,
    /// The incomplete last lines that the guest wrote to its standard output and standard error.
    written: [Vec<u8>; 2],
    /// The limit on the CPU time of the current call.
    pub(crate) time: Duration,
    /// What `time` and the limit on memory follow from. `None` until the first call with records.
    pub(crate) limits: Option<CallLimits>,
    pub(crate) interruption: Interruption,
    pub(crate) cancel: CancelToken,
    /// `None` until the first tick of the call.
    pub(crate) timer: Option<CallTimer>,
    /// The last tick that was handled. `None` if ticks do not limit the call.
    pub(crate) seen_tick: Option<u64>,
}

/// How the functions of an instance with this data are called.
pub(crate) trait Mode: AsMut<State> + Sized + 'static {
    fn instantiate(pre: &InstancePre<Self>, store: &mut Store<Self>) -> Result<Instance>;

    fn call<P, R>(func: TypedFunc<P, R>, store: &mut Store<Self>, arguments: P) -> Result<R>
    where
        P: ComponentNamedList + Lower + Send + Sync,
        R: ComponentNamedList + Lift + Send + Sync + 'static;
}

impl Mode for State {
    fn instantiate(pre: &InstancePre<Self>, store: &mut Store<Self>) -> Result<Instance> {
        pre.instantiate(store)
    }

    #[inline]
    fn call<P, R>(func: TypedFunc<P, R>, store: &mut Store<Self>, arguments: P) -> Result<R>
    where
        P: ComponentNamedList + Lower + Send + Sync,
        R: ComponentNamedList + Lift + Send + Sync + 'static,
    {
        func.call(store, arguments)
    }
}

/// The level of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ComponentType, Lift, Lower)]
#[component(enum)]
#[repr(u8)]
pub(crate) enum Level {
    #[component(name = "trace")]
    Trace,
    #[component(name = "debug")]
    Debug,
    #[component(name = "info")]
    Info,
    #[component(name = "warn")]
    Warn,
    #[component(name = "error")]
    Error,
}

/// A standard stream of the guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    Stdout,
    Stderr,
}

/// The linear memory of an instance, with the limits of the instance and of the host.
pub(crate) struct Memory {
    pub(crate) used: u64,
    pub(crate) limit: u64,
    /// Where the current call runs. An inline call has lower limits.
    pub(crate) mode: RunMode,
    share: Arc<Share>,
    /// What is set aside for the current call.
    pub(crate) reservation: Option<Reservation>,
    pub(crate) refused: Option<Fault>,
    /// The size that the instance would have had when the budget last refused to let it grow.
    pub(crate) needed: Option<u64>,
}

impl AsMut<Self> for State {
    fn as_mut(&mut self) -> &mut Self {
        self
    }
}

impl State {
    /// Creates the data of a new instance. The limit on its first call is the start time, if that is longer.
    pub(crate) fn new(host: &Host, options: &AttachmentOptions, share: &Arc<Share>) -> Self {
        let plugin = Arc::clone(&options.name);
        let topic = Arc::clone(&options.topic);
        let state = Self::named(host, plugin, topic, options.limits.memory, share);
        Self {
            time: options.limits.time.max(host.options.start_time),
            secrets: options.secrets.clone(),
            clock: options.clock.then(|| Arc::clone(&host.clock)),
            random: options.random.then(|| Arc::clone(&host.random)),
            ..state
        }
    }

    /// Creates the data of an instance that takes at most `memory` bytes from a share.
    pub(crate) fn named(host: &Host, plugin: Arc<str>, topic: Arc<str>, memory: u64, share: &Arc<Share>) -> Self {
        Self {
            plugin,
            topic,
            waits: false,
            waiting: None,
            metrics: InstanceMetrics::default(),
            files: OpenFiles::default(),
            transcoders: Vec::new(),
            secrets: Vec::new(),
            documents: Documents::default(),
            log_clock: Arc::clone(&host.clock),
            clock: Some(Arc::clone(&host.clock)),
            random: Some(Arc::clone(&host.random)),
            last_error: None,
            tracer: Tracer::default(),
            recordings: Arc::clone(&host.recordings),
            next_sample_ns: 0,
            memory: Memory {
                used: 0,
                limit: memory,
                mode: RunMode::GuestThread,
                share: Arc::clone(share),
                reservation: None,
                refused: None,
                needed: None,
            },
            stores: Stores::default(),
            call: None,
            ordering: ResultOrdering::default(),
            grouping: Grouping::Key,
            reads: [true; 3],
            is_packed: false,
            can_wake: false,
            windows: None,
            has_timers: false,
            shows_exceptions: host.options.shows_exceptions,
            logs: Arc::clone(&host.logs),
            shared_log: Arc::default(),
            written: Default::default(),
            time: host.options.start_time,
            limits: None,
            interruption: host.options.interruption,
            cancel: CancelToken::default(),
            timer: None,
            seen_tick: None,
        }
    }

    /// Sets the limits of the current call.
    pub(crate) fn set_limits(&mut self, limits: CallLimits) {
        self.time = limits.time();
        self.memory.limit = limits.memory();
        self.limits = Some(limits);
    }

    /// Returns the clock for the guest. There is no substitute without the grant, because the guest could not tell it from the real one.
    pub(crate) fn clock(&self) -> Result<&dyn Clock, Fault> {
        self.clock.as_deref().ok_or(Fault::NotGranted("clock"))
    }

    /// Returns the random numbers for the guest. There is no substitute without the grant, because the guest may make keys and nonces of them.
    pub(crate) fn random(&self) -> Result<&dyn Random, Fault> {
        self.random.as_deref().ok_or(Fault::NotGranted("random"))
    }

    pub(crate) fn without_secrets(&self, text: String) -> String {
        hide(text, &self.secrets)
    }

    /// Writes a line of the plugin to the broker's log.
    pub(crate) fn log(&mut self, level: Level, line: String) {
        if level == Level::Trace && self.shared_log.note_description(&line) {
            return;
        }
        let mut line = self.without_secrets(line);
        if self.shows_exceptions && level == Level::Trace && self.shared_log.exceptions.note(&line) {
            return;
        }
        if level == Level::Trace && line.starts_with("stack\n") {
            cut(&mut line, EXCEPTION);
            self.tracer.stack = frames_in(&line);
            return;
        }
        cut(&mut line, LINE);
        let line = line.replace(char::is_control, " ");
        if level == Level::Trace && self.shared_log.note_field(&line) {
            return;
        }
        if level == Level::Trace && self.call.as_mut().is_some_and(|call| call.withheld.note(&line)) {
            return;
        }
        if self.shared_log.admit(self.log_clock.now()) {
            let plugin = &*self.plugin;
            let topic = &*self.topic;
            match level {
                Level::Trace => tracing::trace!(plugin, topic, line, "message of a plugin"),
                Level::Debug => tracing::debug!(plugin, topic, line, "message of a plugin"),
                Level::Info => tracing::info!(plugin, topic, line, "message of a plugin"),
                Level::Warn => tracing::warn!(plugin, topic, line, "message of a plugin"),
                Level::Error => tracing::error!(plugin, topic, line, "message of a plugin"),
            }
            let level = ["trace", "debug", "info", "warn", "error"].get(level as usize).copied().unwrap_or_default();
            self.logs.add(
                &self.topic,
                LogLine { time: self.log_clock.now(), plugin: Arc::clone(&self.plugin), level, line: line.clone() },
            );
        }
        if level == Level::Error {
            self.last_error = Some(line);
        }
    }

    /// Logs the complete lines that the guest writes to a standard stream, and keeps the rest.
    pub(crate) fn write(&mut self, output: Output, mut bytes: &[u8]) {
        while let Some(end) = bytes.iter().position(|byte| *byte == b'\n') {
            let (line, rest) = bytes.split_at(end);
            self.buffer(output, line);
            self.end_line(output);
            bytes = rest.get(1..).unwrap_or_default();
        }
        self.buffer(output, bytes);
    }

    /// Logs incomplete lines.
    pub(crate) fn end_lines(&mut self) {
        for output in [Output::Stdout, Output::Stderr] {
            if !self.written(output).is_empty() {
                self.end_line(output);
            }
        }
    }

    fn written(&mut self, output: Output) -> &mut Vec<u8> {
        let [stdout, stderr] = &mut self.written;
        if output == Output::Stdout { stdout } else { stderr }
    }

    fn buffer(&mut self, output: Output, bytes: &[u8]) {
        let written = self.written(output);
        let room = LINE.saturating_sub(written.len()).min(bytes.len());
        written.extend_from_slice(bytes.get(..room).unwrap_or_default());
    }

    fn end_line(&mut self, output: Output) {
        let line = String::from_utf8_lossy(&std::mem::take(self.written(output))).into_owned();
        if line.trim().is_empty() {
            return;
        }
        if output == Output::Stderr {
            // Language runtimes write a panic or an exception to standard error, in several lines with the reason at the end.
            let errors = self.last_error.get_or_insert_default();
            if !errors.is_empty() {
                errors.push_str("; ");
            }
            errors.push_str(line.trim());
            let start = errors.ceil_char_boundary(errors.len().saturating_sub(ERRORS));
            errors.drain(..start);
        }
        self.log(if output == Output::Stderr { Level::Warn } else { Level::Info }, line);
    }

    /// Handles the last tick, unless that is done. Functions of the host call it, too: wasmtime checks the epoch in loops and
    /// at the entries of the guest's functions, so it would not interrupt a long sequence of calls of the host.
    #[inline]
    pub(crate) fn keep_time(&mut self) -> Result<(), Fault> {
        let now = ticker::ticks();
        match self.seen_tick.as_mut().map(|seen| std::mem::replace(seen, now)) {
            Some(seen) if seen != now => self.tick(),
            _ => Ok(()),
        }
    }

    /// Fails if the call has exceeded its time or is cancelled. Called at each tick.
    fn tick(&mut self) -> Result<(), Fault> {
        let now = ThreadTime { cpu: nanoseconds(ClockId::ThreadCPUTime), wall: nanoseconds(ClockId::Monotonic) };
        if self.limits.is_some_and(|limits| !limits.extra_time().is_zero()) {
            keep_priority(now);
        }
        computing(now);
        let timer = self.timer.get_or_insert_with(|| CallTimer::new(now));
        timer.tick(now);
        let is_slow = self.memory.mode == RunMode::Inline && Duration::from_nanos(timer.cpu_ns()) >= inline::QUICK;
        // A shorter call frees its memory soon enough. One with grants may have had effects.
        let is_long = !self.waits && Duration::from_nanos(timer.cpu_ns()) >= GIVE_WAY_AFTER;
        if is_long && self.memory.share.must_give_way() {
            return Err(Fault::HostMemory(self.memory.share.limit()));
        }
        let is_over = is_slow || self.cancel.is_cancelled();
        if is_over { Err(Fault::Cancelled) } else { timer.check(self.time, self.waits) }
    }
}

impl Memory {
    /// Counts further bytes of the instance, in its linear memory or in the host. Fails if they exceed a limit.
    pub(crate) fn take(&mut self, bytes: u64) -> Result<(), Fault> {
        if self.used.saturating_add(bytes) > self.limit {
            return Err(Fault::Memory(self.limit));
        }
        if !self.reservation.as_mut().map_or_else(|| self.share.take(bytes), |reserved| reserved.spend(bytes)) {
            self.needed = Some(self.used + bytes);
            return Err(Fault::HostMemory(self.share.limit()));
        }
        self.used += bytes;
        Ok(())
    }

    /// Fails if the budget has refused memory to the instance.
    pub(crate) fn check_budget(&self) -> Result<(), Fault> {
        self.needed.map_or(Ok(()), |_| Err(Fault::HostMemory(self.share.limit())))
    }

    pub(crate) fn give(&mut self, bytes: u64) {
        self.used -= bytes;
        self.share.give(bytes);
    }
}

impl ResourceLimiter for Memory {
    fn memory_growing(&mut self, current: usize, desired: usize, _: Option<usize>) -> Result<bool> {
        let more = desired.saturating_sub(current) as u64;
        if self.mode == RunMode::Inline && self.used.saturating_add(more) > inline::MEMORY {
            return Err(Fault::Cancelled.into());
        }
        let taken = self.take(more);
        Ok(taken.map_err(|fault| self.refused = Some(fault)).is_ok())
    }

    fn memory_grow_failed(&mut self, error: wasmtime::Error) -> Result<()> {
        // The guest would take this for its own limit, and the fault policy would apply to a record.
        if is_out_of_address_space(&error) { Err(Fault::NoPlace(format!("{error:#}")).into()) } else { Ok(()) }
    }

    fn table_growing(&mut self, _: usize, desired: usize, _: Option<usize>) -> Result<bool> {
        Ok(desired <= TABLE)
    }

    fn instances(&self) -> usize {
        MAX_CORE_INSTANCES as usize
    }

    fn tables(&self) -> usize {
        MAX_TABLES as usize
    }

    fn memories(&self) -> usize {
        MAX_MEMORIES as usize
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        // A call that did not fit has taken all the free memory. If a reservation got that, small calls would find none.
        if self.needed.is_some() { self.share.give(self.used) } else { self.share.hand_over(self.used) }
    }
}

/// Replaces each line of the secrets, because output is logged line by line. Error messages quote texts, so the escaped form is replaced, too.
fn hide(text: String, secrets: &[String]) -> String {
    let lines = secrets.iter().flat_map(|secret| secret.lines()).map(str::trim);
    lines.fold(text, |text, line| {
        let escaped = line.replace('\\', r"\\").replace('"', r#"\""#).replace('\t', r"\t");
        millrace_secrets::without(&[escaped, line.to_owned()], &text)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_also_hidden_line_by_line_and_in_quotes() {
        let secret = "a=first\nb=\"se\\cond\"\tend";
        let hidden = |text: String| hide(text, &[secret.to_owned(), "is".to_owned()]);
        assert_eq!(hidden(format!("it is {secret:?}")), r#"it is "(hidden)\n(hidden)""#);
        assert_eq!(Vec::from_iter(secret.lines().map(|line| hidden(line.to_owned()))), ["(hidden)"; 2]);
    }
}
