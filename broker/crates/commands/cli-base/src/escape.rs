//! Keeps text from controlling a terminal, from changing the direction of what follows, and from hiding a part of itself.
//!
//! Such characters become escapes. Joiners and variation selectors stay where scripts and emoji need them.

use std::borrow::Cow;
use std::fmt::Write as _;

/// The base of the emoji of regional flags, whose tags follow it.
const FLAG: char = '\u{1f3f4}';
const CANCEL_TAG: char = '\u{e007f}';
/// The styles that commands and the log use: reset, bold, dim, italic and five colours.
const STYLES: [&str; 9] = ["[0m", "[1m", "[2m", "[3m", "[31m", "[32m", "[33m", "[34m", "[35m"];

/// Returns true for controls, line and paragraph separators, and what Unicode lets a terminal draw as nothing
/// (Default_Ignorable_Code_Point, and the format characters without a glyph).
const fn is_invisible(char: char) -> bool {
    matches!(
        char,
        '\0'..='\u{1f}'
            | '\u{7f}'..='\u{9f}'
            | '\u{ad}'
            | '\u{34f}'
            | '\u{61c}'
            | '\u{115f}'..='\u{1160}'
            | '\u{17b4}'..='\u{17b5}'
            | '\u{180b}'..='\u{180f}'
            | '\u{200b}'..='\u{200f}'
            | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}'
            | '\u{3164}'
            | '\u{fe00}'..='\u{fe0f}'
            | '\u{feff}'
            | '\u{ffa0}'
            | '\u{fff0}'..='\u{fffb}'
            | '\u{13430}'..='\u{1343f}'
            | '\u{1bca0}'..='\u{1bca3}'
            | '\u{1d173}'..='\u{1d17a}'
            | '\u{e0000}'..='\u{e0fff}'
    )
}

/// Returns true if an invisible character shapes the visible one before it.
fn is_part_of_glyph(before: &str, char: char, after: &str) -> bool {
    let ends_visibly = |text: &str| text.ends_with(|last: char| !last.is_ascii() && !is_invisible(last));
    let is_tag = |it: &char| matches!(it, '\u{e0030}'..='\u{e0039}' | '\u{e0061}'..='\u{e007a}');
    match char {
        '\u{200c}' | '\u{200d}' => ends_visibly(before.strip_suffix('\u{fe0f}').unwrap_or(before)),
        // A key cap is a digit, this selector and the cap.
        '\u{fe0f}' if after.starts_with('\u{20e3}') => true,
        '\u{180b}'..='\u{180f}' | '\u{fe00}'..='\u{fe0f}' | '\u{e0100}'..='\u{e01ef}' => ends_visibly(before),
        _ if is_tag(&char) || char == CANCEL_TAG => {
            before.chars().rev().take(8).find(|it| !is_tag(it)) == Some(FLAG)
                && (char == CANCEL_TAG || after.chars().take(7).find(|it| !is_tag(it)) == Some(CANCEL_TAG))
        }
        _ => false,
    }
}

/// Escapes the invisible characters of a text, except those for which `keeps` is true. It gets the rest of the text, too.
fn escaped(text: &str, keeps: impl Fn(char, &str) -> bool, escape: fn(char, &mut String)) -> Cow<'_, str> {
    let (mut out, mut copied) = (String::new(), 0);
    for (at, char) in text.char_indices().filter(|(_, char)| is_invisible(*char)) {
        let (before, after) =
            (text.get(..at).unwrap_or_default(), text.get(at + char.len_utf8()..).unwrap_or_default());
        if !keeps(char, after) && !is_part_of_glyph(before, char, after) {
            out.push_str(text.get(copied..at).unwrap_or_default());
            escape(char, &mut out);
            copied = at + char.len_utf8();
        }
    }
    if copied == 0 { text.into() } else { (out + text.get(copied..).unwrap_or_default()).into() }
}

fn as_in_rust(char: char, out: &mut String) {
    out.extend(char.escape_default());
}

/// Like [`escaped`] for any bytes. Those that are not UTF-8 become `\xff`.
fn escaped_bytes(bytes: &[u8], keeps: impl Fn(char, &str) -> bool) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(&escaped(chunk.valid(), &keeps, as_in_rust));
        text.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
    }
    text
}

fn is_layout(char: char, after: &str) -> bool {
    matches!(char, '\n' | '\t') || char == '\r' && after.starts_with('\n')
}

/// Returns a text for one line or one cell, so line feeds and tabs are escaped, too.
pub fn printable(text: &str) -> String {
    escaped(text, |_, _| false, as_in_rust).into_owned()
}

/// Like [`printable`], for any bytes.
pub fn on_one_line(bytes: &[u8]) -> String {
    escaped_bytes(bytes, |_, _| false)
}

/// Returns the same JSON with the visible characters in place of escapes such as `\u00fc`, or `None` if the bytes are no JSON with escapes.
pub fn readable_json(bytes: &[u8]) -> Option<String> {
    let mut rest = str::from_utf8(bytes).ok().filter(|text| text.contains("\\u"))?;
    serde_json::from_str::<serde::de::IgnoredAny>(rest).ok()?;
    let mut out = String::with_capacity(rest.len());
    while let Some(at) = rest.find('\\') {
        let (before, escape) = rest.split_at(at);
        let unit = |at: usize| u16::from_str_radix(escape.get(at..)?.strip_prefix("\\u")?.get(..4)?, 16).ok();
        let decoded = unit(0).and_then(|first| char::decode_utf16(std::iter::once(first).chain(unit(6))).next()?.ok());
        let visible = decoded.filter(|it| !it.is_ascii() && !is_invisible(*it));
        let (escape, after) = escape.split_at_checked(visible.map_or(2, |it| 6 * it.len_utf16()))?;
        out.push_str(before);
        match visible {
            Some(visible) => out.push(visible),
            None => out.push_str(escape),
        }
        rest = after;
    }
    Some(out + rest)
}

/// Returns bytes as a text that keeps its lines and tabs.
pub fn as_lines(bytes: &[u8]) -> String {
    escaped_bytes(bytes, is_layout)
}

/// Like [`as_lines`], for the output of a command, which keeps its styles if it has any.
pub fn for_terminal(bytes: &[u8], has_styles: bool) -> String {
    let is_style = |char, after: &str| char == '\u{1b}' && STYLES.iter().any(|style| after.starts_with(style));
    escaped_bytes(bytes, |char, after| is_layout(char, after) || has_styles && is_style(char, after))
}

/// Returns JSON with the same meaning. Its strings have escapes for the controls of ASCII already.
pub fn in_json(json: &str) -> Cow<'_, str> {
    let escape = |char: char, out: &mut String| {
        for unit in char.encode_utf16(&mut [0; 2]) {
            let _ = write!(out, "\\u{unit:04x}");
        }
    };
    escaped(json, is_layout, escape)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_stays_on_its_line() {
        assert_eq!(on_one_line(b"a\tb\nc\x1b[2J"), "a\\tb\\nc\\u{1b}[2J");
        assert_eq!(on_one_line(b"\xc3\xa4\xff\x00b"), "ä\\xff\\u{0}b");
    }

    #[test]
    fn what_is_invisible_is_escaped_in_text_and_in_json() {
        let all = "\u{202a}\u{202e}\u{2066}\u{2069}\u{200e}\u{61c}\u{200b}\u{200d}\u{2060}\u{feff}\u{ad}\u{85}\u{9b}\u{7f}\
                   \u{2028}\u{2029}\u{3164}\u{fe0f}\u{e0041}\u{e0061}\u{e007f}";
        for text in all.chars().map(|char| format!("a{char}b")) {
            assert!(
                printable(&text).starts_with("a\\u{") && for_terminal(text.as_bytes(), true).is_ascii(),
                "{text:?}"
            );
            let json = in_json(&serde_json::to_string(&text).unwrap()).into_owned();
            assert!(json.starts_with("\"a\\u") && serde_json::from_str::<String>(&json).unwrap() == text, "{json}");
        }
        // A run of selectors can hide a message behind one emoji.
        assert_eq!(printable("😀\u{fe01}\u{fe02}\u{e0101}"), "😀\u{fe01}\\u{fe02}\\u{e0101}");
    }

    #[test]
    fn json_shows_its_visible_characters_and_keeps_its_meaning() {
        let stored = br#"["M\u00fcller \ud83d\ude00", "\\u00fc \u0022 \n \u202e"]"#;
        assert_eq!(readable_json(stored).unwrap(), r#"["Müller 😀", "\\u00fc \u0022 \n \u202e"]"#);
        assert_eq!(readable_json(br"C:\u00fc"), None);
    }

    #[test]
    fn scripts_and_emoji_stay_as_they_are() {
        let england = "🏴\u{e0067}\u{e0062}\u{e0065}\u{e006e}\u{e0067}\u{e007f}";
        for text in
            ["مرحبا", "שלום", "می\u{200c}خواهم", "👩\u{200d}💻", "❤\u{fe0f}\u{200d}🔥", "1\u{fe0f}\u{20e3}", england]
        {
            assert_eq!((&*printable(text), &*in_json(text)), (text, text));
        }
    }

    #[test]
    fn a_terminal_gets_lines_and_styles_and_no_other_sequence() {
        let text = b"\x1b[1ma\x1b[0m\r\n\tb\rc\x1b[8m";
        assert_eq!(for_terminal(text, true), "\x1b[1ma\x1b[0m\r\n\tb\\rc\\u{1b}[8m");
        assert!(!for_terminal(text, false).contains('\x1b'));
    }
}
