//! Tokens of an identity provider, by SASL OAUTHBEARER (RFC 7628) and HTTP Bearer.
//!
//! A [`Provider`] has the keys that it has fetched last. It fetches them at an interval, and when a token has a signature that none of them
//! has made; that login waits for the result, so a new key works at once. While the keys cannot be fetched, the last ones admit only
//! the principals that this node has admitted before.

mod code_flow;
mod keys;
mod signatures;
#[cfg(test)]
mod tests;
mod token;

pub use code_flow::{CodeFlow, ProviderRequest, ProviderResponse, Return};

use crate::Verified;
use crate::refused::Cause;
use crate::remembered::{Remembered, fingerprint};
use crate::scram::split_header;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use keys::KeySet;
use millrace_config::kafka_keys::OAuthSettings;
use millrace_model::{BoxError, Clock};
use millrace_problems::Slot;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use token::Token;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

/// A new principal is admitted only if the provider has answered within this time.
const FRESH: Duration = Duration::from_secs(10);
/// The least time between two fetches, however many tokens have unknown keys.
const PAUSE: Duration = Duration::from_secs(1);
/// The longest fetch.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest wait of a login for keys.
const MOST_WAIT: Duration = Duration::from_secs(15);

/// What a node knows of an identity provider.
#[derive(Debug)]
pub struct Provider {
    settings: OAuthSettings,
    fetched: watch::Sender<Fetched>,
    /// A login waits for a fetch.
    wanted: Notify,
    /// The principals that were admitted.
    principals: Remembered,
    /// The tokens that were admitted, so that HTTP requests are not audited one by one.
    tokens: Remembered,
}

/// The state after the last fetch.
#[derive(Clone, Debug, Default)]
struct Fetched {
    began: Option<Instant>,
    has_failed: bool,
    /// The result of the last fetch that has not failed.
    keys: Arc<KeySet>,
}

impl Provider {
    pub(crate) fn new(settings: OAuthSettings) -> Self {
        let (principals, tokens) = (Remembered::with_lifetime(Duration::MAX), Remembered::default());
        Self { settings, fetched: watch::Sender::default(), wanted: Notify::new(), principals, tokens }
    }

    /// Returns the settings.
    pub const fn settings(&self) -> &OAuthSettings {
        &self.settings
    }

    /// Keeps the keys current, and never returns. `fetch` returns the key set or the reason why it cannot; that is reported in `problem`.
    pub async fn keep_current<F: Future<Output = Result<Vec<u8>, BoxError>>>(
        &self,
        fetch: impl Fn() -> F,
        problem: Slot,
    ) {
        let mut backoff = PAUSE;
        loop {
            let began = Some(Instant::now());
            let keys = match timeout(FETCH_TIMEOUT, fetch()).await {
                Ok(Ok(document)) => KeySet::parse(&document),
                Ok(Err(error)) => Err(error.to_string()),
                Err(_) => Err(format!("no answer within {FETCH_TIMEOUT:?}")),
            };
            self.report(keys.as_ref(), &problem);
            let has_failed = keys.is_err();
            let keys = keys.map_or_else(|_| Arc::clone(&self.fetched.borrow().keys), Arc::new);
            self.fetched.send_replace(Fetched { began, has_failed, keys });
            if has_failed {
                sleep(backoff).await;
                backoff = backoff.saturating_mul(2).min(self.settings.max_backoff).max(PAUSE);
            } else {
                backoff = PAUSE;
                sleep(PAUSE).await;
                timeout(self.settings.refresh.saturating_sub(PAUSE), self.wanted.notified()).await.unwrap_or_default();
            }
        }
    }

    fn report(&self, keys: Result<&KeySet, &String>, problem: &Slot) {
        const CHECK: &str = "check that the identity provider is running, and that \
             sasl.oauthbearer.jwks.endpoint.url is correct";
        let (last, source) = (self.fetched.borrow().clone(), &self.settings.source);
        match keys {
            Ok(keys) if last.has_failed || last.began.is_none() || *last.keys != *keys => {
                tracing::info!(%source, keys = keys.len(), "the keys of the identity provider are loaded");
            }
            Err(reason) if !last.has_failed => {
                tracing::warn!(%source, reason, "the keys of the identity provider cannot be loaded; nobody new is admitted");
            }
            _ => {}
        }
        match keys {
            Ok(keys) if keys.len() > 0 => problem.clear(),
            Ok(_) => problem.report(
                format!("the key set at {source} contains no signing key, so all OAuth tokens are rejected"),
                CHECK,
            ),
            Err(reason) => {
                problem.report(
                    format!("the key set at {source} cannot be loaded, so new OAuth logins fail: {reason}"),
                    CHECK,
                );
            }
        }
    }

    /// Checks a token. Its claims come first, so that a token for another service causes no fetch.
    pub(crate) async fn verify(&self, text: &str, clock: &dyn Clock, host: IpAddr) -> Result<Verified, Cause> {
        let token = Token::parse(text)?;
        let verified = token.check_claims(&self.settings, clock.now().get(), host)?;
        let verified = self.admit(&token, verified).await?;
        Ok(Verified { is_repeated: self.tokens.insert(fingerprint(&[text.as_bytes()])), ..verified })
    }

    /// Checks the signature of a token whose claims are right.
    async fn admit(&self, token: &Token<'_>, verified: Verified) -> Result<Verified, Cause> {
        let (name, mut fetched) = (verified.identity.name(), self.fetched.borrow().clone());
        let unavailable = || Cause::unavailable("the keys of the identity provider cannot be loaded").of_user(name);
        let mut is_signed = fetched.keys.has_signed(token);
        let principal = fingerprint(&[name.as_bytes()]);
        let is_known = self.principals.contains(&principal);
        let is_fresh = fetched.began.is_some_and(|began| began.elapsed() < FRESH);
        if !(fetched.has_failed || is_signed && (is_known || is_fresh)) {
            let tried = fetched.keys;
            fetched = self.fetch_again().await.ok_or_else(unavailable)?;
            is_signed = if fetched.keys == tried { is_signed } else { fetched.keys.has_signed(token) };
        }
        if fetched.has_failed && !(is_signed && is_known) {
            return Err(unavailable());
        } else if !is_signed {
            return Err(Cause::told("no key of the identity provider has signed the token").of_user(name));
        }
        self.principals.insert(principal);
        Ok(verified)
    }

    /// Checks the signature of an ID token.
    async fn check_signature(&self, token: &Token<'_>) -> Result<(), Cause> {
        let known = Arc::clone(&self.fetched.borrow().keys);
        if known.has_signed(token) {
            return Ok(());
        }
        match self.fetch_again().await.filter(|fetched| !fetched.has_failed) {
            Some(fetched) if fetched.keys.has_signed(token) => Ok(()),
            Some(_) => Err(Cause::told("no key of the identity provider has signed the ID token")),
            None => Err(Cause::unavailable("the keys of the identity provider cannot be loaded")),
        }
    }

    /// Returns the result of a fetch that begins after this call, or of one that fails.
    async fn fetch_again(&self) -> Option<Fetched> {
        let (asked, mut results) = (Some(Instant::now()), self.fetched.subscribe());
        self.wanted.notify_one();
        let fetched = timeout(MOST_WAIT, results.wait_for(|it| it.has_failed || it.began > asked)).await;
        Some(fetched.ok()?.ok()?.clone())
    }
}

/// Returns the authorization id and the token of the message `n,a=ID,^Aauth=Bearer TOKEN^AEXTENSION=VALUE^A^A`. Extensions are ignored.
pub(crate) fn read_message(message: &[u8]) -> Option<(Option<String>, &str)> {
    let (_, acts_as, pairs) = split_header(std::str::from_utf8(message).ok()?)?;
    let mut pairs = pairs.strip_prefix('\x01')?.strip_suffix("\x01\x01")?.split('\x01');
    let (scheme, token) = pairs.find_map(|pair| pair.strip_prefix("auth="))?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some((acts_as, token.trim()))
}

/// Decodes base64url. Some providers pad it.
fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}
