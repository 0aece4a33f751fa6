//! The faults that a test injects into the requests of Kafka clients in `millrace sandbox`.
//!
//! [`FaultyApi`] wraps the handlers, and only the listeners of a sandbox have it. The requests that nodes send to
//! each other or to themselves do not pass it.
//!
//! Invariants:
//! - A request gets at most one fault: the oldest that applies to it.
//! - What is answered with an error or a disconnect has had no effect, except that Metadata may create topics.

mod responses;
mod service;
mod topics;

pub use service::FaultyApi;

use crate::api::Api;
use itertools::Itertools as _;
use millrace_model::lock;
use millrace_protocol::{ApiKey, ErrorCode};
use service::Connections;
use std::sync::{Mutex, Weak};
use std::time::Duration;
use thiserror::Error;

/// The most faults that wait for requests.
const MOST_PENDING: usize = 1000;

/// What happens to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It is answered with this error.
    Error(ErrorCode),
    /// It is handled after this time.
    Delay(Duration),
    /// Its connection is closed.
    Disconnect,
}

/// An effect for the next requests of a kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The kind of the requests.
    pub request: ApiKey,
    /// If present, only requests that name this topic count.
    pub topic: Option<String>,
    /// What happens to them.
    pub effect: Effect,
    /// The number of requests that it still applies to.
    pub count: u32,
}

/// The reason why a fault cannot be injected.
#[derive(Debug, Error)]
pub enum FaultError {
    /// It would never apply.
    #[error("clients cannot send {0} to this broker")]
    NotServed(ApiKey),
    /// No error response is known for the request.
    #[error("{0} can be delayed or disconnected, but an error is only possible for {all}", all = names(responses::KEYS))]
    NoErrorResponse(ApiKey),
    /// The topics of the request are not examined.
    #[error("{0} cannot be selected by topic; that is only possible for {all}", all = names(topics::KEYS))]
    NoTopics(ApiKey),
    /// It would apply to no request.
    #[error("count must be at least 1")]
    NoCount,
    /// Too many faults wait.
    #[error("{MOST_PENDING} faults wait for requests; clear them, or use count for repeated ones")]
    TooMany,
}

fn names(keys: &[ApiKey]) -> String {
    keys.iter().map(|key| key.name()).join(", ")
}

/// The faults that wait for requests. All nodes of a sandbox share them.
#[derive(Debug, Default)]
pub struct Faults {
    pending: Mutex<Vec<Fault>>,
    nodes: Mutex<Vec<Weak<Connections>>>,
}

impl Faults {
    /// Adds a fault behind the others.
    ///
    /// # Errors
    /// Fails if the fault could never take effect, or if too many wait.
    pub fn add(&self, fault: Fault) -> Result<(), FaultError> {
        let (key, mut pending) = (fault.request, lock(&self.pending));
        if Api::of(key).is_none() {
            Err(FaultError::NotServed(key))
        } else if matches!(fault.effect, Effect::Error(_)) && !responses::KEYS.contains(&key) {
            Err(FaultError::NoErrorResponse(key))
        } else if fault.topic.is_some() && !topics::KEYS.contains(&key) {
            Err(FaultError::NoTopics(key))
        } else if fault.count == 0 {
            Err(FaultError::NoCount)
        } else if pending.len() >= MOST_PENDING {
            Err(FaultError::TooMany)
        } else {
            pending.push(fault);
            Ok(())
        }
    }

    /// Returns the faults that still wait for requests, the oldest first.
    pub fn pending(&self) -> Vec<Fault> {
        lock(&self.pending).clone()
    }

    /// Removes all faults.
    pub fn clear(&self) {
        lock(&self.pending).clear();
    }

    /// Closes the connections of all Kafka clients. None of them gets another request served.
    pub fn cut_connections(&self) {
        lock(&self.nodes).iter().filter_map(Weak::upgrade).for_each(|connections| connections.cut());
    }

    fn any(&self, key: ApiKey, is_wanted: impl Fn(&Fault) -> bool) -> bool {
        lock(&self.pending).iter().any(|fault| fault.request == key && is_wanted(fault))
    }

    /// Returns the oldest fault that applies to a request, and counts the request.
    fn take(&self, key: ApiKey, applies: impl Fn(&Fault) -> bool) -> Option<Fault> {
        let mut pending = lock(&self.pending);
        let fault = pending.iter_mut().find(|fault| fault.request == key && applies(fault))?;
        fault.count -= 1;
        let taken = fault.clone();
        pending.retain(|fault| fault.count > 0);
        Some(taken)
    }
}

impl Fault {
    /// Returns true if it applies only to requests that name a topic. The response to another one has no place for the error.
    fn needs_topics(&self) -> bool {
        self.topic.is_some() || matches!(self.effect, Effect::Error(_)) && topics::KEYS.contains(&self.request)
    }
}
