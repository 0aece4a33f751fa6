//! The `[bucket]` table of a node file. No error shows a secret.
//!
//! ```toml
//! [bucket]
//! url = "s3://backups/production"      # or az://CONTAINER/PREFIX, gs://BUCKET/PREFIX, file:PATH
//! key = "${file:/etc/millrace/bucket.key}"
//! region = "eu-west-1"
//! workload-identity = true
//! ```
//!
//! Credentials come from the table, or else from the provider's standard variables. With `workload-identity` they come from
//! neither.

use crate::NodeOptions;
use crate::document::Section;
use crate::environment::Environment;
use crate::secrets::{NEEDS_REFERENCE, with_secrets};
use millrace_config::bucket::{
    BucketOptions, CloudOptions, CloudUrl, Credentials, KEY_ADVICE, Location, Provider, ReadReplicaOptions,
    StoreOptions, WORKLOAD_VARIABLES, check_key, virtual_host,
};
use millrace_config::client::HttpUrl;
use millrace_config::kafka_keys::{Proxy, TlsSettings};
use millrace_config::registries::context_named;
use millrace_config::topic_name::check_topic_name;
use millrace_config::{FileLocation, units};
use millrace_connector_config::ConnectorPolicy;
use millrace_metadata::security::Hidden;
use millrace_model::IntoOrdered as _;
use millrace_secrets::{has_references, references};
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

const URLS: &str = "write s3://BUCKET/PREFIX, az://CONTAINER/PREFIX, gs://BUCKET/PREFIX or file:PATH";
const ALL: &[Provider] = &[Provider::S3, Provider::Azure, Provider::Google];
/// The keys with credentials, each with its provider.
const CREDENTIALS: [(&str, &[Provider]); 6] = [
    ("access-key-id", &[Provider::S3]),
    ("secret-access-key", &[Provider::S3]),
    ("session-token", &[Provider::S3]),
    ("account-key", &[Provider::Azure]),
    ("sas-token", &[Provider::Azure]),
    ("service-account", &[Provider::Google]),
];
/// The other keys that only some stores have.
const OF_CLOUDS: [(&str, &[Provider]); 9] = [
    ("endpoint", ALL),
    ("virtual-host", &[Provider::S3]),
    ("proxy", ALL),
    ("region", &[Provider::S3]),
    ("account", &[Provider::Azure]),
    ("workload-identity", ALL),
    ("kms-key", &[Provider::S3, Provider::Google]),
    ("authority", ALL),
    ("allow-plaintext", ALL),
];

/// Reads the table. Paths are relative to `base`. The connectors lose their access to the bucket and to its secrets.
pub(crate) fn read(
    section: Section<'_, '_>,
    (base, environment): (&Path, &Environment),
    connectors: &mut ConnectorPolicy,
) -> Option<BucketOptions> {
    let mut table = Table { section, base, environment, private_files: Vec::new(), private_variables: Vec::new() };
    let options = table.options();
    table.finish(connectors);
    options
}

/// Reads the `[[read-replica]]` tables, like [`read`].
pub(crate) fn read_replicas(
    root: &Section<'_, '_>,
    (base, environment): (&Path, &Environment),
    connectors: &mut ConnectorPolicy,
) -> Vec<ReadReplicaOptions> {
    let mut all = Vec::new();
    for section in root.tables("read-replica") {
        let mut table = Table { section, base, environment, private_files: Vec::new(), private_variables: Vec::new() };
        all.extend(table.read_replica(&all));
        table.finish(connectors);
    }
    all
}

/// Refuses a bucket within a data directory, which is emptied to replace a disk and before a restore.
pub(crate) fn check_place(options: &NodeOptions) -> Result<(), String> {
    let Some(Location::Directory(bucket)) = options.bucket.as_ref().map(|it| it.store.location()) else {
        return Ok(());
    };
    let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let leaves = |rest: &Path| rest.components().any(|part| part == Component::ParentDir);
    let mut dirs = std::iter::once(&options.data_dir).chain(&options.further_data_dirs);
    match dirs.find(|dir| absolute(bucket).strip_prefix(absolute(dir)).is_ok_and(|rest| !leaves(rest))) {
        Some(dir) => Err(format!(
            "the bucket {} is within the data directory {}, and would be lost with it; choose another directory",
            bucket.display(),
            dir.display()
        )),
        None => Ok(()),
    }
}

struct Table<'s, 'a, 'e> {
    section: Section<'s, 'a>,
    base: &'e Path,
    environment: &'e Environment,
    private_files: Vec<PathBuf>,
    private_variables: Vec<String>,
}

fn hidden(text: String) -> Hidden {
    Hidden(text.into_bytes())
}

fn bucket_key(text: &str) -> Result<Hidden, String> {
    let key = Hidden(text.into());
    check_key(&key).map_err(|error| error.to_string())?;
    Ok(key)
}

/// Refuses what cannot be in a header.
fn word(text: &str) -> Result<String, String> {
    let is_word = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
    if is_word { Ok(text.to_owned()) } else { Err("must be one word of ASCII characters".to_owned()) }
}

/// Refuses what cannot be a part of a host name.
fn label(text: &str) -> Result<String, String> {
    let is_label = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if is_label { Ok(text.to_owned()) } else { Err("may have only letters, digits, '-' and '_'".to_owned()) }
}

/// Refuses what cannot begin the name of a topic.
fn topic_prefix(text: &str) -> Result<String, String> {
    let advice = "must begin a topic name: use up to 248 letters, digits, '.', '_' and '-', without __ at the start";
    check_topic_name(&format!("{text}a")).map(|()| text.to_owned()).map_err(|_| advice.to_owned())
}

fn endpoint(text: &str) -> Result<HttpUrl, String> {
    let url = text.parse::<HttpUrl>().map_err(|error| error.to_string())?;
    if url.path.contains(['?', '#']) { Err("must be a URL without ? and #".to_owned()) } else { Ok(url) }
}

impl Table<'_, '_, '_> {
    fn finish(self, connectors: &mut ConnectorPolicy) {
        *connectors = std::mem::take(connectors).without(self.private_files).without_variables(self.private_variables);
        self.section.finish();
    }

    fn options(&mut self) -> Option<BucketOptions> {
        self.section.require("url", format!("missing: {URLS}"));
        self.section.require("key", format!("missing: it encrypts the metadata in the bucket; {KEY_ADVICE}"));
        let store = self.store();
        let key = self.secret("key", bucket_key);
        let time = |key, bounds| self.section.quantity(key, units::duration, bounds).map(|it| it.value);
        let size = |key, bounds| self.section.quantity(key, units::bytes, bounds).map(|it| it.value);
        let (interval, keep) = (time("interval", ["100ms", "1d"]), time("keep", ["1s", "3650d"]));
        let (cache_bytes, part_bytes) = (size("cache", ["16MiB", "65536GiB"]), size("part-size", ["1KiB", "256MiB"]));
        let part_age = time("part-age", ["100ms", "7d"]);
        let versions_kept = time("versions-kept", ["0s", "36500d"]);
        let defaults = BucketOptions::new(store?, key?);
        Some(BucketOptions {
            interval: interval.unwrap_or(defaults.interval),
            keep: keep.unwrap_or(defaults.keep),
            cache_bytes: cache_bytes.unwrap_or(defaults.cache_bytes),
            part_bytes: part_bytes.unwrap_or(defaults.part_bytes),
            part_age: part_age.unwrap_or(defaults.part_age),
            versions_kept,
            ..defaults
        })
    }

    fn read_replica(&mut self, others: &[ReadReplicaOptions]) -> Option<ReadReplicaOptions> {
        self.section.require("url", format!("missing: {URLS}"));
        self.section.require("topics", "missing: list the topics of the other cluster that this one serves");
        if !self.section.is_on("raw-records") {
            self.section.complain_of_table(
                "a read replica serves records as they are stored, also the fields that the ACLs and views of the other \
                 cluster hide; protect it in this cluster, and confirm that with raw-records = true",
            );
        }
        let store = self.store();
        let prefix = self.section.parsed("prefix", topic_prefix).map(|it| it.value).unwrap_or_default();
        let originals = self.section.texts("topics").map(|it| it.value);
        if originals.as_ref().is_some_and(Vec::is_empty) {
            self.section.complain("topics", "is empty; list the topics of the other cluster that this one serves");
        }
        let originals = originals.unwrap_or_default();
        let topics = originals.into_iter().map(|it| (format!("{prefix}{it}"), it)).into_map();
        for name in topics.keys() {
            if name.starts_with("__") || others.iter().any(|other| other.topics.contains_key(name)) {
                self.section.complain("topics", format!("the name {name} is reserved or taken; choose a prefix"));
            } else if let Err(reason) = check_topic_name(name) {
                self.section.complain("topics", reason);
            }
        }
        let interval = self.section.quantity("interval", units::duration, ["100ms", "1d"]);
        let cache = self.section.quantity("cache", units::bytes, ["16MiB", "65536GiB"]);
        let interval = interval.map_or(Duration::from_secs(1), |it| it.value);
        let key = self.secret("key", bucket_key);
        let schema_context = self.section.parsed("schema-context", context_named).map(|context| context.value);
        if schema_context.is_some() && !self.section.has("key") {
            self.section
                .complain("schema-context", "has no effect without `key`, which decrypts the schemas; add that");
        }
        let cache_bytes = cache.map_or(1 << 30, |it| it.value);
        let max_age = self.section.quantity("max-age", units::duration, ["1s", "3650d"]);
        let max_age = max_age.map_or(Duration::from_hours(1), |it| it.value);
        Some(ReadReplicaOptions { store: store?, topics, key, schema_context, max_age, interval, cache_bytes })
    }

    fn store(&mut self) -> Option<StoreOptions> {
        let url = self.section.text("url").map(|url| url.value);
        let given = Vec::from_iter(OF_CLOUDS.into_iter().chain(CREDENTIALS).filter(|&(key, _)| self.section.has(key)));
        let url = url?;
        let directory = url.strip_prefix("file://").filter(|path| path.starts_with('/'));
        let directory = directory.or(url.strip_prefix("file:").filter(|it| !it.is_empty() && !it.starts_with("//")));
        let cloud = CloudUrl::parse(&url);
        if directory.is_none() && cloud.is_none() {
            self.section.complain("url", format!("{URLS}; names in a bucket have letters, digits and . _ - ="));
            return None;
        }
        let provider = cloud.as_ref().map(|url| url.provider);
        for (key, _) in given.into_iter().filter(|(_, all)| provider.is_none_or(|it| !all.contains(&it))) {
            let advice = match (key, provider) {
                ("kms-key", Some(Provider::Azure)) => "choose the key in the default encryption scope of the container",
                _ => "remove it",
            };
            let scheme = provider.map_or("file", Provider::scheme);
            self.section.complain(key, format!("has no effect with a URL that begins with {scheme}; {advice}"));
        }
        if let Some(cloud) = cloud {
            return self.cloud(cloud).map(StoreOptions::cloud);
        }
        let path = self.base.join(directory?);
        self.private_files.push(path.clone());
        Some(StoreOptions::directory(&path))
    }

    fn cloud(&mut self, url: CloudUrl) -> Option<CloudOptions> {
        let (endpoints, regions, accounts): (&[&str], &[&str], &[&str]) = match url.provider {
            Provider::S3 => (&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"], &["AWS_REGION", "AWS_DEFAULT_REGION"], &[]),
            Provider::Azure => (&[], &[], &["AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_ACCOUNT_NAME"]),
            Provider::Google => (&[], &[], &[]),
        };
        let endpoint = self.setting("endpoint", endpoints, endpoint);
        let allows_plaintext = self.section.is_on("allow-plaintext");
        let proxy = self.proxy();
        let is_local = |url: &HttpUrl| url.address.is_loopback() && proxy.iter().all(|it| it.address.is_loopback());
        if let Some(url) = endpoint.as_ref().filter(|it| !it.has_tls && !is_local(it) && !allows_plaintext) {
            let reason = format!("the records would go to {url} unencrypted; use https, or set allow-plaintext = true");
            self.section.complain("endpoint", reason);
        }
        // Amazon's own endpoint gets the bucket in the host anyway.
        let is_virtual_host = self.section.is_on("virtual-host");
        if is_virtual_host
            && let Some(endpoint) = &endpoint
            && let Err(reason) = virtual_host(endpoint, &url.bucket)
        {
            self.section.complain("virtual-host", reason);
        }
        let (region, account) = (self.setting("region", regions, label), self.setting("account", accounts, label));
        if url.provider == Provider::Azure && account.is_none() {
            self.section.require("account", "missing: write the name of the storage account");
        }
        let kms_key = self.setting("kms-key", &[], word);
        let authority = self.section.text("authority").map(|path| ("ssl.truststore.location".to_owned(), path.value));
        let tls = TlsSettings::from_properties(&authority.into_map());
        let tls = tls.map_err(|_| self.section.complain("authority", "must be the path of a file, not its content"));
        let tls = tls.ok().map(|tls| tls.relative_to(self.base));
        self.private_files.extend(tls.iter().flat_map(TlsSettings::files));
        let credentials = self.credentials(url.provider)?;
        Some(CloudOptions { url, endpoint, region, account, credentials, kms_key, tls: tls?, is_virtual_host, proxy })
    }

    /// The URL is a secret if it has a password. `HTTPS_PROXY` is not read unasked: a node that has it for another purpose
    /// may be unable to reach its store through that proxy.
    fn proxy(&mut self) -> Option<Proxy> {
        let parse = |text: &str| Proxy::parse(text).ok_or_else(|| Proxy::FORM.to_owned());
        let text = self.section.text("proxy")?.value;
        if has_references(&text) || text.contains('@') {
            self.secret("proxy", parse)
        } else {
            self.section.parsed("proxy", parse).map(|it| it.value)
        }
    }

    fn credentials(&mut self, provider: Provider) -> Option<Credentials> {
        let written = CREDENTIALS.into_iter().find(|&(key, all)| all.contains(&provider) && self.section.has(key));
        let has_identity = self.section.is_on("workload-identity");
        match written {
            Some((key, _)) if has_identity => {
                self.section.complain(key, "cannot be combined with workload-identity = true; remove one of them");
                None
            }
            Some(_) => self.written_credentials(provider),
            None if has_identity => self.workload(provider),
            None => self.standard_credentials(provider).or_else(|| {
                let (keys, variables) = match provider {
                    Provider::S3 => {
                        ("access-key-id and secret-access-key", "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
                    }
                    Provider::Azure => ("account-key or sas-token", "AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN"),
                    Provider::Google => ("service-account", "GOOGLE_APPLICATION_CREDENTIALS"),
                };
                self.section.complain_of_table(format!(
                    "the credentials are missing: write {keys}, set {variables} in the environment, or write \
                     workload-identity = true to use the identity of the machine or the pod"
                ));
                None
            }),
        }
    }

    fn written_credentials(&mut self, provider: Provider) -> Option<Credentials> {
        match provider {
            Provider::S3 => {
                for key in ["access-key-id", "secret-access-key"] {
                    self.section.require(key, "missing: an access key has access-key-id and secret-access-key");
                }
                let id = self.section.parsed("access-key-id", |text| word(with_secrets(text)?.trim()));
                let secret = self.secret("secret-access-key", word).map(hidden);
                let session_token = self.secret("session-token", word).map(hidden);
                Some(Credentials::AccessKey { id: id?.value, secret: secret?, session_token })
            }
            Provider::Azure => {
                let key = self.secret("account-key", word).map(hidden).map(Credentials::AccountKey);
                let token = self.secret("sas-token", word).map(hidden).map(Credentials::SasToken);
                if key.is_some() && token.is_some() {
                    self.section.complain("sas-token", "cannot be combined with account-key; remove one of them");
                }
                key.or(token)
            }
            Provider::Google => {
                self.secret("service-account", |json| Ok(Hidden(json.into()))).map(Credentials::ServiceAccount)
            }
        }
    }

    fn standard_credentials(&mut self, provider: Provider) -> Option<Credentials> {
        match provider {
            Provider::S3 => Some(Credentials::AccessKey {
                id: self.variable(&["AWS_ACCESS_KEY_ID"], word)?,
                secret: self.secret_variable(&["AWS_SECRET_ACCESS_KEY"])?,
                session_token: self.secret_variable(&["AWS_SESSION_TOKEN"]),
            }),
            Provider::Azure => {
                if let Some(key) = self.secret_variable(&["AZURE_STORAGE_KEY", "AZURE_STORAGE_ACCOUNT_KEY"]) {
                    return Some(Credentials::AccountKey(key));
                }
                if let Some(token) = self.secret_variable(&["AZURE_STORAGE_SAS_TOKEN"]) {
                    return Some(Credentials::SasToken(token));
                }
                Some(Credentials::Application {
                    tenant: self.variable(&["AZURE_TENANT_ID"], word)?,
                    id: self.variable(&["AZURE_CLIENT_ID"], word)?,
                    secret: self.secret_variable(&["AZURE_CLIENT_SECRET"])?,
                    authority_host: self.variable(&["AZURE_AUTHORITY_HOST"], word),
                })
            }
            Provider::Google => {
                let path = PathBuf::from(self.environment.standard("GOOGLE_APPLICATION_CREDENTIALS")?);
                self.private_files.push(path.clone());
                Some(Credentials::CredentialsFile(path))
            }
        }
    }

    fn workload(&mut self, provider: Provider) -> Option<Credentials> {
        let environment = self.environment;
        let all = WORKLOAD_VARIABLES.into_iter().filter_map(|it| Some((it, environment.standard(it)?.to_owned())));
        let variables = all.into_map();
        let has = |name: &str| variables.contains_key(name);
        let is_of_container = has("AWS_WEB_IDENTITY_TOKEN_FILE") && has("AWS_ROLE_ARN")
            || has("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
            || has("AWS_CONTAINER_CREDENTIALS_FULL_URI") && has("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
        let is_disabled =
            environment.standard("AWS_EC2_METADATA_DISABLED").is_some_and(|it| it.eq_ignore_ascii_case("true"));
        if provider == Provider::S3 && is_disabled && !is_of_container {
            let reason = "AWS_EC2_METADATA_DISABLED forbids the role of the instance, and no variable names that of a \
                          pod or a task; unset it, or use an access key";
            self.section.complain("workload-identity", reason);
            return None;
        }
        let token_files = variables.iter().filter(|(name, _)| name.ends_with("_TOKEN_FILE"));
        self.private_files.extend(token_files.map(|(_, path)| PathBuf::from(path)));
        // Azure's App Service has the secret for its identity in it.
        self.private_variables.push("IDENTITY_HEADER".to_owned());
        Some(Credentials::Workload(variables))
    }

    /// Reads a key, or else the first of some standard variables that is set.
    fn setting<T>(&self, key: &'static str, names: &[&str], parse: fn(&str) -> Result<T, String>) -> Option<T> {
        if self.section.has(key) {
            self.section.parsed(key, parse).map(|it| it.value)
        } else {
            self.variable(names, parse)
        }
    }

    fn variable<T>(&self, names: &[&str], parse: fn(&str) -> Result<T, String>) -> Option<T> {
        let (name, text) = names.iter().find_map(|name| Some((name, self.environment.standard(name)?)))?;
        parse(text).map_err(|reason| self.section.complain_of_table(format!("the variable {name} {reason}"))).ok()
    }

    fn secret_variable(&mut self, names: &[&str]) -> Option<Hidden> {
        let secret = self.variable(names, word)?;
        self.private_variables.extend(names.iter().map(|name| (*name).to_owned()));
        Some(hidden(secret))
    }

    /// Reads a key that refers to a secret. In the key's own variable, the secret can also stand by itself.
    fn secret<T>(&mut self, key: &'static str, parse: fn(&str) -> Result<T, String>) -> Option<T> {
        let text = self.section.text(key)?;
        let is_variable = text.place == FileLocation::variable(&text.place.key);
        self.private_variables.extend(is_variable.then(|| text.place.key.clone()));
        for reference in references(&text.value) {
            self.private_variables.extend(reference.strip_prefix("env:").map(str::to_owned));
            let file = reference.strip_prefix("file:").and_then(|place| place.split(':').next());
            self.private_files.extend(file.map(PathBuf::from));
        }
        let secret = if has_references(&text.value) {
            with_secrets(&text.value).map_err(|reason| format!("the secret is missing or unreadable: {reason}"))
        } else if is_variable {
            Ok(text.value)
        } else {
            Err(NEEDS_REFERENCE.to_owned())
        };
        // A secret must be the same whether it comes from a variable or from a file, which loses its line break.
        secret.and_then(|secret| parse(secret.trim())).map_err(|reason| self.section.complain(key, reason)).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Overrides;
    use millrace_secrets::SecretSources;

    const KEY: &str = "hunter2-0123456789abcdef0123456789";
    const ACCESS_KEY: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "hunter2")];

    fn node(lines: &str, variables: &[(&str, &str)]) -> Result<NodeOptions, String> {
        let variables = [("MILLRACE_BUCKET_KEY", KEY)].into_iter().chain(variables.iter().copied());
        let environment = Environment::new(variables.map(|(name, text)| (name.to_owned(), text.to_owned())));
        let (text, overrides) = (format!("[bucket]\n{lines}"), Overrides { environment, ..Overrides::default() });
        let options = NodeOptions::from_text(Some(("node.toml", text.as_str(), Path::new("/etc"))), &overrides);
        assert!(!format!("{options:?}{overrides:?}").contains("hunter2"), "{options:?}");
        options.map_err(|problems| problems.to_string())
    }

    fn cloud(lines: &str, variables: &[(&str, &str)]) -> CloudOptions {
        match node(lines, variables).unwrap().bucket.unwrap().store.location() {
            Location::Cloud(cloud) => CloudOptions::clone(cloud),
            Location::Directory(path) => panic!("{path:?}"),
        }
    }

    #[test]
    fn a_directory_is_relative_to_the_file_and_has_the_defaults() {
        for (url, path) in [("file:b", "/etc/b"), ("file:/b", "/b"), ("file:///b", "/b")] {
            let bucket = node(&format!("url = '{url}'"), &[]).unwrap().bucket.unwrap();
            assert_eq!(bucket.store.url(), format!("file://{path}"));
            assert_eq!(bucket, BucketOptions::directory(Path::new(path), KEY));
        }
    }

    #[test]
    fn a_directory_within_the_data_directory_is_refused() {
        let data = std::path::absolute(node("url = 'file:b'", &[]).unwrap().data_dir).unwrap();
        let with = |rest: &str| node(&format!("url = 'file:{}{rest}'", data.display()), &[]);
        assert!(with("/bucket").unwrap_err().contains("is within the data directory"));
        assert!(with("-bucket").is_ok() && with("/../bucket").is_ok());
    }

    #[test]
    fn a_read_replica_needs_topics_and_valid_names() {
        let table = "url = 'file:b'\n[[read-replica]]\nurl = 'file:other'\nraw-records = true";
        let with = |lines: &str| node(&format!("{table}\n{lines}"), &[]);
        assert!(with("topics = ['orders']\nprefix = 'eu.'").unwrap().read_replicas[0].topics.contains_key("eu.orders"));
        for (lines, expected) in [
            ("topics = []", "is empty"),
            ("topics = ['orders']\nprefix = 'eu/'", "must begin a topic name"),
            ("topics = ['orders']\nprefix = '__'", "must begin a topic name"),
            ("topics = ['new orders']", "is not a topic name"),
            ("topics = ['orders']\nschema-context = 'east'", "has no effect without `key`"),
            ("topics = ['orders']\nkey = 'a secret in the file'", "must refer to its secret"),
        ] {
            let refusal = with(lines).unwrap_err();
            assert!(refusal.contains(expected), "{refusal}");
        }
    }

    #[test]
    fn the_variables_of_a_provider_configure_no_bucket() {
        let environment = Environment::new(ACCESS_KEY.map(|(name, text)| (name.to_owned(), text.to_owned())));
        assert_eq!(environment.names().count(), 0);
        let options = NodeOptions::from_text(None, &Overrides { environment, ..Overrides::default() }).unwrap();
        assert_eq!(options.bucket, None);
    }

    #[test]
    fn the_table_takes_precedence_over_the_standard_variables() {
        let standard = [ACCESS_KEY[0], ACCESS_KEY[1], ("AWS_REGION", "eu-west-1"), ("AWS_SESSION_TOKEN", "t")];
        let key = |id: &str, secret: &str, token: Option<&str>| Credentials::AccessKey {
            id: id.to_owned(),
            secret: Hidden(secret.into()),
            session_token: token.map(|it| Hidden(it.into())),
        };
        let found = cloud("url = 's3://b/p'", &standard);
        assert_eq!((found.region.as_deref(), found.credentials), (Some("eu-west-1"), key("id", "hunter2", Some("t"))));

        let variables = [&standard[..], &[("MILLRACE_BUCKET_SECRET_ACCESS_KEY", "own ")]].concat();
        let found = cloud("url = 's3://b/p'\nregion = 'auto'\naccess-key-id = 'other'", &variables);
        assert_eq!((found.region.as_deref(), found.credentials), (Some("auto"), key("other", "own", None)));
    }

    #[test]
    fn the_identity_of_a_workload_is_used_only_if_it_is_switched_on() {
        let pod = [("AWS_ROLE_ARN", "role"), ("AWS_WEB_IDENTITY_TOKEN_FILE", "/token"), ("AZURE_CLIENT_ID", "id")];
        for url in ["url = 's3://b'", "url = 'az://b'\naccount = 'a'", "url = 'gs://b'"] {
            for variables in [&pod[..], &[], &ACCESS_KEY[..1]] {
                assert!(node(url, variables).unwrap_err().contains("the credentials are missing"), "{url}");
            }
            let found = cloud(&format!("{url}\nworkload-identity = true"), &pod).credentials;
            assert_eq!(found, Credentials::Workload(pod.map(|(name, text)| (name, text.to_owned())).into()));
        }
        let refusal = node("url = 's3://b'\nworkload-identity = true", &[("AWS_EC2_METADATA_DISABLED", "true")]);
        assert!(refusal.unwrap_err().contains("forbids the role of the instance"));
    }

    #[test]
    fn a_weak_key_and_an_endpoint_without_tls_are_refused_also_in_variables() {
        let refusal = node("url = 'file:b'", &[("MILLRACE_BUCKET_KEY", "hunter2")]).unwrap_err();
        assert!(refusal.starts_with("environment: MILLRACE_BUCKET_KEY: the key is too weak"), "{refusal}");
        let variables = [ACCESS_KEY[0], ACCESS_KEY[1], ("AWS_ENDPOINT_URL", "http://store.example")];
        assert!(node("url = 's3://b'", &variables).unwrap_err().contains("set allow-plaintext = true"));
        assert!(cloud("url = 's3://b'\nallow-plaintext = true", &variables).endpoint.is_some());
    }

    #[test]
    fn a_proxy_is_used_only_if_it_is_named_and_its_password_is_a_secret() {
        let with = |variable| [ACCESS_KEY[0], ACCESS_KEY[1], variable];
        let url = "http://user:hunter2@proxy.test:3128";
        assert_eq!(cloud("url = 's3://b'", &with(("HTTPS_PROXY", url))).proxy, None);
        assert_eq!(cloud("url = 's3://b'", &with(("MILLRACE_BUCKET_PROXY", url))).proxy, Proxy::parse(url));
        assert!(cloud("url = 's3://b'\nproxy = 'http://proxy.test:3128'", &ACCESS_KEY).proxy.is_some());
        for (lines, expected) in [
            (format!("proxy = '{url}'").as_str(), "must refer to its secret"),
            ("proxy = 'socks5://proxy.test'", "must be http://HOST:PORT"),
            ("proxy = 'http://proxy.test'\nendpoint = 'http://localhost'", "set allow-plaintext = true"),
        ] {
            let refusal = node(&format!("url = 's3://b'\n{lines}"), &ACCESS_KEY).unwrap_err();
            assert!(refusal.contains(expected), "{refusal}");
        }
    }

    #[test]
    fn a_virtual_host_needs_a_name() {
        let lines = |endpoint: &str| format!("url = 's3://b'\nvirtual-host = true\nendpoint = '{endpoint}'");
        assert!(cloud(&lines("https://store.test"), &ACCESS_KEY).is_virtual_host);
        for endpoint in ["https://127.0.0.1", "https://[::1]:9000"] {
            assert!(node(&lines(endpoint), &ACCESS_KEY).unwrap_err().contains("IP address"));
        }
    }

    #[test]
    fn no_connector_reaches_the_secrets_or_the_directory_of_the_bucket() {
        let dir = tempfile::tempdir().unwrap();
        let [key, other, head] = ["key", "other", "bucket/head"].map(|it| format!("{}/{it}", dir.path().display()));
        std::fs::create_dir(dir.path().join("bucket")).unwrap();
        [&key, &other, &head].iter().for_each(|path| std::fs::write(path, format!("{KEY}\n")).unwrap());
        let url = format!("url = 'file:{}/bucket'", dir.path().display());
        let options = node(&url, &[("MILLRACE_BUCKET_KEY", format!("${{file:{key}}}").as_str())]).unwrap();
        assert_eq!(options.bucket.unwrap().key, Hidden(KEY.into()));
        assert_eq!([&key, &other, &head].map(|path| options.connectors.file(path).is_ok()), [false, true, false]);

        let connectors = node("url = 's3://b'", &ACCESS_KEY).unwrap().connectors;
        let names = ["MILLRACE_BUCKET_KEY", "AWS_SECRET_ACCESS_KEY", "AWS_REGION"];
        assert_eq!(names.map(|name| connectors.variable(name).is_ok()), [false, false, true]);
    }
}
