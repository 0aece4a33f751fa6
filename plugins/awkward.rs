//! Values that are awkward for plugins that read JSON. The unit tests of the plugins and the tests of their components include this file.

/// The content of the field `a`, which the plugins under test are configured to process. It is also a number and a time.
pub const CONTENT: &str = "1234567891";
/// A field that no plugin may change.
pub const NUMBERS: &str = r#""n":[123456789012345678901234567890,1e999,-0,1.10]"#;

/// Returns all values with their descriptions.
pub fn all() -> Vec<(&'static str, Vec<u8>)> {
    [invalid(), ambiguous(), objects()].concat()
}

/// Returns JSON objects with their descriptions.
pub fn objects() -> Vec<(&'static str, Vec<u8>)> {
    let a = format!(r#""a":"{CONTENT}""#);
    let with = |other: &str| format!("{{{a},{other}}}");
    let objects = [
        ("the same name in other objects", with(r#""b":[{"c":{"c":0}},{"c":0}]"#)),
        ("an escaped name", format!(r#"{{"\u0061":"{CONTENT}"}}"#)),
        ("escapes", with(r#""\"\\\n":"\ud83d\ude00 \ud800 \u0000","":{"":"{["}"#)),
        ("white space", format!(" {{\r\n\t\"a\" : \"{CONTENT}\" , \"b\" : [ {{ }} , [ ] ] }}\n")),
        ("huge numbers", with(NUMBERS)),
        ("deep objects", with(&format!(r#""b":{}1{}"#, r#"{"b":"#.repeat(127), "}".repeat(127)))),
        ("deep arrays", with(&format!(r#""b":{}{}"#, "[".repeat(127), "]".repeat(127)))),
        ("a string of 1 MB", with(&format!(r#""b":"{}""#, "é".repeat(500_000)))),
        ("1 MB of elements", with(&format!(r#""b":[{}0]"#, "0,".repeat(500_000)))),
        ("1 MB of fields", with(&(many_fields() + r#""b":0"#))),
    ];
    objects.map(|(name, value)| (name, value.into_bytes())).into()
}

/// Returns JSON in which an object has a name twice, with the descriptions.
pub fn ambiguous() -> Vec<(&'static str, Vec<u8>)> {
    let a = format!(r#""a":"{CONTENT}""#);
    let values = [
        ("a repeated name", format!(r#"{{{a},"b":0,"a":"7","b":1}}"#)),
        ("a repeated name with an escape", format!(r#"{{"\u0061":null,{a}}}"#)),
        ("a repeated name in another field", format!(r#"{{{a},"x":[{{"{CONTENT}":0,"{CONTENT}":0}}]}}"#)),
        ("a repeated name in a list", format!("[{{{a},{a}}}]")),
        ("a repeated name after 1 MB", format!("{{{a},{}{a}}}", many_fields())),
    ];
    values.map(|(name, value)| (name, value.into_bytes())).into()
}

/// Returns 1 MB of fields with different names, each followed by a comma.
fn many_fields() -> String {
    (0..90_000).map(|number| format!(r#""f{number}":0,"#)).collect()
}

/// Returns values that are not JSON, with their descriptions.
pub fn invalid() -> Vec<(&'static str, Vec<u8>)> {
    let around = |before: &[u8], after: &[u8]| [before, br#"{"a":""#, CONTENT.as_bytes(), b"\"", after].concat();
    vec![
        ("no bytes", Vec::new()),
        ("a truncated object", around(b"", b"")),
        ("text after the object", around(b"", b"} x")),
        ("invalid UTF-8", around(b"", b",\"b\":\"\xff\"}")),
        ("a byte order mark", around(b"\xef\xbb\xbf", b"}")),
        ("the prefix of a schema registry", around(b"\0\0\0\0\x01", b"}")),
        ("an error after an unusable field", br#"{"a":{},}"#.to_vec()),
        ("objects that are too deep", format!("{}1{}", r#"{"a":"#.repeat(129), "}".repeat(129)).into_bytes()),
        ("1 MB of brackets", format!(r#"{{"a":{}"#, "[".repeat(1_000_000)).into_bytes()),
    ]
}
