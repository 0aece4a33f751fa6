//! The paths of the HTTP port and their handlers.

use super::answer::{
    BrokerInfo, PlanAnswer, PluginInfo, ProblemsAnswer, RefusalsAnswer, Scope, ShadowRequest, StartInfo, StatusAnswer,
    TopicInfo, UsageAnswer, VersionsAnswer,
};
use super::error::{ErrorAnswer, ErrorKind};
use super::preview::{self, PreviewRequest};
use super::{HttpContext, MAX_REQUEST, MovesAnswer, MovesRequest, connect, connections, guard, ingest, state, uploads};
use axum::body::Bytes;
use axum::extract::rejection::{BytesRejection, JsonRejection, QueryRejection};
use axum::extract::{DefaultBodyLimit, Path, Query, Request, State};
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router, middleware};
use millrace_cluster::StartProgress;
use millrace_config::ApplyRequest;
use millrace_config::bundle::MAX_COMPONENT;
use millrace_config::connector::shown;
use millrace_config::{HostPort, secrets};
use millrace_metadata::{ContentHash, FollowAction};
use millrace_plugins::ShadowReport;
use millrace_problems::Code;
use millrace_processor::{RedriveReport, RedriveRequest};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

type Answer<T> = Result<Json<T>, ErrorAnswer>;
type JsonBody<T> = Result<Json<T>, JsonRejection>;
type Component = Result<Bytes, BytesRejection>;

/// The time after which a request that compiles or starts plugins fails. `millrace plan` and the other commands wait
/// for 600 s, so their users get the cause and not a timeout of the connection.
const PLUGIN_LIMIT: Duration = Duration::from_secs(580);

/// The time after which a plan does without the offsets at which a plugin would begin.
const START_LIMIT: Duration = Duration::from_secs(3);

pub(super) fn router(context: HttpContext) -> Router {
    let components = Router::new()
        .route("/v1/plugins/{name}/{version}", put(push).delete(delete_plugin))
        .route("/v1/components/{hash}", put(store).get(component))
        .layer(DefaultBodyLimit::max(MAX_COMPONENT));
    Router::new()
        .route("/health", get(health))
        .route("/healthz", get(health))
        .route("/ready", get(ready))
        .route("/readyz", get(ready))
        .route("/in-sync", get(in_sync))
        .route("/metrics", get(metrics))
        .route("/v1/status", get(status))
        .route("/v1/problems", get(problems))
        .route("/v1/versions", get(versions))
        .route("/v1/metadata", get(metadata))
        .route("/v1/topics", get(topics))
        .route("/v1/topics/{name}/refusals", get(refusals))
        .route("/v1/topics/{name}/plugins/{plugin}", post(control))
        .route("/v1/topics/{name}/plugins/{plugin}/state", get(state::read))
        .route("/v1/topics/{name}/rollback", post(roll_back))
        .route("/v1/topics/{name}/redrive", post(redrive))
        .route("/v1/topics/{name}/shadow", post(shadow))
        .route("/v1/topics/{name}/promote", post(promote))
        .route("/v1/topics/{name}/records", post(ingest::store))
        .merge(connect::router())
        .route("/v1/usage", get(usage))
        .route("/v1/plugins", get(plugins))
        .route("/v1/plan", post(plan))
        .route("/v1/preview", post(preview))
        .route("/v1/apply", post(apply))
        .route("/v1/moves", post(moves))
        .layer(DefaultBodyLimit::max(MAX_REQUEST))
        .merge(components)
        .fallback(nothing_here)
        .layer(middleware::from_fn(connections::limit_body))
        .layer(middleware::from_fn_with_state(uploads::budget(), uploads::limit))
        .layer(middleware::from_fn_with_state(context.clone(), guard::check))
        .with_state(context)
}

/// The state of the paths that answer while the node starts.
#[derive(Clone)]
pub(super) struct Starting {
    pub(super) token: Option<Arc<str>>,
    pub(super) progress: StartProgress,
}

/// Answers all paths while the node starts.
pub(super) fn starting(state: Starting) -> Router {
    Router::new().fallback(not_started).with_state(state)
}

async fn not_started(State(state): State<Starting>, request: Request) -> Response {
    let refusal = guard::refusal(state.token.as_deref(), request.headers());
    // The reason can contain the addresses of other nodes.
    let reason = if refusal.is_none() { state.progress.get() } else { String::new() };
    let text = if reason.is_empty() { "starting".to_owned() } else { format!("starting: {reason}") };
    match (request.uri().path(), refusal) {
        ("/health" | "/healthz", _) => format!("{text}\n").into_response(),
        ("/ready" | "/readyz" | "/in-sync", _) => {
            (StatusCode::SERVICE_UNAVAILABLE, format!("{text}\n")).into_response()
        }
        (_, Some(refusal)) => refusal.into_response(),
        (_, None) => ErrorAnswer::new(ErrorKind::Unavailable, format!("the node is {text}")).into_response(),
    }
}

async fn nothing_here(uri: Uri) -> Response {
    match connect::not_found(uri.path()) {
        Some(error) => error.into_response(),
        None => ErrorAnswer::new(ErrorKind::NotFound, "this path does not exist").into_response(),
    }
}

/// Names the problems of this node's disks. The status is 200 nevertheless, because an orchestrator would restart a node that still serves consumers.
async fn health(State(context): State<HttpContext>) -> String {
    let problems = (context.problems)(Scope::Node).await;
    let codes = [Code::DiskFull, Code::DiskFailed].map(Code::name).into_iter();
    let found: Vec<_> = codes.filter(|code| problems.iter().any(|problem| problem.code == *code)).collect();
    if found.is_empty() { "ok\n".to_owned() } else { format!("degraded: {}\n", found.join(", ")) }
}

async fn ready(State(context): State<HttpContext>) -> Response {
    let is_drained = context.applier.image().broker(context.node_id).is_some_and(|broker| broker.drained);
    match ((context.ready)(), is_drained) {
        (true, false) => (StatusCode::OK, "ready\n"),
        (true, true) => (StatusCode::SERVICE_UNAVAILABLE, "drained\n"),
        (false, _) => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n"),
    }
    .into_response()
}

/// Tells an orchestrator whether this node's replicas count, so that it may stop another node.
async fn in_sync(State(context): State<HttpContext>) -> Response {
    let (image, node) = (context.applier.image(), &context.node_id);
    let own = image.topics().flat_map(|topic| &topic.partitions).filter(|it| it.replicas.contains(node));
    match ((context.ready)(), own.filter(|it| !it.isr.contains(node) && !it.adding.contains(node)).count()) {
        (true, 0) => (StatusCode::OK, "in sync\n".to_owned()),
        (true, behind) => (StatusCode::SERVICE_UNAVAILABLE, format!("{behind} replicas are not in sync\n")),
        (false, _) => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n".to_owned()),
    }
    .into_response()
}

async fn metrics(State(context): State<HttpContext>) -> Response {
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, kind)], (context.metrics)().await).into_response()
}

async fn status(State(context): State<HttpContext>) -> Json<StatusAnswer> {
    let image = context.applier.image();
    let broker = |broker: &millrace_metadata::Broker| BrokerInfo {
        id: broker.id().get(),
        address: HostPort::new(broker.host(), broker.port()).to_string(),
        fenced: broker.fenced,
        drained: broker.drained,
    };
    Json(StatusAnswer {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        node_id: context.node_id.get(),
        ready: (context.ready)(),
        cluster_id: image.cluster_id().map(str::to_owned),
        brokers: image.brokers().map(|one| broker(one)).collect(),
        controller: context.applier.controller().map(millrace_model::NodeId::get),
        voters: context.applier.voters().into_iter().map(millrace_model::NodeId::get).collect(),
        topics: image.topics().filter(|topic| !topic.internal).count(),
        partitions: image.partition_count(),
        plugins: image.plugins().len(),
    })
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct ProblemsQuery {
    #[serde(default)]
    scope: Scope,
}

async fn problems(
    State(context): State<HttpContext>,
    query: Result<Query<ProblemsQuery>, QueryRejection>,
) -> Answer<ProblemsAnswer> {
    let query = query.map_err(|error| ErrorAnswer::new(ErrorKind::InvalidRequest, error.body_text()))?;
    Ok(Json(ProblemsAnswer { problems: (context.problems)(query.scope).await }))
}

async fn versions(State(context): State<HttpContext>) -> Json<VersionsAnswer> {
    let metadata = &context.applier.metadata;
    Json(VersionsAnswer { nodes: metadata.versions().await, metadata_version: metadata.image().version().level() })
}

async fn metadata(State(context): State<HttpContext>) -> Answer<Value> {
    let current = context.applier.image();
    let image = serde_json::to_value(&*current);
    let mut image = image.map_err(|error| ErrorAnswer::new(ErrorKind::Internal, error.to_string()))?;
    secrets::hide_in(&mut image);
    let connectors = image.get_mut("connectors").and_then(Value::as_array_mut).into_iter().flatten();
    for (settings, connector) in connectors.filter_map(|it| it.pointer_mut("/spec/settings")).zip(current.connectors())
    {
        *settings = serde_json::json!(shown(&connector.spec));
    }
    Ok(Json(image))
}

async fn topics(State(context): State<HttpContext>) -> Json<Vec<TopicInfo>> {
    let image = context.applier.image();
    Json(image.topics().map(|topic| TopicInfo::new(topic, &image, (context.generations)(topic.id))).collect())
}

async fn refusals(State(context): State<HttpContext>, Path(topic): Path<String>) -> Answer<RefusalsAnswer> {
    Ok(Json(context.applier.refusals(&topic).await?))
}

async fn usage(State(context): State<HttpContext>) -> Json<UsageAnswer> {
    Json((context.plugin_usage)().await)
}

async fn plugins(State(context): State<HttpContext>) -> Json<Vec<PluginInfo>> {
    let image = context.applier.image();
    Json(image.plugins().map(|plugin| PluginInfo::new(plugin, &image)).collect())
}

/// Waits for a request that compiles or starts plugins.
///
/// # Errors
/// Fails like the request, or with [`ErrorKind::TimedOut`] after [`PLUGIN_LIMIT`].
async fn within_limit<T, E: Into<ErrorAnswer>>(request: impl Future<Output = Result<T, E>>) -> Result<T, ErrorAnswer> {
    match tokio::time::timeout(PLUGIN_LIMIT, request).await {
        Ok(outcome) => outcome.map_err(Into::into),
        Err(_) => {
            let limit = PLUGIN_LIMIT.as_secs();
            let error = format!(
                "the request was not completed within {limit} s, because plugins keep the broker's processors busy: a plugin was \
                 still being compiled or started, or another change was under way; the request may still take effect"
            );
            Err(ErrorAnswer::new(ErrorKind::TimedOut, error))
        }
    }
}

async fn plan(State(context): State<HttpContext>, request: JsonBody<ApplyRequest>) -> Answer<PlanAnswer> {
    let plan = within_limit(context.applier.plan(&request?.0)).await?;
    let mut starts = Vec::new();
    for (topic, follow) in &plan.new_followers {
        let Some(processor) = &context.processor else { break };
        if let Ok(Some(offsets)) = tokio::time::timeout(START_LIMIT, processor.start_offsets(topic, follow.from)).await
        {
            let offsets = offsets.iter().map(|offset| offset.get()).collect();
            starts.push(StartInfo { topic: topic.name.clone(), name: follow.name.clone(), offsets });
        }
    }
    let impacts = preview::impacts(&context, &plan).await;
    Ok(Json(PlanAnswer { starts, impacts, ..PlanAnswer::new(plan, false) }))
}

async fn preview(State(context): State<HttpContext>, request: JsonBody<PreviewRequest>) -> Answer<PlanAnswer> {
    Ok(Json(preview::of_request(&context, request?.0).await?))
}

async fn apply(State(context): State<HttpContext>, request: JsonBody<ApplyRequest>) -> Answer<PlanAnswer> {
    let plan = within_limit(context.applier.apply(&request?.0)).await?;
    tracing::info!(differences = plan.differences.len(), "files applied");
    Ok(Json(PlanAnswer::new(plan, true)))
}

async fn moves(State(context): State<HttpContext>, request: JsonBody<MovesRequest>) -> Answer<MovesAnswer> {
    Ok(Json(context.applier.move_replicas(&request?.0).await?))
}

async fn control(
    State(context): State<HttpContext>,
    Path((topic, name)): Path<(String, String)>,
    action: JsonBody<FollowAction>,
) -> Answer<Value> {
    let action = action?.0;
    within_limit(context.applier.control(&topic, &name, action)).await?;
    tracing::info!(topic, name, ?action, "command for a plugin at the stage follow");
    Ok(Json(serde_json::json!({"topic": topic, "name": name, "action": action})))
}

async fn roll_back(
    State(context): State<HttpContext>,
    Path(topic): Path<String>,
    body: JsonBody<Value>,
) -> Answer<PlanAnswer> {
    // A web page can post a form to this port, but not JSON.
    drop(body?);
    let plan = within_limit(context.applier.roll_back(&topic, context.processor.as_ref())).await?;
    tracing::info!(topic, "plugins rolled back");
    Ok(Json(PlanAnswer::new(plan, true)))
}

async fn redrive(
    State(context): State<HttpContext>,
    Path(name): Path<String>,
    request: JsonBody<RedriveRequest>,
) -> Answer<RedriveReport> {
    let (request, unavailable) = (request?.0, |reason: String| ErrorAnswer::new(ErrorKind::Unavailable, reason));
    let topic = context.applier.image().topic(&name).filter(|topic| topic.view_of.is_none()).cloned();
    let topic = topic.ok_or_else(|| ErrorAnswer::new(ErrorKind::NotFound, format!("there is no topic {name:.250}")))?;
    let processor = context.processor.ok_or_else(|| unavailable("this node runs no plugins".to_owned()))?;
    Ok(Json(processor.redrive(topic, request).await.map_err(unavailable)?))
}

async fn shadow(
    State(context): State<HttpContext>,
    Path(topic): Path<String>,
    request: JsonBody<ShadowRequest>,
) -> Answer<ShadowReport> {
    Ok(Json(within_limit(context.applier.shadow(&topic, &request?.0)).await?))
}

async fn promote(
    State(context): State<HttpContext>,
    Path(topic): Path<String>,
    body: JsonBody<Value>,
) -> Answer<Value> {
    drop(body?);
    within_limit(context.applier.promote(&topic)).await?;
    tracing::info!(topic, "mirror topic promoted");
    Ok(Json(serde_json::json!({"promoted": topic})))
}

async fn push(
    State(context): State<HttpContext>,
    Path((name, version)): Path<(String, String)>,
    component: Component,
) -> Answer<PluginInfo> {
    let plugin = within_limit(context.applier.push(&name, &version, component?)).await?;
    tracing::info!(plugin = %plugin.name, version = %plugin.version, hash = %plugin.hash, "plugin registered");
    Ok(Json(PluginInfo::new(&plugin, &context.applier.image())))
}

async fn delete_plugin(
    State(context): State<HttpContext>,
    Path((name, version)): Path<(String, String)>,
) -> Result<StatusCode, ErrorAnswer> {
    context.applier.delete_plugin(&name, &version).await?;
    tracing::info!(plugin = name, version, "plugin deleted");
    Ok(StatusCode::NO_CONTENT)
}

async fn store(
    State(context): State<HttpContext>,
    Path(hash): Path<String>,
    component: Component,
) -> Result<StatusCode, ErrorAnswer> {
    within_limit(context.applier.store(parse_hash(&hash)?, component?)).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn component(State(context): State<HttpContext>, Path(hash): Path<String>) -> Result<Bytes, ErrorAnswer> {
    Ok(context.applier.component(parse_hash(&hash)?).await?)
}

fn parse_hash(text: &str) -> Result<ContentHash, ErrorAnswer> {
    text.parse::<ContentHash>().map_err(|error| ErrorAnswer::new(ErrorKind::InvalidRequest, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ControlError;

    #[tokio::test(start_paused = true)]
    async fn a_request_that_waits_for_busy_plugins_fails_with_the_cause_before_its_client_gives_up() {
        let request = std::future::pending::<Result<(), ControlError>>();
        let answer = tokio::time::timeout(Duration::from_secs(600), within_limit(request)).await;
        let error = answer.expect("an answer within the client's time").unwrap_err();
        assert_eq!(error.kind, ErrorKind::TimedOut);
        assert!(error.error.contains("plugins keep the broker's processors busy"), "{}", error.error);
    }
}
