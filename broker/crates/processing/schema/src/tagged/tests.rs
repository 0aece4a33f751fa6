//! Which fields have tags, in each format and across versions.

use super::*;
use crate::{Part, Reference, SchemaId};

const PII: &str = r#""confluent:tags":["PII"]"#;
const META: &str = r#"[(confluent.field_meta).tags = "PII"]"#;

fn registered(id: i32, format: Format, text: &str, patterns: &[&str]) -> Arc<Registered> {
    let text = text.replace('!', if format == Format::Protobuf { META } else { PII });
    let schema = Schema::parse(format, &text, &[]).unwrap_or_else(|error| panic!("{error}: {text}")).into();
    let tags = patterns.iter().map(|it| ((*it).to_owned(), ["PII".to_owned()].into())).collect();
    Arc::new(Registered { id, guid: None, schema, tags })
}

/// The versions of a subject. A `!` in their texts stands for the tag.
fn subject(format: Format, texts: &[&str]) -> Vec<Arc<Registered>> {
    (1..).zip(texts).map(|(id, text)| registered(id, format, text, &[])).collect()
}

/// A value of one version, as a pipeline with the tag sees it.
struct Seen {
    fields: TaggedFields,
    writer: Arc<Writer>,
    payload: Vec<u8>,
}

impl Seen {
    fn new(versions: &[Arc<Registered>], at: usize, payload: Vec<u8>, paths: &[&str]) -> Self {
        let own = Writer::new(versions[at].clone(), None).unwrap();
        let paths = Vec::from_iter(paths.iter().map(|it| it.split('.').map(str::to_owned).collect()));
        let selection = Selection { tags: &["PII".to_owned()], paths: &paths, ..Selection::default() };
        let fields = TaggedFields::selected(
            versions[at].clone(),
            own.root,
            selection,
            &Kin { versions: versions.to_vec(), ..Kin::default() },
        );
        Self { writer: fields.writer(&own).unwrap_or(own).into(), fields, payload }
    }

    fn of_json(versions: &[Arc<Registered>], at: usize, json: &str) -> Self {
        Self::new(versions, at, payload(&versions[at], json), &[])
    }

    fn datum(&self) -> Datum<'_> {
        Datum { writer: self.writer.clone(), id: SchemaId::Number(1), payload: &self.payload, is_in_header: true }
    }

    fn json(&self) -> String {
        let mut json = Vec::new();
        self.datum().decode(Part::Value, &mut json).unwrap();
        String::from_utf8(json).unwrap()
    }

    fn headers(&self) -> TagHeaders {
        let mut headers = TagHeaders::default();
        self.fields.write(&self.datum(), self.json().as_bytes(), &mut headers).unwrap();
        headers
    }

    fn paths(&self) -> String {
        let mut paths: json_scan::tags::TaggedPaths = serde_json::from_slice(&self.headers().paths).unwrap();
        Vec::from_iter(paths.remove("PII").into_iter().flatten().map(|path| path.join("."))).join(" ")
    }
}

fn payload(version: &Registered, json: &str) -> Vec<u8> {
    let (schema, mut payload) = (&version.schema, Vec::new());
    schema.encode(schema.root(&[]).unwrap(), json.as_bytes(), None, &mut payload).unwrap();
    payload
}

fn paths(versions: &[Arc<Registered>], at: usize, json: &str) -> String {
    Seen::of_json(versions, at, json).paths()
}

/// Returns an Avro record. A field is its name, and what follows `"type":`, which is `"string"` if that begins with a comma or is empty.
fn record(name: &str, fields: &[(&str, &str)]) -> String {
    let field = |(name, rest): &(&str, &str)| {
        let text = if rest.is_empty() || rest.starts_with(',') { r#""string""# } else { "" };
        format!(r#"{{"name":"{name}","type":{text}{rest}}}"#)
    };
    let (name, alias) = name.split_once('=').map_or((name, String::new()), |(name, it)| (name, format!(r#""{it}""#)));
    format!(
        r#"{{"type":"record","name":"{name}","aliases":[{alias}],"fields":[{}]}}"#,
        Vec::from_iter(fields.iter().map(field)).join(",")
    )
}

#[test]
fn a_tag_is_found_behind_arrays_unions_maps_and_recursive_types() {
    let user = record("User", &[("email", ",!"), ("age", r#""int","confluent:tags":["OTHER"]"#)]);
    let list =
        subject(Format::Avro, &[&record("R", &[("users", &format!(r#"["null",{{"type":"array","items":{user}}}]"#))])]);
    assert_eq!(paths(&list, 0, r#"{"users":null}"#), "users.email");
    let map = record("R", &[("by", &format!(r#"{{"type":"map","values":{user}}}"#)), ("next", r#"["null","R"]"#)]);
    let json = r#"{"by":{"a":{"email":"x","age":1}},"next":{"by":{"":{"email":"y","age":2}},"next":null}}"#;
    assert_eq!(paths(&subject(Format::Avro, &[&map]), 0, json), "by.a.email next.by..email");
}

#[test]
fn a_tag_also_counts_as_a_text_and_in_the_type_of_its_field() {
    let list = r#"{"type":"array","items":{"type":"string",!}}"#;
    let map = r#"["null",{"type":"map","values":["null",{"type":"string",!}]}]"#;
    let fields =
        [("a", r#","confluent:tags":"PII""#), ("b", r#"["null",{"type":"string",!}]"#), ("c", list), ("d", map)];
    assert_eq!(paths(&subject(Format::Avro, &[&record("R", &fields)]), 0, r#"{"a":"","c":[]}"#), "a b c d");
}

#[test]
fn the_metadata_of_a_schema_tags_fields_by_patterns() {
    let text = record("shop.Order", &[("ssn", ""), ("name", "")]);
    let found =
        |patterns: &[&str]| paths(&[registered(1, Format::Avro, &text, patterns)], 0, r#"{"ssn":"","name":""}"#);
    for pattern in ["**.ssn", "shop.*.s?n", "shop.Order.ssn", "**ssn"] {
        assert_eq!(found(&[pattern]), "ssn", "{pattern}");
    }
    assert_eq!(found(&["*.ssn", "ssn", "shop?Order.ssn"]), "");
    let json = [registered(1, Format::Json, "{}", &["$.a", "$.b*.c"])];
    assert_eq!(paths(&json, 0, r#"{"a":1,"b":[{"a":2,"c":3}],"c":4}"#), "a b.c");
}

#[test]
fn an_avro_tag_follows_aliases_and_namespaces_in_both_directions() {
    for tagged in 0..3 {
        let tag = |at| if at == tagged { ",!" } else { "" };
        let first = record("a.Customer", &[("mail", tag(0)), ("note", "")]);
        let second = record("b.Customer", &[("email", &format!(r#","aliases":["mail"]{}"#, tag(1))), ("note", "")]);
        let third =
            record("c.Client=b.Customer", &[("contact", &format!(r#","aliases":["email"]{}"#, tag(2))), ("note", "")]);
        let versions = subject(Format::Avro, &[&first, &second, &third]);
        for (at, name) in ["mail", "email", "contact"].into_iter().enumerate() {
            assert_eq!(paths(&versions, at, &format!(r#"{{"{name}":"","note":""}}"#)), name, "tagged in {tagged}");
        }
    }
}

#[test]
fn an_avro_tag_does_not_reach_a_field_that_only_shares_a_name() {
    let order = |tag, more: &[(&str, &str)]| {
        let (customer, product) = (record("customer.Info", &[("name", tag)]), record("product.Info", &[("name", "")]));
        record("Order", &[&[("customer", &*customer), ("product", &*product)], more].concat())
    };
    let versions = subject(Format::Avro, &[&order(",!", &[]), &order("", &[("payer", r#"["null","customer.Info"]"#)])]);
    assert_eq!(paths(&versions, 1, r#"{"customer":{"name":""},"product":{"name":""}}"#), "customer.name payer.name");
    let reused = record("R", &[("email", r#","aliases":["mail"],!"#), ("mail", "")]);
    let versions = subject(Format::Avro, &[&record("R", &[("mail", "")]), &reused, &record("Other", &[("email", "")])]);
    assert_eq!(paths(&versions, 0, r#"{"mail":""}"#), "mail");
    assert_eq!(paths(&versions, 1, r#"{"email":"","mail":""}"#), "email");
    assert_eq!(paths(&versions, 2, r#"{"email":""}"#), "");
}

#[test]
fn a_tag_passes_through_many_versions() {
    let version = |at: usize| {
        record(
            "R",
            &[(&format!("f{at}"), &format!(r#","aliases":["f{}"]{}"#, at.max(1) - 1, if at == 0 { ",!" } else { "" }))],
        )
    };
    let texts = Vec::from_iter((0..60).map(version));
    assert_eq!(
        paths(&subject(Format::Avro, &Vec::from_iter(texts.iter().map(String::as_str))), 59, r#"{"f59":""}"#),
        "f59"
    );
}

#[test]
fn a_later_version_of_a_referenced_subject_tags_its_type() {
    let address = |tag| record("Address", &[("street", tag)]);
    let references = [Reference { name: "Address", text: &address("") }];
    let schema = Schema::parse(Format::Avro, &record("Order", &[("to", r#""Address""#)]), &references).unwrap();
    let (root, tags) = (schema.root(&[]).unwrap(), ["PII".to_owned()]);
    let order = Arc::new(Registered { id: 9, guid: None, schema: schema.into(), tags: Default::default() });
    let others = vec![subject(Format::Avro, &[&address(""), &address(",!").replace("Address", "v2.Address")])];
    let fields = TaggedFields::selected(
        order,
        root,
        Selection { tags: &tags, ..Selection::default() },
        &Kin { others, ..Kin::default() },
    );
    assert_eq!(fields.common_paths(), [["to", "street"]]);
}

#[test]
fn a_deleted_version_has_no_tags_but_links_the_names_of_a_field() {
    let renamed = record("R", &[("mail", r#","aliases":["email"]"#), ("note", ",!")]);
    let (first, last) = (record("R", &[("email", ""), ("note", "")]), record("R", &[("mail", ",!"), ("note", "")]));
    let versions = subject(Format::Avro, &[&first, &renamed, &last]);
    let (own, kin) = (versions[0].clone(), Kin { versions, deleted: [2].into(), ..Kin::default() });
    let (root, selection) =
        (own.schema.root(&[]).unwrap(), Selection { tags: &["PII".to_owned()], ..Selection::default() });
    assert_eq!(TaggedFields::selected(own, root, selection, &kin).common_paths(), [["email"]]);
}

#[test]
fn a_json_field_that_only_a_failed_branch_declares_keeps_its_tag() {
    let text =
        r#"{"anyOf":[{"properties":{"ssn":{!},"name":{!},"age":{"type":"integer"}}},{"properties":{"name":{}}}]}"#;
    assert_eq!(paths(&subject(Format::Json, &[text]), 0, r#"{"ssn":"s","name":"n","age":null}"#), "ssn");
}

#[test]
fn a_path_shows_only_the_field_of_another_version_that_it_leads_to() {
    let text = |more| format!("message E {{ ?string name = 1; ?A a = 2; }} message A {{ {more} }}");
    let (versions, payload) = (proto(&[&text(""), &text("?string name = 1;")]), field(2, &field(1, b"s")));
    let json = |path| Seen::new(&versions, 0, payload.clone(), &[path]).json();
    assert_eq!([json("name"), json("a.name")], [r#"{"name":null,"a":{}}"#, r#"{"name":null,"a":{"name":"s"}}"#]);
}

#[test]
fn the_branch_of_an_avro_union_decides_about_a_tag() {
    let kinds = format!("[{},{}]", record("Customer", &[("name", ",!")]), record("Product", &[("name", "")]));
    let one = subject(Format::Avro, &[&record("R", &[("it", &kinds)])]);
    assert_eq!([0, 2].map(|branch| Seen::new(&one, 0, vec![branch, 0], &[]).paths()), ["it.name", ""]);
    let many = subject(Format::Avro, &[&record("R", &[("all", &format!(r#"{{"type":"array","items":{kinds}}}"#))])]);
    let seen = Seen::new(&many, 0, vec![6, 2, 0, 0, 0, 2, 0, 0], &[]);
    assert_eq!(
        (&*seen.paths(), &*seen.headers().partial),
        ("all.name", &br#"{"PII":[[["all","name"],[false,true,false]]]}"#[..])
    );
    assert_eq!(Seen::new(&many, 0, vec![4, 0, 0, 0, 0, 0], &[]).headers().partial, b"");
}

#[test]
fn a_json_schema_tags_places_in_the_branches_that_a_value_takes() {
    let kind = |name, tag, more| {
        format!(
            r#"{{"additionalProperties":false,"properties":{{"kind":{{"const":"{name}"}},"name":{{"type":"string"{tag}}}{more}}}}}"#
        )
    };
    let schema = |tag, more| {
        format!(r#"{{"properties":{{"it":{{"oneOf":[{},{}]}}}}}}"#, kind("c", tag, more), kind("p", "", more))
    };
    let versions = subject(Format::Json, &[&schema(",!", ""), &schema("", r#","note":{}"#)]);
    for (at, more) in [(0, ""), (1, ""), (1, r#","note":1"#)] {
        let found =
            ["c", "p"].map(|kind| paths(&versions, at, &format!(r#"{{"it":{{"kind":"{kind}","name":""{more}}}}}"#)));
        assert_eq!(found, ["it.name", ""], "{at} {more}");
    }
    assert_eq!(Seen::new(&versions, 0, br#"{"it":{"kind":"?","name":""}}"#.to_vec(), &[]).paths(), "it.name");
    let text = r#"{"properties":{"a":{"properties":{"id":{}},"additionalProperties":{!}},"b":{"items":{!}}},
        "if":{"required":["x"]},"then":{"properties":{"c":{!}}},"else":{"properties":{"d":{!}}}}"#;
    assert_eq!(paths(&subject(Format::Json, &[text]), 0, r#"{"a":{"id":1,"k":2},"b":[1],"c":1,"d":1}"#), "a.k b d");
}

#[test]
fn a_json_schema_tag_stays_at_its_location_whatever_the_definitions_are() {
    let shared = r##"{"$defs":{"i":{"properties":{"name":{}}}},"properties":{"c":{"$ref":"#/$defs/i"},"p":{"$ref":"#/$defs/i"}}}"##;
    let inline = r#"{"properties":{"c":{"oneOf":[{"type":"null"},{"properties":{"name":{!}}}]},"p":{"properties":{"name":{}}}}}"#;
    assert_eq!(paths(&subject(Format::Json, &[shared, inline]), 0, "{}"), "c.name");
}

fn proto(texts: &[&str]) -> Vec<Arc<Registered>> {
    let texts = Vec::from_iter(texts.iter().map(|it| format!("syntax = 'proto2'; {}", it.replace('?', "optional "))));
    subject(Format::Protobuf, &Vec::from_iter(texts.iter().map(String::as_str)))
}

fn field(number: u8, content: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2, content.len() as u8], content].concat()
}

fn any(name: &str, content: &[u8]) -> Vec<u8> {
    [field(1, format!("t/{name}").as_bytes()), field(2, content)].concat()
}

#[test]
fn a_protobuf_tag_belongs_to_a_number_also_in_another_package() {
    let versions = proto(&[
        "package a; message O { ?C.I c = 1; ?P.I p = 2; } message C { message I { ?string mail = 1 !; } } message P { message I { ?string mail = 1; } }",
        "package b; message O { ?C.I c = 1; ?P.I p = 2; } message C { message I { ?string to = 1; ?string mail = 2; } } message P { message I { ?string mail = 1; } }",
    ]);
    assert_eq!(paths(&versions, 1, "{}"), "c.to");
}

#[test]
fn tagged_extensions_and_fields_of_other_versions_appear_in_the_json_if_they_are_set() {
    let versions = proto(&[
        "package hr; message E { ?string a = 1; extensions 10 to 15; } extend E { ?string ssn = 10 !; ?string other = 11; }",
        "package hr; message E { ?string a = 1; ?string b = 2; map<string, P> by = 3; } message P { ?string a = 1 !; }",
    ]);
    assert_eq!(Seen::new(&versions, 0, field(1, b"a"), &[]).json(), r#"{"a":"a"}"#);
    let by = field(3, &[field(1, b"k"), field(2, &field(1, b"s"))].concat());
    let seen = Seen::new(&versions, 0, [field(2, b"b"), by, field(10, b"s"), field(11, b"o")].concat(), &[]);
    assert_eq!(
        (&*seen.json(), &*seen.paths()),
        (r#"{"a":null,"by":{"k":{"a":"s"}},"[hr.ssn]":"s"}"#, "[hr.ssn] by.k.a")
    );
    let mut out = Vec::new();
    seen.datum().encode(Part::Value, seen.json().replace(r#""s""#, r#""*""#).as_bytes(), &mut out).unwrap();
    assert_eq!(Seen::new(&versions, 0, out.clone(), &[]).json(), seen.json().replace(r#""s""#, r#""*""#));
    assert!(out.ends_with(&[field(2, b"b"), field(11, b"o")].concat()));
    assert_eq!(Seen::new(&versions, 0, field(2, b"b"), &["b"]).json(), r#"{"a":null,"b":"b"}"#);
}

#[test]
fn an_any_is_opened_if_its_message_has_a_tag() {
    let versions = proto(&[
        "package hr; message E { repeated google.protobuf.Any all = 1; } message Note { ?string ssn = 1; }",
        "package hr; message E { repeated google.protobuf.Any all = 1; } message Hired { ?string ssn = 1 !; }",
    ]);
    let hired = |ssn: &[u8]| field(1, &any("hr.Hired", &[field(1, ssn), field(7, b"u")].concat()));
    let note = field(1, &any("hr.Note", &field(1, b"n")));
    let seen = Seen::new(&versions, 0, [hired(b"s"), note.clone()].concat(), &[]);
    let json = r#"{"all":[{"type_url":"t/hr.Hired","value":{"ssn":"s"}},{"type_url":"t/hr.Note","value":"CgFu"}]}"#;
    assert_eq!((&*seen.json(), &*seen.paths()), (json, "all.value.ssn"));
    let mut out = Vec::new();
    seen.datum().encode(Part::Value, json.replace(r#""s""#, r#""***""#).as_bytes(), &mut out).unwrap();
    assert_eq!(out, [hired(b"***"), note].concat());
}

#[test]
fn what_the_json_does_not_show_is_removed_in_hidden_fields_or_everywhere() {
    let versions = proto(&[
        "message E { ?I open = 1; ?I tagged = 2 !; ?I named = 3; repeated google.protobuf.Any all = 4; } message I { ?string a = 1; }",
    ]);
    let (clean, unknown) = (field(1, b"a"), field(9, b"u"));
    let message = |[open, hidden]: [&[u8]; 2], foreign: &[u8]| {
        let inner = |more: &[u8]| [&clean, more].concat();
        let packed = [field(4, &any("I", &inner(open))), field(4, &[&field(1, b"t/X"), foreign].concat())].concat();
        [field(1, &inner(open)), field(2, &inner(hidden)), field(3, &inner(hidden)), packed, open.to_vec()].concat()
    };
    let (content, strip) = (field(2, b"?"), |payload: &[u8], scope| {
        Seen::new(&versions, 0, Vec::new(), &["named"]).fields.without_unseen(payload, scope)
    });
    let full = message([&unknown, &unknown], &content);
    assert_eq!(strip(&full, Unseen::InSelected), Some(message([&unknown, &[]], &content)));
    assert_eq!(strip(&full, Unseen::Everywhere), Some(message([&[], &[]], &[])));
    assert_eq!(strip(&message([&[], &[]], &[]), Unseen::Everywhere), None);
    let replaced = [field(1, &field(1, b"first")), field(1, &clean)].concat();
    assert_eq!(strip(&replaced, Unseen::Everywhere), Some(field(1, &clean)));
}

/// Returns a value of the first version as plugins with these configs see it.
fn seen_by(versions: &[Arc<Registered>], json: &str, selection: Selection<'_>) -> Seen {
    let own = Writer::new(versions[0].clone(), None).unwrap();
    let kin = Kin { versions: versions.to_vec(), ..Kin::default() };
    let fields = TaggedFields::selected(versions[0].clone(), own.root, selection, &kin);
    Seen { writer: fields.writer(&own).unwrap_or(own).into(), fields, payload: payload(&versions[0], json) }
}

#[test]
fn a_field_that_a_config_names_has_its_later_name_or_its_default_and_is_stored_as_it_was() {
    let version = |top: &str, inner: &str| {
        let item = format!(r#"{{"type":"record","name":"I","fields":[{{"name":"sku","type":"string"}}{inner}]}}"#);
        let items = format!(r#"{{"name":"items","type":{{"type":"array","items":{item}}}}}"#);
        format!(r#"{{"type":"record","name":"R","fields":[{top},{items}]}}"#)
    };
    let price = r#"{"type":"bytes","logicalType":"decimal","precision":4,"scale":2}"#;
    let later = r#"{"name":"v","aliases":["n"],"type":"long"},{"name":"other","type":"int","default":1},
        {"name":"currency","type":["string","null"],"default":"EUR"},{"name":"ssn","type":"string","default":"",!}"#;
    let versions = subject(
        Format::Avro,
        &[
            &version(r#"{"name":"n","type":"long"}"#, ""),
            &version(later, &format!(r#",{{"name":"price","type":{price},"default":"\u0005"}}"#)),
        ],
    );
    let (stored, configs) = (r#"{"n":3,"items":[{"sku":"a"},{"sku":"b"}]}"#, "v > 1 && currency && items.price && ssn");
    let tags = ["PII".to_owned()];
    let seen = seen_by(&versions, stored, Selection { configs, tags: &tags, ..Selection::default() });
    let json = r#"{"v":3,"items":[{"sku":"a","price":"0.05"},{"sku":"b","price":"0.05"}],"currency":"EUR"}"#;
    assert_eq!(seen.json(), json);
    let encode = |json: &str| {
        let (mut given, mut ends, mut out) = (Vec::new(), Vec::new(), Vec::new());
        seen.datum().decode_fields(&mut given, &mut ends).unwrap();
        seen.datum().encode_changed(json.as_bytes(), (&given, &ends), &mut out).map(|()| out)
    };
    let changed = payload(&versions[0], &stored.replace(r#""b""#, r#""c""#));
    assert_eq!(encode(&json.replace(r#""b""#, r#""c""#)).unwrap(), changed);
    let reordered = r#"{"currency":"EUR","items":[{"price":"0.05","sku":"a"},{"sku":"c"}],"v":3}"#;
    assert_eq!(encode(reordered).unwrap(), changed);
    let error = encode(&json.replace("EUR", "USD")).unwrap_err().to_string();
    assert!(error.contains("currency: only a later version"), "{error}");
    let outside = Kin { versions: versions[1..].to_vec(), ..Kin::default() };
    let selection = Selection { configs: "v", ..Selection::default() };
    assert!(
        TaggedFields::selected(versions[0].clone(), seen.writer.root, selection, &outside)
            .writer(&seen.writer)
            .is_some()
    );
    let opaque = seen_by(&versions, stored, Selection { configs, opaque_configs: configs, ..Selection::default() });
    assert_eq!(opaque.json(), stored.replace(r#""n""#, r#""v""#));
}

#[test]
fn a_hidden_field_whose_present_name_another_one_had_is_a_conflict_unless_both_are_hidden() {
    let versions = proto(&[
        "message E { ?string contact = 1; ?string email = 2; }",
        "message E { ?string email = 1; ?string old_email = 2; }",
    ]);
    let conflict = |paths: &[&str]| Seen::new(&versions, 0, Vec::new(), paths).fields.conflict().map(str::to_owned);
    assert!(conflict(&["email"]).unwrap().ends_with("hide contact as well"));
    assert_eq!([conflict(&["email", "contact"]), conflict(&["contact"])], [None, None]);
}

/// Versions in which `name` at the top becomes `full_name`, and `city` of the address becomes `town`.
fn people() -> Vec<Arc<Registered>> {
    let text = |name: &str, city: &str| {
        format!(
            "message P {{ ?string {name} = 1; ?A address = 2; }} message A {{ ?string name = 1; ?string {city} = 2; }}"
        )
    };
    proto(&[&text("name", "city"), &text("full_name", "town")])
}

const PERSON: &str = r#"{"name":"n","address":{"name":"a","city":"c"}}"#;

fn person_seen_by(configs: &str, opaque_configs: &str, hidden: &[&str]) -> Seen {
    let paths = Vec::from_iter(hidden.iter().map(|path| path.split('.').map(str::to_owned).collect()));
    seen_by(&people(), PERSON, Selection { paths: &paths, configs, opaque_configs, ..Selection::default() })
}

#[test]
fn a_field_gets_its_later_name_whatever_else_has_the_earlier_one() {
    let cases: [(&str, &[&str]); 9] = [
        (r#"{"keep":["full_name","address.name"]}"#, &[]),
        (r#"{"keep":["full_name","address_name"]}"#, &[]),
        (r#"{"where":"full_name == 'name'"}"#, &[]),
        (r#"{"where":"1 == 1 &&\nfull_name == 'n'"}"#, &[]),
        (r#"{"name":"x","field":"full_name"}"#, &[]),
        (r#"{"fields":{"name":"full_name"}}"#, &[]),
        (r#"{"fields":["address.name"]}{"keep":["full_name"]}"#, &["address.name"]),
        (r#"{"fields":["name","full_name"]}{"keep":["full_name"]}"#, &["name", "full_name"]),
        (r#"{"fields":["customer.name"]}{"keep":["full_name"]}"#, &["customer.name"]),
    ];
    for (configs, hidden) in cases {
        let seen = person_seen_by(configs, "", hidden);
        assert_eq!(seen.json(), r#"{"full_name":"n","address":{"name":"a","city":"c"}}"#, "{configs}");
        assert_eq!(seen.fields.conflict(), None, "{configs}");
    }
}

#[test]
fn a_field_keeps_its_name_for_a_config_that_lists_both_or_has_the_later_one_only_for_something_else() {
    for configs in [
        r#"{"keep":["name","full_name"]}"#,
        r#"{"include":"address.town, address.city"}"#,
        r#"{"keep":["name","address.full_name"]}"#,
        r#"{"town":true,"keep":["address.city"]}"#,
    ] {
        assert_eq!(person_seen_by(configs, "", &[]).json(), PERSON, "{configs}");
    }
}

#[test]
fn a_field_that_was_renamed_twice_gets_the_name_that_its_path_has() {
    let text = |name: &str| format!("message P {{ ?string {name} = 1; ?A a = 2; }} message A {{ ?string b = 1; }}");
    let versions = proto(&[&text("first"), &text("b"), &text("last")]);
    let selection = Selection { configs: r#"{"keep":["a.b","last"]}"#, ..Selection::default() };
    assert_eq!(seen_by(&versions, r#"{"first":"x"}"#, selection).json(), r#"{"last":"x","a":null}"#);
}

#[test]
fn a_later_name_that_would_uncover_a_hidden_field_is_a_conflict() {
    let conflict = |configs: &str, opaque: &str, hidden: &[&str]| {
        person_seen_by(configs, opaque, hidden).fields.conflict().unwrap_or_default().to_owned()
    };
    let by_path = conflict(r#"{"fields":["address.city"]}{"keep":["address.town"]}"#, "", &["address.city"]);
    assert!(by_path.ends_with("hide address.town as well"), "{by_path}");
    let after_move = conflict(r#"{"field":"address.town"}{"fields":["city"]}"#, "", &["city"]);
    assert!(after_move.ends_with("hide town as well"), "{after_move}");
    let opaque = r#"{"blank":"name"}"#;
    let undeclared = conflict(&format!(r#"{opaque}{{"keep":["full_name"]}}"#), opaque, &[]);
    assert!(undeclared.ends_with("give that plugin the name full_name as well"), "{undeclared}");
}

#[test]
fn an_added_field_has_its_default_although_another_one_with_its_name_is_hidden() {
    let address = record("A", &[("name", "")]);
    let first = record("P", &[("address", &address)]);
    let second = record("P", &[("address", &address), ("name", r#","default":"none""#)]);
    let selection = Selection {
        paths: &[vec!["address".to_owned(), "name".to_owned()]],
        configs: r#"{"fields":["address.name"]}{"where":"name == 'none'"}"#,
        ..Selection::default()
    };
    let seen = seen_by(&subject(Format::Avro, &[&first, &second]), r#"{"address":{"name":"a"}}"#, selection);
    assert_eq!(seen.json(), r#"{"address":{"name":"a"},"name":"none"}"#);
}
