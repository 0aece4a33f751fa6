//! Gets tokens with client credentials (RFC 6749, section 4.4).
//!
//! Unlike Kafka's clients, Iceberg's send the id and the secret in the form, and some catalogs take them only there.

use super::client::{Answer, encoded};
use crate::properties::Properties;
use bytes::Bytes;
use itertools::Itertools as _;
use millrace_config::client::{HttpUrl, get};
use serde_json::Value;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The seconds for which a token is taken to be valid if its issuer does not say, and at most.
const LIFETIME: (u64, u64) = (3600, 86_400);

/// The request for a token, and the last token.
pub(super) struct OAuth {
    pub url: HttpUrl,
    pub form: Bytes,
    /// It is locked during the request.
    pub token: Mutex<Option<Token>>,
}

pub(super) struct Token {
    pub text: String,
    pub asked: Instant,
    pub renew_at: Instant,
    pub expires_at: Instant,
}

impl OAuth {
    /// Returns `None` without a credential.
    pub fn new(catalog: &HttpUrl, properties: &Properties) -> Option<Self> {
        let credential = get(properties, "credential")?;
        let (id, secret) = credential.split_once(':').unzip();
        let fields = [
            ("grant_type", Some("client_credentials")),
            ("client_id", id),
            ("client_secret", secret.or(Some(credential))),
            ("scope", get(properties, "scope").or(Some("catalog"))),
            ("audience", get(properties, "audience")),
            ("resource", get(properties, "resource")),
        ];
        let form = fields.into_iter().filter_map(|(name, text)| Some(format!("{name}={}", encoded(text?)))).join("&");
        let url =
            get(properties, "oauth2-server-uri").map_or_else(|| format!("{catalog}/v1/oauth/tokens"), str::to_owned);
        Some(Self { url: url.parse().ok()?, form: form.into(), token: Mutex::default() })
    }

    /// Returns the URL with its query.
    pub fn whole_url(&self) -> String {
        let HttpUrl { has_tls, authority, path, .. } = &self.url;
        format!("{}://{authority}{path}", if *has_tls { "https" } else { "http" })
    }
}

impl Token {
    /// Reads the answer to a request that has begun at `asked`.
    pub fn read(answer: &Answer, asked: Instant) -> Option<Self> {
        let is_valid = |text: &&str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        let text = answer.text("/access_token").filter(is_valid).filter(|_| answer.status.is_success())?;
        // Some issuers send the number as a string.
        let seconds =
            answer.body.get("expires_in").and_then(Value::as_u64).or_else(|| answer.text("/expires_in")?.parse().ok());
        let lifetime = Duration::from_secs(seconds.unwrap_or(LIFETIME.0).min(LIFETIME.1));
        Some(Self { text: text.to_owned(), asked, renew_at: asked + lifetime * 3 / 4, expires_at: asked + lifetime })
    }
}
