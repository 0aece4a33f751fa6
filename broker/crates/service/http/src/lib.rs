//! The HTTP port: its connections, its guard, sessions, probes, and the files of the console.
//!
//! Every route is an entry of one `table`, from which the router and the OpenAPI description are made.
//! `broker/docs/reference/http-api.md` lists them.
//!
//! Invariants:
//! - Without authentication, only this machine is served. The Host header is checked, too, because a web page can use a
//!   name of its own that resolves to 127.0.0.1.
//! - No page of another origin can use the credentials that a browser has for the port.
//! - Wrong credentials never fall back to a certificate or to the anonymous user.
//! - Every route has a rule, which is checked before its body is read.
//! - The memory for bodies is limited, and silent connections are closed.
//! - A handler gets its request only from an endpoint, which cannot be made without a rule (`http/guard.rs`,
//!   `http/call.rs`).
//! - The port has no anonymous clients where the Kafka listeners have none, unless the node file asks for that
//!   (`files/http_port.rs`).
//!
//! The port knows no service. It is given the routes, each of which holds its own service ([`to_service`]). A handler
//! only translates: it passes the caller to that service, and turns the result into a response. `millrace_api` has the
//! types of the bodies. Of the foreign APIs, the port knows the paths and the errors, because it must also answer the
//! requests that reach no route.

mod call;
pub mod connect;
mod connections;
mod console;
mod cookies;
mod credentials;
mod error;
pub mod events;
mod guard;
mod hidden;
pub mod iceberg_catalog;
mod openapi;
mod origin;
mod peer;
mod probes;
mod routes;
mod rule;
mod sandbox;
pub mod schemas;
mod session;
mod table;
mod uploads;

pub use call::{
    Call, Endpoint, Handler, applied, counted, json, json_with, paged, partial, planned, select_by, to, to_service,
    with_messages,
};
pub use connect::LogLevels;
pub use connections::{HttpPort, Lasting, StartedNode, serve};
pub use console::ConsoleFiles;
pub use credentials::Credentials;
pub use error::{ApiError, failure, status};
pub use guard::{Admission, CLOSED};
pub use routes::{Answer, within_limit};
pub use rule::Rule;
pub use sandbox::{ControlRequest, serve_control};
pub use table::{Api, Content, Describe, Parameter, Route};
pub use uploads::Counted;

// What handlers need of axum, so that no other crate depends on it.
pub use axum::body::{Body, BodyDataStream};
pub use axum::extract::rejection::{BytesRejection, PathRejection};
pub use axum::http::{HeaderMap, Method, StatusCode, header};
pub use axum::response::{IntoResponse, Response};

use futures::future::BoxFuture;
use millrace_api::{Scope, UsageAnswer};
use millrace_control::{ClusterMetadata, Guard};
use millrace_login::{CodeFlow, Environment, Login, Sessions};
use millrace_model::NodeId;
use millrace_problems::Problem;
use std::sync::Arc;
use tokio::sync::watch;

/// The largest body of a plan or an apply, in bytes.
pub const MAX_REQUEST: usize = 8 << 20;

/// The state that the handlers share.
pub struct HttpContext {
    /// The routes of the services. The port adds its own.
    pub routes: Vec<Route>,
    /// Checks the rules of the routes.
    pub guard: Arc<Guard>,
    /// The id of this node.
    pub node_id: NodeId,
    /// The cluster metadata, by which the probes answer.
    pub metadata: Arc<dyn ClusterMetadata>,
    /// Returns the text of `/metrics`.
    pub metrics: Arc<dyn Fn() -> BoxFuture<'static, String> + Send + Sync>,
    /// Returns what each attachment has done on all brokers.
    pub plugin_usage: Arc<dyn Fn() -> BoxFuture<'static, UsageAnswer> + Send + Sync>,
    /// Returns the list of problems.
    pub problems: Arc<dyn Fn(Scope) -> BoxFuture<'static, Vec<Problem>> + Send + Sync>,
    /// Returns true if requests of Kafka clients are served.
    pub ready: Arc<dyn Fn() -> bool + Send + Sync>,
    /// When Kafka requests are passed on.
    pub kafka: KafkaGate,
    /// What the port requires of its clients.
    pub admission: Admission,
    /// Checks passwords and the tokens of identity providers, if the port has SASL.
    pub login: Option<Arc<Login>>,
    /// Derives credentials from new passwords.
    pub environment: Environment,
    /// The sessions of browsers.
    pub sessions: Sessions,
    /// Present if browsers can log in at an identity provider.
    pub code_flow: Option<Arc<CodeFlow>>,
    /// The files that are served below `/ui`.
    pub console: ConsoleFiles,
}

/// The time in which the node serves Kafka clients.
#[derive(Clone, Debug)]
pub struct KafkaGate {
    /// Becomes true when its topic files are applied. An earlier client could create a topic without its plugins.
    pub opened: watch::Receiver<bool>,
    /// Becomes true when it begins to stop.
    pub stopped: watch::Receiver<bool>,
}
