//! `GET /v1/topics/TOPIC/plugins/NAME/state`: the committed state of an aggregate, by partition and key. Every node can answer.

use super::{ErrorAnswer, ErrorKind, HttpContext};
use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;

/// The most entries in a response.
const MOST: usize = 1000;
/// A response ends after the entry with which its keys and values have this many bytes.
const MOST_BYTES: usize = 4 << 20;

/// The entries that a request asks for.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Selection {
    partition: Option<i32>,
    key: Option<String>,
    prefix: Option<String>,
    /// Only greater keys.
    after: Option<String>,
    /// The `next` of a response that was not complete: the partition and the key of its last entry, as `PARTITION:HEX`.
    next: Option<String>,
}

impl Selection {
    fn contains(&self, found: &[u8]) -> bool {
        self.key.as_ref().is_none_or(|key| found == key.as_bytes())
            && self.prefix.as_ref().is_none_or(|prefix| found.starts_with(prefix.as_bytes()))
            && self.after.as_ref().is_none_or(|after| found > after.as_bytes())
    }
}

pub(super) async fn read(
    State(context): State<HttpContext>,
    Path((topic, name)): Path<(String, String)>,
    selection: Result<Query<Selection>, QueryRejection>,
) -> Result<Json<Value>, ErrorAnswer> {
    let selection = selection.map_err(|error| ErrorAnswer::new(ErrorKind::InvalidRequest, error.body_text()))?;
    let image = context.applier.image();
    let find = || {
        let (_, follow) = image.topic(&topic)?.followers().find(|(_, follow)| follow.name == name)?;
        Some((context.processor.as_ref()?, image.topic(&follow.changelog(&topic))?, follow.state_bytes?))
    };
    let missing = || ErrorAnswer::new(ErrorKind::NotFound, format!("{topic} has no plugin {name} with state"));
    let (processor, changelog, limit) = find().ok_or_else(missing)?;
    let (mut entries, mut bytes) = (Vec::new(), 0);
    let mut partitions: Vec<_> = changelog.numbered().map(|(index, _)| index).collect();
    partitions.retain(|partition| selection.partition.is_none_or(|wanted| wanted == partition.get()));
    if partitions.is_empty() {
        return Err(ErrorAnswer::new(ErrorKind::NotFound, format!("{topic} has no such partition")));
    }
    let invalid = || ErrorAnswer::new(ErrorKind::InvalidRequest, "`next` is not that of a response");
    let last = selection.next.as_deref().map(|next| parse_next(next).ok_or_else(invalid)).transpose()?;
    let last = last.as_ref().map(|(partition, key)| (*partition, &key[..]));
    partitions.retain(|partition| last.is_none_or(|(first, _)| partition.get() >= first));
    let mut next = (0, None);
    for partition in partitions {
        let is_wanted = |key: &[u8]| selection.contains(key) && last < Some((partition.get(), key));
        let found = processor.read_state((changelog, limit), partition, &is_wanted, MOST + 1).await;
        for (key, value) in found.map_err(|reason| ErrorAnswer::new(ErrorKind::Unavailable, reason))? {
            if entries.len() == MOST || bytes >= MOST_BYTES {
                let next = format!("{}:{}", next.0, hex(next.1.as_deref().unwrap_or_default()));
                return Ok(Json(json!({"entries": entries, "complete": false, "next": next})));
            }
            next = (partition.get(), Some(Arc::clone(&key)));
            bytes += key.len() + value.bytes.len();
            let (key, shown) = (as_json(Some(&key)), as_json(Some(&value.bytes)));
            entries.push(json!({"partition": partition, "key": key, "value": shown, "expires": value.expires}));
        }
    }
    Ok(Json(json!({"entries": entries, "complete": true})))
}

fn parse_next(next: &str) -> Option<(i32, Vec<u8>)> {
    let (partition, key) = next.split_once(':')?;
    Some((partition.parse().ok()?, from_hex(key)?))
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

/// Returns the bytes of a text with two hexadecimal digits for each, or `None` for any other text.
pub fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digits: Option<Vec<u8>> = text.chars().map(|digit| Some(digit.to_digit(16)? as u8)).collect();
    let (pairs, rest) = digits.as_deref()?.as_chunks();
    rest.is_empty().then(|| pairs.iter().map(|[high, low]| high << 4 | low).collect())
}

/// Returns UTF-8 text as a JSON string, and other bytes as `{"hex": "…"}`.
pub fn as_json(bytes: Option<&[u8]>) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    std::str::from_utf8(bytes).map_or_else(|_| json!({"hex": hex(bytes)}), Value::from)
}
