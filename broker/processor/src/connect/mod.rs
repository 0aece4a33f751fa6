//! Sources and sinks. The metadata says which connectors exist and where their tasks run; each node runs its share.
//!
//! ```text
//! other system ─poll─▶ source ─transforms─▶ topics + offsets in __connector_offsets     one transaction
//! topics ─fetch─▶ transforms ─put, flush─▶ sink ─▶ other system;  then positions in the group connect-NAME
//! ```
//!
//! Invariants:
//! - A task first fences the producer of its predecessor, and then has the controller confirm that it is still the current one. Only then does it
//!   read its offsets. So a task that was replaced commits nothing, wherever it still runs.
//! - A connector gets other tasks only after the producers of all earlier ones are fenced, because their work may be divided differently.
//! - No transaction is open while a guest runs, so a connector that hangs blocks no consumer.
//! - A task that stops in order stores what it has, before its successor begins.

mod admin;
mod check;
mod convert;
mod feed;
mod ledger;
pub(super) mod mirror;
mod offsets;
pub(super) mod redrive;
mod sink;
mod source;
mod topics;
mod transforms;
mod worker;

pub use admin::ConnectError;
pub use check::{Checked, Described};
pub use offsets::ConnectorOffset;

use super::Parts;
use millrace_metadata::{Connector, Delta, Image, RunId};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinSet;
use worker::Worker;

pub(super) const CONNECTOR_SUBJECT: &str = "connector/";

/// Returns the name under which the log lines of a connector are stored, and its transforms are counted. No topic can have this name.
pub fn connector_subject(name: &str) -> String {
    format!("{CONNECTOR_SUBJECT}{name}")
}

/// The connectors of the cluster, as this node runs and changes them. Clones refer to the same tasks.
#[derive(Clone, Debug)]
pub struct Connectors {
    parts: Arc<Parts>,
    /// True when the node shuts down. Each worker that is at work has a receiver.
    closing: Arc<watch::Sender<bool>>,
}

/// The workers of one connector on this node.
struct Workers {
    connector: watch::Sender<Arc<Connector>>,
    /// Each set has one task, which ends when the set is dropped.
    running: BTreeMap<RunId, JoinSet<()>>,
}

impl Connectors {
    pub(super) fn new(parts: Arc<Parts>) -> Self {
        Self { parts, closing: Arc::default() }
    }

    /// Starts and stops workers as the metadata changes. They end when this is dropped.
    pub async fn run(self) {
        let mut images = self.parts.cluster.watch();
        let (mut known, mut all) = (Arc::<Image>::default(), BTreeMap::new());
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            for change in Delta::between(&known, &image).connectors {
                let before = change.before().and_then(|before| all.remove(&before.name));
                match change.after().and_then(|after| Some((after.name.clone(), self.update(after, before)?))) {
                    Some((name, workers)) => drop(all.insert(name, workers)),
                    None => change.before().into_iter().for_each(|it| self.parts.metrics.forget_connector(&it.name)),
                }
            }
            known = image;
            if images.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns the workers for the runs of a connector on this node, including those that still have to report their end.
    fn update(&self, connector: &Arc<Connector>, before: Option<Workers>) -> Option<Workers> {
        let here = self.parts.cluster.broker_epoch();
        let current = connector.runs().filter(|(_, run)| run.broker == Some(here)).map(|(id, _)| id);
        let ending = connector.ending.iter().filter(|(_, broker)| *broker == here).map(|(id, _)| *id);
        let new = || Workers { connector: watch::Sender::new(Arc::clone(connector)), running: BTreeMap::new() };
        let Workers { connector: sender, running: mut earlier } = before.unwrap_or_else(new);
        sender.send_replace(Arc::clone(connector));
        let start = |id| {
            let mut set = JoinSet::new();
            set.spawn(Worker::new(self, id, sender.subscribe()).run());
            set
        };
        let running: BTreeMap<_, _> =
            current.chain(ending).map(|id| (id, earlier.remove(&id).unwrap_or_else(|| start(id)))).collect();
        (!running.is_empty()).then_some(Workers { connector: sender, running })
    }

    /// Lets the tasks of this node store what they have, and waits for that. This takes a few seconds at most.
    pub async fn shutdown(&self) {
        self.closing.send_replace(true);
        self.closing.closed().await;
    }
}
