//! Tests of batches, records and codecs through the public API.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "tests and their helpers fail by panicking"
)]

mod batches;
mod codecs;
mod golden;
mod hostile;
mod legacy;
mod records;
mod validation;
