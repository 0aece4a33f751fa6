//! The REST API of Confluent's schema registry, with its paths, bodies and error codes.
//!
//! Every route admits a caller that has some right, and the registry decides about each subject. `broker/docs/schemas/registry.md` lists the
//! answers that differ from Confluent's.

mod bodies;
mod error;
mod ids;
mod media;
mod request;
mod settings;
mod subjects;

pub(crate) use error::RestError;

use crate::HttpContext;
use crate::call::{Call, Endpoint, json};
use crate::rule::Rule;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post};
use axum::{Router, middleware};
use millrace_schema::Format;
use serde_json::json;
use std::sync::Arc;

type Answer<T = Response> = Result<T, RestError>;

/// The first segments of the paths of functions that this registry does not have.
const NOT_SERVED: [&str; 4] = ["exporters", "dek-registry", "catalog", "keks"];
/// The prefix with which every path is about one context.
const IN_CONTEXT: &str = "/contexts/{context}";

fn to<F: Future<Output = Answer> + Send + 'static>(handler: fn(Call) -> F) -> Endpoint {
    crate::call::to(Rule::Each, handler)
        .on_invalid_path(|_| RestError::invalid("the path is not UTF-8 after its decoding").into_response())
}

pub(super) fn router() -> Router<Arc<HttpContext>> {
    use settings::{config, delete_config, delete_mode, mode, set_config, set_mode};
    let routes = [
        ("/subjects", get(to(subjects::list))),
        ("/subjects/{subject}", post(to(subjects::look_up)).delete(to(subjects::delete))),
        ("/subjects/{subject}/metadata", get(to(subjects::with_properties))),
        ("/subjects/{subject}/versions", get(to(subjects::versions)).post(to(subjects::register))),
        ("/subjects/{subject}/versions/{version}", get(to(subjects::version)).delete(to(subjects::delete_version))),
        ("/subjects/{subject}/versions/{version}/schema", get(to(subjects::text))),
        ("/subjects/{subject}/versions/{version}/referencedby", get(to(subjects::referrers))),
        ("/compatibility/subjects/{subject}/versions", post(to(subjects::check))),
        ("/compatibility/subjects/{subject}/versions/{version}", post(to(subjects::check))),
        ("/schemas", get(to(ids::list))),
        ("/schemas/types", get(to(types))),
        ("/schemas/ids/{id}", get(to(ids::schema))),
        ("/schemas/ids/{id}/schema", get(to(ids::text))),
        ("/schemas/ids/{id}/subjects", get(to(ids::subjects))),
        ("/schemas/ids/{id}/versions", get(to(ids::versions))),
        ("/schemas/guids/{guid}", get(to(ids::with_guid))),
        ("/schemas/guids/{guid}/ids", get(to(ids::of_guid))),
        ("/config", get(to(config)).put(to(set_config)).delete(to(delete_config))),
        ("/config/{subject}", get(to(config)).put(to(set_config)).delete(to(delete_config))),
        ("/mode", get(to(mode)).put(to(set_mode)).delete(to(delete_mode))),
        ("/mode/{subject}", get(to(mode)).put(to(set_mode)).delete(to(delete_mode))),
        ("/contexts", get(to(settings::contexts))),
        ("/v1/metadata/id", get(to(cluster_id))),
        ("/v1/metadata/version", get(to(release))),
    ];
    let mut router = Router::new().route("/contexts/{context}", delete(to(settings::delete_context)));
    for (path, methods) in routes {
        for path in [path.to_owned(), format!("{IN_CONTEXT}{path}")] {
            router = router.route(&format!("{path}/"), methods.clone()).route(&path, methods.clone());
        }
    }
    router
        .method_not_allowed_fallback(async || RestError::plain(StatusCode::METHOD_NOT_ALLOWED))
        .route_layer(middleware::from_fn(media::negotiate))
}

/// Returns true if a path is below those of this API, so that its errors have the form of [`RestError`].
pub(super) fn serves(path: &str) -> bool {
    let own = ["subjects", "schemas", "compatibility", "config", "mode", "contexts", "associations"];
    path.split('/').nth(1).is_some_and(|first| own.contains(&first) || NOT_SERVED.contains(&first))
}

/// Returns the answer for a path that this API does not have. Serializers first ask for the associations of their topic, and go on only
/// after the status 404.
pub(super) fn not_found(path: &str) -> Response {
    let segments: Vec<_> = path.trim_matches('/').split('/').collect();
    let missing = |what: &str, advice: &str| {
        RestError::new(StatusCode::NOT_IMPLEMENTED, 501, format!("this registry does not have {what}; {advice}"))
    };
    match segments.strip_prefix(&["contexts"]).and_then(|rest| rest.get(1..)).unwrap_or(&segments) {
        ["subjects", _, "versions", _, "tags"] => missing("this way to tag fields", "register a version with the tags"),
        [first, ..] if NOT_SERVED.contains(first) => missing(first, "the manual lists what it has"),
        _ => RestError::plain(StatusCode::NOT_FOUND),
    }
    .into_response()
}

async fn types(_: Call) -> Answer {
    Ok(json(&[Format::Json, Format::Protobuf, Format::Avro].map(Format::name)))
}

async fn cluster_id(call: Call) -> Answer {
    let id = call.control().status(&call.caller, (call.context.ready)())?.cluster_id;
    let clusters = json!({"kafka-cluster": id, "schema-registry-cluster": "schema-registry"});
    Ok(json(&json!({"scope": {"path": [], "clusters": clusters}})))
}

/// The version is that of the API, because tools choose their requests by it.
async fn release(_: Call) -> Answer {
    Ok(json(&json!({"version": "8.1.0", "commitId": concat!("millrace-", env!("CARGO_PKG_VERSION"))})))
}
