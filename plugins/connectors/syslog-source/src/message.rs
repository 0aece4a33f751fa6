//! Parses a message of RFC 5424 or RFC 3164. What is not understood remains in `message`, as RFC 3164 asks of a relay.

use serde::{Serialize, Serializer};
use std::borrow::Cow;
use std::collections::BTreeMap;

const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// The values of a parameter. One is written as a string, and several as an array.
#[derive(Debug, Default)]
pub struct Values<'a>(Vec<Cow<'a, str>>);

impl Serialize for Values<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0.as_slice() {
            [only] => only.serialize(serializer),
            several => several.serialize(serializer),
        }
    }
}

type StructuredData<'a> = BTreeMap<&'a str, BTreeMap<&'a str, Values<'a>>>;

/// The value of a record.
#[derive(Debug, Default, Serialize)]
pub struct Message<'a> {
    pub format: &'static str,
    pub facility: Option<u8>,
    pub severity: Option<u8>,
    pub timestamp: Option<&'a str>,
    pub hostname: Option<&'a str>,
    pub app_name: Option<&'a str>,
    pub proc_id: Option<&'a str>,
    pub msg_id: Option<&'a str>,
    pub structured_data: StructuredData<'a>,
    pub message: &'a str,
    pub remote_address: &'a str,
    pub truncated: bool,
}

impl<'a> Message<'a> {
    pub fn parse(text: &'a str) -> Self {
        let unknown = |message| Self { format: "unknown", message, ..Self::default() };
        let Some((priority, rest)) = priority(text) else { return unknown(text) };
        let message = match rest.strip_prefix("1 ") {
            Some(header) => rfc5424(header).unwrap_or_else(|| unknown(rest)),
            None => rfc3164(rest),
        };
        Self { facility: Some(priority / 8), severity: Some(priority % 8), ..message }
    }
}

fn priority(text: &str) -> Option<(u8, &str)> {
    let (digits, rest) = text.strip_prefix('<')?.split_once('>')?;
    let is_number = digits.len() <= 3 && digits.bytes().all(|byte| byte.is_ascii_digit());
    Some((digits.parse().ok().filter(|&priority| is_number && priority < 192)?, rest))
}

/// Returns true if the text begins like the shape, in which `0` stands for a digit.
fn has_shape(text: &str, shape: &str) -> bool {
    let fits = |(byte, wanted): (u8, u8)| if wanted == b'0' { byte.is_ascii_digit() } else { byte == wanted };
    text.len() >= shape.len() && text.bytes().zip(shape.bytes()).all(fits)
}

fn is_rfc3339(text: &str) -> bool {
    has_shape(text, "0000-00-00T00:00:00")
}

fn rfc5424(text: &str) -> Option<Message<'_>> {
    let mut parts = text.splitn(6, ' ');
    let mut field = || parts.next().filter(|part| !part.is_empty()).map(|part| (part != "-").then_some(part));
    let (timestamp, hostname, app_name, proc_id, msg_id) = (field()?, field()?, field()?, field()?, field()?);
    let (structured_data, rest) = structured_data(parts.next().filter(|_| timestamp.is_none_or(is_rfc3339))?)?;
    let message = if rest.is_empty() { rest } else { rest.strip_prefix(' ')? };
    // The mark is a part of the grammar: RFC 5424, section 6, has `MSG-UTF8 = BOM UTF-8-STRING`.
    let message = message.strip_prefix('\u{feff}').unwrap_or(message);
    let header = Message { format: "rfc5424", timestamp, hostname, app_name, proc_id, msg_id, ..Message::default() };
    Some(Message { structured_data, message, ..header })
}

/// Returns the elements and the text after them.
fn structured_data(mut rest: &str) -> Option<(StructuredData<'_>, &str)> {
    let mut elements = StructuredData::new();
    if !rest.starts_with('[') {
        return Some((elements, rest.strip_prefix('-')?));
    }
    while let Some(element) = rest.strip_prefix('[') {
        let id;
        (id, rest) = name(element)?;
        let parameters = elements.entry(id).or_default();
        while let Some(parameter) = rest.strip_prefix(' ') {
            let (name, after_name) = name(parameter)?;
            let value;
            (value, rest) = quoted(after_name.strip_prefix("=\"")?)?;
            parameters.entry(name).or_default().0.push(value);
        }
        rest = rest.strip_prefix(']')?;
    }
    Some((elements, rest))
}

fn name(text: &str) -> Option<(&str, &str)> {
    Some(text.split_at(text.find([' ', '=', ']', '"']).filter(|&end| end > 0)?))
}

/// Returns a value without its escapes, and the text after its closing quote.
fn quoted(mut rest: &str) -> Option<(Cow<'_, str>, &str)> {
    let mut value = Cow::Borrowed("");
    loop {
        let (plain, special) = rest.split_at(rest.find(['"', '\\'])?);
        value += plain;
        let Some(escaped) = special.strip_prefix('\\') else { return Some((value, special.strip_prefix('"')?)) };
        // A backslash before any other character stands for itself.
        let (literal, after) = if escaped.starts_with(['"', '\\', ']']) { escaped } else { special }.split_at(1);
        value += literal;
        rest = after;
    }
}

fn rfc3164(text: &str) -> Message<'_> {
    let (timestamp, mut rest) = timestamp(text).map_or((None, text), |(time, rest)| (Some(time), rest));
    let mut hostname = None;
    // Many senders omit the name of the host.
    if timestamp.is_some()
        && tag(rest).is_none()
        && let Some((host, after_host)) = rest.split_once(' ')
    {
        (hostname, rest) = (Some(host), after_host);
    }
    let (app_name, proc_id, message) = tag(rest).map_or((None, None, rest), |(app, id, rest)| (Some(app), id, rest));
    Message { format: "rfc3164", timestamp, hostname, app_name, proc_id, message, ..Message::default() }
}

/// Splits off `Jan  2 03:04:05`, or a time of RFC 3339 as rsyslog sends it.
fn timestamp(text: &str) -> Option<(&str, &str)> {
    let seconds = match MONTHS.iter().find_map(|month| text.strip_prefix(month)) {
        Some(rest) => 3 + [" 00 00:00:00", "  0 00:00:00", " 0 00:00:00"].iter().find(|it| has_shape(rest, it))?.len(),
        None => is_rfc3339(text).then_some(19)?,
    };
    let (timestamp, rest) = text.split_at(seconds + text.get(seconds..)?.find(' ')?);
    Some((timestamp, rest.trim_start_matches(' ')))
}

/// Splits `app[17]: text` or `app: text`.
fn tag(text: &str) -> Option<(&str, Option<&str>, &str)> {
    let (word, message) = text.split_once(' ').unwrap_or((text, ""));
    let word = word.strip_suffix(':').filter(|word| !word.is_empty() && !word.ends_with(':'))?;
    let with_id = word.strip_suffix(']').and_then(|word| word.split_once('['));
    Some(with_id.map_or((word, None, message), |(app, id)| (app, Some(id), message)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    const FULL: &str =
        concat!(r#"<165>1 2003-10-11T22:14:15.003Z host app 7 ID47 [a@1 x="q\"\\\]\ä" x=""][b] "#, "\u{feff}text ä");

    /// Returns the members that are not empty.
    fn parsed(text: &str) -> Value {
        let mut value = serde_json::to_value(Message::parse(text)).unwrap();
        let empty = [Value::Null, json!({}), json!(""), json!(false)];
        value.as_object_mut().unwrap().retain(|_, member| !empty.contains(member));
        value
    }

    #[test]
    fn all_parts_of_rfc_5424_are_parsed() {
        let expected = json!({
            "format": "rfc5424", "facility": 20, "severity": 5, "timestamp": "2003-10-11T22:14:15.003Z",
            "hostname": "host", "app_name": "app", "proc_id": "7", "msg_id": "ID47",
            "structured_data": {"a@1": {"x": ["q\"\\]\\ä", ""]}, "b": {}}, "message": "text ä",
        });
        assert_eq!(parsed(FULL), expected);
        assert_eq!(parsed("<0>1 - - - - - -"), json!({"format": "rfc5424", "facility": 0, "severity": 0}));
    }

    #[test]
    fn the_common_forms_of_rfc_3164_are_parsed() {
        for (text, expected) in [
            ("Oct 11 22:14:15 host su[7]: a: b", json!(["Oct 11 22:14:15", "host", "su", "7", "a: b"])),
            ("Oct  1 22:14:15 su: a", json!(["Oct  1 22:14:15", null, "su", null, "a"])),
            ("Oct 1 22:14:15.123 fe80:: no tag", json!(["Oct 1 22:14:15.123", "fe80::", null, null, "no tag"])),
            ("2026-01-02T03:04:05+01:00 h a: b", json!(["2026-01-02T03:04:05+01:00", "h", "a", null, "b"])),
            ("only text", json!([null, null, null, null, "only text"])),
        ] {
            let text = format!("<34>{text}");
            let it = Message::parse(&text);
            assert_eq!(json!([it.timestamp, it.hostname, it.app_name, it.proc_id, it.message]), expected);
        }
    }

    #[test]
    fn what_is_not_understood_is_kept() {
        for text in ["text", "<192>a", "<+1>a", "<>a", "<1"] {
            assert_eq!(parsed(text), json!({"format": "unknown", "message": text}));
        }
        for rest in ["1 - - - - - [a x=\"", "1 now - - - - -", "1 - -", "1 - - - - - -x"] {
            let expected = json!({"format": "unknown", "facility": 1, "severity": 0, "message": rest});
            assert_eq!(parsed(&format!("<8>{rest}")), expected);
        }
    }

    #[test]
    fn no_cut_or_inserted_character_causes_a_panic() {
        for text in [FULL, "<34>Oct 11 22:14:15 host su[7]: a"] {
            for (before, after) in text.char_indices().map(|(at, _)| text.split_at(at)) {
                for inserted in ["", "€", "\\", " ", "\"", "]"] {
                    Message::parse(&format!("{before}{inserted}"));
                    Message::parse(&format!("{before}{inserted}{after}"));
                }
            }
        }
    }
}
