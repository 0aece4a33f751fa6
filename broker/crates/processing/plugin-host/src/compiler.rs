//! Compiles components, in a broker in child processes.
//!
//! The memory and the time that the compiler needs do not follow from the size of a component: 100 KB can take gigabytes, and if an allocation
//! fails, the process ends. Therefore a broker compiles in child processes of its own binary, which have limits.
//!
//! ```text
//! component ─stdin─▶ child process ─stdout─▶ new file of the cache ─▶ mapped by the broker
//!                         └─stderr─▶ the reason why it does not compile
//! ```
//!
//! A child ends with the thread that started it, and so with the broker.

use crate::answer::cut;
use crate::cancel::CancelToken;
use crate::error::{CompileLimit, LoadError};
use crate::layout::Layout;
use crate::limits::{
    COMPILER_CODE, COMPILER_CPU_SECONDS, COMPILER_MEMORY, MAX_CORE_INSTANCES, MAX_MEMORIES, MAX_TABLES,
};
use millrace_model::{lock, uses_linux_calls};
use rustix::process::{
    Resource, Rlimit, Signal, getpid, getppid, getpriority_process, getrlimit, kill_process, setpriority_process,
    setrlimit,
};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::process::ExitStatusExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::{Child, Command, ExitCode, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};
use wasmtime::Engine;
use wasmtime::component::Component;

/// Where components are compiled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compiler {
    /// In this process, without limits. For tests and simulations.
    #[default]
    InProcess,
    /// In child processes of this binary, with limits on memory and time. This requires a cache directory.
    ChildProcesses,
}

/// The argument with which the binary compiles a component and does nothing else. The name of the layout follows it.
const ARGUMENT: &str = "compile-component";
/// The exit code if the component does not compile.
const REFUSED: u8 = 3;

/// The `nice` value of a child. Requests are served first, but a large component must still get its share of a busy machine.
const PRIORITY: i32 = 5;
/// Maximum number of children at the same time.
const CHILDREN: usize = 2;
/// Maximum number of bytes of an error that are read from a child.
const REASON: usize = 4096;

/// True if the binary compiles components when it gets [`ARGUMENT`].
static IS_COMPILER: AtomicBool = AtomicBool::new(false);

impl Compiler {
    /// Returns [`Self::ChildProcesses`] if this process began with [`run_as_compiler`].
    pub fn of_this_binary() -> Self {
        if IS_COMPILER.load(Ordering::Relaxed) { Self::ChildProcesses } else { Self::InProcess }
    }
}

/// Compiles the component on stdin if another process of this binary has started this one for that. Returns `None` otherwise. A
/// process that runs a broker must begin with this call.
pub fn run_as_compiler() -> Option<ExitCode> {
    IS_COMPILER.store(true, Ordering::Relaxed);
    if std::env::args_os().nth(1).is_none_or(|argument| argument != ARGUMENT) {
        return None;
    }
    let Err(mut reason) = compile_stdin() else { return Some(ExitCode::SUCCESS) };
    // The broker reads the reason after this process has ended, so it must fit into the pipe.
    cut(&mut reason, REASON);
    // If this fails too, the exit code remains.
    drop(io::stderr().write_all(reason.as_bytes()));
    Some(ExitCode::from(REFUSED))
}

fn compile_stdin() -> Result<(), String> {
    restrict_this_process().map_err(|error| format!("the limits cannot be set: {error}"))?;
    let mut component = Vec::new();
    io::stdin().read_to_end(&mut component).map_err(|error| format!("the component cannot be read: {error}"))?;
    let text = |error: wasmtime::Error| format!("{error:#}");
    let is_compact = std::env::args_os().nth(2).is_some_and(|name| name == Layout::Compact.name());
    let layout = if is_compact { Layout::Compact } else { Layout::Reserved };
    let engine = Engine::new(layout.config().epoch_interruption(true)).map_err(text)?;
    let code = engine.precompile_component(&component).map_err(text)?;
    let stdout = io::stdout().as_fd().try_clone_to_owned();
    let written = stdout.and_then(|stdout| File::from(stdout).write_all(&code));
    written.map_err(|error| format!("the compiled code cannot be written: {error}"))
}

fn restrict_this_process() -> io::Result<()> {
    #[cfg(target_os = "linux")]
    if uses_linux_calls() {
        rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
        // If the machine runs out of memory, the system should end this process and not the broker.
        drop(std::fs::write("/proc/self/oom_score_adj", "1000"));
    }
    lower_priority()?;
    lower_limit(Resource::Cpu, COMPILER_CPU_SECONDS)?;
    lower_limit(Resource::Fsize, COMPILER_CODE)?;
    lower_limit(Resource::Core, 0)?;
    if uses_linux_calls() {
        // Address space that is only reserved takes no memory, so the writable memory is limited.
        lower_limit(Resource::Data, COMPILER_MEMORY)
    } else {
        watch_this_process()
    }
}

/// A broker that was started with `nice` may have a lower priority already, and raising it needs privileges.
fn lower_priority() -> io::Result<()> {
    Ok(setpriority_process(None, getpriority_process(None)?.max(PRIORITY))?)
}

fn lower_limit(resource: Resource, most: u64) -> io::Result<()> {
    let Rlimit { current, maximum } = getrlimit(resource);
    Ok(setrlimit(resource, Rlimit { current: Some(current.map_or(most, |current| current.min(most))), maximum })?)
}

/// Starts a thread that kills this process when it has taken too much memory, or when the broker has ended. macOS refuses
/// a limit on memory of this size, and has no signal for the end of a parent.
fn watch_this_process() -> io::Result<()> {
    let parent = getppid();
    let watch = move || {
        while getppid() == parent && peak_memory() <= COMPILER_MEMORY {
            thread::sleep(Duration::from_millis(10));
        }
        kill_process(getpid(), Signal::KILL)
    };
    thread::Builder::new().spawn(watch).map(drop)
}

/// Returns the most bytes of resident memory that this process has had.
fn peak_memory() -> u64 {
    // SAFETY: all fields are numbers, for which 0 is valid. The call writes only to them.
    #[expect(unsafe_code, reason = "rustix has no binding for this function")]
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_SELF, &raw mut usage);
        usage
    };
    let unit = if cfg!(target_os = "macos") { 1 } else { 1024 };
    u64::try_from(usage.ru_maxrss).unwrap_or(0).saturating_mul(unit)
}

/// Compiles a component in a child process, which writes the code to this file. Blocks until the child has ended.
pub(crate) fn compile(component: &[u8], layout: Layout, code: &File, cancel: &CancelToken) -> Result<(), LoadError> {
    let _permit = ChildPermit::take(cancel)?;
    let mut child = start(layout, code).map_err(failed)?;
    // A child that ends early does not read everything. Its exit status is the cause.
    drop(child.0.stdin.take().map(|mut stdin| stdin.write_all(component)));
    let status = child.wait(cancel)?;
    if status.success() {
        return Ok(());
    }
    let mut reason = Vec::new();
    if let Some(stderr) = child.0.stderr.take() {
        stderr.take(REASON as u64).read_to_end(&mut reason).map_err(failed)?;
    }
    Err(error_of(status, &String::from_utf8_lossy(&reason)))
}

fn start(layout: Layout, code: &File) -> io::Result<RunningChild> {
    // On Linux this path remains valid if an upgrade replaces the file of the binary.
    let binary = if uses_linux_calls() { "/proc/self/exe".into() } else { std::env::current_exe()? };
    let mut command = Command::new(binary);
    command.args([ARGUMENT, layout.name()]).stdin(Stdio::piped()).stdout(code.try_clone()?).stderr(Stdio::piped());
    command.spawn().map(RunningChild)
}

/// Returns the reason why a child failed.
fn error_of(status: ExitStatus, reason: &str) -> LoadError {
    const KILLED: i32 = 9;
    const CPU_TIME: i32 = 24;
    const FILE_SIZE: i32 = 25;
    // Rust's allocator and the system report this only in what the child prints.
    let is_out_of_memory = reason.contains("memory allocation of") || reason.contains("(os error 12)");
    match (status.signal(), status.code()) {
        (Some(CPU_TIME), _) => CompileLimit::CpuTime.into(),
        (Some(FILE_SIZE), _) => CompileLimit::Code.into(),
        // The system kills the child if the machine has no more memory.
        (Some(KILLED), _) => CompileLimit::Memory.into(),
        _ if is_out_of_memory => CompileLimit::Memory.into(),
        (_, Some(code)) if code == i32::from(REFUSED) => compile_error(reason.to_owned()),
        _ => {
            let line = reason.lines().map(str::trim).find(|line| !line.is_empty()).unwrap_or_default();
            LoadError::Compile(format!("the compiler ended with {status}: {line}"))
        }
    }
}

/// A child process. Dropping it kills it.
struct RunningChild(Child);

impl RunningChild {
    fn wait(&mut self, cancel: &CancelToken) -> Result<ExitStatus, LoadError> {
        let began = Instant::now();
        loop {
            if let Some(status) = self.0.try_wait().map_err(failed)? {
                return Ok(status);
            }
            if cancel.is_cancelled() {
                return Err(cancelled());
            }
            // The last pause adds at most two percent to the time of a deployment.
            thread::sleep((began.elapsed() / 50).clamp(Duration::from_millis(1), Duration::from_millis(20)));
        }
    }
}

impl Drop for RunningChild {
    fn drop(&mut self) {
        // Both fail if the child was waited for.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn failed(error: io::Error) -> LoadError {
    LoadError::Compiler(error.to_string())
}

fn cancelled() -> LoadError {
    LoadError::Compiler("nobody waits for the component any more".to_owned())
}

/// The number of children that run, and a signal that one has ended.
static RUNNING: (Mutex<usize>, Condvar) = (Mutex::new(0), Condvar::new());

/// One of the [`CHILDREN`] permits to run a child.
struct ChildPermit;

impl ChildPermit {
    fn take(cancel: &CancelToken) -> Result<Self, LoadError> {
        const CHECK: Duration = Duration::from_millis(50);
        let mut running = lock(&RUNNING.0);
        while *running >= CHILDREN {
            if cancel.is_cancelled() {
                return Err(cancelled());
            }
            running = RUNNING.1.wait_timeout(running, CHECK).unwrap_or_else(PoisonError::into_inner).0;
        }
        *running += 1;
        Ok(Self)
    }
}

impl Drop for ChildPermit {
    fn drop(&mut self) {
        *lock(&RUNNING.0) -= 1;
        RUNNING.1.notify_one();
    }
}

/// Compiles a component without limits. A panic of the compiler is returned as an error.
pub(crate) fn compile_in_process(engine: &Engine, bytes: &[u8]) -> Result<Component, LoadError> {
    match catch_unwind(AssertUnwindSafe(|| Component::from_binary(engine, bytes))) {
        Ok(compiled) => compiled.map_err(|error| compile_error(format!("{error:#}"))),
        Err(_) => Err(LoadError::Compile("the compiler panicked".to_owned())),
    }
}

/// Returns the error for a component that the compiler refuses.
fn compile_error(reason: String) -> LoadError {
    // The errors of wasmtime have no types for these refusals.
    match too_many_parts(&reason) {
        Some(error) => error,
        None if reason.contains("component model async") => LoadError::Async,
        None => LoadError::Compile(reason),
    }
}

/// Returns the error for a component with more parts than the engine's pool has for one, or `None` if wasmtime refuses it for another reason.
pub(crate) fn too_many_parts(reason: &str) -> Option<LoadError> {
    let parts = [
        ("core module instances", "core instances", MAX_CORE_INSTANCES),
        ("linear memories", "linear memories", MAX_MEMORIES),
        ("tables", "tables", MAX_TABLES),
    ];
    let is_exceeded = |name: &str| reason.contains(&format!("{name}, which exceeds the configured maximum"));
    let (_, parts, most) = parts.into_iter().find(|(name, ..)| is_exceeded(name))?;
    Some(LoadError::TooManyParts { parts, most })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_of_a_child_names_the_limit_that_it_reached() {
        let killed_by = ExitStatus::from_raw;
        let exited_with = |code: i32| ExitStatus::from_raw(code << 8);
        let out_of_memory = "memory allocation of 4096 bytes failed\n";
        assert_eq!(error_of(killed_by(24), ""), CompileLimit::CpuTime.into());
        assert_eq!(error_of(killed_by(9), ""), CompileLimit::Memory.into());
        assert_eq!(error_of(killed_by(6), out_of_memory), CompileLimit::Memory.into());
        assert_eq!(error_of(exited_with(3), "unknown type 7"), LoadError::Compile("unknown type 7".to_owned()));
        let crashed =
            error_of(killed_by(6), "\nthread 'main' has overflowed its stack\nfatal runtime error").to_string();
        assert!(crashed.ends_with("thread 'main' has overflowed its stack"), "{crashed}");
    }

    #[test]
    fn a_child_that_nobody_waits_for_is_killed() {
        let sleeping = Command::new("sleep").arg("1000").spawn().unwrap();
        let pid = sleeping.id();
        let mut child = RunningChild(sleeping);
        let waiting = crate::cancel::CancelOnDrop::default();
        let cancel = waiting.token();
        drop(waiting);
        assert_eq!(child.wait(&cancel), Err(cancelled()));
        drop(child);
        assert!(!std::path::Path::new(&format!("/proc/{pid}")).exists());
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_compiler_keeps_the_lowest_priority_of_its_broker() {
        let check = || {
            setpriority_process(None, 19).unwrap();
            lower_priority().unwrap();
            assert_eq!(getpriority_process(None).unwrap(), 19);
        };
        thread::spawn(check).join().unwrap();
    }
}
