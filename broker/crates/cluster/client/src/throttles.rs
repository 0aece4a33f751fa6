//! Makes requests wait for as long as a broker has asked (KIP-219).
//!
//! A broker reads nothing from a throttled connection, so a request on it could time out, and one on a new connection
//! would evade the quota. So the next request of the same kind waits, and other kinds take another connection.

use crate::{Client, Destination, Transport};
use futures::future::BoxFuture;
use millrace_model::{duration_of, lock};
use millrace_peer::RawResponse;
use millrace_protocol::ApiKey;
use millrace_protocol::throttle::throttle_time;
use std::sync::Mutex;
use tokio::time::{Instant, sleep_until};

#[derive(Debug)]
struct Throttle {
    address: String,
    key: i16,
    end: Instant,
}

/// The throttles that have not ended, and the last one.
#[derive(Debug, Default)]
pub(crate) struct Throttles(Mutex<Vec<Throttle>>);

impl Throttles {
    /// Notes the throttle in a response, if it has one, and returns its end.
    pub fn note(&self, address: &str, key: i16, response: &RawResponse) -> Option<Instant> {
        let ms = throttle_time(ApiKey::from_code(key)?, response.version, &response.frame).filter(|ms| *ms > 0)?;
        let (mut all, now) = (lock(&self.0), Instant::now());
        let end = now + duration_of(ms);
        all.retain(|it| it.end > now);
        all.push(Throttle { address: address.to_owned(), key, end });
        Some(end)
    }

    /// Waits until a broker takes a kind of request.
    pub async fn wait(&self, address: &str, key: i16) {
        let end = lock(&self.0).iter().filter(|it| it.key == key && it.address == address).map(|it| it.end).max();
        if let Some(end) = end.filter(|end| *end > Instant::now()) {
            sleep_until(end).await;
        }
    }
}

impl Client {
    /// Returns the end of the last throttle, if a broker has ever throttled this client.
    pub fn throttled_until(&self) -> Option<Instant> {
        let Transport::Bootstrap(cluster) = &self.0 else { return None };
        lock(&cluster.throttles.0).iter().map(|it| it.end).max()
    }

    /// Waits until the quota of a broker allows a kind of request. Each request does this itself, but only this wait can
    /// be cancelled without an unknown outcome.
    pub fn await_quota(&self, broker: Destination, key: ApiKey) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Transport::Bootstrap(cluster) = &self.0 else { return };
            let address = cluster.known().addresses(broker).ok().and_then(|all| all.into_iter().next());
            cluster.throttles.wait(&address.unwrap_or_default(), key.code()).await;
        })
    }
}
