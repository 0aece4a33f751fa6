//! Queues: the leader of a partition hands its records to the members of a share group, and keeps track of each (KIP-932).
//!
//! ```text
//! log ─scan─▶ Deliveries ─acquire─▶ read ─▶ member ─acknowledge─▶ Deliveries ─store─▶ share coordinator
//!                 ▲  │                                                 │
//!       Timetable ┴──┘ records with a time                             └─dead letters─▶ dead-letter topic
//! ```
//! A queue is one partition as one group reads it. It lives in memory while this node leads the partition and somebody uses it, or a topic
//! file or a first worker has declared it.
//!
//! Invariants:
//! - The state in memory runs ahead of the stored one and is never rolled back. A change is written again until it is stored, or
//!   until the queue ends.
//! - An acknowledgement is confirmed when it is stored.
//! - Records are sent only after the share coordinator has confirmed, since their request arrived, that this node has the present
//!   state. So a former leader cannot deliver what its successor has had acknowledged.
//! - A record that is given up is done with only after its dead letter is committed.
//! - A delivery counts only if the member releases the record, lets its lock expire, or goes away.
//! - With an order for each key, a record is sent only after the end of the one before it is stored
//!   (`share/deliveries/order.rs`).
//! - The memory of a queue is bounded, however many records wait.
//!
//! This crate knows no request of a client.
//!
//! # The life of a queue
//!
//! 1. The group coordinator gives every member all partitions of its topics, and has the share coordinator create their
//!    states (`coordinator/group/share/`, `coordinator/share_state/`).
//! 2. The queue starts on the leader of the partition. It reads its state, which fences earlier leaders
//!    (`share/task.rs`), and scans the log ahead for delivery times (`share/scan.rs`).
//! 3. Fetches wait in line, and the first takes its share of the available records (`share/fetch.rs`,
//!    `share/deliveries/`).
//! 4. Acknowledgements change the state in memory at once. One write then stores all that have arrived.
//!
//! Workers of the HTTP port use the same queues without a session (`share/jobs.rs`).

mod cancel;
pub mod dead_letters;
mod declared;
mod deliveries;
mod error;
mod expiry;
mod fetch;
mod holds;
mod inspect;
mod jobs;
mod keys;
mod losses;
mod min_bytes;
mod queue;
mod read;
mod reader;
mod resting;
mod scan;
mod session;
mod task;
mod timetable;
mod unsent;

pub use cancel::CancelError;
pub use deliveries::{Acknowledgement, Acquired, JobVerdict};
pub use error::{LeaderError, QueueError, StaleHold};
pub use fetch::{Delivered, FetchLimits};
pub use inspect::REOPENED_AT_ONCE;
pub use jobs::Judged;
pub use millrace_coordinator::share_state::StateKey;
pub use session::{Session, SessionGuard};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use millrace_access::{Authorizer, Caller};
use millrace_client::{Client, LocalBroker};
use millrace_cluster::Late;
use millrace_config::kafka_keys::{BrokerKeys, ShareOptions};
use millrace_coordinator::NodeContext;
use millrace_coordinator::share_state::ShareStates;
#[cfg(test)]
use millrace_extent as extent;
use millrace_metadata::Image;
use millrace_model::{TopicId, lock};
use millrace_partition::PartitionHandle;
use millrace_shares::Tenant;
use millrace_view::Views;
use queue::Queue;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use tokio::task::JoinSet;

/// The parts of the node that queues use.
#[derive(Debug)]
pub struct QueueContext {
    /// The node.
    pub node: NodeContext,
    /// The share coordinators.
    pub states: ShareStates,
    /// Runs the plugins of views.
    pub views: Arc<Views>,
    /// Decides about the owners of dead letters.
    pub authorizer: Arc<Authorizer>,
    /// Counts dead letters towards the quotas of these owners.
    pub quotas: Arc<millrace_access::quotas::Quotas>,
    /// The broker's static configs, which have the defaults for groups.
    pub keys: BrokerKeys,
    /// The settings for all share groups.
    pub options: ShareOptions,
    /// Takes the dead letters. It owns the queues.
    pub broker: Late<Weak<dyn LocalBroker>>,
}

impl QueueContext {
    /// Runs work that reads records. Compressed ones are read on a thread for heavy work, and others at once.
    async fn read_records<T: Send + 'static>(
        &self,
        is_compressed: bool,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, QueueError> {
        if !is_compressed {
            return Ok(work());
        }
        self.node.partitions.heavy().call(work).await.ok_or(QueueError::NotLeader)
    }
}

/// The queues and the share sessions of a node. Clones refer to the same ones.
#[derive(Clone, derive_more::Debug)]
#[debug("Queues")]
pub struct Queues(Arc<QueueTable>);

#[derive(Debug)]
struct QueueTable {
    context: QueueContext,
    queues: Mutex<BTreeMap<StateKey, Arc<Queue>>>,
    /// The counts of the queues that have ended because nobody used them.
    resting: Mutex<BTreeMap<StateKey, resting::RestingQueue>>,
    sessions: Mutex<BTreeMap<session::SessionKey, Arc<Session>>>,
    /// The groups and topics of the queues that were declared together with their topics, until all declared queues run.
    new_queues: Mutex<BTreeSet<(String, TopicId)>>,
    /// One task for each queue, or `None` after the node has stopped.
    tasks: Mutex<Option<JoinSet<()>>>,
}

impl Queues {
    /// Creates a node's queues. Each starts with its first request.
    pub fn new(context: QueueContext) -> Self {
        let (queues, sessions, tasks) = (Mutex::default(), Mutex::default(), Mutex::new(Some(JoinSet::new())));
        let (new_queues, resting) = (Mutex::default(), Mutex::default());
        Self(Arc::new(QueueTable { context, queues, resting, sessions, new_queues, tasks }))
    }

    /// Returns the share coordinators.
    pub fn states(&self) -> &ShareStates {
        &self.0.context.states
    }

    /// Starts the queues of topic files. They send requests, so the broker should have started.
    pub fn start_declared(&self) {
        if let Some(tasks) = lock(&self.0.tasks).as_mut() {
            tasks.spawn(declared::keep_running(self.clone()).boxed());
        }
    }

    /// Ends the locks, backoffs and delays that are over after a step of the clock. Otherwise that takes up to a second.
    pub fn notice_time(&self) {
        let queues = Vec::from_iter(lock(&self.0.queues).values().cloned());
        queues.iter().for_each(|queue| queue.update_state(|_, _| ()));
    }

    /// Ends all queues.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let tasks = lock(&self.0.tasks).take();
            if let Some(mut tasks) = tasks {
                tasks.shutdown().await;
            }
        })
    }

    /// Applies the acknowledgements of a member at once, or none of them. The future returns when they are stored.
    ///
    /// # Errors
    /// Fails with [`QueueError::NotHeld`] or [`QueueError::Invalid`] if nothing has changed. After the future's error, they may
    /// still take effect.
    pub fn acknowledge(
        &self,
        key: &StateKey,
        member: &str,
        acknowledgements: &[Acknowledgement],
    ) -> Result<BoxFuture<'static, Result<(), QueueError>>, QueueError> {
        let Some(queue) = self.running(key) else {
            return self.led_partition(key).and(Err(QueueError::UnknownPartition));
        };
        let ticket = queue.acknowledge(member, acknowledgements)?;
        Ok(Box::pin(async move { queue.confirmed(ticket).await }))
    }

    /// Returns the configs of this broker, which have the defaults and the limits for groups.
    pub fn broker_keys(&self, image: &Image) -> BrokerKeys {
        let context = self.context();
        context.keys.with_dynamic(image.cluster_config(), image.broker_config(context.node.node))
    }

    fn context(&self) -> &QueueContext {
        &self.0.context
    }

    fn client(&self) -> Option<Client> {
        let node = &self.context().node;
        Some(Client::of_node(self.context().broker.upgrade()?, node.cluster.peers().clone(), Caller::Node(node.node)))
    }

    fn running(&self, key: &StateKey) -> Option<Arc<Queue>> {
        lock(&self.0.queues).get(key).filter(|queue| !queue.is_closed()).cloned()
    }

    /// Returns the partition that has the records of a queue, if this node leads it.
    fn led_partition(&self, key: &StateKey) -> Result<PartitionHandle, QueueError> {
        let node = &self.context().node;
        let image = node.cluster.image();
        let source = image.source(image.topic_by_id(key.at.topic).ok_or(QueueError::UnknownTopic)?);
        source.partition(key.at.partition).ok_or(QueueError::UnknownPartition)?;
        let at = source.at(key.at.partition);
        let epoch = node.leads(&image, at).filter(|_| !node.cluster.is_cut_off());
        node.partitions.get(at).filter(|it| Some(it.leader_epoch()) == epoch).ok_or(QueueError::NotLeader)
    }

    /// Returns a queue, and starts it if it is not running.
    fn open(&self, key: &StateKey) -> Result<Arc<Queue>, QueueError> {
        let source = self.led_partition(key)?;
        let mut queues = lock(&self.0.queues);
        if let Some(queue) = queues.get(key).filter(|queue| !queue.is_closed()) {
            return Ok(Arc::clone(queue));
        }
        let mut tasks = lock(&self.0.tasks);
        let tasks = tasks.as_mut().ok_or(QueueError::NotLeader)?;
        lock(&self.0.resting).remove(key);
        source.expect_delivery_times();
        let queue = Arc::new(Queue::new(self.context(), key.clone(), source));
        queues.insert(key.clone(), Arc::clone(&queue));
        // Tasks that have ended need no memory any more.
        while tasks.try_join_next().is_some() {}
        tasks.spawn(Tenant::current().run(task::run(self.clone(), Arc::clone(&queue)).boxed()));
        Ok(queue)
    }

    fn forget(&self, queue: &Arc<Queue>) {
        let mut queues = lock(&self.0.queues);
        if queues.get(&queue.key).is_some_and(|it| Arc::ptr_eq(it, queue)) {
            queues.remove(&queue.key);
        }
    }
}
