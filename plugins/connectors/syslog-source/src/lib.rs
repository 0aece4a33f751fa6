//! A source that receives syslog messages over UDP, TCP and TLS. README.md describes it.
//!
//! Anybody who reaches the port can send anything. So no message is rejected, because that could stop the task.

mod config;
mod framing;
mod message;
mod sockets;
mod tls;

use config::{Config, Protocol};
use framing::{Frame, Framer};
use message::Message;
use millrace::connector::{Access, Description, Error, Field, Offsets, Polled, Problem, Source, SourceRecord, Task};
use millrace::{Level, log};
use sockets::{Datagrams, Listener, Stream};
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use tls::{Acceptor, Decrypter};

/// The most reads from one socket before the others have their turn.
const READS: usize = 16;
/// The time after which an incomplete handshake gives its place to a connection that waits.
const HANDSHAKE: Duration = Duration::from_secs(2);

struct Connection {
    stream: Stream,
    tls: Option<Decrypter>,
    sender: String,
    framer: Framer,
    last_message: Instant,
}

/// Turns frames into records.
struct Output {
    topic: String,
    json: Vec<u8>,
}

impl Output {
    fn add(&mut self, frame: Frame<'_>, sender: &str, polled: &mut Polled) {
        let text = String::from_utf8_lossy(frame.bytes);
        let text = text.trim_end_matches(['\n', '\r', '\0']);
        let message = Message { remote_address: sender, truncated: frame.is_truncated, ..Message::parse(text) };
        self.json.clear();
        if !text.is_empty() && serde_json::to_writer(&mut self.json, &message).is_ok() {
            polled.push(&self.topic, SourceRecord { key: Some(sender.as_bytes()), ..SourceRecord::value(&self.json) });
        }
    }
}

impl Connection {
    /// Adds the messages that have arrived. Returns false if the connection has ended.
    fn read(&mut self, output: &mut Output, polled: &mut Polled) -> bool {
        let before = polled.len();
        for _ in 0..READS {
            let bytes = match &mut self.tls {
                Some(tls) => tls.read(&mut self.stream, &self.sender),
                None => self.stream.read(),
            };
            let Some(bytes) = bytes else {
                self.framer.finish(|frame| output.add(frame, &self.sender, polled));
                return false;
            };
            self.framer.push(&bytes, |frame| output.add(frame, &self.sender, polled));
            if bytes.is_empty() || polled.is_full() {
                break;
            }
        }
        if polled.len() > before {
            self.last_message = Instant::now();
        }
        true
    }
}

struct SyslogSource {
    config: Config,
    datagrams: Option<Datagrams>,
    listener: Option<Listener>,
    tls: Option<Acceptor>,
    /// A connection moves to the back when it has been read.
    connections: VecDeque<Connection>,
    output: Output,
}

impl Source for SyslogSource {
    type Config = Config;
    const FIELDS: &[Field] = config::FIELDS;

    fn describe(description: &mut Description) {
        let address = description.address("syslog.listen.address", "syslog.port");
        description.needs("syslog.port", Access::Listen(address));
        if description.get("syslog.listener").is_some_and(|listener| listener.to_uppercase().contains("TLS")) {
            description.needs_tls_files(&["syslog.ssl.ca", "syslog.ssl.certificate", "syslog.ssl.key"]);
        }
    }

    fn validate(config: &Config) -> Vec<Problem> {
        config.problems()
    }

    fn open(config: Config, _: &Task, _: &Offsets) -> Result<Self, Error> {
        let (address, has) = (config.address(), |protocol| config.has(protocol));
        let tls = has(Protocol::Tls).then(|| Acceptor::new(&config)).transpose()?;
        let datagrams = has(Protocol::Udp).then(|| Datagrams::bind(address)).transpose()?;
        let listener = (has(Protocol::Tcp) || tls.is_some()).then(|| Listener::bind(address)).transpose()?;
        let output = Output { topic: config.topic.clone(), json: Vec::new() };
        Ok(Self { config, datagrams, listener, tls, connections: VecDeque::new(), output })
    }

    fn poll(&mut self, wait: Duration, polled: &mut Polled) -> Result<(), Error> {
        // Without room, a new connection waits in the kernel's queue, and must not end the wait.
        let has_room = self.connections.len() < self.config.syslog_max_connections || self.idlest().is_some();
        let streams = self.connections.iter().map(|connection| &connection.stream);
        let ready = sockets::wait(streams, self.datagrams.as_ref(), self.listener.as_ref().filter(|_| has_room), wait);
        if ready.has_datagrams {
            self.receive(polled)?;
        }
        let mut served = Vec::new();
        for is_ready in ready.streams {
            let Some(mut connection) = self.connections.pop_front() else { break };
            // One connection is read in any case, so that a flood of datagrams does not starve them all.
            if !is_ready || (polled.is_full() && !served.is_empty()) {
                self.connections.push_back(connection);
            } else {
                served.push(connection.read(&mut self.output, polled).then_some(connection));
            }
        }
        self.connections.extend(served.into_iter().flatten());
        if ready.has_connections {
            self.accept(polled);
        }
        Ok(())
    }
}

impl SyslogSource {
    fn receive(&mut self, polled: &mut Polled) -> Result<(), Error> {
        let Some(socket) = &self.datagrams else { return Ok(()) };
        for _ in 0..16 * READS {
            let datagrams = socket.receive()?;
            for (sender, bytes) in &datagrams {
                let frame = Frame::limited(bytes, self.config.syslog_max_message_bytes);
                self.output.add(frame, &sender.to_string(), polled);
            }
            if datagrams.is_empty() || polled.is_full() {
                break;
            }
        }
        Ok(())
    }

    /// Returns the index of the connection that has been without a message for the longest time, if it may be closed. Incomplete
    /// handshakes go first.
    fn idlest(&self) -> Option<usize> {
        let (now, timeout) = (Instant::now(), Duration::from_millis(self.config.syslog_idle_timeout_ms));
        let closable = self.connections.iter().enumerate().filter_map(|(index, other)| {
            let is_open = !other.tls.as_ref().is_some_and(Decrypter::is_in_handshake);
            let is_idle = now - other.last_message >= if is_open { timeout } else { HANDSHAKE };
            is_idle.then_some((is_open, other.last_message, index))
        });
        closable.min().map(|(_, _, index)| index)
    }

    fn accept(&mut self, polled: &mut Polled) {
        for _ in 0..READS {
            let is_full = self.connections.len() >= self.config.syslog_max_connections;
            let replaced = self.idlest().filter(|_| is_full && !polled.is_full());
            let Some(listener) = self.listener.as_ref().filter(|_| !is_full || replaced.is_some()) else { return };
            let (stream, sender) = match listener.accept() {
                Ok(Some(accepted)) => accepted,
                Ok(None) => return,
                Err(reason) => {
                    log(Level::Warn, &format!("cannot accept a connection: {reason}"));
                    return polled.idle(Duration::from_millis(10));
                }
            };
            if let Some(mut old) = replaced.and_then(|index| self.connections.remove(index)) {
                old.read(&mut self.output, polled);
                old.framer.finish(|frame| self.output.add(frame, &old.sender, polled));
            }
            let tls = match self.tls.as_mut().map(|acceptor| acceptor.accept(&self.config)).transpose() {
                Ok(tls) => tls,
                Err(error) => return log(Level::Warn, &format!("the connection of {sender} is closed: {error}")),
            };
            let (sender, framer) = (sender.to_string(), Framer::new(self.config.syslog_max_message_bytes));
            self.connections.push_back(Connection { stream, tls, sender, framer, last_message: Instant::now() });
        }
    }
}

millrace::source!(SyslogSource);
