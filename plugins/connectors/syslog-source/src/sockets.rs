//! Sockets that never block, directly on WASI.
//!
//! `std::net` cannot wait for several sockets. And its `accept` aborts on this target if the peer has already reset the connection, which
//! any port scanner can cause.
//!
//! A resource must be dropped before the one from which it was made, so the order of the fields matters.

use millrace::connector::Error;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use wasip2::clocks::monotonic_clock::subscribe_duration;
use wasip2::io::poll::{Pollable, poll};
use wasip2::io::streams::{InputStream, OutputStream};
use wasip2::sockets::instance_network::instance_network;
use wasip2::sockets::network::{ErrorCode, IpAddressFamily, IpSocketAddress, Ipv4SocketAddress, Ipv6SocketAddress};
use wasip2::sockets::tcp::TcpSocket;
use wasip2::sockets::tcp_create_socket::create_tcp_socket;
use wasip2::sockets::udp::{IncomingDatagramStream, OutgoingDatagramStream, UdpSocket};
use wasip2::sockets::udp_create_socket::create_udp_socket;

/// The most bytes of one read. Each two of them can become a record of 200 bytes.
const READ_BYTES: u64 = 8 << 10;
/// The most datagrams of one read.
const READ_DATAGRAMS: u64 = 8;
/// The kernel keeps datagrams in a buffer while the broker stores earlier ones. It may grant less than this.
const DATAGRAM_BUFFER: u64 = 4 << 20;

fn lowered(address: SocketAddr) -> (IpAddressFamily, IpSocketAddress) {
    let port = address.port();
    match address.ip() {
        IpAddr::V4(ip) => {
            (IpAddressFamily::Ipv4, IpSocketAddress::Ipv4(Ipv4SocketAddress { port, address: ip.octets().into() }))
        }
        IpAddr::V6(ip) => {
            let address = Ipv6SocketAddress { port, address: ip.segments().into(), flow_info: 0, scope_id: 0 };
            (IpAddressFamily::Ipv6, IpSocketAddress::Ipv6(address))
        }
    }
}

fn ip(address: IpSocketAddress) -> IpAddr {
    match address {
        IpSocketAddress::Ipv4(address) => <[u8; 4]>::from(address.address).into(),
        IpSocketAddress::Ipv6(address) => Ipv6Addr::from(<[u16; 8]>::from(address.address)).into(),
    }
}

/// Waits for the end of an operation that has been started.
fn finish(ready: &Pollable, attempt: impl Fn() -> Result<(), ErrorCode>) -> Result<(), ErrorCode> {
    loop {
        match attempt() {
            Err(ErrorCode::WouldBlock) => ready.block(),
            result => return result,
        }
    }
}

fn cannot_listen(protocol: &str, address: SocketAddr, code: ErrorCode) -> Error {
    let error = match code {
        ErrorCode::AccessDenied if address.port() < 1024 => {
            Error::fatal("access denied; add the address to `grants.listen`. A port below 1024 also needs a privilege")
        }
        ErrorCode::AccessDenied => Error::fatal("access denied; add the address to `grants.listen`"),
        ErrorCode::AddressInUse => Error::retriable("the port is in use; stop its user, or change `syslog.port`"),
        ErrorCode::AddressNotBindable => {
            Error::retriable("this machine does not have the address; check `syslog.listen.address` and `node`")
        }
        other => Error::retriable(other.name()),
    };
    error.about(format_args!("cannot listen on {address} ({protocol})"))
}

pub struct Datagrams {
    ready: Pollable,
    incoming: IncomingDatagramStream,
    _outgoing: OutgoingDatagramStream,
    _socket: UdpSocket,
}

impl Datagrams {
    pub fn bind(address: SocketAddr) -> Result<Self, Error> {
        let (family, local) = lowered(address);
        let bound = create_udp_socket(family).and_then(|socket| {
            socket.set_receive_buffer_size(DATAGRAM_BUFFER)?;
            socket.start_bind(&instance_network(), local)?;
            finish(&socket.subscribe(), || socket.finish_bind())?;
            let (incoming, outgoing) = socket.stream(None)?;
            Ok(Self { ready: incoming.subscribe(), incoming, _outgoing: outgoing, _socket: socket })
        });
        bound.map_err(|code| cannot_listen("UDP", address, code))
    }

    /// Returns some datagrams that have arrived, with their senders.
    pub fn receive(&self) -> Result<Vec<(IpAddr, Vec<u8>)>, Error> {
        // The broker may fetch a datagram from the kernel only when it is asked whether there is one.
        let datagrams = if self.ready.ready() { self.incoming.receive(READ_DATAGRAMS) } else { Ok(Vec::new()) };
        let datagrams = datagrams.map_err(|code| Error::retriable(code.name()).about("cannot receive datagrams"))?;
        Ok(datagrams.into_iter().map(|datagram| (ip(datagram.remote_address), datagram.data)).collect())
    }
}

pub struct Listener {
    ready: Pollable,
    socket: TcpSocket,
}

impl Listener {
    pub fn bind(address: SocketAddr) -> Result<Self, Error> {
        let (family, local) = lowered(address);
        let bound = create_tcp_socket(family).and_then(|socket| {
            let listener = Self { ready: socket.subscribe(), socket };
            let Self { ready, socket } = &listener;
            socket.start_bind(&instance_network(), local)?;
            finish(ready, || socket.finish_bind())?;
            socket.set_listen_backlog_size(1024)?;
            socket.start_listen()?;
            finish(ready, || socket.finish_listen())?;
            Ok(listener)
        });
        bound.map_err(|code| cannot_listen("TCP", address, code))
    }

    /// Returns a waiting connection and its sender. That is `0.0.0.0` if the sender has reset the connection.
    pub fn accept(&self) -> Result<Option<(Stream, IpAddr)>, &'static str> {
        let (socket, input, output) = match self.socket.accept() {
            Ok(accepted) => accepted,
            Err(ErrorCode::WouldBlock | ErrorCode::ConnectionAborted | ErrorCode::ConnectionReset) => return Ok(None),
            Err(code) => return Err(code.name()),
        };
        let sender = socket.remote_address().map_or(IpAddr::from([0; 4]), ip);
        Ok(Some((Stream { ready: input.subscribe(), input, output, _socket: socket, unsent: Vec::new() }, sender)))
    }
}

pub struct Stream {
    /// Belongs to the output while there are unsent bytes, and otherwise to the input.
    ready: Pollable,
    input: InputStream,
    output: OutputStream,
    _socket: TcpSocket,
    unsent: Vec<u8>,
}

impl Stream {
    /// Returns some bytes that have arrived, or `None` if the connection has ended. It reads nothing while there are unsent bytes.
    pub fn read(&mut self) -> Option<Vec<u8>> {
        self.send(&[]);
        if self.unsent.is_empty() { self.input.read(READ_BYTES).ok() } else { Some(Vec::new()) }
    }

    /// Sends bytes now or with a later read. They are dropped if the connection is broken, which a read then finds out.
    pub fn send(&mut self, bytes: &[u8]) {
        let was_blocked = !self.unsent.is_empty();
        self.unsent.extend_from_slice(bytes);
        while !self.unsent.is_empty() {
            let written = self.output.check_write().and_then(|room| {
                let length = self.unsent.len().min(room.try_into().unwrap_or(usize::MAX));
                if length > 0 { self.output.write(self.unsent.split_at(length).0).map(|()| length) } else { Ok(0) }
            });
            match written {
                Ok(0) => break,
                Ok(length) => drop(self.unsent.drain(..length)),
                Err(_) => self.unsent.clear(),
            }
        }
        match (was_blocked, !self.unsent.is_empty()) {
            (false, true) => self.ready = self.output.subscribe(),
            (true, false) => self.ready = self.input.subscribe(),
            _ => {}
        }
    }
}

/// The sockets that have something to read.
pub struct Readiness {
    pub streams: Vec<bool>,
    pub has_datagrams: bool,
    pub has_connections: bool,
}

/// Waits until a socket has something to read, or the time is over.
pub fn wait<'a>(
    streams: impl Iterator<Item = &'a Stream>,
    datagrams: Option<&Datagrams>,
    listener: Option<&Listener>,
    time: Duration,
) -> Readiness {
    let timer = subscribe_duration(time.as_nanos().try_into().unwrap_or(u64::MAX / 2));
    let mut all: Vec<&Pollable> = streams.map(|stream| &stream.ready).collect();
    let mut streams = vec![false; all.len()];
    all.extend(datagrams.map(|socket| &socket.ready));
    all.extend(listener.map(|socket| &socket.ready));
    all.push(&timer);
    let ready: Vec<usize> = poll(&all).into_iter().map(|index| index as usize).collect();
    for &index in &ready {
        streams.get_mut(index).into_iter().for_each(|is_ready| *is_ready = true);
    }
    let has_datagrams = datagrams.is_some() && ready.contains(&streams.len());
    Readiness { streams, has_datagrams, has_connections: listener.is_some() && ready.contains(&(all.len() - 2)) }
}
