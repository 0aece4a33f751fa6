//! A connection to a server, with its handshake and its keep-alive. After any error it must be dropped.

use crate::Options;
use crate::packet::{Incoming, Outgoing, decode};
use millrace::connector::{Error, Socket};
use std::fmt::Display;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::ToSocketAddrs as _;
use std::time::{Duration, Instant};

/// The most bytes of one read.
const READ_BYTES: usize = 64 << 10;

/// What the server keeps when the connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Session {
    /// It keeps nothing.
    Clean,
    /// It keeps the subscriptions, and the messages with QoS 1 that are not acknowledged.
    Persistent,
}

/// A connection that the server has accepted.
pub struct Connection {
    /// The packets for the next call of [`Self::send`].
    pub outgoing: Outgoing,
    socket: Socket,
    options: Options,
    has_session: bool,
    /// The target of reads.
    chunk: Vec<u8>,
    received: Vec<u8>,
    /// The position of the next packet in `received`. It is beyond the end while an oversized payload is skipped.
    next_packet: usize,
    last_sent: Instant,
    last_received: Instant,
    unanswered_pings: u32,
    last_ping: Instant,
}

impl Connection {
    /// Connects and waits until the server has accepted the client.
    ///
    /// # Errors
    /// The error is fatal if the server refuses the credentials, the client identifier or the protocol, or if a certificate must be replaced.
    pub fn open(options: &Options, session: Session) -> Result<Self, Error> {
        let mut socket = connect(options).map_err(|reason| failure(options, reason))?;
        if let Some(tls) = &options.tls {
            let host = options.address.rsplit_once(':').map_or("", |(host, _)| host.trim_matches(['[', ']']));
            let started = tls.config().and_then(|config| socket.set_timeout(options.timeout).start_tls(&config, host));
            started.map_err(|error| about(options, error))?;
        }
        let now = Instant::now();
        let mut connection = Self {
            outgoing: Outgoing::default(),
            socket,
            options: options.clone(),
            has_session: false,
            chunk: vec![0; READ_BYTES],
            received: Vec::new(),
            next_packet: 0,
            last_sent: now,
            last_received: now,
            unanswered_pings: 0,
            last_ping: now,
        };
        connection.outgoing.connect(options, session == Session::Clean);
        connection.send()?;
        connection.has_session = connection.await_acceptance(now + options.timeout)?;
        Ok(connection)
    }

    fn await_acceptance(&mut self, deadline: Instant) -> Result<bool, Error> {
        let refusal = loop {
            match self.next_packet()? {
                Some(Incoming::ConnAck { has_session, code: 0 }) => return Ok(has_session),
                Some(Incoming::ConnAck { code: 1, .. }) => break "the server does not support MQTT 3.1.1",
                Some(Incoming::ConnAck { code: 2, .. }) => {
                    break "the server refuses the identifier; change `mqtt.client.id`";
                }
                Some(Incoming::ConnAck { code: 4 | 5, .. }) => {
                    break "the client is not authorized; check `mqtt.username` and `mqtt.password`";
                }
                Some(Incoming::ConnAck { code, .. }) => {
                    return Err(self.error(format!("the server is unavailable (code {code})")));
                }
                Some(_) => return Err(self.error("the first packet of the server is not CONNACK")),
                None if Instant::now() >= deadline => {
                    return Err(self.error(format!("the server has not responded within {:?}", self.options.timeout)));
                }
                None => self.read(deadline.saturating_duration_since(Instant::now()))?,
            };
        };
        Err(Error { retriable: false, ..self.error(refusal) })
    }

    /// Returns true if the server had a session for the client identifier.
    pub fn has_session(&self) -> bool {
        self.has_session
    }

    /// Returns true if nothing was sent for the keep-alive interval. The server may close the connection at any moment then.
    pub fn is_expired(&self) -> bool {
        self.last_sent.elapsed() >= self.keep_alive()
    }

    /// Returns true if the server has responded to all pings. It has then read all that was sent before the last one.
    pub fn are_pings_answered(&self) -> bool {
        self.unanswered_pings == 0
    }

    /// Returns a retriable error that names the server.
    pub fn error(&self, reason: impl Display) -> Error {
        failure(&self.options, reason)
    }

    /// Sends the packets in [`Self::outgoing`].
    ///
    /// # Errors
    /// Fails if the connection is broken, or if the server stops reading.
    pub fn send(&mut self) -> Result<(), Error> {
        if self.outgoing.size() > 0 {
            let timeout = self.options.timeout;
            self.socket.set_timeout(timeout).write_all(&self.outgoing.0).map_err(|error| match error.kind() {
                ErrorKind::WouldBlock => self.error(format!("the server has taken no data for {timeout:?}")),
                _ => about(&self.options, error.into()),
            })?;
            self.outgoing.0.clear();
            self.last_sent = Instant::now();
        }
        Ok(())
    }

    /// Sends the packets in [`Self::outgoing`], and a ping after them.
    ///
    /// # Errors
    /// Fails like [`Self::send`].
    pub fn ping(&mut self) -> Result<(), Error> {
        self.outgoing.ping();
        self.send()?;
        if self.are_pings_answered() {
            self.last_ping = Instant::now();
        }
        self.unanswered_pings += 1;
        Ok(())
    }

    /// Reads once, and pings the server when it is time. Returns false if no bytes have arrived; it may do so before `wait` is
    /// over. The caller must take all packets with [`Self::next_packet`] before it calls this function again.
    ///
    /// # Errors
    /// Fails if the connection is broken, or if the server stays silent after a ping.
    pub fn receive(&mut self, wait: Duration) -> Result<bool, Error> {
        let interval = self.keep_alive() / 2;
        if self.last_sent.elapsed() >= interval {
            self.ping()?;
        }
        let has_bytes =
            self.read(wait.min(interval.saturating_sub(self.last_sent.elapsed())).min(self.options.timeout))?;
        if !self.are_pings_answered() && self.last_ping.max(self.last_received).elapsed() > self.options.timeout {
            return Err(self.error(format!("the server has not responded to a ping within {:?}", self.options.timeout)));
        }
        Ok(has_bytes)
    }

    fn read(&mut self, wait: Duration) -> Result<bool, Error> {
        let consumed = self.next_packet.min(self.received.len());
        self.received.drain(..consumed);
        self.next_packet -= consumed;
        match self.socket.set_timeout(wait).read(&mut self.chunk) {
            Ok(0) => return Err(self.error("the server has closed the connection")),
            Ok(length) => self.received.extend_from_slice(self.chunk.split_at(length).0),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
            Err(error) => return Err(about(&self.options, error.into())),
        }
        self.last_received = Instant::now();
        Ok(true)
    }

    /// Returns the next packet that has arrived.
    ///
    /// # Errors
    /// Fails if the bytes are not MQTT 3.1.1.
    pub fn next_packet(&mut self) -> Result<Option<Incoming<'_>>, Error> {
        let decoded = decode(self.received.get(self.next_packet..).unwrap_or_default(), self.options.most_bytes);
        let invalid = |why| failure(&self.options, format!("the server does not follow MQTT 3.1.1: {why}"));
        let Some((packet, length)) = decoded.map_err(invalid)? else { return Ok(None) };
        self.next_packet += length;
        if packet == Incoming::PingResp {
            self.unanswered_pings = self.unanswered_pings.saturating_sub(1);
        }
        Ok(Some(packet))
    }

    /// Sends the remaining packets and ends the connection.
    pub fn close(mut self) {
        self.outgoing.disconnect();
        // The server ends a broken connection by itself.
        drop(self.socket.set_timeout(Duration::from_secs(1)).write_all(&self.outgoing.0));
    }

    fn keep_alive(&self) -> Duration {
        Duration::from_secs(self.options.keep_alive_seconds.into())
    }
}

/// Connects to the first address of the server that accepts. The addresses share the timeout.
fn connect(options: &Options) -> Result<Socket, String> {
    const ADVICE: &str = "check `mqtt.server.uri`, and that `grants.network` has this address";
    let unresolved = |error| format!("the name cannot be resolved ({error}); {ADVICE}");
    let addresses: Vec<_> = options.address.to_socket_addrs().map_err(unresolved)?.take(8).collect();
    Socket::connect(&addresses, options.timeout / addresses.len().max(1) as u32).map_err(|error| match error.kind() {
        ErrorKind::PermissionDenied => format!("the connection is not allowed; {ADVICE}"),
        _ => format!("cannot connect: {error}"),
    })
}

fn failure(options: &Options, reason: impl Display) -> Error {
    about(options, Error::retriable(reason))
}

fn about(options: &Options, error: Error) -> Error {
    error.about(format!("MQTT server {}", options.address))
}
