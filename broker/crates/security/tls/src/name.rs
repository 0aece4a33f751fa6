//! Distinguished names as Java's `X500Principal.getName` prints them (RFC 2253), so that the principals and the ACLs of a Kafka cluster stay valid.

use encoding_rs::UTF_16BE;
use itertools::Itertools as _;
use x509_parser::asn1_rs::{Any, Tag};
use x509_parser::prelude::{AttributeTypeAndValue, X509Name};

/// The attributes that have a keyword. Others, such as the email address, are shown as numbers.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// Returns the parts of a name from the last to the first.
pub(crate) fn rfc2253(name: &X509Name<'_>) -> String {
    let parts = name.iter().map(|part| part.iter().map(attribute).join("+"));
    let mut parts: Vec<_> = parts.collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let (oid, value) = (attribute.attr_type().to_id_string(), attribute.attr_value());
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    if let Some((keyword, text)) = keyword.zip(text(value)) {
        return format!("{keyword}={}", escape(&text));
    }
    let tag = u8::try_from(value.tag().0).unwrap_or(0x1f) | if value.header.is_constructed() { 0x20 } else { 0 };
    let encoded = crate::pem::element(tag, &[value.data]);
    format!("{}=#{}", keyword.unwrap_or(&oid), hex::encode(encoded))
}

/// Returns `None` for a value that is no valid string, so that two values never have the same text by a replacement character.
fn text(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::GeneralString => {
            String::from_utf8(value.data.to_vec()).ok()
        }
        Tag::T61String => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => UTF_16BE.decode_without_bom_handling_and_without_replacement(value.data).map(String::from),
        _ => None,
    }
}

fn escape(text: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    let inner = text.len() - text.trim_start_matches(BLANKS).len()..text.trim_end_matches(BLANKS).len();
    let mut escaped = String::new();
    for (at, c) in text.char_indices() {
        match c {
            '\0' => escaped.push_str("\\00"),
            c if ",=+<>#;\"\\".contains(c) || !inner.contains(&at) => escaped.extend(['\\', c]),
            c => escaped.push(c),
        }
    }
    escaped
}
