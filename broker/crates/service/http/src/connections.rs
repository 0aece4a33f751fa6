//! Accepts the connections of the HTTP port and closes those on which nothing happens.
//!
//! Invariant: no client keeps a connection or a part of its memory for longer than [`SILENCE`] without sending or reading anything, unless
//! its request is being handled. So clients that hang or were cut off cannot use up the connections or the file descriptors. If there are too many
//! connections, a new one replaces the one that has been idle for the longest time.

use super::peer::{Https, Peer};
use super::{HttpContext, guard, probes, routes};
use axum::Router;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use futures::future::{BoxFuture, Shared};
use futures::{FutureExt, Stream, StreamExt, stream};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use millrace_access::Authorizer;
use millrace_cluster::StartProgress;
use millrace_login::LocalUser;
use millrace_model::lock;
use millrace_tls::Endpoint;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};

/// The time after which a connection is closed if its client sends no complete request header, no more of a body, or does not read the
/// response. It is longer than the usual interval between two scrapes of the metrics.
pub(super) const SILENCE: Duration = Duration::from_secs(75);
/// The most connections. Further ones wait until one is idle, which is then closed.
pub(super) const MOST_CONNECTIONS: usize = 400;
/// The delay after a connection could not be accepted. Usually the process is out of file descriptors.
const ACCEPT_AGAIN: Duration = Duration::from_secs(1);

/// The time for an idle connection to close before another one is closed.
const CLOSE_AGAIN: Duration = Duration::from_millis(100);

/// The time to read the last response of a connection that another one replaces.
const LAST_RESPONSE: Duration = Duration::from_secs(5);

/// Completes when the port is closed.
type Stop = Shared<BoxFuture<'static, ()>>;

/// The connections that wait for their clients, in the order in which they began to wait.
#[derive(Debug, Default)]
struct IdleConnections(Mutex<(u64, BTreeMap<u64, Arc<Notify>>)>);

impl IdleConnections {
    /// Adds a connection. Returns its position.
    fn add(&self, close: &Arc<Notify>) -> u64 {
        let (next, idle) = &mut *lock(&self.0);
        *next += 1;
        idle.insert(*next, Arc::clone(close));
        *next
    }

    fn remove(&self, position: u64) {
        lock(&self.0).1.remove(&position);
    }

    fn close_first(&self) {
        if let Some((_, close)) = lock(&self.0).1.pop_first() {
            close.notify_one();
        }
    }
}

/// The state of one connection.
#[derive(Clone, Debug)]
struct Connection {
    idle: Arc<IdleConnections>,
    position: Arc<Mutex<u64>>,
    /// Asks the connection to close.
    close: Arc<Notify>,
    /// Ends a request whose body is incomplete.
    closing: Arc<Notify>,
    /// Its place among the [`MOST_CONNECTIONS`].
    place: Arc<Mutex<Option<OwnedSemaphorePermit>>>,
}

impl Connection {
    fn new(idle: Arc<IdleConnections>) -> Self {
        let connection = Self {
            idle,
            position: Arc::default(),
            close: Arc::default(),
            closing: Arc::default(),
            place: Arc::default(),
        };
        connection.begin_wait();
        connection
    }

    /// The client must send something before anything can happen.
    fn begin_wait(&self) {
        let mut position = lock(&self.position);
        // A request can end before its body does.
        self.idle.remove(*position);
        *position = self.idle.add(&self.close);
    }

    fn end_wait(&self) {
        self.idle.remove(*lock(&self.position));
    }
}

/// The connection of a response that lasts, such as a stream of events. The handler must limit the number of those.
#[derive(Clone, Default)]
pub struct Lasting(Option<(Connection, Stop)>);

impl Lasting {
    /// Keeps new connections from replacing this one.
    pub(crate) fn keep(&self) {
        self.0.iter().for_each(|(connection, _)| connection.end_wait());
    }

    /// Lets them replace it again, because the response has ended.
    pub(crate) fn release(&self) {
        self.0.iter().for_each(|(connection, _)| connection.begin_wait());
    }

    /// Gives the place of the connection to another one.
    pub(crate) fn free_place(&self) {
        self.0.iter().for_each(|(connection, _)| drop(lock(&connection.place).take()));
    }

    /// Completes when the port is closed.
    pub async fn stopped(&self) {
        match &self.0 {
            Some((_, stop)) => stop.clone().await,
            None => std::future::pending().await,
        }
    }
}

/// How long a request waits for the start of the node, unless it is a probe.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// What the port needs from a node that has started.
#[derive(Debug)]
pub struct StartedNode {
    router: Router,
    /// Audits refused handshakes.
    authorizer: Option<Arc<Authorizer>>,
}

impl StartedNode {
    /// Builds all paths.
    pub fn new(context: HttpContext) -> Self {
        let authorizer = Some(Arc::clone(context.guard.authorizer()));
        Self { router: routes::router(context), authorizer }
    }
}

/// The paths of the port. Only probes are answered before the node has started.
#[derive(Debug)]
pub struct HttpPort {
    starting: Router,
    started: watch::Receiver<Option<StartedNode>>,
}

impl HttpPort {
    /// Returns the paths of a node that starts. All paths are served as soon as `started` has a value.
    pub fn new(
        admission: guard::Admission,
        progress: StartProgress,
        started: watch::Receiver<Option<StartedNode>>,
    ) -> Arc<Self> {
        Arc::new(Self { starting: probes::starting(admission, progress), started })
    }

    fn authorizer(&self) -> Option<Arc<Authorizer>> {
        self.started.borrow().as_ref().and_then(|node| node.authorizer.clone())
    }

    async fn router(&self, path: &str) -> TowerToHyperService<Router> {
        let limit = if guard::is_probe(path) { Duration::ZERO } else { START_TIMEOUT };
        let mut started = self.started.clone();
        let router = match tokio::time::timeout(limit, started.wait_for(Option::is_some)).await {
            Ok(Ok(node)) => node.as_ref().map(|node| node.router.clone()),
            _ => None,
        };
        TowerToHyperService::new(router.unwrap_or_else(|| self.starting.clone()))
    }
}

/// Serves, with TLS if there is an endpoint, until `stop` is done. Requests that are being handled are then finished.
pub fn serve(
    tls: Option<Arc<Endpoint>>,
    listener: Arc<TcpListener>,
    port: Arc<HttpPort>,
    stop: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let https = tls.map(Https::new);
        let stop: Stop = stop.shared();
        let (places, idle) = (Arc::new(Semaphore::new(MOST_CONNECTIONS)), Arc::<IdleConnections>::default());
        loop {
            let next = async {
                let stream = listener.accept().await?;
                Ok::<_, io::Error>((stream, place(&places, &idle).await))
            };
            let accepted = tokio::select! {
                biased;
                () = stop.clone() => return,
                next = next => next,
            };
            match accepted {
                Ok((stream, place)) => {
                    let state = Connection::new(Arc::clone(&idle));
                    *lock(&state.place) = place;
                    let connection = open(stream, https.clone(), Arc::clone(&port), stop.clone(), state.clone());
                    tokio::spawn(connection.map(move |()| drop(lock(&state.place).take())));
                }
                Err(error) => {
                    tracing::warn!(%error, "a connection to the HTTP port could not be accepted");
                    tokio::time::sleep(ACCEPT_AGAIN).await;
                }
            }
        }
    })
}

/// Returns a place for a new connection. If there is none, closes the connections that have been idle for the longest time.
async fn place(places: &Arc<Semaphore>, idle: &IdleConnections) -> Option<OwnedSemaphorePermit> {
    if let Ok(place) = Arc::clone(places).try_acquire_owned() {
        return Some(place);
    }
    loop {
        idle.close_first();
        if let Ok(place) = tokio::time::timeout(CLOSE_AGAIN, Arc::clone(places).acquire_owned()).await {
            // The semaphore is never closed.
            return place.ok();
        }
    }
}

/// A stream with or without TLS, so that the server is compiled once.
trait AnyStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> AnyStream for S {}

/// A connection counts as idle during its handshake, so half handshakes make room for new connections.
async fn open(
    (stream, from): (TcpStream, SocketAddr),
    https: Option<Arc<Https>>,
    port: Arc<HttpPort>,
    stop: Stop,
    state: Connection,
) {
    close_if_unread(&stream);
    // The last piece of a response must not wait for the acknowledgement of the one before.
    drop(stream.set_nodelay(true));
    let user = LocalUser::of(&stream);
    let Some(https) = https else {
        return serve_connection(Box::new(stream), Peer::new(from).opened_by(user), port, stop, state).await;
    };
    let authorizer = port.authorizer();
    let accepted = tokio::select! {
        biased;
        () = state.close.notified() => None,
        () = stop.clone() => None,
        accepted = https.accept(stream, from, authorizer.as_deref()) => accepted,
    };
    match accepted {
        Some((stream, peer)) => serve_connection(Box::new(stream), peer.opened_by(user), port, stop, state).await,
        None => state.end_wait(),
    }
}

async fn serve_connection(stream: Box<dyn AnyStream>, peer: Peer, port: Arc<HttpPort>, stop: Stop, state: Connection) {
    tracing::debug!(host = %peer.host, certified = ?peer.certified, "a connection to the HTTP port has begun");
    let mut server = http1::Builder::new();
    // This includes the time between two requests.
    server.timer(TokioTimer::new()).header_read_timeout(SILENCE);
    let lasting = Lasting(Some((state.clone(), stop.clone())));
    let answer = service_fn(async |mut request: hyper::Request<Incoming>| {
        state.end_wait();
        request.extensions_mut().insert(state.clone());
        request.extensions_mut().insert(lasting.clone());
        request.extensions_mut().insert(peer.clone());
        let response = port.router(request.uri().path()).await.call(request).await;
        state.begin_wait();
        response
    });
    let mut connection = pin!(server.serve_connection(TokioIo::new(stream), answer));
    let must_close = async {
        tokio::select! {
            biased;
            () = state.close.notified() => {}
            reason = peer.ended() => tracing::info!(host = %peer.host, %reason, "a connection to the HTTP port is closed"),
        }
    };
    tokio::select! {
        biased;
        ended = connection.as_mut() => log(ended),
        () = must_close => {
            // The client may still be reading a response.
            connection.as_mut().graceful_shutdown();
            state.closing.notify_waiters();
            let _ = tokio::time::timeout(LAST_RESPONSE, connection).await;
        }
        () = stop => {
            connection.as_mut().graceful_shutdown();
            log(connection.await);
        }
    }
    state.end_wait();
}

fn log(ended: hyper::Result<()>) {
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection to the HTTP port has ended");
    }
}

/// Lets Linux close the connection if the client does not read a response. Elsewhere it stays until a new one replaces it.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux has the option"))]
fn close_if_unread(stream: &TcpStream) {
    #[cfg(target_os = "linux")]
    if millrace_model::uses_linux_calls() {
        let ms = u32::try_from(SILENCE.as_millis()).unwrap_or(u32::MAX);
        if let Err(error) = rustix::net::sockopt::set_tcp_user_timeout(stream, ms) {
            tracing::debug!(%error, "the timeout of a connection to the HTTP port cannot be set");
        }
    }
}

/// Ends a request whose body stops for [`SILENCE`], or whose connection is needed or ended while the body is incomplete.
pub(super) fn limit_body(request: Request) -> Request {
    let (parts, body) = request.into_parts();
    let body = match parts.extensions.get::<Connection>().zip(parts.extensions.get::<Peer>()) {
        Some((connection, peer)) if !body.is_end_stream() => {
            Body::from_stream(unless_silent(body, connection.clone(), peer.clone()))
        }
        _ => body,
    };
    Request::from_parts(parts, body)
}

fn unless_silent(
    body: Body,
    connection: Connection,
    peer: Peer,
) -> impl Stream<Item = Result<Bytes, axum::Error>> + Send {
    stream::unfold(Some((body.into_data_stream(), connection, peer)), |rest| async move {
        let (mut chunks, connection, peer) = rest?;
        connection.begin_wait();
        let chunk = tokio::select! {
            biased;
            _ = peer.ended() => None,
            chunk = tokio::time::timeout(SILENCE, chunks.next()) => chunk.ok(),
            () = connection.closing.notified() => None,
        };
        connection.end_wait();
        match chunk {
            Some(chunk) => Some((chunk?, Some((chunks, connection, peer)))),
            None => Some((Err(axum::Error::new(io::Error::from(io::ErrorKind::TimedOut))), None)),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_control_testing::Port;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::{Instant, timeout};

    const REQUEST: &[u8] = b"GET /health HTTP/1.1\r\nhost: localhost\r\n\r\n";

    async fn connect(port: &Port, sent: &[u8]) -> TcpStream {
        let mut stream = TcpStream::connect(port.base.trim_start_matches("http://")).await.unwrap();
        stream.write_all(sent).await.unwrap();
        stream
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_starts_answers_probes_and_lets_other_requests_wait() {
        let listener = Arc::new(TcpListener::bind("127.0.0.1:0").await.unwrap());
        let (address, progress) = (listener.local_addr().unwrap(), StartProgress::default());
        progress.set("all seeds must answer: b:1 is down");
        for (token, expected) in
            [(None, "starting: all seeds must answer: b:1 is down\n"), (Some("secret"), "starting\n")]
        {
            let admission = guard::Admission { token: token.map(Arc::from), ..Default::default() };
            let (_starting, started) = watch::channel(None);
            let port = HttpPort::new(admission, progress.clone(), started);
            let serving = tokio::spawn(serve(None, Arc::clone(&listener), port, Box::pin(std::future::pending())));
            let get = async |path: &str| {
                let mut stream = TcpStream::connect(address).await.unwrap();
                let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
                stream.write_all(request.as_bytes()).await.unwrap();
                let mut answer = String::new();
                stream.read_to_string(&mut answer).await.unwrap();
                answer
            };
            let began = Instant::now();
            for (path, status) in [("/health", "200 OK"), ("/ready", "503 Service Unavailable")] {
                let answer = get(path).await;
                assert!(answer.starts_with(&format!("HTTP/1.1 {status}")) && answer.ends_with(expected), "{answer}");
            }
            assert!(began.elapsed() < START_TIMEOUT);
            let answer = get("/v1/status").await;
            assert_eq!(answer.contains("the node is starting: all seeds must answer"), token.is_none(), "{answer}");
            assert!(began.elapsed() >= START_TIMEOUT);
            serving.abort();
        }
    }

    /// Time is paused and advances when all tasks wait.
    #[tokio::test(start_paused = true)]
    async fn connections_on_which_the_client_is_silent_are_closed() {
        let port = Port::with_echo().await;
        let body = b"POST /v1/echo HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: 9\r\n\r\n{";
        for (what, sent) in
            [("no request", &b""[..]), ("half a header", &REQUEST[..30]), ("a request", REQUEST), ("half a body", body)]
        {
            let mut stream = connect(&port, sent).await;
            let mut answer = Vec::new();
            let ended = timeout(4 * SILENCE, stream.read_to_end(&mut answer)).await;
            assert!(ended.is_ok(), "after {what} the connection stays open");
            let is_answered = answer.starts_with(b"HTTP/1.1 200 OK");
            assert_eq!(is_answered, what == "a request", "{what}: {}", String::from_utf8_lossy(&answer));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_connection_replaces_the_one_that_has_been_idle_for_the_longest_time() {
        let port = Port::with_echo().await;
        let began = Instant::now();
        let mut silent = Vec::new();
        for _ in 0..MOST_CONNECTIONS {
            silent.push(connect(&port, b"").await);
        }
        let mut answer = [0; 15];
        let mut first = silent.remove(0);
        first.write_all(REQUEST).await.unwrap();
        // The first connection is now the last one that became idle.
        for stream in [&mut first, &mut connect(&port, REQUEST).await] {
            stream.read_exact(&mut answer).await.unwrap();
            assert_eq!(&answer, b"HTTP/1.1 200 OK");
        }
        assert_eq!(silent[0].read(&mut answer).await.unwrap(), 0, "it was closed");
        assert!(began.elapsed() < SILENCE / 2, "{:?}", began.elapsed());
        assert!(timeout(SILENCE / 4, silent[1].read(&mut answer)).await.is_err(), "it is still open");
    }

    #[tokio::test(start_paused = true)]
    async fn half_sent_requests_do_not_delay_others() {
        let port = Port::with_echo().await;
        let mut half_sent = Vec::new();
        for _ in 0..MOST_CONNECTIONS {
            let half = b"POST /v1/echo HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: 9\r\n\r\n{";
            half_sent.push(connect(&port, half).await);
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
        let began = Instant::now();
        let mut answer = [0; 15];
        connect(&port, REQUEST).await.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer, b"HTTP/1.1 200 OK");
        assert!(began.elapsed() < LAST_RESPONSE, "{:?}", began.elapsed());
    }

    #[tokio::test]
    async fn a_response_that_the_client_reads_is_not_cut_off_by_new_connections() {
        const LENGTH: usize = 16 << 20;
        let router = Router::new().fallback(async || vec![b'x'; LENGTH]);
        let (_, started) = watch::channel(Some(StartedNode { router, authorizer: None }));
        let port = HttpPort::new(guard::Admission::default(), StartProgress::default(), started);
        let listener = Arc::new(TcpListener::bind("127.0.0.1:0").await.unwrap());
        let address = listener.local_addr().unwrap();
        let serving = tokio::spawn(serve(None, listener, port, Box::pin(std::future::pending())));
        let mut reader = TcpStream::connect(address).await.unwrap();
        reader.write_all(b"GET /large HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").await.unwrap();
        let mut answer = vec![0];
        reader.read_exact(&mut answer).await.unwrap();
        let mut others = Vec::new();
        for _ in 0..MOST_CONNECTIONS {
            others.push(TcpStream::connect(address).await.unwrap());
        }
        // To make room for the last connection, the port asks that of the reader to close, and then the next one.
        assert_eq!(others[0].read(&mut [0]).await.unwrap(), 0);
        // A paused clock stands still while a blocking task runs, so the reader cannot miss `LAST_RESPONSE`.
        tokio::time::pause();
        let (_reading, ended) = std::sync::mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || ended.recv());
        reader.read_to_end(&mut answer).await.unwrap();
        assert!(answer.len() > LENGTH, "{} bytes", answer.len());
        serving.abort();
    }
}
