//! Responses with server-sent events (HTML Living Standard, section 9.2).
//!
//! A task of its own makes the events, so a client that stops reading stops it between two of them, where it has no turn of the node's budget.

use crate::HttpContext;
use crate::call::Call;
use crate::guard::KeptCredentials;
use crate::routes::Answer;
use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use millrace_access::Caller;
use millrace_api::{ErrorAnswer, ErrorKind};
use millrace_shares::Tenant;
use serde::Serialize;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// The type of such a response.
pub const MEDIA_TYPE: &str = "text/event-stream";
/// The time without events after which a comment is sent, so that proxies keep the connection and a lost client is noticed.
const HEARTBEAT: Duration = Duration::from_secs(10);

/// Makes the future that sends the events of a response.
pub type Writer = Box<dyn FnOnce(mpsc::Sender<Bytes>) -> BoxFuture<'static, ()>>;

/// Writes the `error` events of one caller. They follow the head of the response, so the port cannot hide topics in them.
#[derive(Clone)]
pub struct ErrorEvents {
    context: Arc<HttpContext>,
    caller: Caller,
    began: tokio::time::Instant,
}

impl ErrorEvents {
    /// Creates it for the caller of a request.
    pub fn of(call: &Call) -> Self {
        Self { context: Arc::clone(&call.context), caller: call.caller.clone(), began: tokio::time::Instant::now() }
    }

    /// Appends an error without the topics that the caller may not describe, such as the source of a view.
    pub fn append(&self, out: &mut Vec<u8>, error: &ErrorAnswer) {
        let image = self.context.metadata.image();
        let authorizer = self.context.guard.authorizer();
        let is_undecided = authorizer.is_undecided(|| self.caller.clone(), self.began).is_some();
        let kind = if is_undecided && error.kind == ErrorKind::Forbidden { ErrorKind::Unavailable } else { error.kind };
        let shown = authorizer.hidden_topics(&image, &self.caller, "").render(&error.error);
        event(out, "error", None, &ErrorAnswer { kind, error: shown.into(), ..error.clone() });
    }
}

/// Returns the response that sends the events of `write`. Dropping its body ends that future, and so do credentials that are
/// no longer valid. `at_shutdown` tells the client what to do if the node stops. `slot` is dropped with the body.
pub fn response(call: &Call, slot: Box<dyn Send>, at_shutdown: &'static str, write: Writer) -> Answer {
    let (connection, credentials) = (call.lasting(), KeptCredentials::of(call)?);
    let (send, receive) = mpsc::channel(1);
    let writing = Tenant::current().run(write(send.clone()));
    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = send.closed() => {}
            () = writing => {}
        }
    });
    let events = stream::unfold(Some((receive, slot, connection, credentials)), move |open| async move {
        let (mut receive, slot, connection, credentials) = open?;
        connection.keep();
        let (mut events, mut is_last) = tokio::select! {
            biased;
            () = connection.stopped() => (Some(shutdown(at_shutdown)), true),
            refusal = credentials.ended() => (Some(failure(&refusal.0)), true),
            events = receive.recv() => (events, false),
            () = tokio::time::sleep(HEARTBEAT) => (Some(Bytes::from_static(b": heartbeat\n\n")), false),
        };
        if !is_last
            && events.is_some()
            && let Err(refusal) = credentials.check().await
        {
            (events, is_last) = (Some(failure(&refusal.0)), true);
        }
        if is_last || events.is_none() {
            connection.release();
        }
        Some((events?, (!is_last).then_some((receive, slot, connection, credentials))))
    });
    // The last header keeps nginx from collecting the events.
    let headers = [
        (header::CONTENT_TYPE, MEDIA_TYPE),
        (header::CACHE_CONTROL, "no-store"),
        (header::HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    Ok((headers, Body::from_stream(events.map(Ok::<_, Infallible>))).into_response())
}

/// Lets the connection of a response not count among those of the port, because its handler allows more such responses than
/// the port has connections. It ends with the response.
pub fn beyond_connections(call: &Call, mut response: Response) -> Response {
    call.lasting().free_place();
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}

fn shutdown(advice: &str) -> Bytes {
    failure(&ErrorAnswer::new(ErrorKind::Unavailable, format!("the node shuts down; {advice}")))
}

fn failure(error: &ErrorAnswer) -> Bytes {
    let mut out = Vec::new();
    event(&mut out, "error", None, error);
    out.into()
}

/// Appends an event. JSON has no line breaks, so it is one line of data.
pub fn event(out: &mut Vec<u8>, name: &str, id: Option<&str>, data: &impl Serialize) {
    let id = id.map(|id| format!("id: {id}\n")).unwrap_or_default();
    out.extend_from_slice(format!("event: {name}\n{id}data: ").as_bytes());
    // These types have only texts as keys, and a vector takes all bytes.
    drop(serde_json::to_writer(&mut *out, data));
    out.extend_from_slice(b"\n\n");
}
