//! The paths below `/connectors`.

use super::{Answer, RestError};
use crate::call::{Call, json, json_with};
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use millrace_api::connect::{ExpandedConnector, Offsets};
use millrace_api::path_segment;
use millrace_control::{ConnectError, ControlError, Restart};
use millrace_metadata::{Settings, TargetState};
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// Returns the settings of a request. Numbers and booleans count as their text, and null removes a key from `settings`.
pub(super) fn merged(mut settings: Settings, given: Map<String, Value>) -> Answer<Settings> {
    for (key, value) in given {
        match value {
            Value::Null => settings.remove(&key),
            Value::String(text) => settings.insert(key, text),
            Value::Bool(_) | Value::Number(_) => settings.insert(key, value.to_string()),
            _ => return Err(RestError::invalid(format!("the value of {key:.100} must be a string"))),
        };
    }
    Ok(settings)
}

pub(super) async fn list(call: Call) -> Answer {
    let (connectors, expanded) = (call.control().connectors(&call.caller)?.into_iter(), call.parameter("expand"));
    if expanded.is_empty() {
        return Ok(json(&connectors.map(|connector| connector.info.name).collect::<Value>()));
    }
    let entry = |ExpandedConnector { info, status }| {
        let parts = [("info", json!(info)), ("status", json!(status))].into_iter();
        (info.name, parts.filter(|(part, _)| expanded.iter().any(|wanted| wanted == part)).collect::<Value>())
    };
    Ok(json(&connectors.map(entry).collect::<Value>()))
}

async fn store(call: &Call, name: &str, settings: Settings, initial: Option<TargetState>) -> Answer {
    let (info, is_new) = call.control().put_connector(&call.caller, name, settings, initial).await?;
    if !is_new {
        return Ok(json(&info));
    }
    let host = call.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    let origin = host.map(|host| format!("http://{host}")).unwrap_or_default();
    let location = format!("{origin}/connectors/{}", path_segment(name));
    Ok(([(header::LOCATION, location)], json_with(StatusCode::CREATED, &info)).into_response())
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with the fields name and config")]
struct Creation {
    #[serde(default)]
    name: Value,
    config: Map<String, Value>,
    initial_state: Option<String>,
}

pub(super) async fn create(call: Call) -> Answer {
    let Creation { name, config, initial_state } = call.json().await?;
    let initial =
        initial_state.map_or(Ok(TargetState::Running), |state| serde_json::from_value(state.to_lowercase().into()));
    let initial = initial.map_err(|_| RestError::invalid("initial_state must be RUNNING, PAUSED or STOPPED"))?;
    let name = merged(Settings::new(), Map::from_iter([("name".to_owned(), name)]))?.remove("name").unwrap_or_default();
    store(&call, name.trim(), merged(Settings::new(), config)?, Some(initial)).await
}

pub(super) async fn put_config(call: Call) -> Answer {
    store(&call, call.name(), merged(Settings::new(), call.json().await?)?, None).await
}

pub(super) async fn patch_config(call: Call) -> Answer {
    let given = call.json().await;
    let before = call.control().connector_info(&call.caller, call.name())?.config;
    store(&call, call.name(), merged(before, given?)?, None).await
}

pub(super) async fn info(call: Call) -> Answer {
    Ok(json(&call.control().connector_info(&call.caller, call.name())?))
}

pub(super) async fn config(call: Call) -> Answer {
    Ok(json(&call.control().connector_info(&call.caller, call.name())?.config))
}

pub(super) async fn status(call: Call) -> Answer {
    let status = call.control().connector_status(&call.caller, call.name());
    Ok(json(&status.map_err(RestError::unknown_as("No status found for connector"))?))
}

pub(super) async fn delete(call: Call) -> Answer {
    call.control().delete_connector(&call.caller, call.name()).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn set_target(call: Call, target: TargetState, status: StatusCode) -> Answer {
    let set = call.control().set_connector_target(&call.caller, call.name(), target).await;
    set.map(|()| status.into_response()).map_err(RestError::unknown_as("Unknown connector"))
}

pub(super) async fn pause(call: Call) -> Answer {
    set_target(call, TargetState::Paused, StatusCode::ACCEPTED).await
}

pub(super) async fn resume(call: Call) -> Answer {
    set_target(call, TargetState::Running, StatusCode::ACCEPTED).await
}

pub(super) async fn stop(call: Call) -> Answer {
    set_target(call, TargetState::Stopped, StatusCode::NO_CONTENT).await
}

pub(super) async fn restart(call: Call) -> Answer {
    let is_set = |name| call.parameter(name).iter().any(|value| value.eq_ignore_ascii_case("true"));
    let restart = Restart { with_tasks: is_set("includeTasks"), only_failed: is_set("onlyFailed") };
    let status = call.control().restart_connector(&call.caller, call.name(), restart).await;
    let status = status.map_err(RestError::unknown_as("Unknown connector:"))?;
    if !restart.with_tasks && !restart.only_failed {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    Ok(json_with(StatusCode::ACCEPTED, &status))
}

pub(super) async fn tasks(call: Call) -> Answer {
    Ok(json(&call.control().connector_tasks(&call.caller, call.name())?))
}

/// Returns the number of the task in a path.
fn task_number(call: &Call) -> Answer<i64> {
    call.segment("task").parse().map_err(|_| RestError::plain(StatusCode::NOT_FOUND))
}

/// Treats a connector that does not exist as one that has nothing.
fn or_empty<T: Default>(found: Result<T, ControlError>) -> Answer<T> {
    match found {
        Err(ControlError::Connect(ConnectError::Unknown(_))) => Ok(T::default()),
        found => Ok(found?),
    }
}

pub(super) async fn task_status(call: Call) -> Answer {
    let (name, number) = (call.name(), task_number(&call)?);
    let tasks = or_empty(call.control().connector_status(&call.caller, name).map(|status| status.tasks))?;
    let status = tasks.iter().find(|task| task.id.map(i64::from) == Some(number)).map(json);
    status.ok_or_else(|| RestError::new(StatusCode::NOT_FOUND, format!("No status found for task {name}-{number}")))
}

pub(super) async fn restart_task(call: Call) -> Answer {
    let restarted = call.control().restart_task(&call.caller, call.name(), task_number(&call)?).await;
    restarted.map(|()| StatusCode::NO_CONTENT.into_response()).map_err(RestError::unknown_as("Unknown connector:"))
}

pub(super) async fn topics(call: Call) -> Answer {
    let topics = or_empty(call.control().connector_topics(&call.caller, call.name()))?;
    Ok(json(&json!({call.name(): {"topics": topics}})))
}

pub(super) async fn reset_topics(call: Call) -> Answer {
    call.control().reset_connector_topics(&call.caller, call.name()).await?;
    Ok(StatusCode::ACCEPTED.into_response())
}

pub(super) async fn offsets(call: Call) -> Answer {
    let offsets = Some(call.control().connector_offsets(&call.caller, call.name()).await?);
    // As a `Value`, the fields are sorted by name, like all others of this API.
    Ok(json(&json!(Offsets { offsets })))
}

pub(super) async fn alter_offsets(call: Call) -> Answer {
    let wanted = call.json::<Offsets>().await?.offsets.filter(|offsets| !offsets.is_empty());
    let wanted = wanted
        .ok_or_else(|| RestError::invalid("Partitions / offsets need to be provided for an alter offsets request"))?;
    call.control().alter_connector_offsets(&call.caller, call.name(), Some(wanted)).await?;
    Ok(json(&json!({"message": "The offsets for this connector have been altered successfully"})))
}

pub(super) async fn reset_offsets(call: Call) -> Answer {
    call.control().alter_connector_offsets(&call.caller, call.name(), None).await?;
    Ok(json(&json!({"message": "The offsets for this connector have been reset successfully"})))
}
