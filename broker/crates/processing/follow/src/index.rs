//! The indexes through which applications read states, compacted topics and their views by key.
//!
//! ```text
//! requests ─▶ the task of an index: ask the leaders for their offsets ─▶ fetch and apply what is new ─▶ select
//! ```
//!
//! Invariants:
//! - The task asks for the offsets after a request has arrived, so the answer has every record that was stable before.
//! - Only the task changes its index. A request that gives up leaves nothing half done, and the build continues.
//! - An index that may differ from the log is discarded and built again (`follow/index/copy.rs`).
//! - The index of a view is read through the view as one caller, and serves only that principal with the same groups.
//! - Indexes share the budget of the states, and their number is limited.

mod copy;
mod entries;
mod source;
mod task;

pub use entries::{IndexEntry, IndexPage, IndexQuery, IndexedPartition};
pub use source::IndexKind;

use crate::{FollowError, StateFiles};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use millrace_model::{Message, TopicId, lock, message, own_words};
use millrace_plugins::Plugins;
use millrace_shares::Tenant;
use millrace_topic_io::{TopicError, TopicIo};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use task::IndexRequest;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// The time for which a request waits for its index.
const PATIENCE: Duration = Duration::from_secs(3);
/// Maximum number of requests that wait in the queue of an index.
const QUEUE: usize = 256;
/// Maximum number of indexes. Each has a task that follows its topic.
const MAX_INDEXES: usize = 256;

/// Why an index has no answer now. A later request may get one.
#[own_words]
#[derive(Clone, Debug, Error)]
pub enum IndexError {
    /// The index is being built, or it is catching up.
    #[error("this node has read {read} of {total} offsets into the index, and continues")]
    Building {
        /// The offsets that it has read.
        read: u64,
        /// All offsets that it has to read.
        total: u64,
    },
    /// A leader, the schema registry or the file of the index has failed.
    #[error("{0}")]
    Unavailable(Message),
    /// Records are lost, or their object in the bucket is missing or damaged. This lasts until an operator acts.
    #[error("{0}")]
    Damaged(Message),
    /// A key has two records without an order. This lasts until it gets another one.
    #[error("{0}")]
    UnknownRow(Message),
}

impl From<FollowError> for IndexError {
    fn from(error: FollowError) -> Self {
        Self::Unavailable(Message::of(&error))
    }
}

impl From<TopicError> for IndexError {
    fn from(error: TopicError) -> Self {
        if error.is_permanent() { Self::Damaged(Message::of(&error)) } else { Self::Unavailable(Message::of(&error)) }
    }
}

/// What the tasks of all indexes use.
#[derive(Debug)]
struct IndexContext {
    io: Arc<TopicIo>,
    plugins: Plugins,
    files: Arc<StateFiles>,
}

/// The offsets that a task has read, and all that it has to read, while it is behind.
type ReadOffsets = Mutex<Option<(u64, u64)>>;

/// A topic, and for a view the principals of its caller.
type IndexId = (TopicId, Vec<String>);

/// An index with its task, which ends when this is dropped.
#[derive(Debug)]
struct RunningIndex {
    requests: mpsc::Sender<IndexRequest>,
    progress: Arc<ReadOffsets>,
    used: Instant,
    /// Who has asked for it first.
    tenant: Tenant,
    _running: JoinSet<()>,
}

/// The indexes of a node. Each is built when it is first used.
#[derive(Debug)]
pub struct Indexes {
    context: Arc<IndexContext>,
    running: Mutex<BTreeMap<IndexId, RunningIndex>>,
}

impl Indexes {
    /// Creates none yet.
    pub fn new(io: Arc<TopicIo>, plugins: Plugins, files: Arc<StateFiles>) -> Self {
        Self { context: Arc::new(IndexContext { io, plugins, files }), running: Mutex::default() }
    }

    /// Returns the first entries that match a query. The caller must have checked the rights of its client.
    ///
    /// # Errors
    /// Fails if the index is not up to date within three seconds, or if the topic cannot be read now.
    pub fn read(
        &self,
        topic: TopicId,
        kind: IndexKind,
        query: IndexQuery,
    ) -> BoxFuture<'_, Result<IndexPage, IndexError>> {
        Box::pin(async move {
            let (requests, progress) = self.open(topic, &kind)?;
            let (reply, answer) = oneshot::channel();
            let ask = async {
                requests.send(IndexRequest { kind, query, reply }).await.ok()?;
                answer.await.ok()
            };
            if let Ok(answered) = timeout(self.context.io.cluster.stretch(PATIENCE), ask).await {
                return answered
                    .unwrap_or_else(|| Err(IndexError::Unavailable("the index has just been dropped".into())));
            }
            let behind = *lock(&progress);
            Err(match behind {
                Some((read, total)) => IndexError::Building { read, total },
                None => IndexError::Unavailable("the index has not answered in time, because the node is busy".into()),
            })
        })
    }

    /// Returns the queue of an index and its progress. A new index may displace another one.
    fn open(
        &self,
        topic: TopicId,
        kind: &IndexKind,
    ) -> Result<(mpsc::Sender<IndexRequest>, Arc<ReadOffsets>), IndexError> {
        let id = (topic, kind.principals());
        let tenant = Tenant::current();
        let mut running = lock(&self.running);
        running.retain(|_, index| !index.requests.is_closed());
        if !running.contains_key(&id) && running.len() >= MAX_INDEXES {
            let Some(oldest) = displaced(&running, &tenant) else {
                return Err(IndexError::Unavailable(message!(
                    "this node keeps {MAX_INDEXES} indexes, and is building them all"
                )));
            };
            running.remove(&oldest);
        }
        let index = running.entry(id).or_insert_with(|| {
            let (requests, queue) = mpsc::channel(QUEUE);
            let progress = Arc::<ReadOffsets>::default();
            let mut task = JoinSet::new();
            let work = task::run(Arc::clone(&self.context), topic, queue, Arc::clone(&progress));
            task.spawn(tenant.clone().run(work.boxed()));
            RunningIndex { requests, progress, used: Instant::now(), tenant, _running: task }
        });
        index.used = Instant::now();
        Ok((index.requests.clone(), Arc::clone(&index.progress)))
    }
}

/// Returns the index that makes room for one of this tenant: the least recently used of those who have most.
fn displaced(running: &BTreeMap<IndexId, RunningIndex>, tenant: &Tenant) -> Option<IndexId> {
    let count = |tenant: &Tenant| running.values().filter(|index| index.tenant == *tenant).count();
    let own = count(tenant);
    let candidates = running.iter().filter_map(|(id, index)| {
        let of_holder = count(&index.tenant);
        let is_building = lock(&index.progress).is_some();
        // If equal builds displaced each other, none might ever finish.
        let least = if is_building { own + 2 } else { own };
        (of_holder >= least).then_some((Reverse(of_holder), is_building, index.used, id))
    });
    candidates.min().map(|(.., id)| id.clone())
}
