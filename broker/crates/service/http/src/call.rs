//! The one argument of all handlers, and their responses.
//!
//! axum compiles its code for extraction and routing once for each type of handler. An [`Endpoint`] gives all the
//! same type. The generic functions here are compiled again for each handler or body, so they only call plain ones.

use crate::error::ApiError;
use crate::hidden::{Messages, can_name_topics, hide_topics};
use crate::rule::Rule;
use crate::uploads::Counted;
use crate::{HttpContext, MAX_REQUEST};
use axum::Json;
use axum::body::{Body, BodyDataStream, Bytes};
use axum::extract::rejection::{BytesRejection, JsonRejection, PathRejection, QueryRejection};
use axum::extract::{DefaultBodyLimit, FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use futures::future::BoxFuture;
use itertools::Itertools as _;
use millrace_access::Caller;
use millrace_api::{ErrorKind, Page, PageQuery, PlanAnswer, UnansweredBroker};
use millrace_control::{ControlError, PartialPage};
use millrace_model::{Message, lock};
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The time for which the body of a refused request is read.
const DISCARDING: Duration = Duration::from_secs(5);

/// A request that the guard has let in, with its caller.
pub struct Call {
    /// The state of the port.
    pub context: Arc<HttpContext>,
    /// The sender of the request.
    pub caller: Caller,
    segments: BTreeMap<String, String>,
    head: Parts,
    /// A body is not `Sync`, and handlers borrow the call while they wait.
    body: Mutex<Body>,
    /// The body, once it was read as a whole. The response may repeat the names in it.
    received: Arc<Mutex<Bytes>>,
    /// The most bytes of a body that is read as a whole.
    limit: usize,
}

impl Call {
    async fn new(
        request: Request,
        context: Arc<HttpContext>,
        caller: Caller,
        limit: usize,
    ) -> Result<Self, PathRejection> {
        let (mut head, body) = request.into_parts();
        let Path(segments) = Path::from_request_parts(&mut head, &()).await?;
        Ok(Self { context, caller, segments, head, body: Mutex::new(body), received: Arc::default(), limit })
    }

    /// Reads the rest of the body and drops it, because a client that is still sending would miss the response.
    pub fn discard(&self, mut chunks: BodyDataStream) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.counted().into_iter().for_each(Counted::discard);
            drop(tokio::time::timeout(DISCARDING, async { while let Some(Ok(_)) = chunks.next().await {} }).await);
        })
    }

    /// Returns the method of the request.
    pub fn method(&self) -> &Method {
        &self.head.method
    }

    /// Returns the path of the request.
    pub(crate) fn path(&self) -> &str {
        self.head.uri.path()
    }

    /// Returns the headers of the request.
    pub fn headers(&self) -> &HeaderMap {
        &self.head.headers
    }

    /// Returns what the connection or the guard has added to the request.
    pub(crate) fn extension<T: Send + Sync + 'static>(&self) -> Option<&T> {
        self.head.extensions.get()
    }

    /// Returns the decoded segment of the path that its route calls `{key}`.
    pub fn segment(&self, key: &str) -> &str {
        self.segments.get(key).map_or("", String::as_str)
    }

    /// Returns the segment `{name}`: the topic, plugin, connector or logger that the path is about.
    pub fn name(&self) -> &str {
        self.segment("name")
    }

    /// Reads the parameters of the query.
    pub fn query<T: DeserializeOwned>(&self) -> Result<T, QueryRejection> {
        Ok(Query::try_from_uri(&self.head.uri)?.0)
    }

    /// Reads the parameters that choose a part of a list.
    pub fn page_query(&self) -> Result<PageQuery, QueryRejection> {
        self.query()
    }

    /// Returns the id of the cluster, which a caller with any right may know.
    pub fn cluster_id(&self) -> Result<Option<String>, ControlError> {
        self.context.guard.admit(&self.caller)?;
        Ok(self.context.metadata.image().cluster_id().map(str::to_owned))
    }

    /// Returns all values of a parameter of the query.
    pub fn parameter(&self, name: &str) -> Vec<String> {
        let all: Vec<(String, String)> = self.query().unwrap_or_default();
        all.into_iter().filter(|(key, _)| key == name).map(|(_, value)| value).collect()
    }

    /// Reads the body, within the limit of the route.
    pub fn bytes(&self) -> BoxFuture<'static, Result<Bytes, BytesRejection>> {
        let request = self.take_request();
        let received = Arc::clone(&self.received);
        Box::pin(async move {
            let bytes = Bytes::from_request(request, &()).await?;
            lock(&received).clone_from(&bytes);
            Ok(bytes)
        })
    }

    /// Returns the body, without a limit.
    pub fn chunks(&self) -> BodyDataStream {
        self.take_body().into_data_stream()
    }

    /// Returns the share of the body in the memory of all uploads.
    pub fn counted(&self) -> Option<&Counted> {
        self.extension()
    }

    /// Returns the connection, for a response that lasts.
    pub fn lasting(&self) -> crate::connections::Lasting {
        self.head.extensions.get().cloned().unwrap_or_default()
    }

    /// Reads a body that is declared as JSON.
    pub async fn json<T: DeserializeOwned>(&self) -> Result<T, JsonRejection> {
        Ok(Json::from_bytes(&self.json_bytes().await?)?.0)
    }

    fn json_bytes(&self) -> BoxFuture<'static, Result<Bytes, JsonRejection>> {
        let bytes = self.bytes();
        // axum checks the media type only when it also parses a body, so it gets a stand-in.
        let mut stand_in = Request::new(Body::from("0"));
        stand_in.headers_mut().clone_from(&self.head.headers);
        Box::pin(async move {
            let Json(IgnoredAny) = Json::from_request(stand_in, &()).await?;
            Ok(bytes.await?)
        })
    }

    fn take_body(&self) -> Body {
        std::mem::take(&mut *lock(&self.body))
    }

    /// Returns the body with what axum needs to read it: its type and its limit.
    fn take_request(&self) -> Request {
        let mut request = Request::new(self.take_body());
        if let Some(media_type) = self.head.headers.get(header::CONTENT_TYPE) {
            request.headers_mut().insert(header::CONTENT_TYPE, media_type.clone());
        }
        DefaultBodyLimit::max(self.limit).apply(&mut request);
        request
    }
}

/// A handler of any route.
#[derive(Clone)]
pub struct Endpoint {
    handler: Arc<dyn Fn(Call) -> BoxFuture<'static, Response> + Send + Sync>,
    rule: Rule,
    /// Makes the response to a caller that the rule refuses, in the form of the handler's errors.
    refuse: fn(ControlError) -> Response,
    /// Makes the response to a path that cannot be decoded.
    invalid_path: fn(PathRejection) -> Response,
    /// The most bytes of a body that is read as a whole.
    limit: usize,
}

/// A handler whose errors have the form `E`.
pub type Handler<E> = Box<dyn Fn(Call) -> BoxFuture<'static, Result<Response, E>> + Send + Sync>;

/// Makes an endpoint of a handler that needs no service.
pub fn to<F, E>(rule: Rule, handler: fn(Call) -> F) -> Endpoint
where
    F: Future<Output = Result<Response, E>> + Send + 'static,
    E: From<ControlError> + IntoResponse + 'static,
{
    Endpoint::new(rule, Box::new(move |call| Box::pin(handler(call))))
}

/// Makes an endpoint of a handler and its service. The handler can reach no other service.
pub fn to_service<S, F, E>(rule: Rule, service: &Arc<S>, handler: fn(Arc<S>, Call) -> F) -> Endpoint
where
    S: Send + Sync + 'static,
    F: Future<Output = Result<Response, E>> + Send + 'static,
    E: From<ControlError> + IntoResponse + 'static,
{
    let service = Arc::clone(service);
    Endpoint::new(rule, Box::new(move |call| Box::pin(handler(Arc::clone(&service), call))))
}

impl Endpoint {
    /// Puts a handler behind a rule. Only an endpoint gets a [`Call`], so no route is without a rule.
    pub fn new<E: From<ControlError> + IntoResponse + 'static>(rule: Rule, handler: Handler<E>) -> Self {
        Self {
            handler: Arc::new(move |call| {
                let answer = handler(call);
                Box::pin(async move { answer.await.into_response() })
            }),
            rule,
            refuse: |error| E::from(error).into_response(),
            invalid_path: |rejection| {
                let reason = Message::own(format!("the path is invalid: {}", rejection.body_text()));
                E::from(ControlError::Other { kind: ErrorKind::InvalidRequest, reason }).into_response()
            },
            limit: MAX_REQUEST,
        }
    }

    pub(crate) const fn rule(&self) -> Rule {
        self.rule
    }

    /// Replaces the most bytes of a body.
    pub fn limit(self, limit: usize) -> Self {
        Self { limit, ..self }
    }

    /// Replaces the response to a path that cannot be decoded.
    pub fn on_invalid_path(self, invalid_path: fn(PathRejection) -> Response) -> Self {
        Self { invalid_path, ..self }
    }
}

impl axum::handler::Handler<(), Arc<HttpContext>> for Endpoint {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, context: Arc<HttpContext>) -> Self::Future {
        Box::pin(async move {
            let Some(caller) = request.extensions().get::<Caller>().cloned() else {
                return ApiError::new(ErrorKind::Internal, "the request has not passed the guard").into_response();
            };
            let call = match Call::new(request, context, caller, self.limit).await {
                Ok(call) => call,
                Err(rejection) => return (self.invalid_path)(rejection),
            };
            if let Err(refusal) = self.rule.check(&call).map_err(self.refuse) {
                call.discard(call.chunks()).await;
                return refusal;
            }
            let context = Arc::clone(&call.context);
            let caller = call.caller.clone();
            let uri = call.head.uri.clone();
            let received = Arc::clone(&call.received);
            let response = (self.handler)(call).await;
            if !can_name_topics(&context, &caller, &response) {
                return response;
            }
            let request = format!("{uri} {}", String::from_utf8_lossy(&lock(&received)));
            hide_topics(&context, &caller, &request, response).await
        })
    }
}

/// Returns a response with the status 200 and a body of JSON.
pub fn json(body: &impl Serialize) -> Response {
    json_with(StatusCode::OK, body)
}

/// Returns a part of a list.
pub fn paged(page: &Page<impl Serialize>) -> Response {
    counted(page.total, &page.entries)
}

/// Returns a body that has a part of a list with so many entries.
pub fn counted(total: usize, body: &impl Serialize) -> Response {
    with_total(total, json(body))
}

fn with_total(total: usize, response: Response) -> Response {
    ([("x-total-count", total.to_string())], response).into_response()
}

/// Returns a part of a list. If brokers have not answered, the header `X-Unanswered` has their ids.
pub fn partial((page, unanswered): &PartialPage<impl Serialize>) -> Response {
    with_unanswered(unanswered, paged(page))
}

fn with_unanswered(unanswered: &[UnansweredBroker], response: Response) -> Response {
    let ids = unanswered.iter().map(|broker| broker.id).join(",");
    ((!ids.is_empty()).then_some([("x-unanswered", ids)]), response).into_response()
}

/// Returns the response to a change that was made.
pub fn applied(plan: PlanAnswer) -> Response {
    planned(PlanAnswer { applied: true, ..plan })
}

/// Returns the response with a plan, in whose warnings and impacts topics are hidden as in errors.
pub fn planned(plan: PlanAnswer) -> Response {
    let response = json(&plan);
    let of_impacts = plan.impacts.into_iter().flat_map(|impact| [impact.subject, impact.reason]);
    with_messages(response, of_impacts.chain(plan.warnings).collect())
}

/// Adds the messages of the `error` or the `warnings` in a body, so that the port renders them for the caller.
pub fn with_messages(response: Response, messages: Vec<Message>) -> Response {
    Messages::attach(messages, response)
}

/// Returns a part of a list whose entries have no single name. `search` looks at all that `names` returns.
pub fn select_by<T>(page: &PageQuery, all: Vec<T>, names: impl Fn(&T) -> Vec<&str>) -> Page<T> {
    let named = all.into_iter().map(|entry| (names(&entry).join("\n"), entry));
    page.select(named, |(names, _)| names).map(|(_, entry)| entry)
}

/// Returns a response with a body of JSON.
pub fn json_with(status: StatusCode, body: &impl Serialize) -> Response {
    encoded(status, serde_json::to_vec(body))
}

fn encoded(status: StatusCode, body: serde_json::Result<Vec<u8>>) -> Response {
    match body {
        Ok(body) => (status, [(header::CONTENT_TYPE, "application/json")], body).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
