//! Writes frames to a stream, and reads them from it.

use super::error::PeerError;
use bytes::{Bytes, BytesMut};
use millrace_protocol::header::SIZE_LEN;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The largest response that is accepted.
pub const LARGEST_RESPONSE: usize = 2 * millrace_model::batch::LARGEST_BATCH;
/// The most bytes that are reserved before they arrive.
const STEP: usize = 1 << 20;
/// A buffer is freed after this many frames in a row that needed less than an eighth of it.
const SMALL_FRAMES: u8 = 16;

/// Writes a frame, which begins with its size, and flushes the stream.
pub(super) async fn send_frame<S: AsyncWrite + Unpin>(stream: &mut S, frame: &[u8]) -> Result<(), PeerError> {
    stream.write_all(frame).await.map_err(PeerError::io("send"))?;
    stream.flush().await.map_err(PeerError::io("send"))
}

/// Bytes that were received and do not form a whole frame yet.
#[derive(Debug, Default)]
pub(super) struct Frames {
    input: BytesMut,
    /// The largest frame that the buffer has had.
    largest: usize,
    small_frames: u8,
    /// The largest frame that is accepted, if it is not [`LARGEST_RESPONSE`].
    limit: Option<usize>,
}

impl Frames {
    pub(super) fn with_limit(limit: usize) -> Self {
        Self { limit: Some(limit), ..Self::default() }
    }

    /// Returns the next frame without its size field.
    pub(super) async fn next<S: AsyncRead + Unpin>(&mut self, stream: &mut S) -> Result<Bytes, PeerError> {
        let end = self.fill(stream).await?;
        let frame = self.input.split_to(end).freeze().slice(SIZE_LEN..);
        self.largest = self.largest.max(end);
        self.small_frames = if end < self.largest / 8 { self.small_frames + 1 } else { 0 };
        if self.small_frames == SMALL_FRAMES {
            *self = Self { input: BytesMut::from(&self.input[..]), limit: self.limit, ..Self::default() };
        }
        Ok(frame)
    }

    /// Reads until the next frame is complete. Returns its length with the size field.
    pub(super) async fn fill<S: AsyncRead + Unpin>(&mut self, stream: &mut S) -> Result<usize, PeerError> {
        loop {
            let mut missing = SIZE_LEN;
            if let Some(size) = self.input.first_chunk() {
                let size = i32::from_be_bytes(*size);
                let length =
                    usize::try_from(size).ok().filter(|length| *length <= self.limit.unwrap_or(LARGEST_RESPONSE));
                let end = SIZE_LEN + length.ok_or(PeerError::Size { size })?;
                if self.input.len() >= end {
                    return Ok(end);
                }
                missing = end - self.input.len();
            }
            self.input.reserve(missing.min(STEP));
            if stream.read_buf(&mut self.input).await.map_err(PeerError::io("receive"))? == 0 {
                return Err(PeerError::io("receive")(io::ErrorKind::UnexpectedEof.into()));
            }
        }
    }
}
