//! Writes JSON. Values that a plugin does not change are copied as they were written, so numbers keep all their digits.

use json_scan::{Json, Kind, Scanner, ValueError};

/// Reads an object. Returns it with these fields at its end, in place of those with the same names. The values of
/// `added` are JSON texts.
pub fn add_fields(object: &mut Scanner, added: &[(&str, &[u8])]) -> Result<Vec<u8>, ValueError> {
    let mut out = vec![b'{'];
    object.enter()?;
    while let Some(name) = object.next_field()? {
        let value = object.value()?;
        if !added.iter().any(|(added, _)| *added.as_bytes() == *name.plain) {
            push_name(&mut out, name.written);
            out.extend_from_slice(value.text);
        }
    }
    for (name, value) in added {
        push_plain_name(&mut out, name);
        out.extend_from_slice(value);
    }
    out.push(b'}');
    Ok(out)
}

/// Appends a comma, unless an object or an array has just begun.
pub fn separate(out: &mut Vec<u8>) {
    if !matches!(out.last(), Some(b'{' | b'[')) {
        out.push(b',');
    }
}

/// Appends the beginning of a field. `written` already has its escapes.
pub fn push_name(out: &mut Vec<u8>, written: &[u8]) {
    separate(out);
    out.push(b'"');
    out.extend_from_slice(written);
    out.extend_from_slice(b"\":");
}

/// Like [`push_name`] for a name without escapes.
pub fn push_plain_name(out: &mut Vec<u8>, name: &str) {
    separate(out);
    push_string(out, name);
    out.push(b':');
}

/// Appends a text as a JSON string.
pub fn push_string(out: &mut Vec<u8>, text: &str) {
    serde_json::to_writer(out, text).expect("a vector accepts every write");
}

/// Returns the compact JSON object with this one field. A string loses the escapes that it does not need.
pub fn object_key(name: &str, value: Json<'_>) -> Vec<u8> {
    let mut key = vec![b'{'];
    push_plain_name(&mut key, name);
    match value.kind {
        Kind::String => push_string(&mut key, &value.content()),
        _ => key.extend_from_slice(value.text),
    }
    key.push(b'}');
    key
}
