//! The HTTP port: health, metrics, and changes of topics and plugins.
//!
//! ```text
//! GET  /health, /healthz             200, with the problems of the disks; while the node starts, with the reason why it waits
//! GET  /ready, /readyz               200 if Kafka requests are served and the broker is not drained, else 503
//! GET  /in-sync                      200 if they are served and all replicas of this node are in sync, else 503
//! GET  /metrics                      Prometheus' text form
//! GET  /v1/status                    node, cluster, brokers
//! GET  /v1/problems                  what needs a person, on all nodes; with `?scope=node`, on this one
//! GET  /v1/versions                  the versions of all nodes
//! GET  /v1/metadata                  all metadata of the cluster, without the secrets of plugins
//! GET  /v1/topics                    topics with configs and plugins
//! GET  /v1/topics/NAME/refusals      the last records that the topic's plugins refused on all brokers
//! POST /v1/topics/NAME/plugins/NAME  pauses, resumes or resets a plugin at the stage follow (`FollowAction`)
//! GET  /v1/topics/NAME/plugins/NAME/state   its committed state (`StateQuery`, `StateAnswer`)
//! POST /v1/topics/NAME/records       stores records; see `ingest`
//! POST /v1/topics/NAME/rollback      attaches the earlier plugins again; the body is `{}`
//! POST /v1/topics/NAME/redrive       sends the letters of a dead-letter topic back (`RedriveRequest`, `RedriveReport`)
//! POST /v1/topics/NAME/shadow        compares plugins at the stage produce on arriving batches (`ShadowRequest`, `ShadowReport`)
//! POST /v1/plan  /v1/apply           compares or applies topic files (`ApplyRequest`, `PlanAnswer`)
//! POST /v1/preview                   the records that another command would repeat or skip (`PreviewRequest`, `PlanAnswer`)
//! POST /v1/moves                     plans or begins moves of replicas (`MovesRequest`, `MovesAnswer`)
//! GET  /v1/usage                     time, records, memory and lag of each attached plugin, over all brokers
//! GET  /v1/plugins                   the registry
//! PUT  /v1/plugins/NAME/VERSION      adds a plugin to the registry
//! DELETE /v1/plugins/NAME/VERSION    removes a plugin that no topic uses
//! PUT  /v1/components/HASH           uploads a component that a topic file names by path
//! GET  /v1/components/HASH           a component, for `millrace plugin replay` and `shadow`
//! /connectors, /connector-plugins, /admin/loggers   Kafka Connect's REST API; see `connect`
//! ```
//!
//! Invariants:
//! - Without a token, only this machine is served. The Host header is checked, too, because a web page can use a name
//!   of its own that resolves to 127.0.0.1.
//! - The size of bodies is limited, and silent connections are closed.
//!
//! This crate only translates: a handler passes the caller to an operation of [`Control`], and turns the result into a
//! response. `millrace_api` has the types of the bodies.

mod call;
mod connect;
mod connections;
mod error;
mod guard;
mod ingest;
mod log_targets;
mod probes;
mod routes;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod uploads;

pub use connect::LogLevels;
pub use connections::{HttpPort, serve};
pub use log_targets::log_filter;

use futures::future::BoxFuture;
use millrace_api::{Scope, UsageAnswer};
use millrace_control::Control;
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
    /// The token that requests must carry as `Authorization: Bearer`. Without a token, only this machine is served.
    pub token: Option<Arc<str>>,
}
