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
use crate::rule::Rule::{Cluster, Connector, Each};
use axum::Router;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post, put};
use error::RestError;
use millrace_access::Operation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read};
use serde_json::json;
use std::sync::Arc;

type Answer<T = Response> = Result<T, RestError>;

pub(super) fn router() -> Router<Arc<HttpContext>> {
    use connectors::{alter_offsets, config, offsets, patch_config, put_config, reset_offsets};
    let routes = [
        ("/connectors", get(to(Each, connectors::list)).post(to(Each, connectors::create))),
        (
            "/connectors/{name}",
            get(to(Connector(DescribeConfigs), connectors::info)).delete(to(Connector(Delete), connectors::delete)),
        ),
        (
            "/connectors/{name}/config",
            get(to(Connector(DescribeConfigs), config))
                .put(to(Each, put_config))
                .patch(to(Connector(AlterConfigs), patch_config)),
        ),
        ("/connectors/{name}/status", get(to(Connector(Describe), connectors::status))),
        ("/connectors/{name}/pause", put(to(Connector(Alter), connectors::pause))),
        ("/connectors/{name}/resume", put(to(Connector(Alter), connectors::resume))),
        ("/connectors/{name}/stop", put(to(Connector(Alter), connectors::stop))),
        ("/connectors/{name}/restart", post(to(Connector(Alter), connectors::restart))),
        ("/connectors/{name}/tasks", get(to(Connector(DescribeConfigs), connectors::tasks))),
        ("/connectors/{name}/tasks/{task}/status", get(to(Connector(Describe), connectors::task_status))),
        ("/connectors/{name}/tasks/{task}/restart", post(to(Connector(Alter), connectors::restart_task))),
        ("/connectors/{name}/topics", get(to(Connector(Describe), connectors::topics))),
        ("/connectors/{name}/topics/reset", put(to(Connector(Alter), connectors::reset_topics))),
        (
            "/connectors/{name}/offsets",
            get(to(Connector(Read), offsets))
                .patch(to(Connector(Alter), alter_offsets))
                .delete(to(Connector(Alter), reset_offsets)),
        ),
        ("/connector-plugins", get(to(Each, plugins::list))),
        ("/connector-plugins/{class}/config", get(to(Each, plugins::fields))),
        ("/connector-plugins/{class}/config/validate", put(to(Each, plugins::validate))),
        ("/admin/loggers", get(to(Cluster(DescribeConfigs), loggers::list))),
        (
            "/admin/loggers/{name}",
            get(to(Cluster(DescribeConfigs), loggers::level)).put(to(Cluster(AlterConfigs), loggers::set_level)),
        ),
    ];
    let mut router = Router::new().route("/", get(to(Each, server)));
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
