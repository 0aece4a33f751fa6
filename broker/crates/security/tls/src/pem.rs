//! The blocks of a PEM text (RFC 7468), and the encoding of DER elements.
//!
//! Text around the blocks is skipped, such as OpenSSL's bag attributes. Line breaks do not matter, because a properties file joins the lines.

use crate::store_error::{ConvertibleFormat, KeyStoreError};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use std::borrow::Cow;

/// Returns the label and the content of each block.
pub(crate) fn blocks(text: &str) -> Result<Vec<(&str, Vec<u8>)>, KeyStoreError> {
    let mut blocks = Vec::new();
    for block in text.split("-----BEGIN ").skip(1) {
        let is_label = |label: &str| {
            label.len() <= 40 && label.chars().all(|c| c.is_ascii_uppercase() || " 0123456789#.".contains(c))
        };
        let (label, rest) =
            block.split_once("-----").filter(|(label, _)| is_label(label)).ok_or(KeyStoreError::IncompleteLabel)?;
        let (body, _) = rest
            .split_once(&format!("-----END {label}-----"))
            .ok_or_else(|| KeyStoreError::IncompleteBlock { label: label.to_owned() })?;
        if body.contains("Proc-Type:") {
            return Err(KeyStoreError::NeedsConversion(ConvertibleFormat::LegacyEncryption));
        }
        // A variable of the environment often has the two characters \n for a line break.
        let mut digits = body.replace("\\n", "").replace("\\r", "");
        digits.retain(|c| !c.is_whitespace());
        let content = STANDARD.decode(digits).map_err(|_| KeyStoreError::DamagedBlock { label: label.to_owned() })?;
        blocks.push((label, content));
    }
    Ok(blocks)
}

/// Returns the text of a file in UTF-8, or in UTF-16 as Windows PowerShell writes it.
pub(crate) fn text(content: &[u8]) -> Cow<'_, str> {
    let (text, _, _) = encoding_rs::UTF_8.decode(content);
    text
}

/// Encodes an element whose content is `parts`.
pub(crate) fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    let length = match u8::try_from(content.len()) {
        Ok(short) if short < 0x80 => vec![short],
        _ => [&[0x80 | u8::try_from(length.len()).unwrap_or_default()], &length[..]].concat(),
    };
    [&[tag], &length[..], &content].concat()
}
