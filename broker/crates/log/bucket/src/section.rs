//! The frame around everything in the bucket that is not a batch.
//!
//! ```text
//! 0  version  u8 = 1
//! 1  crc      u32   CRC-32C of the content
//! 5  content        one Zstandard frame, usually of JSON
//! ```

use crate::FormatError;
use bytes::Bytes;
use millrace_model::Compression;
use millrace_model::batch::crc;
use millrace_model::codec::{compress, decompress};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The version of the formats in the bucket.
pub const VERSION: u8 = 1;
/// The largest content after decompression, in bytes.
const LARGEST: usize = 1 << 30;

/// Frames bytes.
///
/// # Errors
/// Fails if they cannot be compressed.
pub fn frame(content: &[u8]) -> Result<Bytes, FormatError> {
    let mut packed = Vec::new();
    compress(Compression::Zstd, Some(1), content, &mut packed)?;
    Ok([&[VERSION], &crc(&packed).to_be_bytes()[..], &packed].concat().into())
}

/// Returns the bytes in a frame.
///
/// # Errors
/// Fails if the frame is damaged or has another version.
pub fn unframe(section: &[u8]) -> Result<Vec<u8>, FormatError> {
    let Some(([version, sum @ ..], packed)) = section.split_first_chunk::<5>() else {
        return Err(FormatError::ShortSection(section.len()));
    };
    if *version != VERSION {
        return Err(FormatError::SectionVersion { found: *version, known: VERSION });
    }
    if crc(packed) != u32::from_be_bytes(*sum) {
        return Err(FormatError::SectionChecksum);
    }
    let mut content = Vec::new();
    decompress(Compression::Zstd, packed, LARGEST, &mut content)?;
    Ok(content)
}

/// Frames a value as JSON.
///
/// # Errors
/// Fails if it has no such form.
pub fn encode(value: &impl Serialize) -> Result<Bytes, FormatError> {
    frame(&serde_json::to_vec(value)?)
}

/// Returns the value in a frame.
///
/// # Errors
/// Fails like [`unframe`], and if the content is no such value.
pub fn decode<T: DeserializeOwned>(section: &[u8]) -> Result<T, FormatError> {
    Ok(serde_json::from_slice(&unframe(section)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_with_any_damaged_or_missing_byte_is_refused() {
        let section = encode(&["one", "two"]).unwrap();
        assert_eq!(decode::<Vec<String>>(&section).unwrap(), ["one", "two"]);
        for at in 0..section.len() {
            let mut damaged = section.to_vec();
            damaged[at] ^= 4;
            assert!(decode::<Vec<String>>(&damaged).is_err(), "byte {at}");
            assert!(decode::<Vec<String>>(&section[..at]).is_err(), "{at} bytes");
        }
    }
}
