//! The connections of this node to the others: opened when they are needed, and again after a failure.

use super::client::Peer;
use super::connections::{Connections, Lease, Turn};
use super::dial::{Dial, PeerStream};
use super::error::PeerError;
use super::introduction::{Introduction, Welcome, introduce};
use super::names::{Names, Resolution};
use super::request::{AnyRequest, RawResponse};
use super::round_trips::RoundTrips;
use super::shared::SharedConnection;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use millrace_model::{NodeId, lock};
use millrace_protocol::Request;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

/// The time after which a failed attempt to connect is repeated. It doubles with every failure.
const FIRST_BACKOFF: Duration = Duration::from_millis(10);
const LAST_BACKOFF: Duration = Duration::from_millis(250);
/// The longest time for which a caller waits for a connection on a fast network.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest time for an attempt to connect that goes on without its caller.
const LATE_TIMEOUT: Duration = Duration::from_secs(15);
/// The time for which the connection of such an attempt can be taken. Later, the node may have ended.
const LATE_USABLE: Duration = Duration::from_secs(1);
/// The bytes that a Kafka request or its response is assumed to have.
const USUAL_BATCH: usize = 1 << 20;
/// The time after which the former address of a name is tried, too.
const HEAD_START: Duration = Duration::from_millis(50);

/// The connections to other nodes. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("Peers")]
pub struct Peers {
    dial: Arc<dyn Dial>,
    names: Arc<Names>,
    round_trips: Arc<RoundTrips>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    introduction: Introduction,
    /// By the address and the node that is expected there.
    addresses: BTreeMap<(String, Option<NodeId>), Address>,
}

#[derive(Debug, Default)]
struct Address {
    connections: Option<Arc<Connections>>,
    /// The backoff after the last failure, and when it ends.
    backoff: Option<(Duration, Instant)>,
    late: Option<LateAttempt>,
}

/// An attempt to connect that goes on without its caller. Returns the connection and the time at which it was opened.
type LateAttempt = JoinHandle<Option<(Opened, Instant)>>;

impl Peers {
    /// Returns a pool without connections for this node.
    pub fn new(dial: Arc<dyn Dial>, introduction: Introduction) -> Self {
        let state = Arc::new(Mutex::new(State { introduction, addresses: BTreeMap::new() }));
        Self { names: Arc::new(Names::new(Arc::clone(&dial))), round_trips: Arc::default(), dial, state }
    }

    /// Returns a pool for the same nodes with connections, limits and backoffs of its own.
    #[must_use]
    pub fn separate(&self) -> Self {
        let state = State { introduction: lock(&self.state).introduction.clone(), addresses: BTreeMap::new() };
        Self { state: Arc::new(Mutex::new(state)), ..self.clone() }
    }

    /// Sets the cluster that this node belongs to. Connections on which it introduced itself without one are not used any more.
    pub fn join(&self, cluster: &str) {
        let mut state = lock(&self.state);
        if state.introduction.cluster.as_deref() != Some(cluster) {
            state.introduction.cluster = Some(cluster.to_owned());
            state.addresses.clear();
        }
    }

    /// Sends a Kafka request to a node at its address, and waits for the response. The request is never repeated.
    ///
    /// # Errors
    /// Fails if the node cannot be reached, the limit passes, or the request or the response cannot be converted.
    pub async fn ask<R: Request + Sync>(
        &self,
        to: (NodeId, &str),
        request: &R,
        limit: Duration,
    ) -> Result<R::Response, PeerError> {
        Ok(self.exchange(to, request, limit).await?.decode::<R>()?)
    }

    /// Like [`Self::ask`], for a request of any type.
    pub fn exchange<'a>(
        &'a self,
        (node, address): (NodeId, &'a str),
        request: &'a dyn AnyRequest,
        limit: Duration,
    ) -> BoxFuture<'a, Result<RawResponse, PeerError>> {
        Box::pin(async move {
            let (lease, left) = self.lease(address, Some(node), limit).await?;
            lease.connection().exchange(request, left + self.allowance(address, USUAL_BATCH)).await
        })
    }

    /// Sends a request of [`ApiKey::Node`](millrace_protocol::ApiKey::Node), and returns the text of the response. `node` is `None` only for a
    /// seed, whose id is not known.
    ///
    /// # Errors
    /// Fails if the node cannot be reached or the limit passes.
    pub fn ask_node<'a>(
        &'a self,
        address: &'a str,
        node: Option<NodeId>,
        (text, data): (&'a [u8], &'a [u8]),
        limit: Duration,
    ) -> BoxFuture<'a, Result<Bytes, PeerError>> {
        Box::pin(async move {
            let (lease, left) = self.lease(address, node, limit).await?;
            lease.connection().ask_node(text, data, left + self.allowance(address, text.len() + data.len())).await
        })
    }

    /// Opens a connection for one user.
    ///
    /// # Errors
    /// Fails if the node cannot be reached.
    pub fn connect<'a>(
        &'a self,
        (node, address): (NodeId, &'a str),
    ) -> BoxFuture<'a, Result<Peer<Box<dyn PeerStream>>, PeerError>> {
        Box::pin(async move {
            self.back_off(address, Some(node), CONNECT_TIMEOUT).await?;
            let (stream, welcome) = self.open(address, Some(node), CONNECT_TIMEOUT).await?;
            Ok(Peer::of_node(stream, welcome))
        })
    }

    /// Opens a connection that is not in the pool, without regard to earlier failures. `node` is `None` only for a seed.
    ///
    /// # Errors
    /// Fails if the node cannot be reached.
    pub fn connect_now<'a>(
        &'a self,
        address: &'a str,
        node: Option<NodeId>,
        limit: Duration,
    ) -> BoxFuture<'a, Result<SharedConnection, PeerError>> {
        Box::pin(async move {
            let (stream, welcome) = self.open(address, node, limit).await?;
            Ok(SharedConnection::new(stream, welcome))
        })
    }

    /// Opens a connection in the background if the pool has none to a node, so that the next request need not wait for one.
    pub fn prepare(&self, (node, address): (NodeId, &str)) {
        if self.connections(address, Some(node)).is_empty() {
            let peers = self.clone();
            let address = address.to_owned();
            tokio::spawn(async move { drop(peers.lease(&address, Some(node), CONNECT_TIMEOUT).await) });
        }
    }

    /// Takes the time after which a node has answered a request that needs no work.
    pub fn note_round_trip(&self, address: &str, took: Duration) {
        self.round_trips.note(address, took);
    }

    /// Returns the time that the network may add to a request that moves this many bytes. The limits of the methods of
    /// the pool get it without the caller's help, but not those of a connection that it has handed out.
    pub fn allowance(&self, address: &str, bytes: usize) -> Duration {
        self.round_trips.to_ask(address, bytes)
    }

    /// Returns the error of the last look-up of an address, if that failed. Connections then use the result before it.
    pub fn name_error(&self, address: &str) -> Option<PeerError> {
        let reason = self.names.error(address)?;
        Some(PeerError::Unresolved { address: address.to_owned(), reason })
    }

    /// Leases a free connection of the pool, or a new one. Returns it with what is left of the limit.
    async fn lease(
        &self,
        address: &str,
        node: Option<NodeId>,
        limit: Duration,
    ) -> Result<(Lease, Duration), PeerError> {
        let began = Instant::now();
        let pool = self.connections(address, node);
        if let Some(lease) = pool.lease() {
            return Ok((lease, limit));
        }
        self.back_off(address, node, limit).await?;
        let deadline = (began + limit).min(Instant::now() + CONNECT_TIMEOUT);
        let turn = tokio::time::timeout_at(deadline + self.round_trips.to_connect(address), pool.turn()).await;
        let lease = match turn.map_err(|_| timed_out(address))? {
            Turn::Reuse(lease) => lease,
            Turn::Open(permit) => {
                // The pool gets the connection even if the caller stops waiting. Otherwise one that is less patient
                // than the handshakes are long would never get any.
                let peers = self.clone();
                let target = address.to_owned();
                let opening = async move {
                    let _permit = permit;
                    pool.add(&target, peers.connect_now(&target, node, deadline - Instant::now())).await
                };
                tokio::spawn(opening).await.map_err(|error| unreachable(address, error.into()))??
            }
        };
        let used = began.elapsed().saturating_sub(self.round_trips.to_connect(address));
        Ok((lease, limit.saturating_sub(used)))
    }

    fn connections(&self, address: &str, node: Option<NodeId>) -> Arc<Connections> {
        let mut state = lock(&self.state);
        let connections = &mut state.addresses.entry((address.to_owned(), node)).or_default().connections;
        Arc::clone(connections.get_or_insert_with(Connections::new))
    }

    /// Waits until the backoff after the last failure is over.
    async fn back_off(&self, address: &str, node: Option<NodeId>, limit: Duration) -> Result<(), PeerError> {
        let backoff = lock(&self.state).addresses.get(&(address.to_owned(), node)).and_then(|address| address.backoff);
        let Some((_, until)) = backoff else { return Ok(()) };
        if until > Instant::now() + limit {
            return Err(timed_out(address));
        }
        sleep_until(until).await;
        Ok(())
    }

    /// Connects to the node, and notes a failure for the next attempt.
    async fn open(&self, address: &str, node: Option<NodeId>, limit: Duration) -> Result<Opened, PeerError> {
        let opened = self.open_within(address, node, limit.min(CONNECT_TIMEOUT)).await;
        let has_failed = opened.as_ref().is_err_and(|error| !matches!(error, PeerError::Starting { .. }));
        let mut state = lock(&self.state);
        let backoff = &mut state.addresses.entry((address.to_owned(), node)).or_default().backoff;
        *backoff = has_failed.then(|| {
            let next = backoff.map_or(FIRST_BACKOFF, |(last, _)| (last * 2).min(LAST_BACKOFF));
            (next, Instant::now() + next)
        });
        opened
    }

    /// Connects within the limit and the round trips that this takes. The network may have become slower than is known, so
    /// one attempt that has taken too long goes on. It measures the round trip, and the next caller gets its connection.
    async fn open_within(&self, address: &str, node: Option<NodeId>, limit: Duration) -> Result<Opened, PeerError> {
        let deadline = Instant::now() + limit;
        let resolved = self.names.resolve(address, deadline).await;
        let resolved = resolved.map_err(|reason| PeerError::Unresolved { address: address.to_owned(), reason })?;
        let key = (address.to_owned(), node);
        let introduction = lock(&self.state).introduction.clone();
        let mut late = lock(&self.state).addresses.get_mut(&key).and_then(|known| known.late.take());
        let peers = self.clone();
        let name = address.to_owned();
        let mut attempt = async move { peers.open_any(&name, node, resolved).await }.boxed();
        // The round trip can become known meanwhile.
        let due = || deadline + self.round_trips.to_connect(address);
        loop {
            tokio::select! {
                biased;
                opened = &mut attempt => return opened.inspect_err(|_| self.names.refresh(address)),
                opened = take_late(&mut late) => return Ok(opened),
                () = sleep_until(due()) => {}
            }
            if due() <= Instant::now() {
                break;
            }
        }
        self.names.refresh(address);
        let mut state = lock(&self.state);
        // A connection on which this node has introduced itself without its cluster would be refused.
        if state.introduction == introduction {
            let go_on = async move {
                let opened = tokio::time::timeout(LATE_TIMEOUT, attempt).await.ok()?.ok()?;
                Some((opened, Instant::now()))
            };
            let kept = &mut state.addresses.entry(key).or_default().late;
            kept.get_or_insert_with(|| late.unwrap_or_else(|| tokio::spawn(go_on)));
        }
        Err(timed_out(address))
    }

    /// Tries all addresses of a name. The one at which the node has answered before is among them, because the name server may be wrong.
    async fn open_any(&self, address: &str, node: Option<NodeId>, resolved: Resolution) -> Result<Opened, PeerError> {
        let names = &self.names;
        let former = resolved.proven.iter().filter(|proven| !resolved.found.contains(proven));
        let targets = resolved.found.iter().map(|it| (it, false)).chain(former.map(|it| (it, true)));
        let attempts = targets.map(|(target, is_former)| async move {
            if is_former {
                tokio::time::sleep(HEAD_START).await;
                names.refresh(address);
            }
            let opened = self.open_at(target, address, node).await?;
            if node.is_some() {
                names.prove(address, target);
            }
            Ok(opened)
        });
        first_success(attempts.collect()).await
    }

    /// Connects to one of the resolved addresses, introduces this node, and checks who has answered.
    async fn open_at(&self, target: &str, address: &str, node: Option<NodeId>) -> Result<Opened, PeerError> {
        let introduction = lock(&self.state).introduction.clone();
        let mut stream =
            self.dial.dial_resolved(target, address).await.map_err(|source| unreachable(address, source))?;
        let sent = Instant::now();
        let welcome = introduce(&mut stream, address, &introduction).await.map_err(|error| match error {
            PeerError::OtherCluster { .. } => error,
            PeerError::Io { source, .. } => unreachable(address, source),
            error => unreachable(address, io::Error::other(error.to_string())),
        })?;
        self.round_trips.note(address, sent.elapsed());
        let found = welcome.introduction.node;
        if let Some(expected) = node.filter(|expected| *expected != found) {
            return Err(PeerError::OtherNode { address: address.to_owned(), expected, found });
        }
        if node.is_some() && introduction.cluster.is_some() && welcome.introduction.cluster.is_none() {
            return Err(PeerError::Starting { address: address.to_owned() });
        }
        Ok((stream, welcome))
    }
}

/// A stream on which the nodes have introduced themselves.
type Opened = (Box<dyn PeerStream>, Welcome);

/// Runs attempts to connect to one node at the same time, and returns the first that succeeds.
///
/// # Errors
/// Fails with the first error that is no refusal. So the node counts as ended only if all of its addresses refuse connections.
pub async fn first_success<T>(attempts: Vec<impl Future<Output = Result<T, PeerError>>>) -> Result<T, PeerError> {
    let mut attempts = FuturesUnordered::from_iter(attempts);
    let mut failed: Option<PeerError> = None;
    while let Some(attempt) = attempts.next().await {
        match attempt {
            Ok(opened) => return Ok(opened),
            Err(error) => failed = failed.filter(|earlier| !earlier.is_refused()).or(Some(error)),
        }
    }
    Err(failed.unwrap_or_else(|| unreachable("the node", io::Error::other("it has no address"))))
}

/// Returns the connection of a late attempt, and removes the attempt when it has ended. Never returns if there is no
/// connection that can be used.
async fn take_late(late: &mut Option<LateAttempt>) -> Opened {
    if let Some(attempt) = late.as_mut() {
        let ended = attempt.await.ok().flatten();
        *late = None;
        if let Some((opened, _)) = ended.filter(|(_, at)| at.elapsed() < LATE_USABLE) {
            return opened;
        }
    }
    std::future::pending().await
}

fn timed_out(address: &str) -> PeerError {
    unreachable(address, io::ErrorKind::TimedOut.into())
}

fn unreachable(address: &str, source: io::Error) -> PeerError {
    PeerError::Unreachable { address: address.to_owned(), source }
}
