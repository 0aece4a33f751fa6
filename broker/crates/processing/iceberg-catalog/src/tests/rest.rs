//! The requests to a REST catalog, and the meaning of its answers.

use super::server::{LOST, Script};
use super::{append, fails, name, new_table, opened, reach, seams};
use crate::{Catalog, LoadedTable, NewTable, Reach};
use millrace_config::bucket::Credentials;
use millrace_iceberg_format::{Field, FieldId, PartitionSpec, TableMetadata, Type};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const REST: &str = "catalog.uri=http://catalog.test/api/ allow-plaintext=true";
const MISSING: &str = r#"{"error": {"type": "NoSuchTableException", "message": "no", "code": 404}}"#;

fn table_at(location: &str, mut answer: Value) -> String {
    let NewTable { schema, spec, properties } = new_table();
    answer["metadata"] =
        json!(TableMetadata::new(seams(1).random.uuid(), location, schema, spec, properties, 0).unwrap());
    answer.to_string()
}

fn start(further: &str) -> (Script, Arc<dyn Catalog>) {
    let script = Script::default();
    (script.clone(), opened(&format!("{REST} {further}"), reach(script)).unwrap())
}

async fn loaded(further: &str, table: &str) -> (Script, Arc<dyn Catalog>, LoadedTable) {
    let (script, catalog) = start(further);
    script.answer(&[(200, "{}"), (200, table)]);
    let table = catalog.load(&name()).await.unwrap().unwrap();
    script.got(&["GET /api/v1/config ", "GET /api/v1/namespaces/a%1Fb/tables/t |delegation: vended-credentials"]);
    (script, catalog, table)
}

async fn pass(seconds: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}

#[tokio::test]
async fn a_table_is_created_with_its_namespaces_where_the_configuration_says() {
    let (script, catalog) =
        start("warehouse=a&b catalog.header.X-Own=1 catalog.table-root=s3://b/x gcs.oauth2.token=a");
    let config = json!({
        "defaults": {"header.X-Own": "0", "prefix": "no", "table-default.x": "1", "table-default.format-version": "3"},
        "overrides": {
            "uri": "http://next.test", "prefix": "c/a%3Ab|", "namespace-separator": "%2E",
            "table-default.write.metadata.previous-versions-max": "9",
            "table-override.write.metadata.delete-after-commit.enabled": "false",
        },
    });
    let table = table_at("s3://b/t", json!({}));
    script.answer(&[
        (503, ""),
        (200, &config.to_string()),
        (404, ""),
        (404, ""),
        (409, ""),
        (200, ""),
        (409, ""),
        (200, &table),
    ]);
    catalog.create(&name(), new_table()).await.unwrap();
    script.got(&[
        "GET /api/v1/config?warehouse=a%26b ",
        "config",
        "GET /v1/c/a%3Ab%7C/namespaces/a%2Eb |host: next.test|x-own: 1",
        "/namespaces/a ",
        r#"POST|"namespace":["a"]"#,
        r#"POST|"namespace":["a","b"]"#,
        r#"a%2Eb/tables |"location":"s3://b/x/a.b/t"|"format-version":"2"|"x":"1"|max":"2"|enabled":"false""#,
        "GET|/tables/t |!delegation",
    ]);
}

#[tokio::test]
async fn a_new_table_gets_the_credentials_that_only_a_load_vends() {
    let (script, catalog) = start("gcs.service.host=http://store.test");
    let [bare, vended] = [json!({}), json!({"config": {"gcs.oauth2.token": "a"}})].map(|it| table_at("gs://b/t", it));
    script.answer(&[(200, "{}"), (200, "{}"), (200, &bare), (200, &vended), (200, "")]);
    catalog.create(&name(), new_table()).await.unwrap().files.put("gs://b/t/x", Vec::new()).await.unwrap();
    script.got(&["config", "namespaces", "POST", "GET|/tables/t ", "PUT|Bearer a"]);

    script.answer(&[(200, "{}"), (400, r#"{"error": {"message": "Location information cannot be null"}}"#)]);
    fails(catalog.create(&name(), new_table()).await, "catalog.table-root");
}

#[tokio::test]
async fn the_key_of_a_new_table_has_the_id_that_nessie_gives_its_column() {
    let ((script, catalog), mut table) = (start(""), new_table());
    table.schema.fields.insert(0, Field::new(FieldId(2), "tags", Type::list(Type::String, false), false));
    table.schema.assign_ids(FieldId(2));
    table.schema.identifier_field_ids.push(FieldId(1));
    table.spec = PartitionSpec::new(&["id".parse().unwrap()], &table.schema).unwrap();
    script.answer(&[(200, "{}"), (200, "{}"), (200, &table_at("s3://b/t", json!({}))), (404, MISSING)]);
    catalog.create(&name(), table).await.unwrap();
    let ids = r#""element-id":2|"id":3,"name":"id"|"identifier-field-ids":[3]|"source-id":3"#;
    script.got(&["config", "namespaces", ids, "GET"]);
}

#[tokio::test]
async fn a_catalog_cannot_lead_to_another_machine_without_tls() {
    let script = Script::default();
    let config = json!({
        "uri": "http://next.test", "gcs.service.host": "http://store.test", "gcs.oauth2.token": "hunter2",
        "allow-plaintext": "true",
    });
    script.answer(&[(200, &json!({"overrides": config}).to_string()), (200, &table_at("gs://b/t", json!({})))]);
    let catalog = opened("catalog.uri=http://localhost", reach(script.clone())).unwrap();
    let files = catalog.load(&name()).await.unwrap().unwrap().files;
    fails(files.put("gs://b/t/x", Vec::new()).await, "set allow-plaintext = true");
    script.got(&["host: localhost"; 2]);
}

#[tokio::test]
async fn a_commit_is_sent_once_and_only_the_catalog_itself_can_say_that_a_table_is_gone() {
    let (script, catalog, table) = loaded("catalog.token=hunter2", &table_at("s3://b/t", json!({}))).await;
    let echo = r#"{"error": {"message": "hunter2 is wrong\nmore"}}"#;
    for (status, body, words) in [
        (LOST, "", "Unknown(Unavailable"),
        (500, "", "Unknown(Unavailable"),
        (503, "", "Unknown(Unavailable"),
        (200, "<html>", "Unknown(Unavailable"),
        (409, "", "Conflict("),
        (404, MISSING, "Conflict("),
        (404, "<html>", "Failed(Unavailable"),
        (429, "", "Failed(Unavailable"),
        (307, "", "must not redirect"),
        (400, echo, "Failed(Refused"),
        (401, echo, "401 Unauthorized: (hidden) is wrong; check catalog.token"),
    ] {
        script.answer(&[(status, body)]);
        fails(append(&*catalog, &table, 1).await, words);
        script.got(&["POST|Bearer hunter2|assert-table-uuid"]);
    }
    for (status, body, words) in [
        (404, "<html>".to_owned(), "check catalog.uri"),
        (404, MISSING.replace("Table", "Warehouse"), "NoSuchWarehouse"),
        (404, MISSING.replace("NoSuchTable", "NotFound"), "Unavailable("),
        (200, r#"{"metadata": {"format-version": 3}}"#.to_owned(), "format version 3"),
        (200, table_at("s3://shared/cluster", json!({})), "contains the bucket of a cluster"),
        (200, table_at("file:/lake/t", json!({})), "grants.write has no directory"),
    ] {
        script.answer(&[(status, &body)]);
        fails(catalog.load(&name()).await, words);
    }
    script.answer(&[(404, MISSING)]);
    assert!(catalog.load(&name()).await.unwrap().is_none());
}

#[tokio::test]
async fn a_token_is_renewed_before_it_expires_and_when_it_is_refused() {
    let (script, catalog) = start(
        "catalog.credential=id:hunter2&: catalog.oauth2-server-uri=http://issuer.test/t/?p=1 catalog.header.Key=1",
    );
    let [one, two, three] =
        ["one", "two", "three"].map(|it| json!({"access_token": it, "expires_in": 4000}).to_string());
    let load = async |answers: &[(u16, &str)], requests: &[&str]| {
        script.answer(&[answers, &[(404, MISSING)]].concat());
        catalog.load(&name()).await.unwrap();
        script.got(requests);
    };
    let form =
        "POST /t/?p=1 |!key: 1|grant_type=client_credentials&client_id=id&client_secret=hunter2%26%3A&scope=catalog";
    load(&[(200, &one), (200, "{}")], &[form, "Bearer one|!hunter2", "Bearer one"]).await;
    pass(3000).await;
    load(&[(503, "")], &[form, "Bearer one"]).await;
    pass(500).await;
    load(&[(200, &two)], &[form, "Bearer two"]).await;
    load(&[(419, ""), (200, &three)], &["Bearer two", form, "Bearer three"]).await;
    script.answer(&[(403, "")]);
    fails(catalog.load(&name()).await, "its rights in the catalog");
    pass(60).await;
    load(&[(403, ""), (200, &one)], &["Bearer three", "Bearer three", form, "Bearer one"]).await;
    pass(4000).await;
    script.answer(&[(400, r#"{"error": "invalid_client", "error_description": "hunter2%26%3A"}"#)]);
    fails(catalog.load(&name()).await, "(invalid_client): (hidden); check catalog.credential");
    script.answer(&[(200, &(one + &" ".repeat(256 << 10)))]);
    fails(catalog.load(&name()).await, "the request to issuer.test:80 has failed");
}

#[tokio::test]
async fn vended_credentials_of_each_cloud_are_renewed_before_they_expire_and_when_they_are_refused() {
    for (location, key, expiry, sent) in [
        ("s3://b/t", "s3.session-token", "s3.session-token-expires-at-ms", "x-amz-security-token: "),
        ("gs://b/t", "gcs.oauth2.token", "gcs.oauth2.token-expires-at", "Bearer "),
        ("abfss://b@a.test/t", "adls.sas-token.a.test", "adls.sas-token-expires-at-ms.a.test", "?"),
    ] {
        let keys =
            |text: &str| json!({key: text, expiry: "600000", "s3.access-key-id": "a", "s3.secret-access-key": "b"});
        let [one, two, three] = ["sig=1", "sig=2", "sig=3"].map(|text| {
            let all = [(location, text), (&location[..2], "sig=wider"), (&format!("{location}/other"), "sig=other")];
            let all = all.map(|(prefix, text)| json!({"prefix": prefix, "config": keys(text)}));
            let store = "http://store.test";
            let config =
                json!({"s3.endpoint": store, "adls.endpoint": store, "gcs.service.host": store, "token": text});
            table_at(location, json!({"config": config, "storage-credentials": all}))
        });
        let (script, catalog, table) = loaded("catalog.token=own", &one).await;
        let put = async |answers: &[(u16, &str)], requests: &[&str]| {
            script.answer(&[answers, &[(200, "")]].concat());
            table.files.put(&format!("{location}/a%2F b"), vec!["x".into()]).await.unwrap();
            script.got(requests);
        };
        let [first, second, third] = [1, 2, 3].map(|it| format!("PUT|a%252F%20b|{sent}sig={it}|!Bearer own"));
        put(&[], &[&first]).await;
        pass(300).await;
        put(&[(403, "")], &["tables/t", &first]).await;
        pass(30).await;
        put(&[(200, &two)], &["tables/t", &second]).await;
        put(&[(403, ""), (200, &three)], &[&second, "tables/t", &third]).await;
        script.answer(&[(202, "")]);
        table.files.delete(&format!("{location}/a%2F b")).await.unwrap();
        script.got(&[&third.replace("PUT", "DELETE /b/t")]);
        script.answer(&[(401, ""), (200, &one)]);
        append(&*catalog, &table, 1).await.unwrap();
        script.got(&["Bearer sig=3", "Bearer own"]);
    }
}

#[tokio::test]
async fn only_a_setting_brings_the_identity_of_the_node_into_use() {
    let script = Script::default();
    let identity = [("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://identity.test".to_owned())];
    let lent = Reach { workload: Some(Credentials::Workload(identity.into())), ..reach(script.clone()) };
    let table =
        table_at("s3://b/t", json!({"config": {"workload.identity": "true", "s3.endpoint": "http://store.test"}}));
    script.answer(&[(200, "{}"), (200, &table)]);
    let files = opened(REST, lent.clone()).unwrap().load(&name()).await.unwrap().unwrap().files;
    fails(files.delete("s3://b/t/a").await, "there are no credentials");
    script.got(&["config", "tables"]);

    let key = r#"{"AccessKeyId": "NODE", "SecretAccessKey": "a", "Token": "b", "Expiration": "2100-01-01T00:00:00Z"}"#;
    script.answer(&[(200, "token"), (200, "role"), (200, key), (200, "{}"), (404, MISSING)]);
    let text = format!("{REST} workload.identity=true catalog.rest.sigv4-enabled=true s3.region=r catalog.token=own");
    opened(&text, lent).unwrap().load(&name()).await.unwrap();
    let signed = "Credential=NODE/|/r/execute-api/|original-authorization: Bearer own";
    script.got(&["identity.test", "identity.test", "identity.test", signed, signed]);
}
