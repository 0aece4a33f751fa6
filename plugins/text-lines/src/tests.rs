use super::*;

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

/// Reads an input that arrives byte by byte.
fn streamed(input: &[u8]) -> Vec<Vec<u8>> {
    let (mut form, mut used, mut lines) = (None, 0, Vec::new());
    for end in 0..=input.len() {
        let is_all = end == input.len();
        if form.is_none() {
            form = Form::detect(&input[..end], is_all).unwrap();
            used = form.map_or(0, |form| form.mark());
        }
        let Some(form) = &mut form else { continue };
        while let Some((line, length)) = form.line(&input[used..end], is_all) {
            lines.push(form.to_utf8(line).unwrap().into_owned());
            used += length;
        }
    }
    lines
}

#[test]
fn marks_encodings_and_line_ends_give_the_same_lines() {
    // In UTF-16, the last two characters have the bytes of CR and LF.
    let expected = ["one", "", "a line of more than eight bytes\twith ü 😀 \u{d0a}\u{a0d}"];
    for end in ["\n", "\r\n", "\r"] {
        for (mark, last) in [("", ""), ("", end), ("\u{feff}", end)] {
            let text = format!("{mark}{}{last}", expected.join(end));
            let marked = format!("\u{feff}{}", text_without_mark(&text));
            for input in [text.into_bytes(), utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes)] {
                assert!(lines(&to_utf8(&input).unwrap()).eq(expected.map(str::as_bytes)), "{input:?}");
                assert_eq!(streamed(&input), expected.map(str::as_bytes), "{input:?}");
            }
        }
    }
}

#[test]
fn a_cr_alone_ends_lines_only_if_it_ends_the_first() {
    let cases: [(&[u8], &[&[u8]]); 4] = [
        (b"first\r\r\nb\r\r\n", &[b"first\r", b"b\r"]),
        (b"a\n1%\r2%\r\n\xff\0\n", &[b"a", b"1%\r2%", b"\xff\0"]),
        (b"a\rb\r\nc\nd\r", &[b"a", b"b", b"c", b"d"]),
        (b"", &[]),
    ];
    for (input, expected) in cases {
        assert_eq!(Vec::from_iter(lines(input)), expected);
        assert_eq!(streamed(input), expected);
    }
}

#[test]
fn bytes_that_are_no_text_are_refused_with_the_cause() {
    let reason = |input: &[u8]| to_text(input).unwrap_err().to_string();
    assert_eq!(reason(b"a\r\n\xdf"), "is not UTF-8 in line 2; save it as UTF-8");
    assert!(reason(b"PK\x03\x04\n").contains(".xlsx"));
    assert!(reason(b"\xff\xfe\0\0a\0\0\0").contains("UTF-32"));
    for half in [b"\xff\xfea\0b".as_slice(), b"\xff\xfe\x3d\xd8"] {
        assert_eq!(to_text(half), Err(NotText::NotUtf16));
    }
}

#[test]
fn utf_16_without_a_mark_is_refused_although_it_is_valid_utf_8() {
    for unit in [u16::to_le_bytes, u16::to_be_bytes] {
        assert_eq!(Form::detect(&utf16("id", unit), false), Err(NotText::NoMark));
        for text in ["secret", "пароль\n"] {
            assert_eq!(to_text(&utf16(text, unit)), Err(NotText::NoMark), "{text}");
        }
    }
    assert_eq!(to_text(b"a\0b\n").unwrap(), "a\0b\n");
}

#[test]
fn a_text_is_escaped_if_a_spreadsheet_would_change_it() {
    let changed =
        "=1+1| @a|\tx|＝1|-|007|12345678901234567890|1E5|3/4|SEPT2|2026-01-31T10:00:00Z|5 %|True|#N/A|'=1|''007";
    for text in changed.split('|') {
        assert!(spreadsheet::needs_escape(text), "{text}");
        assert_eq!(spreadsheet::unescape(&format!("'{text}")), text);
    }
    for text in "|Ada|12 High Street|ada@example.com|'t Hooft|'90s|a=1|#1 fan".split('|') {
        assert!(!spreadsheet::needs_escape(text), "{text}");
        assert_eq!(spreadsheet::unescape(text), text);
    }
}
