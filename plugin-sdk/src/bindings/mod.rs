//! The bindings of the plugin interface in `wit/`, one module for each world. wit-bindgen generated them, and a test compares
//! them with the interface: see `tests/bindings.rs`.
//!
//! They are part of the source code because their generator takes ten times longer to compile than the rest of the SDK.

#[rustfmt::skip]
mod additions;
#[rustfmt::skip]
pub mod aggregate_plugin;
#[rustfmt::skip]
mod basics;
#[rustfmt::skip]
pub mod filter_plugin;
#[rustfmt::skip]
mod grants;
#[rustfmt::skip]
pub mod router_plugin;
#[rustfmt::skip]
pub mod sink_connector;
#[rustfmt::skip]
pub mod source_connector;
#[rustfmt::skip]
pub mod transform_plugin;

pub use additions::millrace::plugin::{connector_types, reads, waiting};
pub use aggregate_plugin::exports::millrace::plugin::aggregate;
pub use basics::millrace::plugin::{clock, logging, random, types};
pub use filter_plugin::exports::millrace::plugin::filter;
pub use grants::millrace::plugin::{event_time, state, table};
pub use router_plugin::exports::millrace::plugin::route;
pub use sink_connector::exports::millrace::plugin::sink;
pub use source_connector::exports::millrace::plugin::source;
pub use transform_plugin::exports::millrace::plugin::transform;
