//! A bounded set of the hashes of credentials that were found right.

use millrace_model::lock;
use ring::digest;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// The most entries of a set. A set that is full begins again.
const MOST_ENTRIES: usize = 50_000;

pub(crate) type Fingerprint = [u8; digest::SHA256_OUTPUT_LEN];

/// Hashes, each with the time at which it was added. By default they are kept for ten minutes.
#[derive(derive_more::Debug)]
#[debug("Remembered")]
pub(crate) struct Remembered {
    lifetime: Duration,
    entries: Mutex<BTreeMap<Fingerprint, Instant>>,
}

impl Default for Remembered {
    fn default() -> Self {
        Self::with_lifetime(Duration::from_secs(600))
    }
}

impl Remembered {
    pub(crate) fn with_lifetime(lifetime: Duration) -> Self {
        Self { lifetime, entries: Mutex::default() }
    }

    pub(crate) fn contains(&self, fingerprint: &Fingerprint) -> bool {
        lock(&self.entries).get(fingerprint).is_some_and(|at| at.elapsed() < self.lifetime)
    }

    /// Returns true if it was remembered before.
    pub(crate) fn insert(&self, fingerprint: Fingerprint) -> bool {
        self.contains(&fingerprint) || {
            let mut entries = lock(&self.entries);
            if entries.len() >= MOST_ENTRIES {
                entries.clear();
            }
            entries.insert(fingerprint, Instant::now());
            false
        }
    }
}

/// Returns the hash of some parts and their lengths.
pub(crate) fn fingerprint(parts: &[&[u8]]) -> Fingerprint {
    let mut hash = digest::Context::new(&digest::SHA256);
    for part in parts {
        hash.update(&part.len().to_be_bytes());
        hash.update(part);
    }
    let mut fingerprint = Fingerprint::default();
    fingerprint.copy_from_slice(hash.finish().as_ref());
    fingerprint
}
