//! Makes sure that all nodes mean the same directory by the path of a warehouse. Otherwise a task that moves would not
//! find its table, and could begin a second one.
//!
//! - A config is refused if a running broker does not see a file that this node has just created there.
//! - Before a connector gets tasks, that is checked again, and the warehouse gets a mark that stays. Its name is a setting
//!   of the tasks, so it is in the metadata before any table exists.
//! - A node that does not see this mark runs no task and serves no table of the connector, and lists a problem.

use crate::connectors::{Connectors, resolve};
use crate::lake::{Lake, without_secrets};
use crate::worker::Worker;
use futures::future::BoxFuture;
use itertools::Itertools as _;
use millrace_connector_config::Resolved;
use millrace_iceberg_catalog::{FreshMark, has_mark, lasting_mark};
use millrace_metadata::{Connector, Settings};
use millrace_model::{Message, ProblemSubject, message};
use millrace_plugin_host::connector::Failure;
use millrace_problems::{Code, Slot};
use millrace_secrets::without;
use millrace_topic_io::TopicIo;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The setting of a task with the name of the mark.
const MARK: &str = "warehouse.mark";
/// The time between two looks of a node for the marks.
const INTERVAL: Duration = Duration::from_secs(5);
const WAYS_OUT: &str =
    "mount the same volume there on all brokers, or use a bucket, or choose one broker with the setting node";

fn mark_of(connector: &Connector) -> Option<&String> {
    connector.tasks.first()?.settings.get(MARK)
}

fn unwritable(io: &TopicIo, directory: &Path, error: &io::Error) -> String {
    let advice = match error.kind() {
        io::ErrorKind::ReadOnlyFilesystem => {
            "; under the systemd unit, choose a directory in /var/lib/millrace-lake, or add this one to ReadWritePaths"
        }
        _ => "",
    };
    format!("node {} cannot write to {}: {error}{advice}", io.cluster.node_id(), directory.display())
}

/// Fails unless this node can write to the directory of a warehouse, and all brokers that may run its connector see that.
pub(super) async fn check(io: &TopicIo, lake: &Lake, config: &Resolved) -> Result<(), Failure> {
    let Some(directory) = lake.directory_of(config) else { return Ok(()) };
    let failure = |reason: String| Failure::retriable(without(&config.secrets, &reason));
    let warehouse = directory.clone();
    let random = Arc::clone(&io.random);
    let mark = io.compute(move || FreshMark::create(&warehouse, &*random)).await?;
    let mark = mark.map_err(|error| failure(unwritable(io, &directory, &error)))?;
    let is_pinned = config.settings.get("node").is_some_and(|node| !node.trim().is_empty());
    let others = if is_pinned { Vec::new() } else { io.cluster.brokers_without_mark(mark.path()).await };
    io.compute(move || drop(mark)).await?;
    if others.is_empty() {
        return Ok(());
    }
    Err(failure(format!(
        "the brokers do not share {}: a file that node {} has created is missing on node {}; {WAYS_OUT}",
        directory.display(),
        io.cluster.node_id(),
        others.iter().join(" and node "),
    )))
}

/// Returns the settings that each task of a connector gets.
pub(super) async fn task_settings(worker: &Worker, config: &Resolved) -> Result<Settings, Failure> {
    let Worker { io, lake, .. } = worker;
    let Some(directory) = lake.directory_of(config) else { return Ok(Settings::new()) };
    // The tasks outlast a move of the connector, whose new node may be one that does not share the directory.
    let known = mark_of(&worker.latest.borrow()).cloned();
    if let Some(mark) = known {
        return Ok([(MARK.to_owned(), mark)].into());
    }
    // This checks the grants.
    lake.open(config).await?;
    check(io, lake, config).await?;
    let warehouse = directory.clone();
    let random = Arc::clone(&io.random);
    let mark = io.compute(move || lasting_mark(&warehouse, &*random)).await?;
    let mark =
        mark.map_err(|error| Failure::retriable(without(&config.secrets, &unwritable(io, &directory, &error))))?;
    Ok([(MARK.to_owned(), mark)].into())
}

/// Returns the cause if this node does not see the warehouse in which the tasks of a connector have begun.
async fn unseen(io: &TopicIo, lake: &Lake, connector: &Connector, config: &Resolved) -> Option<Message> {
    let mark = lake.directory_of(config)?.join(mark_of(connector)?);
    let node = io.cluster.node_id();
    let cause =
        message!("node {node} does not see the warehouse of the connector, because {} is missing", mark.display());
    let is_seen = io.compute(move || has_mark(&mark)).await.unwrap_or(true);
    (!is_seen).then(|| without_secrets(&config.secrets, &cause))
}

fn next_step() -> Message {
    message!(
        "{ways_out}. If you have emptied or replaced the directory, stop the connector and resume it",
        ways_out = Message::from(WAYS_OUT)
    )
}

/// Fails if this node does not see the warehouse in which the tasks of a connector have begun.
pub(super) async fn require(
    io: &TopicIo,
    lake: &Lake,
    connector: &Connector,
    config: &Resolved,
) -> Result<(), Failure> {
    let cause = unseen(io, lake, connector, config).await;
    cause.map_or(Ok(()), |cause| Err(Failure::retriable(format!("{cause}; {}", next_step()))))
}

impl Connectors {
    /// Lists the connectors that could move to this node, although it does not see their warehouses. Runs until it is dropped.
    pub fn watch_warehouses(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let cluster = &self.io.cluster;
            let mut images = cluster.watch();
            let mut listed = BTreeMap::<String, Slot>::new();
            loop {
                let image = Arc::clone(&images.borrow_and_update());
                let may_run = |it: &&Arc<Connector>| {
                    image.broker(cluster.node_id()).is_some() && it.spec.node.is_none() && mark_of(it).is_some()
                };
                let connectors: Vec<_> = image.connectors().filter(may_run).collect();
                let mut before = std::mem::take(&mut listed);
                for connector in &connectors {
                    let Ok(config) = resolve(&self.io, &self.plugins, &connector.spec.settings).await else { continue };
                    let Some(cause) = unseen(&self.io, &self.lake, connector, &config).await else { continue };
                    let new = || {
                        cluster.problems().slot(Code::WarehouseNotShared, ProblemSubject::connector(&connector.name))
                    };
                    let slot = before.remove(&connector.name).unwrap_or_else(new);
                    slot.report(cause, next_step());
                    listed.insert(connector.name.clone(), slot);
                }
                drop(before);
                if connectors.is_empty() && images.changed().await.is_err() {
                    return;
                }
                tokio::time::sleep(INTERVAL).await;
            }
        })
    }
}
