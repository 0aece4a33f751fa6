//! Removes Base64 and gzip from an input.

use crate::error::ParseError;
use base64::engine::general_purpose::{STANDARD_PAD_INDIFFERENT, URL_SAFE_PAD_INDIFFERENT};
use base64::{DecodeError, Engine};
use flate2::bufread::MultiGzDecoder;
use std::io::Read;
use toolkit::Setting;

pub const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

#[derive(Clone, Copy)]
pub enum Encoding {
    Base64,
    Gzip,
}

impl Encoding {
    /// Reads the key `decode`: one name, or a list of them.
    pub fn list(setting: &Setting) -> Result<Vec<Self>, String> {
        crate::one_or_more(setting, |name| name.one_of(&[("base64", Self::Base64), ("gzip", Self::Gzip)]))
    }

    /// Decodes an input. `budget` is the number of bytes that gzip may still produce for this record.
    pub fn decode(self, input: &[u8], budget: &mut usize) -> Result<Vec<u8>, ParseError> {
        match self {
            Self::Base64 => from_base64(input),
            Self::Gzip => from_gzip(input, budget),
        }
    }
}

fn from_base64(input: &[u8]) -> Result<Vec<u8>, ParseError> {
    // MIME and the command `base64` wrap their lines. A space is not skipped, because it may have been a `+` in a URL.
    let is_symbol = |byte: &u8| !matches!(byte, b'\r' | b'\n');
    let symbols: Vec<u8> = input.iter().copied().filter(is_symbol).collect();
    let is_url_safe = symbols.iter().any(|symbol| matches!(symbol, b'-' | b'_'));
    let engine = if is_url_safe { &URL_SAFE_PAD_INDIFFERENT } else { &STANDARD_PAD_INDIFFERENT };
    engine.decode(&symbols).map_err(|error| {
        let DecodeError::InvalidByte(index, _) = error else {
            return ParseError::malformed_at("Base64", input.len(), "the end is cut off or damaged");
        };
        let mut offsets = input.iter().enumerate().filter(|(_, byte)| is_symbol(byte));
        let offset = offsets.nth(index).map_or(input.len(), |(offset, _)| offset);
        ParseError::malformed_at("Base64", offset, "unexpected character")
    })
}

fn from_gzip(input: &[u8], budget: &mut usize) -> Result<Vec<u8>, ParseError> {
    if !input.starts_with(GZIP_MAGIC) {
        // Every gzip stream begins like this in Base64.
        let is_base64 = input.starts_with(b"H4sI");
        let reason = if is_base64 { "is gzip in Base64; put base64 before gzip in decode" } else { "is not gzip" };
        return Err(ParseError::Malformed(reason.to_owned()));
    }
    // One byte more than the budget shows that the stream exceeds it.
    let mut stream = MultiGzDecoder::new(input).take(*budget as u64 + 1);
    let mut output = Vec::new();
    if stream.read_to_end(&mut output).is_err() {
        let offset = input.len() - stream.get_ref().get_ref().len();
        return Err(ParseError::malformed_at(
            "gzip",
            offset,
            "the stream is cut off, damaged or followed by other bytes",
        ));
    }
    *budget = budget.checked_sub(output.len()).ok_or_else(ParseError::too_large)?;
    Ok(output)
}
