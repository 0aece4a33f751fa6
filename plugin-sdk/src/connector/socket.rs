//! A TCP connection on which no operation waits without a limit.

use super::Error;
use super::encryption::Encryption;
use super::tls::{Config, Session};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsRawFd as _;
use std::time::{Duration, Instant};

/// A TCP connection with a timeout. One thread can [wait for several](Self::wait_for_any).
///
/// A read or a write that can move no byte within the timeout fails with [`ErrorKind::WouldBlock`]. The connection
/// remains usable then.
///
/// After [`Self::start_tls`], reads and writes are encrypted. The end of a write whose time is over is then sent with the next
/// read, write or flush. A failure of TLS is an [`io::Error`] that converts to the [`Error`] with its cause.
#[derive(Debug)]
pub struct Socket {
    stream: TcpStream,
    timeout: Duration,
    tls: Option<Box<Encryption>>,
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
        Ok(Self { stream, timeout, tls: None })
    }

    /// Makes the TLS handshake of a client within the timeout. `host` is a name, or an address without brackets. Bytes that have
    /// arrived and were not read count as a part of the handshake, so they never pass for encrypted data.
    ///
    /// # Errors
    /// The error is fatal if a setting or a certificate must be replaced, and retriable if a certificate has only expired. The
    /// socket cannot be used afterwards.
    pub fn start_tls(&mut self, config: &Config, host: &str) -> Result<(), Error> {
        const ADVICE: &str = "check that this port has TLS";
        self.tls = Some(Box::new(Encryption::new(Session::connect(config, host)?)));
        let shaken = self.retry(libc::POLLIN, |stream, tls| tls.map_or(Ok(()), |tls| tls.handshake(stream)));
        shaken.map_err(|error| match (error.downcast::<Error>(), self.timeout) {
            (Ok(error), _) => error,
            (Err(error), timeout) if error.kind() == ErrorKind::WouldBlock => {
                Error::retriable(format!("the TLS handshake has not ended within {timeout:?}; {ADVICE}"))
            }
            (Err(_), _) => {
                Error::retriable(format!("the server has closed the connection during the TLS handshake; {ADVICE}"))
            }
        })
    }

    /// Returns true after [`Self::start_tls`].
    pub fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Returns the channel binding `tls-server-end-point` (RFC 5929), if there is TLS and the server's certificate has one.
    pub fn server_end_point(&self) -> Option<Vec<u8>> {
        self.tls.as_ref()?.cipher.server_end_point()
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
        let must_wait = |socket: &Self| !socket.tls.as_ref().is_some_and(|tls| tls.is_readable());
        let interests = sockets.into_iter().map(|socket| must_wait(socket).then(|| socket.interest(libc::POLLIN)));
        interests.collect::<Option<Vec<_>>>().map_or(Ok(()), |mut interests| poll(&mut interests, deadline))
    }

    fn interest(&self, events: libc::c_short) -> libc::pollfd {
        let sending = if self.tls.as_ref().is_some_and(|tls| tls.has_unsent()) { libc::POLLOUT } else { 0 };
        libc::pollfd { fd: self.stream.as_raw_fd(), events: events | sending, revents: 0 }
    }

    /// Repeats an operation that would block, until the timeout is over.
    fn retry<T>(
        &mut self,
        events: libc::c_short,
        mut operation: impl FnMut(&TcpStream, Option<&mut Encryption>) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut deadline = None;
        loop {
            match operation(&self.stream, self.tls.as_deref_mut()) {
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
        self.retry(libc::POLLIN, |mut stream, tls| match tls {
            Some(tls) => tls.read(stream, buffer),
            None => stream.read(buffer),
        })
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = self.retry(libc::POLLOUT, |mut stream, tls| match tls {
            Some(tls) => tls.write(stream, bytes),
            None => match stream.write(bytes) {
                Ok(0) if !bytes.is_empty() => Err(ErrorKind::WouldBlock.into()),
                result => result,
            },
        })?;
        // What is encrypted cannot be taken back, so it counts as written.
        match self.flush() {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(length),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.retry(libc::POLLOUT, |stream, tls| tls.map_or(Ok(()), |tls| tls.flush(stream)))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.tls.iter_mut().for_each(|tls| tls.close(&self.stream));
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
    use crate::connector::encryption::Cipher;
    use crate::connector::tls::{Received, State};

    /// Inverts the bits. It fails at a zero byte.
    struct Inverter;

    impl Cipher for Inverter {
        fn decrypt(&mut self, bytes: &[u8]) -> Received {
            let valid = bytes.split(|byte| *byte == 0).next().unwrap();
            let state = if valid == bytes { State::Open } else { State::Failed(Error::fatal("an alert")) };
            Received { data: self.encrypt(valid), reply: Vec::new(), state }
        }

        fn encrypt(&mut self, data: &[u8]) -> Vec<u8> {
            data.iter().map(|byte| !byte).collect()
        }

        fn close(&mut self) -> Vec<u8> {
            b"end".to_vec()
        }

        fn server_end_point(&self) -> Option<Vec<u8>> {
            None
        }
    }

    fn encrypted() -> (Socket, TcpStream) {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut socket = Socket::connect(&[listener.local_addr().unwrap()], Duration::from_secs(60)).unwrap();
        socket.tls = Some(Box::new(Encryption::new(Inverter)));
        (socket, listener.accept().unwrap().0)
    }

    #[test]
    fn decrypted_data_ends_a_wait_and_is_read_before_a_failure() {
        let ((mut socket, mut server), mut byte) = (encrypted(), [0]);
        server.write_all(&[!1, !2, 0]).unwrap();
        for expected in [1, 2] {
            Socket::wait_for_any([&socket], Instant::now() + Duration::from_secs(3600)).unwrap();
            assert_eq!((socket.read(&mut byte).unwrap(), byte), (1, [expected]));
        }
        assert_eq!(Error::from(socket.read(&mut byte).unwrap_err()), Error::fatal("an alert"));
    }

    #[test]
    fn a_read_sends_the_end_of_a_write_whose_time_was_over() {
        let ((mut socket, mut server), mut written) = (encrypted(), 0);
        while let Ok(length) = socket.set_timeout(Duration::ZERO).write(&[7; 50_000]) {
            written += length;
        }
        let server = std::thread::spawn(move || {
            let mut received = vec![0; written];
            server.read_exact(&mut received).and_then(|()| server.write_all(&[!1])).unwrap();
            assert!(received.iter().all(|byte| *byte == !7));
            io::read_to_string(server).unwrap()
        });
        assert_eq!(socket.set_timeout(Duration::from_secs(60)).read(&mut [0]).unwrap(), 1);
        drop(socket);
        assert_eq!(server.join().unwrap(), "end");
    }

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
