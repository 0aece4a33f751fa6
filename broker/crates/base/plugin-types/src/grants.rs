//! What a plugin or a connector may reach.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use thiserror::Error;

/// A host and a port. The host is a name in lower case, or an IP address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    /// The host, without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl Address {
    /// Creates an address in its one spelling.
    pub fn new(host: &str, port: u16) -> Self {
        let host = host.trim_start_matches('[').trim_end_matches(']').to_ascii_lowercase();
        Self { host: host.parse().map_or(host, |ip: IpAddr| ip.to_canonical().to_string()), port }
    }

    /// Returns the host if it is an IP address.
    pub fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self { host: address.ip().to_canonical().to_string(), port: address.port() }
    }
}

/// A text that is no [`Address`].
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{text:?} is not an address: write HOST:PORT")]
pub struct InvalidAddress {
    text: String,
}

impl FromStr for Address {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        let parsed = text.rsplit_once(':').and_then(|(host, port)| Some(Self::new(host, port.parse().ok()?)));
        let is_name = |host: &str| host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
        let is_valid = |it: &Self| it.port > 0 && !it.host.is_empty() && (it.ip().is_some() || is_name(&it.host));
        parsed.filter(is_valid).ok_or_else(|| InvalidAddress { text: text.to_owned() })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// What a connector may reach. By default this is nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grants {
    /// The addresses to which it may connect and send.
    pub network: Vec<Address>,
    /// The addresses on which it may listen.
    pub listen: Vec<Address>,
    /// The directories that it may read.
    pub read: Vec<PathBuf>,
    /// The directories that it may change.
    pub write: Vec<PathBuf>,
    /// Its environment.
    pub env: Vec<(String, String)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_one_spelling() {
        let parsed = |text: &str| text.parse::<Address>().map(|address| address.to_string()).ok();
        assert_eq!(parsed("DB.example.com:5432").as_deref(), Some("db.example.com:5432"));
        assert_eq!(parsed("[::ffff:10.0.0.1]:80").as_deref(), Some("10.0.0.1:80"));
        assert_eq!(parsed("[0::1]:80").as_deref(), Some("[::1]:80"));
        assert_eq!(["db", ":80", "db:0", "db:*", "http://db:80", "*:80"].map(parsed), [const { None }; 6]);
    }
}
