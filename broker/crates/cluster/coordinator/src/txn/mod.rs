//! Transactions: their producers, their partitions, and their state.
//!
//! [`machine::TxnMachine`] is the pure state machine of one partition of `__transaction_state`, `decide` contains the
//! transitions of a transactional id, and [`records`] encodes the records of the topic. The runtime in
//! [`coordinator::runtime`](crate::runtime) connects the state machine to clocks, the log and clients.
//! Another task writes the markers that end a transaction, and reports when they are written.

mod decide;
#[cfg(test)]
mod hostile;
pub mod machine;
pub mod records;
#[cfg(test)]
mod scenarios;
mod series;
pub mod types;

pub use millrace_config::kafka_keys::TxnOptions;
pub use types::*;
