//! SCRAM credentials (RFC 5802) and delegation tokens (KIP-48).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Bytes that no log line or error may show.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
#[serde(transparent)]
#[debug("[hidden]")]
pub struct Hidden(pub Vec<u8>);

/// A SCRAM mechanism, with Kafka's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum ScramMechanism {
    /// With SHA-256.
    #[serde(rename = "SCRAM-SHA-256")]
    Sha256 = 1,
    /// With SHA-512.
    #[serde(rename = "SCRAM-SHA-512")]
    Sha512 = 2,
}

impl ScramMechanism {
    /// Both mechanisms.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// Returns the name in SASL.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }
}

/// What a server keeps of a password. It is not enough to log in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ScramCredential {
    /// The salt.
    pub salt: Hidden,
    /// The iterations of PBKDF2.
    pub iterations: u32,
    /// Verifies the proof of a client.
    pub stored_key: Hidden,
    /// Signs the response of the server.
    pub server_key: Hidden,
}

/// A delegation token. Its HMAC is not stored: it follows from the id and `delegation.token.secret.key`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationToken {
    /// Its id.
    pub id: String,
    /// The principal as which its holder acts, such as `User:alice`.
    pub owner: String,
    /// The groups that the owner had when it asked for the token. Its holder has them too, so an ACL that denies something to one applies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// The principal that has asked for it.
    pub requester: String,
    /// The other principals that may renew it.
    pub renewers: Vec<String>,
    /// When it was created, in milliseconds since 1970.
    pub issued: i64,
    /// When it expires unless it is renewed.
    pub expires: i64,
    /// The time beyond which it cannot be renewed.
    pub latest: i64,
}

impl DelegationToken {
    /// Returns true if it has expired by this time.
    pub fn has_expired(&self, now: i64) -> bool {
        self.expires.min(self.latest) <= now
    }

    /// Returns the principals that may see, renew and expire it without an ACL.
    pub fn managers(&self) -> impl Iterator<Item = &str> {
        [&self.owner, &self.requester].into_iter().chain(&self.renewers).map(String::as_str)
    }

    /// Returns true if the principal is among [`Self::managers`].
    pub fn is_managed_by(&self, principal: &str) -> bool {
        self.managers().any(|manager| manager == principal)
    }
}
