//! A small HTTP/1.1 server for the tests of the HTTP connectors. It records each request.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Instant;

use millrace_tls::rustls::{ServerConfig, ServerConnection, Stream};

/// A request that the server has read.
#[derive(Clone, Debug)]
pub struct Request {
    /// The path and the query.
    pub target: String,
    /// The headers, with names in lower case.
    pub headers: BTreeMap<String, String>,
    pub body: String,
    pub arrival: Instant,
}

impl Request {
    /// Returns a query parameter that is a number.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.target.split(['?', '&']).find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
    }
}

/// Returns the text of a response.
pub fn response(status: u16, headers: &[(&str, &str)], body: &str) -> String {
    let mut text = format!("HTTP/1.1 {status} Status\r\ncontent-length: {}\r\n", body.len());
    for (name, value) in headers {
        write!(text, "{name}: {value}\r\n").expect("a String grows");
    }
    text + "\r\n" + body
}

/// What the server does with a request.
pub enum Reply {
    Send(String),
    /// It keeps the connection open and never responds.
    Ignore,
    /// It closes the connection after this text, which is what a client sees of a server that is killed.
    Close(String),
}

/// A server that runs until the process ends.
pub struct Server {
    pub address: String,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Server {
    /// Starts a server. `reply` gets each request and the number of earlier ones.
    pub fn start(reply: impl FnMut(&Request, usize) -> Reply + Send + 'static) -> Self {
        Self::start_with(None, reply)
    }

    /// Like [`Self::start`], with TLS if there is a config.
    pub fn start_with(
        tls: Option<Arc<ServerConfig>>,
        reply: impl FnMut(&Request, usize) -> Reply + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("an address").to_string();
        let (requests, reply) = (Arc::new(Mutex::new(Vec::new())), Mutex::new(reply));
        let recorded = Arc::clone(&requests);
        let handle = move |request: Request| {
            let mut recorded = recorded.lock().expect("no handler has panicked");
            let reply = reply.lock().expect("no handler has panicked")(&request, recorded.len());
            recorded.push(request);
            reply
        };
        thread::spawn(move || {
            thread::scope(|scope| {
                for mut stream in listener.incoming().flatten() {
                    let (tls, handle) = (tls.clone(), &handle);
                    scope.spawn(move || {
                        let Some(tls) = tls else { return serve(stream, handle) };
                        serve(Stream::new(&mut ServerConnection::new(tls).ok()?, &mut stream), handle);
                        // With unread bytes, the connection would be reset, and the client might not get the alert.
                        stream.read_to_end(&mut Vec::new()).ok().map(drop)
                    });
                }
            });
        });
        Self { address, requests }
    }

    /// Returns the URL of a path.
    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// Returns all requests so far.
    pub fn requests(&self) -> Vec<Request> {
        self.requests.lock().expect("no handler has panicked").clone()
    }
}

fn serve(stream: impl Read + Write, handle: &impl Fn(Request) -> Reply) -> Option<()> {
    let mut reader = BufReader::new(stream);
    loop {
        match handle(read(&mut reader)?) {
            Reply::Send(text) => reader.get_mut().write_all(text.as_bytes()).ok()?,
            Reply::Ignore => {}
            Reply::Close(text) => return reader.get_mut().write_all(text.as_bytes()).ok(),
        }
    }
}

fn read(reader: &mut BufReader<impl Read>) -> Option<Request> {
    let mut lines = reader.by_ref().lines();
    let target = lines.next()?.ok()?.split(' ').nth(1)?.to_owned();
    let mut headers = BTreeMap::new();
    while let Some((name, value)) = lines.next()?.ok()?.split_once(':') {
        headers.insert(name.to_lowercase(), value.trim().to_owned());
    }
    let mut body = vec![0; headers.get("content-length").map_or(Some(0), |length| length.parse().ok())?];
    reader.read_exact(&mut body).ok()?;
    Some(Request { target, headers, body: String::from_utf8(body).ok()?, arrival: Instant::now() })
}
