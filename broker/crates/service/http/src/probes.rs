//! The paths that orchestrators poll, and the answers of a node that starts.

use crate::HttpContext;
use crate::call::{Call, json, to};
use crate::error::ApiError;
use crate::guard::Admission;
use crate::routes::Answer;
use crate::rule::Rule::Open;
use crate::table::{Content, Route};
use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use millrace_api::{ErrorKind, NodeSupport, Scope};
use millrace_cluster::StartProgress;
use millrace_diagnostics::{describe_process, recent_lines};
use millrace_model::message;
use millrace_problems::Code;

pub(crate) fn routes() -> Vec<Route> {
    const TEXT: Content = Content::of("text/plain");
    let probe = |path, endpoint, summary| Route::get(path, endpoint, summary).returns(TEXT);
    let (works, serves) = ("Answers while the process works", "Answers with 200 while clients are served");
    let replicates = "Answers with 200 while all replicas of the node are in sync";
    vec![
        probe("/health", to(Open, health), works),
        probe("/healthz", to(Open, health), works),
        probe("/ready", to(Open, ready), serves).answers(StatusCode::SERVICE_UNAVAILABLE, TEXT),
        probe("/readyz", to(Open, ready), serves).answers(StatusCode::SERVICE_UNAVAILABLE, TEXT),
        probe("/in-sync", to(Open, in_sync), replicates).answers(StatusCode::SERVICE_UNAVAILABLE, TEXT),
    ]
}

/// Answers all paths while the node starts.
pub(crate) fn starting(admission: Admission, progress: StartProgress) -> Router {
    Router::new().fallback(move |request: Request| std::future::ready(not_started(&admission, &progress, &request)))
}

fn not_started(admission: &Admission, progress: &StartProgress, request: &Request) -> Response {
    let is_trusted = admission.while_starting(request);
    // The reason can contain the addresses of other nodes.
    let reason = if matches!(is_trusted, Ok(true)) { progress.get() } else { String::new() };
    let text = if reason.is_empty() { "starting".to_owned() } else { format!("starting: {reason}") };
    match (request.uri().path(), is_trusted.err()) {
        ("/health" | "/healthz", _) => line(StatusCode::OK, &text),
        ("/ready" | "/readyz" | "/in-sync", _) => line(StatusCode::SERVICE_UNAVAILABLE, &text),
        // The log says why a node waits for its cluster. A query would name another node.
        ("/v1/support/node", None) if request.uri().query().is_none() && admission.has_all_rights(request) => {
            json(&NodeSupport { state: describe_process(), metrics: None, log: recent_lines() })
        }
        (path, refusal) => {
            let error =
                refusal.unwrap_or_else(|| ApiError::new(ErrorKind::Unavailable, message!("the node is {text}")));
            error.for_path(path)
        }
    }
}

/// Names the problems of this node's disks. The status is 200 nevertheless, because an orchestrator would restart a
/// node that still serves consumers.
async fn health(call: Call) -> Answer {
    let problems = (call.context.problems)(Scope::Node).await;
    let codes = [Code::DiskFull, Code::DiskFailed].map(Code::name).into_iter();
    let found: Vec<_> = codes.filter(|code| problems.iter().any(|problem| problem.code == *code)).collect();
    let text = if found.is_empty() { "ok".to_owned() } else { format!("degraded: {}", found.join(", ")) };
    Ok(line(StatusCode::OK, &text))
}

async fn ready(call: Call) -> Answer {
    Ok(match ((call.context.ready)(), is_drained(&call.context)) {
        (true, false) => line(StatusCode::OK, "ready"),
        (true, true) => line(StatusCode::SERVICE_UNAVAILABLE, "drained"),
        (false, _) => line(StatusCode::SERVICE_UNAVAILABLE, "not ready"),
    })
}

/// Tells an orchestrator whether this node's replicas count, so that it may stop another node.
async fn in_sync(call: Call) -> Answer {
    Ok(match ((call.context.ready)(), replicas_out_of_sync(&call.context)) {
        (true, 0) => line(StatusCode::OK, "in sync"),
        (true, behind) => line(StatusCode::SERVICE_UNAVAILABLE, &format!("{behind} replicas are not in sync")),
        (false, _) => line(StatusCode::SERVICE_UNAVAILABLE, "not ready"),
    })
}

fn line(status: StatusCode, text: &str) -> Response {
    (status, format!("{text}\n")).into_response()
}

/// Returns true if this node is a broker that is drained.
fn is_drained(context: &HttpContext) -> bool {
    context.metadata.image().broker(context.node_id).is_some_and(|broker| broker.drained)
}

/// Returns the number of this node's replicas that are neither in sync nor being added.
fn replicas_out_of_sync(context: &HttpContext) -> usize {
    let image = context.metadata.image();
    let node = &context.node_id;
    let own = image.topics().flat_map(|topic| &topic.partitions).filter(|it| it.replicas.contains(node));
    own.filter(|it| !it.isr.contains(node) && !it.adding.contains(node)).count()
}
