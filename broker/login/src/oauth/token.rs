//! A signed JSON Web Token (RFC 7515, RFC 7519), and the checks of its claims.

use super::{decode, keys};
use crate::Verified;
use crate::refused::{Cause, shortened};
use millrace_access::{Identity, Proof};
use millrace_config::kafka_keys::OAuthSettings;
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The way out if the groups of tokens cannot be read.
const OR_NONE: &str = "; if no ACL needs groups, make sasl.oauthbearer.groups.claim.name empty";
/// The longest token.
const MOST_BYTES: usize = 64 << 10;
/// The longest name of a user or a group.
const LONGEST_NAME: usize = 1024;
/// The most bytes of the principals of all groups. Nodes pass an identity on in a string of Kafka's protocol.
const MOST_GROUP_BYTES: usize = 24 << 10;

/// A token whose signature is not checked yet.
pub(super) struct Token<'a> {
    pub(super) algorithm: String,
    pub(super) key_id: Option<String>,
    /// The header and the claims, as they are signed.
    pub(super) signed: &'a str,
    pub(super) signature: Vec<u8>,
    claims: Value,
}

impl<'a> Token<'a> {
    pub(super) fn parse(text: &'a str) -> Result<Self, Cause> {
        if text.len() > MOST_BYTES {
            return Err(Cause::told(format!("the token has {} bytes, more than {MOST_BYTES}", text.len())));
        }
        let malformed = || Cause::told("the token is not a signed JSON Web Token");
        let object = |part| serde_json::from_slice(&decode(part)?).ok().filter(Value::is_object);
        let (signed, signature) = text.rsplit_once('.').ok_or_else(malformed)?;
        let (header, claims) = signed.split_once('.').ok_or_else(malformed)?;
        let (header, claims) = object(header).zip(object(claims)).ok_or_else(malformed)?;
        let field = |name: &str| header.get(name).and_then(Value::as_str).map(str::to_owned);
        let algorithm = field("alg").ok_or_else(malformed)?;
        if !keys::is_supported(&algorithm) {
            let name = shortened(&algorithm);
            return Err(Cause::told(format!("the algorithm {name:?} is not accepted; use one such as RS256 or ES256")));
        } else if header.get("crit").is_some() {
            return Err(Cause::told("the token has critical extensions, and the broker knows none"));
        }
        Ok(Self {
            algorithm,
            key_id: field("kid"),
            signed,
            signature: decode(signature).ok_or_else(malformed)?,
            claims,
        })
    }

    /// Returns the client that the token stands for, provided that its signature is right. `now` is in milliseconds since 1970.
    pub(super) fn check_claims(&self, settings: &OAuthSettings, now: i64, host: IpAddr) -> Result<Verified, Cause> {
        let name = self.claim(&settings.name_claim).and_then(Value::as_str).filter(|name| is_name(name));
        let of_user = |cause: Cause| name.into_iter().fold(cause, Cause::of_user);
        self.check_parties(settings).map_err(of_user)?;
        let expires = self.check_times(settings, now).map_err(of_user)?;
        let name =
            name.ok_or_else(|| Cause::told(format!("the token has no name in the claim {}", settings.name_claim)))?;
        let groups = self.groups(settings).map_err(of_user)?;
        let identity = Identity { groups, ..Identity::user(name, host, Proof::Bearer) };
        Ok(Verified { identity, expires: Some(expires), is_repeated: false })
    }

    /// Checks that this is the ID token for a client's login with this nonce (OpenID Connect Core, section 3.1.3.7).
    pub(super) fn check_id_claims(
        &self,
        settings: &OAuthSettings,
        (client, nonce): (&str, &str),
        now: i64,
    ) -> Result<(), Cause> {
        let has = |claim: &str, expected: &str| self.claim(claim).is_some_and(|found| found == expected);
        let checks = [
            ("iss", has("iss", &settings.issuer)),
            ("aud", self.list("aud").iter().any(|audience| audience == client)),
            ("azp", self.claim("azp").is_none() || has("azp", client)),
            ("nonce", has("nonce", nonce)),
        ];
        match checks.into_iter().find(|(_, is_right)| !is_right) {
            Some((claim, _)) => {
                Err(Cause::told(format!("the claim {claim} of the ID token is not that of this login")))
            }
            None => self.check_times(settings, now).map(drop),
        }
    }

    fn check_parties(&self, settings: &OAuthSettings) -> Result<(), Cause> {
        let wrong = |claim: &str, meaning: &str| {
            let found = self.claim(claim).map_or_else(|| "missing".to_owned(), |it| shortened(&it.to_string()));
            Cause::told(format!("the claim {claim} is {found}, which is not sasl.oauthbearer.expected.{meaning}"))
        };
        if self.claim("iss").and_then(Value::as_str) != Some(&settings.issuer) {
            return Err(wrong("iss", "issuer"));
        }
        let is_expected = |audience: &Value| settings.audiences.iter().any(|expected| audience == expected);
        // The access tokens of Amazon Cognito name only their client.
        let claim = if self.claim("aud").is_none() { "client_id" } else { "aud" };
        if self.list(claim).iter().any(is_expected) { Ok(()) } else { Err(wrong("aud", "audience")) }
    }

    /// Returns the time from which the token is refused.
    fn check_times(&self, settings: &OAuthSettings, now: i64) -> Result<i64, Cause> {
        let skew = i64::try_from(settings.clock_skew.as_millis()).unwrap_or(i64::MAX);
        let time = |claim: &str| {
            #[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
            let ms = self.claim(claim).and_then(Value::as_f64).map(|seconds| (seconds * 1000.0) as i64);
            ms.ok_or_else(|| Cause::told(format!("the token has no time in the claim {claim}")))
        };
        let expires = time("exp")?;
        if now >= expires.saturating_add(skew) {
            return Err(Cause::told(format!("the token expired {} s ago", now.saturating_sub(expires) / 1000)));
        } else if self.claim("nbf").is_some() && now.saturating_add(skew) < time("nbf")? {
            return Err(Cause::told("the token is not valid yet; compare the clocks of the broker and the provider"));
        }
        Ok(expires.saturating_add(skew))
    }

    /// No group is left out, because an ACL may deny something to it.
    fn groups(&self, settings: &OAuthSettings) -> Result<Vec<String>, Cause> {
        let mut groups = BTreeSet::new();
        for claim in &settings.group_claims {
            for name in self.list(claim).iter().filter(|name| *name != "") {
                let wrong = || Cause::told(format!("the claim {claim} is not a list of the names of groups{OR_NONE}"));
                groups.insert(format!("Group:{}", name.as_str().filter(|it| is_name(it)).ok_or_else(wrong)?));
            }
            // Entra ID only refers to the groups of a user who has many (OpenID Connect Core, section 5.6.2).
            let is_marked = claim == "groups" && self.claim(claim).is_none() && self.claim("hasgroups").is_some();
            if is_marked || self.claim("_claim_names").is_some_and(|elsewhere| elsewhere.get(claim).is_some()) {
                return Err(Cause::told(format!(
                    "the token only refers to the claim {claim}; it must contain it{OR_NONE}"
                )));
            }
        }
        if groups.iter().map(|group| group.len() + 3).sum::<usize>() > MOST_GROUP_BYTES {
            return Err(Cause::told(format!("the groups of the token take more than {MOST_GROUP_BYTES} bytes")));
        }
        Ok(groups.into_iter().collect())
    }

    /// Returns the claim with this name, or else the nested one at this path, such as `realm_access.roles`.
    fn claim(&self, name: &str) -> Option<&Value> {
        let nested = || name.split('.').try_fold(&self.claims, |outer, name| outer.get(name));
        self.claims.get(name).or_else(nested).filter(|value| !value.is_null())
    }

    /// A single value counts as a list of one.
    fn list(&self, name: &str) -> &[Value] {
        self.claim(name).map_or(&[], |value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice))
    }
}

fn is_name(name: &str) -> bool {
    !name.trim().is_empty() && name.len() <= LONGEST_NAME && !name.contains(char::is_control)
}
