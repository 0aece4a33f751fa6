//! The keys of SCRAM (RFC 5802, section 3), for both ends of an exchange.
//!
//! ```text
//! password --PBKDF2--> salted password --HMAC--> client key --hash--> stored key
//!                                      --HMAC--> server key
//! ```
//!
//! As in Kafka, a password is its UTF-8 bytes, without SASLprep. Functions that take a password compute for milliseconds, so they must
//! not run on the threads that serve clients.

use millrace_metadata::security::{Hidden, ScramCredential, ScramMechanism};
use millrace_model::Random;
use ring::{digest, hmac, pbkdf2};
use std::num::NonZeroU32;
use subtle::ConstantTimeEq;

pub use millrace_config::credential::ITERATIONS;

/// The iterations that `kafka-configs` chooses.
pub const DEFAULT_ITERATIONS: u32 = 4096;

/// The keys that follow from a password. They are enough to log in.
#[derive(Clone, Debug)]
pub struct Keys {
    mechanism: ScramMechanism,
    client: Hidden,
    server: Hidden,
}

impl Keys {
    /// Derives the keys from a password.
    pub fn of_password(mechanism: ScramMechanism, password: &[u8], salt: &[u8], iterations: u32) -> Self {
        Self::of_salted_password(mechanism, &salted_password(mechanism, password, salt, iterations).0)
    }

    /// Derives the keys from the result of [`salted_password`].
    pub fn of_salted_password(mechanism: ScramMechanism, salted: &[u8]) -> Self {
        let [client, server] = [b"Client Key", b"Server Key"].map(|text| Hidden(sign(mechanism, salted, text)));
        Self { mechanism, client, server }
    }

    /// Returns what a server stores. `salt` and `iterations` must be those from which the keys were derived.
    pub fn credential(&self, salt: &[u8], iterations: u32) -> ScramCredential {
        let stored_key = Hidden(hash(self.mechanism, &self.client.0));
        ScramCredential { salt: Hidden(salt.to_vec()), iterations, stored_key, server_key: self.server.clone() }
    }

    /// Returns the proof of a client for the `AuthMessage` of an exchange.
    pub fn client_proof(&self, auth_message: &[u8]) -> Vec<u8> {
        xor(&self.client.0, &sign(self.mechanism, &hash(self.mechanism, &self.client.0), auth_message))
    }

    /// Returns true if the server has signed the `AuthMessage` with the server key.
    pub fn is_server_signature(&self, auth_message: &[u8], signature: &[u8]) -> bool {
        sign(self.mechanism, &self.server.0, auth_message).ct_eq(signature).into()
    }
}

/// Returns the salted password, which AlterUserScramCredentials carries. Zero iterations count as one.
pub fn salted_password(mechanism: ScramMechanism, password: &[u8], salt: &[u8], iterations: u32) -> Hidden {
    let algorithm = match mechanism {
        ScramMechanism::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
        ScramMechanism::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
    };
    let mut salted = vec![0; key_length(mechanism)];
    pbkdf2::derive(algorithm, NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN), salt, password, &mut salted);
    Hidden(salted)
}

/// Returns what a server stores of a password.
pub fn credential(mechanism: ScramMechanism, password: &[u8], salt: &[u8], iterations: u32) -> ScramCredential {
    Keys::of_password(mechanism, password, salt, iterations).credential(salt, iterations)
}

/// Returns true if the credential was made from this password.
pub fn is_password_of(mechanism: ScramMechanism, stored: &ScramCredential, password: &[u8]) -> bool {
    let computed = credential(mechanism, password, &stored.salt.0, stored.iterations);
    computed.stored_key.0.ct_eq(&stored.stored_key.0).into()
}

/// Returns the signature of the server if the proof of the client is right.
pub fn verify(
    mechanism: ScramMechanism,
    stored: &ScramCredential,
    auth_message: &[u8],
    proof: &[u8],
) -> Option<Vec<u8>> {
    let client_key = xor(proof, &sign(mechanism, &stored.stored_key.0, auth_message));
    let is_right = bool::from(hash(mechanism, &client_key).ct_eq(&stored.stored_key.0));
    (is_right && proof.len() == key_length(mechanism)).then(|| sign(mechanism, &stored.server_key.0, auth_message))
}

/// Returns a new salt or nonce: 26 digits and lower-case letters, like those of Java's clients.
pub fn random_text(random: &dyn Random) -> String {
    let mut bytes = [0; 26];
    random.fill(&mut bytes);
    bytes.into_iter().filter_map(|byte| char::from_digit(u32::from(byte) % 36, 36)).collect()
}

/// Returns the length of the salted password and of all keys.
pub fn key_length(mechanism: ScramMechanism) -> usize {
    algorithm(mechanism).digest_algorithm().output_len()
}

fn algorithm(mechanism: ScramMechanism) -> hmac::Algorithm {
    match mechanism {
        ScramMechanism::Sha256 => hmac::HMAC_SHA256,
        ScramMechanism::Sha512 => hmac::HMAC_SHA512,
    }
}

fn sign(mechanism: ScramMechanism, key: &[u8], message: &[u8]) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(algorithm(mechanism), key), message).as_ref().to_vec()
}

fn hash(mechanism: ScramMechanism, bytes: &[u8]) -> Vec<u8> {
    digest::digest(algorithm(mechanism).digest_algorithm(), bytes).as_ref().to_vec()
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(left, right)| left ^ right).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::prelude::{BASE64_STANDARD, Engine};

    #[test]
    fn the_example_of_rfc_7677_is_reproduced() {
        let (mechanism, bytes) = (ScramMechanism::Sha256, |text: &str| BASE64_STANDARD.decode(text).unwrap());
        let (salt, nonce) = ("W22ZaJ0SNY7soEsUEjb6gQ==", "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
        let message = format!("n=user,r=rOprNGfwEbeRWgbNEkqO,r={nonce},s={salt},i=4096,c=biws,r={nonce}");
        let keys = Keys::of_password(mechanism, b"pencil", &bytes(salt), 4096);
        let (proof, stored) = (keys.client_proof(message.as_bytes()), keys.credential(&bytes(salt), 4096));
        assert_eq!(proof, bytes("dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        let signature = verify(mechanism, &stored, message.as_bytes(), &proof).unwrap();
        assert_eq!(signature, bytes("6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="));
        assert!(keys.is_server_signature(message.as_bytes(), &signature));
        assert_eq!(verify(mechanism, &stored, b"another message", &proof), None);
        assert_eq!(verify(mechanism, &stored, message.as_bytes(), &[&proof[..], &[0]].concat()), None);
        assert!(is_password_of(mechanism, &stored, b"pencil") && !is_password_of(mechanism, &stored, b"pen"));
    }
}
