//! An HTTP/1.1 server on loopback whose responses a test chooses.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Instant;

use millrace_tls::rustls::{ServerConfig, ServerConnection, Stream};

/// A request that the server has read.
#[derive(Clone, Debug)]
pub struct Request {
    /// The method, such as `GET`.
    pub method: String,
    /// The path and the query.
    pub target: String,
    /// The version, such as `HTTP/1.1`.
    pub version: String,
    /// The headers, with names in lower case.
    pub headers: BTreeMap<String, String>,
    /// The body. It is empty without `content-length`.
    pub body: Vec<u8>,
    /// The time at which the request was complete.
    pub arrival: Instant,
}

impl Request {
    /// Returns the target without its query.
    pub fn path(&self) -> &str {
        self.target.split_once('?').map_or(&self.target, |(path, _)| path)
    }

    /// Returns a parameter of the query, with its escapes.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        let (_, query) = self.target.split_once('?')?;
        query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
    }

    /// Returns a parameter of the query that is a number.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.parameter(name)?.parse().ok()
    }

    /// Returns the value of a header, or an empty text if the request does not have it.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    /// Returns the body. Panics if it is not UTF-8.
    pub fn text(&self) -> &str {
        str::from_utf8(&self.body).expect("the body is UTF-8")
    }
}

/// Returns the bytes of a response.
pub fn response(status: u16, headers: &[(&str, &str)], body: impl AsRef<[u8]>) -> Vec<u8> {
    let body = body.as_ref();
    let mut head = format!("HTTP/1.1 {status} Status\r\ncontent-length: {}\r\n", body.len());
    for (name, value) in headers {
        write!(head, "{name}: {value}\r\n").expect("a String grows");
    }
    [head.as_bytes(), b"\r\n", body].concat()
}

/// Returns the reply that sends a response without further headers.
pub fn reply(status: u16, body: impl AsRef<[u8]>) -> Reply {
    Reply::Send(response(status, &[], body))
}

/// What the server does with a request.
#[derive(Debug)]
pub enum Reply {
    /// It sends these bytes and keeps the connection open.
    Send(Vec<u8>),
    /// It keeps the connection open and never responds.
    Ignore,
    /// It closes the connection after these bytes. With a part of a response, it looks like a server that is killed.
    Close(Vec<u8>),
    /// It accepts a `CONNECT` like a proxy, and forwards the connection to this port on loopback.
    Tunnel(u16),
}

type Handler = dyn Fn(Request, &TcpStream) -> Reply + Send + Sync;

/// A server that runs until the process ends.
#[derive(Debug)]
pub struct Server {
    /// Its address, `127.0.0.1:PORT`.
    pub address: String,
    /// Its port.
    pub port: u16,
    listener: Arc<ListenerState>,
    requests: Arc<Mutex<Vec<Request>>>,
}

#[derive(Debug, Default)]
struct ListenerState {
    connections: AtomicUsize,
    tls: Mutex<Option<Arc<ServerConfig>>>,
}

impl Server {
    /// Starts a server that handles one request at a time and records it. `handle` gets each request and the number of
    /// earlier ones.
    pub fn start(handle: impl FnMut(&Request, usize) -> Reply + Send + 'static) -> Self {
        let handle = Mutex::new(handle);
        let requests = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&requests);
        let server = Self::concurrent(move |request, _| {
            let mut recorded = recorded.lock().expect("no handler has panicked");
            let reply = handle.lock().expect("no handler has panicked")(&request, recorded.len());
            recorded.push(request);
            reply
        });
        Self { requests, ..server }
    }

    /// Starts a server that handles its connections concurrently and records nothing. `handle` gets each request and
    /// its connection.
    pub fn concurrent(handle: impl Fn(Request, &TcpStream) -> Reply + Send + Sync + 'static) -> Self {
        Self::listen(Arc::new(handle))
    }

    fn listen(handle: Arc<Handler>) -> Self {
        let socket = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = socket.local_addr().expect("an address");
        let listener = Arc::new(ListenerState::default());
        let state = Arc::clone(&listener);
        thread::spawn(move || {
            for connection in socket.incoming().flatten() {
                state.connections.fetch_add(1, Ordering::Relaxed);
                let tls = state.tls.lock().expect("no thread has panicked").clone();
                let handle = Arc::clone(&handle);
                thread::spawn(move || match tls {
                    Some(tls) => serve_tls(tls, &connection, &*handle),
                    None => serve(&connection, &connection, &*handle),
                });
            }
        });
        Self { address: address.to_string(), port: address.port(), listener, requests: Arc::default() }
    }

    /// Gives TLS to the connections that are accepted from now on.
    pub fn set_tls(&self, config: Arc<ServerConfig>) {
        *self.listener.tls.lock().expect("no thread has panicked") = Some(config);
    }

    /// Returns the URL of a path, without TLS.
    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// Returns all recorded requests so far.
    pub fn requests(&self) -> Vec<Request> {
        self.requests.lock().expect("no handler has panicked").clone()
    }

    /// Returns the number of connections that the server has accepted.
    pub fn connections(&self) -> usize {
        self.listener.connections.load(Ordering::Relaxed)
    }
}

fn serve_tls(config: Arc<ServerConfig>, mut connection: &TcpStream, handle: &Handler) -> Option<()> {
    let mut socket = connection;
    serve(Stream::new(&mut ServerConnection::new(config).ok()?, &mut socket), connection, handle);
    // With unread bytes, the connection would be reset, and the client might not get an alert.
    connection.shutdown(Shutdown::Write).ok()?;
    io::copy(&mut connection, &mut io::sink()).ok().map(drop)
}

/// Answers the requests in `stream`, which is the connection or its plaintext, until one side closes it.
fn serve(stream: impl Read + Write, connection: &TcpStream, handle: &Handler) -> Option<()> {
    let mut reader = BufReader::new(stream);
    loop {
        match handle(read(&mut reader)?, connection) {
            Reply::Send(bytes) => send(reader.get_mut(), &bytes)?,
            Reply::Ignore => {}
            Reply::Close(bytes) => return send(reader.get_mut(), &bytes),
            Reply::Tunnel(port) => return tunnel(connection, port),
        }
    }
}

fn send(mut stream: impl Write, bytes: &[u8]) -> Option<()> {
    stream.write_all(bytes).and_then(|()| stream.flush()).ok()
}

fn tunnel(near: &TcpStream, port: u16) -> Option<()> {
    let far = TcpStream::connect(("127.0.0.1", port)).ok()?;
    send(near, b"HTTP/1.1 200 Connection established\r\n\r\n")?;
    let forward = |mut from: &TcpStream, mut to: &TcpStream| {
        drop(io::copy(&mut from, &mut to));
        drop(to.shutdown(Shutdown::Write));
    };
    thread::scope(|scope| {
        scope.spawn(|| forward(near, &far));
        forward(&far, near);
    });
    Some(())
}

/// Returns `None` at the end of the connection.
fn read(reader: &mut BufReader<impl Read + Write>) -> Option<Request> {
    let mut lines = reader.by_ref().lines();
    let first = lines.next()?.ok()?;
    let mut words = first.split(' ').map(str::to_owned);
    let method = words.next()?;
    let target = words.next()?;
    let version = words.next()?;
    let mut headers = BTreeMap::new();
    while let Some((name, value)) = lines.next()?.ok()?.split_once(':') {
        headers.insert(name.to_lowercase(), value.trim().to_owned());
    }
    if headers.contains_key("expect") {
        send(reader.get_mut(), b"HTTP/1.1 100 Continue\r\n\r\n")?;
    }
    let mut body = vec![0; headers.get("content-length").map_or(Some(0), |length| length.parse().ok())?];
    reader.read_exact(&mut body).ok()?;
    Some(Request { method, target, version, headers, body, arrival: Instant::now() })
}
