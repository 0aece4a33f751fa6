use super::*;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::{Index, select};

/// Generates schemas for which Confluent's rules are sound: without defaults, patterns of properties, `oneOf` and conditions.
fn sound_schema() -> impl Strategy<Value = Value> {
    let scalar = prop_oneof![
        select(&["null", "integer", "number", "string"][..]).prop_map(|kind| json!({"type": kind})),
        (select(&["minimum", "exclusiveMaximum", "multipleOf"][..]), 1..4)
            .prop_map(|(keyword, bound)| json!({"type": "number", keyword: bound})),
        (0..3).prop_map(|bound| json!({"type": "string", "maxLength": bound})),
        vec(0..4, 1..4).prop_map(|values| json!({"enum": values})),
    ];
    scalar.prop_recursive(2, 8, 2, |inner| {
        let properties = btree_map(select(&["a", "b"][..]), inner.clone(), 0..3);
        let others = prop_oneof![any::<bool>().prop_map(Value::from), inner.clone()];
        prop_oneof![
            (inner.clone(), 1..4).prop_map(|(items, max)| json!({"type": "array", "items": items, "maxItems": max})),
            (properties, others, 0..2_usize).prop_map(|(properties, others, count)| {
                let required = Vec::from_iter(properties.keys().take(count));
                json!({"type": "object", "properties": properties, "required": required, "additionalProperties": others})
            }),
            vec(inner.clone(), 1..3).prop_map(|branches| json!({"anyOf": branches})),
            vec(inner, 1..3).prop_map(|branches| json!({"allOf": branches})),
        ]
    })
}

fn value() -> impl Strategy<Value = Value> {
    let scalars = json!([null, 0, 1, 2, 3, 1.5, "", "a", "abc"]).as_array().unwrap().clone();
    select(scalars).prop_recursive(2, 6, 2, |inner| {
        let object = btree_map(select(&["a", "b", "c"][..]), inner.clone(), 0..3);
        prop_oneof![vec(inner, 0..3).prop_map(Value::from), object.prop_map(Value::from_iter)]
    })
}

/// A schema with most keywords, and a value that reaches them.
fn sample() -> [String; 2] {
    let formats = ["date-time", "email", "hostname", "ipv6", "uri", "uri-template", "time", "relative-json-pointer"];
    let value = json!({
        "$id": "https://shop.invalid/a/b.json",
        "properties": {
            "a": {"$ref": "../a/b.json#/definitions/x%20y", "confluent:tags": ["PII"]},
            "b": {"items": {"anyOf": (formats.map(|format| json!({"format": format})))}, "uniqueItems": true},
            "c": {"type": ["number", "null"], "multipleOf": 0.25, "maximum": 1e30, "not": {"enum": [1, {"a": []}]}},
        },
        "patternProperties": {"^(?!a)[d-f\\d]{1,2}$": {"if": {"minLength": 1}, "then": {"$ref": "#"}}},
        "dependencies": {"a": ["b"], "b": {"required": ["c"]}},
        "definitions": {"x y": {"oneOf": [{"const": 1}, {"$ref": "#"}]}},
    });
    let strings = json!(["2024-01-31T23:59:60.5+01:00", "é@[IPv6:::1]", "http://a/{b}?c#d", "23:59:60Z", "1/a~0"]);
    [value.to_string(), json!({"a": 1, "b": strings, "c": -2.5e3, "d": "x"}).to_string()]
}

fn mutate(text: &str, edits: &[(Index, Option<char>)]) -> String {
    let mut characters = Vec::from_iter(text.chars());
    for (index, new) in edits {
        let at = index.index(characters.len());
        characters.splice(at..=at, *new);
    }
    String::from_iter(characters)
}

fn edits() -> impl Strategy<Value = Vec<(Index, Option<char>)>> {
    vec((any::<Index>(), proptest::option::of(select(Vec::from_iter("{}[]()\"\\#/~%:.-+e019aé😀".chars())))), 0..3)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: crate::extent::pick(16, 64),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_compatible_reader_accepts_the_values_of_the_writer(
        texts in vec(sound_schema(), 8),
        values in vec(value(), 24),
    ) {
        let schemas = Vec::from_iter(texts.iter().map(|text| (text, schema(text))));
        for (old, writer) in &schemas {
            prop_assert_eq!(writer.incompatibilities(writer), [], "{}", old);
            let written = Vec::from_iter(values.iter().filter(|value| validate(writer, value).is_ok()));
            for (new, reader) in schemas.iter().filter(|(_, reader)| reader.incompatibilities(writer).is_empty()) {
                for value in &written {
                    prop_assert_eq!(validate(reader, value), Ok(()), "{} from {} to {}", value, old, new);
                }
            }
        }
    }

    #[test]
    fn a_damaged_schema_is_refused_or_works_like_its_stored_text(in_schema in edits(), in_value in edits()) {
        let [text, payload] = sample();
        let (Ok(damaged), payload) = (parse(&mutate(&text, &in_schema)), mutate(&payload, &in_value)) else {
            prop_assert!(!in_schema.is_empty());
            return Ok(());
        };
        let stored = parse(&damaged.normalized()).unwrap();
        prop_assert_eq!(stored.canonical(), damaged.normalized());
        prop_assert_eq!(stored.incompatibilities(&damaged), []);
        prop_assert_eq!(validate(&stored, &payload).is_ok(), validate(&damaged, &payload).is_ok());
    }
}
