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
//! GET  /v1/topics/NAME/plugins/NAME/state   its committed state; see `state`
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
//! - [`Applier`] makes all changes; those of topics and plugins one at a time.
//!
//! This module uses no log, no Raft and no wasmtime. [`apply`] defines the traits through which it accesses them.

mod answer;
pub mod apply;
mod connect;
mod connections;
mod error;
mod guard;
mod ingest;
mod moves;
mod preview;
mod routes;
mod state;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod uploads;

pub use answer::{
    AttachmentInfo, BrokerInfo, GenerationInfo, LimitsInfo, PlanAnswer, PluginInfo, ProblemsAnswer, RefusalInfo,
    RefusalsAnswer, Scope, ShadowRequest, StatusAnswer, TopicInfo, UnansweredBroker, UsageAnswer, VersionsAnswer,
};
pub use apply::{Applier, AtStart, ClusterMetadata, PluginStore};
pub use connect::{LogLevels, path_segment};
pub use connections::{HttpPort, serve};
pub use error::{ControlError, ErrorAnswer, ErrorKind};
pub use moves::{MoveInfo, MovesAnswer, MovesRequest};
pub use preview::PreviewRequest;
pub use state::{as_json, from_hex};

use futures::future::BoxFuture;
use millrace_model::TopicId;
use millrace_problems::Problem;
use std::fmt;
use std::sync::Arc;

/// The largest body of a plan or an apply, in bytes.
const MAX_REQUEST: usize = 8 << 20;

/// The state that the handlers share.
#[derive(Clone)]
pub struct HttpContext {
    /// Plans and applies.
    pub applier: Arc<Applier>,
    /// Reads the state of plugins. Without it, there is none.
    pub processor: Option<millrace_processor::Processor>,
    /// Returns the text of `/metrics`.
    pub metrics: Arc<dyn Fn() -> BoxFuture<'static, String> + Send + Sync>,
    /// Returns what each attachment has done on all brokers.
    pub plugin_usage: Arc<dyn Fn() -> BoxFuture<'static, UsageAnswer> + Send + Sync>,
    /// Returns the list of problems.
    pub problems: Arc<dyn Fn(Scope) -> BoxFuture<'static, Vec<Problem>> + Send + Sync>,
    /// Returns the plugins that handled the records of a topic, by range of offsets.
    pub generations: Arc<dyn Fn(TopicId) -> Vec<GenerationInfo> + Send + Sync>,
    /// Returns true if requests of Kafka clients are served.
    pub ready: Arc<dyn Fn() -> bool + Send + Sync>,
    /// The token that requests must carry as `Authorization: Bearer`. Without a token, only this machine is served.
    pub token: Option<Arc<str>>,
    /// The id of this node.
    pub node_id: millrace_model::NodeId,
}

impl fmt::Debug for HttpContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpContext").field("node_id", &self.node_id).finish_non_exhaustive()
    }
}
