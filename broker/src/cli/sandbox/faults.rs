//! `/faults`: the faults of requests as JSON.

use super::routes::invalid;
use millrace_api::ErrorAnswer;
use millrace_config::suggest::did_you_mean;
use millrace_node::faults::{Effect, Fault, Faults};
use millrace_protocol::{ApiKey, ErrorCode};
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Duration;

/// The body of `POST /faults`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FaultRequest {
    request: String,
    error: Option<String>,
    delay_ms: Option<u32>,
    disconnect: Option<bool>,
    count: Option<u32>,
    topic: Option<String>,
}

/// Adds a fault, and returns all that wait.
pub(super) fn add(faults: &Faults, body: FaultRequest) -> Result<Value, ErrorAnswer> {
    let effect = match (body.error, body.delay_ms, body.disconnect.unwrap_or(false)) {
        (Some(error), None, false) => {
            let errors = Vec::from_iter(ErrorCode::ALL.iter().copied().filter(|code| !code.is_none()));
            Effect::Error(named("error", &error, &errors, ErrorCode::name, "NOT_LEADER_OR_FOLLOWER")?)
        }
        (None, Some(delay), false) => Effect::Delay(Duration::from_millis(delay.into())),
        (None, None, true) => Effect::Disconnect,
        _ => return Err(invalid("a fault needs exactly one of error, delay_ms and disconnect")),
    };
    let request = named("request", &body.request, ApiKey::ALL, ApiKey::name, "Produce")?;
    let fault = Fault { request, topic: body.topic, effect, count: body.count.unwrap_or(1) };
    faults.add(fault).map_err(|error| invalid(error.to_string()))?;
    Ok(list(faults))
}

/// Returns the faults that wait, each with its remaining count.
pub(super) fn list(faults: &Faults) -> Value {
    let show = |Fault { request, topic, effect, count }| {
        let effect = match effect {
            Effect::Error(error) => ("error", json!(error.name())),
            Effect::Delay(delay) => ("delay_ms", json!(delay.as_millis())),
            Effect::Disconnect => ("disconnect", json!(true)),
        };
        let fields = [("request", json!(request.name())), effect, ("count", json!(count))];
        Value::from_iter(fields.into_iter().chain(topic.map(|topic| ("topic", json!(topic)))))
    };
    json!({"faults": Vec::from_iter(faults.pending().into_iter().map(show))})
}

fn named<T: Copy>(
    field: &str,
    wanted: &str,
    all: &[T],
    name: fn(T) -> &'static str,
    example: &str,
) -> Result<T, ErrorAnswer> {
    all.iter().copied().find(|it| name(*it) == wanted).ok_or_else(|| {
        let hint = did_you_mean(wanted, all.iter().copied().map(name));
        invalid(format!("{field}: {wanted:?} is not a name of Kafka's protocol, such as {example}{hint}"))
    })
}
