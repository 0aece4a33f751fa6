//! Kafka Connect's REST API, with its paths, bodies and status codes.

mod connectors;
mod error;
mod plugins;

use super::HttpContext;
use crate::processor::Connectors;
use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::routing::{get, post, put};
use axum::{Json, Router};
use error::RestError;
use serde_json::{Value, json};

type Answer<T = Json<Value>> = Result<T, RestError>;

pub(super) fn router() -> Router<HttpContext> {
    use connectors::{alter_offsets, config, offsets, patch_config, put_config, reset_offsets};
    Router::new()
        .route("/", get(server))
        .route("/connectors", get(connectors::list).post(connectors::create))
        .route("/connectors/", get(connectors::list).post(connectors::create))
        .route("/connectors/{name}", get(connectors::info).delete(connectors::delete))
        .route("/connectors/{name}/config", get(config).put(put_config).patch(patch_config))
        .route("/connectors/{name}/status", get(connectors::status))
        .route("/connectors/{name}/pause", put(connectors::pause))
        .route("/connectors/{name}/resume", put(connectors::resume))
        .route("/connectors/{name}/stop", put(connectors::stop))
        .route("/connectors/{name}/restart", post(connectors::restart))
        .route("/connectors/{name}/tasks", get(connectors::tasks))
        .route("/connectors/{name}/tasks/{task}/status", get(connectors::task_status))
        .route("/connectors/{name}/tasks/{task}/restart", post(connectors::restart_task))
        .route("/connectors/{name}/topics", get(connectors::topics))
        .route("/connectors/{name}/topics/reset", put(connectors::reset_topics))
        .route("/connectors/{name}/offsets", get(offsets).patch(alter_offsets).delete(reset_offsets))
        .route("/connector-plugins", get(plugins::list))
        .route("/connector-plugins/{class}/config", get(plugins::fields))
        .route("/connector-plugins/{class}/config/validate", put(plugins::validate))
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

async fn server(connectors: Connectors) -> Json<Value> {
    Json(
        json!({"version": env!("CARGO_PKG_VERSION"), "commit": "unknown", "kafka_cluster_id": connectors.image().cluster_id()}),
    )
}
