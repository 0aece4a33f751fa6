//! Kafka's wire protocol: frames, headers, versions, error codes, and the structs of messages. Those are
//! kafka-protocol's, or generated from Kafka's definitions.
//!
//! This crate knows neither sockets nor partitions.
//!
//! Invariants: [`shape`] checks the bytes of a request before a decoder of kafka-protocol gets them, because these decoders
//! reserve memory for announced lengths. A decoded request takes at most a fixed multiple of its size. No input causes a panic.
//!
//! Other crates use kafka-protocol's messages only through this one. `tests/clients/definitions.rs` generates
//! `protocol/messages.rs`.

pub mod api_key;
mod codec;
mod declare;
pub mod endpoints;
pub mod error;
pub mod error_code;
pub mod fetch_response;
pub mod header;
pub mod jobs;
pub mod message;
pub mod messages;
pub mod node;
pub mod produce_response;
pub mod queues;
pub mod response_shapes;
pub mod served;
pub mod shape;
pub mod shapes;
pub mod stored;
pub mod throttle;

pub use api_key::{ApiKey, Versions};
pub use codec::StoredPart;
pub use error::{DecodeError, EncodeError};
pub use error_code::ErrorCode;
pub use header::{HeaderError, RequestHeader};
pub use kafka_protocol::protocol::StrBytes;
pub use kafka_protocol::protocol::{Encodable, Request};
pub use message::{decode, decode_response, encode_request};
pub use served::Served;
