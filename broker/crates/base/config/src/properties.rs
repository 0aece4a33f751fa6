//! Java's properties files, as `java.util.Properties` defines them.
//!
//! Java reads them as Latin-1, and editors save them as UTF-8 or UTF-16. All three are accepted. Errors have a line but
//! no text, which could be a password.

use crate::{FileLocation, Problem};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

const BLANKS: [char; 3] = [' ', '\t', '\x0c'];

/// The entries of a file. Of two with the same key, the later one counts.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Properties {
    /// The values by their keys.
    pub values: BTreeMap<String, String>,
    file: String,
    lines: BTreeMap<String, usize>,
    /// The keys and the lines of the entries that a later one has replaced by another value.
    replaced: Vec<(String, usize)>,
    /// For each value, the number of blanks at its end that have no backslash.
    padding: BTreeMap<String, usize>,
    /// The keys of the entries that mean something else in Latin-1.
    unicode: BTreeSet<String>,
}

/// Shows only the keys, because some values are passwords.
impl fmt::Debug for Properties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}

impl Properties {
    /// Parses the content of the file with this name.
    ///
    /// # Errors
    /// Fails for binary content, and for a malformed `\u` escape.
    pub fn parse(file: &str, bytes: &[u8]) -> Result<Self, Problem> {
        let is_utf8 = str::from_utf8(bytes).is_ok();
        let has_mark = bytes.starts_with(text_lines::MARK);
        let bytes = text_lines::to_utf8(bytes)
            .map_err(|error| FileLocation::file(file).problem(format!("the file {error}")))?;
        let text =
            str::from_utf8(&bytes).map_or_else(|_| bytes.iter().copied().map(char::from).collect(), str::to_owned);
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        if text.contains('\0') {
            return Err(FileLocation::file(file).problem("this is not a text file with lines of the form key=value"));
        }
        let mut read = Self { file: file.to_owned(), ..Self::default() };
        let mut lines = (1..).zip(text.split('\n').map(|line| line.trim_start_matches(BLANKS)));
        while let Some((number, mut line)) = lines.next() {
            if line.is_empty() || line.starts_with(['#', '!']) {
                continue;
            }
            let mut entry = String::from(line);
            while ends_with_escape(line) {
                entry.pop();
                line = lines.next().map_or("", |(_, next)| next);
                entry.push_str(line);
            }
            let (key, value) = split(&entry);
            let trimmed = value.trim_end_matches(BLANKS);
            let padding = (value.len() - trimmed.len()).saturating_sub(usize::from(ends_with_escape(trimmed)));
            let (key, value) = unescape(key).zip(unescape(value)).ok_or_else(|| {
                FileLocation { line: number, ..FileLocation::file(file) }
                    .problem("\\u must be followed by the four hex digits of a character; write a backslash as \\\\")
            })?;
            read.unicode.remove(&key);
            if (is_utf8 && !entry.is_ascii()) || (has_mark && number == 1) {
                read.unicode.insert(key.clone());
            }
            if let Some(earlier) = read.lines.insert(key.clone(), number)
                && read.values.get(&key) != Some(&value)
            {
                read.replaced.push((key.clone(), earlier));
            }
            read.padding.insert(key.clone(), padding);
            read.values.insert(key, value);
        }
        Ok(read)
    }

    /// Returns a value without the blanks at the end of its line.
    pub fn trimmed(&self, key: &str) -> Option<&str> {
        let value = self.values.get(key)?;
        value.get(..value.len().saturating_sub(self.padding.get(key).copied().unwrap_or(0)))
    }

    /// Returns true if Java reads an entry differently, because it has characters in UTF-8 or follows a byte order mark.
    pub fn differs_in_java(&self, key: &str) -> bool {
        self.unicode.contains(key)
    }

    /// Returns the place of a key. Its line is 0 if the file lacks it.
    pub fn place(&self, key: &str) -> FileLocation {
        FileLocation {
            file: self.file.clone(),
            line: self.lines.get(key).copied().unwrap_or(0),
            key: format!("{key:.100}"),
        }
    }

    /// Returns the places of the entries that a later one has replaced by another value, each with the line that counts.
    pub fn replaced(&self) -> impl Iterator<Item = (FileLocation, usize)> {
        self.replaced.iter().map(|(key, line)| (FileLocation { line: *line, ..self.place(key) }, self.place(key).line))
    }

    /// Returns the text of a file with these entries. It is ASCII, so Java reads the same values.
    pub fn text(&self) -> String {
        self.values.iter().map(|(key, value)| format!("{}={}\n", escape(key, " =:#!"), escape(value, ""))).collect()
    }
}

fn ends_with_escape(text: &str) -> bool {
    (text.len() - text.trim_end_matches('\\').len()) % 2 == 1
}

/// Splits an entry at the first `=`, `:` or blank that is not escaped.
fn split(entry: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = entry.find(|next: char| {
        let ends = !is_escaped && (BLANKS.contains(&next) || matches!(next, '=' | ':'));
        is_escaped = !is_escaped && next == '\\';
        ends
    });
    let (key, rest) = entry.split_at(end.unwrap_or(entry.len()));
    let rest = rest.trim_start_matches(BLANKS);
    (key, rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(BLANKS))
}

fn unescape(text: &str) -> Option<String> {
    // A character beyond the first 65,536 is written as two escapes.
    let (mut units, mut chars) = (Vec::new(), text.chars());
    while let Some(next) = chars.next() {
        let meant = match (next == '\\').then(|| chars.next()).flatten() {
            None => next,
            Some('t') => '\t',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('f') => '\x0c',
            Some('u') => {
                let unit = (0..4).try_fold(0, |unit, _| Some(unit * 16 + chars.next()?.to_digit(16)?))?;
                units.push(u16::try_from(unit).ok()?);
                continue;
            }
            Some(other) => other,
        };
        units.extend_from_slice(meant.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}

fn escape(text: &str, special: &str) -> String {
    let escaped = |(at, unit): (usize, u16)| match u8::try_from(unit).map(char::from) {
        Ok(next) if next == '\\' || special.contains(next) || next == ' ' && at == 0 => format!("\\{next}"),
        Ok(next @ ' '..='~') => next.to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    text.encode_utf16().enumerate().map(escaped).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# a comment \\\na=1\n  ! another\nb : two words \nc   ä\n\nd\\ e\\=f==\\\\\n\
                        g=x \\\n    # y\\\n\tz\nh\ni=\\u00e4\\ud83d\\ude00\\t\\q\na=again\nj=\\";

    #[test]
    fn a_file_is_read_alike_however_it_was_saved() {
        let expected = [
            ("a", "again"),
            ("b", "two words "),
            ("c", "ä"),
            ("d e=f", "=\\"),
            ("g", "x # yz"),
            ("h", ""),
            ("i", "ä😀\tq"),
            ("j", ""),
        ];
        let marked = format!("\u{feff}{}", TEXT.replace('\n', "\r\n"));
        for bytes in [
            TEXT.into(),
            TEXT.replace('\n', "\r").into_bytes(),
            TEXT.chars().map(|it| u8::try_from(it).unwrap()).collect(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            marked.clone().into_bytes(),
        ] {
            let read = Properties::parse("f", &bytes).unwrap();
            assert_eq!(Vec::from_iter(read.values.iter().map(|(key, value)| (&**key, &**value))), expected);
            assert_eq!(read.place("h").line, 11);
            assert!(read.text().is_ascii());
            assert_eq!(Properties::parse("f", read.text().as_bytes()).unwrap().values, read.values);
        }
    }

    #[test]
    fn only_blanks_without_a_backslash_are_trimmed() {
        let read = Properties::parse("f", b"a=1 \t\nb=\\ 2\\  \nc=3\\\\ \nd=\\u0020 ").unwrap();
        assert_eq!(["a", "b", "c", "d"].map(|key| read.trimmed(key).unwrap()), ["1", " 2 ", "3\\", " "]);
    }

    #[test]
    fn an_error_has_the_line_and_none_of_the_text() {
        let error = Properties::parse("f", b"a=1\nb=C:\\users\\secret").unwrap_err().to_string();
        assert!(error.starts_with("f:2: \\u must be") && !error.contains("secret"), "{error}");
        assert!(Properties::parse("f", b"0\x82\0\x01").unwrap_err().reason.contains("not a text file"));
    }
}
