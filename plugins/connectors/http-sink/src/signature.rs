//! Symmetric signatures of the Standard Webhooks specification, version 1.0.0.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use hmac::{Hmac, KeyInit as _, Mac as _};
use millrace::connector::Problem;
use sha2::Sha256;

/// The fewest bytes of a key that the specification allows.
const SHORTEST_KEY: usize = 24;

/// One or more keys. While a secret is replaced, requests are signed with the old and the new one.
pub struct Signer(Vec<Hmac<Sha256>>);

impl Signer {
    /// Reads secrets that are separated by commas.
    pub fn parse(secrets: &str) -> Result<Self, Problem> {
        let key = |secret: &str| {
            let key = BASE64_STANDARD.decode(secret.trim().trim_start_matches("whsec_")).ok()?;
            Hmac::new_from_slice(&key).ok().filter(|_| key.len() >= SHORTEST_KEY)
        };
        let advice = "write whsec_ and at least 24 bytes in base64, such as those of `openssl rand -base64 32`";
        secrets
            .split(',')
            .map(key)
            .collect::<Option<_>>()
            .map(Self)
            .ok_or_else(|| Problem::new("signing.secret", advice))
    }

    /// Returns the headers for a message that is sent at a time in seconds since the Unix epoch.
    pub fn headers(&self, id: &str, seconds: i64, body: &[u8]) -> [(String, String); 3] {
        let sign = |key: &Hmac<Sha256>| {
            let signature = key.clone().chain_update(format!("{id}.{seconds}.")).chain_update(body).finalize();
            format!("v1,{}", BASE64_STANDARD.encode(signature.into_bytes()))
        };
        [
            ("webhook-id".to_owned(), id.to_owned()),
            ("webhook-timestamp".to_owned(), seconds.to_string()),
            ("webhook-signature".to_owned(), self.0.iter().map(sign).collect::<Vec<_>>().join(" ")),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The public test vector of the specification's libraries.
    const KEY: &str = "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    const SIGNATURE: &str = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";

    fn signature(secrets: &str) -> String {
        let signer = Signer::parse(secrets).unwrap();
        let [.., (_, signature)] =
            signer.headers("msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, br#"{"test": 2432232314}"#);
        signature
    }

    #[test]
    fn the_signature_equals_the_test_vector_of_the_specification() {
        assert_eq!(signature(&format!("whsec_{KEY}")), SIGNATURE);
    }

    #[test]
    fn each_secret_adds_a_signature() {
        assert_eq!(signature(&format!("whsec_{KEY}, {KEY}")), format!("{SIGNATURE} {SIGNATURE}"));
    }

    #[test]
    fn short_and_malformed_secrets_are_refused() {
        assert!(["", "whsec_", "whsec_YWJj", "no base64"].iter().all(|secret| Signer::parse(secret).is_err()));
    }
}
