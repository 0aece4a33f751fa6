//! Sends the requests of `object_store` on connections that are kept alive.
//!
//! A request has no fixed time limit, because an object can be large and a link slow. It fails when it stalls: when it moves
//! fewer than [`LEAST_PROGRESS`] bytes in [`STALL_TIME`].
//!
//! With a proxy, a request with TLS passes through a tunnel, and one without is sent to the proxy with its whole URL.

use super::guard::Purpose;
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use hyper::header::{HOST, HeaderValue, PROXY_AUTHORIZATION, USER_AGENT};
use hyper::{Method, Uri};
use millrace_config::HostPort;
use millrace_config::bucket::CloudOptions;
use millrace_config::kafka_keys::Proxy;
use millrace_http_client::{Body, Connection, Error, Request, Response, Stream, read_body, tunnel};
use millrace_model::lock;
use millrace_storage::io::Buffer;
use millrace_tls::TlsError;
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService};
use std::fmt;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

/// The time for the look-up of a name, the connection and the TLS handshake together.
const CONNECT_TIME: Duration = Duration::from_secs(10);
const STALL_TIME: Duration = Duration::from_secs(20);
const LEAST_PROGRESS: usize = 128 << 10;
/// The time for which an idle connection is used again. S3 closes it after 20 seconds.
const KEPT: Duration = Duration::from_secs(15);
/// The most idle connections.
const MOST_IDLE: usize = 64;
/// The setting that errors of TLS name.
const AUTHORITY: &str = "authority in [bucket]";

/// Opens connections without TLS. It may refuse addresses.
pub trait Sockets: Send + Sync + fmt::Debug {
    /// Connects to an address.
    fn connect<'a>(&'a self, address: &'a HostPort) -> BoxFuture<'a, io::Result<Box<dyn Stream>>>;

    /// Decides about an address to which a proxy connects.
    ///
    /// # Errors
    /// Fails if the address must not be reached.
    fn check(&self, address: &HostPort) -> io::Result<()>;
}

/// Connects to any address.
#[derive(Debug)]
struct Tcp;

impl Sockets for Tcp {
    fn connect<'a>(&'a self, address: &'a HostPort) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let socket = TcpStream::connect((address.host.as_str(), address.port)).await?;
            socket.set_nodelay(true).map(|()| Box::new(socket) as Box<dyn Stream>)
        })
    }

    fn check(&self, _address: &HostPort) -> io::Result<()> {
        Ok(())
    }
}

/// Why a request has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The server has not got the request.
    #[error("{0}")]
    NotSent(String),
    /// The server may have got it.
    #[error("{0}")]
    Unanswered(String),
}

/// The HTTP client of a store. Clones share their connections.
#[derive(Clone, Debug)]
pub(super) struct Transport {
    sockets: Arc<dyn Sockets>,
    /// A store without TLS works on a machine without certificates, so the error waits for a request that needs them.
    tls: Result<millrace_tls::Client, TlsError>,
    proxy: Option<Proxy>,
    /// The idle connections, each with the end of its last request. The newest is the last.
    idle: Arc<Mutex<Vec<(Link, Instant)>>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Server {
    address: HostPort,
    has_tls: bool,
    proxy: Option<Proxy>,
}

/// A connection. To drop it ends its task, even if the server does not read.
#[derive(Debug)]
struct Link {
    server: Server,
    connection: Connection,
    meter: Arc<Meter>,
}

impl Drop for Link {
    fn drop(&mut self) {
        self.meter.is_closed.store(true, Ordering::SeqCst);
        self.meter.task.wake();
    }
}

impl Transport {
    /// Reads the trusted certificates. It blocks.
    pub(super) fn new(options: &CloudOptions) -> Result<Self, TlsError> {
        let tls =
            millrace_tls::Client::with_names(&options.tls, AUTHORITY, "endpoint in [bucket] to a port that does not");
        if options.endpoint.as_ref().is_none_or(|endpoint| endpoint.has_tls) {
            tls.as_ref().map_err(TlsError::clone)?;
        }
        Ok(Self::through(Arc::new(Tcp), tls, options.proxy.clone()))
    }

    pub(super) fn through(
        sockets: Arc<dyn Sockets>,
        tls: Result<millrace_tls::Client, TlsError>,
        proxy: Option<Proxy>,
    ) -> Self {
        Self { sockets, tls, proxy, idle: Arc::default() }
    }

    /// Sends a request with an absolute URL, and reads an answer of at most `limit` bytes.
    pub(super) async fn exchange(&self, request: HttpRequest, limit: usize) -> Result<Response<Bytes>, RequestError> {
        let (server, request) = addressed(request, self.proxy.as_ref())
            .ok_or_else(|| RequestError::NotSent("a URL has no host".to_owned()))?;
        let address = &server.address;
        let link =
            timeout(CONNECT_TIME, self.link(&server)).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let mut link = link.map_err(|error| RequestError::NotSent(format!("cannot connect to {address}: {error}")))?;
        let is_read = request.method().is_safe();
        let head = link.connection.send(request);
        let mut whole = pin!(async move { read_whole(head.await?, limit).await });
        let response = loop {
            link.meter.bytes.store(0, Ordering::Relaxed);
            match timeout(STALL_TIME, &mut whole).await {
                Ok(response) => break response,
                Err(_) if link.meter.bytes.load(Ordering::Relaxed) >= LEAST_PROGRESS => {}
                Err(_) => {
                    return Err(RequestError::Unanswered(format!(
                        "the request to {address} has stalled for {STALL_TIME:?}"
                    )));
                }
            }
        };
        let response = response.map_err(|error| {
            let reason = error.io().map_or_else(|| error.to_string(), ToString::to_string);
            RequestError::Unanswered(format!("the request to {address} has failed: {reason}"))
        })?;
        // A server can refuse a write before it has the whole body.
        if is_read || response.status().is_success() {
            let mut idle = lock(&self.idle);
            if idle.len() == MOST_IDLE {
                idle.remove(0);
            }
            idle.push((link, Instant::now()));
        }
        Ok(response)
    }

    fn take_idle(&self, server: &Server) -> Option<Link> {
        let mut idle = lock(&self.idle);
        idle.retain(|(_, used)| used.elapsed() < KEPT);
        let newest = idle.iter().rposition(|(link, _)| link.server == *server)?;
        Some(idle.remove(newest).0)
    }

    async fn link(&self, server: &Server) -> io::Result<Link> {
        while let Some(mut link) = self.take_idle(server) {
            if link.connection.is_usable().await {
                return Ok(link);
            }
        }
        let socket = self.connect(server).await?;
        let stream: Box<dyn Stream> = if server.has_tls {
            let tls = self.tls.as_ref().map_err(|error| io::Error::other(error.clone()))?;
            Box::new(tls.connect(&server.address.host, socket).await?)
        } else {
            socket
        };
        let meter = Arc::new(Meter::default());
        let connection = Connection::open(Metered { stream, meter: Arc::clone(&meter) }).await;
        Ok(Link { server: server.clone(), connection: connection.map_err(io::Error::other)?, meter })
    }

    /// Opens a stream to a server, or to the proxy that takes its requests.
    async fn connect(&self, server: &Server) -> io::Result<Box<dyn Stream>> {
        let Server { address, has_tls, proxy } = server;
        // RFC 6761 gives all names below localhost to this machine, but not every resolver knows that.
        let is_local = address.host.ends_with(".localhost");
        let machine = if is_local { HostPort::new("localhost", address.port) } else { address.clone() };
        let Some(proxy) = proxy else { return self.sockets.connect(&machine).await };
        self.sockets.check(&machine)?;
        let failed = |reason: String| io::Error::other(format!("the proxy {} {reason}", proxy.address));
        let socket = self.sockets.connect(&proxy.address).await;
        let socket = socket.map_err(|error| failed(format!("cannot be reached: {error}")))?;
        if !*has_tls {
            return Ok(socket);
        }
        let mut request = Request::connect(address.to_string()).header(HOST, address.to_string());
        if let Some(value) = &proxy.authorization {
            request = request.header(PROXY_AUTHORIZATION, value.0.as_slice());
        }
        let request = request.body(()).map_err(io::Error::other)?;
        let answer = tunnel(socket, request).await.map_err(|error| failed(format!("has failed: {error}")))?;
        answer.map_err(|status| failed(format!("answers {status}")))
    }
}

/// Reads a response. A chunk is copied as it arrives, so that neither it nor the connection needs new memory.
async fn read_whole(response: Response<Incoming>, limit: usize) -> Result<Response<Bytes>, Error> {
    let len = response.body().size_hint().exact().and_then(|len| usize::try_from(len).ok());
    let Some(len) = len.filter(|len| *len <= Buffer::BLOCK.min(limit)) else {
        return read_body(response, limit).await;
    };
    let ((head, mut body), mut buffer) = (response.into_parts(), Buffer::with_room(len));
    while let Some(frame) = body.frame().await {
        if let Some(bytes) = frame.map_err(|error| Error::Body(error.into()))?.data_ref() {
            buffer.extend(bytes);
        }
    }
    Ok(Response::from_parts(head, buffer.into()))
}

/// Splits a request into its server and what is sent there.
fn addressed(request: HttpRequest, proxy: Option<&Proxy>) -> Option<(Server, Request<Body>)> {
    let (mut head, body) = request.into_parts();
    let has_tls = head.uri.scheme_str()? != "http";
    let (host, default_port) = (head.uri.host()?, if has_tls { 443 } else { 80 });
    let port = head.uri.port_u16().unwrap_or(default_port);
    let server = Server { address: HostPort::new(host, port), has_tls, proxy: proxy.cloned() };
    // The signature of S3 covers the header in this form.
    let host = if port == default_port { host.to_owned() } else { format!("{host}:{port}") };
    head.headers.insert(HOST, HeaderValue::from_str(&host.to_ascii_lowercase()).ok()?);
    head.headers.insert(USER_AGENT, HeaderValue::from_static(concat!("millrace/", env!("CARGO_PKG_VERSION"))));
    let query = head.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut origin = String::new();
    if let Some(proxy) = proxy.filter(|_| !has_tls) {
        origin = format!("http://{host}");
        if let Some(value) = &proxy.authorization {
            head.headers.insert(PROXY_AUTHORIZATION, HeaderValue::from_bytes(&value.0).ok()?);
        }
    }
    head.uri = format!("{origin}{}{query}", head.uri.path()).parse::<Uri>().ok()?;
    Some((server, Request::from_parts(head, body.map_err(boxed).boxed_unsync())))
}

/// Returns true if the library asks the machine's own platform for credentials, which a proxy cannot do for it. These
/// services have no TLS, and all requests to a store with their methods have a purpose.
fn is_for_metadata_service(request: &HttpRequest) -> bool {
    request.uri().scheme_str() == Some("http")
        && [Method::GET, Method::PUT].contains(request.method())
        && request.extensions().get::<Purpose>().is_none()
}

fn boxed(error: HttpError) -> Box<dyn std::error::Error + Send + Sync> {
    Box::new(error)
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let failed = |error: RequestError| HttpError::new_boxed(HttpErrorKind::Unknown, error.into());
        let direct = is_for_metadata_service(&request).then(|| Self { proxy: None, ..self.clone() });
        let response =
            direct.as_ref().unwrap_or(self).exchange(request, crate::store::LARGEST).await.map_err(failed)?;
        Ok(response.map(HttpResponseBody::from))
    }
}

/// What a connection and its stream share.
#[derive(Debug, Default)]
struct Meter {
    /// The bytes that were read and written.
    bytes: AtomicUsize,
    is_closed: AtomicBool,
    task: AtomicWaker,
}

/// A stream that counts its bytes, and fails once its [`Link`] is dropped.
struct Metered {
    stream: Box<dyn Stream>,
    meter: Arc<Meter>,
}

impl Metered {
    fn open(&mut self, cx: &Context<'_>) -> io::Result<Pin<&mut Box<dyn Stream>>> {
        self.meter.task.register(cx.waker());
        if self.meter.is_closed.load(Ordering::SeqCst) {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(Pin::new(&mut self.stream))
    }

    fn count(&self, bytes: usize) -> usize {
        self.meter.bytes.fetch_add(bytes, Ordering::Relaxed);
        bytes
    }
}

impl AsyncRead for Metered {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        ready!(self.open(cx)?.poll_read(cx, into))?;
        self.count(into.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Metered {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(self.open(cx)?.poll_write_vectored(cx, slices))?;
        Poll::Ready(Ok(self.count(written)))
    }

    /// Otherwise hyper would copy each body into a buffer of its own.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open(cx)?.poll_shutdown(cx)
    }
}
