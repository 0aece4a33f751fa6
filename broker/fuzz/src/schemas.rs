//! Schemas of the three formats, and their values. An input is the text of a schema, a zero, and a payload or JSON.

use millrace_schema::{Earlier, Format, Schema};

pub(crate) fn run(data: &[u8]) {
    let mut parts = data.splitn(2, |byte| *byte == 0);
    let (Some(Ok(text)), value) = (parts.next().map(str::from_utf8), parts.next().unwrap_or_default()) else { return };
    for format in [Format::Avro, Format::Protobuf, Format::Json] {
        let Ok(schema) = Schema::parse(format, text, &[]) else { continue };
        drop((schema.canonical(), schema.normalized(), schema.incompatibilities(&schema)));
        let Ok(root) = schema.root(&[]) else { continue };
        let mut encoded = Vec::new();
        if schema.encode(root, value, None, &mut encoded).is_ok() {
            schema.validate(root, &encoded).expect("what was encoded is valid");
        }
        let (mut json, mut ends, mut again) = (Vec::new(), Vec::new(), Vec::new());
        if schema.validate(root, value).is_ok() && schema.decode_fields(root, value, &mut json, &mut ends).is_ok() {
            let earlier = Earlier { payload: value, json: &json, ends: &ends };
            encoded.clear();
            schema.encode_changed(root, &json, &earlier, &mut encoded).expect("decoded JSON fits");
            schema.decode(root, &encoded, &mut again).expect("what was encoded is valid");
            assert_eq!(again.escape_ascii().to_string(), json.escape_ascii().to_string());
        }
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let json = r#"{"id":7,"tags":["a","b"],"by":{"k":1.5},"next":{"id":8,"tags":[],"by":{}}}"#;
    let schemas = [
        (
            Format::Avro,
            r#"{"type":"record","name":"a.R","fields":[{"name":"id","type":"long"},{"name":"tags","type":{"type":"array","items":"string"}},
            {"name":"by","type":{"type":"map","values":["int","double"]}},{"name":"next","type":["null","R"],"default":null},
            {"name":"sum","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2},"default":"\u0001"}]}"#,
        ),
        (
            Format::Protobuf,
            r#"syntax = "proto3"; package a; import "google/protobuf/timestamp.proto"; message R { sint64 id = 1; repeated string tags = 2;
            map<string, double> by = 3; R next = 4; oneof one { E e = 5; google.protobuf.Timestamp at = 6; } enum E { A = 0; } }"#,
        ),
        (
            Format::Json,
            r##"{"type":"object","required":["id"],"properties":{"id":{"type":"integer","minimum":1},"next":{"$ref":"#"},
            "tags":{"items":{"anyOf":[{"pattern":"^a"},{"enum":["b"]}]}},"by":{"additionalProperties":{"type":"number"}}}}"##,
        ),
    ];
    let both = |(format, text): (Format, &str)| {
        let (schema, mut payload) = (Schema::parse(format, text, &[]).unwrap(), Vec::new());
        schema.encode(schema.root(&[]).unwrap(), json.as_bytes(), None, &mut payload).unwrap();
        [&payload[..], json.as_bytes()].map(|value| [text.as_bytes(), &[0], value].concat())
    };
    schemas.into_iter().flat_map(both).collect()
}
