//! The settings.

use crate::commands::Commands;
use crate::uri::Uri;
use millrace::connector::tls::{Store, Stores};
use millrace::connector::{Field, Problem};
use serde::{Deserialize, Deserializer};

pub const FIELDS: &[Field] = &[
    Field::password(
        "redis.uri",
        "The server as redis://USER:PASSWORD@HOST:PORT/DATABASE, or rediss:// for TLS. Its parts replace other settings.",
    ),
    Field::text("redis.host", "The name or IP address of the server.").default("localhost"),
    Field::integer("redis.port", "The port of the server.").default("6379"),
    Field::text("redis.username", "The user, if it is not the default user."),
    Field::password("redis.password", "The password."),
    Field::integer("redis.database", "The number of the database.").default("0"),
    Field::boolean("redis.tls", "Whether the connection is encrypted.").default("false"),
    Field::boolean("redis.insecure", "Whether any certificate of the server is accepted.").default("false"),
    Field::text("redis.cacert", "The trusted certificates: a file, or PEM text. The default is those of the system."),
    Field::text("redis.key.cert", "The certificate of the client: a file, or PEM text."),
    Field::password("redis.key.file", "The private key of the client: a file, or PEM text."),
    Field::password("redis.key.password", "The password of an encrypted key."),
    Field::integer("redis.timeout", "The seconds for which the task waits for the server.").default("30"),
    Field::text("redis.type", "What a record is written to: `STRING`, `HASH`, `STREAM` or `LIST`.").required(),
    Field::text(
        "redis.keyspace",
        "The key of a stream or list, or what precedes the record's key for a string or hash. \
         It may contain ${topic}, ${partition} and ${key}.",
    )
    .default("${topic}"),
    Field::text("redis.separator", "The text between the keyspace and the record's key.").default(":"),
    Field::integer("redis.key.ttl", "The seconds after its last write at which a key expires, or -1.").default("-1"),
    Field::integer("redis.stream.maxlen", "The approximate number of entries to which a stream is trimmed."),
    Field::boolean("exactly.once", "Whether the offset is stored in Redis together with the records.").default("false"),
];

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "UPPERCASE")]
pub enum DataType {
    #[serde(alias = "string")]
    String,
    #[serde(alias = "hash")]
    Hash,
    #[serde(alias = "stream")]
    Stream,
    #[serde(alias = "list")]
    List,
}

impl DataType {
    /// Returns the name that the command TYPE has for it.
    pub fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
            Self::Stream => "stream",
            Self::List => "list",
        }
    }

    /// Returns true if each record adds an entry, instead of changing the value for its key.
    pub fn is_collection(self) -> bool {
        matches!(self, Self::Stream | Self::List)
    }
}

#[derive(Deserialize)]
#[serde(remote = "Self")]
pub struct Config {
    redis_uri: Option<Uri>,
    pub redis_host: String,
    pub redis_port: u16,
    pub redis_username: Option<String>,
    pub redis_password: Option<String>,
    pub redis_database: u32,
    pub redis_tls: bool,
    pub redis_insecure: bool,
    redis_cacert: Option<String>,
    redis_key_cert: Option<String>,
    redis_key_file: Option<String>,
    redis_key_password: Option<String>,
    pub redis_timeout: u64,
    pub redis_type: DataType,
    pub redis_keyspace: String,
    pub redis_separator: String,
    pub redis_key_ttl: i32,
    pub redis_stream_maxlen: Option<u64>,
    pub exactly_once: bool,
}

/// The parts of `redis.uri` replace the settings for them.
impl<'de> Deserialize<'de> for Config {
    fn deserialize<D: Deserializer<'de>>(settings: D) -> Result<Self, D::Error> {
        let mut config = Self::deserialize(settings)?;
        let Some(uri) = config.redis_uri.take() else { return Ok(config) };
        Ok(Self {
            redis_host: uri.host,
            redis_port: uri.port.unwrap_or(config.redis_port),
            redis_username: uri.user.or(config.redis_username),
            redis_password: uri.password.or(config.redis_password),
            redis_database: uri.database.unwrap_or(config.redis_database),
            redis_tls: uri.is_tls || config.redis_tls,
            ..config
        })
    }
}

impl Config {
    pub fn stores(&self) -> Stores<'_> {
        Stores {
            trusted: Store::new("redis.cacert", self.redis_cacert.as_deref()),
            certificate: Store::new("redis.key.cert", self.redis_key_cert.as_deref()),
            key: Store::new("redis.key.file", self.redis_key_file.as_deref()),
            password: Store::new("redis.key.password", self.redis_key_password.as_deref()),
        }
    }

    pub fn problems(&self) -> Vec<Problem> {
        let is_host = !self.redis_host.is_empty() && !self.redis_host.contains(['/', '@', ' ']);
        let is_maxlen = self.redis_stream_maxlen.is_none_or(|most| most > 0 && self.redis_type == DataType::Stream);
        let checks = [
            ("redis.host", is_host, "write only a name or an IP address, such as cache.example.com"),
            ("redis.port", self.redis_port > 0, "write a number from 1 to 65535"),
            (
                "redis.password",
                self.redis_username.is_none() || self.redis_password.is_some(),
                "set the user's password",
            ),
            (
                "redis.tls",
                self.redis_tls || self.stores().first_set().is_none(),
                "write true, or remove the certificates and the key",
            ),
            ("redis.timeout", (1..=120).contains(&self.redis_timeout), "write a number of seconds from 1 to 120"),
            ("redis.key.ttl", self.redis_key_ttl == -1 || self.redis_key_ttl > 0, "write a number of seconds, or -1"),
            ("redis.stream.maxlen", is_maxlen, "write a number of at least 1, and only for the type STREAM"),
        ];
        let failed = checks.into_iter().filter(|(_, is_valid, _)| !is_valid);
        failed.map(|(field, _, why)| Problem::new(field, why)).chain(Commands::new(self).err()).collect()
    }

    pub fn address(&self) -> String {
        match self.redis_host.contains(':') {
            true => format!("[{}]:{}", self.redis_host, self.redis_port),
            false => format!("{}:{}", self.redis_host, self.redis_port),
        }
    }
}
