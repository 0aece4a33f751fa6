//! The stream below TLS.

use bytes::{Buf, BytesMut};
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// The sizes of the first read after a pause, and of the following ones.
const FIRST_READ: usize = 4 << 10;
const NEXT_READ: usize = 128 << 10;

/// Reads ahead, because rustls would ask the system for 4 KiB at a time. It has no buffer while it waits.
#[derive(Debug)]
pub struct Socket<S> {
    stream: S,
    ahead: BytesMut,
    /// Whether the last read has filled the buffer.
    is_busy: bool,
    /// Present if the certificate of the other side can be revoked.
    validity: Option<Validity>,
}

/// Completes when the certificate of the other side is revoked. It is `None` from then on.
#[derive(derive_more::Debug)]
#[debug("Validity")]
struct Validity(Option<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>);

impl<S: AsyncRead + Unpin> Socket<S> {
    /// Wraps a stream.
    pub fn new(stream: S) -> Self {
        Self { stream, ahead: BytesMut::new(), is_busy: false, validity: None }
    }

    /// Returns true if the other side begins with a TLS handshake. Nothing is consumed.
    ///
    /// # Errors
    /// Fails like [`Self::peek`].
    pub async fn begins_with_tls(&mut self) -> io::Result<bool> {
        Ok(self.peek().await? == 0x16)
    }

    /// Waits for the next byte without consuming it.
    ///
    /// # Errors
    /// Fails if the stream fails or ends.
    pub async fn peek(&mut self) -> io::Result<u8> {
        std::future::poll_fn(|cx| self.poll_fill(cx)).await?;
        self.ahead.first().copied().ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.ahead.is_empty() {
            self.ahead.reserve(if self.is_busy { NEXT_READ } else { FIRST_READ });
            let Poll::Ready(count) = pin!(self.stream.read_buf(&mut self.ahead)).poll(cx)? else {
                (self.ahead, self.is_busy) = (BytesMut::new(), false);
                return Poll::Pending;
            };
            self.is_busy = count >= FIRST_READ;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S> Socket<S> {
    /// Lets all reads fail once `revoked` has completed.
    pub(crate) fn fail_when(&mut self, revoked: impl Future<Output = ()> + Send + Sync + 'static) {
        self.validity = Some(Validity(Some(Box::pin(revoked))));
    }

    fn check_validity(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let Some(Validity(revoked)) = &mut self.validity else { return Ok(()) };
        if revoked.as_mut().is_some_and(|it| it.as_mut().poll(cx).is_pending()) {
            return Ok(());
        }
        *revoked = None;
        Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the certificate of the other side is revoked"))
    }

    /// Returns the stream.
    pub const fn get_ref(&self) -> &S {
        &self.stream
    }

    /// Returns the stream, from which the caller must not read.
    pub const fn get_mut(&mut self) -> &mut S {
        &mut self.stream
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Socket<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.check_validity(cx)?;
        ready!(self.poll_fill(cx))?;
        let count = self.ahead.len().min(into.remaining());
        into.put_slice(self.ahead.split_at(count).0);
        self.ahead.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
