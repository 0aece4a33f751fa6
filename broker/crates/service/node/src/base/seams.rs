//! The traits through which a node uses its environment. A simulation provides its own implementations.

use millrace_bucket::Store;
use millrace_cluster::StartProgress;
use millrace_config::builtin::Builtin;
use millrace_model::{Clock, Offload, Random, SystemClock, SystemRandom};
use millrace_peer::{Dial, TcpDial};
use millrace_plugin_host::allocator::trim_heap_if_due;
use millrace_plugin_host::{Compiler, GuestThreads, Interruption, OsThreads, RuntimeOptions};
use millrace_server::faults::Faults;
use millrace_storage::io::{Disk, OsDisk, handover};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};

/// The most threads for blocking work. They never end, see [`new_runtime`]. Several slow disks do not take them all.
const BLOCKING_THREADS: usize = 1024;

/// So many logs are open within a few tenths of a second.
const FEW_LOGS: usize = 2_000;

/// The environment of a node, except for its listeners.
#[derive(Clone, Debug)]
pub struct Seams {
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness.
    pub random: Arc<dyn Random>,
    /// The disk.
    pub disk: Arc<dyn Disk>,
    /// Runs work that may block.
    pub offload: Arc<dyn Offload>,
    /// Opens connections to other nodes.
    pub dial: Arc<dyn Dial>,
    /// Runs guests.
    pub guests: Arc<dyn GuestThreads>,
    /// The mechanism that interrupts guests at their time limit. With fuel, connectors have no threads of their own.
    pub interruption: Interruption,
    /// The process that compiles plugins.
    pub compiler: Compiler,
    /// The directory of compiled plugins, if it is shared and not in the data directory. It is always on a real disk, because the files are mapped.
    pub compiled_plugins: Option<PathBuf>,
    /// A start opens up to this many logs before it serves, although it could defer them.
    pub few_logs: usize,
    /// The bytes of memory that the process may use.
    pub memory: u64,
    /// The reason why the start of the node waits, for `/health`.
    pub progress: StartProgress,
    /// The faults of the sandbox, if the node is part of one. Its clock is then moved on purpose, so it is never doubted.
    pub sandbox: Option<Arc<Faults>>,
    /// The store of the bucket, in place of the one that the options name.
    pub store: Option<Arc<dyn Store>>,
    /// The store of the warehouse `s3://lake`, which then has all Iceberg tables, whatever catalogs their connectors name.
    pub warehouse: Option<Arc<dyn Store>>,
    /// The plugins that the binary contains.
    pub builtins: &'static [Builtin],
}

impl Seams {
    /// Returns the real environment. `guest_threads` is the number of threads for plugins; the default depends on the number of processors.
    /// Must be called within a runtime of [`new_runtime`], whose blocking threads run the work that may block.
    pub fn of_this_machine(guest_threads: Option<usize>, builtins: &'static [Builtin]) -> Self {
        Self {
            clock: Arc::new(SystemClock::default()),
            random: Arc::new(SystemRandom),
            disk: Arc::new(OsDisk),
            offload: Arc::new(BlockingThreads(Handle::current())),
            dial: Arc::new(TcpDial),
            guests: Arc::new(guest_threads.map_or_else(OsThreads::for_this_machine, OsThreads::new)),
            interruption: RuntimeOptions::default().interruption,
            compiler: Compiler::of_this_binary(),
            compiled_plugins: None,
            few_logs: FEW_LOGS,
            memory: millrace_diagnostics::usable_memory(),
            progress: StartProgress::default(),
            sandbox: None,
            store: None,
            warehouse: None,
            builtins,
        }
    }
}

/// Starts a tokio runtime whose blocking work always finds a thread.
///
/// Tokio starts threads for it on demand and ends them when they have been idle for ten seconds. If the system then refuses a new one,
/// because the user or the container has reached its limit of processes, `spawn_blocking` panics in the task that called it, and so does
/// the lookup of a host name. Here the first thread is started with the runtime, and none ends. Without a new thread, work waits for one of
/// the others.
///
/// # Errors
/// Fails if the system refuses the threads.
pub fn new_runtime() -> io::Result<Runtime> {
    build_runtime(false)
}

/// Like [`new_runtime`], for a node that is the whole process. A worker that blocks on a disk is continued by another
/// thread ([`handover`]). The end of the runtime does not wait for such threads, so no other node may follow in the process.
///
/// # Errors
/// Fails if the system refuses the threads.
pub fn new_process_runtime() -> io::Result<Runtime> {
    build_runtime(true)
}

fn build_runtime(hands_over: bool) -> io::Result<Runtime> {
    let runtime = Builder::new_multi_thread()
        .enable_all()
        .thread_name("millrace-io")
        .thread_keep_alive(Duration::MAX)
        .max_blocking_threads(BLOCKING_THREADS)
        .on_thread_start(move || handover::set_serving(hands_over))
        .on_thread_park(trim_heap_if_due)
        .build()?;
    runtime.block_on(runtime.spawn_blocking(|| {})).map_err(io::Error::other)?;
    Ok(runtime)
}

/// The threads for blocking work of a tokio runtime.
#[derive(Debug)]
struct BlockingThreads(Handle);

impl Offload for BlockingThreads {
    fn run(&self, job: Box<dyn FnOnce() + Send>) {
        drop(self.0.spawn_blocking(|| {
            handover::set_serving(false);
            job();
            trim_heap_if_due();
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::{Resource, Rlimit, getuid, setrlimit};
    use std::os::unix::process::CommandExt;
    use std::process::Command;

    /// Set for the process that runs this test at its limit of processes.
    const AT_LIMIT: &str = "MILLRACE_TEST_AT_PROCESS_LIMIT";
    /// A user without other processes. The limit does not apply to root.
    const USER: u32 = 54_321;

    #[test]
    fn blocking_work_runs_although_the_system_refuses_new_threads() {
        if std::env::var_os(AT_LIMIT).is_some() {
            return run_at_process_limit();
        }
        let name = "base::seams::tests::blocking_work_runs_although_the_system_refuses_new_threads";
        let mut command = Command::new("/proc/self/exe");
        command.args(["--exact", name, "--nocapture"]).env(AT_LIMIT, "1").current_dir("/");
        if getuid().is_root() {
            command.uid(USER);
        }
        let output = command.output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
        assert!(printed.contains("1 passed"), "{printed}");
    }

    fn run_at_process_limit() {
        let runtime = new_runtime().unwrap();
        // By now tokio ends idle threads by default.
        std::thread::sleep(Duration::from_secs(11));
        setrlimit(Resource::Nproc, Rlimit { current: Some(1), maximum: Some(1) }).unwrap();
        assert!(std::thread::Builder::new().spawn(|| {}).is_err(), "the limit must be in force");
        let offload: Arc<dyn Offload> = Arc::new(BlockingThreads(runtime.handle().clone()));
        for _ in 0..3 {
            assert_eq!(runtime.block_on(offload.call(|| 7)), Some(7));
        }
        assert!(runtime.block_on(tokio::net::lookup_host(("localhost", 80))).is_ok());
    }
}
