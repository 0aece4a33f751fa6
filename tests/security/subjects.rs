//! Who may read and register which schemas.

use millrace_tests::patience;
use serde_json::{Value, json};

use crate::site::{Site, send};

const NONE: &Value = &Value::Null;

fn record(name: &str) -> Value {
    json!({"schema": json!({"type": "record", "name": name, "fields": []}).to_string()})
}

/// Returns an array of the record `name` in the first version of a subject.
fn array(name: &str, subject: &str) -> Value {
    let references = json!([{"name": name, "subject": subject, "version": 1}]);
    json!({"schema": json!({"type": "array", "items": name}).to_string(), "references": references})
}

fn post(subject: &str) -> String {
    format!("POST /subjects/{subject}/versions")
}

/// The schemas have the ids 1 to 3.
fn start() -> Site {
    let site = Site::start();
    site.ok("admin", &post("money"), &record("Money"));
    site.ok("admin", &post("orders-value"), &array("Money", "money"));
    site.ok("admin", &post("salaries-value"), &record("Salary"));
    site
}

#[test]
fn the_rights_on_a_topic_are_enough_for_its_serializers_and_open_nothing_else() {
    let site = start();
    site.grant("alice", &["write topic orders"]);
    site.grant("bob", &["read topic orders"]);
    site.ok("alice", &post("orders-key"), &record("Key"));
    // A serializer registers what its schema refers to, too.
    assert_eq!(site.ok("alice", &post("money"), &record("Money"))["id"], 1);
    for path in
        ["/schemas/ids/1", "/schemas/ids/2", "/subjects/money/versions/1", "/subjects/orders-value/versions/latest"]
    {
        site.get("bob", path);
    }
    assert_eq!(site.get("bob", "/subjects"), json!(["orders-key", "orders-value"]));
    assert_eq!(site.get("bob", "/schemas").as_array().unwrap().len(), 2);

    site.lacks("bob", &post("orders-key"), &record("Other"), "WRITE on the subject \"orders-key\"");
    site.lacks("alice", &post("money"), &record("Other"), "WRITE on the subject \"money\"");
    site.lacks("alice", &post(":.eu:orders-key"), &record("Key"), "WRITE on the subject \":.eu:orders-key\"");
    site.lacks(
        "alice",
        &post("orders-key"),
        &array("Salary", "salaries-value"),
        "READ on the subject \"salaries-value\"",
    );
    site.lacks(
        "alice",
        &format!("{}?force=true", post("orders-key")),
        &record("Other"),
        "ALTER_CONFIGS on the subject",
    );
    site.lacks("alice", "DELETE /subjects/orders-key", NONE, "DELETE on the subject \"orders-key\"");
    site.lacks("alice", "PUT /config", &json!({"compatibility": "NONE"}), "ALTER_CONFIGS on the cluster");
    let (status, head, body) = send(&site.0, "GET /subjects", "", "");
    assert!(status == 401 && head.contains("www-authenticate") && body.contains(r#""error_code":401"#), "{head}{body}");
}

#[test]
fn a_refusal_shows_neither_whether_a_schema_exists_nor_where() {
    let site = start();
    site.ok("admin", "PUT /config/pay", &json!({"alias": "salaries-value"}));
    site.grant("bob", &["all topic orders"]);
    let guid = site.get("admin", "/schemas/ids/3")["guid"].as_str().unwrap().to_owned();
    for (route, present, absent) in [
        ("GET /schemas/ids/{}", "3", "9"),
        ("GET /schemas/ids/{}/subjects", "3", "9"),
        ("GET /schemas/guids/{}", &guid, "00000000-0000-0000-0000-000000000007"),
        ("GET /subjects/{}/versions/1", "salaries-value", "missing"),
        ("GET /subjects/{}/versions", "pay", "missing"),
        ("POST /subjects/{}", "salaries-value", "missing"),
        ("POST /subjects/{}/versions", "salaries-value", "missing"),
        ("POST /compatibility/subjects/{}/versions/1", "salaries-value", "missing"),
    ] {
        let refusal = |name| site.lacks("bob", &route.replace("{}", name), &record("Salary"), "").replace(name, "");
        assert_eq!(refusal(present), refusal(absent), "{route}");
    }
    // Bob may configure his own subjects, but neither an alias nor an import leads beyond them.
    site.ok("bob", "PUT /config/orders-key", &json!({"alias": "salaries-value"}));
    site.lacks("bob", "GET /subjects/orders-key/versions/1", NONE, "READ on the subject");
    site.ok("bob", "PUT /mode/orders-value?force=true", &json!({"mode": "IMPORT"}));
    site.lacks(
        "bob",
        &post("orders-value"),
        &json!({"schema": "\"int\"", "id": i32::MAX}),
        "ALTER_CONFIGS on the cluster",
    );
}

#[test]
fn the_reader_of_a_view_gets_the_schemas_of_its_records_without_the_name_of_its_source() {
    let site = start();
    let view = "[topic]\nname = 'public'\nkind = 'view'\nof = 'orders'\n\
                [[plugin]]\nuse = 'mask-fields'\nstage = 'fetch'\nconfig = { fields = ['email'] }\n";
    site.apply("admin", &["[topic]\nname = 'orders'", view]);
    site.grant("bob", &["read topic public"]);
    let found = site.get("bob", "/schemas/ids/2?subject=public-value");
    assert!(!found.to_string().contains("orders"), "{found}");
    site.get("bob", "/subjects/money/versions/1");
    site.lacks("bob", "GET /subjects/orders-value/versions/1", NONE, "READ on the subject");
    site.grant("bob", &["read topic public", "no read subject money"]);
    site.lacks("bob", "GET /subjects/money/versions/1", NONE, "READ on the subject \"money\"");
    site.lacks("bob", "GET /schemas/ids/1", NONE, "READ on a subject");
}

#[test]
fn acls_for_subjects_are_explained_and_their_changes_audited() {
    let site = start();
    site.grant("alice", &["all subject :.eu:*"]);
    site.grant("bob", &["write topic orders"]);
    site.ok("alice", "PUT /contexts/eu/config", &json!({"compatibility": "NONE"}));
    site.ok("alice", &post(":.eu:a"), &record("A"));
    assert_eq!(["alice", "bob"].map(|user| site.get(user, "/contexts")), [json!([".", ".eu"]), json!(["."])]);
    assert_eq!(site.get("alice", "/subjects"), json!([":.eu:a"]));
    let check = json!({"principal": "User:bob", "operation": "read", "resource": "subject", "name": "orders-value"});
    let answer = site.ok("admin", "POST /v1/acls/check", &check);
    assert_eq!([&answer["allowed"], &answer["acls"][0]["resource"]], [&json!(true), &json!("topic")]);
    let is_change =
        |line: &str| ["audit", "register schema", ":.eu:a", "User:alice"].iter().all(|it| line.contains(it));
    patience::until(|| site.0.log(), |log| log.lines().any(is_change));
}
