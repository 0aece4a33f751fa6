//! What a person is shown before a change, and that the change acts only on the state that was shown.

use millrace_tests::guests;
use serde_json::{Value, json};

use crate::commands::Shell;
use crate::records_site::{Site, files, start};

/// Returns a path with the precondition that something is still as it was shown.
fn expecting(path: &str, shown: &Value) -> String {
    format!("{path}?expect={}", shown["revision"].as_str().unwrap_or("unknown"))
}

#[track_caller]
fn assert_outdated(site: &Site, method: &str, path: &str, body: &Value) {
    let (status, error) = site.ask(method, path, body);
    assert!(status == 409 && error.to_string().contains("nothing was changed"), "{method} {path}: {status} {error}");
}

fn record(fields: &str) -> Value {
    json!({"schema": format!(r#"{{"type":"record","name":"Order","fields":[{fields}]}}"#)})
}

#[test]
fn a_user_and_quotas_are_changed_only_as_they_were_shown() {
    let (_broker, site) = start(&[]);
    let change = |request: Value| site.post("/v1/access", &request);
    let credentials = || site.post("/v1/credentials", &json!({"password": "secret"}))["credentials"].take();
    let as_shown = |list: &str| expecting("/v1/access", &site.get(list)[0]);
    change(json!({"add-user": {"name": "shop", "credentials": credentials()}}));
    let new_password = json!({"set-password": {"name": "shop", "credentials": credentials()}});
    let new_role = json!({"change-roles": {"name": "shop", "add": ["readers"]}});
    let removal = json!({"remove-user": "shop"});
    for meanwhile in [&new_password, &new_role, &removal] {
        let earlier = as_shown("/v1/users");
        site.post(&earlier, meanwhile);
        for request in [&new_role, &new_password, &removal] {
            assert_outdated(&site, "POST", &earlier, request);
        }
    }
    assert_eq!(site.get("/v1/users"), json!([]));

    let quota =
        |rate: Option<u32>| json!({"set-quotas": {"entity": {"user": "default"}, "set": {"producer_byte_rate": rate}}});
    site.post("/v1/access?expect=none", &quota(Some(1000)));
    assert_outdated(&site, "POST", "/v1/access?expect=none", &quota(Some(5)));
    let earlier = as_shown("/v1/quotas");
    site.post(&earlier, &quota(Some(2000)));
    assert_outdated(&site, "POST", &earlier, &quota(None));
    assert_eq!(site.get("/v1/quotas")[0]["values"], json!({"producer_byte_rate": 2000.0}));
}

#[test]
fn an_acl_needs_the_name_of_its_role_or_user() {
    let (_broker, site) = start(&[]);
    for principal in ["Group:", "Group: ", "User:"] {
        let rule = json!({"principal": principal, "host": "*", "operation": "read", "permission": "allow"});
        let acl = json!({"resource": "topic", "pattern": "literal", "name": "orders", "rule": rule});
        let (status, error) = site.ask("POST", "/v1/access", &json!({"add-acls": [acl]}));
        assert!(status == 400 && error.to_string().contains("has no name"), "{principal}: {error}");
    }
}

#[test]
fn the_store_names_the_topics_whose_rollback_needs_a_version() {
    let (broker, site) = start(&[]);
    let shell = Shell::new(broker.http());
    std::fs::write(shell.dir.path().join("mask.wasm"), guests::plugin("mask-fields")).unwrap();
    let attach = |version: &str| {
        let plugin = format!("use = 'mask@{version}'\nstage = 'produce'\nconfig.fields = ['email']");
        site.apply(&[&format!("[topic]\nname = 'customers'\n[[plugin]]\n{plugin}")]);
    };
    let first_version =
        || site.get("/v1/plugins").as_array().unwrap().iter().find(|plugin| plugin["name"] == "mask").cloned().unwrap();
    shell.done("plugin push mask.wasm --name mask --version 1.0.0");
    shell.done("plugin push mask.wasm --name mask --version 2.0.0");
    let unused = first_version();
    attach("1.0.0");
    attach("2.0.0");
    let needed = first_version();
    assert_eq!((&needed["topics"], &needed["rollback_topics"]), (&json!([]), &json!(["customers"])), "{needed}");
    assert_outdated(&site, "DELETE", &expecting("/v1/plugins/mask/1.0.0", &unused), &Value::Null);

    let (code, _, warning) = shell.run("plugin delete mask@1.0.0", b"");
    assert!(code == 0 && warning.contains("customers cannot be rolled back until you push mask@1.0.0"), "{warning}");
    shell.done("plugin push mask.wasm --name mask --version 1.0.0");
    site.post("/v1/topics/customers/rollback", &json!({}));
}

#[test]
fn a_plugin_is_not_reset_if_it_was_changed_after_it_was_shown() {
    let (_broker, site) = start(&[]);
    let attach = |condition: &str| {
        let plugin =
            format!("use = 'filter-fields'\nstage = 'follow'\noutputs = ['large']\nconfig.where = '{condition}'");
        site.apply(&[&format!("[topic]\nname = 'orders'\n[[plugin]]\n{plugin}"), "[topic]\nname = 'large'"]);
        expecting("/v1/topics/orders/plugins/filter-fields", &site.get("/v1/attachments")["attachments"][0])
    };
    let earlier = attach("n > 1");
    let present = attach("n > 2");
    assert_outdated(&site, "POST", &earlier, &json!({"reset": "now"}));
    site.post(&present, &json!({"reset": "now"}));
}

#[test]
fn a_subject_names_its_topics_and_is_changed_only_as_it_was_shown() {
    let (_broker, site) = start(&[]);
    let versions = "/subjects/orders-value/versions";
    let status = || site.get("/v1/subjects/orders-value");
    site.apply(&["[topic]\nname = 'orders'", "[topic]\nname = 'other'"]);
    let empty = status();
    assert_eq!(empty["topics"], json!([{"topic": "orders", "part": "value", "typed": false}]));
    site.post(&expecting(versions, &empty), &record(""));
    let untyped = status();
    assert_eq!((&empty["versions"], &untyped["versions"]), (&json!([]), &json!([1])));

    let typed = "[topic.config]\n'millrace.key.format' = 'registry'\n'millrace.key.subject' = 'orders-value'";
    site.apply(&[&format!("[topic]\nname = 'copies'\n{typed}")]);
    assert_eq!(status()["topics"][0], json!({"topic": "copies", "part": "key", "typed": true}));
    let level = json!({"compatibility": "NONE"});
    let backward = status();
    assert_eq!(site.ask("PUT", &expecting("/config/orders-value", &backward), &level).0, 200);
    for shown in [&empty, &untyped, &backward] {
        assert_outdated(&site, "POST", &expecting(versions, shown), &json!({"schema": "\"int\""}));
        assert_outdated(&site, "PUT", &expecting("/config/orders-value", shown), &level);
        assert_outdated(&site, "DELETE", &expecting("/subjects/orders-value", shown), &Value::Null);
        assert_outdated(&site, "DELETE", &expecting(&format!("{versions}/1"), shown), &Value::Null);
    }
    assert_eq!(site.ask("DELETE", &expecting("/subjects/orders-value", &status()), &Value::Null), (200, json!([1])));
}

#[test]
fn the_plan_of_a_registration_names_the_version_that_has_the_schema_or_why_it_is_refused() {
    let (_broker, site) = start(&[]);
    let plan = |schema: &Value| site.post("/v1/subjects/orders-value/plan", schema);
    let with_default = record(r#"{"name":"n","type":"int","default":0}"#);
    site.post("/subjects/orders-value/versions", &record(""));
    assert_eq!(plan(&with_default), json!({"existing": null, "objections": []}));
    assert_eq!(site.get("/subjects/orders-value/versions"), json!([1]));
    site.post("/subjects/orders-value/versions", &with_default);
    assert_eq!(plan(&record(" ")), json!({"existing": 1, "objections": []}));
    let objections = plan(&record(r#"{"name":"region","type":"string"}"#))["objections"].to_string();
    assert!(objections.contains("incompatible with version 2") && !objections.contains("errorType"), "{objections}");
}

#[test]
fn a_syntax_error_in_a_schema_has_its_line_and_its_column() {
    let (_broker, site) = start(&[]);
    for (format, text, place) in [
        ("AVRO", "{\"type\": \"enum\",\n /* a\n */ \"doc\": \"ä\" \"name\": \"A\"}", "line 3, column 16: "),
        ("AVRO", "\"int\"\r\n\r\n  }", "line 3, column 3: "),
        ("JSON", "{\n\"type\": object}", "line 2, column 9: "),
    ] {
        let (_, error) = site.ask("POST", "/subjects/a/versions", &json!({"schemaType": format, "schema": text}));
        let message = error["message"].as_str().unwrap();
        assert!(message.contains(place) && !message.contains("byte"), "{text}: {message}");
        let (_, plan) = site.ask("POST", "/v1/subjects/a/plan", &json!({"schemaType": format, "schema": text}));
        assert!(place.starts_with(&format!("line {}, ", plan["line"])), "{text}: {plan}");
    }
}

#[test]
fn a_rollback_undoes_only_the_change_that_its_preview_has_shown() {
    let (_broker, site) = start(&[]);
    let attach = |condition: &str| {
        let plugin = format!("use = 'filter-fields'\nstage = 'produce'\nconfig.where = '{condition}'");
        site.apply(&[&format!("[topic]\nname = 'orders'\n[[plugin]]\n{plugin}")]);
    };
    let as_previewed = || json!({"expect": site.post("/v1/preview", &json!({"rollback": "orders"}))["version"]});
    attach("n > 1");
    attach("n > 2");
    let earlier = as_previewed();
    attach("n > 3");
    assert_eq!(site.ask("POST", "/v1/topics/orders/rollback", &earlier).0, 409);
    site.post("/v1/topics/orders/rollback", &as_previewed());
    assert_eq!(site.get("/v1/attachments")["attachments"][0]["info"]["config"], json!({"where": "n > 2"}));
}

#[test]
fn the_files_of_a_workbench_change_no_other_topic() {
    let (_broker, site) = start(&[]);
    let [customers, orders] = ["[topic]\nname = 'customers'", "[topic]\nname = 'orders'"];
    site.apply(&[customers, &format!("{orders}\n[topic.config]\n'retention.ms' = 1000000000000")]);
    let request = |texts: &[&str], create_only: &[&str]| json!({"files": files(texts)["files"], "only_topic": "customers", "create_only": create_only});
    for other in [orders, "[user]\nname = 'shop'"] {
        let (status, error) = site.ask("POST", "/v1/apply", &request(&[other], &[]));
        assert!(status == 400 && error.to_string().contains("only the topic customers"), "{error}");
    }
    assert_eq!(site.post("/v1/apply", &request(&[customers, orders], &["orders"]))["differences"], json!([]));
}
