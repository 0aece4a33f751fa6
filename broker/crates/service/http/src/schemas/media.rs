//! The media types of requests and responses.

use super::RestError;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

/// The type of a response, unless the client prefers another one.
pub(super) const PREFERRED: &str = "application/vnd.schemaregistry.v1+json";
pub(crate) const TYPES: [&str; 3] = [PREFERRED, "application/vnd.schemaregistry+json", "application/json"];

/// Gives a response the type that the request accepts.
pub(super) async fn negotiate(request: Request, next: Next) -> Response {
    let Some(kind) = accepted(request.headers()) else {
        return RestError::plain(StatusCode::NOT_ACCEPTABLE).into_response();
    };
    let mut response = next.run(request).await;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

fn essence(text: &str) -> String {
    text.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

/// Returns the type with the highest weight in the header `Accept`.
fn accepted(headers: &HeaderMap) -> Option<&'static str> {
    let lines = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let ranges: Vec<_> = lines.flat_map(|line| line.split(',')).filter(|range| !range.trim().is_empty()).collect();
    let weight = |kind: &str| {
        let covers = |range: &str| range == kind || range == "application/*" || range.starts_with('*');
        let of_range = |range: &&str| {
            let weight = range.split(';').find_map(|parameter| parameter.trim().strip_prefix("q="));
            weight.and_then(|weight| weight.parse().ok()).unwrap_or(1.0)
        };
        ranges.iter().filter(|range| covers(&essence(range))).map(of_range).fold(0.0, f32::max)
    };
    let best = TYPES.into_iter().rev().max_by(|one, other| weight(one).total_cmp(&weight(other)));
    best.filter(|kind| ranges.is_empty() || weight(kind) > 0.0)
}

/// Returns true if a body can be JSON. No form of a web page can have one of these types, or none. A script of a page can send a body
/// without a type, but only with the header `Origin`, which the guard checks.
pub fn is_json(headers: &HeaderMap) -> bool {
    headers.get(header::CONTENT_TYPE).is_none_or(|value| {
        let kind = essence(value.to_str().unwrap_or_default());
        TYPES.contains(&&*kind) || kind == "application/octet-stream"
    })
}
