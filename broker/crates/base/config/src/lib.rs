//! Kafka's config keys for brokers, topics, groups and clients: their validation, and the typed settings that they become.
//!
//! This crate opens no socket and starts no task. It knows neither TOML nor the references to secrets: `millrace-files`
//! reads the files, and passes their keys and values. A [`Problem`] names the file, the line, the key and the reason.

pub mod bucket;
pub mod builtin;
pub mod client;
pub mod component;
pub mod console;
pub mod credential;
mod host_port;
pub mod jaas;
pub mod kafka_keys;
pub mod listeners;
mod optional;
mod problem;
pub mod properties;
pub mod quota;
pub mod registries;
mod state_limits;
pub mod suggest;
pub mod topic_name;
pub mod units;

pub use host_port::{HostPort, InvalidHostPort};
pub use problem::{FileLocation, Problem, Problems};
pub use state_limits::StateLimits;
