//! The operations on topics without files, on groups of all kinds, on the readers of a topic, and on transactions.
//!
//! Invariants:
//! - Most changes are Kafka requests with the rights of the caller, so their rules and their errors stand only in the
//!   handlers of these requests.
//! - A broker that does not report its figures is listed as unanswered. It fails no list.

pub mod groups;
mod readers;
mod routes;
#[cfg(test)]
mod tests;
mod topics;
mod transactions;

pub use groups::GroupService;
pub use topics::TopicService;
pub use transactions::TransactionService;
