//! Decodes requests and encodes responses with the structs of kafka-protocol, and the reverse for outbound connections.

use crate::error::{DecodeError, EncodeError};
use crate::header::{SIZE_LEN, begin_response, end_response};
use crate::response_shapes::response_shape_of;
use crate::served::Served;
use crate::shapes::shape_of;
use crate::{ApiKey, Versions};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable, Encodable, Message, Request, VersionRange};
use millrace_model::wire::WireError;
use std::any::type_name;

/// Decodes the body of a request from the network.
///
/// # Errors
/// Fails with [`DecodeError::Version`] if the version is not served, and with [`DecodeError::Malformed`] or
/// [`DecodeError::Decoder`] if the body is malformed.
pub fn decode<T: Served>(body: Bytes, version: i16) -> Result<T, DecodeError> {
    check_request(T::API, &body, version)?;
    T::read(body, version)
}

fn check_request(key: ApiKey, body: &Bytes, version: i16) -> Result<(), DecodeError> {
    let Some(shape) = shape_of(key).filter(|_| key.understood().contains(version)) else {
        return Err(DecodeError::Version { key: key.code(), version });
    };
    shape.check(version, body)?;
    Ok(())
}

/// Appends a response with size and header.
///
/// # Errors
/// Fails with [`EncodeError`] and appends nothing.
pub(crate) fn encode_response<T: Encodable>(
    out: &mut BytesMut,
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    response: &T,
) -> Result<(), EncodeError> {
    let start = begin_response(out, key, version, correlation_id);
    let encoded = response.encode(out, version);
    end_message(out, start, encoded, type_name::<T>(), version)
}

/// Writes the size of the message that begins at `start`, or removes the message if its body could not be encoded.
#[inline(never)]
fn end_message(
    out: &mut BytesMut,
    start: usize,
    encoded: anyhow::Result<()>,
    message: &'static str,
    version: i16,
) -> Result<(), EncodeError> {
    if let Err(error) = encoded {
        out.truncate(start);
        return Err(EncodeError { message, version, reason: error.to_string() });
    }
    end_response(out, start, 0);
    Ok(())
}

/// Appends a request with size and header.
///
/// # Errors
/// Fails with [`EncodeError`] and appends nothing.
pub fn encode_request<T: Request>(
    out: &mut BytesMut,
    version: i16,
    correlation_id: i32,
    client_id: &str,
    request: &T,
) -> Result<(), EncodeError> {
    let start = out.len();
    let encoded = match begin_request(out, T::KEY, version, correlation_id, client_id) {
        Ok(()) => request.encode(out, version),
        Err(error) => Err(error),
    };
    end_message(out, start, encoded, type_name::<T>(), version)
}

/// Appends the header of a request, after a place for its size.
fn begin_request(
    out: &mut BytesMut,
    code: i16,
    version: i16,
    correlation_id: i32,
    client_id: &str,
) -> anyhow::Result<()> {
    let Some(key) = ApiKey::from_code(code) else { anyhow::bail!("api key {code} is unknown") };
    out.put_i32(0);
    out.put_i16(code);
    out.put_i16(version);
    out.put_i32(correlation_id);
    out.put_i16(i16::try_from(client_id.len()).unwrap_or(0));
    out.put_slice(if client_id.len() <= i16::MAX as usize { client_id.as_bytes() } else { b"" });
    if key.is_flexible(version) {
        out.put_u8(0); // no tags
    }
    Ok(())
}

/// Decodes a response without its size field on an outbound connection. In the responses that a broker reads, the
/// lengths of arrays are checked before memory is reserved for them.
///
/// # Errors
/// Fails with [`DecodeError::Correlation`] if the response belongs to another request, and with [`DecodeError::Decoder`] if it is
/// malformed.
pub fn decode_response<T: Request>(
    mut frame: Bytes,
    version: i16,
    correlation_id: i32,
) -> Result<T::Response, DecodeError> {
    check_response(T::KEY, &mut frame, version, correlation_id)?;
    T::Response::decode(&mut frame, version).map_err(decoder_error)
}

#[cold]
pub(crate) fn decoder_error(error: anyhow::Error) -> DecodeError {
    DecodeError::Decoder(error.to_string())
}

/// Removes the header of a response, and checks its body.
fn check_response(code: i16, frame: &mut Bytes, version: i16, correlation_id: i32) -> Result<(), DecodeError> {
    let Some(key) = ApiKey::from_code(code) else { return Err(DecodeError::Version { key: code, version }) };
    let header = if key.response_header_version(version) >= 1 { 5 } else { 4 };
    if frame.len() < header {
        return Err(WireError::Short { at: 0, need: header, have: frame.len() }.into());
    }
    let found = frame.get_i32();
    if found != correlation_id {
        return Err(DecodeError::Correlation { expected: correlation_id, found });
    }
    // Response headers have no tags.
    frame.advance(header - SIZE_LEN);
    if let Some(shape) = response_shape_of(key) {
        shape.check(version, frame)?;
    }
    Ok(())
}

/// Returns the versions in which nodes and commands send a request.
pub fn common_versions<T: Request>() -> Option<Versions> {
    sent_versions(T::KEY, <T as Message>::VERSIONS)
}

fn sent_versions(code: i16, known: VersionRange) -> Option<Versions> {
    let key = ApiKey::from_code(code)?;
    let served = key.understood();
    // Later versions have the ids of topics instead of their names.
    let newest = match key {
        ApiKey::OffsetCommit | ApiKey::OffsetFetch => 9,
        ApiKey::TxnOffsetCommit => 5,
        _ => served.max,
    };
    let versions = Versions { min: served.min.max(known.min), max: newest.min(known.max) };
    (versions.min <= versions.max).then_some(versions)
}
