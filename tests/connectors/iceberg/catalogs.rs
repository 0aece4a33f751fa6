//! Logins at a REST catalog, its vended credentials, and who can read a table.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use millrace_tests::node::Node;
use millrace_tests::patience::until;
use serde_json::{Value, json};

use super::support::{Minio, RestCatalog, Table, duckdb, merged, python};
use crate::support::{deploy, refusal, rest, status_when};

const IDS: &str = "SELECT id FROM t ORDER BY id";
const NODE: &str = "listen = '127.0.0.1:<kafka>'\n[config]\n'offsets.topic.num.partitions' = 1\n";

fn sink(further: &Value) -> Value {
    let common = json!({
        "connector.class": "iceberg", "topics": "orders", "namespace": "shop.eu", "columns": "id BIGINT, tenant TEXT",
        "commit.interval": "100ms",
    });
    merged(common, further)
}

fn files(texts: &[&str]) -> Value {
    let file = |(at, text)| json!({"file": format!("{at}.toml"), "text": text});
    json!({"files": texts.iter().enumerate().map(file).collect::<Vec<_>>()})
}

fn view(name: &str, plugin: &str) -> String {
    format!("[topic]\nname = '{name}'\nkind = 'view'\nof = 'orders'\n[[plugin]]\nstage = 'fetch'\n{plugin}")
}

fn post(http: u16, id: u32) {
    let record = json!({"id": id, "tenant": "a/b é+%20"});
    assert_eq!(rest(http, "POST", "/v1/topics/orders/records", Some(record)).0, 200);
}

/// Starts a node whose bucket is `s3://lake/rest/log`, with one record in `orders`.
fn node_with_bucket(minio: &Minio) -> Node {
    let mut node = Node::new();
    let [key, secret] = [("key", "0123456789abcdef0123456789abcdef"), ("secret", Minio::SECRET)].map(|(name, text)| {
        std::fs::write(node.dir().join(name), text).unwrap();
        format!("${{file:{}}}", node.dir().join(name).display())
    });
    node.start(&format!(
        "{NODE}[bucket]\nurl = 's3://lake/rest/log'\nkey = '{key}'\nendpoint = 'http://{}'\n\
         access-key-id = '{}'\nsecret-access-key = '{secret}'",
        minio.address(),
        Minio::USER
    ));
    assert_eq!(rest(node.port("http"), "POST", "/v1/apply", Some(files(&["[topic]\nname = 'orders'"]))).0, 200);
    post(node.port("http"), 1);
    node
}

/// Returns the properties of a store, with a key that is valid only below a prefix.
fn key_for(minio: &Minio, prefix: &str) -> Value {
    let arguments = json!([minio.address(), Minio::USER, Minio::SECRET, prefix]);
    let key = python(&format!("from iceberg import amazon\nresult = amazon.temporary_key(*{arguments})"));
    merged(minio.properties(), &key.unwrap())
}

/// Runs a connector until its status has these words.
fn expect_failure(http: u16, config: Value, words: &str) {
    deploy(http, "failing", config);
    status_when(http, "failing", |status| status.to_string().contains(words));
    assert_eq!(rest(http, "DELETE", "/connectors/failing", None).0, 204);
}

#[needs(python, java, micromamba)]
#[test]
fn a_rest_catalog_gets_tokens_and_signatures_and_leads_nowhere_beyond_the_grants() {
    let (minio, catalog) = (Minio::start(), RestCatalog::start("s3://lake/rest"));
    let node = node_with_bucket(&minio);
    let (http, token) = (node.port("http"), "client-credentials-token:sub=writer");
    let vend = |prefix| {
        let vended = json!([{"prefix": "s3://lake/rest", "config": key_for(&minio, prefix)}]);
        catalog.control(json!({"token": token, "vend": {"storage-credentials": vended}}));
    };
    let config = |address: &str, further: Value| {
        let own = json!({
            "catalog.uri": format!("http://{address}"), "catalog.credential": "writer:hunter2", "warehouse": "a b:c/d",
            "grants.network": format!("{address},{}", minio.address()),
        });
        sink(&merged(own, &further))
    };
    let table = |name| catalog.table(name).with(&minio.properties());

    // The store refuses the first key, and the connector continues by itself with the next one.
    vend("other");
    deploy(http, "vended", config(&catalog.address(), json!({})));
    until(|| rest(http, "GET", "/v1/problems", None).1.to_string(), |text| text.contains("AccessDenied"));
    vend("rest/shop/eu/orders");
    table("shop.eu.orders").wait_for(IDS, &json!([[1]]));
    let tokens = catalog.count("tokens");
    post(http, 2);
    table("shop.eu.orders").wait_for(IDS, &json!([[1], [2]]));
    assert_eq!((catalog.count("tokens"), catalog.count("unauthorized")), (tokens, 0));

    vend("rest");
    let arguments = json!([catalog.address(), "hunter2", "glue", "eu-west-1"]);
    let port = python(&format!("from iceberg import amazon\nresult = amazon.gateway(*{arguments})")).unwrap();
    let signed = |secret| {
        let own = json!({
            "table": "größe", "catalog.rest.sigv4-enabled": "true", "catalog.rest.signing-name": "glue",
            "catalog.rest.signing-region": "eu-west-1", "catalog.rest.access-key-id": "dummy",
            "catalog.rest.secret-access-key": secret, "catalog.rest.session-token": "a+b/c=",
        });
        config(&format!("127.0.0.1:{port}"), own)
    };
    expect_failure(http, signed("wrong"), "The signature does not match");
    deploy(http, "signed", signed("hunter2"));
    table("shop.eu.größe").wait_for(IDS, &json!([[1], [2]]));

    for (further, words) in [
        (json!({"catalog.credential": "stranger:hunter2"}), "401 Unauthorized"),
        (json!({"namespace": "log"}), "s3://lake/rest/log/orders is within the bucket of a cluster"),
        (json!({"table": "far", "grants.network": catalog.address()}), "grants.network does not have"),
    ] {
        expect_failure(http, config(&catalog.address(), further), words);
    }
    assert_eq!(rest(http, "GET", "/iceberg/v1/millrace/namespaces", None).1, json!({"namespaces": []}));
    let shown = node.log() + &rest(http, "GET", "/connectors?expand=info&expand=status", None).1.to_string();
    assert!(!shown.contains("hunter2") && !shown.contains(token), "{shown}");
}

#[needs(python, micromamba)]
#[test]
fn a_table_is_written_and_read_with_a_key_that_does_not_open_the_raw_log() {
    let minio = Minio::start();
    let (node, key) = (node_with_bucket(&minio), key_for(&minio, "tables/shop.eu/orders"));
    let http = node.port("http");
    let config = |url: &str, key: &Value| {
        sink(&merged(json!({"warehouse": url, "grants.network": minio.address(), "partition.by": "tenant"}), key))
    };
    let keyless = json!({"s3.endpoint": key["s3.endpoint"]});
    for (url, key, words) in [
        ("s3://lake", &key, "contains the bucket of a cluster"),
        ("s3://lake/rest/log/parts", &key, "is within the bucket of a cluster"),
        ("s3://lake/tables", &keyless, "there are no credentials"),
    ] {
        let error = refusal(http, "lake", config(url, key));
        assert!(error.contains(words), "{error}");
    }
    deploy(http, "lake", config("s3://lake/tables", &key));
    Table::at("s3://lake/tables/shop.eu/orders").with(&minio.properties()).wait_for(IDS, &json!([[1]]));

    let table = Table::of_node(http, "shop.eu.orders").with(&key);
    let rows = table.python("result = table.scan().to_arrow().to_pylist()");
    assert_eq!(rows, Ok(json!([{"id": 1, "tenant": "a/b é+%20"}])));
    let read_head = "table.io.new_input('s3://lake/rest/log/head').open().read()";
    assert!(table.python(read_head).unwrap_err().contains("ACCESS_DENIED"));
    Table::of_node(http, "shop.eu.orders").with(&minio.properties()).python(read_head).unwrap();
    let answer = rest(http, "GET", "/iceberg/v1/millrace/namespaces/shop%1Feu/tables/orders", None).1.to_string();
    assert!(answer.contains("snapshots") && !answer.contains("s3."), "{answer}");
}

/// A node with ACLs. The password of a user is `NAME &+:password`.
struct Site(Node);

impl Site {
    fn start() -> Self {
        let users = ["admin", "alice"].map(|user| format!("user_{user}=\"{user} &+:password\"")).join(" ");
        Self(Node::with(&format!(
            "{NODE}'listener.security.protocol.map' = 'HTTP:SASL_PLAINTEXT'\n'sasl.enabled.mechanisms' = 'PLAIN'\n\
             'listener.name.http.plain.sasl.jaas.config' = \
             'org.apache.kafka.common.security.plain.PlainLoginModule required {users};'\n\
             'authorizer.class.name' = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'\n\
             'super.users' = 'User:admin'"
        )))
    }

    fn send(&self, login: &str, route: &str, body: &str) -> (u16, Value) {
        let (method, path) = route.split_once(' ').unwrap();
        let lines = format!("Authorization: {login}\r\nContent-Type: application/json\r\n");
        let (status, body) = millrace_tests::rest::request(self.0.port("http"), method, path, &lines, body).unwrap();
        (status, serde_json::from_str(&body).unwrap_or_default())
    }

    fn ask(&self, user: &str, route: &str, body: &str) -> (u16, Value) {
        self.send(&format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{user} &+:password"))), route, body)
    }

    fn change(&self, route: &str, body: &Value) {
        let (status, answer) = self.ask("admin", route, &body.to_string());
        assert!(status < 300, "{route}: {answer}");
    }

    /// Lets Alice read exactly these topics.
    fn allow(&self, topics: &[&str]) {
        let rules: Vec<_> = topics.iter().map(|it| format!("[[allow]]\noperation = 'read'\ntopic = '{it}'")).collect();
        self.change(
            "POST /v1/apply",
            &files(&[&format!("[user]\nname = 'alice'\npassword = false\n{}", rules.join("\n"))]),
        );
    }

    fn load(&self, user: &str, table: &str) -> (u16, Value) {
        self.ask(user, &format!("GET /iceberg/v1/millrace/namespaces/shop%1Feu/tables/{table}"), "")
    }

    fn deploy(&self, name: &str, topics: &str, table: &str) {
        let lake = self.0.dir().join(format!("lake-{name}"));
        let config = sink(&json!({"topics": topics, "table": table, "warehouse": lake, "grants.write": lake}));
        self.change(&format!("PUT /connectors/{name}/config"), &config);
    }

    fn wait_for_rows(&self, table: &str, rows: u32) {
        until(|| self.load("admin", table).1.to_string(), |it| it.contains(&format!("\"total-records\":\"{rows}\"")));
    }

    /// Writes the tables of `orders`, of a masked view, of a view that depends on its reader, and of two topics.
    fn with_tables() -> Self {
        let site = Self::start();
        let masked = view("masked", "use = 'mask-fields'\nconfig.fields = ['tenant']");
        let mine = view("mine", "use = 'filter-fields'\nconfig.where = 'tenant == $caller.name'");
        site.change("POST /v1/apply", &files(&["[topic]\nname = 'orders'", "[topic]\nname = 'wages'", &masked, &mine]));
        for topic in ["orders", "wages"] {
            site.change(&format!("POST /v1/topics/{topic}/records"), &json!({"id": 1, "tenant": "admin"}));
        }
        site.deploy("each", "orders,masked,mine", "${topic}");
        site.deploy("both", "masked,wages", "both");
        for (table, rows) in [("orders", 1), ("masked", 1), ("mine", 1), ("both", 2)] {
            site.wait_for_rows(table, rows);
        }
        site
    }
}

/// Checks that Alice can log in with both readers, and finds only the masked table.
fn expect_readers(site: &Site) {
    let uri = format!("http://{}/iceberg", site.0.address("http"));
    let attach = |secret: &str, query: &str| {
        duckdb(&format!(
            "ATTACH 'millrace' AS lake (TYPE iceberg, ENDPOINT '{uri}', CLIENT_ID 'alice', CLIENT_SECRET '{secret}'); {query}"
        ))
    };
    let query = "SELECT id, tenant = 'admin' FROM lake.\"shop.eu\".masked WHERE id = 1";
    assert_eq!(attach("alice &+:password", query), Ok(json!([[1, false]])));
    assert!(attach("wrong", query).unwrap_err().contains("invalid_client"));
    let basic = json!({"auth": {"type": "basic", "basic": {"username": "alice", "password": "alice &+:password"}}});
    let oauth = json!({"credential": "alice:alice &+:password", "oauth2-server-uri": format!("{uri}/v1/oauth/tokens")});
    for login in [basic, oauth] {
        let table = Table::of_node(site.0.port("http"), "shop.eu.masked").with(&login);
        let found = table.python(
            "c = table.catalog\nresult = [c.list_namespaces(), c.list_namespaces('shop'), c.list_tables('shop.eu'), \
             c.table_exists('shop.eu.masked'), c.table_exists('shop.eu.orders')]",
        );
        assert_eq!(found, Ok(json!([[["shop"]], [["shop", "eu"]], [["shop", "eu", "masked"]], true, false])));
    }
}

#[needs(python)]
#[test]
fn a_node_serves_a_table_only_to_those_who_may_read_all_its_records() {
    let site = Site::with_tables();
    let statuses = || ["orders", "masked", "mine", "both"].map(|table| site.load("alice", table).0);
    assert_eq!(statuses(), [403; 4]);
    site.allow(&["masked", "mine"]);
    assert_eq!(statuses(), [404, 200, 403, 404]);

    // The table keeps the rows of a topic that its connector no longer reads.
    site.deploy("both", "masked", "both");
    site.change("POST /v1/topics/orders/records", &json!({"id": 2}));
    site.wait_for_rows("both", 3);
    assert_eq!(statuses(), [404, 200, 403, 403]);
    for (table, hidden) in [("mine", "orders"), ("both", "wages")] {
        let error = site.load("alice", table).1["error"].take();
        assert!(error["type"] == "ForbiddenException" && !error.to_string().contains(hidden), "{error}");
    }
    expect_readers(&site);

    // The table keeps the row that the view has shown only to the owner, and Alice must not count it.
    site.change("POST /v1/apply", &files(&[&view("mine", "use = 'filter-fields'\nconfig.where = 'id == 7'")]));
    let answer = until(|| site.load("alice", "mine"), |(status, _)| *status == 200).1.to_string();
    assert!(!answer.contains("-records") && !answer.contains("millrace.progress"), "{answer}");
    let size = |user| site.ask(user, "GET /v1/iceberg-tables?topic=mine", "").1[0]["last_commit"].take();
    until(|| size("admin"), |commit| commit["bytes"].is_u64());
    assert_eq!(until(|| size("alice"), Value::is_object)["bytes"], Value::Null);
    site.allow(&["masked", "mine", "orders", "wages"]);
    assert_eq!(statuses(), [200; 4]);
    assert!(site.load("alice", "mine").1.to_string().contains("total-records"));

    let token = site.ask("alice", "POST /iceberg/v1/oauth/tokens", "grant_type=client_credentials").1;
    let bearer = format!("Bearer {}", token["access_token"].as_str().unwrap());
    let routes = ["GET /iceberg/v1/config", "GET /v1/topics", "DELETE /iceberg/v1/millrace/namespaces/shop"];
    assert_eq!(routes.map(|route| site.send(&bearer, route, "").0), [200, 401, 405]);
    assert_eq!(site.send(&format!("{bearer}0"), routes[0], "").1["error"]["type"], "NotAuthorizedException");

    site.deploy("twin", "wages", "orders");
    until(|| site.load("alice", "orders").1.to_string(), |text| text.contains("several connectors"));
    let login = json!({"warehouse": "twin", "token": token["access_token"]});
    Table::of_node(site.0.port("http"), "shop.eu.orders").with(&login).wait_for(IDS, &json!([[1]]));

    std::fs::write(site.0.dir().join("lake-each/shop.eu/mine/metadata/version-hint.text"), "?").unwrap();
    let errors = ["admin", "alice"].map(|user| site.load(user, "mine"));
    assert_eq!(
        errors.map(|(status, body)| (status, body.to_string().contains("lake-each"))),
        [(503, true), (503, false)]
    );
}
