//! Kafka Connect's REST API, with its paths, bodies and status codes.
//!
//! Messages have Kafka's words where these are of use, because scripts look for them. `tests/connectors/rest-differences.md` lists the
//! answers that differ.

mod connectors;
mod error;
mod loggers;
mod plugins;

pub use loggers::LogLevels;

use super::HttpContext;
use axum::extract::FromRequestParts;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::routing::{get, post, put};
use axum::{Json, Router};
use error::RestError;
use millrace_processor::Connectors;
use serde_json::{Value, json};

type Answer<T = Json<Value>> = Result<T, RestError>;
type Body<T> = Result<Json<T>, JsonRejection>;

pub(super) fn router() -> Router<HttpContext> {
    use connectors::{alter_offsets, config, offsets, patch_config, put_config, reset_offsets};
    let routes = [
        ("/connectors", get(connectors::list).post(connectors::create)),
        ("/connectors/{name}", get(connectors::info).delete(connectors::delete)),
        ("/connectors/{name}/config", get(config).put(put_config).patch(patch_config)),
        ("/connectors/{name}/status", get(connectors::status)),
        ("/connectors/{name}/pause", put(connectors::pause)),
        ("/connectors/{name}/resume", put(connectors::resume)),
        ("/connectors/{name}/stop", put(connectors::stop)),
        ("/connectors/{name}/restart", post(connectors::restart)),
        ("/connectors/{name}/tasks", get(connectors::tasks)),
        ("/connectors/{name}/tasks/{task}/status", get(connectors::task_status)),
        ("/connectors/{name}/tasks/{task}/restart", post(connectors::restart_task)),
        ("/connectors/{name}/topics", get(connectors::topics)),
        ("/connectors/{name}/topics/reset", put(connectors::reset_topics)),
        ("/connectors/{name}/offsets", get(offsets).patch(alter_offsets).delete(reset_offsets)),
        ("/connector-plugins", get(plugins::list)),
        ("/connector-plugins/{class}/config", get(plugins::fields)),
        ("/connector-plugins/{class}/config/validate", put(plugins::validate)),
        ("/admin/loggers", get(loggers::list)),
        ("/admin/loggers/{name}", get(loggers::level).put(loggers::set_level)),
    ];
    let mut router = Router::new().route("/", get(server));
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

/// Encodes a name as one segment of a path (RFC 3986, section 2).
pub fn path_segment(name: &str) -> String {
    let encoded = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    name.bytes().map(encoded).collect()
}

impl FromRequestParts<HttpContext> for Connectors {
    type Rejection = RestError;

    async fn from_request_parts(_: &mut Parts, context: &HttpContext) -> Answer<Self> {
        context
            .applier
            .connectors()
            .cloned()
            .ok_or_else(|| RestError::new(StatusCode::NOT_FOUND, "this node runs no connectors"))
    }
}

/// The version is that of the API, because tools such as `kcctl` refuse the commands that it is too old for.
async fn server(connectors: Connectors) -> Json<Value> {
    let commit = concat!("millrace-", env!("CARGO_PKG_VERSION"));
    Json(json!({"version": "4.3.1", "commit": commit, "kafka_cluster_id": connectors.image().cluster_id()}))
}
