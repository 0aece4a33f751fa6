//! The table of the routes. The router and the OpenAPI description are both made from it.

use crate::HttpContext;
use crate::call::Endpoint;
use axum::Router;
use axum::http::Method;
use axum::routing::{MethodFilter, on};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use std::sync::Arc;

/// Describes a type as JSON Schema.
pub(crate) type Describe = fn(&mut SchemaGenerator) -> Schema;

/// A form of the body of a request or a response.
#[derive(Clone, Copy)]
pub(crate) struct Content {
    pub(crate) media_type: &'static str,
    /// Bytes and texts have none.
    pub(crate) schema: Option<Describe>,
}

impl Content {
    pub(crate) fn json<T: JsonSchema>() -> Self {
        Self { media_type: "application/json", schema: Some(SchemaGenerator::subschema_for::<T>) }
    }

    pub(crate) const fn of(media_type: &'static str) -> Self {
        Self { media_type, schema: None }
    }
}

/// One method of one path.
pub(crate) struct Route {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) endpoint: Endpoint,
    /// The types whose fields are the parameters of the query.
    pub(crate) queries: Vec<Describe>,
    pub(crate) bodies: Vec<Content>,
    /// The forms of a successful response. Without one, its status is 204.
    pub(crate) responses: Vec<Content>,
}

impl Route {
    pub(crate) const fn new(method: Method, path: &'static str, endpoint: Endpoint, summary: &'static str) -> Self {
        Self { method, path, summary, endpoint, queries: Vec::new(), bodies: Vec::new(), responses: Vec::new() }
    }

    /// Adds the fields of a type to the parameters of the query.
    pub(crate) fn query<T: JsonSchema>(mut self) -> Self {
        self.queries.push(T::json_schema);
        self
    }

    /// Adds a form of the request's body.
    pub(crate) fn takes(mut self, body: Content) -> Self {
        self.bodies.push(body);
        self
    }

    /// Adds a form of the response.
    pub(crate) fn returns(mut self, response: Content) -> Self {
        self.responses.push(response);
        self
    }
}

pub(crate) fn router(routes: &[Route]) -> Router<Arc<HttpContext>> {
    routes.iter().fold(Router::new(), |router, route| {
        let method = MethodFilter::try_from(route.method.clone()).unwrap_or(MethodFilter::GET);
        router.route(route.path, on(method, route.endpoint.clone()))
    })
}
