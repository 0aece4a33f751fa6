//! A TCP connection on which no operation waits without a limit.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsRawFd as _;
use std::time::{Duration, Instant};

/// A TCP connection with a timeout. One thread can [wait for several](Self::wait_for_any).
///
/// A read or a write that can move no byte within the timeout fails with [`ErrorKind::WouldBlock`]. The connection
/// remains usable then.
#[derive(Debug)]
pub struct Socket {
    stream: TcpStream,
    timeout: Duration,
}

impl Socket {
    /// Connects to the first address that accepts. The timeout is for each address, and then for reads and writes.
    ///
    /// # Errors
    /// Fails with [`ErrorKind::PermissionDenied`] if `grants.network` has none of the addresses, and otherwise with the
    /// error of the first one that it has.
    pub fn connect(addresses: &[SocketAddr], timeout: Duration) -> io::Result<Self> {
        let mut failure: Option<io::Error> = None;
        for address in addresses {
            match Self::connect_to(address, timeout) {
                Ok(socket) => return Ok(socket),
                Err(error) => failure = failure.filter(|it| it.kind() != ErrorKind::PermissionDenied).or(Some(error)),
            }
        }
        Err(failure.unwrap_or_else(|| io::Error::other("the name has no address")))
    }

    fn connect_to(address: &SocketAddr, timeout: Duration) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(address, timeout)?;
        // With WASI 0.2, `connect_timeout` also succeeds if the attempt fails while it waits.
        stream.take_error()?.map_or_else(|| stream.peer_addr(), Err)?;
        stream.set_nonblocking(true)?;
        // WASI 0.2 does not have this option, so it must not be essential.
        drop(stream.set_nodelay(true));
        Ok(Self { stream, timeout })
    }

    /// Sets the timeout for all later reads and writes. With zero, they do not wait.
    pub fn set_timeout(&mut self, timeout: Duration) -> &mut Self {
        self.timeout = timeout;
        self
    }

    /// Waits until one of the sockets has bytes to read or is closed, at most until `deadline`. It may return earlier.
    ///
    /// # Errors
    /// Fails if the system cannot wait for the sockets.
    pub fn wait_for_any<'a>(sockets: impl IntoIterator<Item = &'a Self>, deadline: Instant) -> io::Result<()> {
        poll(&mut sockets.into_iter().map(|socket| socket.interest(libc::POLLIN)).collect::<Vec<_>>(), deadline)
    }

    fn interest(&self, events: libc::c_short) -> libc::pollfd {
        libc::pollfd { fd: self.stream.as_raw_fd(), events, revents: 0 }
    }

    /// Repeats an operation that would block, until the timeout is over.
    fn retry(&self, events: libc::c_short, mut operation: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
        let mut deadline = None;
        loop {
            match operation() {
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                result => return result,
            }
            let now = Instant::now();
            let deadline = *deadline.get_or_insert(now + self.timeout);
            if now >= deadline {
                return Err(ErrorKind::WouldBlock.into());
            }
            poll(&mut [self.interest(events)], deadline)?;
        }
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.retry(libc::POLLIN, || (&self.stream).read(buffer))
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.retry(libc::POLLOUT, || match (&self.stream).write(bytes) {
            Ok(0) if !bytes.is_empty() => Err(ErrorKind::WouldBlock.into()),
            result => result,
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn poll(interests: &mut [libc::pollfd], deadline: Instant) -> io::Result<()> {
    let milliseconds = deadline.saturating_duration_since(Instant::now()).as_micros().div_ceil(1000);
    let timeout = milliseconds.try_into().unwrap_or(libc::c_int::MAX);
    // SAFETY: The pointer and the length describe `interests`, which outlives the call.
    if unsafe { libc::poll(interests.as_mut_ptr(), interests.len() as libc::nfds_t, timeout) } >= 0 {
        return Ok(());
    }
    Some(io::Error::last_os_error()).filter(|error| error.kind() != ErrorKind::Interrupted).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_is_usable_after_a_timeout() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut socket = Socket::connect(&[listener.local_addr().unwrap()], Duration::from_secs(60)).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        socket.set_timeout(Duration::from_millis(20));
        assert_eq!(socket.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
        assert_eq!(socket.write_all(&vec![0; 64 << 20]).unwrap_err().kind(), ErrorKind::WouldBlock);
        server.write_all(b"a").unwrap();
        Socket::wait_for_any([&socket], Instant::now() + Duration::from_secs(60)).unwrap();
        assert_eq!(socket.set_timeout(Duration::ZERO).read(&mut [0; 2]).unwrap(), 1);
    }
}
