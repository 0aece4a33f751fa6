//! Millrace: a broker that speaks Kafka's wire protocol and runs WebAssembly plugins inside itself.
//!
//! This package is the command line. `broker/docs/internals/architecture.md` describes the crates below it.

pub mod cli;
