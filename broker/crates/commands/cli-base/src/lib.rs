//! What all commands share: how they reach a broker, how they print, and how they fail.
//!
//! `target` turns flags, variables and profiles into addresses and credentials. `client` talks to the HTTP port, and
//! `kafka` sends Kafka's requests. Commands write only through `output`, which escapes what others have chosen.
//!
//! Several crates call these functions. So a generic one is a thin layer over a plain one, and futures are boxed.

pub mod client;
pub mod confirm;
pub mod dial;
pub mod error;
pub mod escape;
pub mod iceberg;
pub mod kafka;
pub mod output;
pub mod preview;
pub mod private;
pub mod problems;
pub mod profiles;
pub mod progress;
pub mod runtime;
pub mod steps;
pub mod target;
pub mod time;
