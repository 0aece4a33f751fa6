//! The security settings of a Kafka client, under the keys of Java's clients and those of librdkafka.
//!
//! Other keys of producers and consumers have no effect, so the file of an application can be used as it is. No error
//! shows a password.

mod keys;
mod login;
mod path;

pub use keys::{ALLOW_PLAINTEXT, SECRET_KEYS, is_public, is_security_key, refusal};
pub use login::{Account, HttpUrl, InvalidUrl, Login, TokenEndpoint, TokenSource};
pub use path::path_segment;

use crate::kafka_keys::{KeyError, TlsSettings};
use crate::listeners::Protocol;
use millrace_metadata::Settings;
use millrace_plugin_types::FieldProblem;
use std::path::PathBuf;

const PROTOCOL: &str = "security.protocol";

/// How a client protects its connections, and who it is.
#[derive(Clone, Debug)]
pub struct ClientSecurity {
    /// The protocol of the Kafka listener.
    pub protocol: Protocol,
    /// The settings for connections with TLS.
    pub tls: TlsSettings,
    /// The credentials. They are present if the protocol has SASL. Otherwise they serve only the HTTP port.
    pub login: Option<Login>,
    /// Whether credentials may be sent to another machine by HTTP without TLS.
    pub allows_plain_http: bool,
}

impl ClientSecurity {
    /// Reads the settings. No file is opened.
    ///
    /// # Errors
    /// Fails with each key that is misspelled or not supported, or else with the first one that is wrong or missing.
    pub fn read(settings: &Settings) -> Result<Self, Vec<FieldProblem>> {
        let refused = |(key, text): (&String, &String)| Some(problem(key, keys::refusal(key, text.trim())?));
        let problems: Vec<_> = settings.iter().filter_map(refused).collect();
        if problems.is_empty() { Self::of(settings).map_err(|problem| vec![problem]) } else { Err(problems) }
    }

    fn of(settings: &Settings) -> Result<Self, FieldProblem> {
        let allows_plain_http = match get(settings, ALLOW_PLAINTEXT).map(str::to_lowercase) {
            None => false,
            Some(text) => text.parse().map_err(|_| problem(ALLOW_PLAINTEXT, "must be true or false"))?,
        };
        let (tls, login) = (tls_settings(settings)?, Login::read(settings, allows_plain_http)?);
        let choice = "write SASL_SSL, SSL, SASL_PLAINTEXT or PLAINTEXT, as the Kafka listener has it";
        let protocol = match get(settings, PROTOCOL) {
            Some(name) => Protocol::named(name).ok_or_else(|| problem(PROTOCOL, choice))?,
            None if login.is_some() || tls.keystore.is_some() || tls.truststore.is_some() => {
                return Err(problem(
                    PROTOCOL,
                    format!("missing, although there are settings of TLS or SASL: {choice}"),
                ));
            }
            None => Protocol::Plaintext,
        };
        if protocol.has_sasl() && login.is_none() {
            let reason =
                format!("{protocol} needs sasl.mechanism, and sasl.jaas.config or sasl.username and sasl.password");
            return Err(problem(PROTOCOL, reason));
        }
        Ok(Self { protocol, tls, login, allows_plain_http })
    }

    /// Returns the files that a client with these settings reads.
    pub fn files(&self) -> Vec<PathBuf> {
        let mut files: Vec<_> = self.tls.files().collect();
        match &self.login {
            Some(Login::Bearer { source: TokenSource::File(path), .. }) => files.push(path.clone()),
            Some(Login::Bearer { source: TokenSource::Endpoint(endpoint), .. }) => files.extend(endpoint.tls.files()),
            _ => {}
        }
        files
    }
}

/// Returns a value without the blanks around it. An empty one counts as not set.
pub fn get<'a>(settings: &'a Settings, key: &str) -> Option<&'a str> {
    settings.get(key).map(|text| text.trim()).filter(|text| !text.is_empty())
}

/// Returns the problem of a setting.
pub fn problem(key: &str, reason: impl ToString) -> FieldProblem {
    FieldProblem::new(key.to_owned(), reason.to_string())
}

fn tls_settings(settings: &Settings) -> Result<TlsSettings, FieldProblem> {
    let mut settings = settings.clone();
    // This is librdkafka's word for the certificates of the system.
    settings.retain(|key, text| key != "ssl.ca.location" || text.trim() != "probe");
    TlsSettings::from_properties(&settings).map_err(|error| match error {
        KeyError::Conflict { name, reason } | KeyError::Invalid { name, reason, .. } => problem(&name, reason),
        error => problem(PROTOCOL, error),
    })
}
