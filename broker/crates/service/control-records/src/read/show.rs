//! Turns keys, values and headers into the texts of a response.

use super::dead_letters;
pub(crate) use super::decode::Decoded;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use json_scan::Json;
use millrace_api::{HeaderInfo, Payload, PayloadEncoding, RecordInfo};
use millrace_model::record::{Headers, RecordView};
use millrace_model::{Offset, Timestamp};
use millrace_schema::Format;

/// Maximum number of headers of a record that are shown.
const HEADERS: usize = 100;
/// The bytes after which the name of a header is cut, and the least bytes after which its value is.
const HEADER_BYTES: usize = 256;
/// The bytes that a key, a value or a header takes in a response beside its texts, roughly.
const OVERHEAD: usize = 128;

/// Returns a key or a value with at most `cut` of its bytes.
pub(crate) fn payload(
    Decoded { bytes, size, schema, encoding: chosen, problem, .. }: &Decoded<'_>,
    cut: usize,
) -> Payload {
    let (encoding, text) = match bytes.as_deref().map(|bytes| (bytes, as_text(bytes, *chosen))) {
        None => (PayloadEncoding::Null, String::new()),
        Some((bytes, None)) => (PayloadEncoding::Binary, STANDARD.encode(bytes.get(..cut).unwrap_or(bytes))),
        Some((bytes, Some(text))) => {
            let encoding = match schema {
                // A key whose schema is a string is its text, without quotes.
                _ if Json::parse(bytes).is_err() => PayloadEncoding::Text,
                None => PayloadEncoding::Json,
                Some((Format::Avro, _)) => PayloadEncoding::Avro,
                Some((Format::Protobuf, _)) => PayloadEncoding::Protobuf,
                Some((Format::Json, _)) => PayloadEncoding::JsonSchema,
            };
            (chosen.unwrap_or(encoding), text.get(..text.floor_char_boundary(cut)).unwrap_or_default().to_owned())
        }
    };
    let truncated = bytes.as_ref().is_some_and(|bytes| bytes.len() > cut);
    let schema_id = schema.map(|(_, id)| id);
    Payload { encoding, text, size: *size as u64, truncated, schema_id, problem: problem.clone() }
}

/// Returns UTF-8 without the control characters that neither texts nor coloured log lines have. A chosen encoding decides by itself.
fn as_text(bytes: &[u8], chosen: Option<PayloadEncoding>) -> Option<&str> {
    let is_binary = |byte: &u8| *byte < b' ' && !matches!(byte, b'\t' | b'\n' | b'\r' | 0x1b);
    str::from_utf8(bytes)
        .ok()
        .filter(|_| chosen.map_or_else(|| !bytes.iter().any(is_binary), |it| it != PayloadEncoding::Binary))
}

/// Returns the beginning of any bytes as a text, which ends with `…` if there are more.
pub(super) fn lossy(bytes: &[u8], most: usize) -> String {
    let text = String::from_utf8_lossy(bytes.get(..most).unwrap_or(bytes));
    if bytes.len() > most { format!("{text}…") } else { text.into_owned() }
}

/// Returns the first headers of a record whose key and value are cut after `cut` bytes.
pub(crate) fn headers(headers: Headers<'_>, cut: usize) -> Vec<HeaderInfo> {
    let cut = (cut / 16).max(HEADER_BYTES);
    Vec::from_iter(headers.iter().take(HEADERS).map(|header| HeaderInfo {
        name: lossy(header.key, HEADER_BYTES),
        value: payload(&Decoded::as_stored(header.value), cut),
    }))
}

/// Describes a record with its decoded key and value, which are cut after `cut` bytes.
pub(super) fn record(
    record: &RecordView<'_>,
    (partition, offset): (i32, Offset),
    timestamp: Timestamp,
    [key, value]: &[Decoded<'_>; 2],
    cut: usize,
) -> RecordInfo {
    RecordInfo {
        partition,
        offset: offset.get(),
        timestamp: timestamp.get(),
        key: payload(key, cut),
        value: payload(value, cut),
        headers: headers(record.headers(), cut),
        header_count: record.headers().len() as u64,
        size: record.bytes().len() as u64,
        dead_letter: dead_letters::read(record, timestamp).map(|(dead_letter, _)| dead_letter),
    }
}

/// Returns the bytes that a record takes in a response, roughly.
pub(crate) fn weight(key: &Payload, value: &Payload, headers: &[HeaderInfo]) -> usize {
    let of = |payload: &Payload| OVERHEAD + payload.text.len() + payload.problem.as_ref().map_or(0, String::len);
    OVERHEAD + of(key) + of(value) + headers.iter().map(|header| header.name.len() + of(&header.value)).sum::<usize>()
}
