//! The format of dead letters: a record as it was, followed by headers that say where it has failed and why.
//!
//! There are three kinds, each with its own [`headers`]: those of a [`plugin`], of a [`connector`] (KIP-298) and of a
//! [`queue`] (KIP-1191). [`DeadLetter::read`] reads them all. Released brokers have stored these bytes, so names and
//! values never change.
//!
//! The rules that all kinds share are here, too: the [`times`] that no topic refuses, the configs of a new [`topic`],
//! and the [`Progress`] of redrives.
//!
//! This crate writes to no topic and runs no plugin, so that share groups can use it. `millrace-dead-letters` stores
//! the dead letters of plugins, and has the inboxes.

pub mod connector;
pub mod headers;
mod marks;
mod parse;
pub mod plugin;
mod progress;
mod query;
pub mod queue;
#[cfg(test)]
mod tests;
pub mod times;
pub mod topic;

pub use marks::{AttachmentMark, BatchMark, is_without_transaction};
pub use parse::{DeadLetter, Sender};
pub use progress::Progress;
pub use query::{MiniBatchRow, QueryHeaders, split_mini_batch};
