//! Reads files with passwords, tokens and keys, however an editor has saved them. No error has a part of the content.

use crate::properties::Properties;
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// The most bytes of a file.
pub(crate) const LARGEST: u64 = 1 << 20;

fn bytes(source: impl Read) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let length = source.take(LARGEST + 1).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    (length as u64 <= LARGEST)
        .then_some(bytes)
        .ok_or_else(|| format!("a file of secrets cannot have more than {LARGEST} bytes"))
}

fn open(path: &Path) -> Result<File, String> {
    File::open(path).map_err(|error| error.to_string())
}

/// Returns the text of a source, without a byte order mark.
///
/// # Errors
/// Fails if it cannot be read, is too large, or is neither UTF-8 nor UTF-16. The reason does not name the source.
pub fn text(source: impl Read) -> Result<String, String> {
    Ok(text_lines::to_text(&bytes(source)?).map_err(|error| format!("the file {error}"))?.into_owned())
}

/// Returns a whole file, without the white space around it.
pub(crate) fn whole(path: &Path) -> Result<String, String> {
    Ok(text(open(path)?)?.trim().to_owned())
}

/// Returns the first line of a file, without the white space around it.
pub(crate) fn first_line(path: &Path) -> Result<String, String> {
    Ok(lines(&text(open(path)?)?).next().unwrap_or_default().trim().to_owned())
}

/// Returns the value of a key. If the file is called `*.properties`, Java's rules apply. Any other one has lines `KEY=VALUE`, in which a
/// backslash is an ordinary character. Blanks at the end of a line do not count, as in the configs of Kafka Connect.
pub(crate) fn value(path: &Path, name: &str, key: &str) -> Result<Option<String>, String> {
    let named = |reason: String| format!("{name}: {reason}");
    let file = open(path).map_err(named)?;
    // A link, as Kubernetes makes them, may have another name than its target.
    if name.to_ascii_lowercase().ends_with(".properties") {
        let properties = Properties::parse(name, &bytes(file).map_err(named)?).map_err(|it| it.to_string())?;
        return Ok(properties.trimmed(key).map(str::to_owned));
    }
    let text = text(file).map_err(named)?;
    let entries = lines(&text).filter_map(|line| line.split_once('='));
    Ok(entries.filter(|(name, _)| name.trim() == key).last().map(|(_, value)| value.trim().to_owned()))
}

fn lines(text: &str) -> impl Iterator<Item = &str> {
    text_lines::lines(text.as_bytes()).filter_map(|line| str::from_utf8(line).ok())
}

#[cfg(test)]
mod tests {
    use crate::paths::read_token;

    #[test]
    fn a_token_is_the_first_line_without_its_mark() {
        let (file, text) = (tempfile::NamedTempFile::new().unwrap(), "\u{feff}töken\r\nmore\r\n");
        for bytes in
            [text.into(), text.replace('\n', "").into(), Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))]
        {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(read_token(file.path()).as_deref(), Ok("töken"));
        }
    }
}
