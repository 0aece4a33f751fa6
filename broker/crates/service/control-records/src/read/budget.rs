//! What all readers of a node may use together. `broker/docs/reference/http-records.md` states it for users.

use bytes::Bytes;
use millrace_access::Caller;
use millrace_control::ControlError;
use millrace_model::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The readers that have fetched batches in memory at the same time.
const TURNS: usize = 3;
/// The requests that collect a response at the same time. Others wait.
const REQUESTS: usize = 32;
/// The trials at the same time. Others wait.
const TRIALS: usize = 2;
/// Maximum number of streams of the node, and of one principal. The HTTP port has 250 connections.
const STREAMS: (usize, usize) = (64, 16);
/// The most ad hoc queries of the node, and of one principal.
const QUERIES: (usize, usize) = (16, 8);
/// The ad hoc queries of the node have as much memory together as so many may have alone.
const LARGEST_QUERIES: u64 = 2;
/// The bytes of all large responses that their clients have not read yet.
const UNREAD_BYTES: usize = 128 << 20;
/// A response up to this size does not count, so that unread downloads keep nobody from browsing.
const SMALL_RESPONSE: usize = 256 << 10;

/// The numbers of open streams by principal.
type OpenStreams = Arc<Mutex<BTreeMap<String, usize>>>;

/// The limits that all readers of a node share.
#[derive(Debug)]
pub struct ReadBudget {
    turns: Arc<Semaphore>,
    /// One search runs at a time.
    searching: Arc<Semaphore>,
    requests: Arc<Semaphore>,
    trials: Arc<Semaphore>,
    unread: Arc<Semaphore>,
    streams: OpenStreams,
    queries: OpenStreams,
    /// Maximum number of bytes of one query.
    pub query_bytes: u64,
    /// The memory of all queries, in KiB.
    query_memory: Arc<Semaphore>,
}

/// The place of a stream among those of the node. It is free again when this is dropped.
#[derive(Debug)]
pub struct StreamSlot {
    streams: OpenStreams,
    principal: String,
}

impl StreamSlot {
    fn take(streams: &OpenStreams, caller: &Caller, (of_node, of_principal): (usize, usize)) -> Option<Self> {
        let principal = caller.client().map(|client| client.principal.clone()).unwrap_or_default();
        let mut all = lock(streams);
        if all.values().sum::<usize>() >= of_node || all.get(&principal).is_some_and(|open| *open >= of_principal) {
            return None;
        }
        *all.entry(principal.clone()).or_default() += 1;
        Some(Self { streams: Arc::clone(streams), principal })
    }
}

impl Drop for StreamSlot {
    fn drop(&mut self) {
        let mut all = lock(&self.streams);
        let others = all.remove(&self.principal).filter(|count| *count > 1);
        all.extend(others.map(|count| (self.principal.clone(), count - 1)));
    }
}

struct HeldBytes {
    bytes: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for HeldBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

async fn acquire(permits: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, ControlError> {
    Arc::clone(permits).acquire_owned().await.map_err(ControlError::unavailable)
}

impl ReadBudget {
    pub(crate) fn new(query_bytes: u64) -> Self {
        let of_queries = usize::try_from((query_bytes >> 10) * LARGEST_QUERIES).unwrap_or(Semaphore::MAX_PERMITS);
        let [turns, searching, requests, trials, unread, query_memory] =
            [TURNS, 1, REQUESTS, TRIALS, UNREAD_BYTES, of_queries].map(|permits| Arc::new(Semaphore::new(permits)));
        let (streams, queries) = Default::default();
        Self { turns, searching, requests, trials, unread, streams, queries, query_bytes, query_memory }
    }

    /// Waits until the caller may fetch and scan batches once.
    pub async fn turn(&self) -> Result<OwnedSemaphorePermit, ControlError> {
        acquire(&self.turns).await
    }

    pub(crate) async fn search(&self) -> Result<OwnedSemaphorePermit, ControlError> {
        acquire(&self.searching).await
    }

    pub(crate) async fn request(&self) -> Result<OwnedSemaphorePermit, ControlError> {
        acquire(&self.requests).await
    }

    pub(crate) async fn trial(&self) -> Result<OwnedSemaphorePermit, ControlError> {
        acquire(&self.trials).await
    }

    pub(crate) fn stream(&self, caller: &Caller) -> Result<StreamSlot, ControlError> {
        let (of_node, of_principal) = STREAMS;
        StreamSlot::take(&self.streams, caller, STREAMS).ok_or_else(|| {
            ControlError::Unavailable(format!(
                "a node serves {of_node} streams of records, and {of_principal} to one user; close one, or ask another node"
            ))
        })
    }

    /// Takes a place among the queries of the node.
    pub fn query(&self, caller: &Caller) -> Result<StreamSlot, ControlError> {
        let (of_node, of_principal) = QUERIES;
        StreamSlot::take(&self.queries, caller, QUERIES).ok_or_else(|| {
            ControlError::Unavailable(format!(
                "a node runs {of_node} queries at a time, and {of_principal} of one user; stop one, or ask another node"
            ))
        })
    }

    /// Counts the memory of a query until the permit is dropped.
    pub fn query_memory(&self, bytes: u64) -> Result<OwnedSemaphorePermit, ControlError> {
        let permits = u32::try_from(bytes >> 10).unwrap_or(u32::MAX);
        Arc::clone(&self.query_memory).try_acquire_many_owned(permits).map_err(|_| {
            ControlError::Unavailable(format!(
                "the queries on this node use all of their {} MiB of memory; try again later, or ask another node",
                (self.query_bytes >> 20) * LARGEST_QUERIES
            ))
        })
    }

    /// Counts `size` bytes until the result is dropped.
    pub fn hold(&self, bytes: Bytes, size: usize) -> Result<Bytes, ControlError> {
        if size <= SMALL_RESPONSE {
            return Ok(bytes);
        }
        let permits = u32::try_from(size.min(UNREAD_BYTES)).unwrap_or(u32::MAX);
        let full = |_| ControlError::unavailable("the node is sending too many large responses; try again later");
        let permit = Arc::clone(&self.unread).try_acquire_many_owned(permits).map_err(full)?;
        Ok(Bytes::from_owner(HeldBytes { bytes, _permit: permit }))
    }
}
