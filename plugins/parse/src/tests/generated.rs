//! Writes generated texts in each format, and reads them back.

use super::run;
use serde_json::{Value, json};
use toolkit::Json;

/// The signs that mean something in one of the formats.
const PIECES: [&str; 16] =
    [",", "\"", "'", " ", "\t", "\n", "\r\n", "\\", "=", "<", ">", "&", "]]>", "é", "😀", "secret"];

/// Returns every text of up to three pieces.
fn texts() -> impl Iterator<Item = String> {
    let pieces = || PIECES.into_iter().chain([""]);
    pieces().flat_map(move |first| {
        pieces().flat_map(move |second| pieces().map(move |last| [first, second, last].concat()))
    })
}

fn parsed(config: &str, value: &str) -> Value {
    let result = run(config, value);
    serde_json::from_str(&result).unwrap_or_else(|_| panic!("{value:?}: {result}"))
}

#[test]
fn any_text_survives_a_cell_of_csv() {
    for text in texts() {
        let row = format!("\"{0}\",\"{0}\"\r\n", text.replace('"', "\"\""));
        assert_eq!(parsed("{ format = 'csv', columns = ['a', 'b'] }", &row), json!({ "a": text, "b": text }));
    }
}

#[test]
fn any_text_survives_a_value_of_logfmt() {
    for text in texts() {
        let line = format!("a={} b=\"{}\"", json!(text), text.replace('\\', "\\\\").replace('"', "\\\""));
        assert_eq!(parsed("{ format = 'logfmt' }", &line), json!({ "a": text, "b": text }));
    }
}

#[test]
fn any_text_survives_an_attribute_and_an_element_of_xml() {
    for text in texts() {
        let escape =
            |next: char| if next.is_alphabetic() { next.to_string() } else { format!("&#{};", u32::from(next)) };
        let escaped: String = text.chars().map(escape).collect();
        let document = format!("<a b='{escaped}'><c>{escaped}</c></a>");
        assert_eq!(parsed("{ format = 'xml' }", &document), json!({ "a": { "@b": text, "c": text } }));
    }
}

#[test]
fn a_damaged_input_gives_json_or_a_short_reason_without_its_content() {
    for (config, before, after) in [
        ("{ format = 'csv', columns = ['a', 'b'] }", "1,", ""),
        ("{ format = 'logfmt' }", "a=", ""),
        ("{ format = 'xml' }", "<a>", "</a>"),
        ("{ format = 'xml' }", "<a", "/>"),
        ("{ format = 'json' }", " [", "]"),
        ("{ format = 'json', decode = 'base64' }", "", ""),
    ] {
        for text in texts() {
            let result = run(config, &[before, &text, after].concat());
            match result.strip_prefix("rejected: ") {
                Some(reason) => assert!(reason.len() < 150 && !reason.contains("secret"), "{text:?}: {reason}"),
                None => assert!(Json::parse(result.as_bytes()).is_ok(), "{text:?}: {result}"),
            }
        }
    }
}
