//! Requests on a stream that the caller has opened.
//!
//! Streams and bodies are boxed, so that hyper's client is compiled once, and not for each type of them.

use crate::error::{BoxError, Error};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use std::sync::{Mutex, PoisonError};
use tokio::io::{AsyncRead, AsyncWrite};

/// A stream to a server, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Stream for S {}

/// The body of a request.
pub type Body = UnsyncBoxBody<Bytes, BoxError>;

/// Returns a body with these bytes.
pub fn full(bytes: Bytes) -> Body {
    Full::new(bytes).map_err(BoxError::from).boxed_unsync()
}

/// A connection, which takes one request after the other. It closes when it and its last response are dropped.
#[derive(derive_more::Debug)]
#[debug("Connection")]
pub struct Connection {
    sender: SendRequest<Body>,
    /// The work of reading and writing. It starts once the first request is queued, so that this request gets the error
    /// if the stream fails at once, as it does when a server refuses a client certificate with TLS 1.3. The mutex only
    /// makes the connection `Sync`.
    unstarted: Option<Mutex<BoxFuture<'static, ()>>>,
}

/// The failure of [`Connection::send`].
#[derive(Debug)]
pub struct SendError {
    /// The cause.
    pub error: Error,
    /// The request, if no byte of it was written. Only then is it safe to send any request again.
    pub unsent: Option<Box<Request<Body>>>,
}

impl From<SendError> for Error {
    fn from(failure: SendError) -> Self {
        failure.error
    }
}

impl Connection {
    /// Makes a connection of a stream. It writes nothing yet.
    ///
    /// # Errors
    /// Fails if hyper cannot take the stream.
    pub fn open(stream: impl Stream) -> BoxFuture<'static, Result<Self, Error>> {
        Self::open_boxed(Box::new(stream))
    }

    fn open_boxed(stream: Box<dyn Stream>) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let (sender, connection) = handshake(TokioIo::new(stream)).await?;
            // The request or the body that an error concerns reports it.
            Ok(Self { sender, unstarted: Some(Mutex::new(connection.with_upgrades().map(drop).boxed())) })
        })
    }

    /// Waits until the last response has ended. Returns false if the connection takes no further request.
    pub async fn is_usable(&mut self) -> bool {
        self.unstarted.is_some() || self.sender.ready().await.is_ok()
    }

    /// Sends a request as it is, so the caller must set the header `Host`. Returns when the head of the response has
    /// arrived; its body follows as a stream. The caller must be inside a runtime.
    ///
    /// # Errors
    /// Fails if the connection does, or if it is not [usable](Self::is_usable).
    pub fn send(&mut self, request: Request<Body>) -> BoxFuture<'static, Result<Response<Incoming>, SendError>> {
        let response = self.sender.try_send_request(request);
        if let Some(work) = self.unstarted.take() {
            tokio::spawn(work.into_inner().unwrap_or_else(PoisonError::into_inner));
        }
        Box::pin(async move {
            response.await.map_err(|mut failure| {
                let unsent = failure.take_message().map(Box::new);
                SendError { error: failure.into_error().into(), unsent }
            })
        })
    }
}

/// Reads the whole body of a response.
///
/// # Errors
/// Fails with [`Error::Body`] if the body is incomplete, or has more than `limit` bytes.
pub fn read_body(response: Response<Incoming>, limit: usize) -> BoxFuture<'static, Result<Response<Bytes>, Error>> {
    Box::pin(async move {
        let (head, body) = response.into_parts();
        let body = Limited::new(body, limit).collect().await.map_err(Error::Body)?;
        Ok(Response::from_parts(head, body.to_bytes()))
    })
}

/// Sends one request, reads a response of at most `limit` bytes, and closes the stream.
///
/// # Errors
/// Fails like [`Connection::send`] and [`read_body`].
pub async fn exchange(stream: impl Stream, request: Request<Bytes>, limit: usize) -> Result<Response<Bytes>, Error> {
    let mut connection = Connection::open(stream).await?;
    let response = connection.send(request.map(full)).await?;
    read_body(response, limit).await
}

/// Sends a CONNECT request to a proxy (RFC 9110, section 9.3.6). Returns the stream to the target, or the status with
/// which the proxy refuses.
///
/// # Errors
/// Fails like [`Connection::send`].
pub async fn tunnel(proxy: impl Stream, request: Request<()>) -> Result<Result<Box<dyn Stream>, StatusCode>, Error> {
    let mut connection = Connection::open(proxy).await?;
    let response = connection.send(request.map(|()| full(Bytes::new()))).await?;
    if !response.status().is_success() {
        return Ok(Err(response.status()));
    }
    Ok(Ok(Box::new(TokioIo::new(hyper::upgrade::on(response).await?))))
}
