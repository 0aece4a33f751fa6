//! Registrations and deletions on an image, without a node. `tests/clients/schemas` has the REST API.

use crate::outside::Export;
use crate::resolved::resolved;
use crate::{ImportStep, Parser, Prepared, Registration, RegistryError, guid, prepare};
use millrace_metadata::schemas::{
    Compatibility, Definition, Mode, SchemaChange, SchemaMetadata, SchemaReference, SchemaRefusal, SchemaType, Schemas,
    SubjectConfig,
};
use millrace_metadata::{ApplyError, Command, Image, MetadataVersion, Response};
use millrace_schema::{Format, Reference, Schema};
use serde_json::json;
use std::sync::Arc;

struct Site {
    image: Image,
    parser: Parser,
}

/// Returns a record whose fields are ints. Those with a `?` have a default.
fn record(subject: &str, fields: &[&str]) -> Registration {
    let field = |name: &&str| match name.strip_suffix('?') {
        Some(name) => json!({"name": name, "type": "int", "default": 0}),
        None => json!({"name": name, "type": "int"}),
    };
    let text = json!({"type": "record", "name": "R", "fields": Vec::from_iter(fields.iter().map(field))});
    Registration::new(subject, Format::Avro, text.to_string())
}

/// Returns an array of the record in the first version of `target`.
fn array(subject: &str, target: &str) -> Registration {
    let references = vec![SchemaReference { name: "R".into(), subject: target.into(), version: 1 }];
    Registration { references, ..Registration::new(subject, Format::Avro, r#"{"type": "array", "items": "R"}"#) }
}

fn properties(pairs: &[(&str, &str)]) -> Option<SchemaMetadata> {
    let properties = pairs.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
    Some(SchemaMetadata { properties, ..SchemaMetadata::default() })
}

impl Site {
    fn new() -> Self {
        Self {
            image: Image::default().apply(1, &Command::Upgrade(MetadataVersion::OLDEST)).0,
            parser: Parser::default(),
        }
    }

    /// Applies a command, and checks that a snapshot has all of the result.
    fn apply(&mut self, command: &Command) -> Result<Response, ApplyError> {
        let (image, response) = self.image.apply(self.image.index() + 1, command);
        assert_eq!(serde_json::from_value::<Image>(serde_json::to_value(&image).unwrap()).unwrap(), image);
        self.image = image;
        response
    }

    fn command(&self, request: &Registration) -> Command {
        let Prepared::New(new) = prepare(&self.image, &self.parser, request, 0).unwrap() else { panic!("it exists") };
        Command::Schemas(SchemaChange::Register(new))
    }

    /// Returns the id and the version.
    fn register(&mut self, request: &Registration) -> Result<(i32, i32), RegistryError> {
        match prepare(&self.image, &self.parser, request, 0)? {
            Prepared::Existing(version) => Ok((version.schema.id, version.number)),
            Prepared::New(new) => match self.apply(&Command::Schemas(SchemaChange::Register(new))) {
                Ok(Response::SchemaVersion { id, version }) => Ok((id, version)),
                Err(ApplyError::Schemas(refusal)) => Err(refusal.into()),
                other => panic!("{other:?}"),
            },
        }
    }

    fn delete(&mut self, subject: &str, version: Option<i32>, permanent: bool) -> Result<Response, ApplyError> {
        self.apply(&Command::Schemas(SchemaChange::Delete { subject: subject.into(), version, permanent }))
    }

    fn purge(&mut self, subject: &str) {
        [false, true].into_iter().for_each(|permanent| drop(self.delete(subject, None, permanent).unwrap()));
    }

    fn configure(&mut self, scope: &str, config: SubjectConfig) {
        let before = self.image.schemas().own_config(scope).cloned().map(Arc::new);
        let change = SchemaChange::SetConfig { scope: scope.into(), before, config: Some(Arc::new(config)) };
        self.apply(&Command::Schemas(change)).unwrap();
    }

    fn set_level(&mut self, scope: &str, level: Compatibility) {
        self.configure(scope, SubjectConfig { compatibility_level: Some(level), ..SubjectConfig::default() });
    }

    fn set_mode(&mut self, scope: &str, mode: Mode) {
        let change = SchemaChange::SetMode { scope: scope.into(), mode: Some(mode), force: true };
        self.apply(&Command::Schemas(change)).unwrap();
    }
}

#[test]
fn no_id_is_given_twice_after_a_deletion_or_an_import() {
    let mut site = Site::new();
    assert_eq!(site.register(&record("a", &["x"])), Ok((1, 1)));
    assert_eq!(site.register(&record("b", &["x"])), Ok((1, 1)));
    assert_eq!(site.register(&record(":.eu:a", &["y"])), Ok((1, 1)));
    site.purge("a");
    site.purge("b");
    assert_eq!(site.register(&record("a", &["x"])), Ok((2, 1)));
    site.set_mode("imported", Mode::Import);
    let imported = |id, field| Registration { id: Some(id), version: Some(5), ..record("imported", &[field]) };
    assert!(matches!(site.register(&imported(2, "y")), Err(RegistryError::Refused(SchemaRefusal::IdTaken { .. }))));
    assert_eq!([site.register(&imported(90, "y")), site.register(&imported(90, "y"))], [Ok((90, 5)), Ok((90, 5))]);
    let taken = site.register(&imported(91, "z"));
    assert!(matches!(taken, Err(RegistryError::Refused(SchemaRefusal::VersionTaken { .. }))));
    site.purge("imported");
    assert_eq!(site.register(&record("c", &["z"])), Ok((91, 1)));
}

#[test]
fn a_command_fails_if_what_was_checked_has_changed_and_only_then() {
    type Change = fn(&mut Site);
    let changes: [(Change, bool); 6] = [
        (|site| _ = site.register(&record("other", &["y"])).unwrap(), true),
        (|site| site.set_level("other", Compatibility::Full), true),
        (|site| _ = site.register(&record("list", &["y"])).unwrap(), false),
        (|site| site.set_level("", Compatibility::Full), false),
        (|site| site.set_mode(":.__GLOBAL:", Mode::Readonly), false),
        (|site| drop(site.delete("item", Some(1), false).unwrap()), false),
    ];
    for (at, (change, holds)) in changes.into_iter().enumerate() {
        let mut site = Site::new();
        site.register(&record("item", &["x"])).unwrap();
        let command = site.command(&array("list", "item"));
        change(&mut site);
        assert_eq!(site.apply(&command).err(), (!holds).then_some(ApplyError::ConfigChanged), "{at}");
    }
}

#[test]
fn versions_that_refer_to_each_other_are_registered_by_one_command() {
    let (mut site, mut plan) = (Site::new(), Site::new());
    let commands = [record("item", &["x"]), record("item", &["x", "y?"]), array("list", "item")].map(|request| {
        let command = plan.command(&request);
        plan.apply(&command).unwrap();
        command
    });
    site.register(&record("meanwhile", &["z"])).unwrap();
    site.apply(&Command::All(commands.into())).unwrap();
    assert_eq!(site.register(&array("list", "item")), Ok((4, 1)));
}

#[test]
fn each_level_compares_with_its_versions_and_directions() {
    use Compatibility::{Backward, BackwardTransitive, Forward, ForwardTransitive, Full, FullTransitive, None};
    let accepting = |fields: &[&str]| {
        let accepts = |level: &Compatibility| {
            let mut site = Site::new();
            site.set_level("", None);
            [&["a"][..], &["a?", "b?"]].into_iter().for_each(|it| _ = site.register(&record("s", it)).unwrap());
            site.set_level("s", *level);
            site.register(&record("s", fields))
                .inspect_err(|it| assert!(matches!(it, RegistryError::Incompatible(_))))
                .is_ok()
        };
        Vec::from_iter(Compatibility::ALL.into_iter().filter(accepts))
    };
    assert_eq!(accepting(&["a", "c?"]), Compatibility::ALL);
    assert_eq!(accepting(&["a", "c"]), [None, Forward, ForwardTransitive]);
    assert_eq!(accepting(&["a", "b"]), [None, Backward, Forward, ForwardTransitive, Full]);
    assert_eq!(accepting(&["b?"]), [None, Backward, BackwardTransitive, Forward, Full]);
    assert!(!accepting(&["b"]).contains(&FullTransitive));
}

#[test]
fn a_version_stays_while_another_one_refers_to_it() {
    let mut site = Site::new();
    let unknown = site.register(&array("list", "list"));
    assert!(matches!(unknown, Err(RegistryError::Refused(SchemaRefusal::UnknownReference { .. }))));
    site.register(&record("item", &["x"])).unwrap();
    site.register(&array("list", "item")).unwrap();
    let referenced = Err(SchemaRefusal::Referenced { subject: "item".into(), version: 1 }.into());
    assert_eq!(site.delete("item", None, false), referenced);
    site.delete("list", None, false).unwrap();
    site.delete("item", None, false).unwrap();
    assert!(site.register(&array("other", "item")).is_err());
    assert_eq!(site.delete("item", Some(1), true), referenced);
    ["list", "item"].into_iter().for_each(|subject| drop(site.delete(subject, None, true).unwrap()));
    assert_eq!((site.image.schemas().schema_count(), site.image.schemas().subject_count()), (0, 0));
}

#[test]
fn an_import_cannot_make_a_version_refer_to_itself() {
    let mut site = Site::new();
    site.register(&record("item", &["x"])).unwrap();
    site.delete("item", None, false).unwrap();
    site.set_mode("", Mode::Import);
    let circle = site.register(&Registration { id: Some(9), version: Some(1), ..array("item", "item") });
    assert!(matches!(circle, Err(RegistryError::Refused(SchemaRefusal::UnknownReference { .. }))), "{circle:?}");
}

#[test]
fn other_spellings_of_an_avro_schema_are_the_same_version() {
    let mut site = Site::new();
    let of = |subject: &str, text: &str| Registration::new(subject, Format::Avro, text);
    let first = site.register(&of("s", r#"{"type": "string"}"#));
    assert_eq!(site.register(&of("s", r#" "string" "#)), first);
    let first = site.register(&of("t", r#"{"type": "string", "a": 1, "b": 2}"#));
    assert_eq!(site.register(&of("t", r#"{"b": 2, "type": "string", "a": 1}"#)), first);
    site.register(&record("item", &["x"])).unwrap();
    let first = site.register(&array("list", "item"));
    let whole = format!(r#"{{"type": "array", "items": {}}}"#, record("", &["x"]).text);
    assert_eq!(site.register(&of("list", &whole)), first);
}

#[test]
fn a_new_version_does_not_normalize_all_earlier_ones_again() {
    let mut site = Site::new();
    for number in 100..200 {
        site.register(&record("s", &[&format!("f{number}?")])).unwrap();
    }
    assert!(site.parser.uses() <= 300, "stored schemas were used {} times", site.parser.uses());
}

#[test]
fn a_resolved_schema_defines_each_type_at_its_first_use() {
    let money = r#"{"type":"record","name":"Money","namespace":"m","fields":[
        {"name":"unit","type":{"type":"enum","name":"Unit","symbols":["EUR"]}},{"name":"next","type":["null","Money"]}]}"#;
    let order = r#"{"type":"record","name":"o.Order","fields":[
        {"name":"unit","type":"m.Unit"},{"name":"all","type":{"type":"map","values":"m.Money"}},{"name":"one","type":"m.Money"}]}"#;
    let whole = r#"{"type":"record","name":"o.Order","fields":[{"name":"unit","type":{"type":"enum","name":"m.Unit","symbols":["EUR"]}},
        {"name":"all","type":{"type":"map","values":{"type":"record","name":"m.Money","fields":[
        {"name":"unit","type":"Unit"},{"name":"next","type":["null","Money"]}]}}},{"name":"one","type":"m.Money"}]}"#;
    let canonical = |text: &str| Schema::parse(Format::Avro, text, &[]).unwrap().canonical();
    assert_eq!(canonical(&resolved(order, &[Reference { name: "m.Money", text: money }]).unwrap()), canonical(whole));
}

#[test]
fn metadata_is_inherited_merged_and_can_begin_a_compatibility_group() {
    let mut site = Site::new();
    let (default_metadata, override_metadata) = (properties(&[("major", "1")]), properties(&[("owner", "shop")]));
    let compatibility_group = Some("major".to_owned());
    site.configure(
        "s",
        SubjectConfig { default_metadata, override_metadata, compatibility_group, ..Default::default() },
    );
    assert_eq!([site.register(&record("s", &["a"])), site.register(&record("s", &["a"]))], [Ok((1, 1)), Ok((1, 1))]);
    assert!(matches!(site.register(&record("s", &["b"])), Err(RegistryError::Incompatible(_))));
    let next = Registration { metadata: properties(&[("major", "2"), ("owner", "me")]), ..record("s", &["b"]) };
    assert_eq!([site.register(&next), site.register(&record("s", &["b", "c?"]))], [Ok((2, 2)), Ok((3, 3))]);
    let latest = |site: &Site| site.image.schemas().latest("s").unwrap().schema.definition.metadata.clone();
    assert_eq!(latest(&site), properties(&[("major", "2"), ("owner", "shop")]));
    // With a number, an old schema becomes a new version. A serializer that knows nothing of it finds that.
    assert!(site.register(&Registration { version: Some(9), ..next.clone() }).is_err());
    assert_eq!(site.register(&Registration { version: Some(-1), ..next }), Ok((4, 4)));
    assert_eq!(latest(&site), properties(&[("major", "2"), ("owner", "shop"), ("confluent:version", "4")]));
    assert_eq!(site.register(&record("s", &["b"])), Ok((4, 4)));
}

#[test]
fn an_invalid_default_is_accepted_only_by_an_import_or_a_lenient_subject() {
    let mut site = Site::new();
    let text = r#"{"type": "record", "name": "R", "fields": [{"name": "a", "type": "int", "default": null}]}"#;
    let of = |subject: &str| Registration::new(subject, Format::Avro, text);
    assert!(
        matches!(site.register(&of("s")), Err(RegistryError::InvalidSchema(error)) if error.reason.contains("field a"))
    );
    site.configure("lenient", SubjectConfig { validate_new_schemas: Some(false), ..Default::default() });
    assert_eq!(site.register(&of("lenient")), Ok((1, 1)));
    site.set_mode("s", Mode::Import);
    assert_eq!(site.register(&Registration { id: Some(7), ..of("s") }), Ok((7, 1)));
    // The serializers of an imported subject go on registering its schema.
    site.set_mode("s", Mode::Readwrite);
    assert_eq!(site.register(&of("s")), Ok((7, 1)));
}

#[test]
fn the_same_schema_can_be_several_numbered_versions() {
    let mut site = Site::new();
    let numbered = |version| Registration { version, ..record("s", &["a"]) };
    let all = [None, Some(-1), Some(2), Some(-1), None].map(|version| site.register(&numbered(version)).unwrap());
    assert_eq!(all, [(1, 1), (1, 1), (2, 2), (2, 2), (1, 1)]);
}

#[test]
fn a_guid_is_the_md5_hash_of_text_references_and_metadata() {
    let references = vec![SchemaReference { name: "n".into(), subject: "s".into(), version: 2 }];
    let (text, metadata) = (r#""string""#.to_owned(), properties(&[("k", "v")]));
    let definition = Definition { schema_type: SchemaType::Avro, text, references, metadata, rule_set: None };
    // printf '"string"ns\0\0\0\2\1kv' | md5sum
    assert_eq!(guid(&definition).simple().to_string(), "6e952c1bd67c1ba74e036ad50a3ac320");
}

#[test]
fn a_full_registry_refuses_versions_until_some_are_deleted() {
    let mut site = Site::new();
    let Command::Schemas(SchemaChange::Register(mut new)) = site.command(&record("large", &[])) else { panic!() };
    Arc::make_mut(&mut new.definition).text = " ".repeat(Schemas::MOST_BYTES - 1000);
    let mut apply = |command: Command| {
        let (image, response) = site.image.apply(2, &command);
        site.image = image;
        response
    };
    apply(Command::Schemas(SchemaChange::Register(new))).unwrap();
    let next = Site::new().command(&record("next", &["a", "b", "c", "d", "e", "f", "g", "h"]));
    assert!(matches!(apply(next.clone()), Err(ApplyError::Schemas(SchemaRefusal::Full { .. }))));
    for permanent in [false, true] {
        apply(Command::Schemas(SchemaChange::Delete { subject: "large".into(), version: None, permanent })).unwrap();
    }
    apply(next).unwrap();
}

#[test]
fn the_cache_drops_the_oldest_schemas_and_is_not_misled_by_an_id_that_is_imported_again() {
    let mut site = Site::new();
    site.register(&record("s", &["a"])).unwrap();
    let stored = |site: &Site, id| Arc::clone(site.image.schemas().schema(".", id).unwrap());
    site.parser.parsed(site.image.schemas(), &stored(&site, 1)).unwrap();
    assert!(site.parser.cached(&stored(&site, 1)).is_some());
    site.purge("s");
    site.set_mode("s", Mode::Import);
    site.register(&Registration { id: Some(1), ..record("s", &["b"]) }).unwrap();
    assert!(site.parser.cached(&stored(&site, 1)).is_none());
    for id in 2..=80 {
        let metadata = properties(&[("filler", &"x".repeat(250_000))]);
        let command = site.command(&Registration { metadata, ..record(&format!("s{id}"), &[&format!("f{id}")]) });
        site.image = site.image.apply(2, &command).0;
        [id, 1].into_iter().for_each(|id| drop(site.parser.parsed(site.image.schemas(), &stored(&site, id)).unwrap()));
    }
    assert_eq!([1, 2, 80].map(|id| site.parser.cached(&stored(&site, id)).is_some()), [true, false, true]);
}

#[test]
fn an_edition_is_registered() {
    let (mut site, request) = (Site::new(), Registration::new("s", Format::Protobuf, "edition = '2023'; message A {}"));
    assert_eq!(site.register(&request).unwrap(), (1, 1));
}

#[test]
fn references_stay_unsorted_if_their_order_decides_what_a_type_is() {
    let mut site = Site::new();
    let references = [("b", "int32"), ("a", "string")].map(|(subject, of)| {
        site.register(&Registration::new(subject, Format::Protobuf, format!("message T {{ optional {of} t = 1; }}")))
            .unwrap();
        SchemaReference { name: format!("{subject}.proto"), subject: subject.into(), version: 1 }
    });
    let request = Registration::new("s", Format::Protobuf, "message A { optional T t = 1; }");
    site.register(&Registration { references: references.to_vec(), normalize: true, ..request }).unwrap();
    let stored = &site.image.schemas().latest("s").unwrap().schema.definition;
    assert!(stored.text.contains("optional .T t") && stored.references == references, "{stored:?}");
}

#[test]
fn the_export_of_a_cluster_has_its_tags_and_deleted_versions_also_under_the_name_of_a_copy() {
    let mut site = Site::new();
    let tags = [("**.a".to_owned(), ["PII".to_owned()].into())].into();
    let metadata = Some(SchemaMetadata { tags, ..SchemaMetadata::default() });
    site.register(&record("orders-value", &["a"])).unwrap();
    site.register(&Registration { metadata, ..record("orders-value", &["a", "b?"]) }).unwrap();
    site.delete("orders-value", Some(1), false).unwrap();
    site.register(&record("orders2-value", &["c"])).unwrap();
    let mut export = Export::of(site.image.schemas());
    export.repeat_subjects("orders", "eu.orders");
    let ((steps, skipped), mut versions) = (export.steps(Some(".east")), Vec::new());
    assert!(skipped.is_empty(), "{skipped:?}");
    for step in &steps {
        let ImportStep::Version(it) = step else { continue };
        assert_eq!(it.definition, *site.image.schemas().schema(".", it.id).unwrap().definition);
        versions.push((it.subject.as_str(), it.id, it.deleted, it.definition.metadata.is_some()));
    }
    let expected = [
        (":.east:eu.orders-value", 1, true, false),
        (":.east:eu.orders-value", 2, false, true),
        (":.east:orders-value", 1, true, false),
        (":.east:orders-value", 2, false, true),
        (":.east:orders2-value", 3, false, false),
    ];
    assert_eq!(versions, expected);
}
