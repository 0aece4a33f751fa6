//! The `[console]` table of a node file: how browsers reach the node, and how they log in at an identity provider.
//!
//! ```toml
//! [console]
//! origins = ["https://kafka.example.com"]    # of reverse proxies
//! client-id = "millrace-console"             # at the provider of the HTTP port
//! client-secret = "${env:CLIENT_SECRET}"
//! ```

use crate::document::{Located, Section};
use crate::secrets::referenced_secret;
use itertools::Itertools as _;
use millrace_config::Problem;
use millrace_config::client::HttpUrl;
use millrace_config::console::{ConsoleSettings, OidcClient};
use millrace_config::kafka_keys::{KeySource, Mechanism, ProviderAccess};
use millrace_config::listeners::Port;
use millrace_metadata::security::Hidden;

/// Maximum length of the path that a proxy removes.
const MAX_PREFIX: usize = 300;

/// The table before it is compared with the HTTP port.
#[derive(Debug, Default)]
pub(crate) struct ConsoleTable {
    origins: Vec<String>,
    client_id: Option<Located<String>>,
    secret: Option<Hidden>,
    scopes: Option<Vec<String>>,
    audience: Option<String>,
}

impl ConsoleTable {
    pub(crate) fn read(section: Section<'_, '_>) -> Self {
        let listed = section.one_or_more_texts("origins").into_iter().flat_map(|texts| texts.value);
        let origins = listed.filter_map(|text| address(&text).map_err(|it| section.complain("origins", it)).ok());
        let origins = origins.collect();
        let client_id = section.text("client-id");
        let secret = section.parsed("client-secret", referenced_secret);
        let scopes = section.texts("scopes").map(|scopes| scopes.value);
        let audience = section.text("audience").map(|text| text.value);
        if secret.is_some() || scopes.is_some() || audience.is_some() {
            section.require("client-id", "is missing; it is the id of the console at the identity provider");
        }
        section.finish();
        Self { origins, client_id, secret: secret.map(|secret| Hidden(secret.value.into_bytes())), scopes, audience }
    }

    pub(crate) fn resolve(self, http: &Port) -> Result<ConsoleSettings, Problem> {
        let Some(Located { value: id, place }) = self.client_id else {
            return Ok(ConsoleSettings { origins: self.origins, oidc: None });
        };
        let (discovery, access) = provider(http).map_err(|reason| place.problem(reason))?;
        let further = self.scopes.unwrap_or_else(|| vec!["profile".to_owned()]);
        let further = further.iter().map(String::as_str).filter(|it| *it != "openid");
        let scopes = ["openid"].into_iter().chain(further).join(" ");
        let client = OidcClient { id, secret: self.secret, scopes, audience: self.audience, discovery, access };
        Ok(ConsoleSettings { origins: self.origins, oidc: Some(client) })
    }
}

/// Returns the discovery document of the port's identity provider (OpenID Connect Discovery, section 4), and the way to it.
fn provider(http: &Port) -> Result<(HttpUrl, ProviderAccess), String> {
    let mechanism = http.sasl.as_ref().and_then(|sasl| sasl.get(Mechanism::OAuthBearer));
    let Some(oauth) = mechanism.and_then(|it| it.oauth.as_ref()) else {
        return Err("needs an identity provider on the HTTP port; add \"oidc\" to login in [security]".to_owned());
    };
    let url = format!("{}/.well-known/openid-configuration", oauth.issuer.trim_end_matches('/'));
    let url: HttpUrl = url.parse().map_err(|reason| format!("the issuer {:?} {reason}", oauth.issuer))?;
    // Such a source of keys is accepted only if the file allows it.
    let allows_http = matches!(&oauth.source, KeySource::Url(keys) if oauth.access.exposes(keys));
    if oauth.access.exposes(&url) && !allows_http {
        return Err(format!("the issuer {:?} has no TLS, so tokens would be sent in the clear", oauth.issuer));
    }
    Ok((url, oauth.access.clone()))
}

/// Returns an address as browsers write it: its origin in lower case and without the default port, and then its path.
fn address(text: &str) -> Result<String, String> {
    let url = text.parse::<HttpUrl>().ok().filter(|url| is_path_prefix(url.path.trim_end_matches('/')));
    let mut url = url.ok_or_else(|| {
        format!("{text:?} is no address; write it as \"https://host:8443\", or as \"https://host/tools/millrace\"")
    })?;
    let path = std::mem::take(&mut url.path);
    let origin = url.to_string().to_ascii_lowercase();
    let origin = origin.strip_suffix(if url.has_tls { ":443" } else { ":80" }).unwrap_or(&origin);
    Ok(format!("{origin}{}", path.trim_end_matches('/')))
}

/// Returns true if a path is empty or such as `/tools/millrace`. Such a path needs no escapes in a header or in JSON.
pub fn is_path_prefix(path: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~%:@+".contains(&byte);
    let is_segment = |segment: &str| !matches!(segment, "" | "." | "..") && segment.bytes().all(is_plain);
    let mut segments = path.split('/');
    path.len() <= MAX_PREFIX && segments.next() == Some("") && segments.all(is_segment)
}
