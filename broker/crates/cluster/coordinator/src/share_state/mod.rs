//! The share coordinator: stores which records of a partition a share group has done with (KIP-932).
//!
//! The leader of a partition decides about the deliveries, and writes each change here. The hash of group, topic id and partition
//! determines a partition of `__share_group_state`, whose leader runs the [`machine`]. [`ShareStates`] reaches it on any node.

pub mod machine;
mod remote;
mod state;
#[cfg(test)]
mod tests;
mod types;

pub use types::{FROM_BEGINNING, Operation, ShareState, StateError, StateKey, delivery};

use crate::group::machine::Images;
use crate::runtime::shards::{NodeContext, Setup, Shards, StateTopic};
use futures::future::BoxFuture;
use machine::{Request, StateMachine};
use millrace_config::kafka_keys::ShareOptions;
use millrace_metadata::SHARE_GROUP_STATE;
use millrace_model::{NodeId, Offset};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

/// How long the requests of an administrator or a heartbeat are repeated while a coordinator loads or moves.
const PATIENCE: Duration = Duration::from_secs(3);

/// A handle to the share coordinators of the cluster. Clones refer to the same one of this node.
#[derive(Clone, derive_more::Debug)]
#[debug("ShareStates")]
pub struct ShareStates {
    shards: Arc<Shards<StateMachine>>,
    timeout: Duration,
}

impl ShareStates {
    /// Starts the coordinator of this node. Must be called within tokio.
    pub(crate) fn start(options: ShareOptions, node: NodeContext) -> Self {
        let topic = StateTopic {
            name: SHARE_GROUP_STATE,
            partitions: options.topic_partitions,
            replication_factor: options.topic_replication_factor,
            min_insync: Some(options.topic_min_insync),
            compression: "producer",
            codec: None,
            segment_bytes: options.topic_segment_bytes,
            is_compacted: false,
        };
        let (work, prunings) = mpsc::unbounded_channel();
        let images: Arc<dyn Images> = Arc::new(node.cluster.clone());
        let setup = Setup { options: images, append_timeout: options.write_timeout, work: Some(work) };
        let states = Self { shards: Shards::start(node, topic, setup), timeout: options.write_timeout };
        states.shards.run(states.clone().prune(prunings));
        states
    }

    pub(crate) async fn shutdown(&self) {
        self.shards.shutdown().await;
    }

    /// Deletes the records of the topic that snapshots have replaced.
    async fn prune(self, mut prunings: mpsc::UnboundedReceiver<(StateKey, Offset)>) {
        while let Some((key, before)) = prunings.recv().await {
            let partitions = &self.shards.node_context().partitions;
            let Ok((_, at)) = self.shards.of(&key.to_string(), false).await else { continue };
            let wanted = partitions.get(at).map(|partition| (partition, before.get()));
            if let Some(Err(error)) = partitions.delete_records(wanted.into_iter().collect()).await.pop() {
                tracing::debug!(partition = %at.partition, %error, "old states of share groups were not deleted");
            }
        }
    }

    /// Returns the broker that stores the state with this key, as FindCoordinator has it. Creates the topic if it does not exist.
    ///
    /// # Errors
    /// Fails with [`StateError::NotAvailable`] if the topic cannot be created or its partition has no leader.
    pub fn coordinator_of<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<NodeId, StateError>> {
        Box::pin(async move { Ok(self.shards.leader_of(key).await?) })
    }

    /// Runs an operation on this node. Returns the state as far as the operation asks for it.
    ///
    /// # Errors
    /// Fails with [`StateError::NotCoordinator`] if another node stores the state.
    pub fn run_here<'a>(
        &'a self,
        key: &'a StateKey,
        operation: Operation,
    ) -> BoxFuture<'a, Result<ShareState, StateError>> {
        Box::pin(async move { self.shards.ask(&key.to_string(), Request::Run(key.clone(), operation), false).await })
    }

    /// Runs an operation on the node that stores the state.
    ///
    /// # Errors
    /// Fails with the coordinator's error. After a [retriable](StateError::is_retriable) one, the operation may still take effect.
    pub fn run<'a>(&'a self, key: &'a StateKey, operation: Operation) -> BoxFuture<'a, Result<ShareState, StateError>> {
        Box::pin(async move {
            let (node, text) = (self.shards.node_context(), key.to_string());
            match self.coordinator_of(&text).await? {
                here if here == node.node => self.shards.ask(&text, Request::Run(key.clone(), operation), false).await,
                other => remote::run(&node.cluster, other, key, operation, self.timeout).await,
            }
        })
    }

    /// Like [`Self::run`], but repeats the operation for a few seconds after retriable errors.
    ///
    /// # Errors
    /// Fails with the error of the last attempt.
    pub async fn run_with_retries(&self, key: &StateKey, operation: Operation) -> Result<ShareState, StateError> {
        let (until, mut pause) = (Instant::now() + PATIENCE, Duration::from_millis(5));
        loop {
            match self.run(key, operation.clone()).await {
                Err(error) if error.is_retriable() && Instant::now() < until => sleep(pause).await,
                outcome => return outcome,
            }
            pause = (2 * pause).min(Duration::from_millis(200));
        }
    }

    /// Returns the stored state without its batches. Unlike [`Self::run`], does not create the topic.
    ///
    /// # Errors
    /// Fails like [`Self::run_with_retries`].
    pub fn summary<'a>(&'a self, key: &'a StateKey) -> BoxFuture<'a, Result<ShareState, StateError>> {
        Box::pin(async move {
            match self.shards.node_context().cluster.image().topic(SHARE_GROUP_STATE) {
                Some(_) => self.run_with_retries(key, Operation::Summary).await,
                None => Ok(ShareState::default()),
            }
        })
    }

    /// Creates a state with this start offset, or replaces it. With a negative one, an existing state stays as it is.
    ///
    /// The first state epoch is random. So a leader that still has the state of a deleted group cannot write to that of a new one.
    pub(crate) async fn initialize(&self, key: &StateKey, start: i64) -> Result<(), StateError> {
        let present = if start >= 0 { self.summary(key).await?.state_epoch } else { 0 };
        let random = || i32::try_from(self.shards.node_context().random.u64() % (1 << 30)).unwrap_or(0);
        let state_epoch = if present > 0 { present } else { random() }.saturating_add(1);
        match self.run_with_retries(key, Operation::Initialize { state_epoch, start }).await {
            Err(StateError::FencedStateEpoch) if start < 0 => Ok(()),
            outcome => outcome.map(drop),
        }
    }
}
