//! Converts keys and values with the schemas of a registry, and keeps their types while transforms see only JSON.
//!
//! ```text
//! source ─JSON, schemas in headers─▶ expose ─▶ transforms ─▶ describe ─▶ encode ─▶ topic
//! topic ─▶ decode ─JSON─▶ expose ─▶ transforms ─▶ describe ─▶ announce ─JSON, schemas in headers─▶ sink
//! ```
//!
//! A plugin that defines the setting [`SETTING`] exchanges schemas with the broker. One of the [`HEADERS`] has the schema of its record and of the
//! following ones of that topic, up to the end of the poll or the `put`.
//!
//! Invariants:
//! - A schema that is missing, or a registry that does not answer, holds the task up. No record is refused for it.
//! - The registry of the cluster is used with the rights of the connector's owner, and one with a URL within its grants.
//! - Neither a transform nor a topic gets the headers.

mod converters;
mod decode;
mod describe;
mod encode;
mod frames;
mod map;
mod registries;
mod subjects;

pub(crate) use converters::{Converters, SETTING};
pub(crate) use describe::announce;
pub(crate) use frames::{FrameReader, Framed};
pub(crate) use map::HEADERS;
pub(crate) use registries::Registries;
pub use registries::SchemaAccess;
