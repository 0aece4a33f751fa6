//! Writes the configs with which the clients of a user log in: one for Java's clients, one for librdkafka.
//!
//! They get the addresses and the trusted certificates of the caller's own config, and none of its credentials. The certificates are copied
//! to a PEM file, which both read, so no password of a trust store is passed on.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::joined;
use millrace_config::client::{ClientSecurity, Login};
use millrace_config::properties::Properties;
use millrace_files::client::{BOOTSTRAP, HTTP_URL};
use millrace_metadata::security::ScramMechanism;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{self, Path, PathBuf};

/// What the clients of a user need.
pub struct ClientSettings {
    user: String,
    password: String,
    group: Option<String>,
    bootstrap: String,
    http: String,
    has_tls: bool,
    checks_name: bool,
    mechanism: ScramMechanism,
    /// The trusted certificates in PEM, unless they are those of the system.
    trusted: Option<String>,
    /// What had to be guessed.
    pub warnings: Vec<String>,
}

impl ClientSettings {
    /// Returns the settings for a cluster with TLS and SCRAM. `authority` is the certificate of its authority in PEM.
    pub fn secured((user, password): (&str, &str), bootstrap: String, http: String, authority: &str) -> Self {
        Self {
            user: user.to_owned(),
            password: password.to_owned(),
            group: None,
            bootstrap,
            http,
            has_tls: true,
            checks_name: true,
            mechanism: ScramMechanism::Sha512,
            trusted: Some(authority.to_owned()),
            warnings: Vec::new(),
        }
    }

    /// Takes everything but the account from the connection of the caller.
    pub(super) fn new(
        account: (&str, &str),
        group: Option<String>,
        connection: &Connection,
        client: &Client,
    ) -> Result<Self, CliError> {
        let target = connection.target()?;
        let (security, mut bootstrap) = (target.security(), target.kafka.clone());
        if bootstrap.is_empty() {
            bootstrap = client.status()?.brokers.into_iter().map(|it| it.address).collect();
        }
        let (bootstrap, has_tls) = (bootstrap.join(","), security.is_some_and(|it| it.protocol.has_tls()));
        let own = security.filter(|it| it.protocol.has_sasl()).and_then(|it| it.login.as_ref());
        let (mechanism, warnings) = match own {
            Some(Login::Scram { mechanism, .. }) => (*mechanism, Vec::new()),
            _ => {
                let protocol = protocol(has_tls);
                let guess = format!(
                    "you do not log in by SCRAM yourself; check that {bootstrap} has {protocol} with SCRAM-SHA-512, or edit the configs"
                );
                (ScramMechanism::Sha512, vec![guess])
            }
        };
        Ok(Self {
            group,
            has_tls,
            checks_name: security.is_none_or(|it| it.tls.checks_name),
            mechanism,
            trusted: security.filter(|it| it.tls.truststore.is_some()).map(trusted).transpose()?,
            warnings,
            ..Self::secured(account, bootstrap, target.http()?.to_string(), "")
        })
    }

    /// Returns the entries that both kinds of clients have.
    fn common(&self) -> Vec<(&'static str, String)> {
        let mut entries = vec![
            (BOOTSTRAP, self.bootstrap.clone()),
            ("security.protocol", protocol(self.has_tls).to_owned()),
            ("sasl.mechanism", self.mechanism.name().to_owned()),
        ];
        entries.extend(self.group.clone().map(|group| ("group.id", group)));
        entries
    }

    fn for_java(&self, trusted: &Path) -> String {
        let quoted = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
        let (module, user) = ("org.apache.kafka.common.security.scram.ScramLoginModule", quoted(&self.user));
        let jaas = format!("{module} required username={user} password={};", quoted(&self.password));
        let mut entries = [self.common(), vec![("sasl.jaas.config", jaas), (HTTP_URL, self.http.clone())]].concat();
        if self.trusted.is_some() {
            entries.push(("ssl.truststore.type", "PEM".to_owned()));
            entries.push(("ssl.truststore.location", trusted.display().to_string()));
        }
        entries.extend((!self.checks_name).then(|| ("ssl.endpoint.identification.algorithm", String::new())));
        let mut properties = Properties::default();
        properties.values.extend(entries.into_iter().map(|(key, value)| (key.to_owned(), value)));
        properties.text()
    }

    fn for_librdkafka(&self, trusted: &Path) -> String {
        let account = vec![("sasl.username", self.user.clone()), ("sasl.password", self.password.clone())];
        let mut entries = [self.common(), account].concat();
        entries.extend(self.trusted.as_ref().map(|_| ("ssl.ca.location", trusted.display().to_string())));
        entries.extend((!self.checks_name).then(|| ("ssl.endpoint.identification.algorithm", "none".to_owned())));
        entries.into_iter().map(|(key, value)| format!("{key}={value}\n")).collect()
    }
}

const fn protocol(has_tls: bool) -> &'static str {
    if has_tls { "SASL_SSL" } else { "SASL_PLAINTEXT" }
}

fn trusted(security: &ClientSecurity) -> Result<String, CliError> {
    let client = millrace_tls::Client::new(&security.tls).map_err(CliError::new)?;
    let pem = client.trusted().iter().map(|certificate| {
        let lines = joined(certificate.der.chunks(48).map(|bytes| STANDARD.encode(bytes)), "\n");
        format!("-----BEGIN CERTIFICATE-----\n{lines}\n-----END CERTIFICATE-----\n")
    });
    Ok(pem.collect())
}

/// Files that are written as drafts, and get their names when the broker has the password.
pub struct ClientConfigs(Vec<PathBuf>);

impl ClientConfigs {
    /// Writes the drafts, which only their owner can read.
    pub fn prepare(settings: &ClientSettings, dir: &Path, replaces: bool) -> Result<Self, CliError> {
        let safe = |(at, char): (usize, char)| match char {
            '.' | '-' if at > 0 => char,
            _ if char.is_alphanumeric() => char,
            _ => '_',
        };
        let stem: String = settings.user.chars().enumerate().map(safe).collect();
        let failed = |error| CliError::of_path(dir, error).next("name another directory with --out DIR");
        fs::create_dir_all(dir).map_err(failed)?;
        let [java, librdkafka, trusted] =
            ["properties", "librdkafka.conf", "ca.pem"].map(|end| dir.join(format!("{stem}.{end}")));
        let whole = path::absolute(&trusted).map_err(failed)?;
        let mut files = vec![(java, settings.for_java(&whole)), (librdkafka, settings.for_librdkafka(&whole))];
        files.extend(settings.trusted.clone().map(|pem| (trusted, pem)));
        let mut written = Self(Vec::new());
        for (path, text) in files {
            let result = match path.exists() && !replaces {
                true => Err(CliError::of_path(&path, "the file exists")),
                false => write_new(&draft(&path), &text).map_err(|error| CliError::of_path(&draft(&path), error)),
            };
            result
                .inspect_err(|_| written.discard())
                .map_err(|it| it.next("remove it, or name another directory with --out DIR"))?;
            written.0.push(path);
        }
        Ok(written)
    }

    /// Returns the paths of the drafts for a message.
    pub(super) fn drafts(&self) -> String {
        joined(self.0.iter().map(|path| draft(path).display().to_string()), ", ")
    }

    /// Removes the drafts.
    pub(super) fn discard(&self) {
        self.0.iter().for_each(|path| drop(fs::remove_file(draft(path))));
    }

    /// Gives the drafts their names. Returns those for Java, for librdkafka, and of the certificates if there are any.
    pub fn complete(self) -> Result<Vec<String>, CliError> {
        for path in &self.0 {
            let kept = || format!("the change is made; the configs are in {}", self.drafts());
            fs::rename(draft(path), path).map_err(|error| CliError::of_path(path, error).next(kept()))?;
        }
        Ok(self.0.iter().map(|path| path.display().to_string()).collect())
    }
}

fn draft(path: &Path) -> PathBuf {
    path.with_added_extension("new")
}

/// A draft that exists may have the only copy of a password.
fn write_new(path: &Path, text: &str) -> std::io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all())
}
