//! The routes for topics, groups, readers and transactions.

mod groups;
mod topics;
mod transactions;
