//! The settings.

use crate::record::Parsed;
use millrace::connector::{Field, Problem};
use postgres_client::{Options, TlsSettings, sql, tls};
use serde::Deserialize;
use std::time::Duration;

pub const FIELDS: &[Field] = &[
    Field::text("connection.url", "The server and the database: postgresql://HOST:PORT/DATABASE.").required(),
    Field::text("connection.user", "The role.").required(),
    Field::password("connection.password", "The password of the role."),
    Field::text("connection.sslmode", tls::MODE),
    Field::text("connection.sslrootcert", tls::ROOT),
    Field::text("connection.sslcert", tls::CERTIFICATE),
    Field::password("connection.sslkey", tls::KEY),
    Field::password("connection.sslpassword", tls::PASSWORD),
    Field::text("connection.channelBinding", tls::BINDING),
    Field::integer("connection.timeout.ms", "The time after which a silent server is lost.").default("120000"),
    Field::text("table.name.format", "TABLE or SCHEMA.TABLE, with ${topic}, ${topic.schema} or ${topic.table}.")
        .default("${topic}"),
    Field::text("value.format", "plain, debezium, or auto, which tells them apart by their fields.").default("auto"),
    Field::text("value.encoding", "How values without a schema are written: text, debezium or auto.").default("auto"),
    Field::text(
        "insert.mode",
        "upsert replaces a row with the same key, and insert does not. Without it, a table with a key gets upserts.",
    ),
    Field::texts("pk.fields", "The columns of the key. The default is the primary key of the table.").default(""),
    Field::boolean("delete.enabled", "Whether tombstones and deletions delete rows.").default("true"),
    Field::boolean("truncate.enabled", "Whether a truncation empties the table.").default("true"),
    Field::boolean("auto.create", "Whether missing tables are created.").default("false"),
    Field::boolean("auto.evolve", "Whether missing columns are added.").default("false"),
    Field::boolean("rounding.enabled", "Whether a column may round or cut a value.").default("false"),
    Field::boolean("verify.row.counts", "Whether a record must change exactly the rows that it describes.")
        .default("true"),
    Field::text("offsets.table", "The table in which the positions are stored.").default("millrace_offsets"),
    // If these keys of the JDBC sinks were ignored like other unknown ones, withheld fields would be written, or rows would get other keys.
    Field::text("pk.mode", MODE).default("record_value"),
    Field::text("primary.key.mode", MODE).default("record_value"),
    Field::text("primary.key.fields", REFUSED).default(""),
    Field::text("fields.whitelist", REFUSED).default(""),
    Field::text("field.include.list", REFUSED).default(""),
    Field::text("field.exclude.list", REFUSED).default(""),
];
const MODE: &str = "record_key or record_value. The key of a row comes from the value, or else from the record's key. With record_key, the two must agree.";
const REFUSED: &str = "A setting of a JDBC sink that this connector refuses.";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ValueFormat {
    Auto,
    Plain,
    Debezium,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InsertMode {
    Insert,
    Upsert,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ValueEncoding {
    Auto,
    Text,
    Debezium,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
struct Url {
    host: String,
    port: u16,
    database: String,
}

impl TryFrom<String> for Url {
    type Error = &'static str;

    fn try_from(url: String) -> Result<Self, Self::Error> {
        Self::parse(&url).ok_or("write postgresql://HOST:PORT/DATABASE, without a user, a password or parameters")
    }
}

impl Url {
    fn parse(url: &str) -> Option<Self> {
        let (scheme, rest) = url.strip_prefix("jdbc:").unwrap_or(url).split_once("://")?;
        let (address, database) = rest.split_once('/')?;
        let (host, port) = match address.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => (host, port.parse().ok()?),
            _ => (address, 5432),
        };
        let is_plain = !rest.contains(['@', '?', '\0']) && !host.is_empty() && !database.is_empty();
        let (host, database) = (host.trim_matches(['[', ']']).to_owned(), database.to_owned());
        (is_plain && matches!(scheme, "postgresql" | "postgres")).then_some(Self { host, port, database })
    }
}

#[derive(Deserialize)]
pub struct Config {
    connection_url: Url,
    connection_user: String,
    connection_password: Option<String>,
    #[serde(flatten)]
    tls: TlsSettings,
    connection_timeout_ms: u64,
    table_name_format: String,
    pub value_format: ValueFormat,
    pub value_encoding: ValueEncoding,
    insert_mode: Option<InsertMode>,
    pub pk_fields: Vec<String>,
    pub delete_enabled: bool,
    pub truncate_enabled: bool,
    pub auto_create: bool,
    pub auto_evolve: bool,
    pub rounding_enabled: bool,
    pub verify_row_counts: bool,
    offsets_table: String,
    pk_mode: String,
    primary_key_mode: String,
    primary_key_fields: String,
    fields_whitelist: String,
    field_include_list: String,
    field_exclude_list: String,
}

/// Returns `TABLE` or `SCHEMA.TABLE` in quotes.
fn quoted(field: &str, name: &str) -> Result<String, Problem> {
    let parts: Vec<_> = name.split('.').collect();
    if parts.len() > 2 || name.contains("${") || !parts.iter().all(|part| sql::is_valid_name(part)) {
        let reason = format!("`{name}` is no name of a table; write TABLE or SCHEMA.TABLE, each of 1 to 63 bytes");
        return Err(Problem::new(field, reason));
    }
    Ok(parts.into_iter().map(sql::identifier).collect::<Vec<_>>().join("."))
}

impl Config {
    pub fn problems(&self) -> Vec<Problem> {
        let is_timeout = (1000..=280_000).contains(&self.connection_timeout_ms);
        let timeout =
            (!is_timeout).then(|| Problem::new("connection.timeout.ms", "write a number from 1000 to 280000"));
        let are_names = self.pk_fields.iter().all(|name| sql::is_valid_name(name));
        let key = (!are_names).then(|| Problem::new("pk.fields", "write names of 1 to 63 bytes"));
        let invalid = [timeout, key, self.table("s.t").err(), self.offsets_table().err()];
        invalid.into_iter().flatten().chain(self.connection("").tls.problem()).chain(self.unsupported()).collect()
    }

    fn unsupported(&self) -> impl Iterator<Item = Problem> {
        let is_mode = |mode: &str| ["record_key", "record_value"].contains(&mode);
        let (mode, fields) =
            ("remove it; the key is that of the table, or pk.fields", "add the transform project-fields");
        let checks = [
            ("pk.mode", is_mode(&self.pk_mode), mode),
            ("primary.key.mode", is_mode(&self.primary_key_mode), mode),
            ("primary.key.fields", self.primary_key_fields.is_empty(), "write pk.fields"),
            ("fields.whitelist", self.fields_whitelist.is_empty(), fields),
            ("field.include.list", self.field_include_list.is_empty(), fields),
            ("field.exclude.list", self.field_exclude_list.is_empty(), fields),
        ];
        let refused = checks.into_iter().filter(|check| !check.1);
        refused.map(|(key, _, advice)| Problem::new(key, format!("this connector does not support it; {advice}")))
    }

    /// Returns true if a new row replaces the one with its key.
    pub fn upserts(&self) -> bool {
        self.insert_mode != Some(InsertMode::Insert)
    }

    pub fn is_keyed_by_record(&self) -> bool {
        self.pk_mode == "record_key" || self.primary_key_mode == "record_key"
    }

    /// Returns true if the config says that this record replaces a row. An event without a key comes from a table without one.
    pub fn demands_key(&self, record: &Parsed<'_>) -> bool {
        let is_demanded = self.insert_mode.map_or(self.is_keyed_by_record(), |mode| mode == InsertMode::Upsert);
        is_demanded && (!record.is_event || record.has_key())
    }

    pub fn connection(&self, connector: &str) -> Options {
        Options {
            host: self.connection_url.host.clone(),
            port: self.connection_url.port,
            user: self.connection_user.clone(),
            password: self.connection_password.clone(),
            database: self.connection_url.database.clone(),
            application: format!("millrace postgres-sink {connector}"),
            timeout: Duration::from_millis(self.connection_timeout_ms),
            tls: self.tls.named("connection."),
        }
    }

    /// Returns the quoted name of the table for a topic.
    pub fn table(&self, topic: &str) -> Result<String, Problem> {
        let mut parts = topic.rsplit('.');
        let name = self.table_name_format.replace("${topic}", &topic.replace('.', "_"));
        let name = name.replace("${topic.table}", parts.next().unwrap_or_default());
        quoted("table.name.format", &name.replace("${topic.schema}", parts.next().unwrap_or_default()))
    }

    /// Returns the quoted name of the table of the positions.
    pub fn offsets_table(&self) -> Result<String, Problem> {
        quoted("offsets.table", &self.offsets_table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace::connector::read_config;

    fn table(format: &str, topic: &str) -> Option<String> {
        let settings = [("connection.url", "postgres://h/d"), ("connection.user", "u"), ("table.name.format", format)];
        read_config::<Config>(FIELDS, &settings).unwrap().table(topic).ok()
    }

    #[test]
    fn a_topic_cannot_choose_the_schema_or_get_a_truncated_name() {
        assert_eq!(table("${topic}", "pg_catalog.pg_class").unwrap(), r#""pg_catalog_pg_class""#);
        assert_eq!(table("${topic.schema}.\"${topic.table}", "a.b.c").unwrap(), r#""b"."""c""#);
        assert_eq!(table("${topic}", &"x".repeat(64)), None);
        assert_eq!(table("${table}", "a"), None);
    }

    #[test]
    fn a_url_has_no_secrets_and_no_parameters() {
        let url = |host: &str, port| Some(Url { host: host.into(), port, database: "d".into() });
        assert_eq!(Url::parse("jdbc:postgresql://h:1/d"), url("h", 1));
        assert_eq!(Url::parse("postgres://[::1]/d"), url("::1", 5432));
        for bad in [
            "postgres://u:p@h:1/d",
            "postgres://h/d?sslmode=require",
            "mysql://h/d",
            "postgres://h",
            "postgres://h:x/d",
        ] {
            assert_eq!(Url::parse(bad), None, "{bad}");
        }
    }
}
