//! The corners of protoc's grammar, and what normalization keeps. `tests/clients/python/protoc_oracle.py` compares with protoc itself.

use super::{decode, hex, parse, parse_with, proto3};
use crate::Type;

#[test]
fn every_spelling_that_protoc_accepts_is_the_same_schema() {
    for (odd, plain) in [
        (
            "package a /* */ . b; message M { a\n.b. M m = 1; map<bool, . a . b . M> n = 2; }",
            "package a.b; message M { a.b.M m = 1; map<bool, .a.b.M> n = 2; }",
        ),
        ("message M { repeated.M m = 010; }\x0b", "message M { repeated .M m = 8; }"),
        (
            "message M {} service S { rpc R(stream.M) returns (. M); }",
            "message M {} service S { rpc R(stream .M) returns (.M); }",
        ),
        (
            "extend.google.protobuf.FileOptions { bool b = 1000; }",
            "extend .google.protobuf.FileOptions { bool b = 1000; }",
        ),
        ("enum E { Z = 0; N = - 1; reserved-9 to-5; }", "enum E { Z = 0; N = -1; reserved -9 to -5; }"),
        ("option ( a . b ) . c . ( . d ) . e = - inf;", "option (a.b).c.(.d).e = -inf;"),
        ("option (a) = { # a comment\n [ x . y / p . M ] < n: - 1 > };", "option (a) = { [x.y/p.M] { n: -1 } };"),
        (r"option (a) = '\u00e9\U0001F600\ud83d\ude00';", "option (a) = 'é😀😀';"),
    ] {
        let stored = proto3(odd).canonical();
        assert_eq!((&stored, &stored), (&proto3(plain).canonical(), &parse(&stored).canonical()));
    }
    assert_eq!(parse("//comment1").canonical(), "");
    assert_eq!(parse("//comment123").canonical(), "");
}

#[test]
fn a_package_with_the_name_of_a_keyword_keeps_its_meaning() {
    let schema = proto3("package stream; message M {} service S { rpc R (stream.M) returns (M); }");
    assert!(schema.normalized().contains("rpc R (.stream.M)"), "{}", schema.normalized());
}

#[test]
fn max_depends_on_what_has_the_range() {
    let text = "message S { option message_set_wire_format = true; extensions 4 to max; } extend S { optional S s = 2000000000; }
        enum E { Z = 0; reserved 600000000 to 700000000, 800000000 to max; }";
    for schema in [parse(text), parse(&parse(text).serialized().unwrap())] {
        let stored = schema.normalized();
        assert!(
            ["4 to max", "600000000 to 700000000", "800000000 to max"].iter().all(|it| stored.contains(it)),
            "{stored}"
        );
    }
}

#[test]
fn normalization_keeps_numbers_defaults_and_repeated_options() {
    let with = |rest: &str| {
        parse(&format!(
            "message O {{ repeated int32 n = 1; oneof c {{ bool a = 2; bool b = 3; }} extensions 5; }} extend O {{ optional O e = 5; }}
            extend google.protobuf.FileOptions {{ optional O o = 1000; }} {rest}"
        ))
    };
    for (given, normal) in [
        (
            "option (x) = { a: 0.12345 b: 1e-9 c: 1.50 d: -0.0 e: 0x10 };",
            "option (x) = { a: 0.12345 b: 0.000000001 c: 1.5 d: -0.0 e: 16 };",
        ),
        (
            "message A { optional bytes b = 1 [default = '010']; }",
            "message A { optional bytes b = 1 [default = '010']; }",
        ),
        ("option (o).n = 1; option (o).n = 1;", "option (o) = { n: [1, 1] };"),
        ("option (.o).b = true; option (o).a = true;", "option (o).b = true; option (o).a = true;"),
        ("option (.o).(e).n = 1;", "option (o).(e).n = 1;"),
        ("enum E { C = 3; Y = 1; B = 2; X = 1; }", "enum E { C = 3; Y = 1; X = 1; B = 2; }"),
    ] {
        let expected = with(normal).canonical().replace("optional O", "optional .O").replace("extend O", "extend .O");
        let expected = expected.replace("extend google", "extend .google");
        assert_eq!((with(given).normalized(), parse(&expected).normalized()), (expected.clone(), expected), "{given}");
    }
    let former = parse("option (x) = 0.12345; enum E { B = 2; A = 1; }").normalized_like_confluent();
    assert_eq!(former, Some(parse("option (x) = 0.123; enum E { A = 1; B = 2; }").canonical()));
}

#[test]
fn normalization_keeps_the_json_and_the_tags() {
    let text = "syntax = 'proto3'; package confluent.demo; enum E { option allow_alias = true; Z = 0; B = 1; A = 1; }
        message M { E e = 1 [(field_meta).tags = 'PII']; }";
    for schema in [parse(text), parse(&parse(text).normalized())] {
        assert_eq!(decode(&schema, &hex("0801")).unwrap(), r#"{"e":"B"}"#);
        let Type::Record { fields, .. } = schema.types().get(schema.root(&[]).unwrap()) else { panic!() };
        assert_eq!(fields[0].tags, ["PII"]);
    }
}

#[test]
fn a_normal_form_beyond_the_limits_is_the_stored_text() {
    let fields: String = (1..3000).map(|number| format!("M f{number} = {number};")).collect();
    let schema = proto3(&format!("package {}; message M {{ {fields} }}", "p".repeat(500)));
    assert!(schema.normalized() == schema.canonical() && parse_with(&schema.normalized(), &[]).is_ok());
}
