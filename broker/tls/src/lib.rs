//! Certificates and keys, and the TLS configurations of servers and clients that are made of them.
//!
//! ```text
//! TlsSettings ─▶ store: PEM, PKCS#12 ─┬─▶ key_pair: the key with its chain ─┬─▶ Client
//!                                     └─▶ trust: checks the other side ─────┴─▶ Server ─▶ mapping: the name of a client
//! ```
//!
//! No error has a password or a part of a key. The time is that of the system, as in rustls: TLS is not part of the simulation.

mod authority;
mod certificate;
mod client;
mod error;
mod key_pair;
mod mapping;
mod material;
mod name;
mod pem;
mod server;
mod store;
#[cfg(test)]
mod tests;
mod trust;

pub use authority::{Authority, Issued, Validity};
pub use certificate::{Certificate, date};
pub use client::{Client, ClientStream};
pub use error::{TlsError, explain};
pub use material::Material;
pub use server::Server;
pub use store::parse as parse_store;
pub use tokio_rustls::rustls;
