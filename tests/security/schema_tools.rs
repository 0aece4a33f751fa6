//! The rights that schema files and imports need, and the credentials and certificates for an outside registry.

use crate::certificates::Certificates;
use crate::site::{Site, files, node_file, send};
use millrace_tests::node::Node;
use millrace_tests::{broker, patience, tools};
use serde_json::{Value, json};
use std::process::Command;

/// Returns the body of an apply with one file, whose `a.avsc` is a number of this type.
fn with_schema(text: &str, number: &str) -> Value {
    let mut body = files(&[&format!("{text}path = 'a.avsc'\n")]);
    body["schemas"] = json!([{"file": "0.toml", "path": "a.avsc", "text": json!(number).to_string()}]);
    body
}

#[test]
fn a_schema_file_needs_the_rights_of_its_changes() {
    let (site, table) = (Site::start(), "[[schema]]\nsubject = 'orders-value'\n");
    site.create(&["orders", "other"]);
    site.ok("admin", "POST /v1/apply", &with_schema(table, "int"));
    site.grant("eve", &["read topic other"]);
    site.grant("bob", &["read topic orders"]);
    site.grant("alice", &["write topic orders"]);
    site.lacks("eve", "POST /v1/plan", &with_schema(table, "int"), "READ on the subject");
    site.lacks("eve", "GET /v1/topics/other/schema?id=1", &Value::Null, "READ on a subject");
    assert_eq!(site.get("bob", "/v1/topics/orders/schema?id=1")["text"], "\"int\"");
    assert_eq!(site.ok("bob", "POST /v1/plan", &with_schema(table, "int"))["differences"], json!([]));
    site.lacks("bob", "POST /v1/plan", &with_schema(table, "long"), "WRITE on the subject");
    site.lacks(
        "alice",
        "POST /v1/apply",
        &with_schema(&format!("{table}compatibility = 'none'\n"), "string"),
        "ALTER_CONFIGS on the subject",
    );
    site.ok("alice", "POST /v1/apply", &with_schema(table, "long"));
    assert_eq!(site.get("alice", "/v1/topics/orders/schema?subject=orders-value")["text"], "\"long\"");

    site.lacks("alice", "POST /v1/schemas/import", &json!({"steps": []}), "ALTER on the cluster");
    site.grant("alice", &["all connector in", "all grant *"]);
    let mirror = json!({
        "connector.class": "mirror", "source.cluster.bootstrap.servers": site.0.address("kafka"), "sync.schemas.enabled": true,
        "grants.network": format!("{},{}", site.0.address("kafka"), site.0.address("http")),
        "source.cluster.schema.registry.url": format!("http://{}", site.0.address("http")), "replication.policy.class": "IdentityReplicationPolicy",
    });
    site.lacks("alice", "PUT /connectors/in/config", &mirror, "ALTER on the cluster");
}

#[test]
fn an_outside_registry_is_reached_with_tls_and_a_password_that_is_never_shown() {
    let certificates = Certificates::new();
    let source = Node::with(&(node_file("", "").replace("SASL_PLAINTEXT", "SASL_SSL") + &certificates.node_keys()));
    let (url, ca) = (format!("https://{}", source.address("http")), certificates.ca());
    let millrace = |arguments: &[&str]| tools::stdout(Command::new(broker::millrace()).args(arguments));
    let login = "sasl.mechanism=PLAIN\nsasl.username=admin\nsasl.password=admin-password";
    let client =
        certificates.write("client", &format!("security.protocol=SASL_SSL\nssl.truststore.location={ca}\n{login}"));
    millrace(&[
        "schema",
        "register",
        "a-value",
        &certificates.write("a.avsc", "\"int\""),
        "--broker",
        &url,
        "--command-config",
        &client,
    ]);

    let (secrets, tls) = (
        certificates.write("secrets", "good=admin-password\nbad=wrong-password\n"),
        format!("tls = {{ 'ssl.truststore.location' = '{ca}' }}"),
    );
    let table = |name: &str, key: &str, tls: &str| {
        format!(
            "[[schema-registry]]\nname = '{name}'\nurl = '{url}'\nuser = 'admin'\npassword = '${{file:{secrets}:{key}}}'\n{tls}\n"
        )
    };
    let tables = [table("good", "good", &tls), table("wrong", "bad", &tls), table("untrusted", "good", "")];
    let node = Node::with(&format!("listen = '127.0.0.1:<kafka>'\n{}", tables.concat()));
    send(
        &node,
        "POST /v1/apply",
        "",
        &files(&["[topic]\nname = 'a'\nconfig = { 'millrace.schema.registry' = 'good' }"]).to_string(),
    );
    assert!(send(&node, "GET /v1/topics/a/schema?subject=a-value", "", "").2.contains("int"));
    let problems = patience::until(
        || send(&node, "GET /v1/problems", "", "").2,
        |all| all.contains("registry wrong") && all.contains("registry untrusted"),
    );
    assert!(problems.contains("check the credentials") && !problems.contains("registry good"), "{problems}");
    assert!(!(problems + &node.log()).contains("-password"));

    let properties =
        format!("basic.auth.user.info=admin:${{file:{secrets}:good}}\nschema.registry.ssl.truststore.location=ca.pem");
    let import = [
        "schema",
        "import",
        &url,
        "--source-config",
        &certificates.write("source", &properties),
        "--broker",
        &node.address("http"),
    ];
    assert!(millrace(&import).starts_with("imported 1 version"));
}

#[test]
fn a_registry_is_imported_with_a_bearer_token() {
    let (mut source, node) = (Node::new(), Node::with("listen = '127.0.0.1:<kafka>'"));
    std::fs::write(source.dir().join("token"), "a-token-of-some-length\n").unwrap();
    source.start("listen = '127.0.0.1:<kafka>'\nhttp-token-file = 'token'");
    let (url, properties) = (format!("http://{}", source.address("http")), node.dir().join("source"));
    for (token, expected) in
        [("a-wrong-token", "check the credentials"), ("a-token-of-some-length", "imported 0 versions")]
    {
        std::fs::write(&properties, format!("bearer.auth.token={token}")).unwrap();
        let mut import = Command::new(broker::millrace());
        import.args(["schema", "import", &url, "--broker", &node.address("http"), "--source-config"]).arg(&properties);
        let printed = tools::everything(&import.output().unwrap());
        assert!(printed.contains(expected) && !printed.contains(token), "{printed}");
    }
}
