//! A TCP connection on which no operation waits without a limit.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::os::fd::AsRawFd as _;
use std::time::{Duration, Instant};

const GRANT_ADVICE: &str = "check `mqtt.server.uri`, and that `grants.network` has this address";

pub struct Socket(TcpStream);

impl Socket {
    /// Connects to the first address of `HOST:PORT` that accepts. The addresses share the time.
    pub fn connect(address: &str, timeout: Duration) -> io::Result<Self> {
        let unknown = |error| io::Error::other(format!("the name cannot be resolved ({error}); {GRANT_ADVICE}"));
        let addresses: Vec<SocketAddr> = address.to_socket_addrs().map_err(unknown)?.take(8).collect();
        let mut failure = unknown(ErrorKind::NotFound.into());
        for address in &addresses {
            failure = match Self::connect_to(address, timeout / addresses.len() as u32) {
                Ok(socket) => return Ok(socket),
                Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                    io::Error::other(format!("the connection is not allowed; {GRANT_ADVICE}"))
                }
                Err(error) => io::Error::other(format!("cannot connect: {error}")),
            };
        }
        Err(failure)
    }

    fn connect_to(address: &SocketAddr, timeout: Duration) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(address, timeout)?;
        // On WASI, a connection that has failed is reported only here.
        stream.take_error()?.map_or(Ok(()), Err)?;
        stream.set_nonblocking(true)?;
        Ok(Self(stream))
    }

    /// Reads some bytes. Returns 0 if there are none within `wait`, and fails if the server has closed the connection.
    pub fn read(&mut self, buffer: &mut [u8], wait: Duration) -> io::Result<usize> {
        let deadline = Instant::now() + wait;
        loop {
            match self.0.read(buffer) {
                Ok(0) => return Err(io::Error::other("the server has closed the connection")),
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                Err(_) if Instant::now() >= deadline => return Ok(0),
                Err(_) => self.wait_for(libc::POLLIN, deadline)?,
                Ok(length) => return Ok(length),
            }
        }
    }

    /// Writes all bytes. Fails if the server takes none for `timeout`.
    pub fn write(&mut self, mut bytes: &[u8], timeout: Duration) -> io::Result<()> {
        let mut deadline = Instant::now() + timeout;
        while !bytes.is_empty() {
            match self.0.write(bytes) {
                Ok(length @ 1..) => (bytes, deadline) = (bytes.split_at(length).1, Instant::now() + timeout),
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                _ if Instant::now() >= deadline => {
                    return Err(io::Error::other(format!("the server has taken no data for {timeout:?}")));
                }
                _ => self.wait_for(libc::POLLOUT, deadline)?,
            }
        }
        Ok(())
    }

    fn wait_for(&self, events: libc::c_short, deadline: Instant) -> io::Result<()> {
        let milliseconds = deadline.saturating_duration_since(Instant::now()).as_micros().div_ceil(1000);
        let mut request = libc::pollfd { fd: self.0.as_raw_fd(), events, revents: 0 };
        // SAFETY: The pointer refers to one valid `pollfd`, which outlives the call.
        let result = unsafe { libc::poll(&raw mut request, 1, milliseconds.try_into().unwrap_or(libc::c_int::MAX)) };
        if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
    }
}
