//! SCRAM credentials as text, in the form of RFC 5803: `SCRAM-SHA-256$ITERATIONS:SALT$STORED-KEY:SERVER-KEY`, with base64.
//!
//! No error quotes its text.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millrace_metadata::security::{Hidden, ScramCredential, ScramMechanism};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use thiserror::Error;

/// The credentials of one user.
pub type Credentials = BTreeMap<ScramMechanism, ScramCredential>;

/// The iterations that Kafka accepts for a credential.
pub const ITERATIONS: RangeInclusive<u32> = 4096..=16_384;
const SALT_BYTES: RangeInclusive<usize> = 1..=1024;

/// The reason why texts are not the credentials of a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum CredentialError {
    #[error(
        "a credential is SCRAM-SHA-256 or SCRAM-SHA-512, then $ITERATIONS:SALT$STORED-KEY:SERVER-KEY; `millrace user \
         hash` prints them"
    )]
    Malformed,
    #[error("{} needs 4096 to 16384 iterations", .0.name())]
    Iterations(ScramMechanism),
    #[error("a part of the credential for {} is cut off or is not base64", .0.name())]
    DamagedPart(ScramMechanism),
    #[error("there are two credentials for {}", .0.name())]
    Duplicate(ScramMechanism),
}

/// Returns the texts of credentials.
pub fn to_texts(credentials: &Credentials) -> Vec<String> {
    let text = |(mechanism, credential): (&ScramMechanism, &ScramCredential)| {
        let ScramCredential { salt, iterations, stored_key, server_key } = credential;
        let [salt, stored, server] = [salt, stored_key, server_key].map(|bytes| STANDARD.encode(&bytes.0));
        format!("{}${iterations}:{salt}${stored}:{server}", mechanism.name())
    };
    credentials.iter().map(text).collect()
}

/// Reads at most one credential for each mechanism.
///
/// # Errors
/// Fails with the reason.
pub fn parse_all(texts: &[String]) -> Result<Credentials, CredentialError> {
    let mut all = Credentials::new();
    for text in texts {
        let (mechanism, credential) = parse(text)?;
        if all.insert(mechanism, credential).is_some() {
            return Err(CredentialError::Duplicate(mechanism));
        }
    }
    Ok(all)
}

fn parse(text: &str) -> Result<(ScramMechanism, ScramCredential), CredentialError> {
    let parts: Vec<_> = text.splitn(6, ['$', ':']).collect();
    let [name, iterations, salt, stored_key, server_key] = parts[..] else { return Err(CredentialError::Malformed) };
    let mechanism = ScramMechanism::ALL.into_iter().find(|it| it.name() == name).ok_or(CredentialError::Malformed)?;
    let iterations = iterations.parse().ok().filter(|count| ITERATIONS.contains(count));
    let iterations = iterations.ok_or(CredentialError::Iterations(mechanism))?;
    let decode = |text: &str, bytes: RangeInclusive<usize>| {
        let decoded = STANDARD.decode(text).ok().filter(|decoded| bytes.contains(&decoded.len()));
        decoded.map(Hidden).ok_or(CredentialError::DamagedPart(mechanism))
    };
    let key = if mechanism == ScramMechanism::Sha256 { 32 } else { 64 };
    let (stored_key, server_key) = (decode(stored_key, key..=key)?, decode(server_key, key..=key)?);
    Ok((mechanism, ScramCredential { salt: decode(salt, SALT_BYTES)?, iterations, stored_key, server_key }))
}
