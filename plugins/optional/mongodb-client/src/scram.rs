//! The client of SCRAM (RFC 5802 and 7677). Unlike that for PostgreSQL, it names the user and takes any hash.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::digest::Digest;
use hmac::digest::core_api::BlockSizeUser;
use hmac::{Mac, SimpleHmac};

/// With fewer, a false server could guess the password from the proof cheaply.
const MIN_ITERATIONS: u32 = 4096;

pub(crate) trait Hash: Digest + BlockSizeUser + Clone {}

impl<H: Digest + BlockSizeUser + Clone> Hash for H {}

pub(crate) struct Scram {
    nonce: String,
    /// The first message without its header.
    first: String,
}

pub(crate) struct Answer {
    pub message: String,
    /// The message with which the server must prove that it knows the password.
    pub verifier: String,
}

fn sign<H: Hash>(key: &[u8], message: &[u8]) -> Vec<u8> {
    let keyed = SimpleHmac::<H>::new_from_slice(key).unwrap_or_else(|_| unreachable!("HMAC takes keys of any length"));
    keyed.chain_update(message).finalize().into_bytes().to_vec()
}

fn xor(mut sum: Vec<u8>, other: &[u8]) -> Vec<u8> {
    sum.iter_mut().zip(other).for_each(|(byte, other)| *byte ^= other);
    sum
}

/// PBKDF2 for one block.
fn salted<H: Hash>(password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
    let mut last = sign::<H>(password, &[salt, &1_u32.to_be_bytes()].concat());
    (1..iterations).fold(last.clone(), |sum, _| {
        last = sign::<H>(password, &last);
        xor(sum, &last)
    })
}

impl Scram {
    pub(crate) fn new(user: &str, nonce: &str) -> Self {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        Self { nonce: nonce.to_owned(), first: format!("n={user},r={nonce}") }
    }

    pub(crate) fn first_message(&self) -> String {
        format!("n,,{}", self.first)
    }

    /// Returns `None` if the challenge is invalid.
    pub(crate) fn answer<H: Hash>(&self, challenge: &[u8], password: &str) -> Option<Answer> {
        let challenge = str::from_utf8(challenge).ok()?;
        let mut attributes = challenge.split(',');
        let mut next = |name| attributes.next()?.strip_prefix(name);
        let nonce = next("r=").filter(|nonce| nonce.starts_with(&self.nonce))?;
        let salt = STANDARD.decode(next("s=")?).ok()?;
        let iterations = next("i=")?.parse().ok().filter(|count| *count >= MIN_ITERATIONS)?;

        let salted = salted::<H>(password.as_bytes(), &salt, iterations);
        let without_proof = format!("c=biws,r={nonce}");
        let transcript = format!("{},{challenge},{without_proof}", self.first);
        let client_key = sign::<H>(&salted, b"Client Key");
        let proof = xor(sign::<H>(&H::digest(&client_key), transcript.as_bytes()), &client_key);
        let verifier = sign::<H>(&sign::<H>(&salted, b"Server Key"), transcript.as_bytes());
        Some(Answer {
            message: format!("{without_proof},p={}", STANDARD.encode(proof)),
            verifier: format!("v={}", STANDARD.encode(verifier)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHALLENGE: &str = "r=fyko+d2lbbFgONRv9qkxdawL3rfcNHYJY1ZVvWVs7j,s=QSXCR+Q6sek8bf92,i=4096";

    fn answer(challenge: &str) -> Option<Answer> {
        Scram::new("user", "fyko+d2lbbFgONRv9qkxdawL").answer::<sha1::Sha1>(challenge.as_bytes(), "pencil")
    }

    #[test]
    fn the_example_of_rfc_5802_has_its_proofs() {
        let answer = answer(CHALLENGE).unwrap();
        assert!(answer.message.ends_with(",p=v0X8v3Bz2T0CJGbJQyF0X+HI4Ts="));
        assert_eq!(answer.verifier, "v=rmF9pqV8S7suAoZWja4dJRkFsKQ=");
    }

    #[test]
    fn a_challenge_needs_the_nonce_and_enough_iterations() {
        assert!(answer(&CHALLENGE.replace("fyko", "")).is_none());
        assert!(answer(&CHALLENGE.replace("4096", "1")).is_none());
    }
}
