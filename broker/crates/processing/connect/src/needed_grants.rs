//! Finds the grants that the config of a connector lacks, without running the connector.
//!
//! A grant is reported only if the config shows that the connector needs it. No name is looked up, so a granted name may stand for any IP address.
//! The settings of first-party connectors are known. For any other, see [`third_party`].

mod access;
mod third_party;

use crate::class::problem;
use access::{Access, address_of};
use millrace_connector_config::{CLASS, for_plugin};
use millrace_metadata::{ConnectorKind, Settings};
use millrace_model::IntoOrdered as _;
use millrace_plugin_types::{Address, Field, FieldProblem, FieldType, Grants};
use millrace_secrets::has_references;
use std::path::{Path, PathBuf};

/// The settings that have PEM text, or the path of a file for TLS, end with one of these.
const TLS_FILES: [&str; 9] = [
    ".sslrootcert",
    ".sslcert",
    ".sslkey",
    ".ssl.ca",
    ".ssl.certificate",
    ".ssl.key",
    ".cacert",
    ".key.cert",
    ".key.file",
];

/// The connectors whose settings [`needs`] knows.
const FIRST_PARTY: [&str; 12] = [
    "file-source",
    "file-sink",
    "object-source",
    "object-sink",
    "http-source",
    "http-sink",
    "mqtt-source",
    "mqtt-sink",
    "postgres-sink",
    "postgres-cdc",
    "redis-sink",
    "syslog-source",
];

/// A grant that a config lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingGrant {
    /// The setting that needs the grant.
    pub setting: String,
    /// The key of the grant, and what must be added to it.
    pub problem: FieldProblem,
    /// False if only the name of a setting or an import suggests the need. The config may then work, so it must not be refused.
    pub is_certain: bool,
}

/// Returns the grants that a valid config lacks. `stored` has references to secrets, and `resolved` has their values.
pub(crate) fn missing_grants(
    (plugin, kind, imports): (&str, ConnectorKind, &[String]),
    fields: &[Field],
    (stored, resolved): (&Settings, &Settings),
) -> Vec<MissingGrant> {
    let config = for_plugin(fields, resolved).into_map();
    let is_password = |key: &str| fields.iter().any(|it| it.kind == FieldType::Password && it.defines(key));
    // A setting that is not stored may have been translated from any other.
    let is_secret = |key: &str| match stored.get(key) {
        Some(text) => has_references(text) || is_password(key),
        None => stored.values().any(|text| has_references(text)),
    };
    let is_certain = FIRST_PARTY.contains(&plugin);
    let needed = match is_certain {
        true => needs(plugin, &config),
        false => third_party::needs(kind, imports, &config, stored),
    };
    ungranted(needed, stored, &is_secret, is_certain)
}

/// Returns the settings `grants.*` that the config of an Iceberg sink needs, as far as it shows them.
pub fn iceberg_grants(stored: &Settings) -> Settings {
    let mut grants = Settings::new();
    for (_, access) in needs_of_iceberg(stored) {
        if let Some((key, Some(value))) = access.lacking_in(&Settings::new()) {
            grants.entry(key.to_owned()).and_modify(|all| all.extend([",", &value])).or_insert(value);
        }
    }
    grants
}

/// Like [`missing_grants`], for the Iceberg sink.
pub(crate) fn of_iceberg(stored: &Settings) -> Vec<MissingGrant> {
    ungranted(needs_of_iceberg(stored), stored, &|_| false, true)
}

fn needs_of_iceberg(stored: &Settings) -> Vec<(&str, Access)> {
    let Grants { network, read, write, .. } = millrace_iceberg_catalog::needed_grants(stored);
    let setting = |names: &dyn Fn(&str) -> bool| stored.iter().find(|it| names(it.1)).map_or("warehouse", |it| it.0);
    let connect = |it| (setting(&|url| address_of(url, None).as_ref() == Some(&it)), Access::Connect(Some(it)));
    let read = read.into_iter().map(|it| (setting(&|file| Path::new(file).parent() == Some(&it)), Access::Read(it)));
    let write = write.into_iter().map(|it| ("warehouse", Access::Write(it)));
    network.into_iter().map(connect).chain(read).chain(write).collect()
}

fn ungranted(
    needed: Vec<(&str, Access)>,
    stored: &Settings,
    is_secret: &dyn Fn(&str) -> bool,
    is_certain: bool,
) -> Vec<MissingGrant> {
    let mut missing = Vec::new();
    for (setting, access) in needed {
        let Some((key, value)) = access.lacking_in(stored) else { continue };
        let kind = if matches!(access, Access::Read(_) | Access::Write(_)) { "directory" } else { "address" };
        let reason = match value.filter(|_| !is_secret(setting)) {
            _ if setting == CLASS => {
                format!("the connector imports millrace:plugin/http; add the address of its service to {key}")
            }
            Some(value) => format!("the connector is not granted the {kind} of `{setting}`; add {value:.300} to {key}"),
            None => format!("the connector is not granted the {kind} of `{setting}`; add it to {key}"),
        };
        let reason = if is_certain { reason } else { format!("{reason} if the connector must reach it") };
        missing.push(MissingGrant { setting: setting.to_owned(), problem: problem(key, reason), is_certain });
    }
    missing
}

/// Returns what a plugin reaches with this config, each with the setting that names it.
fn needs<'a>(plugin: &str, config: &'a Settings) -> Vec<(&'a str, Access)> {
    let get = |key: &str| config.get(key).map(|text| text.trim()).filter(|text| !text.is_empty());
    let directory = |key: &'static str| Some((key, PathBuf::from(get(key)?)));
    let parent = |key: &'static str| Some((key, Path::new(get(key)?).parent()?.to_owned()));
    let read = |(key, path): (&'static str, PathBuf)| (key, Access::Read(path));
    let write = |(key, path): (&'static str, PathBuf)| (key, Access::Write(path));
    let url = |key: &'static str, port: Option<&str>| Some((key, Access::Connect(address_of(get(key)?, port))));
    let pair = |host: &str, port: &str| Some(Address::new(get(host)?, get(port)?.parse().ok()?));
    let bucket = || match get("s3.path.style.access.enabled") {
        Some(style) if style.eq_ignore_ascii_case("false") => None,
        _ => url("store.url", None),
    };
    let any_bucket = || bucket().or(get("s3.bucket.name").map(|_| ("s3.bucket.name", Access::Connect(None))));
    let target = match plugin {
        "file-source" => parent("file").or_else(|| parent("file.pattern")).map(read),
        "file-sink" => parent("file").or_else(|| directory("directory")).map(write),
        "object-source" => directory("directory").map(read).or_else(any_bucket),
        "object-sink" => directory("directory").map(write).or_else(any_bucket),
        "http-source" => url("url", None),
        "http-sink" => url("http.api.url", None),
        "mqtt-source" | "mqtt-sink" => url("mqtt.server.uri", None),
        "postgres-sink" => url("connection.url", None),
        "postgres-cdc" => Some(("database.hostname", Access::Connect(pair("database.hostname", "database.port")))),
        "redis-sink" => url("redis.uri", get("redis.port"))
            .or_else(|| Some(("redis.host", Access::Connect(pair("redis.host", "redis.port"))))),
        "syslog-source" => Some(("syslog.port", Access::Listen(pair("syslog.listen.address", "syslog.port")))),
        _ => None,
    };
    let Some((setting, access)) = target else { return Vec::new() };
    let has_tls = get(setting)
        .is_some_and(|url| ["https:", "ssl:", "mqtts:", "rediss:"].iter().any(|it| url.starts_with(it)))
        || get("redis.tls").is_some_and(|text| text.eq_ignore_ascii_case("true"))
        || get("syslog.listener").is_some_and(|text| text.to_uppercase().contains("TLS"))
        || get("database.sslmode").or(get("connection.sslmode")).is_some_and(|it| !["disable", "allow"].contains(&it));
    let mut all: Vec<(&'a str, Access)> = vec![(setting, access)];
    for (key, text) in config {
        if has_tls && text.starts_with('/') && TLS_FILES.iter().any(|end| key.ends_with(end)) {
            all.extend(Path::new(text).parent().map(|path| (key.as_str(), Access::Read(path.to_owned()))));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns what a config lacks, as `KEY VALUE`.
    fn lacking(plugin: &str, config: &str) -> Vec<String> {
        let pairs = config.split(' ').filter_map(|it| it.split_once('='));
        let config: Settings = pairs.map(|(key, text)| (key.to_owned(), text.to_owned())).collect();
        let found = needs(plugin, &config).into_iter().filter_map(|(_, access)| access.lacking_in(&config));
        found.map(|(key, value)| format!("{key} {}", value.unwrap_or_default())).collect()
    }

    #[test]
    fn each_connector_names_the_grant_that_it_lacks_until_it_has_it() {
        for (plugin, config, grant) in [
            ("file-source", "file=/var/log/app.log grants.read=/var/lo", "grants.read /var/log"),
            ("file-source", "file.pattern=/var/log/*.log", "grants.read /var/log"),
            ("file-sink", "file=/out/all grants.read=/out", "grants.write /out"),
            ("object-sink", "directory=/lake", "grants.write /lake"),
            ("object-source", "s3.bucket.name=b store.url=http://s3:9000", "grants.network s3:9000"),
            (
                "http-source",
                "url=https://API.example/a?b=c grants.network=api.example:80",
                "grants.network api.example:443",
            ),
            ("http-sink", "http.api.url=http://u:p@[::1]:81 grants.network=10.0.0.1:81", "grants.network [::1]:81"),
            ("mqtt-sink", "mqtt.server.uri=tcp://m grants.network=other:1883", "grants.network m:1883"),
            ("postgres-sink", "connection.url=jdbc:postgresql://db/shop", "grants.network db:5432"),
            ("postgres-cdc", "database.hostname=db database.port=5433", "grants.network db:5433"),
            ("redis-sink", "redis.uri=redis://:secret@cache redis.port=7000", "grants.network cache:7000"),
            ("syslog-source", "syslog.listen.address=0.0.0.0 syslog.port=5514", "grants.listen 0.0.0.0:5514"),
            ("http-sink", "http.api.url=https://a grants.network=a:443 http.ssl.ca=/tls/ca.pem", "grants.read /tls"),
        ] {
            assert_eq!(lacking(plugin, config), [grant], "{config}");
            assert_eq!(lacking(plugin, &format!("{config} {}", grant.replace(' ', "="))), [""; 0], "{config}");
        }
    }

    #[test]
    fn a_config_that_may_work_lacks_nothing() {
        for (plugin, config) in [
            ("file-source", "file=/var/log/app/a.log grants.write=/srv,/var/log/"),
            ("mqtt-sink", "mqtt.server.uri=tcp://127.0.0.1 grants.network=localhost:1883"),
            ("http-sink", "http.api.url=http://a grants.network=a:80 http.ssl.ca=/tls/ca.pem"),
            ("redis-sink", "redis.uri=redis://u:1/2@cache grants.network=cache:6379"),
            ("another-sink", "file=/out/all"),
        ] {
            assert_eq!(lacking(plugin, config), [""; 0], "{config}");
        }
    }
}
