//! An HTTP server in memory that stands for every address, and answers from a script.

use futures::future::BoxFuture;
use millrace_model::lock;
use millrace_peer::{Dial, PeerStream};
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream};

/// In the place of a status: the connection is closed.
pub const LOST: u16 = 0;

#[derive(Clone, Debug, Default)]
pub struct Script {
    answers: Arc<Mutex<VecDeque<(u16, String)>>>,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Script {
    pub fn answer(&self, answers: &[(u16, &str)]) {
        lock(&self.answers).extend(answers.iter().map(|(status, body)| (*status, (*body).to_owned())));
    }

    /// Checks all requests since the last call. Each must have the parts between the bars, and lack those with `!`.
    #[track_caller]
    pub fn got(&self, expected: &[&str]) {
        let requests = std::mem::take(&mut *lock(&self.requests));
        assert_eq!(requests.len(), expected.len(), "{requests:#?}");
        for (request, parts) in requests.iter().zip(expected) {
            for part in parts.split('|') {
                assert_ne!(
                    request.contains(part.trim_start_matches('!')),
                    part.starts_with('!'),
                    "{part} in {request}"
                );
            }
        }
    }

    async fn serve(self, stream: DuplexStream) -> Option<()> {
        let mut stream = BufReader::new(stream);
        loop {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                stream.read_line(&mut head).await.ok().filter(|read| *read > 0)?;
            }
            let len = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let mut body = vec![0; len.unwrap_or(0)];
            stream.read_exact(&mut body).await.ok()?;
            lock(&self.requests).push(head + &String::from_utf8_lossy(&body));
            let (status, body) = lock(&self.answers).pop_front().filter(|(status, _)| *status != LOST)?;
            let headers = format!("etag: \"1\"\r\nlocation: http://other.test/\r\ncontent-length: {}", body.len());
            stream.write_all(format!("HTTP/1.1 {status} X\r\n{headers}\r\n\r\n{body}").as_bytes()).await.ok()?;
        }
    }
}

impl Dial for Script {
    /// Only the port 80 is granted.
    fn dial(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn PeerStream>>> {
        let (client, server) = tokio::io::duplex(1 << 16);
        tokio::spawn(self.clone().serve(server));
        let stream = address.ends_with(":80").then(|| Box::new(client) as Box<dyn PeerStream>);
        Box::pin(std::future::ready(stream.ok_or_else(|| io::Error::other("not granted"))))
    }
}
