//! Access control. Without a token, only clients on this machine are served.

use super::HttpContext;
use super::error::ApiError;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use millrace_access::{Caller, Identity, Proof};
use millrace_api::ErrorKind;
use millrace_config::HostPort;
use std::net::Ipv4Addr;
use std::sync::Arc;
use subtle::ConstantTimeEq;

/// Probes, which orchestrators send without a token. Without the token, their responses reveal nothing but the state of
/// the node.
const OPEN: [&str; 5] = ["/health", "/healthz", "/ready", "/readyz", "/in-sync"];

/// Returns true if clients without the token get an answer under this path.
pub(super) fn is_probe(path: &str) -> bool {
    OPEN.contains(&path)
}

pub(super) async fn check(State(context): State<Arc<HttpContext>>, mut request: Request, next: Next) -> Response {
    let open = is_probe(request.uri().path());
    match refusal(context.token.as_deref(), request.headers()).filter(|_| !open) {
        Some(refusal) => refusal.into_response(),
        None => {
            let host = Ipv4Addr::LOCALHOST.into();
            let has_token = context.token.is_some() && !open;
            let caller = if has_token {
                Identity::user("token", host, Proof::TokenFile).into()
            } else {
                Caller::anonymous(host)
            };
            request.extensions_mut().insert(caller);
            next.run(request).await
        }
    }
}

/// Returns the response to a client that may not use the port.
pub(super) fn refusal(token: Option<&str>, headers: &HeaderMap) -> Option<ApiError> {
    match token {
        Some(token) => check_token(token, headers),
        None => check_host(headers),
    }
}

fn check_token(token: &str, headers: &HeaderMap) -> Option<ApiError> {
    let given = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let given = given.and_then(|value| value.strip_prefix("Bearer "));
    // The duration must not reveal how many bytes were right.
    if given.is_some_and(|given| given.trim().as_bytes().ct_eq(token.as_bytes()).into()) {
        return None;
    }
    Some(ApiError::new(ErrorKind::Unauthorized, "the request needs the node's token: Authorization: Bearer TOKEN"))
}

/// Requests come from this machine, because the listener is on a loopback address. A browser on this machine may send
/// them for a web page of any origin, but then they have the Host or Origin header of that page.
fn check_host(headers: &HeaderMap) -> Option<ApiError> {
    let host = headers.get(header::HOST).and_then(|value| value.to_str().ok()).unwrap_or("localhost");
    let host = if host.contains(':') && !host.ends_with(']') { host.to_owned() } else { format!("{host}:80") };
    if host.parse::<HostPort>().is_ok_and(|host| host.is_loopback()) && !headers.contains_key(header::ORIGIN) {
        return None;
    }
    Some(ApiError::new(ErrorKind::Forbidden, "without a token, only this machine can connect, to its loopback address"))
}
