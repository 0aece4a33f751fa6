//! Inputs that are made to exhaust memory or time.

use super::{base64, gzip, run};

#[test]
fn gzip_stops_at_the_limit_whatever_invalid_says() {
    let bomb = base64(&gzip(&vec![b'a'; 2 << 20]));
    let config = "format = 'text', decode = ['base64', 'gzip'], invalid = 'keep'";
    assert!(run(&format!("{{ {config} }}"), &bomb).starts_with("rejected: the value would grow too much"));
    assert_eq!(run(&format!("{{ {config}, max-growth = 2097152 }}"), &bomb).len(), 2 << 20);
}

#[test]
fn the_elements_of_an_array_share_the_limit_of_gzip() {
    let padded = base64(&gzip(format!("1{}", " ".repeat(700_000)).as_bytes()));
    let config = "{ format = 'json', field = 'a', decode = ['base64', 'gzip'] }";
    assert_eq!(run(config, &format!(r#"{{"a":["{padded}"]}}"#)), r#"{"a":[1]}"#);
    assert!(run(config, &format!(r#"{{"a":["{padded}","{padded}"]}}"#)).contains("would grow too much"));
}

#[test]
fn xml_is_nested_only_as_deep_as_other_plugins_can_read() {
    let nested = |depth: usize| "<a>".repeat(depth) + &"</a>".repeat(depth);
    let config = "{ format = 'xml', arrays = 'a', target = 'doc' }";
    assert!(run(config, &nested(60)).starts_with(r#"{"doc":{"a":[{"a":["#));
    assert!(run(config, &nested(100_000)).ends_with("at byte 180: more than 60 levels of elements"));
}

#[test]
fn json_that_becomes_too_deep_inside_its_value_is_rejected() {
    let value = format!(r#"{{"a":"{}{}"}}"#, "[".repeat(128), "]".repeat(128));
    for placement in ["", ", target = 'b'"] {
        let result = run(&format!("{{ format = 'json', field = 'a', invalid = 'keep'{placement} }}"), &value);
        assert!(result.starts_with("rejected: the field a would give") && result.contains("deeper"), "{result}");
    }
}

#[test]
fn any_number_of_different_names_is_read() {
    let pairs: String = (0..10_001).map(|number| format!("k{number}=1 ")).collect();
    assert!(run("{ format = 'logfmt' }", &pairs).ends_with(r#""k10000":"1"}"#));
    let level: String = (0..6000).map(|number| format!("<k{number}/>")).collect();
    let document = format!("<a>{level}<a>{level}</a></a>");
    assert!(run("{ format = 'xml' }", &document).ends_with(r#""k5999":""}}}"#));
}

#[test]
fn a_long_text_gets_the_first_pattern_that_matches() {
    let config = r"{ format = 'grok', patterns = ['%{COMBINEDAPACHELOG}', '\bid=%{INT:id}'] }";
    for filler in ["a ", "é "] {
        assert_eq!(run(config, &format!("{}id=7", filler.repeat(20_000))), r#"{"id":"7"}"#, "{filler}");
    }
}

#[test]
fn a_pattern_that_makes_other_engines_backtrack_ends() {
    let result = run("{ format = 'grok', patterns = '(?<x>(a+)+)b' }", &"a".repeat(50_000));
    assert_eq!(result, "rejected: the value matches no grok pattern");
}

#[test]
fn definitions_that_double_at_each_level_are_refused() {
    let doubling: String = (0..30).map(|level| format!("D{level} = '%{{D{0}}}%{{D{0}}}', ", level + 1)).collect();
    let config = format!("{{ format = 'grok', patterns = '%{{D0:x}}', definitions = {{ {doubling}D30 = '' }} }}");
    assert!(run(&config, "").starts_with("refused: patterns: the pattern is too large"));
}
