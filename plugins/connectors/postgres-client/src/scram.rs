//! The client of SCRAM-SHA-256 (RFC 5802 and 7677).
//!
//! That of postgres-protocol refuses more than 100,000 iterations, to limit the work that a server can cause. Here the broker limits it,
//! with `limits.time`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use millrace::Level;
use sha2::{Digest as _, Sha256};
use std::cell::RefCell;

/// More iterations than these may take longer than the default of `limits.time`.
const MANY_ITERATIONS: u32 = 2_000_000;

type Key = [u8; 32];
/// A password, a salt and a number of iterations.
type Derivation = (Vec<u8>, Vec<u8>, u32);

thread_local! {
    /// The last salted password. A task opens several connections in one call, and must not pay for each.
    static SALTED: RefCell<Option<(Derivation, Key)>> = const { RefCell::new(None) };
}

/// What the client says about channel binding.
pub(crate) enum ChannelBinding {
    /// It does not use it.
    Unused,
    /// It would use it, but the server has not offered it. A server that did offer it learns of the tampering.
    NotOffered,
    /// It binds the login to this hash of the server's certificate.
    ServerEndPoint(Vec<u8>),
}

/// An exchange after the first message of the client.
pub(crate) struct Scram {
    /// The beginning of the first message.
    header: &'static str,
    binding: Vec<u8>,
    /// The rest of the first message, which ends with the nonce.
    first: String,
}

fn keyed(key: &[u8]) -> Hmac<Sha256> {
    Hmac::new_from_slice(key).unwrap_or_else(|_| unreachable!("HMAC takes keys of any length"))
}

fn sign(key: &[u8], message: &[u8]) -> Key {
    keyed(key).chain_update(message).finalize().into_bytes().into()
}

fn xor(left: Key, right: Key) -> Key {
    std::array::from_fn(|at| left[at] ^ right[at])
}

/// PBKDF2 for one block.
fn derive((password, salt, iterations): &Derivation) -> Key {
    if *iterations > MANY_ITERATIONS {
        let advice =
            "if the call exceeds limits.time, raise that, or set the password again with a lower scram_iterations";
        millrace::log(Level::Warn, &format!("PostgreSQL demands {iterations} iterations of SCRAM; {advice}"));
    }
    let (keyed, mut last) = (keyed(password), sign(password, &[salt, &1_u32.to_be_bytes()[..]].concat()));
    (1..*iterations).fold(last, |sum, _| {
        last = keyed.clone().chain_update(last).finalize().into_bytes().into();
        xor(sum, last)
    })
}

fn salted(password: &str, salt: Vec<u8>, iterations: u32) -> Key {
    // Like the server, the client takes a password as it is if SASLprep refuses it.
    let prepared = stringprep::saslprep(password).ok().filter(|it| !it.is_empty()).unwrap_or(password.into());
    let derivation = (prepared.as_bytes().to_vec(), salt, iterations);
    SALTED.with_borrow_mut(|last| {
        let key = last.take().filter(|(known, _)| *known == derivation).map_or_else(|| derive(&derivation), |it| it.1);
        last.insert((derivation, key)).1
    })
}

impl Scram {
    pub(crate) fn new(binding: ChannelBinding) -> Result<Self, &'static str> {
        let mut nonce = [0; 18];
        getrandom::fill(&mut nonce).map_err(|_| "there are no random numbers")?;
        let (header, binding) = match binding {
            ChannelBinding::Unused => ("n,,", Vec::new()),
            ChannelBinding::NotOffered => ("y,,", Vec::new()),
            ChannelBinding::ServerEndPoint(hash) => ("p=tls-server-end-point,,", hash),
        };
        // PostgreSQL takes the user from the startup message.
        Ok(Self { header, binding, first: format!("n=,r={}", STANDARD.encode(nonce)) })
    }

    pub(crate) fn first_message(&self) -> String {
        format!("{}{}", self.header, self.first)
    }

    /// Returns the final message of the client, and the one with which the server must prove that it knows the password.
    pub(crate) fn answer(&self, challenge: &[u8], password: &str) -> Result<(String, String), &'static str> {
        const MALFORMED: &str = "its challenge is malformed";
        let challenge = str::from_utf8(challenge).map_err(|_| MALFORMED)?;
        let mut attributes = challenge.split(',');
        let mut next = |name| attributes.next().and_then(|it| it.strip_prefix(name)).ok_or(MALFORMED);
        let (nonce, salt, iterations) = (next("r=")?, next("s=")?, next("i=")?);
        if !self.first.split_once(",r=").is_some_and(|(_, own)| nonce.starts_with(own)) {
            return Err("its challenge does not have the nonce of the client");
        }
        let iterations = iterations.parse().ok().filter(|count| *count > 0).ok_or(MALFORMED)?;
        let salted = salted(password, STANDARD.decode(salt).map_err(|_| MALFORMED)?, iterations);
        let answer = format!("c={},r={nonce}", STANDARD.encode([self.header.as_bytes(), &self.binding].concat()));
        let (all, client_key) = (format!("{},{challenge},{answer}", self.first), sign(&salted, b"Client Key"));
        let proof = xor(client_key, sign(&Sha256::digest(client_key), all.as_bytes()));
        let verifier = sign(&sign(&salted, b"Server Key"), all.as_bytes());
        Ok((format!("{answer},p={}", STANDARD.encode(proof)), format!("v={}", STANDARD.encode(verifier))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONCE: &str = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";

    fn answer(challenge: &str, password: &str) -> Result<(String, String), &'static str> {
        let scram = Scram { header: "n,,", binding: Vec::new(), first: "n=user,r=rOprNGfwEbeRWgbNEkqO".to_owned() };
        scram.answer(challenge.as_bytes(), password)
    }

    #[test]
    fn the_example_of_rfc_7677_has_its_proofs_also_after_another_password() {
        let challenge = format!("{NONCE},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096");
        let proof = format!("c=biws,{NONCE},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        let expected = Ok((proof, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=".to_owned()));
        assert_ne!(answer(&challenge, "pen"), expected);
        assert_eq!([answer(&challenge, "pencil"), answer(&challenge, "pen\u{ad}cil")], [expected.clone(), expected]);
    }

    #[test]
    fn a_challenge_needs_the_nonce_a_salt_and_a_count() {
        for challenge in
            ["r=other,s=AAAA,i=1", "NONCE,s=AAAA,i=0", "NONCE,s=*,i=1", "NONCE,s=AAAA", "m=x,NONCE,s=AAAA,i=1"]
        {
            assert!(answer(&challenge.replace("NONCE", NONCE), "p").is_err(), "{challenge}");
        }
    }
}
