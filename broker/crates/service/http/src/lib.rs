//! The HTTP port: health, metrics, the API, and the files of the console.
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
//! This crate only translates: a handler passes the caller to a service of [`Control`], and turns the result into a
//! response. `millrace_api` has the types of the bodies.

mod access;
mod attached;
mod call;
mod cluster;
mod components;
mod connect;
mod connections;
mod console;
mod cookies;
mod credentials;
mod error;
mod events;
mod groups;
mod guard;
mod iceberg_catalog;
mod iceberg_tables;
mod ingest;
mod jobs;
mod json_lines;
mod kafka;
mod log_targets;
mod openapi;
mod origin;
mod overview;
mod peer;
mod probes;
mod records;
mod routes;
mod rule;
mod sandbox;
mod schemas;
mod session;
mod sql;
mod table;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod topics;
mod transactions;
mod uploads;

pub use connect::LogLevels;
pub use connections::{HttpPort, serve, serve_with};
pub use console::ConsoleFiles;
pub use credentials::Credentials;
pub use guard::{Admission, CLOSED};
pub use kafka::KafkaGate;
pub use log_targets::log_filter;
pub use sandbox::{ControlRequest, serve_control};

use futures::future::BoxFuture;
use millrace_api::{Scope, UsageAnswer};
use millrace_control::Control;
use millrace_login::{CodeFlow, Environment, Login, Sessions};
use millrace_problems::Problem;
use std::sync::Arc;

/// The largest body of a plan or an apply, in bytes.
const MAX_REQUEST: usize = 8 << 20;

/// The state that the handlers share.
pub struct HttpContext {
    /// The operations.
    pub control: Arc<Control>,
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
