//! The routes of the control port.

use super::cluster::Cluster;
use super::{clock, faults, leader};
use millrace_api::{ErrorAnswer, ErrorKind};
use millrace_http::ControlRequest;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::time::Duration;

/// The time limit of a request.
const LIMIT: Duration = Duration::from_secs(50);
const ROUTES: &str =
    "GET, POST and DELETE /faults, and POST /connections/cut, /leader, /nodes/ID/kill, /nodes/ID/start and /clock";

/// The body of a route without parameters.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Empty {}

/// Does what a request asks for, and returns the body of the response.
pub(super) async fn answer(cluster: &mut Cluster, request: &ControlRequest) -> Result<Value, ErrorAnswer> {
    let late = || format!("{} has not finished within {LIMIT:?}; RUST_LOG=info shows what the nodes do", request.path);
    let answer = tokio::time::timeout(LIMIT, route(cluster, request)).await;
    answer.unwrap_or_else(|_| Err(ErrorAnswer::new(ErrorKind::TimedOut, late())))
}

async fn route(cluster: &mut Cluster, request: &ControlRequest) -> Result<Value, ErrorAnswer> {
    let (method, path) = (request.method.as_str(), Vec::from_iter(request.path.split('/').skip(1)));
    let unknown = |kind| Err(ErrorAnswer::new(kind, format!("there is no {method} {}; use {ROUTES}", request.path)));
    match (method, path.as_slice()) {
        ("GET", ["faults"]) => Ok(faults::list(&cluster.shared.faults)),
        ("POST", ["faults"]) => faults::add(&cluster.shared.faults, body(request)?),
        ("DELETE", ["faults"]) => {
            cluster.shared.faults.clear();
            Ok(faults::list(&cluster.shared.faults))
        }
        ("POST", ["connections", "cut"]) => {
            body::<Empty>(request)?;
            cluster.shared.faults.cut_connections();
            Ok(json!({}))
        }
        ("POST", ["leader"]) => leader::elect(cluster, body(request)?).await,
        ("POST", ["nodes", id, "kill"]) => {
            let (id, Empty {}) = (cluster.find(id)?, body(request)?);
            cluster.kill(id).await;
            Ok(json!({"node": id.get(), "serving": false}))
        }
        ("POST", ["nodes", id, "start"]) => {
            let (id, Empty {}) = (cluster.find(id)?, body(request)?);
            let serves = cluster.start(id).await.map_err(|it| ErrorAnswer::new(ErrorKind::Internal, it.error))?;
            Ok(json!({"node": id.get(), "serving": serves}))
        }
        ("POST", ["clock"]) => clock::advance(cluster, body(request)?).await,
        (_, ["faults" | "leader" | "clock"] | ["connections", "cut"] | ["nodes", _, "kill" | "start"]) => {
            unknown(ErrorKind::MethodNotAllowed)
        }
        _ => unknown(ErrorKind::NotFound),
    }
}

/// Reads the body. An empty one counts as `{}`.
fn body<T: DeserializeOwned>(request: &ControlRequest) -> Result<T, ErrorAnswer> {
    let text: &[u8] = if request.body.is_empty() { b"{}" } else { &request.body };
    serde_json::from_slice(text).map_err(|error| invalid(format!("the body is invalid: {error}")))
}

pub(super) fn invalid(error: impl Into<String>) -> ErrorAnswer {
    ErrorAnswer::new(ErrorKind::InvalidRequest, Into::<String>::into(error))
}
