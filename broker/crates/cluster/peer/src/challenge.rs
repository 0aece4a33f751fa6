//! Two nodes prove to each other that they know the same user name and password, before their first request.
//!
//! ```text
//! dials    ── MAGIC, nonce ──▶
//!          ◀─ nonce ──────────    accepts
//!          ── proof ──────────▶
//!          ◀─ 1 and proof, or 0
//! ```
//!
//! A proof is an HMAC-SHA-256 of the side, both nonces and a secret of the TLS session, so it is worthless on another connection. The node that
//! accepts proves second: somebody who only connects gets nothing against which to try passwords. Nodes do not use Kafka's SASL requests,
//! because the stored credentials are in the metadata, for which a node needs the others.

use millrace_model::Random;
use millrace_tls::HandshakeError;
use ring::{hmac, pbkdf2};
use std::io;
use std::num::NonZeroU32;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// As the size of a frame it is too large, so a node without a password closes the connection.
const MAGIC: [u8; 4] = *b"MRN1";
const ITERATIONS: NonZeroU32 = NonZeroU32::MIN.saturating_add(16_383);
const OTHER_PASSWORD: &str =
    "it has another username or password in sasl.jaas.config, or another cluster-secret-file; all nodes need the same";

/// The key that the nodes of a cluster share.
#[derive(Debug)]
pub struct NodePassword {
    key: hmac::Key,
    random: Arc<dyn Random>,
}

impl NodePassword {
    /// The first byte that a node with a password sends.
    pub const FIRST_BYTE: u8 = MAGIC[0];

    /// Derives the key.
    pub fn new(user: &str, password: &str, random: Arc<dyn Random>) -> Self {
        let (mut key, salt) = ([0; 32], format!("millrace node {user}"));
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ITERATIONS, salt.as_bytes(), password.as_bytes(), &mut key);
        Self { key: hmac::Key::new(hmac::HMAC_SHA256, &key), random }
    }

    /// Takes the part of the node that has connected. `session` is the secret of the TLS session, or empty.
    ///
    /// # Errors
    /// Fails with [`io::ErrorKind::ConnectionAborted`] if the other node takes no password, and with [`io::ErrorKind::InvalidData`] if it has
    /// another one.
    pub async fn dial<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: &mut S, session: &[u8]) -> io::Result<()> {
        let ours = self.nonce();
        send(stream, &[&MAGIC, &ours]).await?;
        let unanswered = "it has closed the connection; check that its port for nodes has the same protocol";
        let theirs = receive(stream).await.map_err(|_| io::Error::new(io::ErrorKind::ConnectionAborted, unanswered))?;
        let signed = |side: &[u8]| [side, &ours, &theirs, session].concat();
        send(stream, &[hmac::sign(&self.key, &signed(b"dials")).as_ref()]).await?;
        if stream.read_u8().await? != 1
            || hmac::verify(&self.key, &signed(b"accepts"), &receive(stream).await?).is_err()
        {
            return Err(io::Error::new(io::ErrorKind::InvalidData, OTHER_PASSWORD));
        }
        Ok(())
    }

    /// Takes the part of the node that has accepted the connection.
    ///
    /// # Errors
    /// Fails unless the other side proves the password.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: &mut S,
        session: &[u8],
    ) -> Result<(), HandshakeError> {
        if stream.read_u32().await?.to_be_bytes() != MAGIC {
            let reason = "it does not prove the password of the nodes; clients use another port";
            return Err(HandshakeError::Refused(reason.to_owned()));
        }
        let (theirs, ours) = (receive(stream).await?, self.nonce());
        send(stream, &[&ours]).await?;
        let signed = |side: &[u8]| [side, &theirs, &ours, session].concat();
        if hmac::verify(&self.key, &signed(b"dials"), &receive(stream).await?).is_err() {
            drop(send(stream, &[&[0]]).await);
            return Err(HandshakeError::Refused(OTHER_PASSWORD.to_owned()));
        }
        Ok(send(stream, &[&[1], hmac::sign(&self.key, &signed(b"accepts")).as_ref()]).await?)
    }

    fn nonce(&self) -> [u8; 32] {
        let mut nonce = [0; 32];
        self.random.fill(&mut nonce);
        nonce
    }
}

async fn send<S: AsyncWrite + Unpin>(stream: &mut S, parts: &[&[u8]]) -> io::Result<()> {
    stream.write_all(&parts.concat()).await?;
    stream.flush().await
}

async fn receive<S: AsyncRead + Unpin>(stream: &mut S) -> io::Result<[u8; 32]> {
    let mut bytes = [0; 32];
    stream.read_exact(&mut bytes).await.map(|_| bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::SystemRandom;

    #[tokio::test]
    async fn both_sides_need_the_same_user_password_and_session() {
        let node = |user, password| NodePassword::new(user, password, Arc::new(SystemRandom));
        let ours = node("node", "secret");
        for (theirs, session, is_accepted) in [
            (node("node", "secret"), "a", true),
            (node("node", "secret"), "b", false),
            (node("node", "other"), "a", false),
            (node("other", "secret"), "a", false),
        ] {
            let (mut near, mut far) = tokio::io::duplex(100);
            let (dialed, accepted) =
                tokio::join!(theirs.dial(&mut near, session.as_bytes()), ours.accept(&mut far, b"a"));
            assert_eq!((dialed.is_ok(), accepted.is_ok()), (is_accepted, is_accepted));
        }
    }

    #[tokio::test]
    async fn a_listener_that_returns_the_proof_of_the_caller_is_no_node() {
        let (mut near, mut far) = tokio::io::duplex(100);
        let echo = async {
            far.read_u32().await?;
            let nonce = receive(&mut far).await?;
            send(&mut far, &[&nonce]).await?;
            let proof = receive(&mut far).await?;
            send(&mut far, &[&[1], &proof]).await
        };
        let ours = NodePassword::new("node", "secret", Arc::new(SystemRandom));
        assert_eq!(tokio::join!(ours.dial(&mut near, b""), echo).0.unwrap_err().to_string(), OTHER_PASSWORD);
    }
}
