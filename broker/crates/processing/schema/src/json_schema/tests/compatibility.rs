use super::*;

fn changes(writer: &Value, reader: &Value) -> String {
    let found = schema(reader).incompatibilities(&schema(writer));
    Vec::from_iter(found.iter().map(|it| format!("{} {}", it.kind, it.location))).join(", ")
}

/// Checks the changes from one schema to a stricter one, and that the way back is compatible.
#[track_caller]
fn narrows(wide: Value, narrow: Value, expected: &str) {
    assert_eq!((&*changes(&wide, &narrow), &*changes(&narrow, &wide)), (expected, ""));
}

fn with(mut value: Value, keyword: &str, of: Value) -> Value {
    value[keyword] = of;
    value
}

fn closed(properties: Value) -> Value {
    json!({"type": "object", "properties": properties, "additionalProperties": false})
}

#[test]
fn a_bound_can_be_removed_or_loosened() {
    for (kind, keyword, name) in [
        ("string", "maxLength", "MAX_LENGTH"),
        ("string", "minLength", "MIN_LENGTH"),
        ("number", "maximum", "MAXIMUM"),
        ("number", "minimum", "MINIMUM"),
        ("number", "exclusiveMaximum", "EXCLUSIVE_MAXIMUM"),
        ("number", "exclusiveMinimum", "EXCLUSIVE_MINIMUM"),
        ("array", "maxItems", "MAX_ITEMS"),
        ("array", "minItems", "MIN_ITEMS"),
        ("object", "maxProperties", "MAX_PROPERTIES"),
        ("object", "minProperties", "MIN_PROPERTIES"),
    ] {
        let bounded = |bound: u8| json!({"type": kind, keyword: bound});
        let (stricter, change) = if name.contains("MAX") { (4, "DECREASED") } else { (6, "INCREASED") };
        narrows(json!({"type": kind}), bounded(5), &format!("{name}_ADDED #/{keyword}"));
        narrows(bounded(5), bounded(stricter), &format!("{name}_{change} #/{keyword}"));
    }
}

#[test]
fn a_scalar_can_get_more_values() {
    let (string, number) = (json!({"type": "string"}), json!({"type": "number"}));
    narrows(number.clone(), json!({"type": "integer"}), "TYPE_NARROWED #/");
    narrows(json!({}), string.clone(), "TYPE_CHANGED #/");
    narrows(string.clone(), json!(false), "TYPE_CHANGED #/");
    narrows(string, json!({"type": "string", "pattern": "a"}), "PATTERN_ADDED #/pattern");
    narrows(number, json!({"multipleOf": 2}), "MULTIPLE_OF_ADDED #/multipleOf");
    narrows(json!({"multipleOf": 0.01}), json!({"multipleOf": 0.07}), "MULTIPLE_OF_EXPANDED #/multipleOf");
    narrows(json!({"enum": [1, 2]}), json!({"enum": [2]}), "ENUM_ARRAY_NARROWED #/enum");
    narrows(json!({"not": {"type": "integer"}}), json!({"not": {"type": "number"}}), "NOT_TYPE_EXTENDED #/not");
    for (keyword, old, new, kind) in [
        ("pattern", json!("a"), json!("b"), "PATTERN_CHANGED"),
        ("multipleOf", json!(2), json!(3), "MULTIPLE_OF_CHANGED"),
        ("enum", json!([1]), json!([2]), "ENUM_ARRAY_CHANGED"),
        ("const", json!(1), json!(2), "ENUM_ARRAY_CHANGED"),
    ] {
        assert_eq!(changes(&json!({keyword: old}), &json!({keyword: new})), format!("{kind} #/{keyword}"));
    }
    let bytes = |kind| json!({"type": kind, "connect.type": "bytes"});
    assert_eq!(changes(&bytes("string"), &bytes("number")), "");
}

#[test]
fn an_open_object_can_lose_a_property_and_a_closed_one_can_gain_one() {
    let (open, one) = (json!({"type": "object"}), json!({"a": {"type": "string"}}));
    let optional = with(open.clone(), "properties", one.clone());
    let required = with(optional.clone(), "required", json!(["a"]));
    narrows(open.clone(), optional.clone(), "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL #/properties/a");
    narrows(open.clone(), required.clone(), "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL #/properties/a");
    narrows(optional, required, "REQUIRED_ATTRIBUTE_ADDED #/required/a");
    narrows(open.clone(), json!({"properties": {"a": {}}}), "");
    narrows(open, closed(json!({})), "ADDITIONAL_PROPERTIES_REMOVED #/additionalProperties");
    narrows(closed(one.clone()), closed(json!({})), "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL #/properties/a");
    let required = |properties| changes(&closed(json!({})), &with(closed(properties), "required", json!(["a"])));
    assert_eq!(required(one), "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL #/properties/a");
    assert_eq!(required(json!({"a": {"type": "string", "default": ""}})), "");
}

#[test]
fn a_partially_open_object_compares_a_property_with_the_subschema_that_covers_it() {
    let (number, a) = (json!({"type": "number"}), |kind| json!({"a": {"type": kind}}));
    let uncovered = |how| {
        format!(
            "TYPE_NARROWED #/properties/a, PROPERTY_{how}_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL #/properties/a"
        )
    };
    for cover in [
        json!({"additionalProperties": number}),
        json!({"patternProperties": {"^a": number}}),
        json!({"$schema": DRAFT_2020, "unevaluatedProperties": number}),
    ] {
        narrows(cover.clone(), with(cover, "properties", a("integer")), &uncovered("ADDED"));
    }
    let integers = json!({"additionalProperties": {"type": "integer"}});
    narrows(with(integers.clone(), "properties", a("number")), integers.clone(), &uncovered("REMOVED"));
    narrows(json!({"type": "object"}), integers.clone(), "ADDITIONAL_PROPERTIES_NARROWED #/additionalProperties");
    narrows(json!({"additionalProperties": number}), integers, "TYPE_NARROWED #/additionalProperties");
}

#[test]
fn dependencies_can_be_removed() {
    let on = |what| json!({"dependencies": {"a": what}});
    narrows(json!({"type": "object"}), on(json!(["b"])), "DEPENDENCY_ARRAY_ADDED #/dependencies/a");
    narrows(on(json!(["b"])), on(json!(["b", "c"])), "DEPENDENCY_ARRAY_EXTENDED #/dependencies/a");
    narrows(json!({"type": "object"}), on(json!({})), "DEPENDENCY_SCHEMA_ADDED #/dependencies/a");
    assert_eq!(changes(&on(json!(["b"])), &on(json!(["c"]))), "DEPENDENCY_ARRAY_CHANGED #/dependencies/a");
}

#[test]
fn arrays_have_content_models_too() {
    let (any, none) = (json!({"type": "array"}), json!({"type": "null"}));
    narrows(any.clone(), json!({"items": none}), "SCHEMA_ADDED #/items");
    narrows(any.clone(), json!({"uniqueItems": true}), "UNIQUE_ITEMS_ADDED #/uniqueItems");
    narrows(any.clone(), json!({"items": [none]}), "ITEM_ADDED_TO_OPEN_CONTENT_MODEL #/items/0");
    narrows(any, json!({"items": [], "additionalItems": false}), "ADDITIONAL_ITEMS_REMOVED #/additionalItems");
    let two = json!({"items": [none, none], "additionalItems": false});
    let one = json!({"$schema": DRAFT_2020, "prefixItems": [none], "items": false});
    narrows(two, one, "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL #/items/1");
    let contains = |min: u8| json!({"$schema": DRAFT_2020, "contains": none, "minContains": min});
    narrows(contains(1), contains(2), "MIN_CONTAINS_INCREASED #/minContains");
}

#[test]
fn a_union_can_gain_branches_and_an_all_of_can_lose_some() {
    let [none, integer, number] = ["null", "integer", "number"].map(|kind| json!({"type": kind}));
    narrows(json!({"type": ["null", "number"]}), integer.clone(), "TYPE_CHANGED #/");
    narrows(json!({"oneOf": [none, integer]}), json!({"oneOf": [integer]}), "SUM_TYPE_NARROWED #/");
    narrows(json!({"anyOf": [none, integer]}), json!({"oneOf": [none, integer]}), "COMBINED_TYPE_CHANGED #/");
    narrows(json!({"allOf": [number]}), json!({"allOf": [integer, number]}), "PRODUCT_TYPE_EXTENDED #/");
    let changed = "COMBINED_TYPE_SUBSCHEMAS_CHANGED #/";
    narrows(json!({"oneOf": [number, none]}), json!({"oneOf": [none, integer]}), changed);
    narrows(json!({"type": "string", "enum": ["a", "b"]}), json!({"type": "string", "enum": ["a"]}), changed);
}

#[test]
fn an_unchanged_branch_gives_up_its_partner_to_one_that_has_no_other() {
    let of = |first, second| json!({"anyOf": [{"enum": first}, {"enum": second}]});
    assert_eq!(changes(&of(json!([1, 2]), json!([1])), &of(json!([1, 2]), json!([2, 1, 3]))), "");
    let writer = json!({"anyOf": [{"type": "integer", "maximum": 5}, {"type": "integer", "minimum": 0, "maximum": 4}]});
    assert_eq!(changes(&writer, &json!({"anyOf": [{"maximum": 4}, {"maximum": 9}]})), "");
    let same = json!({"type": "integer", "minimum": 0});
    let writer = json!({"anyOf": [same, {"type": "integer", "minimum": 0, "maximum": 4}]});
    assert_eq!(changes(&writer, &json!({"anyOf": [same, {"minimum": 1}]})), "COMBINED_TYPE_SUBSCHEMAS_CHANGED #/");
    let writer = json!({"anyOf": [{"enum": [1]}, {"enum": [1.5]}, {"enum": [1, 2]}]});
    assert_eq!(changes(&writer, &json!({"anyOf": [{"enum": [1, 1.5, 2]}, {"enum": [1, 1.5]}, {"enum": [3, 1]}]})), "");
}

#[test]
fn a_description_names_the_property_also_inside_a_union() {
    let order = |max: u8| {
        let line = json!({"oneOf": [{"type": "null"}, closed(json!({"sku": {"maxLength": max}}))]});
        schema(&closed(json!({"lines": {"items": line}})))
    };
    let [found] = &order(8).incompatibilities(&order(9))[..] else { panic!() };
    assert_eq!(
        found.description,
        "property lines[]: a subschema of the writer has no compatible one in the reader; \
         property lines[].sku: the reader's maxLength is less than the writer's (at path '#/properties/lines/items')"
    );
}

#[test]
fn a_change_is_found_behind_references_and_in_recursion() {
    let linked = |kind| chain(3, |next| next, json!({"type": kind}));
    narrows(linked("number"), linked("integer"), "TYPE_NARROWED #/");
    let tree = |kind| json!({"properties": {"a": {"oneOf": [{"$ref": "#"}]}, "b": {"$ref": "#"}, "c": {"type": kind}}});
    let expected = "COMBINED_TYPE_SUBSCHEMAS_CHANGED #/properties/a, TYPE_NARROWED #/properties/c";
    narrows(tree("number"), tree("integer"), expected);
}

#[test]
fn long_chains_and_shared_subschemas_are_compared_without_stack_or_exponential_time() {
    let long = |kind| chain(3000, |next| json!({"items": next}), json!({"type": kind}));
    assert!(changes(&long("number"), &long("integer")).starts_with("TYPE_NARROWED #/items/items/"));
    let doubled = |kind| chain(80, |next| json!({"properties": {"a": next, "b": next}}), json!({"type": kind}));
    assert!(changes(&doubled("number"), &doubled("integer")).starts_with("TYPE_NARROWED #/properties/a/"));
    assert_eq!(changes(&doubled("integer"), &doubled("number")), "");
}

#[test]
fn a_large_union_can_grow_and_a_comparison_beyond_the_limit_says_so() {
    let union =
        |values: std::ops::Range<u32>| json!({"oneOf": Value::from_iter(values.map(|it| json!({"const": it})))});
    assert_eq!(changes(&union(1..3000), &union(0..3000)), "");
    assert_eq!(changes(&union(0..3000), &union(3000..6000)), "COMPARISON_LIMIT_EXCEEDED #/");
}
