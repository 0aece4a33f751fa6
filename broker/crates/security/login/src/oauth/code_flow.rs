//! The login of a browser at an identity provider: OpenID Connect's authorization code flow, with PKCE (RFC 7636).
//!
//! ```text
//! browser --begin--> node: a cookie, and a URL with state, nonce and challenge
//! browser ---------> provider: logs in, and returns with the state and a code
//! browser --finish-> node --code, verifier--> provider: an ID token with the nonce, and an access token
//! ```
//!
//! A node stores nothing for a login that has only begun, so strangers cannot fill its memory. The state, the nonce and the verifier are
//! HMACs of the cookie. So the state shows that this node has made the cookie, and that this browser has begun the login.

use super::decode;
use super::token::Token;
use crate::refused::{Cause, shortened};
use crate::{Login, Refused, Ticket, Verified};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use futures::future::BoxFuture;
use millrace_config::client::HttpUrl;
use millrace_config::console::OidcClient;
use millrace_model::BoxError;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use ring::{digest, hmac};
use serde_json::Value;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use subtle::ConstantTimeEq;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

/// The name of this login in the audit log.
const MECHANISM: &str = "Session/OIDC";
/// The time for which the discovery document is used, and that for which a failure to get it is.
const REDISCOVERY: Duration = Duration::from_secs(600);
const RETRY: Duration = Duration::from_secs(2);
/// All but the unreserved characters of RFC 3986.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A request to the provider. It has no `Debug`, because it has secrets.
pub struct ProviderRequest {
    /// The URL.
    pub url: HttpUrl,
    /// The body of a POST, as `application/x-www-form-urlencoded`. Without it, the method is GET.
    pub form: Option<String>,
    /// The header `Authorization`.
    pub authorization: Option<String>,
}

/// The status and the body of a response, or the reason why there is none.
pub type ProviderResponse = BoxFuture<'static, Result<(u16, Vec<u8>), BoxError>>;

/// Where a browser is sent after the provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Return {
    /// The URL to which the provider sends it. It has no space.
    pub redirect_uri: String,
    /// The page that it wanted to see.
    pub next: String,
}

#[derive(Clone, Debug)]
struct Endpoints {
    authorization: String,
    token: HttpUrl,
}

/// The logins of browsers on one port.
#[derive(derive_more::Debug)]
#[debug("CodeFlow({client:?})")]
pub struct CodeFlow {
    client: OidcClient,
    login: Arc<Login>,
    key: hmac::Key,
    send: Box<dyn Fn(ProviderRequest) -> ProviderResponse + Send + Sync>,
    /// The last result of the discovery, and the time until which it is used.
    discovered: Mutex<Option<(Result<Endpoints, String>, Instant)>>,
}

impl CodeFlow {
    /// The time that a user has at the provider.
    pub const TIME_TO_LOG_IN: Duration = Duration::from_secs(600);

    /// Creates the flow for a port with OAUTHBEARER. `send` must follow no redirect, and must limit the size of a response.
    pub fn new(
        client: OidcClient,
        login: Arc<Login>,
        send: impl Fn(ProviderRequest) -> ProviderResponse + Send + Sync + 'static,
    ) -> Self {
        let mut key = [0; 32];
        login.environment.random.fill(&mut key);
        let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
        Self { client, login, key, send: Box::new(send), discovered: Mutex::default() }
    }

    /// Returns the URL at the provider, and the value of a cookie that the browser must bring back.
    ///
    /// # Errors
    /// Fails if the discovery document of the provider cannot be used.
    pub fn begin<'a>(
        &'a self,
        Return { redirect_uri, next }: &'a Return,
    ) -> BoxFuture<'a, Result<(String, String), Refused>> {
        Box::pin(async move {
            let endpoint = self.endpoints().await.map_err(|cause| cause.refused)?.authorization;
            let environment = &self.login.environment;
            let (now, random) = (environment.clock.now().get(), environment.random.uuid());
            let cookie = BASE64_URL_SAFE_NO_PAD.encode(format!("{random} {now} {redirect_uri} {next}"));
            let challenge = digest::digest(&digest::SHA256, self.derive("verifier", &cookie).as_bytes());
            let mut query = form(&[
                ("response_type", "code"),
                ("client_id", &self.client.id),
                ("redirect_uri", redirect_uri),
                ("scope", &self.client.scopes),
                ("state", &self.derive("state", &cookie)),
                ("nonce", &self.derive("nonce", &cookie)),
                ("code_challenge", &BASE64_URL_SAFE_NO_PAD.encode(challenge)),
                ("code_challenge_method", "S256"),
            ]);
            query.extend(self.client.audience.iter().map(|audience| format!("&{}", form(&[("audience", audience)]))));
            let separator = if endpoint.contains('?') { '&' } else { '?' };
            Ok((format!("{endpoint}{separator}{query}"), cookie))
        })
    }

    /// Checks what a browser brings back: its cookie, the state, and the provider's code or error.
    ///
    /// # Errors
    /// Fails after the delay of the port. The failure is audited.
    pub fn finish<'a>(
        &'a self,
        (cookie, state): (&'a str, &'a str),
        code: Result<&'a str, &'a str>,
        host: IpAddr,
    ) -> BoxFuture<'a, Result<(Ticket, Return), Refused>> {
        Box::pin(async move {
            let Some(back) = self.read_cookie(cookie, state) else {
                let cause =
                    Cause::told("this browser has not begun the login on this node in time; log in again at /ui");
                return Err(self.login.refuse(cause, MECHANISM, host, Instant::now()).await);
            };
            let check = async {
                let code = code.map_err(|error| Cause::told(format!("the provider answers {:?}", shortened(error))))?;
                self.verify(&self.redeem(code, cookie, &back.redirect_uri).await?, cookie, host).await
            };
            let ticket = self.login.ticket(check, MECHANISM, host).await?;
            Ok((ticket, back))
        })
    }

    fn derive(&self, purpose: &str, cookie: &str) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(hmac::sign(&self.key, format!("{purpose} {cookie}").as_bytes()))
    }

    /// Returns where a login leads, if this node has begun it for the browser with this cookie, and in time.
    pub fn read_cookie(&self, cookie: &str, state: &str) -> Option<Return> {
        let is_own = bool::from(self.derive("state", cookie).as_bytes().ct_eq(state.as_bytes()));
        let text = String::from_utf8(decode(cookie).filter(|_| is_own)?).ok()?;
        let [_, began, redirect_uri, next] = <[&str; 4]>::try_from(Vec::from_iter(text.splitn(4, ' '))).ok()?;
        let age = self.login.environment.clock.now().get().abs_diff(began.parse().ok()?);
        let back = Return { redirect_uri: redirect_uri.to_owned(), next: next.to_owned() };
        (Duration::from_millis(age) < Self::TIME_TO_LOG_IN).then_some(back)
    }

    /// Returns the provider's tokens for a code.
    async fn redeem(&self, code: &str, cookie: &str, redirect_uri: &str) -> Result<Value, Cause> {
        let OidcClient { id, secret, .. } = &self.client;
        let verifier = self.derive("verifier", cookie);
        let mut fields = vec![("grant_type", "authorization_code"), ("code", code), ("redirect_uri", redirect_uri)];
        fields.push(("code_verifier", &verifier));
        fields.extend(secret.is_none().then_some(("client_id", id.as_str())));
        let authorization = secret.as_ref().map(|secret| {
            let pair = format!("{}:{}", percent_encode(id.as_bytes(), ENCODED), percent_encode(&secret.0, ENCODED));
            format!("Basic {}", BASE64_STANDARD.encode(pair))
        });
        let request = ProviderRequest { url: self.endpoints().await?.token, form: Some(form(&fields)), authorization };
        match self.ask(request).await.map_err(|reason| Cause::unavailable(&reason))? {
            (200, tokens) => Ok(tokens),
            (status @ 500.., _) => Err(Cause::unavailable(&format!("the provider answers with the status {status}"))),
            (status, body) => {
                let error = shortened(text(&body, "error").unwrap_or_default());
                let advice = "log in again at /ui, or compare [console] in the node file with the provider's client";
                Err(Cause::told(format!("the provider refuses the code with {status} {error:?}; {advice}")))
            }
        }
    }

    /// The ID token shows that the tokens belong to this login. The user is the one for whom the access token stands on every port. If
    /// that is opaque, the ID token names the user, although its audience is the console.
    async fn verify(&self, tokens: &Value, cookie: &str, host: IpAddr) -> Result<Verified, Cause> {
        let id_token = text(tokens, "id_token").ok_or_else(|| Cause::told("the provider has sent no ID token"))?;
        let provider = self.login.provider().ok_or_else(|| Cause::told("this port has no identity provider"))?;
        let (token, now) = (Token::parse(id_token)?, self.login.environment.clock.now().get());
        token.check_id_claims(provider.settings(), (&self.client.id, &self.derive("nonce", cookie)), now)?;
        provider.check_signature(&token).await?;
        match text(tokens, "access_token")
            .filter(|text| Token::parse(text).is_ok_and(|it| !it.is_opaque(provider.settings())))
        {
            Some(bearer) => self.login.verify_bearer(bearer, host).await,
            None => provider.admit(&token, token.user_of_login(provider.settings(), now, host)?).await,
        }
    }

    async fn endpoints(&self) -> Result<Endpoints, Cause> {
        let mut last = self.discovered.lock().await;
        let found = match last.as_ref().filter(|(_, until)| Instant::now() < *until) {
            Some((found, _)) => found.clone(),
            None => {
                let found = self.discover().await;
                *last = Some((found.clone(), Instant::now() + if found.is_ok() { REDISCOVERY } else { RETRY }));
                found
            }
        };
        found.map_err(|reason| Cause::unavailable(&format!("{reason}; check the identity provider and the issuer")))
    }

    async fn discover(&self) -> Result<Endpoints, String> {
        let url = &self.client.discovery;
        let (status, document) =
            self.ask(ProviderRequest { url: url.clone(), form: None, authorization: None }).await?;
        let issuer = self.login.provider().map(|provider| provider.settings().issuer.as_str());
        if status != 200 {
            return Err(format!("{url} answers with the status {status}"));
        } else if text(&document, "issuer") != issuer {
            return Err(format!("{url} describes another issuer"));
        }
        let endpoint = |name: &str| {
            let found = text(&document, name).and_then(|text| Some((text.to_owned(), text.parse::<HttpUrl>().ok()?)));
            let is_safe = |(_, found): &(String, HttpUrl)| found.has_tls || !url.has_tls;
            found.filter(is_safe).ok_or_else(|| format!("{url} has no {name}, or one without TLS"))
        };
        Ok(Endpoints { authorization: endpoint("authorization_endpoint")?.0, token: endpoint("token_endpoint")?.1 })
    }

    /// A body that is not JSON counts as `null`.
    async fn ask(&self, request: ProviderRequest) -> Result<(u16, Value), String> {
        let url = request.url.to_string();
        let response = timeout(super::FETCH_TIMEOUT, (self.send)(request)).await;
        let response = response.unwrap_or_else(|_| Err(format!("no answer within {:?}", super::FETCH_TIMEOUT).into()));
        let (status, body) = response.map_err(|reason| format!("{url} cannot be reached: {reason}"))?;
        Ok((status, serde_json::from_slice(&body).unwrap_or_default()))
    }
}

fn text<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    object.get(name)?.as_str()
}

fn form(fields: &[(&str, &str)]) -> String {
    let pairs = fields.iter().map(|(name, value)| format!("{name}={}", percent_encode(value.as_bytes(), ENCODED)));
    Vec::from_iter(pairs).join("&")
}
