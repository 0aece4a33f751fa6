//! Reads files with passwords, tokens and keys, however an editor has saved them. No error or warning has a part of a secret.

use crate::error::{ReadError, SecretError, TokenFileError};
use itertools::Itertools as _;
use millrace_config::client::TokenSource;
use millrace_config::properties::Properties;
use millrace_metadata::security::Hidden;
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// The most bytes of a file.
pub(crate) const LARGEST: u64 = 1 << 20;

fn bytes(source: impl Read) -> Result<Vec<u8>, ReadError> {
    let mut bytes = Vec::new();
    let length = source.take(LARGEST + 1).read_to_end(&mut bytes)?;
    (length as u64 <= LARGEST).then_some(bytes).ok_or(ReadError::TooLarge { limit: LARGEST })
}

/// Returns the text of a source, without a byte order mark.
///
/// # Errors
/// Fails if it cannot be read, is too large, or is neither UTF-8 nor UTF-16.
pub fn text(source: impl Read) -> Result<String, ReadError> {
    Ok(text_lines::to_text(&bytes(source)?)?.into_owned())
}

/// Returns a whole file, without the white space around it.
pub(crate) fn whole(path: &Path) -> Result<String, ReadError> {
    let text = text(File::open(path)?)?;
    if let Ok((line, secret)) = numbered(&text).filter(|(_, line)| !line.trim().is_empty()).exactly_one() {
        warn_of_syntax(&path.to_string_lossy(), line, None, secret.trim());
    }
    Ok(text.trim().to_owned())
}

/// Returns the first line of a file, without the white space around it.
fn first_line(path: &Path) -> Result<String, ReadError> {
    let secret = lines(&text(File::open(path)?)?).next().unwrap_or_default().trim().to_owned();
    warn_of_syntax(&path.to_string_lossy(), 1, None, &secret);
    Ok(secret)
}

/// Returns the value of a key. If the file is called `*.properties`, Java's rules apply. Any other one has lines `KEY=VALUE`, in which a
/// backslash is an ordinary character. Blanks at the end of a line do not count, as in the configs of Kafka Connect.
pub(crate) fn value(path: &Path, name: &str, key: &str) -> Result<Option<String>, SecretError> {
    let named = |source: ReadError| SecretError::Unreadable { file: name.to_owned(), source };
    let checked = |line, secret: &str| {
        warn_of_syntax(name, line, Some(key), secret);
        secret.to_owned()
    };
    let file = File::open(path).map_err(|error| named(error.into()))?;
    // A link, as Kubernetes makes them, may have another name than its target.
    if name.to_ascii_lowercase().ends_with(".properties") {
        let properties = Properties::parse(name, &bytes(file).map_err(named)?);
        let properties = properties.map_err(|problem| SecretError::Properties(Box::new(problem)))?;
        return Ok(properties.trimmed(key).map(|secret| checked(properties.place(key).line, secret)));
    }
    let text = text(file).map_err(named)?;
    let entries = numbered(&text).filter_map(|(number, line)| Some((number, line.split_once('=')?)));
    Ok(entries.filter(|(_, (name, _))| name.trim() == key).last().map(|(line, (_, value))| checked(line, value.trim())))
}

/// Warns of a secret with a comment or quotes that a shell would remove. They stay, because hashes and passwords depend on them.
fn warn_of_syntax(file: &str, line: usize, key: Option<&str>, secret: &str) {
    let is_in = |quote: char| secret.strip_prefix(quote).is_some_and(|rest| rest.ends_with(quote));
    let (cause, next_step) = if [" #", "\t#"].iter().any(|start| secret.contains(start)) || secret.starts_with("# ") {
        ("what looks like a comment is a part of the secret", "if it is a comment, move it to another line or file")
    } else if is_in('"') || is_in('\'') {
        ("the quotes around the secret are a part of it", "if they should not be, remove them")
    } else {
        return;
    };
    let next_step = format!("{next_step}; that changes the secret, and the hashes that are made with it");
    tracing::warn!(file, line, key, cause, next_step, "a secret may not be what its file means");
}

fn numbered(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(lines(text))
}

fn lines(text: &str) -> impl Iterator<Item = &str> {
    text_lines::lines(text.as_bytes()).filter_map(|line| str::from_utf8(line).ok())
}

/// Returns the token in a file, which is its first line.
///
/// # Errors
/// Fails if the file cannot be read or its first line is empty.
pub fn read_token(path: &Path) -> Result<String, TokenFileError> {
    match first_line(path).map_err(|source| TokenFileError::Unreadable { path: path.to_owned(), source })? {
        token if !token.is_empty() => Ok(token),
        _ => Err(TokenFileError::Empty(path.to_owned())),
    }
}

/// Returns the bearer token that a file has now. It blocks.
///
/// # Errors
/// Fails with the path and the reason.
pub fn read_bearer_token(path: &Path) -> Result<Hidden, TokenFileError> {
    let text = whole(path).map_err(|source| TokenFileError::Unreadable { path: path.to_owned(), source })?;
    TokenSource::checked(&text).ok_or_else(|| TokenFileError::NotOneToken(path.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::read_token;

    #[test]
    fn a_token_is_the_first_line_without_its_mark() {
        let (file, text) = (tempfile::NamedTempFile::new().unwrap(), "\u{feff}töken\r\nmore\r\n");
        for bytes in
            [text.into(), text.replace('\n', "").into(), Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))]
        {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(read_token(file.path()).unwrap(), "töken");
        }
    }
}
