//! A client for code that is not async.

use crate::connection::{Body, Connection, SendError, Stream, full, read_body};
use crate::error::{BoxError, Error};
use bytes::Bytes;
use futures::future::{BoxFuture, Either, select};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::header::{CONTENT_LENGTH, EXPECT, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep, timeout};

/// Larger bodies are sent only after the server has accepted the head of the request. If the server refused the request,
/// it would close the connection while the body is sent, and its error response would be lost.
pub(crate) const LARGE_BODY: usize = 16 << 10;
/// The time after which a large body is sent anyway, because not every proxy answers `Expect: 100-continue`.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for which an idle connection is used again.
const KEPT: Duration = Duration::from_secs(15);

type Dial = dyn Fn() -> BoxFuture<'static, io::Result<Box<dyn Stream>>> + Send + Sync;

/// A client of one server that blocks its caller. It keeps its connection for the next request.
///
/// The requests run on a thread of the client, so the caller may be inside a runtime or outside.
#[derive(derive_more::Debug)]
#[debug("BlockingClient")]
pub struct BlockingClient {
    server: Arc<Server>,
    handle: Handle,
    /// It is `None` only while the client is dropped.
    runtime: Option<Runtime>,
}

struct Server {
    dial: Box<Dial>,
    /// The connection of the last request, and the time at which that has ended.
    idle: Mutex<Option<(Connection, Instant)>>,
}

impl BlockingClient {
    /// Creates a client. It calls `dial` whenever it needs a new stream to the server.
    ///
    /// # Errors
    /// Fails if the runtime of the client cannot be started.
    pub fn new(
        dial: impl Fn() -> BoxFuture<'static, io::Result<Box<dyn Stream>>> + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(1).thread_name("http-client").enable_all().build()?;
        let server = Arc::new(Server { dial: Box::new(dial), idle: Mutex::default() });
        Ok(Self { server, handle: runtime.handle().clone(), runtime: Some(runtime) })
    }

    /// Sends a request, whose header `Host` the caller must set, and reads a response of at most `limit` bytes.
    ///
    /// # Errors
    /// Fails with [`Error::TimedOut`] if connecting, sending and reading together take longer than `time`. Otherwise it
    /// fails like [`exchange`](crate::exchange), or with the error of `dial`.
    pub fn send(&self, request: Request<Bytes>, limit: usize, time: Duration) -> Result<Response<Bytes>, Error> {
        let (server, (done, result)) = (Arc::clone(&self.server), std::sync::mpsc::channel());
        self.handle.spawn(async move {
            drop(done.send(timeout(time, server.exchange(request, limit)).await.unwrap_or(Err(Error::TimedOut))));
        });
        result.recv().map_err(|_| Error::Connect(io::Error::other("the task of the request has panicked")))?
    }
}

impl Drop for BlockingClient {
    /// To drop the runtime would panic inside another runtime, and would wait for a name server that does not answer.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Server {
    async fn exchange(&self, mut request: Request<Bytes>, limit: usize) -> Result<Response<Bytes>, Error> {
        let length = request.body().len();
        // Some proxies refuse a POST that does not state its length, even if it has no body.
        if length > 0 || [Method::POST, Method::PUT, Method::PATCH].contains(request.method()) {
            request.headers_mut().insert(CONTENT_LENGTH, length.into());
        }
        let (mut request, release) = if length > LARGE_BODY { hold_body(request) } else { (request.map(full), None) };
        loop {
            let kept = self.take_idle().await;
            let is_new = kept.is_none();
            let mut connection = match kept {
                Some(connection) => connection,
                None => Connection::open((self.dial)().await.map_err(Error::Connect)?).await?,
            };
            let response = match select(connection.send(request), pin!(sleep(CONTINUE_TIMEOUT))).await {
                Either::Left((response, _)) => response,
                Either::Right(((), response)) => {
                    release.iter().for_each(release_body);
                    response.await
                }
            };
            request = match response {
                Ok(response) => {
                    let response = read_body(response, limit).await?;
                    // After a body that was held back, the server may still wait for it.
                    if release.is_none() {
                        *self.idle.lock().unwrap_or_else(PoisonError::into_inner) = Some((connection, Instant::now()));
                    }
                    return Ok(response);
                }
                Err(SendError { unsent: Some(unsent), .. }) if !is_new => *unsent,
                Err(failure) => return Err(failure.error),
            };
        }
    }

    async fn take_idle(&self) -> Option<Connection> {
        let (mut connection, used) = self.idle.lock().unwrap_or_else(PoisonError::into_inner).take()?;
        (used.elapsed() < KEPT && connection.is_usable().await).then_some(connection)
    }
}

/// Returns a request whose body waits until the server answers `100 Continue`, or until [`release_body`] is called. If
/// neither happens before the sender is dropped, the body fails, which closes the connection.
fn hold_body(request: Request<Bytes>) -> (Request<Body>, Option<UnboundedSender<()>>) {
    let (release, mut released) = unbounded_channel();
    let mut request = request.map(|bytes| {
        let frame = async move {
            let frame = released.recv().await.map(|()| Frame::data(bytes));
            frame.ok_or_else(|| BoxError::from("the server has not asked for the body"))
        };
        StreamBody::new(futures::stream::once(frame)).boxed_unsync()
    });
    request.headers_mut().insert(EXPECT, HeaderValue::from_static("100-continue"));
    let at_continue = release.downgrade();
    hyper::ext::on_informational(&mut request, move |response| {
        if response.status() == StatusCode::CONTINUE {
            at_continue.upgrade().iter().for_each(release_body);
        }
    });
    (request, Some(release))
}

fn release_body(release: &UnboundedSender<()>) {
    // It fails only if the body is already on its way.
    release.send(()).unwrap_or_default();
}
