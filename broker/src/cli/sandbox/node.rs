//! A node on a thread and a runtime of its own.
//!
//! Its kill drops the runtime without a shutdown of the node. All tasks then end where they are and all sockets close, as in a process that gets
//! SIGKILL. The node hands over no partition, and its next start recovers the logs.

use super::clock::MovableClock;
use super::directory::compiled_plugins;
use super::disk::UnsyncedDisk;
use crate::cli::run::{CONSOLE, start_error};
use futures::channel::{mpsc, oneshot};
use futures::future::LocalBoxFuture;
use futures::{FutureExt, StreamExt};
use millrace_cli_base::error::CliError;
use millrace_cli_base::runtime::no_threads;
use millrace_files::NodeOptions;
use millrace_node::faults::Faults;
use millrace_node::{Running, Seams, new_runtime};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The time for which a kill waits for work that blocks, such as a write.
const BLOCKING_WORK: Duration = Duration::from_secs(5);
/// The size of the stack of the thread, which is that of the main thread of `serve`.
const STACK: usize = 8 << 20;

/// Work that runs on the thread of the node.
type Job = Box<dyn FnOnce(Rc<Running>) -> LocalBoxFuture<'static, ()> + Send>;

/// What all nodes of a sandbox have in common.
#[derive(Clone, Debug, Default)]
pub(super) struct Shared {
    pub clock: Arc<MovableClock>,
    pub faults: Arc<Faults>,
}

/// A node that starts or runs.
pub(super) struct NodeThread {
    jobs: mpsc::UnboundedSender<Job>,
    /// Its drop kills the node.
    life: oneshot::Sender<()>,
    ended: oneshot::Receiver<Result<(), CliError>>,
}

impl NodeThread {
    /// Begins to start a node. It accepts no clients until a job opens it.
    pub(super) fn spawn(options: NodeOptions, shared: Shared) -> Result<Self, CliError> {
        let ((jobs, queue), (life, killed), (end, ended)) = (mpsc::unbounded(), oneshot::channel(), oneshot::channel());
        let builder = std::thread::Builder::new().name(format!("node-{}", options.node_id)).stack_size(STACK);
        let run = move || {
            let runtime = new_runtime().map_err(no_threads)?;
            let mut running = None;
            let outcome = runtime.block_on(async {
                tokio::select! {
                    biased;
                    _ = killed => Ok(()),
                    failed = serve(&options, shared, queue, &mut running).boxed_local() => failed,
                }
            });
            let handle = runtime.handle().clone();
            runtime.shutdown_timeout(BLOCKING_WORK);
            // Parts of a node spawn tasks when they are dropped. These do not run any more.
            let _context = handle.enter();
            drop(running);
            outcome
        };
        builder.spawn(move || drop(end.send(run()))).map_err(no_threads)?;
        Ok(Self { jobs, life, ended })
    }

    /// Runs work on the node as soon as it has started. The result is `None` if the node ends before.
    pub(super) fn call<T, W, F>(&self, work: W) -> impl Future<Output = Option<T>> + use<T, W, F>
    where
        T: Send + 'static,
        W: FnOnce(Rc<Running>) -> F + Send + 'static,
        F: Future<Output = T> + 'static,
    {
        let (sender, result) = oneshot::channel();
        let job: Job = Box::new(move |running| work(running).map(|result| drop(sender.send(result))).boxed_local());
        // If this fails, the job is dropped, and the result is `None`.
        drop(self.jobs.unbounded_send(job));
        result.map(Result::ok)
    }

    /// Returns true if the node has ended by itself.
    pub(super) fn has_failed(&self) -> bool {
        self.jobs.is_closed()
    }

    /// Kills the node. The future completes when its sockets are closed, and fails with the reason if the node had ended by itself.
    pub(super) fn kill(self) -> impl Future<Output = Result<(), CliError>> {
        drop(self.life);
        self.ended.map(|ended| ended.unwrap_or_else(|_| Err(CliError::new("the thread of the node has panicked"))))
    }
}

/// Starts the node and runs jobs, until the node fails. The caller keeps the node in `slot`, to drop it after its tasks.
async fn serve(
    options: &NodeOptions,
    Shared { clock, faults }: Shared,
    jobs: mpsc::UnboundedReceiver<Job>,
    slot: &mut Option<Rc<Running>>,
) -> Result<(), CliError> {
    let (disk, machine) =
        (Arc::new(UnsyncedDisk), Seams::of_this_machine(options.plugins.threads, millrace_builtins::builtins()));
    let seams = Seams { clock, disk, sandbox: Some(faults), compiled_plugins: compiled_plugins(), ..machine };
    let running = &*slot.insert(Rc::new(Running::start_with(options, CONSOLE, seams).await.map_err(start_error)?));
    tokio::select! {
        biased;
        error = running.node().cluster().failure() => {
            tracing::error!(node = %options.node_id, %error, "a node of the sandbox has failed");
            Err(CliError::new(error))
        }
        () = jobs.for_each_concurrent(None, |job| job(Rc::clone(running))) => Ok(()),
    }
}
