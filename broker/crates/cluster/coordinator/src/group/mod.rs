//! Groups of all kinds, and their offsets.
//!
//! [`machine::GroupMachine`] is the pure state machine of one partition of `__consumer_offsets`; [`classic`],
//! [`consumer`], `share`, [`streams`] and `offsets` are its parts. [`records`] encodes the records of the topic. The runtime in
//! [`coordinator::runtime`](crate::runtime) connects the state machine to clocks, the log and clients.

pub mod classic;
pub mod consumer;
pub mod consumer_protocol;
mod cuts;
mod describe;
pub mod machine;
mod offset_store;
mod offsets;
pub mod records;
pub mod request;
#[cfg(test)]
mod scenarios;
mod share;
pub mod streams;
pub mod timers;
mod transactions;
pub mod types;
mod vote;

pub use types::*;

/// The member epoch with which a member leaves.
const LEFT: i32 = -1;
/// The member epoch of a static member that has left temporarily.
const AWAY: i32 = -2;
/// The most bytes of an id or another string in a record.
const LONGEST: usize = i16::MAX as usize;
