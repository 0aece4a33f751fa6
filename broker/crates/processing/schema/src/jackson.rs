//! What the stored texts of Avro and JSON Schema share, because Confluent's registry writes both with Java's Jackson.

use std::cmp::Ordering;
use std::fmt;

/// Compares names by UTF-16, as Java does.
pub(crate) fn java_order(one: &str, other: &str) -> Ordering {
    one.encode_utf16().cmp(other.encode_utf16())
}

/// Appends a string with the escapes of Jackson, which are not those of [`crate::json::write_text`].
pub(crate) fn write_string(text: &str, out: &mut impl fmt::Write) -> fmt::Result {
    out.write_char('"')?;
    for character in text.chars() {
        match character {
            '"' | '\\' => write!(out, "\\{character}"),
            '\u{8}' => out.write_str("\\b"),
            '\u{c}' => out.write_str("\\f"),
            '\t' | '\n' | '\r' => write!(out, "{}", character.escape_default()),
            ..' ' => write!(out, "\\u{:04X}", u32::from(character)),
            _ => out.write_char(character),
        }?;
    }
    out.write_char('"')
}
