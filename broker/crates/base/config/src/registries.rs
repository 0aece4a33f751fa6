//! Schema registries outside of the cluster: where they are, and how to log in. No error shows a secret.

use crate::client::{ALLOW_PLAINTEXT, Account, HttpUrl, TokenSource, problem};
use crate::kafka_keys::{KeyError, TlsSettings, list_items};
use millrace_metadata::Settings;
use millrace_metadata::security::Hidden;
use millrace_model::IntoOrdered as _;
use millrace_plugin_types::FieldProblem;
use std::collections::BTreeMap;
use thiserror::Error;

/// The value of `millrace.schema.registry` that means the registry of the cluster.
pub const BUILT_IN: &str = "built-in";
/// The key with the addresses of a registry.
pub const URL: &str = "schema.registry.url";
/// The keys whose values are secret, besides those of TLS.
pub const SECRETS: [&str; 2] = [USER_INFO, TOKEN];
/// The key with `USER:PASSWORD`.
pub const USER_INFO: &str = "basic.auth.user.info";
/// The key with a bearer token.
pub const TOKEN: &str = "bearer.auth.token";
/// The prefix that each key may have.
pub const PREFIX: &str = "schema.registry.";

/// What a request shows to a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegistryLogin {
    /// A user and a password.
    Basic(Account),
    /// A token.
    Bearer(Hidden),
}

/// How to reach a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistrySettings {
    /// Its addresses. There is at least one.
    pub urls: Vec<HttpUrl>,
    /// The credentials.
    pub login: Option<RegistryLogin>,
    /// The settings for HTTPS.
    pub tls: TlsSettings,
}

/// The reason why properties do not describe a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegistrySettingsError {
    /// A key is wrong or missing.
    Invalid(FieldProblem),
    /// The credentials would go to this address without TLS.
    Unencrypted(String),
}

impl RegistrySettingsError {
    /// Returns the key and the reason. `permission` says how the caller's kind of file allows plaintext.
    pub fn into_problem(self, permission: &str) -> FieldProblem {
        match self {
            Self::Invalid(problem) => problem,
            Self::Unencrypted(url) => {
                problem(URL, format!("the credentials would go to {url} unencrypted; use https, or {permission}"))
            }
        }
    }

    /// Like [`Self::into_problem`], for properties whose keys begin with a prefix.
    pub fn into_problem_of_properties(self, prefix: &str) -> FieldProblem {
        self.into_problem(&format!("set {prefix}{ALLOW_PLAINTEXT}=true"))
    }
}

impl From<FieldProblem> for RegistrySettingsError {
    fn from(problem: FieldProblem) -> Self {
        Self::Invalid(problem)
    }
}

impl RegistrySettings {
    /// Reads the properties of Confluent's clients, in which the references to secrets are resolved. Each key can begin with `schema.registry.`,
    /// and those of TLS must, because the others are meant for Kafka. No file is opened.
    ///
    /// # Errors
    /// Fails with the first key that is wrong or missing.
    pub fn read(properties: &Settings) -> Result<Self, RegistrySettingsError> {
        let get = |key: &str| {
            let found = properties.get(&format!("{PREFIX}{key}")).or_else(|| properties.get(key));
            found.map(|text| text.trim()).filter(|text| !text.is_empty())
        };
        let urls = urls(get(URL).unwrap_or_default())?;
        let login = login(&get)?;
        let is_exposed = |url: &&HttpUrl| login.is_some() && !url.has_tls && !url.address.is_loopback();
        if let Some(url) = urls.iter().find(is_exposed).filter(|_| get(ALLOW_PLAINTEXT) != Some("true")) {
            return Err(RegistrySettingsError::Unencrypted(url.to_string()));
        }
        let own =
            properties.iter().filter_map(|(key, text)| Some((key.strip_prefix(PREFIX)?.to_owned(), text.clone())));
        let tls = TlsSettings::from_properties(&own.into_map());
        let tls = tls.map_err(|error: KeyError| problem(&format!("{PREFIX}{}", error.key()), error))?;
        Ok(Self { urls, login, tls })
    }
}

/// A text that cannot be the name of a context.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("must have letters, digits, '.', '_' and '-', and be neither default nor begin with __")]
pub struct InvalidContext;

/// Returns the name of a context with its dot, such as `.east`.
///
/// # Errors
/// Fails with the rules for names.
pub fn context_named(text: &str) -> Result<String, InvalidContext> {
    let name = text.trim_matches(':').trim_start_matches('.');
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let is_reserved = name == "default" || name.starts_with("__");
    if is_reserved || !(1..=200).contains(&name.len()) || !name.bytes().all(is_legal) {
        return Err(InvalidContext);
    }
    Ok(format!(".{name}"))
}

fn urls(text: &str) -> Result<Vec<HttpUrl>, FieldProblem> {
    let all = list_items(text).map(str::parse).collect::<Result<Vec<HttpUrl>, _>>();
    let all = all.map_err(|error| problem(URL, error))?;
    if all.iter().any(|url| url.path.contains(['?', '#'])) {
        return Err(problem(URL, "must be a URL without ? and #"));
    }
    if all.is_empty() {
        return Err(problem(URL, "missing: write the address of the registry, such as https://host:8081"));
    }
    Ok(all)
}

fn login<'a>(get: &dyn Fn(&str) -> Option<&'a str>) -> Result<Option<RegistryLogin>, FieldProblem> {
    for (key, source, needed) in [
        ("basic.auth.credentials.source", "USER_INFO", USER_INFO),
        ("bearer.auth.credentials.source", "STATIC_TOKEN", TOKEN),
    ] {
        match get(key) {
            // This is the default of Confluent's clients.
            None | Some("URL") => {}
            Some(given) if !given.eq_ignore_ascii_case(source) => {
                return Err(problem(key, format!("only {source} is supported, with {needed}")));
            }
            Some(_) if get(needed).is_none() => return Err(problem(key, format!("{source} needs {needed}"))),
            Some(_) => {}
        }
    }
    match (get(USER_INFO), get(TOKEN)) {
        (None, None) => Ok(None),
        (Some(_), Some(_)) => Err(problem(TOKEN, "there is also a password; remove one of them")),
        (Some(both), None) => {
            let (name, password) = both.split_once(':').ok_or_else(|| problem(USER_INFO, "must be USER:PASSWORD"))?;
            Ok(Some(RegistryLogin::Basic(Account { name: name.to_owned(), password: Hidden(password.into()) })))
        }
        (None, Some(token)) => {
            let token =
                TokenSource::checked(token).ok_or_else(|| problem(TOKEN, "must be one token and nothing else"))?;
            Ok(Some(RegistryLogin::Bearer(token)))
        }
    }
}

/// The outside registries of a node file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registries {
    /// All of them, by name.
    pub named: BTreeMap<String, RegistrySettings>,
    /// The one for the topics that name none. Without it, they use that of the cluster.
    pub default: Option<String>,
}
