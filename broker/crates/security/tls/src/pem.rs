//! The blocks of a PEM text (RFC 7468), and the encoding of DER elements.
//!
//! Text around the blocks is skipped, such as OpenSSL's bag attributes. Line breaks do not matter, because a properties file joins the lines.

use crate::store_error::{ConvertibleFormat, KeyStoreError};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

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

/// Returns a text with all blocks of a file.
///
/// Windows PowerShell writes UTF-16, so a file that was joined from others can have several encodings. A decoder would lose the
/// blocks of all but the first. Blocks are ASCII, to which UTF-16 only adds zeros.
pub(crate) fn text(content: &[u8]) -> String {
    let without_zeros: Vec<u8> = content.iter().copied().filter(|byte| *byte != 0).collect();
    String::from_utf8_lossy(&without_zeros).into_owned()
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
