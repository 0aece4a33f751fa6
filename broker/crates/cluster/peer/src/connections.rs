//! The connections to one address of a node.
//!
//! A node answers the requests of a connection in order, so a request behind a slow produce or a waiting fetch would be
//! as late as that one. Each request therefore leases a connection for itself.
//!
//! Invariants:
//! - A request waits only until a connection is free or a new one is open, whichever comes first. A burst of quick
//!   requests thus shares a few connections, and only slow ones make the pool grow.
//! - There are at most [`MOST_CONNECTIONS`]. Beyond that a request fails at once, because those in progress may be
//!   waiting for it.
//! - All but [`KEPT`] connections are closed when they have not been used for [`IDLE`].

use super::error::PeerError;
use super::shared::SharedConnection;
use millrace_model::lock;
use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};

/// The most connections. Each of a thousand tasks can have a fetch and a request of its transaction in progress.
pub(super) const MOST_CONNECTIONS: usize = 4096;
/// The most connections that are being opened at a time.
const MOST_OPENING: usize = 16;
/// The number of unused connections that stay open.
pub(super) const KEPT: usize = 4;
/// The time after which other unused connections are closed, and the time between two checks.
pub(super) const IDLE: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Connections {
    /// The connections without a lease, each with the end of its last one, oldest first.
    unused: Mutex<VecDeque<(Pooled, Instant)>>,
    released: Notify,
    places: Arc<Semaphore>,
    opening: Arc<Semaphore>,
}

#[derive(Clone, Debug)]
struct Pooled {
    connection: SharedConnection,
    _place: Arc<OwnedSemaphorePermit>,
}

/// The sole use of a connection, which returns to the pool when this is dropped.
pub(super) struct Lease {
    pool: Arc<Connections>,
    pooled: Pooled,
}

/// What a request has waited for.
pub(super) enum Turn {
    /// A connection that has become free.
    Reuse(Lease),
    /// The permission to open one.
    Open(Option<OwnedSemaphorePermit>),
}

impl Connections {
    pub fn new() -> Arc<Self> {
        let pool = Arc::new(Self {
            unused: Mutex::default(),
            released: Notify::new(),
            places: Arc::new(Semaphore::new(MOST_CONNECTIONS)),
            opening: Arc::new(Semaphore::new(MOST_OPENING)),
        });
        tokio::spawn(close_idle(Arc::downgrade(&pool)));
        pool
    }

    /// Leases the free connection that was used last, so that the others become idle.
    pub fn lease(self: &Arc<Self>) -> Option<Lease> {
        let mut unused = lock(&self.unused);
        // A connection still owes a response if the caller of its last request has stopped waiting.
        while let Some(at) = unused.iter().rposition(|(it, _)| it.connection.unanswered() == 0) {
            if let Some((pooled, _)) = unused.remove(at).filter(|(it, _)| !it.connection.is_closed()) {
                return Some(Lease { pool: Arc::clone(self), pooled });
            }
        }
        None
    }

    /// Returns true if no connection is open or being opened.
    pub fn is_empty(&self) -> bool {
        self.places.available_permits() == MOST_CONNECTIONS
    }

    /// Waits until a connection is free, or another one may be opened.
    pub async fn turn(self: &Arc<Self>) -> Turn {
        let mut permit = pin!(Arc::clone(&self.opening).acquire_owned());
        loop {
            if let Some(lease) = self.lease() {
                return Turn::Reuse(lease);
            }
            tokio::select! {
                biased;
                () = self.released.notified() => {}
                permit = &mut permit => return Turn::Open(permit.ok()),
            }
        }
    }

    /// Opens a connection to an address, if there is room for it, and leases it.
    pub async fn add(
        self: &Arc<Self>,
        address: &str,
        open: impl Future<Output = Result<SharedConnection, PeerError>>,
    ) -> Result<Lease, PeerError> {
        let place = Arc::clone(&self.places).try_acquire_owned();
        let place = place.map_err(|_| PeerError::Busy { address: address.to_owned() })?;
        Ok(Lease { pool: Arc::clone(self), pooled: Pooled { connection: open.await?, _place: Arc::new(place) } })
    }
}

impl Lease {
    pub const fn connection(&self) -> &SharedConnection {
        &self.pooled.connection
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut unused = lock(&self.pool.unused);
        if self.connection().is_closed() {
            // If the machine has restarted, each of many connections would fail a request.
            let surplus = unused.len().saturating_sub(KEPT - 1);
            unused.drain(..surplus);
        } else {
            unused.push_back((self.pooled.clone(), Instant::now()));
            self.pool.released.notify_one();
        }
    }
}

/// Runs until the pool is dropped.
async fn close_idle(pool: Weak<Connections>) {
    loop {
        sleep(IDLE).await;
        let Some(pool) = pool.upgrade() else { return };
        let mut unused = lock(&pool.unused);
        let mut newer = unused.len();
        unused.retain(|(Pooled { connection, .. }, since)| {
            newer -= 1;
            !connection.is_closed() && (since.elapsed() < IDLE || newer < KEPT && connection.unanswered() == 0)
        });
    }
}
