//! Millrace: a broker that speaks Kafka's wire protocol and runs WebAssembly plugins inside itself.
//!
//! `broker/ARCHITECTURE.md` describes the layers. A test checks that modules import only modules of lower layers.

pub mod cli;
pub mod cluster;
pub mod config;
pub mod coordinator;
pub mod http;
pub mod metrics;
pub mod node;
pub mod partition;
pub mod peer;
pub mod plugins;
pub mod problems;
pub mod processor;
pub mod replication;
pub mod server;
pub mod view;
