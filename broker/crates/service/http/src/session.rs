//! The routes by which a browser logs in and out. The guard lets every request to them pass, so they ask it themselves.

use crate::call::{Call, json, to};
use crate::console::{below_ui, is_browser, relative};
use crate::cookies::Cookie;
use crate::error::ApiError;
use crate::guard::entrance;
use crate::origin::split;
use crate::routes::Answer;
use crate::rule::Rule::Open;
use crate::table::{Content, Route};
use axum::http::{HeaderName, StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use millrace_access::Identity;
use millrace_api::{CallbackQuery, ErrorKind, LoginRequest, LoginWays, OidcQuery, SessionAnswer};
use millrace_login::{CodeFlow, Return, Ticket};
use millrace_model::message;
use std::time::Duration;

const SESSION: &str = "/v1/session";
const OIDC: &str = "/v1/session/oidc";
const CALLBACK: &str = "/v1/session/oidc/callback";
const FIRST_PAGE: &str = "/ui";
/// The largest body of a login. Anybody can send one, and a token has at most 64 KiB.
const LARGEST_LOGIN: usize = 80 << 10;
/// The longest `next`. It is kept in a cookie, which has at most 4 KiB.
const LONGEST_NEXT: usize = 2000;
/// The time in which the login page must ask for the reason of a failure.
const FAILURE_TIME: Duration = Duration::from_secs(60);

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(SESSION, to(Open, show), "Shows who the caller is, and how it can log in")
            .returns(Content::json::<SessionAnswer>()),
        Route::post(SESSION, to(Open, log_in).limit(LARGEST_LOGIN), "Begins a session, and sets its cookie")
            .takes(Content::json::<LoginRequest>())
            .returns(Content::json::<SessionAnswer>()),
        Route::delete(SESSION, to(Open, log_out), "Ends the session"),
        Route::get(OIDC, to(Open, begin), "Sends a browser to the identity provider")
            .query::<OidcQuery>()
            .empty(StatusCode::SEE_OTHER),
        Route::get(CALLBACK, to(Open, finish), "Begins a session for a browser that the provider sends back")
            .query::<CallbackQuery>()
            .empty(StatusCode::SEE_OTHER),
    ]
}

/// Returns true for the paths of these routes, and for that at which the clients of Iceberg log in.
pub(crate) fn serves(path: &str) -> bool {
    [SESSION, OIDC, CALLBACK, crate::iceberg_catalog::TOKENS].contains(&path)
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
        login_failure: None,
    }
}

async fn show(call: Call) -> Answer {
    let (guard, peer) = entrance(&call)?;
    let visitor = guard.identify(peer, call.headers()).await?;
    let identity = visitor.as_ref().and_then(|visitor| visitor.caller.client());
    let answer = described(&call, identity, visitor.as_ref().is_some_and(|visitor| visitor.has_session));
    let failure = Cookie::Failure.get(&call.context, call.headers());
    let login_failure = failure.and_then(|text| String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(text).ok()?).ok());
    let origin = call.context.admission.own_address(call.headers()).unwrap_or_default();
    let removal = failure.map(|_| [Cookie::Failure.remove(&call, &origin)]);
    Ok((removal, json(&SessionAnswer { login_failure, ..answer })).into_response())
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
    Cookie::Session.set(call, origin, (&secret, lifetime))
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
    Ok((StatusCode::NO_CONTENT, [Cookie::Session.remove(&call, origin)]).into_response())
}

fn code_flow(call: &Call) -> Result<&CodeFlow, ApiError> {
    let error = "this node has no login at an identity provider; set client-id in the table [console] of its file";
    call.context.code_flow.as_deref().ok_or_else(|| ApiError::new(ErrorKind::NotFound, error))
}

/// Leads a browser back to a page of the console, whose login then shows the reason. Other clients get the error.
fn to_login_page(call: &Call, page: &str, error: ApiError) -> Answer {
    if !is_browser(call.headers()) {
        return Err(error);
    }
    let origin = call.context.admission.own_address(call.headers()).unwrap_or_default();
    // A character has up to four bytes, and a cookie 4 KiB.
    let reason = BASE64_URL_SAFE_NO_PAD.encode(format!("{:.600}", error.0.error));
    let cookie = Cookie::Failure.set(call, &origin, (&reason, FAILURE_TIME));
    Ok((StatusCode::SEE_OTHER, [(header::LOCATION, relative(call.path(), page)), cookie]).into_response())
}

/// Returns the page that the browser wants to see after the login, without the path that a proxy removes.
fn next_page(call: &Call) -> Result<String, ApiError> {
    let next = call.query::<OidcQuery>()?.next.unwrap_or_else(|| FIRST_PAGE.to_owned());
    let address = call.context.admission.own_address(call.headers()).unwrap_or_default();
    let next = next.strip_prefix(split(&address).1).filter(|rest| below_ui(rest).is_some()).unwrap_or(&next);
    if below_ui(next).is_none() || next.len() > LONGEST_NEXT || !next.bytes().all(|byte| byte.is_ascii_graphic()) {
        let reason = message!(
            "next must be /ui or an encoded path below it, of at most {LONGEST_NEXT} bytes; if the console is below a \
             path of a proxy, add its address with that path to origins in the table [console] of the node file"
        );
        return Err(ApiError::new(ErrorKind::InvalidRequest, reason));
    }
    Ok(next.to_owned())
}

async fn begin(call: Call) -> Answer {
    let failed = |error| to_login_page(&call, next_page(&call).as_deref().unwrap_or(FIRST_PAGE), error);
    to_provider(&call).await.or_else(failed)
}

async fn to_provider(call: &Call) -> Answer {
    let ((guard, peer), flow, next) = (entrance(call)?, code_flow(call)?, next_page(call)?);
    let origin = call.context.admission.own_address(call.headers());
    let origin = origin.ok_or_else(|| ApiError::new(ErrorKind::InvalidRequest, "the request needs the header Host"))?;
    let _waiting = guard.wait(peer.host)?;
    let (url, cookie) = flow.begin(&Return { redirect_uri: format!("{origin}{CALLBACK}"), next }).await?;
    let cookie = Cookie::Login.set(call, &origin, (&cookie, CodeFlow::TIME_TO_LOG_IN));
    Ok((StatusCode::SEE_OTHER, [(header::LOCATION, url), cookie]).into_response())
}

async fn finish(call: Call) -> Answer {
    from_provider(&call).await.or_else(|error| {
        let cookie = Cookie::Login.get(&call.context, call.headers()).unwrap_or_default();
        let state = call.parameter("state").pop().unwrap_or_default();
        let back = call.context.code_flow.as_ref().and_then(|flow| flow.read_cookie(cookie, &state));
        to_login_page(&call, back.as_ref().map_or(FIRST_PAGE, |back| back.next.as_str()), error)
    })
}

/// The request is from the provider's site. Its state, not its origin, shows that this browser has asked for it.
async fn from_provider(call: &Call) -> Answer {
    let ((guard, peer), flow) = (entrance(call)?, code_flow(call)?);
    let CallbackQuery { state, code, error, error_description } = call.query()?;
    let error = error.map(|error| error_description.into_iter().fold(error, |error, text| format!("{error}: {text}")));
    let code = code.as_deref().ok_or(error.as_deref().unwrap_or("without a code"));
    let cookie = Cookie::Login.get(&call.context, call.headers()).unwrap_or_default();
    let _waiting = guard.wait(peer.host)?;
    let (ticket, Return { redirect_uri, next }) = flow.finish((cookie, &state), code, peer.host).await?;
    let cookies = [open(call, ticket, &redirect_uri), Cookie::Login.remove(call, &redirect_uri)];
    Ok((StatusCode::SEE_OTHER, [(header::LOCATION, relative(call.path(), &next))], AppendHeaders(cookies))
        .into_response())
}
