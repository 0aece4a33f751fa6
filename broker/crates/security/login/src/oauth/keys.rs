//! The public keys of an identity provider (RFC 7517).

use super::signatures;
use super::token::Token;
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use serde_json::Value;

/// The most keys for signatures in a set. A token without a key id is tried with each.
const MOST_KEYS: usize = 100;

/// The keys for signatures in a JSON Web Key Set.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct KeySet(Vec<Key>);

#[derive(Debug, PartialEq, Eq)]
struct Key {
    id: Option<String>,
    /// The only algorithm with which it may be used.
    algorithm: Option<String>,
    material: Jwk,
}

impl KeySet {
    /// Reads a set. Keys for encryption, and keys that are malformed or of other types, are left out (RFC 7517, section 5).
    ///
    /// # Errors
    /// Fails with the reason if the document is no key set.
    pub(super) fn parse(document: &[u8]) -> Result<Self, String> {
        let document = text_lines::to_utf8(document).map_err(|error| format!("it {error}"))?;
        let set: Value = serde_json::from_slice(&document).map_err(|error| format!("it is not JSON ({error})"))?;
        let hint = if set.get("jwks_uri").is_some() { "; use the URL in its field jwks_uri" } else { "" };
        let listed =
            set.get("keys").and_then(Value::as_array).ok_or_else(|| format!("it has no list of keys{hint}"))?;
        let keys = Vec::from_iter(listed.iter().filter_map(Key::parse));
        if keys.len() > MOST_KEYS {
            return Err(format!("it has {} keys, more than {MOST_KEYS}", keys.len()));
        }
        Ok(Self(keys))
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns true if one of the keys has signed the token.
    pub(super) fn has_signed(&self, token: &Token<'_>) -> bool {
        let may_have = |key: &&Key| {
            (token.key_id.is_none() || key.id.is_none() || key.id == token.key_id)
                && key.algorithm.as_ref().is_none_or(|only| *only == token.algorithm_name)
        };
        self.0.iter().filter(may_have).any(|key| key.has_signed(token))
    }
}

impl Key {
    fn parse(key: &Value) -> Option<Self> {
        let text = |name: &str| key.get(name).and_then(Value::as_str);
        let operations = key.get("key_ops").and_then(Value::as_array);
        // The second purpose is that of the keys in a bundle of SPIFFE.
        let is_for_signatures = text("use").is_none_or(|purpose| purpose == "sig" || purpose == "jwt-svid")
            && operations.is_none_or(|all| all.iter().any(|it| it == "verify"))
            && text("alg").is_none_or(|name| signatures::algorithm(name).is_some());
        // The library gets only the key itself, because it refuses padding, and a whole key for a malformed extra member.
        let member = |name: &'static str| Some((name, text(name)?.trim_end_matches('=')));
        let members = Value::from_iter(["kty", "crv", "n", "e", "x", "y"].into_iter().filter_map(member));
        let material = serde_json::from_value(members).ok();
        let material = material.filter(|it| is_for_signatures && DecodingKey::from_jwk(it).is_ok())?;
        Some(Self { id: text("kid").map(str::to_owned), algorithm: text("alg").map(str::to_owned), material })
    }

    fn has_signed(&self, Token { algorithm, signed, signature, .. }: &Token<'_>) -> bool {
        let is_valid = |key| signatures::is_valid(signature, signed, &key, *algorithm);
        self.is_for(*algorithm) && DecodingKey::from_jwk(&self.material).is_ok_and(is_valid)
    }

    /// Returns true if the key has the type and the curve of an algorithm. The library compares neither.
    fn is_for(&self, algorithm: Algorithm) -> bool {
        match (&self.material.algorithm, algorithm) {
            (AlgorithmParameters::RSA(_), _) => algorithm.family() == AlgorithmFamily::Rsa,
            (AlgorithmParameters::EllipticCurve(key), Algorithm::ES256) => key.curve == EllipticCurve::P256,
            (AlgorithmParameters::EllipticCurve(key), Algorithm::ES384) => key.curve == EllipticCurve::P384,
            (AlgorithmParameters::OctetKeyPair(key), Algorithm::EdDSA) => key.curve == EllipticCurve::Ed25519,
            _ => false,
        }
    }
}
