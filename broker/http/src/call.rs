//! The one argument of all handlers, and their responses.
//!
//! axum compiles its code for extraction and routing once for each type of handler. [`to`] gives all the same type.

use crate::HttpContext;
use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::rejection::{BytesRejection, JsonRejection, PathRejection, QueryRejection};
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use axum::handler::Handler;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use futures::future::BoxFuture;
use millrace_access::Caller;
use millrace_control::Control;
use millrace_model::lock;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// A request that the guard has let in, with its caller.
pub(crate) struct Call {
    pub(crate) context: Arc<HttpContext>,
    pub(crate) caller: Caller,
    segments: BTreeMap<String, String>,
    head: Parts,
    /// A body is not `Sync`, and handlers borrow the call while they wait.
    body: Mutex<Body>,
}

impl FromRequest<Arc<HttpContext>> for Call {
    type Rejection = PathRejection;

    async fn from_request(request: Request, context: &Arc<HttpContext>) -> Result<Self, PathRejection> {
        let (mut head, body) = request.into_parts();
        let Path(segments) = Path::from_request_parts(&mut head, &()).await?;
        Ok(Self {
            context: Arc::clone(context),
            caller: Caller::anonymous(std::net::Ipv4Addr::LOCALHOST.into()),
            segments,
            head,
            body: Mutex::new(body),
        })
    }
}

impl Call {
    pub(crate) fn control(&self) -> &Control {
        &self.context.control
    }

    pub(crate) fn headers(&self) -> &HeaderMap {
        &self.head.headers
    }

    /// Returns the decoded segment of the path that its route calls `{key}`.
    pub(crate) fn segment(&self, key: &str) -> &str {
        self.segments.get(key).map_or("", String::as_str)
    }

    /// Returns the segment `{name}`: the topic, plugin, connector or logger that the path is about.
    pub(crate) fn name(&self) -> &str {
        self.segment("name")
    }

    pub(crate) fn query<T: DeserializeOwned>(&self) -> Result<T, QueryRejection> {
        Ok(Query::try_from_uri(&self.head.uri)?.0)
    }

    /// Returns all values of a parameter of the query.
    pub(crate) fn parameter(&self, name: &str) -> Vec<String> {
        let all: Vec<(String, String)> = self.query().unwrap_or_default();
        all.into_iter().filter(|(key, _)| key == name).map(|(_, value)| value).collect()
    }

    /// Reads the body, within the limit of the route.
    pub(crate) async fn bytes(&self) -> Result<Bytes, BytesRejection> {
        Bytes::from_request(self.take_request(), &()).await
    }

    /// Reads a body that is declared as JSON.
    pub(crate) async fn json<T: DeserializeOwned>(&self) -> Result<T, JsonRejection> {
        Ok(Json::from_request(self.take_request(), &()).await?.0)
    }

    fn take_request(&self) -> Request {
        let body = std::mem::take(&mut *lock(&self.body));
        Request::from_parts(self.head.clone(), body)
    }
}

/// A handler of any route.
#[derive(Clone)]
pub(crate) struct Endpoint(Arc<dyn Fn(Call) -> BoxFuture<'static, Response> + Send + Sync>);

/// Makes an endpoint of a handler.
pub(crate) fn to<F>(handler: fn(Call) -> F) -> Endpoint
where
    F: Future<Output: IntoResponse> + Send + 'static,
{
    Endpoint(Arc::new(move |call| handler(call).map(IntoResponse::into_response).boxed()))
}

impl Handler<(), Arc<HttpContext>> for Endpoint {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, context: Arc<HttpContext>) -> Self::Future {
        Box::pin(async move {
            match Call::from_request(request, &context).await {
                Ok(call) => (self.0)(call).await,
                Err(rejection) => rejection.into_response(),
            }
        })
    }
}

/// Returns a response with the status 200 and a body of JSON.
pub(crate) fn json(body: &impl Serialize) -> Response {
    json_with(StatusCode::OK, body)
}

/// Returns a response with a body of JSON.
pub(crate) fn json_with(status: StatusCode, body: &impl Serialize) -> Response {
    encoded(status, serde_json::to_vec(body))
}

fn encoded(status: StatusCode, body: serde_json::Result<Vec<u8>>) -> Response {
    match body {
        Ok(body) => (status, [(header::CONTENT_TYPE, "application/json")], body).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
