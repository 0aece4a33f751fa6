//! A TCP connection with timeouts. The socket does not block, and `poll` waits, so that one thread can wait for several.

use crate::PostgresError;
use bytes::BytesMut;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::os::fd::AsRawFd as _;
use std::time::{Duration, Instant};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The most bytes of one read.
const READ_BYTES: usize = 64 << 10;

#[derive(Debug)]
pub(crate) struct Socket {
    stream: TcpStream,
    chunk: Vec<u8>,
}

impl Socket {
    pub(crate) fn connect(host: &str, port: u16) -> Result<Self, PostgresError> {
        let grant = format!("`grants.network` must contain {}", address(host, port));
        let addresses = (host, port).to_socket_addrs();
        let unresolved = |error| PostgresError::Network(format!("the name cannot be resolved ({error}); {grant}"));
        let mut failure = io::Error::other("the name has no address");
        for address in addresses.map_err(unresolved)? {
            // With WASI 0.2, a refused connection may be reported only as the error of the socket.
            let checked = |stream: TcpStream| stream.take_error()?.map_or(Ok(stream), Err);
            match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).and_then(checked) {
                Ok(stream) => {
                    stream.set_nonblocking(true)?;
                    // WASI 0.2 does not have this option. Each request is written at once, so it is not essential.
                    drop(stream.set_nodelay(true));
                    return Ok(Self { stream, chunk: vec![0; READ_BYTES] });
                }
                Err(error) => failure = error,
            }
        }
        Err(match failure.kind() {
            ErrorKind::PermissionDenied => PostgresError::Unusable(format!("the connection is not allowed; {grant}")),
            _ => PostgresError::Network(format!("cannot connect: {failure}")),
        })
    }

    /// Appends bytes that have arrived. Returns false if there are none.
    pub(crate) fn read(&mut self, input: &mut BytesMut) -> Result<bool, PostgresError> {
        match self.stream.read(&mut self.chunk) {
            Ok(0) => Err(PostgresError::Network("PostgreSQL has closed the connection".into())),
            Ok(length) => {
                input.extend_from_slice(self.chunk.get(..length).unwrap_or_default());
                Ok(true)
            }
            Err(error) if is_temporary(&error) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) fn write(&mut self, mut bytes: &[u8], timeout: Duration) -> Result<(), PostgresError> {
        let deadline = Instant::now() + timeout;
        while !bytes.is_empty() {
            match self.stream.write(bytes) {
                Ok(length @ 1..) => bytes = bytes.get(length..).unwrap_or_default(),
                Err(error) if !is_temporary(&error) => return Err(error.into()),
                _ if Instant::now() >= deadline => {
                    return Err(PostgresError::Network(format!(
                        "PostgreSQL has not read a request within {timeout:?}"
                    )));
                }
                _ => wait([&*self], libc::POLLOUT, deadline)?,
            }
        }
        Ok(())
    }
}

/// Returns an address in the form that `grants.network` has.
pub(crate) fn address(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn is_temporary(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

/// Waits until one of the sockets has one of the events, at most until `deadline`.
pub(crate) fn wait<'a>(
    sockets: impl IntoIterator<Item = &'a Socket>,
    events: i16,
    deadline: Instant,
) -> io::Result<()> {
    let entry = |socket: &Socket| libc::pollfd { fd: socket.stream.as_raw_fd(), events, revents: 0 };
    let mut entries: Vec<_> = sockets.into_iter().map(entry).collect();
    let milliseconds = deadline.saturating_duration_since(Instant::now()).as_micros().div_ceil(1000);
    let timeout = milliseconds.try_into().unwrap_or(i32::MAX);
    // SAFETY: The pointer and the length describe `entries`, which outlives the call.
    if unsafe { libc::poll(entries.as_mut_ptr(), entries.len() as libc::nfds_t, timeout) } >= 0 {
        return Ok(());
    }
    Some(io::Error::last_os_error()).filter(|error| !is_temporary(error)).map_or(Ok(()), Err)
}
