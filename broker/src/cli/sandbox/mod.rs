//! `millrace sandbox`: real nodes for the tests of an application, which a test can disturb over HTTP.
//!
//! ```text
//! main thread      the end of the parent, signals, and the routes of the control port, one request at a time
//!   node 1..N      each on a thread and a runtime of its own, so that it can be killed
//!   shared         the clock, the faults, and a temporary directory
//! ```
//!
//! Invariants:
//! - All nodes are in this process, so nothing remains when it is killed, except for its directory. The next sandbox removes that.
//! - A port belongs to the sandbox from its choice until the end, also while its node is killed.
//! - Stdout has one line, which is written when all nodes serve and have the topics.

mod clock;
mod cluster;
mod directory;
mod disk;
mod faults;
mod leader;
mod node;
mod routes;
mod settings;

use super::run::Stop;
use super::runtime::{in_runtime, start_log};
use clap::Args;
use cluster::Cluster;
use directory::Directory;
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::Output;
use millrace_http::serve_control;
use rustix::process::{Pid, getppid};
use serde_json::{Value, json};
use settings::Settings;
use std::path::PathBuf;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

/// The default log filter. A test kills nodes on purpose, so the warnings about that would only hide its own output.
const LOG: &str = "error,openraft=off";
/// The configs that `--config` cannot set.
const OWN_KEYS: [&str; 7] =
    ["listeners", "advertised.listeners", "log.dir", "log.dirs", "node.id", "broker.id", "process.roles"];
/// How often the sandbox checks that its parent runs.
const PARENT_CHECK: Duration = Duration::from_millis(50);

/// `millrace sandbox`
#[derive(Clone, Debug, Args)]
pub struct SandboxArguments {
    /// The number of nodes, from 1 to 9
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=9))]
    nodes: u8,
    /// A directory of topic files, schemas, connector files and access files, which are applied before the sandbox is ready
    #[arg(long, value_name = "DIR")]
    topics: Option<PathBuf>,
    /// Require TLS and a password, and enforce ACLs; the line on stdout has the credentials of the user admin
    #[arg(long)]
    secure: bool,
    /// Give the nodes a temporary bucket, for tiered topics and restore points
    #[arg(long)]
    bucket: bool,
    /// Set one of Kafka's broker configs on all nodes; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_and_value)]
    config: Vec<(String, String)>,
}

fn key_and_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write it as KEY=VALUE, such as num.partitions=3")?;
    if OWN_KEYS.contains(&key) {
        return Err(format!("a sandbox chooses {key} itself; for a broker with your own, use `millrace serve`"));
    }
    Ok((key.to_owned(), value.to_owned()))
}

/// Runs a sandbox until its parent ends or a signal arrives.
pub(super) fn run(arguments: &SandboxArguments, output: &mut Output) -> Result<(), CliError> {
    let parent = getppid();
    start_log(LOG);
    in_runtime(async {
        let mut stop = Stop::new()?;
        let directory = Directory::create()?;
        let settings = Settings::new(arguments, directory.path())?;
        let mut cluster = Cluster::new(&settings.nodes);
        let served = async {
            tokio::select! {
                biased;
                () = end_of(parent) => Ok(()),
                served = serve(&mut cluster, &settings, output) => served,
            }
        };
        let served = stop.or(served).await;
        cluster.kill_all().await;
        served.unwrap_or(Ok(())).and(directory.remove())
    })
}

/// Starts the nodes, writes the line, and answers the control port. Returns if nobody reads the line.
async fn serve(cluster: &mut Cluster, settings: &Settings, output: &mut Output) -> Result<(), CliError> {
    let failed = |error| CliError::new(format!("the control port cannot be opened on 127.0.0.1: {error}"));
    let listener = TcpListener::bind("127.0.0.1:0").await.map_err(failed)?;
    let control = format!("http://{}", listener.local_addr().map_err(failed)?);
    cluster.start_all(settings.files.clone()).await?;
    let (sender, mut requests) = mpsc::channel(1);
    tokio::spawn(serve_control(listener, sender));
    // This fails if the parent has ended before the sandbox could learn its id.
    if !output.write(format!("{}\n", ready(settings, &control)).as_bytes()) {
        return Ok(());
    }
    Directory::remove_abandoned();
    while let Some(request) = requests.recv().await {
        let answer = routes::answer(cluster, &request).await;
        // The client may have gone.
        drop(request.response.send(answer));
    }
    Err(CliError::new("the control port has failed"))
}

fn ready(settings: &Settings, control: &str) -> Value {
    let nodes = (1..).zip(&settings.addresses).map(|(id, it)| json!({"id": id, "kafka": it.kafka, "http": it.http}));
    json!({
        "bootstrap": settings.bootstrap(),
        "http": settings.http(),
        "schema_registry": settings.http(),
        "control": control,
        "nodes": Vec::from_iter(nodes),
        "client_config": settings.client_config,
        "command_config": settings.command_config,
        "bucket_config": settings.bucket.as_ref().map(|bucket| bucket.file.display().to_string()),
    })
}

/// Completes when the parent process has ended, because this one then gets another parent. Linux could send a signal instead, but it also does that
/// when only the thread that has started this process ends.
async fn end_of(parent: Option<Pid>) {
    while getppid() == parent {
        tokio::time::sleep(PARENT_CHECK).await;
    }
}
