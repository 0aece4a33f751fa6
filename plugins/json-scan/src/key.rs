//! The spellings of a record's key.

/// Returns a JSON object or array, or its beginning, without the white space between its tokens. Other keys stay as they are.
pub fn without_spaces(key: &[u8]) -> Vec<u8> {
    let is_json = matches!(key.trim_ascii_start(), [b'{' | b'[', ..]);
    let (mut in_string, mut is_escaped) = (false, false);
    let keeps = |byte: &u8| {
        in_string ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        !is_json || in_string || !byte.is_ascii_whitespace()
    };
    key.iter().copied().filter(keeps).collect()
}

/// Returns the id of the schema that an undecoded key seems to name. A binary `long` or UUID can look the same, so their
/// lengths do not count.
pub fn schema_id(key: &[u8]) -> Option<u32> {
    let [0, framed @ ..] = key else { return None };
    let id = u32::from_be_bytes(*framed.first_chunk()?);
    (!matches!(key.len(), 5 | 8 | 16) && (1..1 << 24).contains(&id)).then_some(id)
}
