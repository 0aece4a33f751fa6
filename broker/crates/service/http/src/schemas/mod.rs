//! What the port knows of the REST API of Confluent's schema registry: its paths, its media types and its errors. The
//! routes are in `control-schemas/routes/`.

mod error;
mod media;

pub use error::{RestError, messages};
pub(crate) use media::TYPES;
pub use media::is_json;

use crate::table::{Api, Route};
use crate::{HttpContext, table};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Router, middleware};
use std::sync::Arc;

/// The first segments of the paths of functions that this registry does not have.
const NOT_SERVED: [&str; 4] = ["exporters", "dek-registry", "catalog", "keks"];
/// The prefix with which every path is about one context.
pub const IN_CONTEXT: &str = "/contexts/{context}";

pub(super) fn router(routes: &[Route]) -> Router<Arc<HttpContext>> {
    // axum refuses a layer for routes if there are none.
    if routes.iter().all(|route| route.api != Api::Registry) {
        return Router::new();
    }
    let paths = |path: &str| match path {
        IN_CONTEXT => vec![path.to_owned()],
        _ => {
            ["", IN_CONTEXT].iter().flat_map(|prefix| [format!("{prefix}{path}"), format!("{prefix}{path}/")]).collect()
        }
    };
    table::router(routes, Api::Registry, paths)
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
