//! The routes for topics, groups, readers and transactions.

mod groups;
mod readers;
mod topics;
mod transactions;
