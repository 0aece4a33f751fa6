//! Tests of the whole plugin. Most single cases are examples in the README.

mod generated;
mod grok;
mod limits;

use crate::parse;
use base64::prelude::{BASE64_STANDARD, Engine};
use flate2::Compression;
use flate2::write::GzEncoder;
use std::io::Write;
use toolkit::testing::Tested;

fn run(config: &str, value: &str) -> String {
    Tested(parse).run(config, value)
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn base64(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}

#[test]
fn the_examples_of_the_readme_are_true() {
    Tested(parse).check_readme(include_str!("../README.md"));
}

#[test]
fn invalid_values_and_tombstones_follow_the_common_rules() {
    for placement in ["", ", target = 'new'", ", merge = true"] {
        Tested(parse).check_invalid(&format!("{{ format = 'json', field = 'a'{placement} }}"));
    }
}

#[test]
fn the_rest_of_an_awkward_value_is_kept() {
    for config in [
        "{ format = 'text', field = 'none', missing = 'keep' }",
        "{ format = 'json', field = 'none', merge = true, missing = 'keep' }",
    ] {
        Tested(parse).check_awkward(config, |result| result == "unchanged");
    }
}

#[test]
fn line_ends_and_byte_order_marks_do_not_reach_the_result() {
    for (config, line) in [
        ("{ format = 'csv', columns = ['a'] }", "1"),
        ("{ format = 'logfmt' }", "a=1"),
        ("{ format = 'xml' }", "<a>1</a>"),
        ("{ format = 'json' }", r#"{"a":"1"}"#),
        ("{ format = 'grok', patterns = '^%{GREEDYDATA:a}$' }", "1"),
    ] {
        for end in ["", "\n", "\r\n"] {
            assert_eq!(run(config, &format!("\u{feff}{line}{end}")), r#"{"a":"1"}"#, "{config}");
        }
    }
}

#[test]
fn a_second_line_is_rejected() {
    assert!(run("{ format = 'csv', columns = ['a', 'b'] }", "1,2\r\n3,4").contains("a second row follows"));
    assert!(run("{ format = 'logfmt' }", "a=1\nb=2").contains("at byte 3: a second line begins"));
}

#[test]
fn the_indentation_of_xml_is_dropped_and_its_line_ends_become_lf() {
    let result = run("{ format = 'xml' }", "<a>\r\n  <b> 1\r\n2 </b>\r\n</a>");
    assert_eq!(result, r#"{"a":{"b":" 1\n2 "}}"#);
}

#[test]
fn wrapped_base64_is_decoded_and_an_error_counts_its_line_ends() {
    let config = "{ format = 'text', decode = 'base64' }";
    assert_eq!(run(config, "aGVs\r\nbG8=\n"), "hello");
    assert!(run(config, "aGVs\r\nb*8=").contains("at byte 7"));
}

#[test]
fn all_members_of_a_gzip_stream_are_read() {
    let members = base64(&[gzip(b"one "), gzip(b"two")].concat());
    assert_eq!(run("{ format = 'text', decode = ['base64', 'gzip'] }", &members), "one two");
}

#[test]
fn gzip_that_is_cut_off_or_damaged_is_rejected() {
    let stream = gzip(b"some text");
    let mut wrong_checksum = stream.clone();
    wrong_checksum[stream.len() - 8] ^= 1;
    let cut_off = (0..stream.len()).map(|length| stream[..length].to_vec());
    for damaged in cut_off.chain([wrong_checksum, [&stream[..], b"x"].concat()]) {
        let result = run("{ format = 'text', decode = ['base64', 'gzip'] }", &base64(&damaged));
        assert!(result.starts_with("rejected: the value is not gzip"), "{result}");
    }
}

#[test]
fn a_parsed_field_loses_its_type_for_later_plugins() {
    let types = r#"{"value":[{"path":["a"],"type":"bytes"},{"path":["b"],"type":"date"}],"chained":true}"#;
    let result = Tested(parse).run_typed("{ format = 'json', field = 'a' }", types, r#"{"a":"1","b":2}"#);
    assert!(result.contains("date") && !result.contains("bytes"), "{result}");
}

#[test]
fn logfmt_has_the_escapes_of_go() {
    let config = "{ format = 'logfmt' }";
    let result = run(config, r#"a="\x1b\a\v\033\U0001f600\xc3\xa9\x22\134\\x41\ud83d\ude00""#);
    let result: serde_json::Value = serde_json::from_str(&result).unwrap();
    assert_eq!(result["a"], "\x1b\x07\x0b\x1b😀é\"\\\\x41😀");
    for escape in [r"\xff", r"\x1", r"\x+1", r"\400", r"\U00110000", r"\q"] {
        assert!(run(config, &format!("a=\"{escape}\"")).starts_with("rejected: the value is not logfmt"), "{escape}");
    }
}

#[test]
fn a_bracket_in_the_url_of_a_doctype_is_no_declaration() {
    let config = "{ format = 'xml' }";
    assert_eq!(run(config, r#"<!DOCTYPE a SYSTEM "it's[1].dtd"><a/>"#), r#"{"a":""}"#);
    assert!(run(config, r#"<!DOCTYPE a SYSTEM '"' [<!ENTITY e "x">]><a/>"#).ends_with("with declarations"));
}
