//! The Kafka listener: accepts connections, reads requests, calls their handlers and sends the responses.
//!
//! ```text
//! listener -> connection (one task each) -> service (the API table) -> partitions, coordinators, cluster
//!                  |  requests in, responses out, in order
//!                  net: a trait for the socket, so that tests can simulate it
//! ```
//!
//! The other nodes of the cluster have a listener of their own, whose service is [`NodeApi`].
//!
//! Request handlers convert the structs of the protocol to calls of the other modules, and their results to responses and
//! error codes. The only state here is that of fetch sessions, and of clients that cannot write (`server/stalls.rs`).
//!
//! Invariants:
//! - A connection gets no request served before it has passed the handshake of its port (`server/handshakes.rs`).
//!   Handshakes are bounded in number and time, and a new one displaces an old one instead of waiting.
//! - On a listener with SASL, only ApiVersions and the requests of SASL are served before the login or after the end of
//!   the session (`server/session.rs`).
//! - A handler asks for each right before it validates or resolves anything (`server/api/rights.rs`). The table of
//!   requests states the rights, and `tests/security/acls.rs` fails if a client without them gets through.
//! - A revoked right takes effect as soon as the node has applied the change, even in a fetch session. A connection
//!   remembers the topics that it may read and write, but only until the metadata or its login changes. Refusals are
//!   never cached, because each is audited (`server/permitted.rs`).
//! - A node without a lease may have missed a change of the ACLs. It serves no client by them until the other brokers
//!   confirm that they have no newer metadata.
//! - A request cannot reserve more memory than its bytes justify. The bytes of large frames are counted for all
//!   connections together (`server/limits.rs`), and what a request names twice is answered once (`server/api/once.rs`).
//! - No handler knows about throttling. A request is measured from outside, and the throttle time is written into its
//!   encoded response (`server/api/quotas.rs`, `protocol/throttle.rs`). Only a fetch asks for its allowance, and a
//!   mutation for its admission.
//! - With TLS, a response counts as sent when the socket has taken its last encrypted byte. A client that does not read
//!   holds at most 128 KiB of encrypted bytes (`server/encrypted.rs`).
//!
//! # Produce
//!
//! Without plugins, the task of the connection does the whole append. Before a large append it yields, so that another
//! thread watches the sockets while the disk may block. Pipelined requests that arrived together are appended with one
//! write for each partition, unless one of their batches needs special treatment (`server/api/produce/combine.rs`).
//!
//! # Fetch
//!
//! 1. `server/api/fetch.rs` updates the fetch session, and reads each partition with `PartitionHandle::read`, which
//!    never waits for the writer.
//! 2. The result is a region of a segment file. The connection sends it with sendfile(2), or copies it if it has at
//!    most 8 KiB.
//! 3. If the data is not in the page cache, a thread that may block reads it first. A consumer awaits such partitions
//!    one at a time.
//! 4. If there are fewer than `min_bytes`, the request registers one waiter with all its partitions, and reads again
//!    when one of them changes. It also waits for up to a second while a new leader does not know what its predecessor
//!    has committed.
//! 5. With `replica.selector.class`, the leader sends a consumer to an in-sync follower in its rack
//!    (`server/api/fetch/replicas.rs`, KIP-392).
//!
//! A fetch session belongs to its connection, so there is no global table of sessions. A client that reconnects sends
//! its partitions again, as it does after an eviction in Kafka. In the session of a follower, the leader sets idle
//! partitions aside, so a fetch takes time only for those that are written (`server/fetch_session/idle.rs`).

pub mod api;
pub mod clients;
mod connection;
pub mod context;
mod encrypted;
mod entrance;
pub mod faults;
mod fetch_session;
mod gathering;
mod handshakes;
mod input;
mod limits;
mod listener;
mod local;
mod mute;
pub mod net;
mod node_api;
mod output;
mod permitted;
mod relayed;
pub mod service;
mod session;
mod stalls;
pub mod telemetry;
#[cfg(test)]
mod tests;
pub mod traffic;

pub use api::KafkaApi;
pub use context::{Context, Metrics, RestorePoints, Subsystems};
pub use entrance::Entrance;
pub use handshakes::Gate;
pub use limits::{Limits, Options};
pub use listener::serve;
pub use node_api::NodeApi;
pub use service::{Answer, Call, ConnectionInfo, Outcome, Reply, Service};
