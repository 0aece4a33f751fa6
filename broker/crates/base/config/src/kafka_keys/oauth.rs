//! The `sasl.oauthbearer.*` settings of a port: whose tokens it accepts, and where the keys are that sign them.

use super::keys::Values;
use super::{BrokerKeys, KeyError, ProviderAccess, conflict_of, list_items};
use crate::client::HttpUrl;
use crate::jaas::Jaas;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

const URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const ALLOW_HTTP: &str = "sasl.oauthbearer.jwks.endpoint.allow.http";
const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";
/// The time between two reads of a file with keys.
const FILE_REFRESH: Duration = Duration::from_secs(1);

/// The place of a JSON Web Key Set (RFC 7517).
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum KeySource {
    /// A file on this node.
    #[display("{}", _0.display())]
    File(PathBuf),
    /// A URL.
    Url(HttpUrl),
}

impl KeySource {
    /// The largest key set in bytes.
    pub const LARGEST: usize = 1 << 20;

    /// Returns what a file with keys has now. It blocks.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is too large.
    pub fn read_file(path: &Path) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        if std::fs::File::open(path)?.take(Self::LARGEST as u64 + 1).read_to_end(&mut content)? > Self::LARGEST {
            return Err(io::Error::other("the file has more than 1 MiB"));
        }
        Ok(content)
    }

    fn resolve(url: &str, keys: &BrokerKeys, access: &ProviderAccess) -> Result<Self, KeyError> {
        if let Some(path) = url.strip_prefix("file://").or_else(|| url.strip_prefix("file:")) {
            let wrong = || conflict_of(URL, "needs the whole path of a file, as in file:///etc/millrace/jwks.json");
            return path.starts_with('/').then(|| Self::File(path.into())).ok_or_else(wrong);
        }
        let url = url.parse::<HttpUrl>().map_err(|error| conflict_of(URL, &error.to_string()))?;
        if access.exposes(&url) && !keys.flag(ALLOW_HTTP)? {
            let reason = "has no TLS, so whoever can change the keys on their way can log in as anybody";
            return Err(conflict_of(URL, &format!("{reason}; use https, or set {ALLOW_HTTP} = true")));
        }
        Ok(Self::Url(url))
    }
}

/// The settings of OAUTHBEARER on one port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OAuthSettings {
    /// `sasl.oauthbearer.jwks.endpoint.url`
    pub source: KeySource,
    /// How the node reaches the provider.
    pub access: ProviderAccess,
    /// `sasl.oauthbearer.jwks.endpoint.refresh.ms`, or a second for a file.
    pub refresh: Duration,
    /// `sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms`
    pub max_backoff: Duration,
    /// `sasl.oauthbearer.expected.issuer`
    pub issuer: String,
    /// `sasl.oauthbearer.expected.audience`. There is at least one.
    pub audiences: Vec<String>,
    /// `sasl.oauthbearer.clock.skew.seconds`
    pub clock_skew: Duration,
    /// `sasl.oauthbearer.sub.claim.name`, followed by `sasl.oauthbearer.fallback.claim.name`.
    pub name_claims: Vec<String>,
    /// `sasl.oauthbearer.sub.prefix`
    pub name_prefix: String,
    /// `sasl.oauthbearer.groups.claim.name`
    pub group_claims: Vec<String>,
    /// `sasl.oauthbearer.groups.prefix`
    pub group_prefix: String,
}

impl OAuthSettings {
    /// Reads the keys of the mechanism on one port, whose prefixes are already removed.
    pub(super) fn resolve(keys: &BrokerKeys, jaas: &Jaas) -> Result<Self, KeyError> {
        let list = |text: &str| list_items(text).map(str::to_owned).collect::<Vec<_>>();
        let required = |key: &str, meaning: &str| {
            let text = keys.get(key).map(str::trim).filter(|text| !list(text).is_empty());
            text.ok_or_else(|| conflict_of(key, &format!("is missing; set it to {meaning}")))
        };
        let access = ProviderAccess::resolve(keys, jaas)?;
        let meaning = "the jwks_uri of the identity provider, or leave all tokens to hooks with \
            listener.name.NAME.oauthbearer.sasl.server.callback.handler.class = hook";
        let source = KeySource::resolve(required(URL, meaning)?, keys, &access)?;
        let mut name_claims = vec![keys.text("sasl.oauthbearer.sub.claim.name")?.trim().to_owned()];
        name_claims.extend(list(&keys.text("sasl.oauthbearer.fallback.claim.name")?));
        let refresh = match source {
            KeySource::File(_) => FILE_REFRESH,
            KeySource::Url(..) => keys.ms("sasl.oauthbearer.jwks.endpoint.refresh.ms")?,
        };
        Ok(Self {
            source,
            access,
            refresh,
            max_backoff: keys.ms("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms")?,
            issuer: required(ISSUER, "the claim iss of the tokens")?.to_owned(),
            audiences: list(required(AUDIENCE, "the claim aud of the tokens that are meant for this cluster")?),
            clock_skew: keys.duration("sasl.oauthbearer.clock.skew.seconds", 1000)?,
            name_claims,
            name_prefix: keys.text("sasl.oauthbearer.sub.prefix")?,
            group_claims: list(&keys.text("sasl.oauthbearer.groups.claim.name")?),
            group_prefix: keys.text("sasl.oauthbearer.groups.prefix")?,
        })
    }
}
