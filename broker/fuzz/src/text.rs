//! The text of posted records, of `millrace produce` and of secrets.

use text_lines::Form;

/// An input has the same lines whether it is read at once, or arrives in two parts.
pub(crate) fn lines(data: &[u8]) {
    let is_text = text_lines::to_text(data).is_ok();
    let Ok(Some(form)) = Form::detect(data, true) else { return assert!(!is_text) };
    let body = &data[form.mark()..];
    let read = |ends: &[usize]| {
        let (mut form, mut start, mut lines) = (form, 0, Vec::new());
        for (at, end) in ends.iter().enumerate() {
            while let Some((line, used)) = form.line(&body[start..*end], at + 1 == ends.len()) {
                assert!(used > 0 && (form.to_utf8(line).is_ok() || !is_text));
                lines.push(line);
                start += used;
            }
        }
        lines
    };
    let cut = data.last().map_or(0, |byte| usize::from(*byte).min(body.len()));
    assert_eq!(read(&[cut, body.len()]), read(&[body.len()]));
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let text = "\u{feff}{\"a\":\"ä😀\"}\r\n\r\nb\rc\r\r\nd\n";
    let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
    vec![text.into(), text.replacen('\n', "", 2).into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
}
