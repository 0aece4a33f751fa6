//! Writes the lines with which DuckDB, pyiceberg and Spark query a table.
//!
//! Every name is quoted for its language. No credential of the connector is in them, not even the id of a key: a
//! reader has its own, for which the lines have placeholders.

use millrace_api::AttachLines;
use millrace_connect::TableName;
use millrace_files::iceberg::{CATALOG, WAREHOUSE};
use millrace_metadata::Settings;
use serde_json::Value;

const TOKEN_URI: &str = "oauth2-server-uri";
const SIGV4: &str = "rest.sigv4-enabled";
/// The settings after `catalog.` that a reader needs, too.
const OF_CATALOG: [&str; 8] =
    ["prefix", TOKEN_URI, "scope", "audience", "resource", SIGV4, "rest.signing-name", "rest.signing-region"];

/// The catalog that this node serves, as the caller reaches it.
#[derive(Clone, Debug)]
pub struct NodeCatalog {
    /// Its URL, without `/v1`.
    pub uri: String,
    /// How a reader logs in.
    pub login: CatalogLogin,
}

/// How a reader logs in at the catalog of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CatalogLogin {
    /// It sends no credentials.
    None,
    /// It sends a bearer token.
    Token,
    /// It exchanges a user's name and password for a token.
    Password,
}

/// The properties of a reader, under the names of Iceberg's libraries.
#[derive(Default)]
struct Properties(Vec<(&'static str, String)>);

impl Properties {
    fn set(&mut self, key: &'static str, value: Option<&str>) {
        self.0.extend(value.map(|value| (key, value.to_owned())));
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().find(|(name, _)| *name == key).map(|(_, value)| value.as_str())
    }
}

/// Returns the lines for a table of a connector, whose settings must have no secrets.
pub(super) fn attach_lines(connector: &str, settings: &Settings, table: &TableName, node: &NodeCatalog) -> AttachLines {
    let properties = properties(connector, settings, node);
    AttachLines {
        duckdb: duckdb(&properties, table),
        pyiceberg: pyiceberg(&properties, table),
        spark: spark(&properties, table),
    }
}

fn properties(connector: &str, settings: &Settings, node: &NodeCatalog) -> Properties {
    let get = |key: &str| millrace_config::client::get(settings, key);
    let mut all = Properties::default();
    all.set("type", Some("rest"));
    all.set("uri", get(CATALOG).or(Some(&node.uri)));
    if get(CATALOG).is_some() {
        all.set(WAREHOUSE, get(WAREHOUSE));
        all.set("token", get("catalog.token").and(Some("<token>")));
        all.set("credential", get("catalog.credential").and(Some("<client-id>:<client-secret>")));
        OF_CATALOG.into_iter().for_each(|key| all.set(key, get(&format!("catalog.{key}"))));
    } else {
        // Two connectors can have tables of the same name.
        all.set(WAREHOUSE, Some(connector));
        all.set("token", (node.login == CatalogLogin::Token).then_some("<token>"));
        if node.login == CatalogLogin::Password {
            all.set("credential", Some("<user>:<password>"));
            all.set(TOKEN_URI, Some(&format!("{}/v1/oauth/tokens", node.uri)));
        }
    }
    all.set("s3.endpoint", get("s3.endpoint"));
    all.set("s3.path-style-access", get("s3.endpoint").and(get("s3.path-style-access").or(Some("true"))));
    // Without a region, pyiceberg would ask Amazon about a bucket that is elsewhere.
    all.set("client.region", get("s3.region").or(get("s3.endpoint").and(Some("us-east-1"))));
    all.set("s3.access-key-id", get("s3.access-key-id").and(Some("<access-key-id>")));
    all.set("s3.secret-access-key", get("s3.access-key-id").and(Some("<secret-access-key>")));
    all
}

/// Quotes a text or a name for SQL.
fn quoted(text: &str, mark: &str) -> String {
    format!("{mark}{}{mark}", text.replace(mark, &mark.repeat(2)))
}

/// Returns the options of a statement of DuckDB that have a value, each after a comma.
fn options(all: &[(&str, Option<&str>)]) -> String {
    all.iter().filter_map(|&(name, value)| Some(format!(", {name} {}", quoted(value?, "'")))).collect()
}

fn duckdb(properties: &Properties, table: &TableName) -> String {
    let (key, token) = (properties.get("s3.access-key-id"), properties.get("token"));
    let (scheme, host) = properties.get("s3.endpoint").and_then(|url| url.split_once("://")).unzip();
    let has_path_style = properties.get("s3.path-style-access").is_some_and(|flag| flag.eq_ignore_ascii_case("true"));
    let of_store = options(&[
        ("KEY_ID", key),
        ("SECRET", properties.get("s3.secret-access-key")),
        ("REGION", properties.get("client.region")),
        ("ENDPOINT", host.map(|host| host.trim_end_matches('/'))),
        ("URL_STYLE", has_path_style.then_some("path")),
        ("USE_SSL", (scheme == Some("http")).then_some("false")),
    ]);
    let (id, secret) = properties.get("credential").and_then(|both| both.split_once(':')).unzip();
    let is_signed = properties.get(SIGV4).is_some_and(|flag| flag.eq_ignore_ascii_case("true"));
    let of_catalog = options(&[
        ("ENDPOINT", properties.get("uri")),
        ("AUTHORIZATION_TYPE", token.or(id).is_none().then_some(if is_signed { "sigv4" } else { "none" })),
        ("TOKEN", token),
        ("CLIENT_ID", id),
        ("CLIENT_SECRET", secret),
        ("OAUTH2_SERVER_URI", properties.get(TOKEN_URI)),
        ("OAUTH2_SCOPE", properties.get("scope")),
        ("ACCESS_DELEGATION_MODE", key.and(Some("none"))),
        ("SUPPORT_NESTED_NAMESPACES", (table.namespace().len() > 1).then_some("true")),
    ]);
    format!(
        "{}ATTACH {} AS lake (TYPE iceberg{of_catalog});\nSELECT * FROM lake.{}.{} LIMIT 10;",
        key.map(|_| format!("CREATE SECRET lake (TYPE s3{of_store});\n")).unwrap_or_default(),
        quoted(properties.get(WAREHOUSE).unwrap_or_default(), "'"),
        quoted(&table.namespace().join("."), "\""),
        quoted(table.name(), "\""),
    )
}

/// Quotes a text for Python, which reads a string of JSON as the same text.
fn python(text: &str) -> Value {
    Value::from(text)
}

fn pyiceberg(properties: &Properties, table: &TableName) -> String {
    let entries = Vec::from_iter(properties.0.iter().map(|(key, value)| format!("\"{key}\": {}", python(value))));
    format!(
        "from pyiceberg.catalog import load_catalog\nlake = load_catalog(\"lake\", **{{{}}})\n\
         lake.load_table({}).scan(limit=10).to_arrow()",
        entries.join(", "),
        python(&table.to_string()),
    )
}

fn spark(properties: &Properties, table: &TableName) -> String {
    let set = |key: &str, value: &str| format!("spark.conf.set(\"spark.sql.catalog.lake{key}\", {})\n", python(value));
    let mut lines = set("", "org.apache.iceberg.spark.SparkCatalog");
    lines.extend(properties.0.iter().map(|(key, value)| set(&format!(".{key}"), value)));
    let parts = table.namespace().iter().map(String::as_str).chain([table.name()]).map(|part| quoted(part, "`"));
    format!("{lines}spark.table({}).show(10)", python(&format!("lake.{}", Vec::from_iter(parts).join("."))))
}
