//! A connection to another node that many tasks use at once: requests are sent as they come, and the responses arrive in the same order.
//!
//! A request whose deadline passes closes the connection, because all responses behind it would be as late. A caller that stops waiting does not
//! disturb the others.

use super::dial::PeerStream;
use super::error::PeerError;
use super::frames::{Frames, send_frame};
use super::introduction::Welcome;
use super::request::{AnyRequest, RawResponse, newest_version};
use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use millrace_model::{NodeId, lock};
use millrace_protocol::node;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicI32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{ReadHalf, WriteHalf};
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;

/// A connection to another node. Cheap to clone; the connection is closed when the last clone is dropped.
#[derive(Clone, derive_more::Debug)]
#[debug("SharedConnection({:?})", self.node())]
pub struct SharedConnection {
    inner: Arc<ConnectionState>,
}

struct ConnectionState {
    welcome: Welcome,
    next: AtomicI32,
    /// The number of requests without a response. A request counts also if nobody waits for its response any more.
    unanswered: Arc<AtomicUsize>,
    requests: mpsc::UnboundedSender<PendingRequest>,
    task: AbortHandle,
}

type ResponseSender = oneshot::Sender<Result<Bytes, PeerError>>;

struct PendingRequest {
    frame: BytesMut,
    response: ResponseSender,
}

impl SharedConnection {
    pub(super) fn new(stream: Box<dyn PeerStream>, welcome: Welcome) -> Self {
        let (requests, queue) = mpsc::unbounded_channel();
        let unanswered = Arc::<AtomicUsize>::default();
        let task = tokio::spawn(run(stream, queue, Arc::clone(&unanswered))).abort_handle();
        Self { inner: Arc::new(ConnectionState { welcome, next: AtomicI32::new(1), unanswered, requests, task }) }
    }

    /// Returns the node at the other end.
    pub fn node(&self) -> NodeId {
        self.inner.welcome.introduction.node
    }

    /// Returns the number of requests without a response.
    pub(super) fn unanswered(&self) -> usize {
        self.inner.unanswered.load(Ordering::Relaxed)
    }

    /// Returns true if the connection is closed.
    pub fn is_closed(&self) -> bool {
        self.inner.requests.is_closed()
    }

    /// Waits until the connection is closed.
    pub async fn closed(&self) {
        self.inner.requests.closed().await;
    }

    /// Sends a Kafka request in the newest common version, and waits for the response.
    ///
    /// # Errors
    /// Fails if the connection fails, the limit passes, or the request or the response cannot be converted.
    pub(super) async fn exchange(&self, request: &dyn AnyRequest, limit: Duration) -> Result<RawResponse, PeerError> {
        let version = newest_version(request.key(), request.versions(), &self.inner.welcome.versions)?;
        let correlation = self.correlation();
        let frame = self.round_trip(request.frame(version, correlation, "millrace")?, limit).await?;
        Ok(RawResponse { frame, version, correlation })
    }

    /// Sends a request of [`ApiKey::Node`](millrace_protocol::ApiKey::Node), and returns the text of the response.
    ///
    /// # Errors
    /// Fails if the connection fails or the limit passes.
    pub fn ask_node<'a>(
        &'a self,
        text: &'a [u8],
        data: &'a [u8],
        limit: Duration,
    ) -> BoxFuture<'a, Result<Bytes, PeerError>> {
        Box::pin(async move {
            let correlation = self.correlation();
            let frame = node::encode_request(correlation, text, data)?;
            Ok(node::response_text(self.round_trip(frame, limit).await?, correlation)?)
        })
    }

    fn correlation(&self) -> i32 {
        self.inner.next.fetch_add(1, Ordering::Relaxed)
    }

    async fn round_trip(&self, frame: BytesMut, limit: Duration) -> Result<Bytes, PeerError> {
        let (response, received) = oneshot::channel();
        self.inner.unanswered.fetch_add(1, Ordering::Relaxed);
        self.inner
            .requests
            .send(PendingRequest { frame, response })
            .map_err(|_| closed(false, "it was closed before"))?;
        match tokio::time::timeout(limit, received).await {
            Ok(received) => received.unwrap_or_else(|_| Err(closed(true, "another request timed out"))),
            Err(_) => {
                self.inner.task.abort();
                // The pool must see that the connection has failed.
                self.closed().await;
                Err(PeerError::TimedOut { limit })
            }
        }
    }
}

fn closed(sent: bool, reason: impl Into<String>) -> PeerError {
    PeerError::Closed { sent, reason: reason.into() }
}

type Waiting = Mutex<VecDeque<ResponseSender>>;

/// Sends requests and receives responses until the connection fails or is no longer used.
async fn run(
    stream: Box<dyn PeerStream>,
    mut queue: mpsc::UnboundedReceiver<PendingRequest>,
    unanswered: Arc<AtomicUsize>,
) {
    let (reader, writer) = tokio::io::split(stream);
    let waiting = Waiting::default();
    let ended = tokio::select! {
        biased;
        ended = receive(reader, &waiting, &unanswered) => ended,
        ended = send(writer, &mut queue, &waiting) => ended,
    };
    queue.close();
    let reason = ended.err().map_or_else(String::new, |error| error.to_string());
    // The callers may have stopped waiting.
    for response in lock(&waiting).drain(..) {
        drop(response.send(Err(closed(true, reason.as_str()))));
    }
    while let Ok(PendingRequest { response, .. }) = queue.try_recv() {
        drop(response.send(Err(closed(false, reason.as_str()))));
    }
}

async fn send(
    mut writer: WriteHalf<Box<dyn PeerStream>>,
    queue: &mut mpsc::UnboundedReceiver<PendingRequest>,
    waiting: &Waiting,
) -> Result<(), PeerError> {
    while let Some(PendingRequest { frame, response }) = queue.recv().await {
        lock(waiting).push_back(response);
        send_frame(&mut writer, &frame).await?;
    }
    Ok(())
}

async fn receive(
    mut reader: ReadHalf<Box<dyn PeerStream>>,
    waiting: &Waiting,
    unanswered: &AtomicUsize,
) -> Result<(), PeerError> {
    let mut frames = Frames::default();
    loop {
        let frame = frames.next(&mut reader).await?;
        let Some(response) = lock(waiting).pop_front() else {
            return Err(closed(true, "a response without a request"));
        };
        unanswered.fetch_sub(1, Ordering::Relaxed);
        drop(response.send(Ok(frame)));
    }
}
