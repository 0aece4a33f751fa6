//! The tables in the READMEs of `validate-schema` and `convert-schema` have further cases.

use super::{Transcoder, TranscoderError};
use serde_json::{Value, json};

fn parse(config: &Value) -> Transcoder {
    Transcoder::parse(&config.to_string()).unwrap()
}

fn proto3(definitions: &str) -> Transcoder {
    parse(&json!({"protobuf": format!("syntax = 'proto3'; {definitions}")}))
}

/// Returns the JSON of the bytes that are written for this JSON.
fn there_and_back(transcoder: &Transcoder, json: &Value) -> Value {
    let bytes = transcoder.encode(json.to_string().as_bytes()).unwrap();
    transcoder.validate(&bytes).unwrap();
    serde_json::from_slice(&transcoder.decode(&bytes).unwrap()).unwrap()
}

#[test]
fn a_field_that_is_not_set_is_null_only_in_the_outermost_message() {
    let nodes = proto3("message A { int64 id = 1; optional string note = 2; A next = 3; repeated A all = 4; }");
    let inner = json!({"id": 0, "all": []});
    let expected = json!({"id": 7, "note": null, "next": inner, "all": [inner]});
    assert_eq!(there_and_back(&nodes, &json!({"id": "7", "next": {}, "all": [{}]})), expected);
}

#[test]
fn an_any_has_its_type_and_the_fields_of_its_content() {
    let events = proto3("message A { repeated google.protobuf.Any all = 1; } message B { int32 n = 1; } message C {}");
    let json = json!({"all": [
        {"@type": "t/B", "n": 5},
        {"@type": "t/C"},
        {"@type": "t/google.protobuf.Duration", "value": "3s"},
        {"@type": "t/google.protobuf.Any", "value": {"@type": "t/B", "n": 0}},
        {"type_url": "t/Unknown", "value": "CAU="},
    ]});
    assert_eq!(there_and_back(&events, &json), json);
}

#[test]
fn a_decimal_of_confluent_is_an_object() {
    let prices = proto3("message A { confluent.type.Decimal price = 1; }");
    let json = json!({"price": {"value": "BM4=", "precision": 4, "scale": 2}});
    assert_eq!(there_and_back(&prices, &json), json);
}

#[test]
fn an_extension_is_a_field_and_other_numbers_are_unknown() {
    let file = "message A { optional A a = 1; extensions 10 to 20; } extend A { optional int32 more = 10; }";
    let extended = parse(&json!({"protobuf": file}));
    assert_eq!(extended.decode(b"\x50\x05").unwrap(), br#"{"a":null,"[more]":5}"#);
    assert_eq!(there_and_back(&extended, &json!({"a": {"[more]": 5}})), json!({"a": {"[more]": 5}}));

    let unknown = b"\x0a\x02\x58\x05";
    let reason = extended.validate(unknown).unwrap_err().to_string();
    assert_eq!(reason, "field a: the message has no field with the number 11");
    assert_eq!(extended.decode(unknown).unwrap(), br#"{"a":{}}"#);
}

#[test]
fn only_a_value_without_a_frame_can_be_a_message_of_a_reference() {
    let references = json!([{"name": "b.proto", "text": "package p; message B { required int32 n = 1; }"}]);
    let mut config = json!({"protobuf": "import 'b.proto';", "message": "p.B", "references": references});
    assert_eq!(parse(&config).encode(br#"{"n":5}"#).unwrap(), b"\x08\x05");
    config["id"] = 7.into();
    assert!(matches!(Transcoder::parse(&config.to_string()), Err(TranscoderError::UnknownMessage)));
}

#[test]
fn bytes_have_a_length_unless_they_have_a_frame() {
    let cases: [(Value, &[u8]); 2] =
        [(json!({"avro": "\"bytes\""}), b"\x04ab"), (json!({"avro": "\"bytes\"", "id": 7}), b"\0\0\0\0\x07ab")];
    for (config, bytes) in cases {
        let transcoder = parse(&config);
        assert_eq!(transcoder.encode(b"\"YWI=\"").unwrap(), bytes);
        assert_eq!(transcoder.decode(bytes).unwrap(), b"\"YWI=\"");
        assert!(transcoder.validate(b"\0\0\0\0\x08ab").is_err());
    }
}

#[test]
fn the_estimate_of_memory_counts_what_a_short_text_expands_to() {
    let plain = proto3("message A { int32 n = 1; }").memory();
    assert!(plain < 2048, "{plain}");
    assert!(proto3("message A { google.protobuf.Any any = 1; }").memory() > 100_000);

    let field = |at| json!({"name": format!("f{at}"), "type": {"type": "fixed", "name": format!("F{at}"), "size": 1}});
    let fields = Vec::from_iter((0..100).map(field));
    let schema = json!({"type": "record", "name": "R", "namespace": "n".repeat(10_000), "fields": fields});
    assert!(parse(&json!({"avro": schema.to_string()})).memory() > 100 * 10_000);
}

/// A guest can use 512 KiB of the 4 MiB of its thread before it calls the host.
#[test]
fn the_deepest_values_fit_the_stack_that_a_guest_leaves() {
    let check = || {
        let next = json!({"name": "next", "type": ["null", {"type": "map", "values": "int"}, "L"]});
        let list = json!({"type": "record", "name": "L", "fields": [next]});
        for transcoder in [parse(&json!({"avro": list.to_string()})), proto3("message L { L next = 1; }")] {
            let nested = |depth| format!("{}null{}", r#"{"next":"#.repeat(depth), "}".repeat(depth));
            let bytes = transcoder.encode(nested(99).as_bytes()).unwrap();
            transcoder.validate(&bytes).unwrap();
            transcoder.decode(&bytes).unwrap();
            assert!(transcoder.encode(nested(120).as_bytes()).is_err());
        }
    };
    std::thread::Builder::new().stack_size(3 << 20).spawn(check).unwrap().join().unwrap();
}
