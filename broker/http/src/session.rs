//! The routes by which a browser logs in and out. The guard lets every request to them pass, so they ask it themselves.

use crate::call::{Call, json, to};
use crate::console::below_ui;
use crate::cookies::Cookie;
use crate::error::ApiError;
use crate::guard::entrance;
use crate::routes::Answer;
use crate::rule::Rule::Open;
use crate::table::{Content, Route};
use axum::http::{HeaderName, Method, StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse};
use millrace_access::Identity;
use millrace_api::{CallbackQuery, ErrorKind, LoginRequest, LoginWays, OidcQuery, SessionAnswer};
use millrace_login::{CodeFlow, Return, Ticket};

const SESSION: &str = "/v1/session";
const OIDC: &str = "/v1/session/oidc";
const CALLBACK: &str = "/v1/session/oidc/callback";
/// The largest body of a login. Anybody can send one, and a token has at most 64 KiB.
const LARGEST_LOGIN: usize = 80 << 10;
/// The longest `next`. It is kept in a cookie, which has at most 4 KiB.
const LONGEST_NEXT: usize = 2000;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, SESSION, to(Open, show), "Shows who the caller is, and how it can log in")
            .returns(Content::json::<SessionAnswer>()),
        Route::new(
            Method::POST,
            SESSION,
            to(Open, log_in).limit(LARGEST_LOGIN),
            "Begins a session, and sets its cookie",
        )
        .takes(Content::json::<LoginRequest>())
        .returns(Content::json::<SessionAnswer>()),
        Route::new(Method::DELETE, SESSION, to(Open, log_out), "Ends the session"),
        Route::new(Method::GET, OIDC, to(Open, begin), "Sends a browser to the identity provider")
            .query::<OidcQuery>()
            .empty(StatusCode::SEE_OTHER),
        Route::new(
            Method::GET,
            CALLBACK,
            to(Open, finish),
            "Begins a session for a browser that the provider sends back",
        )
        .query::<CallbackQuery>()
        .empty(StatusCode::SEE_OTHER),
    ]
}

/// Returns true for the paths of these routes.
pub(crate) fn serves(path: &str) -> bool {
    [SESSION, OIDC, CALLBACK].contains(&path)
}

fn described(call: &Call, identity: Option<&Identity>, can_log_out: bool) -> SessionAnswer {
    let (context, login) = (&call.context, call.context.login.as_deref());
    SessionAnswer {
        principal: identity.map(|identity| identity.principal.clone()),
        groups: identity.map(|identity| identity.groups.clone()).unwrap_or_default(),
        login: LoginWays {
            password: login.is_some_and(|login| login.takes_passwords()),
            token: context.admission.token.is_some() || login.is_some_and(|login| login.takes_bearer_tokens()),
            oidc: context.code_flow.is_some(),
        },
        can_log_out,
    }
}

async fn show(call: Call) -> Answer {
    let (guard, peer) = entrance(&call)?;
    let visitor = guard.identify(peer, call.headers()).await?;
    let identity = visitor.as_ref().and_then(|visitor| visitor.caller.client());
    Ok(json(&described(&call, identity, visitor.as_ref().is_some_and(|visitor| visitor.has_session))))
}

/// Returns the header `Origin`, unless it is that of another page. Such a page could log its visitor in as somebody else.
fn checked_origin(call: &Call) -> Result<&str, ApiError> {
    call.context.admission.check_origin(call.headers())?;
    Ok(call.headers().get(header::ORIGIN).and_then(|origin| origin.to_str().ok()).unwrap_or_default())
}

fn close(call: &Call) {
    Cookie::Session.get(&call.context, call.headers()).inspect(|secret| call.context.sessions.close(secret));
}

/// Replaces the session of the request with a new one. Returns the header that sets its cookie.
fn open(call: &Call, ticket: Ticket, origin: &str) -> (HeaderName, String) {
    close(call);
    let (secret, lifetime) = call.context.sessions.open(ticket);
    Cookie::Session.set(&call.context, origin, (&secret, lifetime))
}

async fn log_in(call: Call) -> Answer {
    let ((guard, peer), origin) = (entrance(&call)?, checked_origin(&call)?);
    let request = call.json().await?;
    let ticket = guard.ticket(request, peer.host).await?;
    let answer = described(&call, Some(ticket.identity()), true);
    Ok(([open(&call, ticket, origin)], json(&answer)).into_response())
}

async fn log_out(call: Call) -> Answer {
    let origin = checked_origin(&call)?;
    close(&call);
    Ok((StatusCode::NO_CONTENT, [Cookie::Session.remove(&call.context, origin)]).into_response())
}

fn code_flow(call: &Call) -> Result<&CodeFlow, ApiError> {
    let error = "this node has no login at an identity provider; set client-id in the table [console] of its file";
    call.context.code_flow.as_deref().ok_or_else(|| ApiError::new(ErrorKind::NotFound, error))
}

async fn begin(call: Call) -> Answer {
    let invalid = |reason: String| ApiError::new(ErrorKind::InvalidRequest, reason);
    let ((guard, peer), flow) = (entrance(&call)?, code_flow(&call)?);
    let next = call.query::<OidcQuery>()?.next.unwrap_or_else(|| "/ui".to_owned());
    if below_ui(&next).is_none() || next.len() > LONGEST_NEXT || !next.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(invalid(format!("next must be /ui or an encoded path below it, of at most {LONGEST_NEXT} bytes")));
    }
    let origin = call.context.admission.own_origin(call.headers());
    let origin = origin.ok_or_else(|| invalid("the request needs the header Host".to_owned()))?;
    let _waiting = guard.wait(peer.host)?;
    let (url, cookie) = flow.begin(&Return { redirect_uri: format!("{origin}{CALLBACK}"), next }).await?;
    let cookie = Cookie::Login.set(&call.context, &origin, (&cookie, CodeFlow::TIME_TO_LOG_IN));
    Ok((StatusCode::SEE_OTHER, [(header::LOCATION, url), cookie]).into_response())
}

/// The request is from the provider's site. Its state, not its origin, shows that this browser has asked for it.
async fn finish(call: Call) -> Answer {
    let ((guard, peer), flow) = (entrance(&call)?, code_flow(&call)?);
    let CallbackQuery { state, code, error } = call.query()?;
    let code = code.as_deref().ok_or(error.as_deref().unwrap_or("without a code"));
    let cookie = Cookie::Login.get(&call.context, call.headers()).unwrap_or_default();
    let _waiting = guard.wait(peer.host)?;
    let (ticket, Return { redirect_uri, next }) = flow.finish((cookie, &state), code, peer.host).await?;
    let cookies = [open(&call, ticket, &redirect_uri), Cookie::Login.remove(&call.context, &redirect_uri)];
    Ok((StatusCode::SEE_OTHER, [(header::LOCATION, next)], AppendHeaders(cookies)).into_response())
}
