//! The standard patterns of grok.

use super::run;
use serde_json::{Value, json};

fn grok(pattern: &str, line: &str) -> String {
    run(&format!("{{ format = 'grok', patterns = '{pattern}' }}"), line)
}

fn fields(pattern: &str, line: &str) -> Value {
    let result = grok(pattern, line);
    serde_json::from_str(&result).unwrap_or_else(|_| panic!("{pattern}: {result}"))
}

#[test]
fn every_standard_pattern_compiles_and_is_in_the_readme() {
    let definitions = include_str!("../grok/standard.txt").lines().filter(|line| line.starts_with(char::is_uppercase));
    for name in definitions.filter_map(|line| line.split(' ').next()) {
        let result = grok(&format!("%{{{name}:x}}"), "(tombstone)");
        assert_eq!(result, "unchanged", "{name}");
        assert!(include_str!("../../README.md").contains(&format!("`{name}`")), "{name}");
    }
}

#[test]
fn a_standard_pattern_takes_all_of_its_text() {
    for (name, texts) in [
        (
            "IP",
            &["10.0.0.255", "::1", "2001:db8::8a2e:370:7334", "1:2:3:4:5:6:7:8", "::ffff:10.1.2.3", "fe80::1%eth0"][..],
        ),
        ("IPORHOST", &["10.0.0.1", "10.0.0.1.nip.io", "db-1.example.org", "2001:db8::1"]),
        ("NUMBER", &["-1.50", "+7", ".5"]),
        ("WORD", &["größe"]),
        (
            "TIMESTAMP_ISO8601",
            &["2024-12-31T23:59:60.123456789+05:30", "2024-02-29 08:00Z", "2024-02-29 08:00:01,5-08"],
        ),
        ("DATE", &["12/31/2024", "31.12.24"]),
        ("MONTHNUM", &["12"]),
        ("LOGLEVEL", &["WARNING", "Error"]),
        ("QS", &[r#""a \" b""#, r#""""#]),
        ("URI", &["https://me:pw@example.org/a/b?c=1&d[]=2"]),
        ("PATH", &["/var/log/größe.log", r"C:\logs\a.txt"]),
        ("MAC", &["00:1a:2b:3c:4d:5e", "001a.2b3c.4d5e"]),
        ("EMAILADDRESS", &["a.b+c@example.org"]),
        ("UUID", &["123e4567-e89b-12d3-a456-426614174000"]),
        ("GREEDYDATA", &["failed\n\tat Main.run"]),
    ] {
        for text in texts {
            assert_eq!(fields(&format!("%{{{name}:x}}"), text), json!({ "x": text }), "{name}");
        }
    }
}

#[test]
fn an_access_log_gives_the_same_fields_in_both_engines() {
    for request in ["/a?b=1".to_owned(), "/long".repeat(4000)] {
        let line = format!(r#"::1 - ann [29/Feb/2024:08:00:01 +0100] "GET {request} HTTP/1.1" 304 - "-" "curl/8.5""#);
        let expected = json!({
            "clientip": "::1", "ident": "-", "auth": "ann", "timestamp": "29/Feb/2024:08:00:01 +0100", "verb": "GET",
            "request": request, "httpversion": "1.1", "response": "304", "referrer": "\"-\"", "agent": "\"curl/8.5\"",
        });
        assert_eq!(fields("%{COMBINEDAPACHELOG}", &line), expected);
    }
}

#[test]
fn a_line_of_rfc_5424_keeps_its_structured_data_together() {
    let line = r#"<34>1 2024-02-29T08:00:01Z web su - ID47 [a b="\] c"][d] failed [twice]"#;
    let fields = fields("%{SYSLOG5424LINE}", line);
    assert_eq!(fields["syslog5424_sd"], r#"[a b="\] c"][d]"#);
    assert_eq!(fields["syslog5424_msg"], "failed [twice]");
}

#[test]
fn a_part_of_a_number_is_never_captured() {
    for line in ["took 123", "took 1.5", "took -5"] {
        assert!(grok("%{GREEDYDATA}%{NUMBER:n}", line).ends_with("is only a part of a number"), "{line}");
    }
    assert_eq!(fields("v%{NUMBER:a}-%{NUMBER:b}ms", "v1-25ms"), json!({ "a": "1", "b": "25" }));
}

#[test]
fn numbers_are_spelled_as_json_or_rejected() {
    for (text, number) in [("+007", "7"), ("-.50", "-0.50"), ("000", "0"), ("00.1", "0.1"), ("1E400", "1E400")] {
        assert_eq!(grok("%{NOTSPACE:n:float}", text), format!(r#"{{"n":{number}}}"#));
    }
    for text in ["-", "+", ".", "1,5", "NaN", "0x10", "--1", "e5", "0-1"] {
        assert!(grok("%{NOTSPACE:n:float}", text).ends_with("is not a number"), "{text}");
    }
}
