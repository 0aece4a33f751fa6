//! The editions 2023 and 2024.

use super::{decode, encode, hex, parse, proto3};
use crate::exact::tests::Topic;
use crate::{Format, Schema};

/// Returns a schema as it is given, stored, normalized, and served as a descriptor.
fn forms(definitions: &str) -> [Schema; 4] {
    let given = parse(&format!("edition = '2024'; {definitions}"));
    [parse(&given.canonical()), parse(&given.normalized()), parse(&given.serialized().unwrap()), given]
}

#[test]
fn features_of_the_file_and_of_a_field_decide_the_bytes() {
    for (file, field, bytes, json) in [
        ("", "int32 a = 1", "", "null"),
        ("", "int32 a = 1", "0800", "0"),
        ("field_presence = IMPLICIT", "int32 a = 1", "", "0"),
        ("field_presence = IMPLICIT", "int32 a = 1 [features = { field_presence: EXPLICIT }]", "0800", "0"),
        ("field_presence = IMPLICIT", "A a = 1", "", "null"),
        ("", "repeated int32 a = 1", "0a02 0102", "[1,2]"),
        ("repeated_field_encoding = EXPANDED", "repeated int32 a = 1", "0801 0802", "[1,2]"),
        ("message_encoding = DELIMITED", "A a = 1", "0b 0c", r#"{"a":null}"#),
        (
            "message_encoding = DELIMITED",
            "A a = 1 [features.message_encoding = LENGTH_PREFIXED]",
            "0a00",
            r#"{"a":null}"#,
        ),
        ("message_encoding = DELIMITED", "map<bool, A> a = 1", "0a04 0801 1200", r#"{"true":{"a":{}}}"#),
        ("message_encoding = DELIMITED", "google.protobuf.Duration a = 1", "0b 0801 0c", r#""1s""#),
    ] {
        let option = if file.is_empty() { String::new() } else { format!("option features.{file};") };
        for schema in forms(&format!("{option} message A {{ {field}; }}")) {
            let json = format!(r#"{{"a":{json}}}"#);
            assert_eq!(decode(&schema, &hex(bytes)).as_ref(), Ok(&json), "{file} {field}");
            assert_eq!(encode(&schema, &json, None), Ok(hex(bytes)), "{file} {field}");
        }
    }
}

#[test]
fn a_required_field_must_be_there() {
    for schema in forms("message A { int32 a = 1 [features.field_presence = LEGACY_REQUIRED]; }") {
        assert_eq!(decode(&schema, &[]).unwrap_err(), "field a: the field is required, but has no value");
    }
}

#[test]
fn a_closed_enum_refuses_other_numbers_as_input_and_keeps_those_of_records() {
    for schema in forms("message A { E e = 1; } enum E { option features.enum_type = CLOSED; ONE = 1; }") {
        let mut topic = Topic::new(Format::Protobuf, &[&schema.canonical()]);
        assert!(topic.produce(r#"{"e":1}"#, false, None).is_ok());
        assert!(topic.produce(r#"{"e":7}"#, false, None).unwrap_err().ends_with("no such number, and it is closed"));
        assert_eq!(encode(&schema, &decode(&schema, &[8, 7]).unwrap(), Some(&[8, 7])), Ok(vec![8, 7]));
    }
}

#[test]
fn a_string_without_validation_keeps_its_bytes_until_it_changes() {
    let fields = "string a = 1; repeated string r = 2; map<bool, string> m = 3; string i = 4 [features.field_presence = IMPLICIT];
        string checked = 5 [features.utf8_validation = VERIFY];";
    for schema in forms(&format!("option features.utf8_validation = NONE; message A {{ {fields} }}")) {
        let bytes = hex("0a01ff 1201fe 1a05 0801 1201fd 2201fc");
        let json = decode(&schema, &bytes).unwrap();
        assert_eq!(json, r#"{"a":"�","r":["�"],"m":{"true":"�"},"i":"�","checked":null}"#);
        assert_eq!(encode(&schema, &json, Some(&bytes)), Ok(bytes.clone()));
        let masked = encode(&schema, &json.replace('�', "*"), Some(&bytes));
        assert_eq!(masked, Ok(hex("0a012a 12012a 1a05 0801 12012a 22012a")));
        assert_eq!(decode(&schema, &hex("2a01ff")).unwrap_err(), "field checked: the string is not UTF-8");
    }
}

#[test]
fn the_new_statements_stay_in_every_form() {
    let text = "import option 'confluent/meta.proto'; option features.default_symbol_visibility = LOCAL_ALL;
        export message A { reserved old, 3; local enum E { Z = 0; } bytes b = 1 [default = 'a']; }";
    let [stored, others @ ..] = forms(text);
    for part in
        ["edition = \"2024\";", "import option", "export message A", "reserved old, 3;", "local enum E", "= \"a\""]
    {
        assert!(stored.canonical().contains(part), "{}", stored.canonical());
    }
    assert!(others.iter().all(|other| other.normalized() == stored.normalized()));
}

#[test]
fn a_change_of_the_syntax_is_judged_by_what_it_does_to_the_fields() {
    let old = parse("message A { required int32 a = 1; optional group G = 2 {} optional int32 n = 3; }");
    let new = "edition = '2023'; message A { int32 a = 1 [features.field_presence = LEGACY_REQUIRED];
        G g = 2 [features.message_encoding = DELIMITED]; message G {} int32 n = 3; }";
    let kinds = |new: &str, old: &Schema| Vec::from_iter(parse(new).incompatibilities(old).iter().map(|it| it.kind));
    assert!(kinds(new, &old).is_empty() && old.incompatibilities(&parse(new)).is_empty());
    assert_eq!(kinds(&new.replace("DELIMITED", "LENGTH_PREFIXED"), &old), ["FIELD_KIND_CHANGED"]);
    assert_eq!(kinds(&new.replace("int32 n", "repeated int32 n"), &old), ["FIELD_NUMERIC_LABEL_CHANGED"]);
    assert_eq!(kinds(new, &proto3("message A { int32 n = 3; }")), ["REQUIRED_FIELD_ADDED"]);
}
