//! An export gives nobody a new right in another cluster, and no reference a new meaning.

use millrace_tests::patience::until;
use serde_json::{Value, json};

use crate::site::{Site, files};

const COPY: &str = "[topic]\nname = 'orders'\n[[plugin]]\nuse = 'filter-fields'\nstage = 'follow'\noutputs = ['of-alice']\n\
    config.where = 'number >= 0'\n";

fn export(site: &Site) -> Value {
    site.get("admin", "/v1/export")["bundle"].take()
}

fn owner(site: &Site) -> Value {
    site.get("admin", "/v1/topics/orders")["info"]["plugins"][0]["owner"].take()
}

#[test]
fn what_has_stopped_for_a_right_of_its_owner_stays_stopped_in_another_cluster() {
    let (old, new, dir) = (Site::start(), Site::start(), tempfile::tempdir().unwrap());
    let (path, grant) = (dir.path().join("out"), format!("all grant dir:{}/*", dir.path().display()));
    let rights = ["all topic of-alice", "all connector *", &grant, "all topic orders"];
    old.create(&["of-alice"]);
    old.grant("alice", &rights);
    old.apply("alice", &[COPY]);
    let sink = json!({"connector.class": "file-sink", "topics": "orders", "file": path, "grants.write": dir.path()});
    old.ok("alice", "PUT /connectors/copy/config", &sink);
    old.grant("alice", &rights[..3]);
    let bundle = export(&old);
    assert_eq!(old.ok("admin", "POST /v1/plan", &bundle)["differences"], json!([]));

    let warnings = new.ok("admin", "POST /v1/apply", &bundle)["warnings"].to_string();
    assert!(warnings.contains("the owner User:alice lacks READ"), "{warnings}");
    assert_eq!(export(&new), bundle);
    new.post("orders", 1);
    new.await_problem("right-missing", "the owner User:alice lacks READ on the topic \"orders\"");
    assert_eq!(new.numbers("of-alice"), Ok(vec![]));
    assert_eq!(std::fs::read_to_string(&path).unwrap_or_default(), "");
    new.grant("alice", &rights);
    new.await_numbers("of-alice", &[1]);
    until(|| std::fs::read_to_string(&path).unwrap_or_default(), |text| text.contains("\"number\":1"));
}

#[test]
fn a_view_a_plugin_at_the_produce_stage_and_the_dead_letters_of_a_queue_keep_their_owner() {
    let (old, new) = (Site::start(), Site::start());
    let mask = "[[plugin]]\nuse = 'mask-fields'\nconfig.fields = ['email']";
    let topic = format!("[topic]\nname = 'orders'\n{mask}\nstage = 'produce'");
    let view = format!("[topic]\nname = 'public'\nkind = 'view'\nof = 'orders'\n{mask}\nstage = 'fetch'");
    let queue = "[topic]\nname = 'jobs'\n[[queue]]\ngroup = 'workers'\ndead-letter-topic = 'dlq.jobs'";
    old.grant("alice", &["all topic *", "all group workers"]);
    old.apply("alice", &[&topic, &view, queue]);
    old.grant("alice", &["describe topic orders"]);
    let bundle = export(&old);
    assert_eq!(bundle.to_string().matches(r#"owner = \"User:alice\""#).count(), 3, "{bundle}");

    new.ok("admin", "POST /v1/apply", &bundle);
    assert_eq!(export(&new), bundle);
}

#[test]
fn only_an_administrator_of_the_cluster_names_another_owner() {
    let site = Site::start();
    site.create(&["orders", "of-alice"]);
    let named = |keys: &str| files(&[&format!("{COPY}{keys}")]);
    let refuse = |user, bundle: &Value, right| site.lacks(user, "POST /v1/apply", bundle, right);
    let administrator = "ALTER on the cluster (for naming another owner";
    site.grant("bob", &["all topic *", "all connector *"]);
    for keys in ["owner = 'User:admin'", "owner = 'node'", "owner = 'User:bob'\nowner-groups = ['Group:admins']"] {
        refuse("bob", &named(keys), administrator);
        let sink = format!("[connector]\nname = 'copy'\nuse = 'file-sink'\n{keys}\nconfig.topics = 'orders'");
        refuse("bob", &files(&[&sink]), administrator);
    }
    site.ok("admin", "POST /v1/apply", &named("owner = 'User:alice'"));
    assert_eq!(site.ok("bob", "POST /v1/apply", &named("owner = 'User:alice'"))["differences"], json!([]));
    refuse("bob", &files(&[&format!("{}owner = 'User:alice'", COPY.replace(">=", ">"))]), administrator);
    site.grant("eve", &["alter-configs topic orders"]);
    refuse("eve", &named("owner = 'User:eve'"), "READ on the topic \"orders\"");
    assert_eq!(owner(&site), "User:alice");

    site.ok("bob", "POST /v1/apply", &named("owner = 'User:bob'\nowner-host = '192.0.2.1'"));
    assert!(export(&site).to_string().contains(r#"owner = \"User:bob\"\nowner-host = \"127.0.0.1\""#));
    let moved = site.ok("admin", "POST /v1/apply", &named("owner = 'User:bob'\nowner-host = '192.0.2.1'"));
    assert_eq!(moved["differences"][0]["what"], "plugin[0].owner-host");
    site.ok("admin", "POST /v1/apply", &named("owner = 'node'"));
    assert!(owner(&site).is_null() && export(&site).to_string().contains(r#"owner = \"node\""#));
}

fn record(name: &str, fields: &[(&str, &str)]) -> String {
    let fields = Value::from_iter(fields.iter().map(|(name, of)| json!({"name": name, "type": of})));
    json!({"type": "record", "name": name, "fields": fields}).to_string()
}

fn register(site: &Site, subject: &str, body: &Value) {
    site.ok("admin", &format!("PUT /config/{subject}"), &json!({"compatibility": "NONE"}));
    site.ok("admin", &format!("POST /subjects/{subject}/versions"), body);
    site.ok("admin", &format!("DELETE /config/{subject}"), &Value::Null);
}

/// Returns the text of a version, and then those to which its first reference leads.
fn meaning(site: &Site, subject: &str, version: &str) -> Vec<Value> {
    let found = site.get("admin", &format!("/subjects/{subject}/versions/{version}"));
    let reference = &found["references"][0];
    let used = reference["subject"].as_str().map(|subject| meaning(site, subject, &reference["version"].to_string()));
    [vec![found["schema"].clone()], used.unwrap_or_default()].concat()
}

#[test]
fn a_reference_keeps_its_meaning_in_an_empty_cluster_and_in_one_with_other_versions() {
    let [old, empty, other] = [(); 3].map(|()| Site::start());
    let refers = |schema: String, name: &str, version: u32| json!({"schema": schema, "references": [{"name": name, "subject": name.to_lowercase(), "version": version}]});
    for field in ["first", "second", "third"] {
        register(&old, "zip", &json!({"schema": record("Zip", &[(field, "string")])}));
    }
    register(&old, "address", &refers(record("Address", &[("zip", "Zip")]), "Zip", 2));
    register(&old, "address", &refers(record("Address", &[("code", "Zip")]), "Zip", 3));
    register(&old, "orders-value", &refers(record("Order", &[("to", "Address")]), "Address", 1));
    let bundle = export(&old);
    assert_eq!(old.ok("admin", "POST /v1/plan", &bundle)["differences"], json!([]));

    let lenient = json!({"compatibility": "NONE"});
    other.ok("admin", "PUT /config", &lenient);
    (0..3).for_each(|at| register(&other, "zip", &json!({"schema": record("Zip", &[(&format!("own{at}"), "int")])})));
    for new in [&empty, &other] {
        new.ok("admin", "POST /v1/apply", &bundle);
        for subject in ["orders-value", "address", "zip"] {
            assert_eq!(meaning(new, subject, "latest"), meaning(&old, subject, "latest"));
        }
        assert_eq!(new.ok("admin", "POST /v1/plan", &bundle)["differences"], json!([]));
    }
    assert_eq!(export(&empty), bundle);
}

#[test]
fn a_mask_by_tags_covers_the_same_fields_in_another_cluster() {
    let (old, new) = (Site::start(), Site::start());
    let person = |more: &[_]| record("Person", &[&[("email", "string"), ("phone", "string")], more].concat());
    for (schema, field) in [(person(&[]), "**.email"), (person(&[("number", "int")]), "**.phone")] {
        register(&old, "people-value", &json!({"schema": schema, "metadata": {"tags": {field: ["PII"]}}}));
    }
    let file = "[topic]\nname = 'people'\nconfig.'millrace.value.format' = 'registry'\n\
                [[plugin]]\nuse = 'mask-fields'\nstage = 'produce'\nconfig.tags = ['PII']\nlimits.time = '5s'";
    old.apply("admin", &[file]);
    new.ok("admin", "POST /v1/apply", &export(&old));
    for site in [&old, &new] {
        site.ok("admin", "POST /v1/topics/people/records", &json!({"email": "a", "phone": "b", "number": 1}));
        let stored = site.get("admin", "/v1/topics/people/records")["records"][0]["value"]["text"].take();
        assert_eq!(stored, r#"{"email":"***","phone":"***","number":1}"#);
    }
}

#[test]
fn a_normalized_schema_stays_in_its_normal_form() {
    let (old, new) = (Site::start(), Site::start());
    let texts = [
        ("a.proto", "syntax = 'proto3'; message Parcel { Parcel next = 2; int32 id = 1; }"),
        ("b.json", r#"{"type": "object", "properties": {"z": {"type": "string"}, "a": {"type": "integer"}}}"#),
        ("c.avsc", r#"{"type": "record", "name": "C", "z": 1, "a": 2, "fields": []}"#),
    ];
    let tables = texts.map(|(path, _)| format!("[[schema]]\nsubject = '{path}'\npath = '{path}'\nnormalize = true\n"));
    let mut original = files(&[&tables.concat()]);
    original["schemas"] =
        texts.iter().map(|(path, text)| json!({"file": "0.toml", "path": path, "text": text})).collect();
    old.ok("admin", "POST /v1/apply", &original);
    new.ok("admin", "POST /v1/apply", &export(&old));
    assert_eq!(export(&new), export(&old));
    assert_eq!(new.ok("admin", "POST /v1/plan", &original)["differences"], json!([]));
}

#[test]
fn a_new_cluster_takes_a_file_that_names_a_lower_patch_version_of_a_built_in_plugin() {
    let site = Site::start();
    let file = |version| format!("[topic]\nname = 'orders'\n[[plugin]]\nuse = 'flatten@{version}'\nstage = 'produce'");
    site.apply("admin", &[&file("1.0.4")]);
    for unknown in ["1.0.99", "0.9.1"] {
        let (_, answer) = site.ask("admin", "POST /v1/apply", &crate::site::files(&[&file(unknown)]));
        assert!(answer.to_string().contains(&format!("no version {unknown} of flatten")), "{answer}");
    }
}
