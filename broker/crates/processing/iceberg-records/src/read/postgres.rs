//! PostgreSQL's text for arrays and bytes, which postgres-cdc writes into events without a schema.

use millrace_schema::json::write_text;

/// Turns a text such as `{1,NULL,"a b"}` into an array of strings and nulls. The caller checks that it is valid JSON.
pub(super) fn array(mut text: &[u8]) -> Option<Vec<u8>> {
    text.strip_prefix(b"{")?;
    let mut json = Vec::new();
    while let Some((first, mut rest)) = text.split_first() {
        match first {
            b'{' => json.push(b'['),
            b'}' => json.push(b']'),
            b',' => json.push(b','),
            b'"' => write_text(&unquote(&mut rest)?, &mut json),
            _ => {
                let element;
                (element, rest) = text.split_at(text.iter().position(|byte| b",}".contains(byte))?);
                if element == b"NULL" { json.extend(b"null") } else { write_text(element, &mut json) }
            }
        }
        text = rest;
    }
    Some(json)
}

/// Reads an element after its opening quote.
fn unquote(text: &mut &[u8]) -> Option<Vec<u8>> {
    let mut element = Vec::new();
    loop {
        match text.split_off_first()? {
            b'"' => return Some(element),
            b'\\' => element.push(*text.split_off_first()?),
            other => element.push(*other),
        }
    }
}

/// Appends the bytes for pairs of hexadecimal digits.
pub(super) fn append_hex(digits: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let start = out.len();
    out.resize(start + digits.len() / 2, 0);
    hex::decode_to_slice(digits, out.get_mut(start..)?).ok()
}
