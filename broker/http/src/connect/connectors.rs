//! The paths below `/connectors`.

use super::{Answer, Body, RestError, path_segment};
use axum::Json;
use axum::extract::{Path, Query};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use millrace_config::HostPort;
use millrace_config::connector::{CLASS, shown};
use millrace_metadata::{Connector, ConnectorChange, Image, Run, RunState, Settings, TargetState};
use millrace_processor::{ConnectorOffset, Connectors};
use serde::Deserialize;
use serde_json::{Map, Value, json};

type Parameters = Query<Vec<(String, String)>>;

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

fn info_of(connector: &Connector) -> Value {
    info_with(connector, connector.tasks.len())
}

fn info_with(connector: &Connector, tasks: usize) -> Value {
    let tasks: Vec<_> = (0..tasks).map(|task| json!({"connector": connector.name, "task": task})).collect();
    json!({"name": connector.name, "config": shown(&connector.spec), "tasks": tasks, "type": connector.spec.kind})
}

fn state_of(image: &Image, connector: &Connector, task: Option<u32>, run: &Run) -> Value {
    let broker =
        run.broker.and_then(|it| image.broker(it.id)).map(|it| HostPort::new(it.host(), it.port()).to_string());
    let always =
        [("state", json!(run.state)), ("worker_id", json!(broker)), ("version", json!(connector.spec.plugin.version))];
    let others = [task.map(|task| ("id", json!(task))), run.trace.as_ref().map(|trace| ("trace", json!(trace)))];
    always.into_iter().chain(others.into_iter().flatten()).collect()
}

fn status_of(image: &Image, connector: &Connector) -> Value {
    let mut states = connector.runs().map(|(id, run)| state_of(image, connector, id.task, run));
    json!({"name": connector.name, "connector": states.next(), "tasks": states.collect::<Vec<_>>(), "type": connector.spec.kind})
}

pub(super) async fn list(connectors: Connectors, Query(parameters): Parameters) -> Json<Value> {
    let image = connectors.image();
    let expanded: Vec<_> =
        parameters.iter().filter(|(name, _)| name == "expand").map(|(_, part)| part.as_str()).collect();
    if expanded.is_empty() {
        return Json(image.connectors().map(|connector| connector.name.as_str()).collect());
    }
    let parts = |connector: &Connector| {
        let status = expanded.contains(&"status").then(|| ("status", status_of(&image, connector)));
        status.into_iter().chain(expanded.contains(&"info").then(|| ("info", info_of(connector)))).collect::<Value>()
    };
    Json(image.connectors().map(|connector| (connector.name.as_str(), parts(connector))).collect())
}

/// Stores a config, which gets the name of its connector.
async fn store(
    connectors: &Connectors,
    headers: &HeaderMap,
    name: &str,
    mut settings: Settings,
    initial: Option<TargetState>,
) -> Answer<Response> {
    let named = settings.entry("name".to_owned()).or_insert_with(|| name.to_owned());
    if named != name {
        return Err(RestError::invalid(format!(
            "Connector name configuration ({named}) doesn't match connector name in the URL ({name})"
        )));
    }
    if !settings.contains_key(CLASS) {
        return Err(RestError::invalid(format!("Connector config contains no connector type: {CLASS} is missing")));
    }
    let before = connectors.get(name).ok();
    connectors.put(name, settings, initial).await?;
    // The new tasks are not known yet, so the answer has the earlier ones, as that of Kafka does.
    let info = Json(info_with(&*connectors.get(name)?, before.as_ref().map_or(0, |before| before.tasks.len())));
    if before.is_some() {
        return Ok(info.into_response());
    }
    let origin = headers.get(header::HOST).and_then(|host| host.to_str().ok()).map(|host| format!("http://{host}"));
    let location = format!("{}/connectors/{}", origin.unwrap_or_default(), path_segment(name));
    Ok((StatusCode::CREATED, [(header::LOCATION, location)], info).into_response())
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with the fields name and config")]
pub(super) struct Creation {
    #[serde(default)]
    name: Value,
    config: Map<String, Value>,
    initial_state: Option<String>,
}

pub(super) async fn create(connectors: Connectors, headers: HeaderMap, body: Body<Creation>) -> Answer<Response> {
    let Creation { name, config, initial_state } = body?.0;
    let initial =
        initial_state.map_or(Ok(TargetState::Running), |state| serde_json::from_value(state.to_lowercase().into()));
    let initial = initial.map_err(|_| RestError::invalid("initial_state must be RUNNING, PAUSED or STOPPED"))?;
    let name = merged(Settings::new(), Map::from_iter([("name".to_owned(), name)]))?.remove("name").unwrap_or_default();
    store(&connectors, &headers, name.trim(), merged(Settings::new(), config)?, Some(initial)).await
}

pub(super) async fn put_config(
    connectors: Connectors,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Body<Map<String, Value>>,
) -> Answer<Response> {
    store(&connectors, &headers, &name, merged(Settings::new(), body?.0)?, None).await
}

pub(super) async fn patch_config(
    connectors: Connectors,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Body<Map<String, Value>>,
) -> Answer<Response> {
    store(&connectors, &headers, &name, merged(shown(&connectors.get(&name)?.spec), body?.0)?, None).await
}

pub(super) async fn info(connectors: Connectors, Path(name): Path<String>) -> Answer {
    Ok(Json(info_of(&*connectors.get(&name)?)))
}

pub(super) async fn config(connectors: Connectors, Path(name): Path<String>) -> Answer {
    Ok(Json(json!(shown(&connectors.get(&name)?.spec))))
}

pub(super) async fn status(connectors: Connectors, Path(name): Path<String>) -> Answer {
    let connector = connectors.get(&name).map_err(RestError::unknown_as("No status found for connector"))?;
    Ok(Json(status_of(&connectors.image(), &connector)))
}

pub(super) async fn delete(connectors: Connectors, Path(name): Path<String>) -> Answer<StatusCode> {
    connectors.delete(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn set_target(connectors: &Connectors, name: &str, target: TargetState) -> Answer<()> {
    connectors
        .change(name, ConnectorChange::SetTarget(target))
        .await
        .map_err(RestError::unknown_as("Unknown connector"))
}

pub(super) async fn pause(connectors: Connectors, Path(name): Path<String>) -> Answer<StatusCode> {
    set_target(&connectors, &name, TargetState::Paused).await?;
    Ok(StatusCode::ACCEPTED)
}

pub(super) async fn resume(connectors: Connectors, Path(name): Path<String>) -> Answer<StatusCode> {
    set_target(&connectors, &name, TargetState::Running).await?;
    Ok(StatusCode::ACCEPTED)
}

pub(super) async fn stop(connectors: Connectors, Path(name): Path<String>) -> Answer<StatusCode> {
    set_target(&connectors, &name, TargetState::Stopped).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn restart(
    connectors: Connectors,
    Path(name): Path<String>,
    Query(parameters): Parameters,
) -> Answer<Response> {
    let is_set =
        |wanted: &str| parameters.iter().any(|(name, value)| name == wanted && value.eq_ignore_ascii_case("true"));
    let (with_tasks, only_failed) = (is_set("includeTasks"), is_set("onlyFailed"));
    let mut connector = Connector::clone(&*connectors.get(&name).map_err(RestError::unknown_as("Unknown connector:"))?);
    let chosen = connector
        .runs()
        .filter(|(id, run)| (with_tasks || id.task.is_none()) && (!only_failed || run.state == RunState::Failed));
    let chosen: Vec<_> = chosen.map(|(id, _)| id.task).collect();
    connectors.change(&name, ConnectorChange::Restart(chosen.clone())).await?;
    if !with_tasks && !only_failed {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    // The response shows what is restarted, even if that has already happened.
    let tasks = (0..).map(Some).zip(connector.tasks.iter_mut().map(|task| &mut task.run));
    for (_, run) in tasks.chain([(None, &mut connector.run)]).filter(|(task, _)| chosen.contains(task)) {
        run.state = RunState::Restarting;
    }
    Ok((StatusCode::ACCEPTED, Json(status_of(&connectors.image(), &connector))).into_response())
}

pub(super) async fn tasks(connectors: Connectors, Path(name): Path<String>) -> Answer {
    let connector = connectors.get(&name)?;
    let tasks = connector.tasks.iter().enumerate().map(|(index, task)| {
        let config: Settings = shown(&connector.spec).into_iter().chain(task.settings.clone()).collect();
        json!({"id": {"connector": name, "task": index}, "config": config})
    });
    Ok(Json(tasks.collect()))
}

/// Returns the number of a task in a path.
fn task_number(text: &str) -> Answer<i64> {
    text.parse().map_err(|_| RestError::plain(StatusCode::NOT_FOUND))
}

fn find_task(connector: &Connector, number: i64) -> Option<(Option<u32>, &Run)> {
    connector.runs().map(|(id, run)| (id.task, run)).find(|(task, _)| task.map(i64::from) == Some(number))
}

pub(super) async fn task_status(connectors: Connectors, Path((name, number)): Path<(String, String)>) -> Answer {
    let (image, number) = (connectors.image(), task_number(&number)?);
    let status = image.connector(&name).and_then(|connector| {
        find_task(connector, number).map(|(task, run)| Json(state_of(&image, connector, task, run)))
    });
    status.ok_or_else(|| RestError::new(StatusCode::NOT_FOUND, format!("No status found for task {name}-{number}")))
}

pub(super) async fn restart_task(
    connectors: Connectors,
    Path((name, number)): Path<(String, String)>,
) -> Answer<StatusCode> {
    let number = task_number(&number)?;
    let connector = connectors.get(&name).map_err(RestError::unknown_as("Unknown connector:"))?;
    let (task, _) = find_task(&connector, number)
        .ok_or_else(|| RestError::new(StatusCode::NOT_FOUND, format!("Unknown task: {name}-{number}")))?;
    connectors.change(&name, ConnectorChange::Restart(vec![task])).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn topics(connectors: Connectors, Path(name): Path<String>) -> Json<Value> {
    Json(json!({&name: {"topics": connectors.get(&name).map(|it| it.topics.clone()).unwrap_or_default()}}))
}

pub(super) async fn reset_topics(connectors: Connectors, Path(name): Path<String>) -> Answer<StatusCode> {
    if connectors.get(&name).is_ok() {
        connectors.change(&name, ConnectorChange::ResetTopics).await?;
    }
    Ok(StatusCode::ACCEPTED)
}

pub(super) async fn offsets(connectors: Connectors, Path(name): Path<String>) -> Answer {
    Ok(Json(json!({"offsets": connectors.offsets(&name).await?})))
}

#[derive(Debug, Deserialize)]
pub(super) struct Offsets {
    offsets: Option<Vec<ConnectorOffset>>,
}

pub(super) async fn alter_offsets(connectors: Connectors, Path(name): Path<String>, body: Body<Offsets>) -> Answer {
    let wanted = body?.0.offsets.filter(|offsets| !offsets.is_empty());
    let wanted = wanted
        .ok_or_else(|| RestError::invalid("Partitions / offsets need to be provided for an alter offsets request"))?;
    connectors.alter_offsets(&name, Some(wanted)).await?;
    Ok(Json(json!({"message": "The offsets for this connector have been altered successfully"})))
}

pub(super) async fn reset_offsets(connectors: Connectors, Path(name): Path<String>) -> Answer {
    connectors.alter_offsets(&name, None).await?;
    Ok(Json(json!({"message": "The offsets for this connector have been reset successfully"})))
}
