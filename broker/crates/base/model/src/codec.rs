//! Compression and decompression of a batch's records: none, gzip,
//! snappy, lz4, zstd, in the frame formats that Kafka's Java
//! client, librdkafka and the Go clients write and read.
//!
//! Invariants:
//! - Decompression never returns more than its limit, and never
//!   allocates much more than the compressed bytes can contain.
//! - A function that fails leaves `out` unchanged.

mod gzip;
mod lz4;
mod snappy;
mod zstd;

use crate::batch::Attributes;
use std::fmt;
use thiserror::Error;

/// Why bytes could not be compressed or decompressed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CodecError {
    /// The attributes contain the id of no codec.
    #[error("unknown compression codec {0}")]
    Unknown(i16),
    /// The bytes are not valid data of the codec.
    #[error("malformed {codec} data: {reason}")]
    Malformed {
        /// The codec.
        codec: Compression,
        /// The reason.
        reason: String,
    },
    /// The decompressed data exceeds the limit.
    #[error("{codec} data decompresses to more than {limit} bytes")]
    TooLarge {
        /// The codec.
        codec: Compression,
        /// The limit in bytes.
        limit: usize,
    },
    /// The compressor failed.
    #[error("cannot compress with {codec}: {reason}")]
    Compress {
        /// The codec.
        codec: Compression,
        /// The compressor's error.
        reason: String,
    },
}

/// A compression codec.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Compression {
    /// No compression.
    #[default]
    None,
    /// gzip.
    Gzip,
    /// Snappy, in the frame format of snappy-java or without a frame.
    Snappy,
    /// LZ4 in the LZ4 frame format.
    Lz4,
    /// Zstandard (KIP-110).
    Zstd,
}

impl Compression {
    /// All codecs, sorted by id.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// Returns the codec in a batch's attributes.
    ///
    /// # Errors
    /// [`CodecError::Unknown`] for 5, 6 and 7.
    pub const fn of(attributes: Attributes) -> Result<Self, CodecError> {
        match attributes.codec() {
            0 => Ok(Self::None),
            1 => Ok(Self::Gzip),
            2 => Ok(Self::Snappy),
            3 => Ok(Self::Lz4),
            4 => Ok(Self::Zstd),
            other => Err(CodecError::Unknown(other)),
        }
    }

    /// Returns the codec's id in the attributes.
    pub const fn id(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Gzip => 1,
            Self::Snappy => 2,
            Self::Lz4 => 3,
            Self::Zstd => 4,
        }
    }

    /// Returns the codec's name, as in the topic config `compression.type` (which has `uncompressed` for `none`).
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }

    /// Returns Kafka's default level.
    pub const fn default_level(self) -> i32 {
        match self {
            Self::None | Self::Snappy => 0,
            Self::Gzip => -1,
            Self::Lz4 => 9,
            Self::Zstd => 3,
        }
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Decompresses `from` and appends the result, at most `limit` bytes, to `out`. Leaves `out`
/// unchanged if that fails.
///
/// # Errors
/// [`CodecError::Malformed`] and [`CodecError::TooLarge`].
pub fn decompress(codec: Compression, from: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<(), CodecError> {
    let before = out.len();
    let done = match codec {
        Compression::None if from.len() > limit => Err(CodecError::TooLarge { codec, limit }),
        Compression::None => {
            out.extend_from_slice(from);
            Ok(())
        }
        Compression::Gzip => gzip::decompress(from, limit, out),
        Compression::Snappy => snappy::decompress(from, limit, out),
        Compression::Lz4 => lz4::decompress(from, limit, out),
        Compression::Zstd => zstd::decompress(from, limit, out),
    };
    if done.is_err() {
        out.truncate(before);
    }
    done
}

/// Returns the LZ4 frame with the correct descriptor checksum. Kafka before 0.10 wrote a wrong one (KAFKA-3160).
pub(crate) fn with_lz4_descriptor_checksum(frame: &[u8]) -> Vec<u8> {
    lz4::with_descriptor_checksum(frame)
}

/// Checks the frame structure of compressed bytes without decompressing them: the frame headers and the lengths of all
/// blocks. gzip has no block lengths, so only its first bytes are decompressed. The time depends on the number of blocks,
/// not on their size. The content of the blocks may still be malformed.
///
/// # Errors
/// [`CodecError::Malformed`].
pub fn check_frame(codec: Compression, from: &[u8]) -> Result<(), CodecError> {
    match codec {
        Compression::None => Ok(()),
        Compression::Gzip => gzip::check(from),
        Compression::Snappy => snappy::check(from),
        Compression::Lz4 => lz4::check(from),
        Compression::Zstd => zstd::check(from),
    }
}

/// Compresses `from` and appends the result to `out`. A level outside of those that Kafka allows
/// (KIP-390) is replaced by the nearest one, `None` by [`Compression::default_level`].
///
/// # Errors
/// [`CodecError::Compress`]. `out` is then unchanged.
pub fn compress(codec: Compression, level: Option<i32>, from: &[u8], out: &mut Vec<u8>) -> Result<(), CodecError> {
    let before = out.len();
    let level = level.unwrap_or_else(|| codec.default_level());
    let done = match codec {
        Compression::None => {
            out.extend_from_slice(from);
            Ok(())
        }
        Compression::Gzip => gzip::compress(level, from, out),
        Compression::Snappy => snappy::compress(from, out),
        Compression::Lz4 => lz4::compress(level, from, out),
        Compression::Zstd => zstd::compress(level, from, out),
    };
    if done.is_err() {
        out.truncate(before);
    }
    done
}

fn malformed(codec: Compression, reason: impl fmt::Display) -> CodecError {
    CodecError::Malformed { codec, reason: reason.to_string() }
}

fn failed(codec: Compression, reason: impl fmt::Display) -> CodecError {
    CodecError::Compress { codec, reason: reason.to_string() }
}
