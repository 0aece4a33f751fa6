//! The frames of [`ApiKey::Node`], with which the nodes of a cluster ask each other what Kafka has no request for.
//!
//! ```text
//! request body:  length of the text i32 | text | data
//! response body: text
//! ```
//!
//! The text is JSON, whose meaning this crate does not know. The data is binary and usually empty.

use crate::ApiKey;
use crate::error::{DecodeError, EncodeError};
use crate::header::{SIZE_LEN, begin_response, end_response};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use millrace_model::wire::{Reader, WireError};

/// The version of all requests and responses. The text can get new fields and new requests without a new version.
pub const VERSION: i16 = 0;

/// The tag of a field that nodes add to a partition of a Produce request for a mirror topic. Its value is the offset, an `i64`, at which the log must
/// end. The records are any number of batches, which keep their offsets.
pub const MIRROR_END_TAG: i32 = 10_000;

/// The tag of an empty field in a DeleteTopics, CreatePartitions or IncrementalAlterConfigs request. The change then stops the views, queries
/// and plugins that it breaks. Any client may send it.
pub const CASCADE_TAG: i32 = 10_001;

/// The tag of a field in an InitProducerId request that is only meant to abort one transaction. Its value, an `i64`, is the time at which that
/// transaction began. If it has been committed or another one has begun, the request fails with INVALID_TXN_STATE and fences nobody.
pub const ABORTED_START_TAG: i32 = 10_002;

/// The tag of an empty field in an InitProducerId request that is only meant to fence the producer. It then also succeeds while the markers of
/// the last transaction are being written, and the response has no producer id.
pub const FENCE_TAG: i32 = 10_003;

/// The length of the header of a request, with the size field and without a client id.
const REQUEST_HEADER: usize = 14;

/// Returns a request with size and header.
///
/// # Errors
/// Fails with [`EncodeError`] if the request is larger than a frame can be.
pub fn encode_request(correlation_id: i32, text: &[u8], data: &[u8]) -> Result<BytesMut, EncodeError> {
    let length = REQUEST_HEADER + 4 + text.len() + data.len();
    let (Ok(size), Ok(text_length)) = (i32::try_from(length - SIZE_LEN), i32::try_from(text.len())) else {
        let reason = format!("{length} bytes do not fit a frame");
        return Err(EncodeError { message: "the request to a node", version: VERSION, reason });
    };
    let mut out = BytesMut::with_capacity(length);
    out.put_i32(size);
    out.put_i16(ApiKey::Node.code());
    out.put_i16(VERSION);
    out.put_i32(correlation_id);
    out.put_i16(-1); // no client id
    out.put_i32(text_length);
    out.put_slice(text);
    out.put_slice(data);
    Ok(out)
}

/// Splits the body of a request into its text and its data.
///
/// # Errors
/// Fails with [`WireError`] if the length of the text is negative or larger than the body.
pub fn split_request(mut body: Bytes) -> Result<(Bytes, Bytes), WireError> {
    let length = Reader::new(&body).bytes()?.len();
    body.advance(4);
    let data = body.split_off(length);
    Ok((body, data))
}

/// Appends a response with size and header.
pub fn encode_response(out: &mut BytesMut, correlation_id: i32, text: &[u8]) {
    let start = begin_response(out, ApiKey::Node, VERSION, correlation_id);
    out.put_slice(text);
    end_response(out, start, 0);
}

/// Returns the text of a response without its size field.
///
/// # Errors
/// Fails with [`DecodeError`] if the response is too short or belongs to another request.
pub fn response_text(mut frame: Bytes, correlation_id: i32) -> Result<Bytes, DecodeError> {
    let found = Reader::new(&frame).i32()?;
    if found != correlation_id {
        return Err(DecodeError::Correlation { expected: correlation_id, found });
    }
    frame.advance(4);
    Ok(frame)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RequestHeader;

    #[test]
    fn a_request_is_read_as_it_was_written() {
        let mut frame = encode_request(7, b"{}", b"bytes").unwrap().freeze();
        assert_eq!(frame.get_i32() as usize, frame.len());
        let header = RequestHeader::split_from(&mut frame).unwrap();
        assert_eq!((header.key, header.version, header.correlation_id), (ApiKey::Node, VERSION, 7));
        let (text, data) = split_request(frame.clone()).unwrap();
        assert_eq!((&text[..], &data[..]), (&b"{}"[..], &b"bytes"[..]));
        for end in 0..6 {
            assert!(split_request(frame.slice(..end)).is_err(), "{end} bytes");
        }
    }

    #[test]
    fn a_length_that_exceeds_the_body_is_refused() {
        assert!(split_request(Bytes::from_static(&[0xff; 8])).is_err());
        assert!(split_request(Bytes::from_static(&[0x7f, 0xff, 0xff, 0xff, 1])).is_err());
    }

    #[test]
    fn a_response_belongs_to_its_request() {
        let mut out = BytesMut::new();
        encode_response(&mut out, 9, b"{}");
        let frame = out.freeze().slice(SIZE_LEN..);
        assert_eq!(&response_text(frame.clone(), 9).unwrap()[..], b"{}");
        assert!(matches!(response_text(frame, 8), Err(DecodeError::Correlation { expected: 8, found: 9 })));
    }
}
