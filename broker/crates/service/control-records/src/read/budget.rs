//! What the readers of a node may use. Each number is the size of a [`Pool`], which one tenant can have alone.
//! `broker/docs/reference/shares.md` states them for users.

use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_control::ControlError;
use millrace_model::message;
use millrace_shares::{Permit, Pool};

/// The readers that have fetched batches in memory at the same time.
const TURNS: usize = 3;
/// The requests that collect a response at the same time. Others wait.
const REQUESTS: usize = 32;
/// The trials at the same time. Others wait.
const TRIALS: usize = 2;
/// Maximum number of streams. Each keeps a connection of the HTTP port.
const STREAMS: usize = 64;
/// Maximum number of ad hoc queries.
const QUERIES: usize = 16;
/// Maximum number of ad hoc queries without state that follow new records. They are not among the others.
const FOLLOWERS: usize = 1000;
/// The followers that have fetched batches in memory at the same time.
const FOLLOWER_TURNS: usize = 8;
/// The bytes of the records that followers have read for each other.
const SHARED_READ_BYTES: usize = 32 << 20;
/// The ad hoc queries have as much memory together as so many may have alone.
const LARGEST_QUERIES: u64 = 2;
/// The bytes of all large responses that their clients have not read yet.
const UNREAD_BYTES: usize = 128 << 20;
/// A response up to this size does not count, so that unread downloads keep nobody from browsing.
const SMALL_RESPONSE: usize = 256 << 10;

/// The line in which a job waits for its tenant's part of a processor. A search does not wait behind a thousand followers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadLane {
    /// Searches, and most ad hoc queries.
    Searches,
    /// The ad hoc queries without state that follow new records.
    Followers,
}

/// The limits that all readers of a node share.
#[derive(Debug)]
pub struct ReadBudget {
    turns: Pool,
    /// One search of a tenant runs at a time.
    searching: Pool,
    requests: Pool,
    trials: Pool,
    unread: Pool,
    streams: Pool,
    queries: Pool,
    followers: Pool,
    follower_turns: Pool,
    shared_reads: Pool,
    /// Maximum number of bytes of one query.
    pub query_bytes: u64,
    query_memory: Pool,
}

struct HeldBytes {
    bytes: Bytes,
    _permit: Permit,
}

impl AsRef<[u8]> for HeldBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl ReadBudget {
    pub(crate) fn new(query_bytes: u64) -> Self {
        Self {
            turns: Pool::new("read-turns", TURNS),
            searching: Pool::new("searches", 1),
            requests: Pool::new("reads", REQUESTS),
            trials: Pool::new("trials", TRIALS),
            unread: Pool::new("response-bytes", UNREAD_BYTES),
            streams: Pool::new("streams", STREAMS),
            queries: Pool::new("queries", QUERIES),
            followers: Pool::new("followers", FOLLOWERS),
            follower_turns: Pool::new("follower-turns", FOLLOWER_TURNS),
            shared_reads: Pool::new("shared-read-bytes", SHARED_READ_BYTES),
            query_bytes,
            query_memory: Pool::new("query-memory-bytes", (query_bytes * LARGEST_QUERIES) as usize),
        }
    }

    /// Waits until the caller may fetch and scan batches once.
    pub fn turn(&self) -> BoxFuture<'static, Permit> {
        self.turns.take(1)
    }

    /// Waits until the caller may run a job of a search or of a query.
    pub(crate) fn search(&self) -> BoxFuture<'static, Permit> {
        self.searching.take(1)
    }

    /// Counts the records of a read that followers share, if there is room for them.
    pub(crate) fn shared_read(&self, bytes: usize) -> Option<Permit> {
        self.shared_reads.try_take(bytes)
    }

    /// Waits until a follower may fetch batches, and keep them until it has passed them on.
    pub fn follower_turn(&self) -> BoxFuture<'static, Permit> {
        self.follower_turns.take(1)
    }

    /// Takes a place among the followers of the node.
    pub fn follower(&self) -> Result<Permit, ControlError> {
        self.followers.try_take(1).ok_or_else(|| {
            ControlError::Unavailable(message!(
                "you have your share of the {FOLLOWERS} queries that follow new records on this node; stop one, or ask \
                 another node"
            ))
        })
    }

    /// Returns the number of followers.
    pub fn followers(&self) -> usize {
        self.followers.taken()
    }

    /// Returns the number of streams.
    pub(crate) fn streams(&self) -> usize {
        self.streams.taken()
    }

    pub(crate) fn request(&self) -> BoxFuture<'static, Permit> {
        self.requests.take(1)
    }

    pub(crate) fn trial(&self) -> BoxFuture<'static, Permit> {
        self.trials.take(1)
    }

    pub(crate) fn stream(&self) -> Result<Permit, ControlError> {
        self.streams.try_take(1).ok_or_else(|| {
            ControlError::Unavailable(message!(
                "you have your share of the {STREAMS} streams of records of this node; close one, or ask another node"
            ))
        })
    }

    /// Takes a place among the queries of the node.
    pub fn query(&self) -> Result<Permit, ControlError> {
        self.queries.try_take(1).ok_or_else(|| {
            ControlError::Unavailable(message!(
                "you have your share of the {QUERIES} queries that this node runs at a time; stop one, or ask another node"
            ))
        })
    }

    /// Counts the memory of a query until the permit is dropped.
    pub fn query_memory(&self, bytes: u64) -> Result<Permit, ControlError> {
        self.query_memory.try_take(bytes as usize).ok_or_else(|| {
            ControlError::Unavailable(message!(
                "your queries use their share of the {} MiB of memory that this node has for queries; try again later, \
                 or ask another node",
                (self.query_bytes >> 20) * LARGEST_QUERIES
            ))
        })
    }

    /// Counts `size` bytes until the result is dropped.
    pub fn hold(&self, bytes: Bytes, size: usize) -> Result<Bytes, ControlError> {
        if size <= SMALL_RESPONSE {
            return Ok(bytes);
        }
        let full = || ControlError::Unavailable("the node is sending too many large responses; try again later".into());
        let permit = self.unread.try_take(size.min(UNREAD_BYTES)).ok_or_else(full)?;
        Ok(Bytes::from_owner(HeldBytes { bytes, _permit: permit }))
    }
}
