//! Tests of the writer on a simulated store, disk and clock.

mod bench;
mod cases;
mod day;
mod engine;
mod generated;
mod model;
mod recovery;

use millrace_extent as extent;
