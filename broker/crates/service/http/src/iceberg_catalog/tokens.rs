//! Lets a user log in with a password as the client credentials of OAuth 2.0, which all of Iceberg's clients can send.
//!
//! The token names a session, so it ends like that of a browser. The guard lets every request for one pass.

use super::Answer;
use crate::call::{Call, json, json_with, to};
use crate::credentials::Credentials;
use crate::guard::{credentials, entrance};
use crate::rule::Rule::Open;
use crate::table::{Api, Content, Route};
use axum::extract::Query;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use millrace_api::{ErrorKind, LoginRequest};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub(crate) const TOKENS: &str = "/iceberg/v1/oauth/tokens";
/// Tells these tokens from those of an identity provider.
const PREFIX: &str = "millrace-session-";
/// The largest body. Anybody can send one.
const LARGEST_FORM: usize = 16 << 10;
/// Iceberg's Java client renews a token by an exchange, and adds its credentials if that is refused.
const GRANTS: [&str; 2] = ["client_credentials", "urn:ietf:params:oauth:grant-type:token-exchange"];

/// A request for a token. The user and the password can also be in the header Authorization.
#[derive(Deserialize, JsonSchema)]
struct IcebergTokenRequest {
    grant_type: String,
    client_id: Option<String>,
    client_secret: Option<String>,
}

/// A token for the catalog of this node.
#[derive(Serialize, JsonSchema)]
struct IcebergToken {
    access_token: String,
    token_type: &'static str,
    issued_token_type: &'static str,
    expires_in: u64,
}

/// Why there is no token (RFC 6749, section 5.2).
#[derive(Serialize, JsonSchema)]
struct IcebergTokenError {
    error: &'static str,
    error_description: String,
}

pub(crate) fn route() -> Route {
    Route::post(TOKENS, to(Open, issue).limit(LARGEST_FORM), "Returns a token for a user and a password")
        .of(Api::Iceberg)
        .takes(Content { media_type: "application/x-www-form-urlencoded", ..Content::json::<IcebergTokenRequest>() })
        .returns(Content::json::<IcebergToken>())
        .answers(StatusCode::BAD_REQUEST, Content::json::<IcebergTokenError>())
        .answers(StatusCode::UNAUTHORIZED, Content::json::<IcebergTokenError>())
}

/// Returns the secret of the session that a request to the catalog names.
pub(crate) fn session_of<'a>(path: &str, headers: &'a HeaderMap) -> Option<&'a str> {
    match super::serves(path).then(|| credentials(headers))?? {
        Credentials::Bearer(token) => token.strip_prefix(PREFIX),
        _ => None,
    }
}

fn refusal(status: StatusCode, error: &'static str, reason: &str) -> Response {
    json_with(status, &IcebergTokenError { error, error_description: reason.to_owned() })
}

/// A form has the syntax of a query.
fn form(body: &[u8]) -> Option<IcebergTokenRequest> {
    Some(Query::try_from_uri(&Uri::try_from([b"/?", body].concat()).ok()?).ok()?.0)
}

fn login(headers: &HeaderMap, form: IcebergTokenRequest) -> Option<LoginRequest> {
    let (user, password) = match (form.client_id.zip(form.client_secret), credentials(headers)) {
        (Some(both), _) => both,
        (None, Some(Credentials::Basic { user, password })) => (user, String::from_utf8(password).ok()?),
        _ => return None,
    };
    Some(LoginRequest::Password { user, password })
}

async fn issue(call: Call) -> Answer {
    let (guard, peer) = entrance(&call)?;
    call.context.admission.check_origin(call.headers())?;
    let Some(form) = call.bytes().await.ok().and_then(|body| form(&body)) else {
        let reason = "the body must be a form of at most 16 KiB with grant_type, client_id and client_secret";
        return Ok(refusal(StatusCode::BAD_REQUEST, "invalid_request", reason));
    };
    if !GRANTS.contains(&form.grant_type.as_str()) {
        return Ok(refusal(StatusCode::BAD_REQUEST, "unsupported_grant_type", "grant_type must be client_credentials"));
    }
    let unknown = |reason: &str| refusal(StatusCode::UNAUTHORIZED, "invalid_client", reason);
    let Some(login) = login(call.headers(), form) else {
        return Ok(unknown("client_id must be a user, and client_secret its password"));
    };
    let (secret, lifetime) = match guard.ticket(login, peer.host).await {
        Err(error) if error.0.kind == ErrorKind::Unauthorized => return Ok(unknown(&error.0.error)),
        ticket => call.context.sessions.open(ticket?),
    };
    let token = IcebergToken {
        access_token: format!("{PREFIX}{secret}"),
        token_type: "bearer",
        issued_token_type: "urn:ietf:params:oauth:token-type:access_token",
        expires_in: lifetime.as_secs(),
    };
    Ok(([(header::CACHE_CONTROL, "no-store")], json(&token)).into_response())
}
