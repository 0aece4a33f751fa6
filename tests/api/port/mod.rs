//! What the HTTP port has for browsers and tools: the console's files, sessions, pages of lists, and its description.

mod description;
mod files;
mod oidc;
mod relay;
mod rights;
mod sessions;

use millrace_tests::node::Node;
use serde_json::Value;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

const TOKEN: &str = "a-token-of-some-length";
const ADMIN: &str = "Authorization: Bearer a-token-of-some-length";
const CONSOLE: &str = "X-Millrace-Console: 1";

/// Starts a node that has a token file. `rest` follows the keys of the top level.
fn start(rest: &str) -> Node {
    let mut node = Node::new();
    std::fs::write(node.dir().join("token"), TOKEN).unwrap();
    node.start(&format!("listen = '127.0.0.1:<kafka>'\nhttp-token-file = 'token'\n{rest}"));
    node
}

#[derive(Debug)]
struct Response {
    status: u16,
    head: String,
    body: String,
}

impl Response {
    fn headers<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let all = self.head.lines().filter_map(|line| line.split_once(": "));
        all.filter(move |(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    fn header<'a>(&'a self, name: &'a str) -> &'a str {
        self.headers(name).next().unwrap_or_default()
    }

    /// Returns the header with which a browser sends the first cookie back.
    fn cookie(&self) -> String {
        format!("Cookie: {}", self.header("set-cookie").split(';').next().unwrap())
    }

    #[track_caller]
    fn json(&self) -> Value {
        assert!((200..300).contains(&self.status), "{self:?}");
        serde_json::from_str(&self.body).unwrap()
    }
}

/// Sends a request such as `GET /ui` to a port of this machine, with these lines in its head.
fn send(port: u16, route: &str, lines: &[&str], body: &Value) -> Response {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let host = format!("Host: 127.0.0.1:{port}");
    let host = lines.iter().all(|line| !line.starts_with("Host:")).then_some(host.as_str());
    let head = Vec::from_iter(lines.iter().copied().chain(host)).join("\r\n");
    let of_body = format!("Content-Type: application/json\r\nContent-Length: {}", body.len());
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let request = format!("{route} HTTP/1.0\r\n{head}\r\nConnection: close\r\n{of_body}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).unwrap();
    let mut bytes = Vec::new();
    millrace_tests::patience::during(&route, || stream.read_to_end(&mut bytes)).unwrap();
    let text = String::from_utf8_lossy(&bytes);
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    Response { status: head[9..12].parse().unwrap(), head: head.to_owned(), body: body.to_owned() }
}

fn get(port: u16, path: &str, lines: &[&str]) -> Response {
    send(port, &format!("GET {path}"), lines, &Value::Null)
}
