//! How bytes are written in JSON.

use serde_json::{Value, json};

/// Returns two hexadecimal digits for each byte.
pub fn to_hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// Returns the bytes of a text with two hexadecimal digits for each, or `None` for any other text.
pub fn from_hex(text: &str) -> Option<Vec<u8>> {
    hex::decode(text).ok()
}

/// Returns UTF-8 text as a JSON string, and other bytes as `{"hex": "…"}`.
pub fn as_json(bytes: Option<&[u8]>) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    std::str::from_utf8(bytes).map_or_else(|_| json!({"hex": to_hex(bytes)}), Value::from)
}
