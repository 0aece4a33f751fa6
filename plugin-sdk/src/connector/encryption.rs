//! The TLS session of a `Socket`, with the bytes on their way to and from it. No function waits: each fails with
//! [`ErrorKind::WouldBlock`] if the stream is not ready, and can be called again.

use super::tls::{Received, Session, State};
use std::fmt;
use std::io::{self, Cursor, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::panic::{RefUnwindSafe, UnwindSafe};

/// The most bytes of one read from the stream, and the most data that is encrypted at once.
const CHUNK: usize = 64 << 10;

/// The functions of a [`Session`]. Because they are called through this trait, a component that never starts TLS does not import them.
pub(super) trait Cipher: Send + Sync + UnwindSafe + RefUnwindSafe {
    fn decrypt(&mut self, bytes: &[u8]) -> Received;
    fn encrypt(&mut self, data: &[u8]) -> Vec<u8>;
    fn close(&mut self) -> Vec<u8>;
    fn server_end_point(&self) -> Option<Vec<u8>>;
}

impl Cipher for Session {
    fn decrypt(&mut self, bytes: &[u8]) -> Received {
        self.decrypt(bytes)
    }

    fn encrypt(&mut self, data: &[u8]) -> Vec<u8> {
        self.encrypt(data)
    }

    fn close(&mut self) -> Vec<u8> {
        self.close()
    }

    fn server_end_point(&self) -> Option<Vec<u8>> {
        self.server_end_point()
    }
}

pub(super) struct Encryption {
    pub(super) cipher: Box<dyn Cipher>,
    state: State,
    /// The target of reads from the stream.
    chunk: Vec<u8>,
    /// The data that is decrypted and not yet read.
    data: Cursor<Vec<u8>>,
    /// The bytes that the stream has not taken yet.
    unsent: Vec<u8>,
}

impl fmt::Debug for Encryption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.state.fmt(f)
    }
}

impl Encryption {
    pub(super) fn new(mut cipher: impl Cipher + 'static) -> Self {
        let Received { data, reply, state } = cipher.decrypt(&[]);
        Self { cipher: Box::new(cipher), state, chunk: vec![0; CHUNK], data: Cursor::new(data), unsent: reply }
    }

    /// Returns true if a read has a result without further bytes from the stream.
    pub(super) fn is_readable(&self) -> bool {
        self.has_data() || matches!(self.state, State::Closed | State::Failed(_))
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    fn has_data(&self) -> bool {
        self.data.position() < self.data.get_ref().len() as u64
    }

    fn check(&self) -> io::Result<()> {
        match &self.state {
            State::Failed(error) => Err(io::Error::other(error.clone())),
            _ => Ok(()),
        }
    }

    pub(super) fn handshake(&mut self, stream: &TcpStream) -> io::Result<()> {
        loop {
            self.flush(stream)?;
            match self.state {
                State::Handshake => self.receive(stream)?,
                State::Closed => return Err(ErrorKind::UnexpectedEof.into()),
                State::Open | State::Failed(_) => return self.check(),
            }
        }
    }

    /// Reads once from the stream.
    fn receive(&mut self, mut stream: &TcpStream) -> io::Result<()> {
        let length = stream.read(&mut self.chunk)?;
        if length == 0 {
            // Many servers close without an alert. Their protocols show whether a message is cut off.
            self.state = State::Closed;
            return Ok(());
        }
        let Received { data, reply, state } = self.cipher.decrypt(self.chunk.split_at(length).0);
        if self.has_data() {
            self.data.get_mut().extend(data);
        } else {
            self.data = Cursor::new(data);
        }
        self.unsent.extend(reply);
        self.state = state;
        Ok(())
    }

    pub(super) fn read(&mut self, stream: &TcpStream, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            // If the stream is broken, the read finds that out after the last data.
            drop(self.flush(stream));
            if self.has_data() {
                return self.data.read(buffer);
            }
            if self.is_readable() {
                return self.check().map(|()| 0);
            }
            self.receive(stream)?;
        }
    }

    /// Takes data when all earlier bytes are sent. The caller must flush it.
    pub(super) fn write(&mut self, stream: &TcpStream, data: &[u8]) -> io::Result<usize> {
        self.check()?;
        if self.state == State::Handshake {
            return Err(ErrorKind::NotConnected.into());
        }
        self.flush(stream)?;
        let length = data.len().min(CHUNK);
        self.unsent = self.cipher.encrypt(data.split_at(length).0);
        Ok(length)
    }

    pub(super) fn flush(&mut self, mut stream: &TcpStream) -> io::Result<()> {
        while self.has_unsent() {
            match stream.write(&self.unsent) {
                Ok(0) => return Err(ErrorKind::WouldBlock.into()),
                Ok(length) => drop(self.unsent.drain(..length)),
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                    return Err(error);
                }
                Err(error) => {
                    // The other side may have sent an alert that tells why it has closed the connection.
                    while matches!(self.state, State::Handshake | State::Open) && self.receive(stream).is_ok() {}
                    self.unsent.clear();
                    return self.check().and(Err(error));
                }
            }
        }
        Ok(())
    }

    /// Tells the other side that the connection ends, if that is possible without waiting.
    pub(super) fn close(&mut self, mut stream: &TcpStream) {
        if self.check().is_ok() {
            self.unsent.extend(self.cipher.close());
            drop(stream.write_all(&self.unsent));
        }
    }
}
