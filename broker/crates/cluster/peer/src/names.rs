//! The addresses behind the names of other nodes.
//!
//! A look-up runs in a task of its own, and a connection uses the last result meanwhile. So a slow or failed name server delays only the first
//! connection to a name, and no deadline cancels a look-up. A stale result does no harm, because every connection checks who has answered.

use super::dial::Dial;
use millrace_model::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A name is looked up again if it is used after this time.
const LIFETIME: Duration = Duration::from_secs(10);
/// The shortest time between two look-ups of a name that has no addresses, or wrong ones.
const RETRY: Duration = Duration::from_millis(500);
/// The time after which a look-up counts as failed.
const LIMIT: Duration = Duration::from_secs(60);

/// The results of look-ups, by `host:port`.
#[derive(Debug)]
pub(super) struct Names {
    dial: Arc<dyn Dial>,
    entries: Mutex<BTreeMap<String, watch::Sender<Resolution>>>,
}

/// What is known about a name.
#[derive(Clone, Debug, Default)]
pub(super) struct Resolution {
    /// The result of the last look-up that succeeded.
    pub(super) found: Vec<String>,
    /// The address at which the expected node has answered last.
    pub(super) proven: Option<String>,
    /// The reason why the last look-up failed.
    error: Option<String>,
    /// When the last look-up ended.
    ended: Option<Instant>,
    is_running: bool,
}

impl Names {
    pub(super) fn new(dial: Arc<dyn Dial>) -> Self {
        Self { dial, entries: Mutex::default() }
    }

    /// Returns the addresses of a name. Waits for a look-up only if none has succeeded yet. Fails with the reason.
    pub(super) async fn resolve(&self, name: &str, deadline: Instant) -> Result<Resolution, String> {
        let entry = self.entry(name);
        let age = if entry.borrow().error.is_some() { RETRY } else { LIFETIME };
        self.look_up(name, age);
        let mut changes = entry.subscribe();
        drop(tokio::time::timeout_at(deadline, changes.wait_for(|it| !it.found.is_empty() || !it.is_running)).await);
        let resolution = entry.borrow().clone();
        if resolution.found.is_empty() {
            return Err(resolution.error.unwrap_or_else(|| "the name server has not answered yet".to_owned()));
        }
        Ok(resolution)
    }

    /// Notes that the expected node has answered at this address.
    pub(super) fn prove(&self, name: &str, address: &str) {
        self.entry(name).send_modify(|resolution| resolution.proven = Some(address.to_owned()));
    }

    /// Looks a name up again, because its addresses may be outdated.
    pub(super) fn refresh(&self, name: &str) {
        self.look_up(name, RETRY);
    }

    /// Returns the reason why the last look-up of a name failed, and repeats that look-up.
    pub(super) fn error(&self, name: &str) -> Option<String> {
        let error = self.entry(name).borrow().error.clone()?;
        self.refresh(name);
        Some(error)
    }

    fn entry(&self, name: &str) -> watch::Sender<Resolution> {
        lock(&self.entries).entry(name.to_owned()).or_default().clone()
    }

    /// Begins a look-up, unless one is running or has ended less than `age` ago.
    fn look_up(&self, name: &str, age: Duration) {
        let entry = self.entry(name);
        let begins = entry.send_if_modified(|it| {
            it.ended.is_none_or(|ended| ended.elapsed() >= age) && !std::mem::replace(&mut it.is_running, true)
        });
        if !begins {
            return;
        }
        let resolving = tokio::time::timeout(LIMIT, self.dial.resolve(name));
        let task = async move {
            let found = match resolving.await {
                Ok(Ok(found)) if found.is_empty() => Err("it has no address".to_owned()),
                Ok(found) => found.map_err(|error| error.to_string()),
                Err(_) => Err(format!("the name server has not answered within {} s", LIMIT.as_secs())),
            };
            entry.send_modify(|it| {
                (it.ended, it.is_running) = (Some(Instant::now()), false);
                match found {
                    Ok(found) => (it.found, it.error) = (found, None),
                    Err(error) => it.error = Some(error),
                }
            });
        };
        tokio::spawn(task);
    }
}
