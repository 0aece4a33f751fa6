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

/// Checks what the field `x` captures, for each pattern and line.
fn check_captures(cases: &[(&str, &str, &str)]) {
    for (pattern, line, expected) in cases {
        assert_eq!(fields(pattern, line)["x"], *expected, "{pattern} on {line}");
    }
}

#[test]
fn a_number_keeps_its_exponent() {
    assert_eq!(grok("v=%{NUMBER:v:float}", "v=1.5e-7"), r#"{"v":1.5e-7}"#);
    check_captures(&[("%{NUMBER:x}", "12em", "12"), ("%{NUMBER}e%{NUMBER:x}", "1e7", "7")]);
    for line in ["1e7", "1.5e-7", "1E+7"] {
        assert!(grok("%{GREEDYDATA}%{NUMBER:n}", line).ends_with("is only a part of a number"), "{line}");
    }
}

#[test]
fn a_host_can_have_underscores_or_brackets() {
    for (name, text) in [
        ("SYSLOGHOST", "UNKNOWN_HOSTNAME"),
        ("URI", "http://my_host.example.com/a"),
        ("URI", "http://[::1]:80/a"),
        ("HOSTPORT", "[2600:1f18:1dbc:a802:7226::1]:9200"),
    ] {
        assert_eq!(fields(&format!("%{{{name}:x}}"), text)["x"], text);
    }
}

#[test]
fn an_access_log_can_have_any_user_and_a_prefix() {
    for prefix in ["", "example.com:80 ", "web nginx - - - "] {
        for user in ["-", "ann", "\"\"", "jörg", "john doe", "john van doe", r"CORP\\bob"] {
            let line = format!(r#"{prefix}my_host.org - {user} [29/Feb/2024:08:00:01 +0100] "GET / HTTP/1.1" 200 1"#);
            let fields = fields("%{COMMONAPACHELOG}", &line);
            assert_eq!([&fields["clientip"], &fields["ident"], &fields["auth"]], ["my_host.org", "-", user]);
        }
    }
}

#[test]
fn an_address_is_told_from_a_name() {
    check_captures(&[
        ("%{IP:x}", "std::vector failed for 10.0.0.7", "10.0.0.7"),
        ("%{IP:x}", "Foo::Bad and d::vector from ::1", "::1"),
        ("%{IP:x}", "peer_2001:db8::1_up", "2001:db8::1"),
        ("from %{IPORHOST:x}", "Connection from 10.0.0.1.", "10.0.0.1"),
        ("%{IPORHOST:x}-%{GREEDYDATA:rest}", "10.0.0.1-user-bob", "10.0.0.1"),
        ("%{IPORHOST:x}", "10.0.0.1a.example.org", "10.0.0.1a.example.org"),
    ]);
}

#[test]
fn a_separator_is_not_a_part_of_a_number() {
    check_captures(&[
        (r"%{IP:ip}\.%{NUMBER:x}", "10.0.0.1.443", "443"),
        ("%{IP:ip}[.:](?:%{NUMBER:x})", "10.0.0.1.443", "443"),
        (r"%{DATE_EU:d}\.%{TIME:x}", "01.02.2024.12:00:00", "12:00:00"),
        ("%{WORD:a} -%{TIME:x}", "x -12:00:00", "12:00:00"),
        ("%{WORD:a} -%{NUMBER:x}", "x -5", "5"),
        ("%{TIME:t} -%{IP:x}-", "12:00:00 -10.0.0.1-", "10.0.0.1"),
        ("%{IP:x}", "a -10.0.0.1", "10.0.0.1"),
    ]);
}

#[test]
fn a_short_log_level_is_not_found_inside_a_word() {
    check_captures(&[
        ("%{LOGLEVEL:x}", "2020 INF no error here", "INF"),
        ("%{LOGLEVEL:x}", "software of Terry: WAR", "WAR"),
        ("%{LOGLEVEL:x}", "script [CRI]", "CRI"),
        ("LOG_%{LOGLEVEL:x}", "LOG_ERR", "ERR"),
    ]);
}

#[test]
fn anchors_match_at_line_ends() {
    check_captures(&[
        ("^Caused by: %{JAVACLASS:x}$", "failed\r\nCaused by: a.B\r\n\tat c", "a.B"),
        (r"\A%{DATA:x}\z", "a\nb", "a\nb"),
    ]);
}

#[test]
fn many_word_characters_fit_into_a_pattern() {
    assert_eq!(fields(&"%{WORD:x} ".repeat(30), &"é ".repeat(30))["x"][29], "é");
    check_captures(&[
        (r"(?<x>[\w.-]{1,100})", "«jörg.m»", "jörg.m"),
        (r"\w{1,64}\W(?<x>\w{1,64})", "да—中文。", "中文"),
    ]);
}

#[test]
fn the_syntax_of_logstash_and_elasticsearch_is_accepted() {
    check_captures(&[
        ("{%{DATA:x}}", "a {b}", "b"),
        ("(?<x>[^[]+)", "ab[", "ab"),
        (r"\[(?<x>[^][]+)\]", "a [b]", "b"),
        (r"(?<x>[a-c[0-9]]{,2}\p{Lu}{2})", "a1ÄB", "a1ÄB"),
        (r"(?<x>[(?={]+\h+)", "({=fg", "({=f"),
    ]);
    assert_eq!(grok("%{INT:a:long} %{NUMBER:b:double}", "1 2.5"), r#"{"a":1,"b":2.5}"#);
}
