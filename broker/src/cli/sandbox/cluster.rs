//! The nodes of a sandbox: starts and kills them.

use super::node::{NodeThread, Shared};
use futures::future::try_join_all;
use millrace_api::bundle::Bundle;
use millrace_api::{ErrorAnswer, ErrorKind};
use millrace_cli_base::error::CliError;
use millrace_files::NodeOptions;
use millrace_model::{IntoOrdered as _, NodeId, join_all};
use millrace_node::Running;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// The time for the nodes to form their cluster.
const START: Duration = Duration::from_secs(120);

/// The nodes, and what they share.
pub(super) struct Cluster {
    pub shared: Shared,
    options: BTreeMap<NodeId, NodeOptions>,
    /// The nodes that are not killed.
    threads: BTreeMap<NodeId, NodeThread>,
    /// Those that are known to have started. A node that is started without a majority waits for it.
    started: BTreeSet<NodeId>,
}

impl Cluster {
    pub(super) fn new(nodes: &[NodeOptions]) -> Self {
        let options = nodes.iter().map(|node| (node.node_id, node.clone())).into_map();
        Self { shared: Shared::default(), options, threads: BTreeMap::new(), started: BTreeSet::new() }
    }

    /// Starts the nodes, applies the files, and then lets clients in.
    pub(super) async fn start_all(&mut self, files: Option<Bundle>) -> Result<(), CliError> {
        for (id, options) in &self.options {
            self.threads.insert(*id, NodeThread::spawn(options.clone(), self.shared.clone())?);
        }
        let (count, has_bucket) = (self.threads.len(), self.options.values().any(|node| node.bucket.is_some()));
        let formed = self.threads.iter().map(|(id, thread)| {
            let formed = thread.call(move |running| all_brokers(running, count, has_bucket));
            async move { formed.await.ok_or(*id) }
        });
        let formed = tokio::time::timeout(START, try_join_all(formed)).await;
        let late = || CliError::new(format!("the nodes have not formed a cluster within {START:?}"));
        if let Err(id) = formed.map_err(|_| late().next("RUST_LOG=info shows what they wait for"))? {
            return Err(self.failure_of(id).await);
        }
        self.started = self.threads.keys().copied().collect();
        let applied = self.on_any(|running| async move {
            let node = running.node();
            if let Some(files) = files {
                node.control().files.at_start(&node.caller(), &Ok(files)).await.map_err(ErrorAnswer::from)?;
            }
            Ok::<_, CliError>(node.cluster().image().index())
        });
        let index = applied.await??;
        self.spread(index).await;
        self.on_all(|running| async move { running.open() }).await;
        Ok(())
    }

    /// Returns the id of a node.
    pub(super) fn find(&self, id: &str) -> Result<NodeId, ErrorAnswer> {
        let found = id.parse().ok().map(NodeId::new).filter(|id| self.options.contains_key(id));
        let error = || format!("there is no node {id:?}; the ids are 1 to {}", self.options.len());
        found.ok_or_else(|| ErrorAnswer::new(ErrorKind::NotFound, error()))
    }

    /// Returns true if the node is not killed.
    pub(super) fn runs(&self, id: NodeId) -> bool {
        self.threads.get(&id).is_some_and(|thread| !thread.has_failed())
    }

    /// Returns true if enough nodes run to elect a controller.
    pub(super) fn has_majority(&self) -> bool {
        2 * self.threads.keys().filter(|id| self.runs(**id)).count() > self.options.len()
    }

    /// Kills a node, unless it is killed.
    pub(super) async fn kill(&mut self, id: NodeId) {
        self.started.remove(&id);
        if let Some(thread) = self.threads.remove(&id) {
            // A failure was logged when it happened.
            drop(thread.kill().await);
        }
    }

    pub(super) async fn kill_all(&mut self) {
        join_all(std::mem::take(&mut self.threads).into_values().map(NodeThread::kill)).await;
    }

    /// Starts a node, unless it runs. With a majority, waits until all nodes that run serve clients. Returns true in that case.
    pub(super) async fn start(&mut self, id: NodeId) -> Result<bool, CliError> {
        if let Some(options) = self.options.get(&id).filter(|_| !self.runs(id)).cloned() {
            self.kill(id).await;
            let thread = NodeThread::spawn(options, self.shared.clone())?;
            drop(thread.call(|running| async move { running.open() }));
            self.threads.insert(id, thread);
        }
        if !self.has_majority() {
            return Ok(false);
        }
        for id in Vec::from_iter(self.threads.keys().copied()) {
            let Some(thread) = self.threads.get(&id) else { continue };
            if thread.call(|_| async {}).await.is_none() {
                return Err(self.failure_of(id).await);
            }
            self.started.insert(id);
        }
        Ok(true)
    }

    /// Runs work on one of the nodes that serve.
    pub(super) async fn on_any<T: Send + 'static, F: Future<Output = T> + 'static>(
        &self,
        work: impl FnOnce(Rc<Running>) -> F + Send + 'static,
    ) -> Result<T, ErrorAnswer> {
        let none = || ErrorAnswer::new(ErrorKind::Unavailable, "no node serves; start one with POST /nodes/ID/start");
        self.serving().next().ok_or_else(none)?.call(work).await.ok_or_else(none)
    }

    /// Runs work on all nodes that serve.
    pub(super) async fn on_all<F: Future<Output = ()> + 'static>(
        &self,
        work: impl FnOnce(Rc<Running>) -> F + Clone + Send + 'static,
    ) {
        join_all(self.serving().map(|thread| thread.call(work.clone()))).await;
    }

    /// Waits until all nodes that serve act on the metadata with this index.
    pub(super) async fn spread(&self, index: u64) {
        self.on_all(move |running| async move { running.node().partitions().in_line_with(index).await }).await;
    }

    fn serving(&self) -> impl Iterator<Item = &NodeThread> {
        let serves = |id: &NodeId| self.runs(*id) && self.started.contains(id);
        self.threads.iter().filter(move |(id, _)| serves(id)).map(|(_, thread)| thread)
    }

    /// Returns the reason why a node has ended.
    async fn failure_of(&mut self, id: NodeId) -> CliError {
        let reason = match self.threads.remove(&id) {
            Some(thread) => thread.kill().await.err(),
            None => None,
        };
        let reason = reason.unwrap_or_else(|| CliError::new("it has ended"));
        CliError { error: format!("node {id} does not start: {}", reason.error), ..reason }
    }
}

/// Waits until a node knows that all brokers can take replicas, and that topics can be tiered if it has a bucket.
async fn all_brokers(running: Rc<Running>, count: usize, has_bucket: bool) {
    let mut images = running.node().cluster().watch();
    let is_formed = images.wait_for(|image| {
        image.brokers().filter(|broker| !broker.fenced).count() >= count && image.bucket().is_some() == has_bucket
    });
    // This fails only if the node ends.
    drop(is_formed.await);
}
