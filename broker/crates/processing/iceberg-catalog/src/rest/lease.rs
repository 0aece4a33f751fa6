//! Reads the properties and the credentials that a catalog sends with a table.

use super::client::texts;
use crate::files::Lease;
use crate::properties::Properties;
use millrace_model::Timestamp;
use serde_json::Value;
use std::time::Duration;
use tokio::time::Instant;

/// The beginnings of the properties that say when credentials expire, in milliseconds since 1970.
const EXPIRIES: [&str; 4] = [
    "s3.session-token-expires-at-ms",
    "adls.sas-token-expires-at-ms",
    "gcs.oauth2.token-expires-at",
    "expiration-time",
];
/// The longest time between renewals. Not every catalog names an expiry, and Amazon's keys last at least 15 minutes.
const LONGEST: Duration = Duration::from_mins(10);
/// The time between renewals if new credentials seem to have expired, because the clocks differ.
const WITH_WRONG_CLOCK: Duration = Duration::from_mins(1);

/// Returns a lease that is renewed after half of its time.
pub(super) fn read(of_catalog: &Properties, answer: &Value, now: Timestamp) -> Lease {
    let vended = answer.get("storage-credentials").and_then(Value::as_array).into_iter().flatten();
    let vended = vended.filter_map(|it| Some((it.get("prefix")?.as_str()?.to_owned(), texts(it.get("config")))));
    let mut layers = vec![(String::new(), of_catalog.clone()), (String::new(), texts(answer.get("config")))];
    layers.extend(vended);
    layers.sort_by_key(|(prefix, _)| prefix.len());
    let of_table = || layers.iter().skip(1).flat_map(|(_, layer)| layer);
    let expiries = of_table().filter(|(key, _)| EXPIRIES.iter().any(|name| key.starts_with(name)));
    let left = expiries.filter_map(|(_, text)| text.parse::<i64>().ok()).min().map(|at| at.saturating_sub(now.get()));
    let time = match left {
        Some(..=0) => Some(WITH_WRONG_CLOCK),
        Some(left) => Some(Duration::from_millis(left.unsigned_abs() / 2).min(LONGEST)),
        None => of_table().next().map(|_| LONGEST),
    };
    Lease::new(layers, time.map(|time| Instant::now() + time))
}
