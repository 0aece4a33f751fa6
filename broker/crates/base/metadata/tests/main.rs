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
#[allow(dead_code, reason = "other tests use the rest")]
#[path = "../../../../../tests/harness/extent.rs"]
mod extent;
mod image;
mod replication;
