//! Tests of the state machine through its public API.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "tests and their helpers fail by panicking"
)]

mod bucket;
mod delta;
mod image;
mod migration;
mod replication;
mod revival;

use millrace_extent as extent;
