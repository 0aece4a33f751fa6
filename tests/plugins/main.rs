//! Tests of the plugin host with real guests.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "helpers of tests"
)]

mod codecs;
#[path = "../harness/guests.rs"]
mod guests;
mod host;
mod large_records;
#[path = "../guests/scan-json/src/outcomes.rs"]
mod outcomes;
#[allow(dead_code, clippy::print_stderr, reason = "it prints the seed, and other tests use the rest")]
#[path = "../harness/seed.rs"]
mod seed;
mod simd;
