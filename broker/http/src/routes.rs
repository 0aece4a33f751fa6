//! The paths of the HTTP port and their handlers.

use crate::call::{Call, json, to};
use crate::error::ApiError;
use crate::rule::Rule::{Cluster, Connector, Each, Open, Plugin, Topic, Upload};
use crate::{HttpContext, MAX_REQUEST, connect, connections, guard, ingest, probes, schemas, table, uploads};
use axum::extract::DefaultBodyLimit;
use axum::http::{Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Router, middleware};
use futures::FutureExt;
use futures::future::BoxFuture;
use millrace_access::Operation::{Alter, AlterConfigs, Delete, Describe, Read, Write};
use millrace_api::{ErrorKind, PlanAnswer, ProblemsAnswer, Scope};
use millrace_config::component::MAX_COMPONENT;
use millrace_control::{ControlError, Resource};
use millrace_metadata::ContentHash;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

pub(crate) type Answer = Result<Response, ApiError>;

/// The time after which a request that compiles or starts plugins fails. `millrace plan` and the other commands wait
/// for 600 s, so their users get the cause and not a timeout of the connection.
const PLUGIN_LIMIT: Duration = Duration::from_secs(580);

fn all() -> Vec<table::Route> {
    let mut all = Vec::new();
    all.extend(crate::access::routes());
    all
}

pub(super) fn router(context: HttpContext) -> Router {
    let context = Arc::new(context);
    let components = Router::new()
        .route("/v1/plugins/{name}/{version}", put(to(Plugin(Write), push)).delete(to(Plugin(Delete), delete_plugin)))
        .route("/v1/components/{hash}", put(to(Upload, store_component)).get(to(Each, component)))
        .layer(DefaultBodyLimit::max(MAX_COMPONENT));
    Router::new()
        .route("/health", get(to(Open, probes::health)))
        .route("/healthz", get(to(Open, probes::health)))
        .route("/ready", get(to(Open, probes::ready)))
        .route("/readyz", get(to(Open, probes::ready)))
        .route("/in-sync", get(to(Open, probes::in_sync)))
        .route("/metrics", get(to(Cluster(Describe), metrics)))
        .route("/v1/status", get(to(Each, status)))
        .route("/v1/problems", get(to(Each, problems)))
        .route("/v1/versions", get(to(Cluster(Describe), versions)))
        .route("/v1/metadata", get(to(Cluster(Alter), metadata)))
        .route("/v1/topics", get(to(Each, topics)))
        .route("/v1/topics/{name}/formats", get(to(Topic(Describe), formats)))
        .route("/v1/topics/{name}/refusals", get(to(Topic(Read), refusals)))
        .route("/v1/topics/{name}/logs", get(to(Topic(Read), plugin_logs)))
        .route("/v1/topics/{name}/schema", get(to(Each, topic_schema)))
        .route("/v1/connectors/{name}/logs", get(to(Connector(Read), connector_logs)))
        .route("/v1/topics/{name}/plugins/{plugin}", post(to(Topic(Alter), control_follower)))
        .route("/v1/topics/{name}/plugins/{plugin}/state", get(to(Topic(Read), state)))
        .route("/v1/topics/{name}/rollback", post(to(Topic(AlterConfigs), roll_back)))
        .route("/v1/topics/{name}/redrive", post(to(Topic(Read), redrive)))
        .route("/v1/topics/{name}/shadow", post(to(Topic(AlterConfigs), shadow)))
        .route("/v1/topics/{name}/promote", post(to(Topic(Alter), promote)))
        .route("/v1/topics/{name}/records", post(to(Topic(Write), ingest::store).on_invalid_path(ingest::invalid_path)))
        .merge(connect::router())
        .merge(schemas::router())
        .merge(table::router(&all()))
        .route("/v1/usage", get(to(Each, usage)))
        .route("/v1/plugins", get(to(Each, plugins)))
        .route("/v1/plan", post(to(Each, plan)))
        .route("/v1/preview", post(to(Each, preview)))
        .route("/v1/apply", post(to(Each, apply)))
        .route("/v1/schemas/import", post(to(Cluster(Alter), import_schemas)))
        .route("/v1/moves", post(to(Cluster(Describe), moves)))
        .layer(DefaultBodyLimit::max(MAX_REQUEST))
        .merge(components)
        .fallback(nothing_here)
        .method_not_allowed_fallback(other_method)
        .layer(middleware::from_fn(connections::limit_body))
        .layer(middleware::from_fn_with_state(uploads::budget(), uploads::limit))
        .layer(middleware::from_fn_with_state(guard::Guard::new(Arc::clone(&context)), guard::check))
        .with_state(context)
}

async fn nothing_here(uri: Uri) -> Response {
    if schemas::serves(uri.path()) {
        return schemas::not_found(uri.path());
    }
    match connect::not_found(uri.path()) {
        Some(error) => error.into_response(),
        None => ApiError::new(ErrorKind::NotFound, "this path does not exist").into_response(),
    }
}

/// axum adds the header `Allow`. The paths of Kafka Connect keep their own fallback.
async fn other_method(method: Method, uri: Uri) -> ApiError {
    let error = format!("{} does not have the method {method}; the header Allow lists its methods", uri.path());
    ApiError::new(ErrorKind::MethodNotAllowed, error)
}

/// Waits for a request that compiles or starts plugins.
///
/// # Errors
/// Fails like the request, or with [`ErrorKind::TimedOut`] after [`PLUGIN_LIMIT`].
async fn within_limit<T>(request: BoxFuture<'_, Result<T, ControlError>>) -> Result<T, ApiError> {
    match tokio::time::timeout(PLUGIN_LIMIT, request).await {
        Ok(outcome) => outcome.map_err(Into::into),
        Err(_) => {
            let limit = PLUGIN_LIMIT.as_secs();
            let error = format!(
                "the request was not completed within {limit} s, because plugins keep the broker's processors busy: a plugin was \
                 still being compiled or started, or another change was under way; the request may still take effect"
            );
            Err(ApiError::new(ErrorKind::TimedOut, error))
        }
    }
}

async fn metrics(call: Call) -> Answer {
    call.control().authorize(&call.caller, Describe, Resource::CLUSTER)?;
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    Ok(([(header::CONTENT_TYPE, kind)], (call.context.metrics)().await).into_response())
}

async fn formats(call: Call) -> Answer {
    Ok(json(&call.control().formats(&call.caller, call.name())?))
}

async fn usage(call: Call) -> Answer {
    Ok(json(&call.control().visible_usage(&call.caller, (call.context.plugin_usage)().await)))
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct ProblemsQuery {
    #[serde(default)]
    scope: Scope,
}

async fn problems(call: Call) -> Answer {
    let ProblemsQuery { scope } = call.query()?;
    let problems = call.control().visible_problems(&call.caller, (call.context.problems)(scope).await);
    Ok(json(&ProblemsAnswer { problems }))
}

async fn status(call: Call) -> Answer {
    Ok(json(&call.control().status(&call.caller, (call.context.ready)())?))
}

async fn versions(call: Call) -> Answer {
    Ok(json(&call.control().versions(&call.caller).await?))
}

async fn metadata(call: Call) -> Answer {
    Ok(json(&call.control().metadata(&call.caller)?))
}

async fn topics(call: Call) -> Answer {
    Ok(json(&call.control().topics(&call.caller)?))
}

async fn refusals(call: Call) -> Answer {
    Ok(json(&call.control().refusals(&call.caller, call.name()).await?))
}

async fn plugin_logs(call: Call) -> Answer {
    let query = call.query()?;
    Ok(json(&call.control().plugin_logs(&call.caller, call.name(), query).await?))
}

async fn topic_schema(call: Call) -> Answer {
    let query = call.query()?;
    Ok(json(&call.control().topic_schema(&call.caller, call.name(), &query).await?))
}

async fn import_schemas(call: Call) -> Answer {
    let request = call.json().await?;
    Ok(json(&call.control().import_schemas(&call.caller, request).await?))
}

async fn connector_logs(call: Call) -> Answer {
    let query = call.query()?;
    Ok(json(&call.control().connector_logs(&call.caller, call.name(), query).await?))
}

async fn state(call: Call) -> Answer {
    let query = call.query()?;
    Ok(json(&call.control().read_state(&call.caller, call.name(), call.segment("plugin"), &query).await?))
}

async fn plugins(call: Call) -> Answer {
    Ok(json(&call.control().plugins(&call.caller)?))
}

async fn plan(call: Call) -> Answer {
    let request = call.json().await?;
    Ok(json(&within_limit(call.control().plan(&call.caller, &request).boxed()).await?))
}

async fn preview(call: Call) -> Answer {
    let request = call.json().await?;
    Ok(json(&call.control().preview(&call.caller, request).await?))
}

async fn apply(call: Call) -> Answer {
    let request = call.json().await?;
    let plan = within_limit(call.control().apply(&call.caller, &request).boxed()).await?;
    Ok(json(&PlanAnswer { applied: true, ..plan.into() }))
}

async fn moves(call: Call) -> Answer {
    let request = call.json().await?;
    Ok(json(&call.control().move_replicas(&call.caller, &request).await?))
}

async fn control_follower(call: Call) -> Answer {
    let (topic, name, action) = (call.name(), call.segment("plugin"), call.json().await?);
    within_limit(call.control().control_follower(&call.caller, topic, name, action).boxed()).await?;
    Ok(json(&json!({"topic": topic, "name": name, "action": action})))
}

async fn roll_back(call: Call) -> Answer {
    // A web page can post a form to this port, but not JSON.
    call.json::<Value>().await?;
    let plan = within_limit(call.control().roll_back(&call.caller, call.name()).boxed()).await?;
    Ok(json(&PlanAnswer { applied: true, ..plan.into() }))
}

async fn redrive(call: Call) -> Answer {
    let request = call.json().await?;
    Ok(json(&call.control().redrive(&call.caller, call.name(), request).await?))
}

async fn shadow(call: Call) -> Answer {
    let request = call.json().await?;
    Ok(json(&within_limit(call.control().shadow(&call.caller, call.name(), &request).boxed()).await?))
}

async fn promote(call: Call) -> Answer {
    call.json::<Value>().await?;
    within_limit(call.control().promote(&call.caller, call.name()).boxed()).await?;
    Ok(json(&json!({"promoted": call.name()})))
}

async fn push(call: Call) -> Answer {
    let (version, component) = (call.segment("version"), call.bytes().await?);
    Ok(json(&within_limit(call.control().push(&call.caller, call.name(), version, component).boxed()).await?))
}

async fn delete_plugin(call: Call) -> Answer {
    call.control().delete_plugin(&call.caller, call.name(), call.segment("version")).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn store_component(call: Call) -> Answer {
    // A client that is still sending the component would miss the error.
    let component = call.bytes().await;
    within_limit(call.control().store_component(&call.caller, hash(&call)?, component?).boxed()).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn component(call: Call) -> Answer {
    Ok(call.control().component(&call.caller, hash(&call)?).await?.into_response())
}

fn hash(call: &Call) -> Result<ContentHash, ApiError> {
    let hash = call.segment("hash").parse::<ContentHash>();
    hash.map_err(|error| ApiError::new(ErrorKind::InvalidRequest, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_that_waits_for_busy_plugins_fails_with_the_cause_before_its_client_gives_up() {
        let request = std::future::pending::<Result<(), ControlError>>();
        let answer = tokio::time::timeout(Duration::from_secs(600), within_limit(request.boxed())).await;
        let error = answer.expect("an answer within the client's time").unwrap_err().0;
        assert_eq!(error.kind, ErrorKind::TimedOut);
        assert!(error.error.contains("plugins keep the broker's processors busy"), "{}", error.error);
    }
}
