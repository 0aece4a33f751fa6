//! The credentials of a client: a password, a delegation token, or a source of OAuth tokens.

use super::keys::ALLOW_PLAINTEXT;
use super::{get, problem, tls_settings};
use crate::HostPort;
use crate::jaas::Jaas;
use crate::kafka_keys::TlsSettings;
use millrace_metadata::Settings;
use millrace_metadata::security::{Hidden, ScramMechanism};
use millrace_plugin_types::FieldProblem;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use thiserror::Error;

const JAAS: &str = "sasl.jaas.config";
const MECHANISM: &str = "sasl.mechanism";
const ENDPOINT: &str = "sasl.oauthbearer.token.endpoint.url";
const TOKEN: &str = "millrace.oauth.token";
const EXTENSIONS: &str = "sasl.oauthbearer.extensions";

/// A name with its password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    /// The name of the user, or the id of the delegation token or of the OAuth client.
    pub name: String,
    /// The password, the HMAC of the token, or the secret of the client.
    pub password: Hidden,
}

/// A SASL mechanism with its credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Login {
    /// PLAIN.
    Plain(Account),
    /// SCRAM.
    Scram {
        /// The hash function.
        mechanism: ScramMechanism,
        /// The credentials.
        account: Account,
        /// Whether they are a delegation token.
        is_token: bool,
    },
    /// OAUTHBEARER.
    Bearer {
        /// Where the tokens come from.
        source: TokenSource,
        /// The SASL extensions (KIP-342).
        extensions: BTreeMap<String, String>,
    },
}

/// Where OAuth tokens come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenSource {
    /// The settings have the token.
    Fixed(Hidden),
    /// Another program keeps a token in this file.
    File(PathBuf),
    /// An identity provider issues them for client credentials (RFC 6749, section 4.4).
    Endpoint(Box<TokenEndpoint>),
}

/// The token endpoint of an identity provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenEndpoint {
    /// Its address.
    pub url: HttpUrl,
    /// The id and the secret of the client.
    pub client: Account,
    /// Whether both are percent-encoded in the header. RFC 6749 demands it, but Kafka's clients do it only on request.
    pub encodes_header: bool,
    /// The scope to ask for.
    pub scope: Option<String>,
    /// The settings for HTTPS, which are separate from those for the brokers.
    pub tls: TlsSettings,
}

/// An `http` or `https` URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpUrl {
    /// True for `https`.
    pub has_tls: bool,
    /// The host and the port.
    pub address: HostPort,
    /// The host, and the port if it was written.
    pub authority: String,
    /// The path with the query. It begins with `/`.
    pub path: String,
}

/// A text that is no [`HttpUrl`]. The error does not have the text, which may contain a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("must be a URL such as https://host:8443, without a user and a password")]
pub struct InvalidUrl;

impl FromStr for HttpUrl {
    type Err = InvalidUrl;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (scheme, rest) = text.split_once("://").ok_or(InvalidUrl)?;
        let (has_tls, port) = match scheme.to_lowercase().as_str() {
            "https" => (true, 443),
            "http" => (false, 80),
            _ => return Err(InvalidUrl),
        };
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let address = authority.parse().or_else(|_| format!("{authority}:{port}").parse()).map_err(|_| InvalidUrl)?;
        let url = Self { has_tls, address, authority: authority.to_owned(), path: format!("/{path}") };
        path.bytes().all(|byte| byte.is_ascii_graphic()).then_some(url).ok_or(InvalidUrl)
    }
}

/// Leaves out the query, which may have a secret.
impl fmt::Display for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path.split('?').next().unwrap_or_default().trim_end_matches('/');
        write!(f, "{}://{}{path}", if self.has_tls { "https" } else { "http" }, self.authority)
    }
}

impl TokenSource {
    /// Returns a text if it has the form of a bearer token (RFC 6750, section 2.1).
    pub fn checked(text: &str) -> Option<Hidden> {
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte);
        (!text.is_empty() && text.bytes().all(is_legal)).then(|| Hidden(text.into()))
    }
}

/// The settings, with the options of their JAAS line.
struct Given<'a> {
    settings: &'a Settings,
    jaas: Jaas,
}

impl Login {
    /// Returns the name of the mechanism.
    pub const fn mechanism(&self) -> &'static str {
        match self {
            Self::Plain(_) => "PLAIN",
            Self::Scram { mechanism, .. } => mechanism.name(),
            Self::Bearer { .. } => "OAUTHBEARER",
        }
    }

    /// Returns `None` if the settings have no credentials.
    pub(super) fn read(settings: &Settings, allows_plain_http: bool) -> Result<Option<Self>, FieldProblem> {
        if [JAAS, "sasl.username", "sasl.password", ENDPOINT, TOKEN].iter().all(|key| get(settings, key).is_none()) {
            return Ok(None);
        }
        let jaas = get(settings, JAAS).map(Jaas::from_str).transpose().map_err(|error| problem(JAAS, error))?;
        let given = Given { settings, jaas: jaas.unwrap_or_default() };
        // SCRAM and PLAIN have the same options, so the module does not decide against `sasl.mechanism`.
        let implied = match given.jaas.module.rsplit('.').next() {
            Some("PlainLoginModule") => "PLAIN",
            Some("OAuthBearerLoginModule") => "OAUTHBEARER",
            _ if get(settings, TOKEN).or(get(settings, ENDPOINT)).is_some() => "OAUTHBEARER",
            _ => "",
        };
        let name = given.one(&[MECHANISM, "sasl.mechanisms"], "")?.unwrap_or(implied).to_uppercase();
        let user = || given.account((&["sasl.username"], "username"), (&["sasl.password"], "password"));
        Ok(Some(match ScramMechanism::ALL.into_iter().find(|mechanism| mechanism.name() == name) {
            Some(mechanism) => {
                let is_token = given.jaas.get("tokenauth").is_some_and(|text| text.eq_ignore_ascii_case("true"));
                Self::Scram { mechanism, account: user()?, is_token }
            }
            None if name == "PLAIN" => Self::Plain(user()?),
            None if name == "OAUTHBEARER" => {
                Self::Bearer { source: given.token_source(allows_plain_http)?, extensions: given.extensions()? }
            }
            None => {
                let fault = if name.is_empty() { "missing" } else { "not supported" };
                let reason = format!("{fault}: write SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER");
                return Err(problem(MECHANISM, reason));
            }
        }))
    }
}

impl Given<'_> {
    /// Returns the value that some keys and an option of the JAAS line stand for. Fails if they differ.
    fn one(&self, keys: &[&str], option: &str) -> Result<Option<&str>, FieldProblem> {
        let of_keys = keys.iter().filter_map(|key| Some((*key, get(self.settings, key)?)));
        let mut all = of_keys.chain(self.jaas.get(option).filter(|text| !text.is_empty()).map(|text| (JAAS, text)));
        let Some((key, text)) = all.next() else { return Ok(None) };
        match all.find(|(_, other)| *other != text) {
            Some((other, _)) => Err(problem(key, format!("{other} has another value for it; remove one of them"))),
            None => Ok(Some(text)),
        }
    }

    fn account(&self, name: (&[&str], &str), password: (&[&str], &str)) -> Result<Account, FieldProblem> {
        let required = |(keys, option): (&[&str], &str)| {
            let key = keys.first().copied().unwrap_or(JAAS);
            match self.one(keys, option)? {
                None => Err(problem(key, format!("missing: set it, or the option {option} of {JAAS}"))),
                Some(text) if text.contains('\0') => Err(problem(key, "must not contain the character 0")),
                Some(text) => Ok(text.to_owned()),
            }
        };
        Ok(Account { name: required(name)?, password: Hidden(required(password)?.into()) })
    }

    fn token_source(&self, allows_plain_http: bool) -> Result<TokenSource, FieldProblem> {
        let url = match (get(self.settings, TOKEN), get(self.settings, ENDPOINT)) {
            (Some(token), None) => {
                let wrong = || problem(TOKEN, "must be one token and nothing else");
                return TokenSource::checked(token).map(TokenSource::Fixed).ok_or_else(wrong);
            }
            (None, Some(url)) => url,
            _ => return Err(problem(ENDPOINT, format!("OAUTHBEARER needs either this key or {TOKEN}"))),
        };
        if let Some(path) = url.strip_prefix("file://").or(url.strip_prefix("file:")) {
            let wrong = || problem(ENDPOINT, "a file needs its whole path, as in file:///run/secrets/token");
            return path.starts_with('/').then(|| TokenSource::File(path.into())).ok_or_else(wrong);
        }
        let url: HttpUrl = url.parse().map_err(|reason| problem(ENDPOINT, reason))?;
        if !url.has_tls && !url.address.is_loopback() && !allows_plain_http {
            let reason = format!("the secret would be sent unencrypted; use https, or set {ALLOW_PLAINTEXT}=true");
            return Err(problem(ENDPOINT, reason));
        }
        let ids = ["sasl.oauthbearer.client.id", "sasl.oauthbearer.client.credentials.client.id"];
        let secrets = ["sasl.oauthbearer.client.secret", "sasl.oauthbearer.client.credentials.client.secret"];
        // Java has the settings for HTTPS in the JAAS line, and librdkafka under keys of their own.
        let mut tls = self.jaas.options.clone();
        for end in ["location", "pem"] {
            tls.extend(get(self.settings, &format!("https.ca.{end}")).map(|it| (format!("ssl.ca.{end}"), it.into())));
        }
        let encodes = get(self.settings, "sasl.oauthbearer.header.urlencode");
        Ok(TokenSource::Endpoint(Box::new(TokenEndpoint {
            url,
            client: self.account((&ids, "clientId"), (&secrets, "clientSecret"))?,
            encodes_header: encodes.is_some_and(|text| text.eq_ignore_ascii_case("true")),
            scope: self.one(&["sasl.oauthbearer.scope"], "scope")?.map(str::to_owned),
            tls: tls_settings(&tls).map_err(|it| problem(JAAS, format!("{}: {}", it.field, it.reason)))?,
        })))
    }

    fn extensions(&self) -> Result<BTreeMap<String, String>, FieldProblem> {
        let listed = get(self.settings, EXTENSIONS).into_iter().flat_map(|text| text.split(','));
        let listed = listed.map(|pair| (EXTENSIONS, pair.trim().split_once('=').unwrap_or_default()));
        let options = self.jaas.options.iter();
        let options = options.filter_map(|(name, text)| Some((JAAS, (name.strip_prefix("extension_")?, &**text))));
        let checked = |(key, (name, text)): (&str, (&str, &str))| {
            let is_name = !name.is_empty() && name != "auth" && name.bytes().all(|byte| byte.is_ascii_alphabetic());
            match is_name && text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
                true => Ok((name.to_owned(), text.to_owned())),
                false => {
                    Err(problem(key, "an extension needs a name of letters other than auth, and a value in ASCII"))
                }
            }
        };
        listed.chain(options).map(checked).collect()
    }
}
