//! Secures the ports of a node as its node file says: loads their certificates, and starts their logins.

mod certificates;
pub mod gates;
mod jwks;
mod logins;

pub use logins::Logins;
