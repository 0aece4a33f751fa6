//! A minimal HTTP client for the REST interfaces of programs under test.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;

/// Sends a request to a port on this machine, with an optional JSON body. Returns the status and the body of the
/// response, or `None` if there is no response.
pub fn call(port: u16, method: &str, path: &str, body: Option<&Value>) -> Option<(u16, String)> {
    send(port, method, path, "application/json", &body.map(Value::to_string).unwrap_or_default())
}

/// Like [`call`], with a body of any type.
pub fn send(port: u16, method: &str, path: &str, kind: &str, body: &str) -> Option<(u16, String)> {
    request(port, method, path, &format!("Content-Type: {kind}\r\n"), body)
}

/// Like [`call`], with these lines in the header.
pub fn request(port: u16, method: &str, path: &str, lines: &str, body: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(60))).ok()?;
    let length = body.len();
    // With version 1.0 the server closes the connection after the response.
    let host = format!("Host: 127.0.0.1:{port}\r\nConnection: close\r\n");
    let head = format!("{method} {path} HTTP/1.0\r\n{host}{lines}Content-Length: {length}\r\n\r\n");
    stream.write_all(format!("{head}{body}").as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    let status = head.split_whitespace().nth(1)?.parse().ok()?;
    Some((status, body.to_owned()))
}
