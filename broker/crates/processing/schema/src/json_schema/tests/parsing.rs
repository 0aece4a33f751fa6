use super::*;

#[test]
fn the_stored_text_is_compact_and_keeps_the_order_of_names() {
    let text = "{ \"type\": \"string\", \"title\": \"a\", \"x\": {\"b\": \"\\u00e9\\/\\u001f\\b\", \"a\": []}, \"title\": \"b\" }";
    let schema = parse(text).unwrap();
    assert_eq!(schema.canonical(), r#"{"type":"string","title":"b","x":{"b":"é/\u001F\b","a":[]}}"#);
    assert_eq!(schema.normalized(), r#"{"title":"b","type":"string","x":{"a":[],"b":"é/\u001F\b"}}"#);
}

#[test]
fn the_stored_text_has_numbers_as_java_writes_them() {
    let schema = parse(r#"{"x":[1.50,1e3,-0,-0.0,0.000001,0.0000001,12.5e-1,1e400,123456789012345678901234567890]}"#);
    let expected = r#"{"x":[1.50,1E+3,0,0.0,0.000001,1E-7,1.25,1E+400,123456789012345678901234567890]}"#;
    assert_eq!(schema.unwrap().canonical(), expected);
}

#[test]
fn an_invalid_schema_is_refused_with_the_place_and_the_keyword() {
    for (text, expected) in [
        ("{", "line 1, column 2: invalid JSON: "),
        ("{} {}", "expected the end"),
        ("[]", "at #: a schema must be an object"),
        (r#"{"properties":{"a":{"type":"text"}}}"#, "at #/properties/a: type must be null, boolean"),
        (r#"{"items":[{"required":true}]}"#, "at #/items/0: required must be an array of names"),
        (r#"{"maxLength":1.5}"#, "maxLength must be an integer"),
        (r#"{"multipleOf":0}"#, "multipleOf must be a number other than 0"),
        (r#"{"exclusiveMinimum":true}"#, "exclusiveMinimum must be a number"),
        (r#"{"dependencies":{"a":[1]}}"#, "dependencies must have arrays of names"),
        (r#"{"pattern":"(a"}"#, "the pattern (a is no regular expression"),
        (r#"{"patternProperties":{"*":{}}}"#, "the pattern * is no regular expression"),
        (r##"{"not":{"$ref":"#/definitions/a"}}"##, "at #/not: the $ref #/definitions/a points to nothing"),
        (r#"{"$schema":"https://json-schema.org/draft/2020-12/schema","items":[]}"#, "write prefixItems"),
    ] {
        let error = parse(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn what_only_the_metaschema_forbids_is_valid() {
    for value in [
        json!(true),
        json!({"$schema": DRAFT_4, "required": [], "enum": [1, 1, 1.0]}),
        json!({"required": ["a", "a"], "type": ["object", "object"], "examples": 1}),
        json!({"definitions": {"unused": {"type": "text"}}}),
        json!({"properties": {"$id": "a", "b": {"$id": "#/x"}, "c": {"$id": "#/x"}}}),
    ] {
        assert_eq!(with_references(&value, &[]).map(drop), Ok(()), "{value}");
    }
}

#[test]
fn an_absent_or_unknown_draft_is_draft_7() {
    for mut value in [json!({}), json!({"$schema": "https://example.com/dialect"})] {
        (value["if"], value["then"], value["prefixItems"]) = (json!({"const": 1}), json!(false), json!([false]));
        assert!(validate(&schema(&value), 1).is_err());
        assert_eq!(validate(&schema(&value), "[1]"), Ok(()));
    }
}

#[test]
fn a_file_or_a_url_is_only_a_name() {
    let file = concat!("file://", env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
    for name in [file, "https://schemas.invalid/a.json", "a.json"] {
        let error = with_references(&json!({"$ref": name}), &[]).unwrap_err().to_string();
        assert!(error.contains("is not among the references"), "{error}");
        let schema = with_references(&json!({"$ref": name}), &[(name, json!({"type": "null"}))]).unwrap();
        assert!(validate(&schema, "null").is_ok() && validate(&schema, 1).is_err());
    }
}

#[test]
fn a_reference_is_found_by_its_name_or_its_id() {
    let target = json!({"$id": "urn:own", "type": "null", "definitions": {"a/b c": {"$id": "#x", "type": "null"}}});
    let middle = json!({"$id": "https://other.invalid/m.json", "allOf": [{"$ref": "types/t.json"}]});
    for id in ["", "https://shop.invalid/v1/order.json", "urn:shop:order"] {
        for name in [
            "types/t.json",
            "./types/../types/t.json#",
            "types/t.json#/definitions/a~1b%20c",
            "types/t.json#/$defs/a~1b c",
            "types/t.json#x",
            "urn:own",
            "middle",
        ] {
            let references = [("types/t.json", target.clone()), ("middle", middle.clone())];
            let schema = with_references(&json!({"$id": id, "items": {"$ref": name}}), &references);
            let schema = schema.unwrap_or_else(|error| panic!("{id} {name}: {error}"));
            assert!(validate(&schema, "[null]").is_ok() && validate(&schema, "[1]").is_err(), "{id} {name}");
        }
    }
}

#[test]
fn a_schema_beyond_a_limit_is_refused_with_the_limit() {
    let many = |count: usize, each: fn(usize) -> Value| json!({"anyOf": Value::from_iter((0..count).map(each))});
    let wide = |next: Value| json!({"properties": {"a": next}, "allOf": [next]});
    for (text, expected) in [
        ("{\"not\":".repeat(100_000), "deeper than 100 objects and arrays"),
        (json!({"$ref": "#"}).to_string(), "in a circle"),
        (chain(3, |next| next, json!({"$ref": "#/definitions/d1"})).to_string(), "in a circle"),
        (chain(5000, |next| next, json!({})).to_string(), "limit of 100 others"),
        (many(50_000, |_| json!(true)).to_string(), "limit of 50000 subschemas"),
        (json!({"$id": "a".repeat(3000)}).to_string(), "limit of 2048 bytes"),
        (
            many(40, |index| json!({"pattern": format!("\\8{}{index}", "a".repeat(9000))})).to_string(),
            "limit of 64 MiB",
        ),
        (json!({"pattern": format!("(?i){}", "[ -\u{10ffff}]".repeat(1000))}).to_string(), "limit of 64 MiB"),
        (chain(2000, wide, json!({})).to_string(), "limit of 2000000 steps"),
    ] {
        let error = parse(&text).map(drop).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
