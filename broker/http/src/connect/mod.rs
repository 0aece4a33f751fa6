//! Kafka Connect's REST API, with its paths, bodies and status codes.
//!
//! Messages have Kafka's words where these are of use, because scripts look for them. `tests/connectors/rest-differences.md` lists the
//! answers that differ.

mod connectors;
mod error;
mod loggers;
mod plugins;

pub use loggers::LogLevels;

use crate::HttpContext;
use crate::call::{Call, json, to};
use axum::Router;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post, put};
use error::RestError;
use serde_json::json;
use std::sync::Arc;

type Answer<T = Response> = Result<T, RestError>;

pub(super) fn router() -> Router<Arc<HttpContext>> {
    use connectors::{alter_offsets, config, offsets, patch_config, put_config, reset_offsets};
    let routes = [
        ("/connectors", get(to(connectors::list)).post(to(connectors::create))),
        ("/connectors/{name}", get(to(connectors::info)).delete(to(connectors::delete))),
        ("/connectors/{name}/config", get(to(config)).put(to(put_config)).patch(to(patch_config))),
        ("/connectors/{name}/status", get(to(connectors::status))),
        ("/connectors/{name}/pause", put(to(connectors::pause))),
        ("/connectors/{name}/resume", put(to(connectors::resume))),
        ("/connectors/{name}/stop", put(to(connectors::stop))),
        ("/connectors/{name}/restart", post(to(connectors::restart))),
        ("/connectors/{name}/tasks", get(to(connectors::tasks))),
        ("/connectors/{name}/tasks/{task}/status", get(to(connectors::task_status))),
        ("/connectors/{name}/tasks/{task}/restart", post(to(connectors::restart_task))),
        ("/connectors/{name}/topics", get(to(connectors::topics))),
        ("/connectors/{name}/topics/reset", put(to(connectors::reset_topics))),
        ("/connectors/{name}/offsets", get(to(offsets)).patch(to(alter_offsets)).delete(to(reset_offsets))),
        ("/connector-plugins", get(to(plugins::list))),
        ("/connector-plugins/{class}/config", get(to(plugins::fields))),
        ("/connector-plugins/{class}/config/validate", put(to(plugins::validate))),
        ("/admin/loggers", get(to(loggers::list))),
        ("/admin/loggers/{name}", get(to(loggers::level)).put(to(loggers::set_level))),
    ];
    let mut router = Router::new().route("/", get(to(server)));
    for (path, methods) in routes {
        // Kafka ignores a slash at the end, and its documentation has such paths.
        router = router.route(&format!("{path}/"), methods.clone()).route(path, methods);
    }
    router.method_not_allowed_fallback(async || RestError::plain(StatusCode::METHOD_NOT_ALLOWED))
}

/// Returns the answer for a path that does not exist, if it is below those of this API.
pub(super) fn not_found(path: &str) -> Option<RestError> {
    let is_below = matches!(path.split('/').nth(1)?, "connectors" | "connector-plugins" | "admin");
    is_below.then(|| RestError::plain(StatusCode::NOT_FOUND))
}

/// The version is that of the API, because tools such as `kcctl` refuse the commands that it is too old for.
async fn server(call: Call) -> Answer {
    let commit = concat!("millrace-", env!("CARGO_PKG_VERSION"));
    let cluster_id = call.control().status(&call.caller, (call.context.ready)())?.cluster_id;
    Ok(json(&json!({"version": "4.3.1", "commit": commit, "kafka_cluster_id": cluster_id})))
}
