//! The coordinators of groups, transactions and the states of share groups: state machines that turn requests into records and replies.
//!
//! Invariants:
//! - The state of a coordinator follows from its log. It runs ahead of the commit, and a reply is sent only when all
//!   records on which it depends are committed (`coordinator/runtime/shard.rs`).
//! - A coordinator belongs to one leadership. Every append carries the leader epoch, so a coordinator that has lost its
//!   partition writes nothing (`coordinator/runtime/shards.rs`).
//! - No partition is assigned to two members of a consumer group. A member owns its partition until it confirms the
//!   revocation (`coordinator/group/consumer/reconcile.rs`).
//!
//! # A transaction
//!
//! 1. InitProducerId gives a transactional id its producer id and epoch (`coordinator/txn/`).
//! 2. The first batch on a partition needs the consent of the transaction coordinator (KIP-890). From version 12 of
//!    Produce on, that also adds the partition to the transaction. Older clients send AddPartitionsToTxn first.
//! 3. The batch is appended only if no marker was written since the coordinator was asked (`partition/gate.rs`).
//! 4. EndTxn is answered when the decision is committed. `coordinator/markers/` then sends a marker to the leader of
//!    each partition, and the end of the transaction is stored. Plugins and connectors store less (`coordinator/txn/series.rs`).
//! 5. Consumers with `read_committed` read up to the last stable offset, and get the list of aborted transactions from
//!    the `.txnindex` files.

mod admission;
pub mod group;
pub mod groups;
mod markers;
mod nodes;
pub mod producer_ids;
mod record_error;
pub mod runtime;
pub mod share_state;
pub mod transactions;
pub mod txn;

#[cfg(test)]
use millrace_extent as extent;

pub use markers::MarkerError;
pub use runtime::shards::NodeContext;
