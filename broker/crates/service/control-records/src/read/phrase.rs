//! Finds a text in a record as a person reads it: in any letter case, behind the escapes of JSON, and with any spaces around its punctuation.

use icu_normalizer::ComposingNormalizerBorrowed;

/// How often escapes are resolved. A JSON text in a string of another one has them twice.
const NESTING: usize = 3;

/// The characters around which JSON may have any spaces.
const PUNCTUATION: [char; 6] = [':', ',', '{', '}', '[', ']'];

/// The text of a search.
#[derive(Clone, Debug)]
pub(super) struct Phrase {
    text: String,
    /// The text without the spaces around the punctuation of JSON, if it has such punctuation.
    tight: Option<String>,
}

impl Phrase {
    pub fn new(text: &str) -> Self {
        let text = folded(text);
        Self { tight: text.contains(PUNCTUATION).then(|| tightened(&text)), text }
    }

    fn is_in_text(&self, text: &str) -> bool {
        let text = folded(text);
        text.contains(&self.text) || self.tight.as_ref().is_some_and(|tight| tightened(&text).contains(tight))
    }

    /// Returns true if these bytes have the text. They need not be UTF-8 elsewhere.
    pub fn is_in(&self, bytes: &[u8]) -> bool {
        let mut text = String::from_utf8_lossy(bytes);
        for _ in 0..NESTING {
            if self.is_in_text(&text) {
                return true;
            } else if !text.contains('\\') {
                return false;
            }
            text = unescaped(&text).into();
        }
        self.is_in_text(&text)
    }
}

/// Removes the white space around the punctuation of JSON. The console shows JSON with other spaces than it is stored with.
fn tightened(text: &str) -> String {
    let mut tight = String::with_capacity(text.len());
    for piece in text.split_inclusive(PUNCTUATION) {
        let words = piece.trim_end_matches(PUNCTUATION);
        tight.push_str(words.trim_ascii());
        tight.push_str(piece.get(words.len()..).unwrap_or_default());
    }
    tight
}

/// Returns one spelling for all letter cases. The way through upper case makes `ß` equal to `ss`, and `ς` to `σ`.
fn folded(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    // A letter with an accent can be one character, or two as in the file names of macOS.
    let text = ComposingNormalizerBorrowed::new_nfc().normalize(text);
    let upper = text.chars().flat_map(char::to_lowercase).flat_map(char::to_uppercase);
    // The lower case of the Turkish `İ` is `i` with this combining dot.
    upper.flat_map(char::to_lowercase).filter(|it| *it != '\u{307}').collect()
}

/// Replaces the escapes of JSON strings by their characters. Other backslashes stay.
fn unescaped(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('\\') {
        let (character, length) = escaped_character(after).unwrap_or(('\\', 0));
        plain.push_str(before);
        plain.push(character);
        rest = after.get(length..).unwrap_or_default();
    }
    plain + rest
}

/// Reads what follows a backslash. Returns the character, and the bytes that stand for it.
fn escaped_character(text: &str) -> Option<(char, usize)> {
    let unit = |at: usize, prefix: &str| u16::from_str_radix(text.get(at..)?.strip_prefix(prefix)?.get(..4)?, 16).ok();
    let simple = match text.chars().next()? {
        same @ ('"' | '\\' | '/') => same,
        'b' => '\u{8}',
        'f' => '\u{c}',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        _ => {
            let units = std::iter::once(unit(0, "u")?).chain(unit(5, "\\u"));
            let character = char::decode_utf16(units).next()?.ok()?;
            return Some((character, character.len_utf16() * 6 - 1));
        }
    };
    Some((simple, 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_found_in_any_case_and_behind_escapes() {
        for (phrase, stored) in [
            ("Müller", r#"{"name": "M\u00fcller"}"#),
            ("müller", r#"{"name": "M\u00DCLLER"}"#),
            ("MÜLLER", r#"{"inner": "{\"name\": \"M\\u00fcller\"}"}"#),
            ("said \"no\" 😀", r#""he Said \"No\" \ud83d\ude00""#),
            ("Müller", r#""Mu\u0308ller""#),
            ("Z\u{307}ABKA", "żabka"),
            ("a/b", r#""a\/b""#),
            ("STRASSE", "Straße"),
            ("ΟΔΟΣ", "οδος"),
            ("istanbul", "İstanbul"),
            (r"c:\new", r"C:\new"),
            (r"c:\new", r#""C:\\new""#),
        ] {
            assert!(Phrase::new(phrase).is_in(stored.as_bytes()), "{phrase} in {stored}");
        }
        assert!(Phrase::new("ok").is_in(b"\xff\x00OK\xfe"));
        for stored in [r#""M\u00fdller""#, "Muller", r"M\ud83dller \u12 \", "M\\éüller"] {
            assert!(!Phrase::new("Müller").is_in(stored.as_bytes()), "{stored}");
        }
    }
}
