//! How a node reaches an identity provider: the certificates that it trusts, a proxy, and a token for the keys.

use super::tls::OF_PROVIDER;
use super::{BrokerKeys, KeyError, Store, TlsSettings, conflict_of};
use crate::HostPort;
use crate::client::HttpUrl;
use crate::jaas::Jaas;
use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_metadata::security::Hidden;
use percent_encoding::percent_decode_str;
use std::path::PathBuf;

const PROXY: &str = "sasl.oauthbearer.proxy.url";

/// The settings for the requests of a node to an identity provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProviderAccess {
    /// The settings for HTTPS.
    pub tls: TlsSettings,
    /// The name of the setting for the trusted certificates, for errors.
    pub trust_setting: &'static str,
    /// `sasl.oauthbearer.proxy.url`
    pub proxy: Option<Proxy>,
    /// `sasl.oauthbearer.jwks.endpoint.token.location`
    pub token_file: Option<PathBuf>,
}

/// An HTTP proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proxy {
    /// Its address.
    pub address: HostPort,
    /// The value of the header `Proxy-Authorization`.
    pub authorization: Option<Hidden>,
}

impl ProviderAccess {
    pub(super) fn resolve(keys: &BrokerKeys, jaas: &Jaas) -> Result<Self, KeyError> {
        // As in Kafka, the settings for HTTPS can be options of the JAAS line.
        let tls = TlsSettings::from_properties(&jaas.options);
        let mut tls = tls.map_err(|error| conflict_of("sasl.jaas.config", &format!("is wrong: {error}")))?;
        let own = Store::of_key(keys, OF_PROVIDER, jaas.get("ssl.truststore.password"));
        let trust_setting = match (&tls.truststore, own) {
            (Some(_), Some(_)) => {
                return Err(conflict_of(OF_PROVIDER, "and a trust store in sasl.jaas.config are both set; remove one"));
            }
            (Some(_), None) => "the trust store in the sasl.jaas.config of OAUTHBEARER",
            (None, own) => {
                tls.truststore = own;
                "sasl.oauthbearer.truststore.location (in [security.oidc]: authority)"
            }
        };
        let wrong = || conflict_of(PROXY, Proxy::FORM);
        let proxy = keys.trimmed(PROXY).map(|url| Proxy::parse(url).ok_or_else(wrong)).transpose()?;
        let token_file = keys.trimmed("sasl.oauthbearer.jwks.endpoint.token.location").map(PathBuf::from);
        Ok(Self { tls, trust_setting, proxy, token_file })
    }

    /// Returns true if a request to this URL would leave the machine without TLS.
    pub fn exposes(&self, url: &HttpUrl) -> bool {
        let is_local = url.address.is_loopback() && self.proxy.as_ref().is_none_or(|it| it.address.is_loopback());
        !url.has_tls && !is_local
    }
}

impl Proxy {
    /// The reason for a URL that is wrong.
    pub const FORM: &'static str = "must be http://HOST:PORT or http://USER:PASSWORD@HOST:PORT";

    /// Reads a URL. Returns `None` if it is wrong.
    pub fn parse(url: &str) -> Option<Self> {
        let rest = url.strip_prefix("http://")?;
        let (account, host) = rest.rsplit_once('@').map_or((None, rest), |(account, host)| (Some(account), host));
        let url = format!("http://{host}").parse::<HttpUrl>().ok().filter(|url| url.path == "/")?;
        let basic = |account| format!("Basic {}", BASE64_STANDARD.encode(Vec::from_iter(percent_decode_str(account))));
        Some(Self { address: url.address, authorization: account.map(|it| Hidden(basic(it).into_bytes())) })
    }
}
