//! The table of the routes. The router and the OpenAPI description are both made from it.

use crate::HttpContext;
use crate::call::Endpoint;
use axum::Router;
use axum::http::{Method, StatusCode};
use axum::routing::{MethodFilter, on};
use millrace_api::PageQuery;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use std::sync::Arc;

/// Describes a type as JSON Schema.
pub type Describe = fn(&mut SchemaGenerator) -> Schema;

/// A form of the body of a request or a response.
#[derive(Clone, Copy)]
pub struct Content {
    /// The value of `Content-Type`.
    pub media_type: &'static str,
    /// Bytes and texts have none.
    pub schema: Option<Describe>,
}

impl Content {
    /// Returns the JSON of a type.
    pub fn json<T: JsonSchema>() -> Self {
        Self { media_type: "application/json", schema: Some(SchemaGenerator::subschema_for::<T>) }
    }

    /// Returns bytes or a text without a schema.
    pub const fn of(media_type: &'static str) -> Self {
        Self { media_type, schema: None }
    }
}

/// The API that a route belongs to. Each has its own form of errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Api {
    /// Millrace's own routes.
    Millrace,
    /// The REST API of Kafka Connect.
    Connect,
    /// The REST API of Confluent's schema registry.
    Registry,
    /// Iceberg's REST catalog.
    Iceberg,
}

impl Api {
    /// Returns these forms of a response under all media types that a client can ask for.
    pub(crate) fn negotiated(self, forms: &[Content]) -> Vec<Content> {
        let with_all_types = |form: &Content| crate::schemas::TYPES.map(|media_type| Content { media_type, ..*form });
        if self == Self::Registry { forms.iter().flat_map(with_all_types).collect() } else { forms.to_vec() }
    }
}

/// A header, or a parameter of the query that a handler reads by its name, because a foreign API has its own rules for the values.
#[derive(Clone, Copy)]
pub struct Parameter {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    pub(crate) schema: Describe,
}

impl Parameter {
    /// Returns a parameter whose values have a type.
    pub const fn of<T: JsonSchema>(name: &'static str, description: &'static str) -> Self {
        Self { name, description, schema: T::json_schema }
    }
}

/// One method of one path.
#[derive(Clone, derive_more::Debug)]
#[debug("{method} {path}")]
pub struct Route {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) endpoint: Endpoint,
    /// The types whose fields are the parameters of the query.
    pub(crate) queries: Vec<Describe>,
    pub(crate) parameters: Vec<Parameter>,
    pub(crate) bodies: Vec<Content>,
    /// The forms of the response with the status 200. Without one and without `others`, the status is 204.
    pub(crate) responses: Vec<Content>,
    /// The responses with other statuses, except for errors in the usual form of its API.
    pub(crate) others: Vec<(StatusCode, Option<Content>)>,
    /// The headers of the request that the handler reads.
    pub(crate) headers: Vec<Parameter>,
    /// True if a response can have the header `X-Unanswered`.
    pub(crate) is_partial: bool,
    /// True if a response has the header `X-Total-Count`.
    pub(crate) is_paged: bool,
    pub(crate) api: Api,
}

impl Route {
    /// Returns a route of Millrace's own API, without parameters and bodies.
    pub const fn new(method: Method, path: &'static str, endpoint: Endpoint, summary: &'static str) -> Self {
        Self {
            method,
            path,
            summary,
            endpoint,
            queries: Vec::new(),
            parameters: Vec::new(),
            bodies: Vec::new(),
            responses: Vec::new(),
            others: Vec::new(),
            headers: Vec::new(),
            is_partial: false,
            is_paged: false,
            api: Api::Millrace,
        }
    }

    /// Like [`Self::new`], for the method `GET`.
    pub const fn get(path: &'static str, endpoint: Endpoint, summary: &'static str) -> Self {
        Self::new(Method::GET, path, endpoint, summary)
    }

    /// Like [`Self::new`], for the method `POST`.
    pub const fn post(path: &'static str, endpoint: Endpoint, summary: &'static str) -> Self {
        Self::new(Method::POST, path, endpoint, summary)
    }

    /// Like [`Self::new`], for the method `PUT`.
    pub const fn put(path: &'static str, endpoint: Endpoint, summary: &'static str) -> Self {
        Self::new(Method::PUT, path, endpoint, summary)
    }

    /// Like [`Self::new`], for the method `DELETE`.
    pub const fn delete(path: &'static str, endpoint: Endpoint, summary: &'static str) -> Self {
        Self::new(Method::DELETE, path, endpoint, summary)
    }

    /// Makes it a route of a foreign API.
    pub fn of(self, api: Api) -> Self {
        Self { api, ..self }
    }

    /// Adds the fields of a type to the parameters of the query.
    pub fn query<T: JsonSchema>(mut self) -> Self {
        self.queries.push(T::json_schema);
        self.is_paged |= T::schema_id() == PageQuery::schema_id();
        self
    }

    /// Adds single parameters of the query.
    pub fn parameters(mut self, parameters: impl IntoIterator<Item = Parameter>) -> Self {
        self.parameters.extend(parameters);
        self
    }

    /// Adds a header of the request.
    pub fn header(mut self, header: Parameter) -> Self {
        self.headers.push(header);
        self
    }

    /// Gives it the header `X-Unanswered`.
    pub fn partial(self) -> Self {
        Self { is_partial: true, ..self }
    }

    /// Gives it the header `X-Total-Count`, although it takes no [`PageQuery`].
    pub fn counted(self) -> Self {
        Self { is_paged: true, ..self }
    }

    /// Adds a form of the request's body.
    pub fn takes(mut self, body: Content) -> Self {
        self.bodies.push(body);
        self
    }

    /// Adds a form of the response.
    pub fn returns(mut self, response: Content) -> Self {
        self.responses.push(response);
        self
    }

    /// Adds a response with another status than 200.
    pub fn answers(mut self, status: StatusCode, response: Content) -> Self {
        self.others.push((status, Some(response)));
        self
    }

    /// Adds a response without a body.
    pub fn empty(mut self, status: StatusCode) -> Self {
        self.others.push((status, None));
        self
    }
}

/// Returns a router that serves each route of an API under the paths that `paths` makes of its own.
pub(crate) fn router(routes: &[Route], api: Api, paths: fn(&str) -> Vec<String>) -> Router<Arc<HttpContext>> {
    let mut router = Router::new();
    for route in routes.iter().filter(|route| route.api == api) {
        let method = MethodFilter::try_from(route.method.clone()).unwrap_or(MethodFilter::GET);
        for path in paths(route.path) {
            router = router.route(&path, on(method, route.endpoint.clone()));
        }
    }
    router
}
