//! The settings. Their names are those of Debezium, except for `document.format`.

use crate::exclusion::Rule;
use crate::selection::Selection;
use bson::{RawArrayBuf, RawBson};
use change_events::Operation;
use millrace::connector::tls::{Store, Stores};
use millrace::connector::{Field, Problem};
use mongodb_client::{ConnectionString, json};
use serde::Deserialize;

pub const FIELDS: &[Field] = &[
    Field::password("mongodb.connection.string", "mongodb://HOST:PORT,…/?OPTIONS").required(),
    Field::text("mongodb.user", "The user, in place of that of the connection string."),
    Field::password("mongodb.password", "The password of the user."),
    Field::text("mongodb.authsource", "The database of the user."),
    Field::boolean("mongodb.ssl.enabled", "Whether the connection has TLS.").default("false"),
    Field::boolean("mongodb.ssl.invalid.hostname.allowed", "Whether only the issuer is checked.").default("false"),
    Field::text("mongodb.ssl.truststore", "The trusted certificates."),
    Field::password("mongodb.ssl.truststore.password", "Their password, if the key has none."),
    Field::password("mongodb.ssl.keystore", "The certificate and the key of the client."),
    Field::password("mongodb.ssl.keystore.password", "The password of the stores."),
    Field::text("topic.prefix", "The topics are PREFIX.DATABASE.COLLECTION.").required(),
    Field::texts("database.include.list", "Regular expressions for the databases to capture.").default(""),
    Field::texts("database.exclude.list", "Regular expressions for the databases to leave out.").default(""),
    Field::texts("collection.include.list", "Regular expressions for DATABASE.COLLECTION to capture.").default(""),
    Field::texts("collection.exclude.list", "Regular expressions for DATABASE.COLLECTION to leave out.").default(""),
    Field::text("filters.match.mode", "regex, or literal if the lists have names.").default("regex"),
    Field::texts("field.exclude.list", "The fields to leave out, as DATABASE.COLLECTION.FIELD.").default(""),
    Field::text("capture.scope", "What the stream watches: deployment, database or collection.").default("deployment"),
    Field::text("capture.target", "The DATABASE or DATABASE.COLLECTION of the scope.").default(""),
    Field::text("capture.mode", "Which documents an update has.").default("change_streams_update_full"),
    Field::text("capture.mode.full.update.type", "lookup or post_image.").default("lookup"),
    Field::text("cursor.pipeline", "Further stages of the change stream, as an array in JSON.").default("[]"),
    Field::text("snapshot.mode", "initial, or no_data to leave out the existing documents.").default("initial"),
    Field::text("document.format", "string as in Debezium, or object for SQL and Iceberg.").default("string"),
    Field::text("json.serialization.mode", "legacy, strict, relaxed or extended.").default("legacy"),
    Field::boolean("tombstones.on.delete", "Whether a record without a value follows a deletion.").default("true"),
    Field::texts("skipped.operations", "The streamed operations to leave out: c, u, d, t.").default("none"),
    Field::integer("heartbeat.interval.ms", "How often the offset is saved without events.").default("10000"),
    Field::texts("record.schemas", "The parts of records that have a schema. The broker sets it.").default(""),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotMode {
    Initial,
    #[serde(alias = "never")]
    NoData,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum CaptureMode {
    #[serde(rename = "change_streams")]
    Changes,
    #[serde(rename = "change_streams_update_full")]
    After,
    #[serde(rename = "change_streams_with_pre_image")]
    Before,
    #[serde(rename = "change_streams_update_full_with_pre_image")]
    BeforeAndAfter,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FullUpdate {
    Lookup,
    PostImage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DocumentFormat {
    String,
    Object,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Serialization {
    Legacy,
    Strict,
    Relaxed,
    Extended,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Scope {
    Deployment,
    Database,
    Collection,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum MatchMode {
    Regex,
    Literal,
}

#[derive(Deserialize)]
pub struct Config {
    mongodb_connection_string: String,
    mongodb_user: Option<String>,
    mongodb_password: Option<String>,
    mongodb_authsource: Option<String>,
    mongodb_ssl_enabled: bool,
    mongodb_ssl_invalid_hostname_allowed: bool,
    mongodb_ssl_truststore: Option<String>,
    mongodb_ssl_truststore_password: Option<String>,
    mongodb_ssl_keystore: Option<String>,
    mongodb_ssl_keystore_password: Option<String>,
    pub topic_prefix: String,
    database_include_list: Vec<String>,
    database_exclude_list: Vec<String>,
    collection_include_list: Vec<String>,
    collection_exclude_list: Vec<String>,
    filters_match_mode: MatchMode,
    field_exclude_list: Vec<String>,
    capture_scope: Scope,
    capture_target: String,
    capture_mode: CaptureMode,
    capture_mode_full_update_type: FullUpdate,
    cursor_pipeline: String,
    pub snapshot_mode: SnapshotMode,
    pub document_format: DocumentFormat,
    pub json_serialization_mode: Serialization,
    pub tombstones_on_delete: bool,
    skipped_operations: Vec<String>,
    pub heartbeat_interval_ms: u64,
    pub record_schemas: Vec<String>,
}

impl Config {
    pub fn problems(&self) -> Vec<Problem> {
        let selection = self.selection().and_then(|selection| selection.compile());
        let errors = [self.connection_string().err(), selection.err(), self.exclusions().err(), self.pipeline().err()];
        let mut problems: Vec<_> = errors.into_iter().flatten().collect();
        if self.skipped_operations.iter().any(|code| !["c", "u", "d", "t", "none"].contains(&code.as_str())) {
            problems.push(Problem::new("skipped.operations", "write some of c, u, d and t, or none"));
        }
        if self.document_format == DocumentFormat::Object && self.full_update().is_none() {
            let reason = "document.format=object needs whole documents; write change_streams_update_full";
            problems.push(Problem::new("capture.mode", reason));
        }
        problems
    }

    pub fn connection_string(&self) -> Result<ConnectionString, Problem> {
        let parsed = ConnectionString::parse(&self.mongodb_connection_string);
        let mut uri = parsed.map_err(|error| Problem::new("mongodb.connection.string", error))?;
        let unless_empty = |setting: &Option<String>| setting.clone().filter(|text| !text.is_empty());
        uri.user = unless_empty(&self.mongodb_user).or(uri.user);
        uri.password = unless_empty(&self.mongodb_password).or(uri.password);
        uri.auth_source = unless_empty(&self.mongodb_authsource).or(uri.auth_source);
        uri.has_tls |= self.mongodb_ssl_enabled;
        if self.mongodb_ssl_invalid_hostname_allowed {
            uri.allow_invalid_hostnames();
        }
        Ok(uri)
    }

    pub fn stores(&self) -> Stores<'_> {
        let of_key = Store::new("mongodb.ssl.keystore.password", self.mongodb_ssl_keystore_password.as_deref());
        let of_trusted = Store::new("mongodb.ssl.truststore.password", self.mongodb_ssl_truststore_password.as_deref());
        Stores {
            trusted: Store::new("mongodb.ssl.truststore", self.mongodb_ssl_truststore.as_deref()),
            certificate: Store::new("mongodb.ssl.keystore", None),
            key: Store::new("mongodb.ssl.keystore", self.mongodb_ssl_keystore.as_deref()),
            password: if of_key.is_set() { of_key } else { of_trusted },
        }
    }

    pub fn selection(&self) -> Result<Selection, Problem> {
        let target = self.capture_target.trim();
        let target = match (self.capture_scope, target.contains('.')) {
            (Scope::Deployment, _) => None,
            (Scope::Database, false) | (Scope::Collection, true) if !target.is_empty() => Some(target.to_owned()),
            _ => {
                return Err(Problem::new(
                    "capture.target",
                    "write DATABASE or DATABASE.COLLECTION, as capture.scope is",
                ));
            }
        };
        let patterns = |list: &[String]| match self.filters_match_mode {
            MatchMode::Regex => list.to_vec(),
            MatchMode::Literal => list.iter().map(|name| format!("(?-i:{})", regex_lite::escape(name))).collect(),
        };
        Ok(Selection {
            target,
            databases: patterns(&self.database_include_list),
            excluded_databases: patterns(&self.database_exclude_list),
            collections: patterns(&self.collection_include_list),
            excluded_collections: patterns(&self.collection_exclude_list),
        })
    }

    pub fn exclusions(&self) -> Result<Vec<Rule>, Problem> {
        let rules: Option<_> = self.field_exclude_list.iter().map(|text| Rule::parse(text)).collect();
        rules.ok_or_else(|| Problem::new("field.exclude.list", "write DATABASE.COLLECTION.FIELD, where * is any name"))
    }

    pub fn pipeline(&self) -> Result<RawArrayBuf, Problem> {
        let text = Some(self.cursor_pipeline.trim()).filter(|text| !text.is_empty()).unwrap_or("[]");
        match json::read_json(text.as_bytes()) {
            Ok(RawBson::Array(stages)) => Ok(stages),
            _ => Err(Problem::new("cursor.pipeline", "write an array of stages in JSON, with double quotes")),
        }
    }

    /// Returns where the document after an update comes from, if events have it.
    pub fn full_update(&self) -> Option<FullUpdate> {
        let has_after = matches!(self.capture_mode, CaptureMode::After | CaptureMode::BeforeAndAfter);
        has_after.then_some(self.capture_mode_full_update_type)
    }

    pub const fn has_pre_images(&self) -> bool {
        matches!(self.capture_mode, CaptureMode::Before | CaptureMode::BeforeAndAfter)
    }

    pub fn skips(&self, operation: Operation) -> bool {
        self.skipped_operations.iter().any(|code| code == operation.code())
    }
}
