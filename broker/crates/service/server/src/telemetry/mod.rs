//! The metrics that clients send (KIP-714), from their last push until they stop.
//!
//! Clients choose the names and the labels. So the numbers of clients and of series are limited, and so are the lengths of their texts.

pub mod otlp;
mod subscription;

pub(crate) use subscription::{ClientFacts, Subscription, check_patterns};

use bytes::Bytes;
use millrace_metadata::Image;
use millrace_model::batch::Attributes;
use millrace_model::{Compression, codec, duration_of, lock};
use millrace_protocol::ErrorCode;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// The most clients of a node, as in Kafka.
const MOST_CLIENTS: usize = 16_384;
/// The most series of all clients of a node.
const MOST_SERIES: usize = 50_000;
/// A client is forgotten after three of its intervals without a request, but not before this.
const LEAST_LIFETIME: Duration = Duration::from_secs(60);
/// A push may come this much of its interval early, because a client counts from another moment.
const EARLY: u32 = 10;

/// The name of a metric, and its labels.
pub type Series = (String, Vec<(String, String)>);

/// A PushTelemetry request.
pub(crate) struct Push {
    pub subscription: i32,
    pub is_last: bool,
    pub codec: i8,
    pub metrics: Bytes,
}

#[derive(Debug)]
struct Instance {
    client_id: String,
    subscription: Arc<Subscription>,
    seen: Instant,
    /// The time of its last push, unless it has asked for its subscription since.
    pushed: Option<Instant>,
    has_ended: bool,
    series: BTreeMap<Series, f64>,
}

impl Instance {
    fn interval(&self) -> Duration {
        duration_of(self.subscription.interval_ms)
    }
}

/// The metrics of the clients that send them to this node.
#[derive(Debug, Default)]
pub struct Telemetry(Mutex<Clients>);

#[derive(Debug, Default)]
struct Clients {
    instances: BTreeMap<Uuid, Instance>,
    series: usize,
    dropped: u64,
    swept: Option<Instant>,
}

impl Clients {
    fn sweep(&mut self) {
        if self.swept.is_none_or(|swept| swept.elapsed() >= Duration::from_secs(1)) {
            self.swept = Some(Instant::now());
            self.instances.retain(|_, it| it.seen.elapsed() < LEAST_LIFETIME.max(3 * it.interval()));
            self.series = self.instances.values().map(|it| it.series.len()).sum();
        }
    }

    /// Returns a client with its present subscription. It may have got that from another node.
    fn instance(&mut self, image: &Image, facts: &ClientFacts<'_>) -> Result<&mut Instance, ErrorCode> {
        self.sweep();
        let known = self.instances.get(&facts.instance).map(|it| &it.subscription);
        if known.is_none() && self.instances.len() >= MOST_CLIENTS {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        let subscription =
            known.filter(|it| it.is_of(image)).cloned().unwrap_or_else(|| Arc::new(Subscription::of(image, facts)));
        let instance = self.instances.entry(facts.instance).or_insert_with(|| Instance {
            client_id: otlp::shortened(facts.client_id),
            subscription: Arc::clone(&subscription),
            seen: Instant::now(),
            pushed: None,
            has_ended: false,
            series: BTreeMap::new(),
        });
        if instance.subscription.id != subscription.id {
            (instance.pushed, instance.series) = (None, BTreeMap::new());
        }
        (instance.subscription, instance.seen) = (subscription, Instant::now());
        Ok(instance)
    }
}

impl Telemetry {
    /// Returns what a client should send.
    pub(crate) fn subscribe(&self, image: &Image, facts: &ClientFacts<'_>) -> Result<Arc<Subscription>, ErrorCode> {
        let mut clients = lock(&self.0);
        let instance = clients.instance(image, facts)?;
        instance.pushed = None;
        Ok(Arc::clone(&instance.subscription))
    }

    /// Checks a push without reading its metrics.
    pub(crate) fn admit(
        &self,
        image: &Image,
        facts: &ClientFacts<'_>,
        push: &Push,
        most_bytes: usize,
    ) -> Result<Arc<Subscription>, ErrorCode> {
        // Kafka reserves the ids 0 and 1.
        if facts.instance.as_u128() < 2 {
            return Err(ErrorCode::InvalidRequest);
        }
        let mut clients = lock(&self.0);
        let instance = clients.instance(image, facts)?;
        let is_early =
            instance.pushed.is_some_and(|pushed| pushed.elapsed() < instance.interval() - instance.interval() / EARLY);
        match std::mem::replace(&mut instance.has_ended, push.is_last) {
            true => {
                instance.has_ended = true;
                return Err(ErrorCode::InvalidRequest);
            }
            false if is_early && !push.is_last => return Err(ErrorCode::ThrottlingQuotaExceeded),
            false => instance.pushed = Some(Instant::now()),
        }
        match compression(push) {
            _ if push.subscription != instance.subscription.id => Err(ErrorCode::UnknownSubscriptionId),
            None => Err(ErrorCode::UnsupportedCompressionType),
            Some(_) if push.metrics.len() > most_bytes => Err(ErrorCode::TelemetryTooLarge),
            Some(_) => Ok(Arc::clone(&instance.subscription)),
        }
    }

    /// Keeps the metrics of a push that the subscription asks for, in place of those of the last one.
    pub(crate) fn store(
        &self,
        id: Uuid,
        subscription: &Subscription,
        push: &Push,
        most_bytes: usize,
    ) -> Result<(), ErrorCode> {
        let mut plain = Vec::new();
        match compression(push).filter(|codec| *codec != Compression::None && !push.metrics.is_empty()) {
            Some(codec) => {
                codec::decompress(codec, &push.metrics, most_bytes, &mut plain).map_err(|error| match error {
                    codec::CodecError::TooLarge { .. } => ErrorCode::TelemetryTooLarge,
                    _ => ErrorCode::InvalidRecord,
                })?
            }
            None => plain.extend_from_slice(&push.metrics),
        }
        let (points, unread) =
            otlp::points(&plain, |name| subscription.wants(name), MOST_SERIES).ok_or(ErrorCode::InvalidRecord)?;
        let clients = &mut *lock(&self.0);
        let Some(instance) = clients.instances.get_mut(&id) else { return Ok(()) };
        let before = std::mem::take(&mut instance.series);
        let others = clients.series.saturating_sub(before.len());
        let room = MOST_SERIES.saturating_sub(others);
        clients.dropped += (unread + points.len().saturating_sub(room)) as u64;
        instance.series.extend(points.into_iter().take(room).map(|point| {
            let earlier = before.get(&point.series).filter(|_| point.is_delta).unwrap_or(&0.0);
            (point.series, point.value + earlier)
        }));
        clients.series = others + instance.series.len();
        Ok(())
    }

    /// Returns the series of all clients with their last values, and the number of points for which there was no room.
    pub fn series(&self) -> (Vec<(Series, f64)>, u64) {
        let mut clients = lock(&self.0);
        clients.sweep();
        let all = clients.instances.iter().flat_map(|(id, instance)| {
            let own = [
                ("client_id".to_owned(), instance.client_id.clone()),
                ("client_instance_id".to_owned(), subscription::text_of(*id)),
            ];
            instance.series.iter().map(move |((name, labels), value)| {
                ((name.clone(), own.iter().chain(labels).cloned().collect()), *value)
            })
        });
        (all.collect(), clients.dropped)
    }
}

fn compression(push: &Push) -> Option<Compression> {
    Compression::of(Attributes::new(push.codec.into())).ok().filter(|codec| codec.id() == i16::from(push.codec))
}
