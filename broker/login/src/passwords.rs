//! Checks passwords that clients send as they are: by PLAIN and by HTTP Basic.
//!
//! A password is compared with that in the JAAS line, and then with the SCRAM credentials of the user. The latter takes milliseconds, so a
//! node does it for one password at a time, on a thread that may block. The addresses of clients take turns, so one that guesses passwords
//! delays the others by one check. A right password is remembered by its hash, and does not wait again.

use crate::refused::Cause;
use crate::scram::decoy;
use millrace_access::scram;
use millrace_config::kafka_keys::{Mechanism, SaslSettings};
use millrace_metadata::Image;
use millrace_metadata::security::{ScramCredential, ScramMechanism};
use millrace_model::{Offload, lock};
use ring::digest;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use subtle::ConstantTimeEq;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The longest wait for a check.
const MOST_WAIT: Duration = Duration::from_secs(10);
/// The time for which a right password is remembered.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);
/// The most passwords that are remembered.
const MOST_REMEMBERED: usize = 10_000;
/// The number of queues among which the addresses are divided.
const LANES: usize = 61;

type Fingerprint = Vec<u8>;

/// The checks of passwords of a node.
pub(crate) struct Passwords {
    offload: Arc<dyn Offload>,
    /// Only the first of each lane waits for `turn`.
    lanes: [Semaphore; LANES],
    turn: Arc<Semaphore>,
    /// The right passwords, each with the time of its check.
    remembered: Mutex<BTreeMap<Fingerprint, Instant>>,
}

impl fmt::Debug for Passwords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Passwords")
    }
}

impl Passwords {
    pub(crate) fn new(offload: Arc<dyn Offload>) -> Self {
        let lanes = std::array::from_fn(|_| Semaphore::new(1));
        Self { offload, lanes, turn: Arc::new(Semaphore::new(1)), remembered: Mutex::default() }
    }

    /// Succeeds if the password is right. Returns true if it was remembered.
    pub(crate) async fn check(
        &self,
        settings: &SaslSettings,
        image: &Image,
        (user, password): (&str, &[u8]),
        host: IpAddr,
    ) -> Result<bool, Cause> {
        let plain = settings.get(Mechanism::Plain);
        let listed = plain.and_then(|it| it.jaas.get(&format!("user_{user}"))).filter(|it| !it.is_empty());
        let given = fingerprint(user, &[], password);
        if listed.is_some_and(|listed| fingerprint(user, &[], listed.as_bytes()).ct_eq(&given).into()) {
            return Ok(self.remember(given));
        }
        let is_enabled = |it: &ScramMechanism| plain.is_some() || settings.get(Mechanism::Scram(*it)).is_some();
        let own = image.security().users.get(user).into_iter().flat_map(|own| own.iter());
        let mut stored: Vec<_> = own.filter(|(it, _)| is_enabled(it)).map(|(it, key)| (*it, key.clone())).collect();
        let reason = if listed.is_some() || !stored.is_empty() { "wrong password" } else { "unknown user" };
        if stored.is_empty() && !image.security().users.is_empty() {
            stored.push((ScramMechanism::Sha512, decoy(image, ScramMechanism::Sha512, user)));
        }
        let wrong = || Cause::hidden(reason, "Authentication failed: Invalid username or password");
        let of = |credential: &ScramCredential| fingerprint(user, &credential.stored_key.0, password);
        let fingerprints: Vec<_> = stored.iter().map(|(_, credential)| of(credential)).collect();
        let is_remembered = || fingerprints.iter().any(|it| self.is_remembered(it));
        if stored.is_empty() {
            return Err(wrong());
        } else if is_remembered() {
            return Ok(true);
        }
        let turn = async {
            let lane = self.lanes.get(lane_of(host))?.acquire().await.ok()?;
            Some((lane, Arc::clone(&self.turn).acquire_owned().await.ok()?))
        };
        let busy = || Cause::unavailable("too many passwords wait to be checked");
        let (_lane, turn) = tokio::time::timeout(MOST_WAIT, turn).await.ok().flatten().ok_or_else(busy)?;
        // A client opens many connections at once.
        if is_remembered() {
            return Ok(true);
        }
        let password = password.to_vec();
        // The job holds the turn, because it goes on if the client leaves.
        let job = move || {
            let _turn = turn;
            stored.iter().position(|(mechanism, credential)| scram::is_password_of(*mechanism, credential, &password))
        };
        let right = self.offload.call(job).await.ok_or_else(busy)?.and_then(|at| fingerprints.get(at));
        Ok(self.remember(right.ok_or_else(wrong)?.clone()))
    }

    fn is_remembered(&self, fingerprint: &Fingerprint) -> bool {
        lock(&self.remembered).get(fingerprint).is_some_and(|at| at.elapsed() < REMEMBERED_FOR)
    }

    /// Returns true if the password was remembered before.
    fn remember(&self, fingerprint: Fingerprint) -> bool {
        self.is_remembered(&fingerprint) || {
            let mut remembered = lock(&self.remembered);
            if remembered.len() >= MOST_REMEMBERED {
                remembered.clear();
            }
            remembered.insert(fingerprint, Instant::now());
            false
        }
    }
}

/// The stored key is part of the hash, so a changed or deleted credential takes effect at once.
fn fingerprint(user: &str, stored_key: &[u8], password: &[u8]) -> Fingerprint {
    let mut hash = digest::Context::new(&digest::SHA256);
    for part in [user.as_bytes(), stored_key, password] {
        hash.update(&part.len().to_be_bytes());
        hash.update(part);
    }
    hash.finish().as_ref().to_vec()
}

/// An IPv6 host can choose the lower half of its address, so that half does not count.
fn lane_of(host: IpAddr) -> usize {
    let number = match host {
        IpAddr::V4(address) => u128::from(address.to_bits()),
        IpAddr::V6(address) => address.to_bits() >> 64,
    };
    usize::try_from(number % LANES as u128).unwrap_or(0)
}
