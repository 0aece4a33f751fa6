use super::*;
use crate::{Field, TimeUnit, Type, TypeId};
use std::collections::BTreeSet;

fn fields(schema: &Schema) -> &[Field] {
    match schema.types().get(schema.root(&[]).unwrap()) {
        Type::Record { fields, .. } => fields,
        other => panic!("{other:?}"),
    }
}

/// Returns the paths of the tagged fields, to a depth of four.
fn tagged(schema: &Schema, id: TypeId, path: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for branch in schema.types().branches(id).into_iter().filter(|_| path.matches('.').count() < 4) {
        match branch {
            Type::Array(inner) | Type::Map(inner) => found.extend(tagged(schema, *inner, &format!("{path}.*"))),
            Type::Record { fields, .. } => {
                for Field { name, of, tags, .. } in fields {
                    found.extend((*tags == ["PII"]).then(|| format!("{path}.{name}")));
                    found.extend(tagged(schema, *of, &format!("{path}.{name}")));
                }
            }
            _ => {}
        }
    }
    found
}

#[test]
fn an_object_is_a_record_with_its_title_and_its_fields_in_their_order() {
    let text = r#"{"title":"Order","properties":{"z":{"type":"string"},"a":{}},"required":["z"],"additionalProperties":false}"#;
    let schema = parse(text).unwrap();
    let (root, [z, a]) = (schema.root(&[]).unwrap(), fields(&schema)) else { panic!() };
    assert_eq!(schema.record_name(root), Some("Order"));
    assert!(matches!(schema.types().get(root), Type::Record { is_open: false, .. }));
    assert_eq!((&*z.name, z.is_required, schema.types().branches(z.of)), ("z", true, vec![&Type::Text]));
    assert_eq!((&*a.name, a.is_required, schema.types().branches(a.of)), ("a", false, vec![&Type::Null, &Type::Any]));
}

#[test]
fn all_of_merges_records() {
    let base = json!({"title": "Base", "type": "object", "properties": {"id": {"type": "string"}}});
    let own = json!({"properties": {"id": {"minLength": 1}, "n": {}}, "required": ["id"]});
    let value = json!({"title": "Own", "allOf": [{"$ref": "base"}, own]});
    let schema = with_references(&value, &[("base", base)]).unwrap();
    let [id, n] = fields(&schema) else { panic!() };
    assert_eq!(schema.record_name(schema.root(&[]).unwrap()), Some("Own"));
    assert_eq!((id.is_required, schema.types().get(id.of), &*n.name), (true, &Type::Text, "n"));
}

#[test]
fn a_scalar_has_the_type_whose_json_it_really_has() {
    let logical = |kind, name, connect| json!({"type": kind, "title": format!("org.apache.kafka.connect.data.{name}"), "connect.type": connect});
    let (int, long) = (Type::Integer { bits: 32, is_signed: true }, Type::Integer { bits: 64, is_signed: true });
    for (value, expected) in [
        (json!({"minimum": 1}), vec![Type::Any]),
        (json!({"type": ["integer", "boolean"]}), vec![Type::Boolean, long.clone()]),
        (json!({"type": "number", "allOf": [{"type": "integer"}]}), vec![long]),
        (json!({"oneOf": [{"type": "null"}, {"type": "integer", "connect.type": "int16"}]}), vec![Type::Null, int]),
        (json!({"type": "number", "connect.type": "float32"}), vec![Type::Float { bits: 32 }]),
        (json!({"enum": ["b", "a", null]}), vec![Type::Null, Type::Enum(vec!["b".into(), "a".into()])]),
        (json!({"type": "string", "format": "date-time"}), vec![Type::TimestampText]),
        (json!({"type": "string", "format": "date"}), vec![Type::Text]),
        (json!({"type": "string", "format": "uuid"}), vec![Type::Uuid]),
        (logical("integer", "Date", "int32"), vec![Type::Date]),
        (logical("integer", "Time", "int32"), vec![Type::Time(TimeUnit::Millis)]),
        (logical("integer", "Timestamp", "int64"), vec![Type::Timestamp { unit: TimeUnit::Millis, is_local: false }]),
        (logical("number", "Decimal", "bytes"), vec![Type::Float { bits: 64 }]),
        (logical("string", "Decimal", "bytes"), vec![Type::Bytes]),
    ] {
        let schema = schema(&value);
        assert_eq!(schema.types().branches(schema.root(&[]).unwrap()), Vec::from_iter(&expected), "{value}");
    }
}

#[test]
fn a_tag_is_found_wherever_it_can_apply() {
    let (tag, person) = (json!({"$ref": "tag"}), json!({"$ref": "person"}));
    let references = [
        ("tag", json!({"type": "string", "confluent:tags": ["PII"]})),
        ("person", json!({"type": "object", "properties": {"ssn": tag}})),
        ("plain", json!({"type": "object", "properties": {"n": {}}})),
    ];
    for (value, expected) in [
        (tag.clone(), ".a"),
        (json!({"$ref": "plain", "confluent:tags": "PII"}), ".a"),
        (json!({"oneOf": [{"type": "null"}, tag]}), ".a"),
        (json!({"type": "array", "items": {"items": tag}}), ".a"),
        (json!({"additionalProperties": tag}), ".a"),
        (person.clone(), ".a.ssn"),
        (json!({"$ref": "plain", "properties": {"ssn": tag}}), ".a.ssn"),
        (json!({"anyOf": [{"$ref": "plain"}, {"allOf": [{}, person]}]}), ".a.ssn"),
        (json!({"type": ["object", "null"], "properties": {"ssn": {}}, "oneOf": [{}, person]}), ".a.ssn"),
        (json!({"if": {"required": ["us"]}, "then": person}), ".a.ssn"),
        (json!({"dependencies": {"us": person}}), ".a.ssn"),
        (json!({"items": [{}, person]}), ".a.*.ssn"),
        (json!({"contains": person}), ".a.*.ssn"),
        (json!({"properties": {"n": {}}, "patternProperties": {"^p": person}}), ".a.*.ssn"),
    ] {
        let schema = with_references(&json!({"properties": {"a": value}}), &references).unwrap();
        assert_eq!(Vec::from_iter(tagged(&schema, schema.root(&[]).unwrap(), "")), [expected], "{value}");
    }
}

#[test]
fn a_tag_that_no_field_can_take_is_refused() {
    let tag = json!({"type": "string", "confluent:tags": ["PII"]});
    for value in [json!({"items": tag}), json!({"anyOf": [{"patternProperties": {"^card": tag}}]})] {
        assert!(with_references(&value, &[]).unwrap_err().to_string().starts_with("the tag PII is in no property"));
    }
    let record = json!({"properties": {"a": {}}, "confluent:tags": ["PII"]});
    assert_eq!(fields(&schema(&record))[0].tags, [""; 0]);
}

#[test]
fn a_recursive_schema_has_a_circle_of_types() {
    let schema = schema(&json!({"properties": {"next": {"$ref": "#"}}, "required": ["next"]}));
    assert_eq!(fields(&schema)[0].of, schema.root(&[]).unwrap());
}
