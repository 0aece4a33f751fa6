//! Tests of the writer on a simulated store, disk and clock.

mod bench;
mod cases;
mod day;
mod engine;
#[allow(dead_code, reason = "other tests use the rest")]
#[path = "../../../../../../tests/harness/extent.rs"]
mod extent;
mod generated;
mod model;
mod recovery;
