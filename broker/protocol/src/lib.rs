//! Kafka's wire protocol: frames, headers, versions, error codes, and a facade over the message structs of
//! kafka-protocol.
//!
//! This crate knows neither sockets nor partitions.
//!
//! Invariants: [`shape`] checks the bytes of a request before a decoder of kafka-protocol gets them, because these decoders
//! reserve memory for announced lengths. A decoded request takes at most a fixed multiple of its size. No input causes a panic.

pub mod api_key;
pub mod endpoints;
pub mod error;
pub mod error_code;
pub mod fetch_response;
pub mod header;
mod log_dirs;
pub mod message;
pub mod node;
pub mod produce_response;
pub mod response_shapes;
pub mod served;
pub mod shape;
pub mod shapes;
pub mod throttle;
pub mod txn_markers;

pub use api_key::{ApiKey, Versions};
pub use error::{DecodeError, EncodeError};
pub use error_code::ErrorCode;
pub use header::{HeaderError, RequestHeader};
/// The message structs of kafka-protocol.
pub use kafka_protocol::messages;
pub use kafka_protocol::protocol::StrBytes;
pub use kafka_protocol::protocol::{Encodable, Request};
pub use message::{decode, decode_response, encode_request};
pub use served::Served;
