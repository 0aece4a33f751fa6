//! Which texts are schemas, and how they are stored.

use super::{decode, fails, parse, record};
use crate::{Format, Reference, Schema, SchemaError, TimeUnit, Type};

fn try_parse(text: &str) -> Result<Schema, SchemaError> {
    Schema::parse(Format::Avro, text, &[])
}

#[test]
fn the_stored_text_has_one_spelling() {
    let text = r#"{ /* a comment */ "z":{"b":1e7,"a":0.5}, "aliases":["shop.Old","x.Older"], "name":"shop.Order", "type":"record",
        "fields":[ // another one
            {"y":"//\u001f", "order":"ASCENDING", "type":{"type":"string"}, "name":"id", "doc":"one", "doc":"two"},
            {"name":"next", "type":["null",{"type":"shop.Order"}], "default":null, "order":"ignore"},
            {"name":"hash", "type":{"size":2, "namespace":"shop", "name":"Hash", "type":"fixed"}},
            {"name":"bare", "type":{"type":"enum", "namespace":"", "name":"Bare", "symbols":["A"], "default":"A"}},
            {"name":"rate", "type":"double", "default":"NaN"}]}"#;
    let expected = concat!(
        r#"{"type":"record","name":"Order","namespace":"shop","fields":["#,
        r#"{"name":"id","type":"string","doc":"two","y":"//\u001F"},"#,
        r#"{"name":"next","type":["null","Order"],"default":null,"order":"ignore"},"#,
        r#"{"name":"hash","type":{"type":"fixed","name":"Hash","size":2}},"#,
        r#"{"name":"bare","type":{"type":"enum","name":"Bare","namespace":"","symbols":["A"],"default":"A"}},"#,
        r#"{"name":"rate","type":"double","default":"NaN"}],"z":{"b":1.0E7,"a":0.5},"aliases":["Old","x.Older"]}"#
    );
    assert_eq!(parse(text).canonical(), expected);
    assert_eq!(parse(expected).canonical(), expected);
}

#[test]
fn normalization_sorts_properties_and_aliases() {
    let text = |decimal: &str, rest: &str| record("R", &[("a", decimal), ("b", &format!(r#""double",{rest}"#))]);
    let given = text(
        r#"{"type":"bytes","scale":1,"c":{"y":1,"x":2},"precision":3,"logicalType":"decimal"}"#,
        r#""default":1,"aliases":["q","p"],"n":1,"m":2"#,
    );
    let normalized = text(
        r#"{"type":"bytes","logicalType":"decimal","precision":3,"scale":1,"c":{"x":2,"y":1}}"#,
        r#""default":1.0,"aliases":["p","q"],"m":2,"n":1"#,
    );
    assert_eq!((parse(&given).canonical(), parse(&given).normalized()), (given, normalized));
}

#[test]
fn normalization_keeps_the_branch_and_the_value_of_a_default() {
    let (wide, narrow) = (record("A", &[("n", r#""double""#), ("a", r#""int""#)]), record("B", &[("n", r#""int""#)]));
    for field in
        [format!(r#"[{wide},{narrow}],"default":{{"n":1}}"#), r#"["float","string"],"default":1e39"#.to_owned()]
    {
        let given = parse(&record("R", &[("u", &field)]));
        assert_eq!(given.normalized(), given.canonical());
    }
}

#[test]
fn referenced_types_are_only_named() {
    let (item, order) = (record("shop.Item", &[("n", r#""int""#)]), record("shop.Order", &[("item", r#""Item""#)]));
    let references = [Reference { name: "shop.Item", text: &item }, Reference { name: "shop.Order", text: &order }];
    let with = |text: &str| Schema::parse(Format::Avro, text, &references);
    let union = with(r#"["shop.Item", "shop.Order"]"#).unwrap();
    assert_eq!(union.canonical(), r#"["shop.Item","shop.Order"]"#);
    assert_eq!(decode(&union, b"\x02\x06").unwrap(), r#"{"item":{"n":3}}"#);
    let bare = with(r#""shop.Order""#).unwrap();
    assert_eq!(bare.record_name(bare.root(&[]).unwrap()), Some("shop.Order"));
    assert_eq!(with(&item).unwrap().canonical(), r#""shop.Item""#);
    fails(with(&record("shop.Item", &[])), "shop.Item has two different definitions");
    fails(
        Schema::parse(Format::Avro, "\"int\"", &references[1..]),
        "the reference shop.Order: the type shop.Item is not",
    );
}

#[test]
fn an_invalid_schema_is_refused_with_its_place() {
    for (text, expected) in [
        ("string", "line 1, column 1: invalid JSON: "),
        (r#""int" /* 1"#, "line 1, column 7: invalid JSON: "),
        (r#"{"type":{"type":"int"}}"#, r#""type" must be a string"#),
        (r#"["int",{"type":"int","logicalType":"date"}]"#, "the type int twice"),
        (r#"["int",["null"]]"#, "a union as a branch"),
        (r#"{"type":"fixed","name":"F","size":-1}"#, r#"fixed F: "size" must be"#),
        (r#"{"type":"enum","name":"E","symbols":["A","A"]}"#, "the symbol A twice"),
        (r#"{"type":"enum","name":"E","symbols":["A"],"default":"B"}"#, "not one of the symbols"),
        (&record("int", &[]), "primitive type"),
        (&record("R", &[("a-b", r#""int""#)]), r#"record R: "a-b" is not a name"#),
        (&record("R", &[("a", r#""int""#), ("a", r#""int""#)]), "the field a twice"),
        (&record("R", &[("a", r#"{"type":"array"}"#)]), r#"record R: field a: "items" must be a type"#),
        (&record("n.R", &[("a", r#""Other""#)]), "the type n.Other is not defined"),
    ] {
        fails(try_parse(text), expected);
    }
}

#[test]
fn only_a_new_schema_needs_ascii_names_and_valid_defaults() {
    for (text, expected) in [
        (record("my-db.R", &[]), r#""my-db" is not a name"#),
        (record("R", &[("größe", r#""int""#)]), r#""größe" is not a name"#),
        (record("R", &[("a", r#""string","default":null"#)]), "field a: the default does not have its type"),
    ] {
        parse(&text);
        fails(Schema::check_new(Format::Avro, &text, &[]), expected);
    }
    let second_branch = record("R", &[("a", r#"["null","string"],"default":"x""#)]);
    assert_eq!(Schema::check_new(Format::Avro, &second_branch, &[]), Ok(()));
}

#[test]
fn a_short_text_cannot_mean_a_huge_schema() {
    fails(try_parse(&"[".repeat(500_000)), "deeper than 100");
    let link = |at: usize| record(&format!("T{at}"), &[("a", &format!("\"T{}\"", (at + 1) % 2000))]);
    fails(try_parse(&format!("[{}]", Vec::from_iter((0..2000).map(link)).join(","))), "deeper than 100");
    let double = |inner: String, at| {
        let (first, second) = (format!(r#"{inner},"default":{{}}"#), format!(r#""T{}","default":{{}}"#, at - 1));
        record(&format!("T{at}"), &[("a", &first), ("b", &second)])
    };
    fails(try_parse(&(1..30).fold(record("T0", &[]), double)), "the defaults are too large");
    let aliases = Vec::from_iter((0..1000).map(|at| format!("\"a{at}\""))).join(",");
    let wide = format!(r#"{{"type":"fixed","size":1,"name":"{}.F","aliases":[{aliases}]}}"#, "n".repeat(100_000));
    fails(try_parse(&wide), "the full names have more than");
}

#[test]
fn types_have_tags_and_logical_types() {
    let fields = [
        ("ssn", r#"["null","string"],"confluent:tags":["PII"]"#),
        ("at", r#"{"type":"long","logicalType":"local-timestamp-nanos"}"#),
        ("odd", r#"{"type":"string","logicalType":"date"},"default":"""#),
    ];
    let schema = parse(&record("R", &fields));
    let types = schema.types();
    let Type::Record { fields, .. } = types.get(schema.root(&[]).unwrap()) else { panic!("no record") };
    let found: Vec<_> = fields.iter().map(|it| (types.branches(it.of), it.is_required, it.tags.join(","))).collect();
    let at = Type::Timestamp { unit: TimeUnit::Nanos, is_local: true };
    let expected = [
        (vec![&Type::Null, &Type::Text], false, "PII".to_owned()),
        (vec![&at], true, String::new()),
        (vec![&Type::Text], false, String::new()),
    ];
    assert_eq!(found, expected);
}
