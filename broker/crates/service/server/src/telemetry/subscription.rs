//! Which metrics a client should send: those of all subscriptions that match it.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use millrace_config::kafka_keys::SubscriptionSettings;
use millrace_metadata::Image;
use millrace_model::IntoOrdered as _;
use millrace_model::batch::crc;
use regex::{Regex, RegexBuilder};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use uuid::Uuid;

/// The prefix that stands for all metrics.
const ALL: &str = "*";

/// What subscriptions can match.
pub(crate) struct ClientFacts<'a> {
    pub instance: Uuid,
    pub client_id: &'a str,
    /// The name and the version of its library.
    pub software: (&'a str, &'a str),
    pub peer: SocketAddr,
}

/// Returns an id as Kafka's clients and tools show it.
pub(super) fn text_of(id: Uuid) -> String {
    URL_SAFE_NO_PAD.encode(id)
}

impl ClientFacts<'_> {
    fn get(&self, name: &str) -> Option<String> {
        Some(match name {
            "client_instance_id" => text_of(self.instance),
            "client_id" => self.client_id.to_owned(),
            "client_software_name" => self.software.0.to_owned(),
            "client_software_version" => self.software.1.to_owned(),
            "client_source_address" => self.peer.ip().to_canonical().to_string(),
            "client_source_port" => self.peer.port().to_string(),
            _ => return None,
        })
    }
}

/// Parses `NAME=REGEX`. The expression must match the whole value.
fn parse(pattern: &str) -> Option<(&str, Regex)> {
    let (name, expression) = pattern.split_once('=').filter(|(_, it)| !it.is_empty() && !it.contains('='))?;
    let build = |expression: &str| RegexBuilder::new(expression).size_limit(256 << 10).build().ok();
    Some((name.trim(), build(expression).and(build(&format!("^(?:{})$", expression.trim())))?))
}

/// Fails with Kafka's message if a pattern is invalid.
pub(crate) fn check_patterns(patterns: &[String]) -> Result<(), String> {
    let anybody = ClientFacts { instance: Uuid::nil(), client_id: "", software: ("", ""), peer: ([0; 4], 0).into() };
    let illegal = patterns.iter().find(|pattern| parse(pattern).and_then(|(name, _)| anybody.get(name)).is_none());
    illegal.map_or(Ok(()), |pattern| Err(format!("Illegal client matching pattern: {pattern}")))
}

/// What one client should send.
#[derive(Debug)]
pub(crate) struct Subscription {
    /// It changes with the other fields, and is the same on all nodes.
    pub id: i32,
    pub interval_ms: i32,
    pub prefixes: BTreeSet<String>,
    /// The checksum of the subscriptions of the cluster from which it was derived.
    source: u32,
}

fn checksum(image: &Image) -> u32 {
    crc(format!("{:?}", image.subscriptions().collect::<Vec<_>>()).as_bytes())
}

impl Subscription {
    pub fn of(image: &Image, client: &ClientFacts<'_>) -> Self {
        let matches = |pattern: &String| {
            parse(pattern).is_some_and(|(name, regex)| client.get(name).is_some_and(|it| regex.is_match(&it)))
        };
        let all = image.subscriptions().filter_map(|(_, configs)| SubscriptionSettings::resolve(configs).ok());
        let matching: Vec<_> = all.filter(|it| it.patterns.iter().all(matches)).collect();
        let interval_ms =
            matching.iter().map(|it| it.interval_ms).min().unwrap_or(SubscriptionSettings::DEFAULT_INTERVAL_MS);
        let mut prefixes = matching.into_iter().flat_map(|it| it.prefixes).into_set();
        if prefixes.contains(ALL) {
            prefixes.retain(|prefix| prefix == ALL);
        }
        let id = crc(format!("{prefixes:?} {interval_ms} {}", client.instance).as_bytes()).cast_signed();
        Self { id, interval_ms, prefixes, source: checksum(image) }
    }

    pub fn is_of(&self, image: &Image) -> bool {
        self.source == checksum(image)
    }

    pub fn wants(&self, metric: &str) -> bool {
        self.prefixes.iter().any(|prefix| prefix == ALL || metric.starts_with(prefix.as_str()))
    }
}
